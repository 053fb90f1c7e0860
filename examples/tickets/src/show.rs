//! The seats of a show. Its turns run one at a time, so two bookings never get the same seat.

use crate::v1::{self, Change, SeatRequest, ShowAgent, WatchRequest};
use afdg_agent::{AgentError, AgentType, Context, Cursor, Updates, async_trait};
use serde::{Deserialize, Serialize};

const SEATS: u32 = 60;

pub fn show() -> AgentType {
    v1::show_agent(Show).with_entity::<Seat>("seat/*").with_entity::<Seat>("changes")
}

/// A seat after a change. `seat/NUMBER` has the current value, and `changes` lists all values.
#[derive(Serialize, Deserialize)]
struct Seat {
    number: u32,
    state: String,
    booking: String,
}

struct Show;

#[async_trait]
impl ShowAgent for Show {
    async fn hold(&self, ctx: &mut Context, request: SeatRequest) -> Result<(), AgentError> {
        let number = request.seat;
        if !(1..=SEATS).contains(&number) {
            let text = format!("the seats are 1 to {SEATS}; got {number}");
            return Err(AgentError::invalid("SEAT_UNKNOWN", text).into_final());
        }
        if read(ctx, number).await?.is_some_and(|seat| seat.state != "free") {
            // Final, so that a booking is not retried and does not get the seat later.
            return Err(AgentError::refused("TAKEN", format!("seat {number} is taken")).into_final());
        }
        write(ctx, request, "held").await
    }

    async fn sell(&self, ctx: &mut Context, request: SeatRequest) -> Result<(), AgentError> {
        check_holder(ctx, &request).await?;
        write(ctx, request, "sold").await
    }

    async fn release(&self, ctx: &mut Context, request: SeatRequest) -> Result<(), AgentError> {
        check_holder(ctx, &request).await?;
        write(ctx, request, "free").await
    }

    async fn watch(
        &self,
        ctx: &mut Context,
        _: WatchRequest,
        cursor: Option<Cursor>,
    ) -> Result<Updates<Change>, AgentError> {
        let change = |seat: Seat| Change { seat: seat.number, state: seat.state, ..Change::default() };
        Updates::follow(ctx, "changes", cursor, change).await
    }
}

async fn check_holder(ctx: &mut Context, request: &SeatRequest) -> Result<(), AgentError> {
    match read(ctx, request.seat).await? {
        Some(seat) if seat.state == "held" && seat.booking == request.booking => Ok(()),
        _ => Err(AgentError::refused("NOT_HELD", "the booking does not hold this seat").into_final()),
    }
}

async fn read(ctx: &mut Context, number: u32) -> Result<Option<Seat>, AgentError> {
    ctx.entity(&format!("seat/{number}")).value().await
}

async fn write(ctx: &mut Context, request: SeatRequest, state: &str) -> Result<(), AgentError> {
    let seat = Seat { number: request.seat, state: state.to_owned(), booking: request.booking };
    ctx.entity(&format!("seat/{}", seat.number)).set_value(&seat).await?;
    ctx.entity("changes").push(&seat).await
}
