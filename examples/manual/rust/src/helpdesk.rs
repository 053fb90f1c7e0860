use afdg_agent::{AgentError, AgentType, Context, async_trait};
use serde::{Deserialize, Serialize};
use v1::*;

pub mod v1 {
    afdg_agent::include_agent!("helpdesk.v1");
}

pub fn types() -> Vec<AgentType> {
    vec![ticket_agent(Ticket).with_entity::<Details>("details")]
}

#[derive(Serialize, Deserialize)]
struct Details {
    status: String,
    priority: i64,
}

struct Ticket;

#[async_trait]
impl TicketAgent for Ticket {
    async fn update(&self, ctx: &mut Context, request: UpdateRequest) -> Result<(), AgentError> {
        let details = Details { status: request.status, priority: request.priority };
        ctx.entity("details").set_value(&details).await
    }
}
