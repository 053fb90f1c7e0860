//! Encodes the requests to customers' agents, and decodes their responses.

use super::{money::Cents, purchases::Purchase};
use afdg_example_shop::v1;
use bytes::Bytes;
use jiff::civil::Date;
use prost::Message;

pub const RECORD_PURCHASE: &str = "RecordPurchase";
pub const GET_SUMMARY: &str = "GetSummary";

/// The response to a purchase: the number and total of the customer's purchases so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recorded {
    pub purchases: u64,
    pub total: Cents,
}

/// The summary of a customer's purchases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Summary {
    pub purchases: u64,
    pub total: Cents,
    /// `None` if there are no purchases.
    pub first: Option<Date>,
    pub last: Option<Date>,
}

/// Encodes a purchase. The field `customer` stays empty, because the grid fills in the agent's key.
pub fn record_purchase(purchase: &Purchase) -> Bytes {
    let request = v1::RecordPurchaseRequest {
        customer: String::new(),
        date: purchase.date.strftime("%Y%m%d").to_string(),
        amount_cents: purchase.amount.0,
    };
    request.encode_to_vec().into()
}

pub fn read_recorded(response: &[u8]) -> Result<Recorded, String> {
    let response = v1::RecordPurchaseResponse::decode(response).map_err(|error| error.to_string())?;
    Ok(Recorded { purchases: response.count, total: Cents(response.total_cents) })
}

pub fn read_summary(response: &[u8]) -> Result<Summary, String> {
    let summary = v1::Summary::decode(response).map_err(|error| error.to_string())?;
    let date = |text: &str| match text {
        "" => Ok(None),
        text => {
            text.parse::<Date>().map(Some).map_err(|_| format!("'{}' is not a date", text.escape_debug()))
        }
    };
    Ok(Summary {
        purchases: summary.count,
        total: Cents(summary.total_cents),
        first: date(&summary.first_date)?,
        last: date(&summary.last_date)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_purchase_and_a_summary_survive_the_wire() {
        let purchase = Purchase { row: 1, date: Date::constant(2017, 1, 1), amount: Cents(1_177) };
        let request = v1::RecordPurchaseRequest::decode(record_purchase(&purchase)).unwrap();
        assert_eq!((request.date.as_str(), request.amount_cents), ("20170101", 1_177));
        let summary = v1::Summary {
            count: 2,
            total_cents: 5,
            first_date: "20170101".into(),
            last_date: "20170102".into(),
        };
        let read = read_summary(&summary.encode_to_vec()).unwrap();
        assert_eq!((read.purchases, read.last), (2, Some(Date::constant(2017, 1, 2))));
        assert_eq!(read_summary(b"").unwrap().first, None);
        let wrong = v1::Summary { first_date: "x".into(), ..summary };
        assert!(read_summary(&wrong.encode_to_vec()).is_err());
    }
}
