//! An event-sourced customer. Only this agent checks purchases, so all others can trust its events.

use crate::{
    month,
    v1::{self, CustomerAgent, CustomerRequest, Purchase, Sale, Summary},
};
use afdg_agent::{AgentError, AgentType, Context, EventSourced, async_trait};
use jiff::civil::Date;
use serde::{Deserialize, Serialize};

/// Maximum amount of a purchase. A sum of 900 million such amounts still fits into 64 bits.
const CENTS_MAX: i64 = 10_000_000_000;

pub fn customer() -> AgentType {
    v1::customer_agent(Customer).with_events::<Account>()
}

/// The state that is folded from a customer's events.
#[derive(Default, Serialize, Deserialize)]
pub struct Account {
    count: u64,
    cents: i64,
    last_date: String,
}

impl EventSourced for Account {
    type Event = Sale;
    const VERSION: u32 = 1;
    const TOPIC: Option<&'static str> = Some("sales");

    fn apply(&mut self, sale: &Sale) {
        self.count += 1;
        self.cents += sale.cents;
        // Dates of the form YYYY-MM-DD sort like their text.
        if sale.date > self.last_date {
            self.last_date.clone_from(&sale.date);
        }
    }
}

struct Customer;

#[async_trait]
impl CustomerAgent for Customer {
    async fn buy(&self, ctx: &mut Context, purchase: Purchase) -> Result<(), AgentError> {
        check_amount(purchase.cents)?;
        let date = parse_date(&purchase.date)?;
        let sale = Sale { customer: purchase.customer, date: purchase.date, cents: purchase.cents };
        month::publish(ctx, date, sale.cents)?;
        ctx.emit::<Account>(sale).await?;
        Ok(())
    }

    async fn get(&self, ctx: &mut Context, _: CustomerRequest) -> Result<Summary, AgentError> {
        let Account { count, cents, last_date } = ctx.state::<Account>().await?;
        Ok(Summary { count, cents, last_date })
    }
}

fn check_amount(cents: i64) -> Result<(), AgentError> {
    let reason = match cents {
        0..=CENTS_MAX => return Ok(()),
        i64::MIN..0 => "AMOUNT_NEGATIVE",
        _ => "AMOUNT_TOO_LARGE",
    };
    Err(AgentError::invalid(reason, format!("an amount is 0 to {CENTS_MAX} cents; got {cents}")))
}

fn parse_date(text: &str) -> Result<Date, AgentError> {
    // The parser also accepts other forms, such as 20170131.
    let date = text.parse::<Date>().ok().filter(|date| date.year() > 0 && date.to_string() == text);
    date.ok_or_else(|| {
        let start: String = text.chars().take(16).collect();
        AgentError::invalid("DATE_INVALID", format!("a date is a day written YYYY-MM-DD; got {start:?}"))
    })
}
