use afdg_agent::{AgentError, AgentType, Context, async_trait};
use v1::*;

pub mod v1 {
    afdg_agent::include_agent!("booking.v1");
}

pub fn types() -> Vec<AgentType> {
    vec![trip_agent(Trip), flight_agent(Flight)]
}

struct Trip;

#[async_trait]
impl TripAgent for Trip {
    async fn book(&self, ctx: &mut Context, request: Flights) -> Result<(), AgentError> {
        for flight in &request.flights {
            // A refusal undoes the earlier reservations.
            ctx.call(FlightCalls::reserve(flight, ())).await?;
            ctx.entity("flights").push(flight).await?;
        }
        Ok(())
    }
}

struct Flight;

#[async_trait]
impl FlightAgent for Flight {
    async fn reserve(&self, ctx: &mut Context, _: ()) -> Result<(), AgentError> {
        let taken = self.get_taken(ctx, ()).await?.value;
        if taken == 1 {
            return Err(AgentError::refused("SOLD_OUT", format!("{} has no seat left", ctx.key())));
        }
        ctx.entity("taken").set_value(&(taken + 1)).await
    }

    async fn get_taken(&self, ctx: &mut Context, _: ()) -> Result<Count, AgentError> {
        Ok(Count { value: ctx.entity("taken").value().await?.unwrap_or(0) })
    }
}
