//! `afdg demo --print`: the purchases as input for `afdg topic publish`.

use super::purchases::{Purchase, Purchases};
use crate::output::Output;

/// Number of lines per write.
const CHUNK_LINES: usize = 1_000;

/// Prints a line for each purchase, in the order of the input: the customer, a tab, and a
/// `retail.v1.Purchase` in JSON. A valid key contains no tab or line end.
pub fn print(purchases: &Purchases, output: &mut Output) -> anyhow::Result<()> {
    let mut rows = Vec::new();
    for customer in &purchases.customers {
        rows.extend(customer.purchases.iter().map(|purchase| (customer.id.as_str(), purchase)));
    }
    rows.sort_unstable_by_key(|(_, purchase)| purchase.row);
    for chunk in rows.chunks(CHUNK_LINES) {
        let lines: Vec<String> = chunk.iter().map(|(id, purchase)| line(id, purchase)).collect();
        output.data(&lines.concat())?;
        if output.is_closed() {
            break;
        }
    }
    Ok(())
}

fn line(id: &str, purchase: &Purchase) -> String {
    let (customer, date, cents) = (serde_json::Value::from(id), purchase.date, purchase.amount.0);
    format!("{id}\t{{\"customer\":{customer},\"date\":\"{date}\",\"cents\":{cents}}}\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{demo::purchases::read, output::testing::printed};

    #[test]
    fn lines_keep_their_order_and_their_exact_cents() {
        let csv = "ID,Date,Amount\n7,20170101,0.29\na\\b,20170102,12\n7,20170103,90071992547409.93\n";
        let purchases = read("test", csv.as_bytes()).unwrap();
        let text = printed(|output| print(&purchases, output));
        assert_eq!(
            text.lines().filter_map(|line| line.split_once('\t')).collect::<Vec<_>>(),
            [
                ("7", r#"{"customer":"7","date":"2017-01-01","cents":29}"#),
                ("a\\b", r#"{"customer":"a\\b","date":"2017-01-02","cents":1200}"#),
                ("7", r#"{"customer":"7","date":"2017-01-03","cents":9007199254740993}"#),
            ]
        );
    }
}
