//! Lists the agents of a region that have data, and shows the data of one agent.

mod entity_page;

use super::{questions, unfinished::state_of};
use crate::{
    executor::{
        calls::{Caller, Calls},
        view::{AgentRows, View},
    },
    region::{NodeContext, RegionHandle, not_leader},
    store::{owned::Owned, unreadable},
};
use afdg_agent::{
    host::TurnView,
    inspect::{self, InspectError},
};
use afdg_proto::pb::admin::{MessageState, OpenPromise};
use afdg_proto::pb::internal::{
    self, FailingSend, InspectAgentRequest, InspectAgentResponse, ListAgentsRequest, ListAgentsResponse,
    ListBlockedAgentsRequest, ListBlockedAgentsResponse, QueuedMessage, ReadEntityRequest,
    ReadEntityResponse, RunningTurn, WaitedCall,
};
use afdg_region_leader::{ActiveTurn, AgentState, MessageView, UndeliveredSend};
use afdg_region_machine::{
    CallsMade,
    table::{
        entities,
        inbox::{self, AcceptedSend},
        outbox::{self, OutgoingSend},
        replies::TurnReply,
        schedules,
        steps::{self, StepKey, StepState, StoredStep},
    },
};
use afdg_types::{
    AgentRef, GridError, MessageId, Origin, Reason, RegionId, Rows, Slot,
    apps::LAYER_TYPE,
    limits,
    named_limits::LIMIT_TYPE,
    prefix_end,
    steps::{PromiseId, Resumed, promise_number},
    tagged_agents,
    topics::{GROUP_TYPE, is_system_type},
};
use bytes::Bytes;
use prost::Message;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// Size that a response with entities does not exceed. It fits into 4 MiB, the default limit of a gRPC client.
const RESPONSE_BYTES_MAX: usize = 3584 * 1024;
/// Maximum size of the failing sends shown of one agent.
const FAILING_BYTES_MAX: usize = 512 * 1024;
/// Maximum size of the blocked agents of one response.
const BLOCKED_BYTES_MAX: usize = limits::FRAME_BYTES_MAX / 2;
/// Maximum number of attempts to read an agent's entities while turns change them.
const READS_MAX: usize = 4;
/// Number of waiting messages and of failing sends shown of one agent, unless the request has another.
const MESSAGES_DEFAULT: usize = 10;
/// Number of calls shown of one turn, unless the request asks for more messages.
const CALLS_DEFAULT: usize = 32;
/// One page of open promises checks this many steps of the agent.
const PAGE_STEPS_MAX: usize = 256;
/// Accepted sends of one agent are counted up to this number.
const SENDS_MAX: usize = 1_000;
/// Schedules of one agent are counted up to this number. It is higher than the limit per agent.
const SCHEDULES_MAX: usize = 1_000;
/// Maximum number of agents checked for one page of a listing, including those of other types.
const LOOKED_AT_MAX: u32 = 20_000;

/// Returns `true` if the agent has this type. An empty type selects all but the system types.
pub fn is_selected(agent: &AgentRef, agent_type: &str) -> bool {
    if agent_type.is_empty() { !is_system_type(agent.agent_type()) } else { agent.agent_type() == agent_type }
}

