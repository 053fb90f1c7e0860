//! Finds messages by their ids, and cancels messages for operators.

use super::{inspect::queued_message, questions};
use crate::{
    region::{RegionHandle, not_leader},
    store::{owned::Owned, unreadable},
};
use afdg_proto::pb::internal::{
    CancelMessagesRequest, CancelMessagesResponse, FindMessageRequest, FindMessageResponse, QueuedMessage,
};
use afdg_region_leader::{AgentState, MessageView, OperatorCommand, check_method};
use afdg_region_machine::table::{
    inbox::{self, AcceptedSend},
    recorded_turns,
    replies::{self, TurnReply},
};
use afdg_types::{
    AgentRef, GridError, MessageId, Reason,
    limits::{CALL_TIMEOUT_MS_MAX, CANCEL_MESSAGES_MAX},
};
use bytes::Bytes;
use futures::future::join_all;
use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    time::Duration,
};

/// Returns what the visible slots know of a message.
pub async fn find(
    handle: &RegionHandle,
    owned: &Owned,
    request: FindMessageRequest,
) -> Result<FindMessageResponse, GridError> {
    let id = MessageId::from_bytes(&request.message_id)
        .map_err(|error| GridError::malformed("message_id", error))?;
    let wait = Duration::from_millis(request.wait_ms.min(CALL_TIMEOUT_MS_MAX));
    let (known, outcome) = handle.find(id, &request.method, wait).await.ok_or_else(not_leader)?;
    let covered = questions::coverage(owned);
    let Some(known) = known.filter(|known| owned.slots().contains(known.slot)) else {
        return Ok(FindMessageResponse { covered, ..FindMessageResponse::default() });
    };
    check_method(id, known.digest, &request.method)?;
    let digest = known.digest.to_be_bytes().to_vec().into();
    Ok(FindMessageResponse { known: true, slot: known.slot.0.into(), digest, outcome, covered })
}

/// Lists or cancels the messages that the request selects. Waits until cancelled messages have their results.
///
/// A repeated request has no further effect. Fails with `OUTCOME_UNKNOWN` if this node loses the region's leadership in the
/// meantime.
pub async fn cancel(
    handle: &RegionHandle,
    owned: &Owned,
    request: CancelMessagesRequest,
) -> Result<CancelMessagesResponse, GridError> {
    let agent: AgentRef = request.agent.parse().map_err(|error: afdg_types::AgentRefError| {
        GridError::new(Reason::KeyMalformed, error.to_string()).with("field", "agent")
    })?;
    let ids: Result<Vec<MessageId>, _> =
        request.message_ids.iter().map(|id| MessageId::from_bytes(id)).collect();
    let ids = ids.map_err(|error| GridError::malformed("message_ids", error))?;
    if request.dry_run || ids.is_empty() {
        let mut messages = match (ids.is_empty(), request.waiting) {
            (false, _) => named(handle, &agent, &ids).await?,
            (true, true) => waiting(handle, &agent).await?,
            (true, false) => current(handle, &agent).await?.into_iter().collect(),
        };
        owned.confirm()?;
        let more = messages.len() > CANCEL_MESSAGES_MAX;
        messages.truncate(CANCEL_MESSAGES_MAX);
        return Ok(CancelMessagesResponse {
            messages: messages.into_iter().map(queued_message).collect(),
            more,
        });
    }
    let cancel = ids.iter().map(|id| {
        let (agent, message_id) = (agent.clone(), *id);
        handle.command(OperatorCommand::CancelMessage { agent, message_id })
    });
    // All are passed to the region's owner in this order, without waiting in between, so that they share log entries.
    let done = join_all(cancel).await;
    let mut messages = Vec::new();
    for (id, is_done) in ids.into_iter().zip(done) {
        let Some(is_done) = is_done else {
            let text = "this node lost the region's lead before the messages were cancelled";
            return Err(GridError::new(Reason::OutcomeUnknown, text));
        };
        if is_done || was_cancelled(handle, id)? {
            let message_id = Bytes::copy_from_slice(id.as_bytes());
            messages.push(QueuedMessage { message_id, ..QueuedMessage::default() });
        }
    }
    // The slot's new region has the replies of the cancelled messages, and the other messages.
    owned.confirm().map_err(|error| GridError::new(Reason::OutcomeUnknown, error.message))?;
    Ok(CancelMessagesResponse { messages, more: false })
}

/// Returns `true` if an earlier attempt of this request has cancelled the message.
fn was_cancelled(handle: &RegionHandle, id: MessageId) -> Result<bool, GridError> {
    let reply = replies::get(handle.replica.rows().as_ref(), id).map_err(unreadable)?;
    let reason = reply.and_then(|reply| match reply.reply {
        TurnReply::Failed { reason, .. } => Some(reason),
        TurnReply::Response(_) | TurnReply::Refused(_) => None,
    });
    Ok(matches!(reason, Some(Reason::MessageCancelled | Reason::TurnAbandoned)))
}

/// Returns the message of the agent's running or stuck turn.
async fn current(handle: &RegionHandle, agent: &AgentRef) -> Result<Option<MessageView>, GridError> {
    let activity = handle.activity(agent.clone(), 0).await.ok_or_else(not_leader)?;
    // The turn of a held agent has ended.
    if let Some(turn) = activity.turn.filter(|_| activity.state != AgentState::Held) {
        return Ok(Some(turn.message));
    }
    let recorded = recorded_turns::get(handle.replica.rows().as_ref(), agent).map_err(unreadable)?;
    Ok(recorded.map(|turn| MessageView {
        id: turn.message_id,
        method: turn.method,
        sender: turn.chain.last().cloned(),
        is_send: false,
    }))
}

/// Returns the messages that wait for the agent, at most one more than may be cancelled at once.
async fn waiting(handle: &RegionHandle, agent: &AgentRef) -> Result<Vec<MessageView>, GridError> {
    let most = CANCEL_MESSAGES_MAX + 1;
    let activity = handle.activity(agent.clone(), most).await.ok_or_else(not_leader)?;
    let stored = inbox::of_agent(handle.replica.rows().as_ref(), agent, most).map_err(unreadable)?;
    let stored = stored.into_iter().map(view_of);
    let mut known: BTreeSet<_> =
        current(handle, agent).await?.into_iter().map(|message| message.id).collect();
    let messages = activity.next.into_iter().chain(stored).filter(|message| known.insert(message.id));
    Ok(messages.take(most).collect())
}

/// Returns those of the agent's messages with these ids that have no result yet.
async fn named(
    handle: &RegionHandle,
    agent: &AgentRef,
    ids: &[MessageId],
) -> Result<Vec<MessageView>, GridError> {
    let queued = handle.activity(agent.clone(), usize::MAX).await.ok_or_else(not_leader)?.next;
    let in_memory = current(handle, agent).await?.into_iter().chain(queued);
    let mut found: BTreeMap<_, _> =
        in_memory.filter(|message| ids.contains(&message.id)).map(|message| (message.id, message)).collect();
    let rows = handle.replica.rows().as_ref();
    for id in ids {
        let stored = inbox::find(rows, *id).map_err(unreadable)?.filter(|(receiver, _)| receiver == agent);
        if let (Entry::Vacant(missing), Some((_, send))) = (found.entry(*id), stored) {
            missing.insert(view_of(send));
        }
    }
    Ok(found.into_values().collect())
}

fn view_of(send: AcceptedSend) -> MessageView {
    let AcceptedSend { message_id: id, method, sender, .. } = send;
    MessageView { id, method, sender, is_send: true }
}
