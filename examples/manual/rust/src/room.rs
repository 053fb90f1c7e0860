use afdg_agent::{AgentError, AgentType, Context, Cursor, Updates, async_trait};
use v1::*;

pub mod v1 {
    afdg_agent::include_agent!("room.v1");
}

pub fn types() -> Vec<AgentType> {
    vec![room_agent(Room)]
}

struct Room;

#[async_trait]
impl RoomAgent for Room {
    async fn say(&self, ctx: &mut Context, request: SayRequest) -> Result<(), AgentError> {
        ctx.entity("lines").push(&request.text).await?;
        Ok(())
    }

    async fn watch(
        &self,
        ctx: &mut Context,
        _: (),
        cursor: Option<Cursor>,
    ) -> Result<Updates<Line>, AgentError> {
        Updates::follow(ctx, "lines", cursor, |text| Line { text, ..Line::default() }).await
    }
}
