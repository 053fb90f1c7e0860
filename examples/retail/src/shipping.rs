//! A join of the stream `sales` with the table `addresses`.
//!
//! Two topics have no common order, so a sale can arrive before its address. It then waits, and no sale is
//! lost. A sale that is published at about the time of a move can get either address. A rebuild would publish
//! all parcels again.

use crate::{
    sum::Sum,
    v1::{self, Address, Parcel, Sale, ShippingAgent},
};
use afdg_agent::{AgentError, AgentType, Context, Record, async_trait};

/// Entity that holds the city of the newest address.
const CITY: &str = "city";
/// Entity that holds the [`Sum`] of the sales that wait for an address.
const WAITING: &str = "waiting";

pub fn shipping() -> AgentType {
    v1::shipping_agent(Shipping).with_entity::<String>(CITY).with_entity::<Sum>(WAITING)
}

struct Shipping;

#[async_trait]
impl ShippingAgent for Shipping {
    async fn on_sale(&self, ctx: &mut Context, sale: Sale) -> Result<(), AgentError> {
        let city: Option<String> = ctx.entity(CITY).value().await?;
        match city {
            Some(city) => ship(ctx, city, Sum { count: 1, cents: sale.cents }),
            None => Sum::add_sale(ctx, WAITING, sale.cents).await,
        }
    }

    async fn on_address(&self, ctx: &mut Context, address: Address) -> Result<(), AgentError> {
        // Unknown fields of JSON are ignored, so a misspelled field arrives as an empty one.
        if address.city.is_empty() {
            return Err(AgentError::invalid("CITY_MISSING", "an address needs the field \"city\""));
        }
        ctx.entity(CITY).set_value(&address.city).await?;
        let waiting = Sum::read(ctx, WAITING).await?;
        if waiting.count > 0 {
            ship(ctx, address.city, waiting)?;
            ctx.entity(WAITING).clear().await?;
        }
        Ok(())
    }

    async fn on_tombstone(&self, ctx: &mut Context, record: Record) -> Result<(), AgentError> {
        // This method also gets the records whose header names an unknown message.
        if record.value.is_none() {
            ctx.entity(CITY).clear().await?;
        }
        Ok(())
    }
}

fn ship(ctx: &mut Context, city: String, Sum { count, cents }: Sum) -> Result<(), AgentError> {
    let parcel = Parcel { customer: ctx.key().to_owned(), city, count, cents };
    ctx.publish("parcels", &parcel)
}