/// Lists agents that have data, in the order of their rows. Reads one row per agent.
pub fn list_agents(rows: &dyn Rows, request: &ListAgentsRequest) -> Result<ListAgentsResponse, GridError> {
    let limit = request.limit.clamp(1, limits::LIST_AGENTS_MAX) as usize;
    let mut from = if request.after.is_empty() {
        entities::START.to_vec()
    } else if request.after.starts_with(entities::START) {
        request.after.to_vec()
    } else {
        let error =
            GridError::new(Reason::InvalidRequest, "the page token is not one of a listing of agents");
        return Err(error.with("field", "page_token"));
    };
    let mut agents = Vec::new();
    let tagged_slots = [GROUP_TYPE, LIMIT_TYPE, LAYER_TYPE]
        .contains(&&*request.r#type)
        .then(|| tagged_agents::slots(&request.r#type));
    for _ in 0..LOOKED_AT_MAX {
        let Some((key, _)) = rows.scan(&from, Some(entities::END), 1).map_err(unreadable)?.pop() else {
            return Ok(ListAgentsResponse { agents, ..Default::default() });
        };
        let (agent, _) =
            entities::parse(&key).ok_or_else(|| unreadable(format!("the key {key:?} is of no agent")))?;
        // Skip the other rows of this agent.
        from = prefix_end(&entities::prefix(&agent)).unwrap_or_else(|| entities::END.to_vec());
        if is_selected(&agent, &request.r#type) {
            agents.push(agent.to_string());
        } else if let Some(slots) = &tagged_slots {
            // Groups are listed for metrics, which must not take longer with more agents.
            let mut starts =
                slots.range(Slot::of(&agent)..).map(|slot| entities::of_type(*slot, &request.r#type, 0, ""));
            let Some(start) = starts.find(|start| key < *start) else {
                return Ok(ListAgentsResponse { agents, ..Default::default() });
            };
            from = start;
        }
        if agents.len() == limit {
            break;
        }
    }
    Ok(ListAgentsResponse { agents, last: Bytes::from(from), next_slot: None })
}

/// Returns items of one entity as JSON.
pub async fn read_entity(
    handle: &RegionHandle,
    node_context: &NodeContext,
    request: &ReadEntityRequest,
) -> Result<ReadEntityResponse, GridError> {
    let agent = request.agent.parse().map_err(|error| GridError::malformed("agent", error))?;
    let read = |view| inspect::items(view, &request.entity, request.index, request.items_max);
    let found = read_committed(RegionId(request.region), handle, node_context, &agent, read).await?;
    let (mut items_json, mut bytes) = (Vec::new(), 0);
    for json in found.items.iter().map(ToString::to_string) {
        bytes += json.len();
        if bytes > request.bytes_max as usize && !items_json.is_empty() {
            break;
        }
        if bytes > limits::MESSAGE_BYTES_MAX {
            let text = format!(
                "item {} has {bytes} bytes as JSON, too many for a response; read from the next one",
                request.index
            );
            return Err(GridError::new(Reason::MessageTooLarge, text));
        }
        items_json.push(json.into());
    }
    Ok(ReadEntityResponse { items_json, length: found.length })
}

/// Runs `read` on the agent's committed data, and again if a turn has changed the data meanwhile.
async fn read_committed<T, F: Future<Output = Result<T, InspectError>>>(
    region: RegionId,
    handle: &RegionHandle,
    node_context: &NodeContext,
    agent: &AgentRef,
    read: impl Fn(Arc<dyn TurnView>) -> F,
) -> Result<T, GridError> {
    let rows = AgentRows {
        region,
        agent: agent.clone(),
        rows: Arc::clone(handle.replica.rows()),
        cache: Arc::clone(&node_context.storage.cache),
    };
    let mut attempts = 1;
    loop {
        // Never used, because inspecting an agent makes no calls.
        let nobody = MessageId::from_router(0, 0);
        let caller = Caller {
            agent: agent.clone(),
            message_id: nobody,
            parent: nobody,
            chain: Vec::new(),
            reentries: Vec::new(),
            attempt: None,
            is_recorded: false,
            turn_ms: 0,
            seed: 0,
            digest: 0,
            first_ordinal: 0,
            services: None,
            suspensions: 0,
            overlaps: false,
            past: CallsMade::default(),
            is_inner: false,
            fail_points: node_context.fail_points,
            origin: Origin::EMPTY,
            tracer: Default::default(),
            lacks_version: false,
        };
        let (router, program) = (Arc::clone(&node_context.router), Arc::clone(&node_context.hosted.program));
        let view = Arc::new(View::of_read(rows.clone(), Calls::new(caller, router, program, None)));
        let shown = read(Arc::clone(&view) as Arc<dyn TurnView>).await;
        // A turn that is committed between two reads can make them fail, or contradict each other.
        if attempts == READS_MAX || view.is_consistent().map_err(unreadable)? {
            return shown.map_err(|error| match error {
                InspectError::EntityKey(error) => GridError::malformed("entity", error),
                InspectError::Rows(error) => unreadable(error),
            });
        }
        attempts += 1;
    }
}

/// Returns an agent's current activity, and a page of its entities with their first items.
pub async fn inspect_agent(
    region: RegionId,
    handle: &RegionHandle,
    node_context: &NodeContext,
    request: &InspectAgentRequest,
) -> Result<InspectAgentResponse, GridError> {
    let agent: AgentRef = request.agent.parse().map_err(|error: afdg_types::AgentRefError| {
        GridError::new(Reason::KeyMalformed, error.to_string()).with("field", "agent")
    })?;
    let response = activity(handle, node_context, &agent, request).await?;
    let room = RESPONSE_BYTES_MAX.saturating_sub(response.encoded_len());
    let read = |view| entity_page::read(view, request, room);
    let (entities, next_page_token) = read_committed(region, handle, node_context, &agent, read).await?;
    Ok(InspectAgentResponse { entities, next_page_token, ..response })
}

/// Returns the response to an inspection, without entities.
async fn activity(
    handle: &RegionHandle,
    node_context: &NodeContext,
    agent: &AgentRef,
    request: &InspectAgentRequest,
) -> Result<InspectAgentResponse, GridError> {
    let messages_max = match request.messages_max {
        0 => MESSAGES_DEFAULT,
        wanted => wanted.min(limits::INSPECT_ITEMS_MAX) as usize,
    };
    let stored = handle.replica.rows().as_ref();
    let sends = inbox::of_agent(stored, agent, SENDS_MAX).map_err(unreadable)?;
    let schedules = schedules::count_of_agent(stored, agent, SCHEDULES_MAX).map_err(unreadable)?;
    let doing = handle.activity(agent.clone(), messages_max + 1).await.ok_or_else(not_leader)?;
    let now_ms = node_context.world.clock.now_ms();
    let later = sends.iter().map(|send| send.due_ms).filter(|due_ms| *due_ms > now_ms);
    let (failing, more_failing) = failing_sends(stored, agent, &sends, doing.undelivered, messages_max)?;
    let (promises, promises_next) = open_promises(stored, agent, &request.promises_from)?;
    let suspended = sends.iter().filter(|send| state_of(send, now_ms) == MessageState::Waiting);
    let calls_max = messages_max.max(CALLS_DEFAULT);
    Ok(InspectAgentResponse {
        activity: word_of(doing.state).to_owned(),
        waiting: doing.waiting as u32,
        sends: sends.len() as u32,
        suspended: suspended.count() as u32,
        next_due_ms: later.min().unwrap_or(0),
        turn: doing.turn.map(|turn| running_turn(turn, calls_max, handle.elapsed_at(Instant::now()))),
        next: doing.next.into_iter().take(messages_max).map(queued_message).collect(),
        held: doing.blocked as u32,
        schedules: schedules as u32,
        failing,
        more_failing,
        promises,
        promises_next,
        is_paged: true,
        ..InspectAgentResponse::default()
    })
}

/// Returns at most `max` failing sends to the agent and as many from it, and whether there are more.
fn failing_sends(
    rows: &dyn Rows,
    agent: &AgentRef,
    accepted: &[AcceptedSend],
    undelivered: Vec<UndeliveredSend>,
    max: usize,
) -> Result<(Vec<FailingSend>, bool), GridError> {
    let mut failed = accepted.iter().filter_map(|send| failing(agent, send));
    let mut shown: Vec<_> = failed.by_ref().take(max).collect();
    let has_more = failed.next().is_some() || undelivered.len() > max;
    for undelivered in undelivered.into_iter().take(max) {
        if let Some(send) = outbox::get(rows, agent, undelivered.number).map_err(unreadable)? {
            shown.push(undelivered_send(agent, undelivered, send));
        }
    }
    let mut bytes = 0;
    shown.retain(|send| {
        bytes += send.encoded_len();
        bytes <= FAILING_BYTES_MAX
    });
    Ok((shown, has_more || bytes > FAILING_BYTES_MAX))
}

/// Returns a page of open promises, and the position of the next page, which is empty at the end.
fn open_promises(
    rows: &dyn Rows,
    agent: &AgentRef,
    from: &[u8],
) -> Result<(Vec<OpenPromise>, Bytes), GridError> {
    let (steps, next) = steps::page_of_agent(rows, agent, from, PAGE_STEPS_MAX).map_err(unreadable)?;
    Ok((steps.into_iter().filter_map(open_promise).collect(), next.unwrap_or_default()))
}

/// Returns `None` unless the step is a promise without a result. Waits are open too, but can't be completed.
pub fn open_promise((key, step): (StepKey, StoredStep)) -> Option<OpenPromise> {
    let (until_ms, label) = match step.state {
        StepState::Open { until_ms } => (until_ms.unwrap_or(0), String::new()),
        StepState::Labelled { label } => (0, label),
        StepState::Done(_) | StepState::Failed(_) => return None,
    };
    let StepKey { agent, message_id, name } = key;
    let id = PromiseId { agent, message_id, number: promise_number(&name)? };
    Some(OpenPromise { id: id.to_string(), message_id: message_id.to_string(), until_ms, label })
}

/// Returns the reason and the text of a failure.
pub fn error_of(failure: &TurnReply) -> (String, String) {
    match failure {
        TurnReply::Refused(error) => (error.reason.clone(), error.message.clone()),
        TurnReply::Failed { reason, message, .. } => (reason.as_str().to_owned(), message.clone()),
        TurnReply::Response(_) => Default::default(),
    }
}

/// Describes a send if its turns have failed.
fn failing(agent: &AgentRef, send: &AcceptedSend) -> Option<FailingSend> {
    let (reason, error) = error_of(send.last_failure.as_ref()?);
    Some(FailingSend {
        method: Resumed::original(&send.method).to_owned(),
        message_id: Bytes::copy_from_slice(send.message_id.as_bytes()),
        sender: send.sender.as_ref().map(ToString::to_string).unwrap_or_default(),
        receiver: agent.to_string(),
        attempts: send.attempts,
        due_ms: send.due_ms,
        reason,
        error,
        undelivered: false,
    })
}

fn undelivered_send(agent: &AgentRef, undelivered: UndeliveredSend, send: OutgoingSend) -> FailingSend {
    let UndeliveredSend { receiver, attempts, due_ms, error, .. } = undelivered;
    let (reason, error) = error_of(&TurnReply::of(Err(error)));
    FailingSend {
        method: send.method,
        message_id: Bytes::copy_from_slice(send.message_id.as_bytes()),
        sender: agent.to_string(),
        receiver: receiver.to_string(),
        attempts,
        due_ms,
        reason,
        error,
        undelivered: true,
    }
}

fn word_of(state: AgentState) -> &'static str {
    match state {
        AgentState::Idle => "idle",
        AgentState::Running => "running",
        AgentState::Calling => "calling",
        AgentState::Stuck => "stuck",
        AgentState::Held => "held",
    }
}

/// Lists the blocked agents of the visible slots. The limit grows with the slots, so that few regions list as many as many.
pub async fn blocked_agents(
    handle: &RegionHandle,
    owned: &Owned,
    request: ListBlockedAgentsRequest,
) -> Result<ListBlockedAgentsResponse, GridError> {
    let scale = limits::LimitScale::new(owned.slots().len(), limits::REGIONS_DEFAULT.into());
    let limit = request.limit.clamp(1, scale.of_u32(limits::LIST_BLOCKED_AGENTS_MAX)) as usize;
    let (blocked, mut more) = handle.blocked_agents(request.r#type, limit).await.ok_or_else(not_leader)?;
    let (mut agents, mut bytes, now) = (Vec::new(), 0, handle.elapsed_at(Instant::now()));
    for blocked in blocked.into_iter().filter(|blocked| owned.slots().contains(Slot::of(&blocked.agent))) {
        let agent = internal::BlockedAgent {
            agent: blocked.agent.to_string(),
            turn: Some(running_turn(blocked.turn, 1, now)),
            behind: blocked.waiting as u32,
        };
        bytes += agent.encoded_len();
        if bytes > BLOCKED_BYTES_MAX {
            more = true;
            break;
        }
        agents.push(agent);
    }
    Ok(ListBlockedAgentsResponse { agents, more, covered: questions::coverage(owned) })
}

/// Shows a turn with at most `calls_max` calls. `now` is the leader's monotonic time.
fn running_turn(turn: ActiveTurn, calls_max: usize, now: Duration) -> RunningTurn {
    let ActiveTurn { message, running_for, is_recorded, calls } = turn;
    let calls_count = calls.len() as u32;
    let calls = calls.into_iter().take(calls_max).map(|call| WaitedCall {
        callee: call.callee.to_string(),
        method: call.method.to_string(),
        message_id: Bytes::copy_from_slice(call.id.as_bytes()),
        waiting_ms: milliseconds(now.saturating_sub(call.since)),
    });
    RunningTurn {
        method: message.method,
        message_id: Bytes::copy_from_slice(message.id.as_bytes()),
        running_ms: milliseconds(running_for),
        recorded: is_recorded,
        sender: message.sender.map(|sender| sender.to_string()).unwrap_or_default(),
        calls: calls.collect(),
        calls_count,
    }
}

pub fn queued_message(message: MessageView) -> QueuedMessage {
    QueuedMessage {
        method: message.method,
        message_id: Bytes::copy_from_slice(message.id.as_bytes()),
        sender: message.sender.map(|sender| sender.to_string()).unwrap_or_default(),
        sent: message.is_send,
    }
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
