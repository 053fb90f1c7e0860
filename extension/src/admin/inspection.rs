//! Shows one agent: its activity, and a page of its entities and of its promises.

use crate::admin::{blocked_agents, page_tokens::PageTokens, position::Position, region_questions::bounded};
use afdg_proto::pb::{
    admin::{FailingSend, InspectAgentRequest, InspectAgentResponse, InspectedEntity},
    internal,
};
use afdg_region_client::RegionClient;
use afdg_router::{Answered, Router, ask_slot_leader};
use afdg_types::{
    AgentRef, CallError, GridError, RegionId, Slot,
    limits::{ENTITY_KEY_BYTES_MAX, INSPECT_ITEMS_MAX},
};
use tokio::time::Instant;

const ITEMS_DEFAULT: u32 = 100;

/// Asks the leader of the agent's region. The token of promises is encrypted, because it contains a message id.
pub(super) async fn inspect(
    router: &Router,
    tokens: &PageTokens,
    agent: AgentRef,
    request: InspectAgentRequest,
    until: Instant,
) -> Result<InspectAgentResponse, CallError> {
    let request = &for_node(request, &agent, tokens)?;
    router.agent_type(agent.agent_type(), until).await?;
    let ask = |node: RegionClient, time, region: RegionId| async move {
        node.inspect_agent(internal::InspectAgentRequest { region: region.0, ..request.clone() }, time).await
    };
    let Answered { region, node: leader, answer: found } =
        ask_slot_leader(router, Slot::of(&agent), until, ask).await?;
    let next_promises = Position { slot: Slot::of(&agent), after: found.promises_next };
    let next_promises_token =
        tokens.seal(Position::token(Some(next_promises).filter(|next| !next.after.is_empty())))?;
    let entities = found.entities.into_iter().map(|entity| InspectedEntity {
        key: entity.key,
        length: entity.length,
        items_json: entity.items_json,
    });
    Ok(InspectAgentResponse {
        agent: agent.as_str().to_owned(),
        slot: u32::from(Slot::of(&agent).0),
        region: region.0,
        leader: leader.0,
        leader_name: router.routes().nodes.get(&leader).map(|node| node.name.clone()).unwrap_or_default(),
        entities: entities.collect(),
        activity: found.activity,
        waiting: found.waiting,
        sends: found.sends,
        suspended: found.suspended,
        next_due_ms: found.next_due_ms,
        schedules: found.schedules,
        promises: found.promises,
        turn: found.turn.map(blocked_agents::turn),
        next: found.next.into_iter().map(blocked_agents::queued).collect(),
        held: found.held,
        failing: found.failing.into_iter().map(failing).collect(),
        next_page_token: found.next_page_token,
        next_promises_token,
        more_failing: found.more_failing,
        is_paged: found.is_paged,
    })
}

/// Checks a request, and returns it for a node, without the region.
fn for_node(
    request: InspectAgentRequest,
    agent: &AgentRef,
    tokens: &PageTokens,
) -> Result<internal::InspectAgentRequest, GridError> {
    for (field, key) in [("page_token", &request.page_token), ("entity_prefix", &request.entity_prefix)] {
        if key.len() > ENTITY_KEY_BYTES_MAX {
            let text = format!("an entity key has at most {ENTITY_KEY_BYTES_MAX} bytes; got {}", key.len());
            return Err(GridError::malformed(field, text));
        }
    }
    Ok(internal::InspectAgentRequest {
        region: 0,
        agent: agent.to_string(),
        items_max: bounded("items_max", request.items_max, ITEMS_DEFAULT, INSPECT_ITEMS_MAX)?,
        page_token: request.page_token,
        page_size: bounded("page_size", request.page_size, 0, INSPECT_ITEMS_MAX)?,
        entity_prefix: request.entity_prefix,
        without_items: request.without_items,
        promises_from: Position::parse(&tokens.open(&request.promises_token)?)?.after,
        messages_max: bounded("messages_max", request.messages_max, 0, INSPECT_ITEMS_MAX)?,
    })
}

fn failing(send: internal::FailingSend) -> FailingSend {
    FailingSend {
        method: send.method,
        message_id: blocked_agents::id_shown(&send.message_id),
        sender: send.sender,
        receiver: send.receiver,
        attempts: send.attempts,
        due_ms: send.due_ms,
        reason: send.reason,
        error: send.error,
        undelivered: send.undelivered,
    }
}
