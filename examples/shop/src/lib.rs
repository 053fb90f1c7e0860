//! Example agent: a customer with a purchase history.
//!
//! The example shows a list that can grow without limit. Recording a purchase costs the same for the tenth as
//! for the millionth, because the total is stored in a separate entity. The list is read page by page.
//!
//! The messages and methods are defined in `proto/shop/v1/shop.proto`, and the handlers are below. `tests.rs`
//! shows how to test agents without a cluster. A program hosts this agent with
//! `NativeHost::new().with(customer())`.

use afdg_agent::{AgentError, AgentType, Context, async_trait};
use serde::{Deserialize, Serialize};
use v1::{
    CustomerAgent, GetSummaryRequest, ListPurchasesRequest, ListPurchasesResponse, RecordPurchaseRequest,
    RecordPurchaseResponse, Summary,
};

/// The package `shop.v1`: messages, the agent's trait, and callers.
pub mod v1 {
    afdg_agent::include_agent!("shop.v1");
}

/// Returns the agent type `shop.v1.Customer`, to register it with a host.
pub fn customer() -> AgentType {
    v1::customer_agent(Customer).with_entity::<Purchase>(PURCHASES).with_entity::<Total>(TOTAL)
}

/// Entity that lists every [`Purchase`].
const PURCHASES: &str = "purchases";
/// Entity that holds the [`Total`].
const TOTAL: &str = "total";
const PAGE_SIZE_DEFAULT: i32 = 100;
const PAGE_SIZE_MAX: i32 = 1_000;

/// A stored purchase. Field names are stored as well, so that tools can read it without this type.
#[derive(Serialize, Deserialize)]
struct Purchase {
    date: String,
    amount_cents: i64,
}

/// Totals over all purchases.
#[derive(Default, Serialize, Deserialize)]
struct Total {
    cents: i64,
    first_date: String,
    last_date: String,
}

struct Customer;

#[async_trait]
impl CustomerAgent for Customer {
    async fn record_purchase(
        &self,
        ctx: &mut Context,
        request: RecordPurchaseRequest,
    ) -> Result<RecordPurchaseResponse, AgentError> {
        let purchase = checked(request)?;
        let mut total: Total = ctx.entity(TOTAL).value().await?.unwrap_or_default();
        total.add(&purchase)?;
        ctx.entity(TOTAL).set_value(&total).await?;
        ctx.entity(PURCHASES).push(&purchase).await?;
        let count = ctx.entity(PURCHASES).len().await?;
        Ok(RecordPurchaseResponse { count, total_cents: total.cents })
    }

    async fn get_summary(&self, ctx: &mut Context, _: GetSummaryRequest) -> Result<Summary, AgentError> {
        let Total { cents, first_date, last_date } = ctx.entity(TOTAL).value().await?.unwrap_or_default();
        let count = ctx.entity(PURCHASES).len().await?;
        Ok(Summary { count, total_cents: cents, first_date, last_date })
    }

    async fn list_purchases(
        &self,
        ctx: &mut Context,
        request: ListPurchasesRequest,
    ) -> Result<ListPurchasesResponse, AgentError> {
        let page_size = page_size(request.page_size)?;
        let first = page_start(&request.page_token)?;
        let end = first.saturating_add(page_size);
        let purchases: Vec<Purchase> = ctx.entity(PURCHASES).range(first..end).await?;
        let more = end < ctx.entity(PURCHASES).len().await?;
        let show = |Purchase { date, amount_cents }| v1::Purchase { date, amount_cents };
        Ok(ListPurchasesResponse {
            purchases: purchases.into_iter().map(show).collect(),
            next_page_token: if more { end.to_string() } else { String::new() },
        })
    }
}

impl Total {
    fn add(&mut self, purchase: &Purchase) -> Result<(), AgentError> {
        self.cents = self.cents.checked_add(purchase.amount_cents).ok_or_else(|| {
            AgentError::refused("TOTAL_OVERFLOW", "the total would not fit 64 bits of cents")
        })?;
        // With eight digits, dates sort like their text.
        if self.first_date.is_empty() || purchase.date < self.first_date {
            self.first_date.clone_from(&purchase.date);
        }
        if purchase.date > self.last_date {
            self.last_date.clone_from(&purchase.date);
        }
        Ok(())
    }
}

fn checked(request: RecordPurchaseRequest) -> Result<Purchase, AgentError> {
    if !is_date(&request.date) {
        let date = request.date.chars().take(16).collect::<String>();
        let message =
            format!("a date is a day of the calendar written YYYYMMDD; got '{}'", date.escape_debug());
        return Err(AgentError::invalid("DATE_INVALID", message));
    }
    if request.amount_cents < 0 {
        let message = format!("an amount is 0 or more cents; got {}", request.amount_cents);
        return Err(AgentError::invalid("AMOUNT_NEGATIVE", message));
    }
    Ok(Purchase { date: request.date, amount_cents: request.amount_cents })
}

/// Returns `true` if the text is a day of the Gregorian calendar, years 0001 to 9999, written
/// as eight digits.
fn is_date(text: &str) -> bool {
    text.len() == 8
        && text.bytes().all(|byte| byte.is_ascii_digit())
        && text.parse::<jiff::civil::Date>().is_ok_and(|date| date.year() > 0)
}

fn page_size(asked: i32) -> Result<u64, AgentError> {
    let size = if asked == 0 { PAGE_SIZE_DEFAULT } else { asked };
    match u64::try_from(size) {
        Ok(size) if asked <= PAGE_SIZE_MAX => Ok(size),
        _ => Err(AgentError::invalid(
            "PAGE_SIZE_INVALID",
            format!(
                "a page has 1 to {PAGE_SIZE_MAX} purchases, 0 stands for {PAGE_SIZE_DEFAULT}; got {asked}"
            ),
        )),
    }
}

/// Parses a page token, which is the index of the page's first purchase.
fn page_start(token: &str) -> Result<u64, AgentError> {
    if token.is_empty() {
        return Ok(0);
    }
    token.parse().map_err(|_| {
        AgentError::invalid("PAGE_TOKEN_INVALID", "the page token is none that this agent gave out")
    })
}

#[cfg(test)]
mod tests;
