//! Lists, retries and drops dead letters and stuck turns for operators.

use super::{inspect::error_of, questions};
use crate::{
    region::RegionHandle,
    store::{owned::Owned, unreadable},
};
use afdg_agent::host::original_request;
use afdg_proto::pb::{
    admin::RecordPosition,
    internal::{
        DeadLetter, DeadLetterAddress, ListDeadLettersRequest, ListDeadLettersResponse, MadeCall,
        SettleDeadLettersRequest, SettleDeadLettersResponse,
    },
};
use afdg_region_leader::OperatorCommand;
use afdg_region_machine::{
    CallEnd, CallsMade, Suspended,
    op::{LetterVerdict, SettleDeadLetter},
    table::{
        dead_letters::{self, Side},
        recorded_turns::{self, RecordedTurn},
    },
};
use afdg_runtime::World;
use afdg_types::{
    AgentRef, GridError, MessageId, Origin, Reason, Rows, RowsError, limits,
    steps::Resumed,
    subscriptions::{OFFSET_METADATA, PARTITION_METADATA, TOPIC_METADATA},
};
use bytes::Bytes;
use futures::future::join_all;
use prost::Message;

/// Maximum number of bytes in a page. A page with a single dead letter may be larger.
const PAGE_BYTES_TARGET: usize = limits::FRAME_BYTES_TARGET;

pub fn list(rows: &dyn Rows, request: &ListDeadLettersRequest) -> Result<ListDeadLettersResponse, GridError> {
    let limit = request.limit.clamp(1, limits::LIST_DEAD_LETTERS_MAX) as usize;
    if let Some(only) = &request.only {
        let letters = named(rows, &address_of(only)?).map_err(unreadable)?.into_iter().collect();
        return Ok(ListDeadLettersResponse { letters, ..Default::default() });
    }
    let (mut letters, mut from, mut bytes) = (Vec::new(), request.from.to_vec(), 0);
    // Read one at a time, because a request may be large and the size of a page is limited.
    while letters.len() < limit {
        let start = (!from.is_empty()).then_some(&*from);
        let page = if request.stuck { one_stuck_turn(rows, start) } else { one_letter(rows, start) };
        let (found, next) = page.map_err(unreadable)?;
        for letter in found {
            bytes += letter.encoded_len();
            if bytes > PAGE_BYTES_TARGET && !letters.is_empty() {
                return Ok(ListDeadLettersResponse { letters, next: from.into(), next_slot: None });
            }
            letters.push(letter);
        }
        match next {
            Some(next) => from = next,
            None => return Ok(ListDeadLettersResponse { letters, ..Default::default() }),
        }
    }
    Ok(ListDeadLettersResponse { letters, next: from.into(), next_slot: None })
}

/// The results of one read, and the row key at which the next read begins.
type Found = (Vec<DeadLetter>, Option<Vec<u8>>);

fn one_letter(rows: &dyn Rows, from: Option<&[u8]>) -> Result<Found, RowsError> {
    let page = dead_letters::page(rows, from, 1)?;
    let letters = page.letters.into_iter().map(|(agent, number, letter)| shown(&agent, number, letter));
    Ok((letters.collect(), page.next))
}

fn one_stuck_turn(rows: &dyn Rows, from: Option<&[u8]>) -> Result<Found, RowsError> {
    let page = recorded_turns::stuck_page(rows, from, 1)?;
    let turns = page.turns.into_iter().filter_map(|(agent, turn)| shown_stuck(&agent, turn));
    Ok((turns.collect(), page.next))
}

fn named(rows: &dyn Rows, address: &Address) -> Result<Option<DeadLetter>, RowsError> {
    Ok(match address {
        Address::Letter(agent, number) => {
            dead_letters::get(rows, agent, *number)?.map(|letter| shown(agent, *number, letter))
        }
        Address::Stuck(agent, message_id) => {
            let turn = recorded_turns::get(rows, agent)?.filter(|turn| turn.message_id == *message_id);
            turn.and_then(|turn| shown_stuck(agent, turn))
        }
    })
}

fn shown(agent: &AgentRef, number: u64, letter: dead_letters::DeadLetter) -> DeadLetter {
    let dead_letters::DeadLetter { to, side, send, died_ms } = letter;
    let (reason, error) = send.last_failure.as_ref().map(error_of).unwrap_or_default();
    let (calls, more_calls) = send.run.map(|run| calls_shown(&run.calls)).unwrap_or_default();
    DeadLetter {
        agent: agent.to_string(),
        number,
        to: to.to_string(),
        from: send.sender.map(|sender| sender.to_string()).unwrap_or_default(),
        method: Resumed::original(&send.method).to_owned(),
        message_id: Bytes::copy_from_slice(send.message_id.as_bytes()),
        request: request_of(&send.method, send.request),
        attempts: send.attempts,
        sent_ms: send.accepted_ms,
        died_ms,
        reason,
        error,
        undelivered: side == Side::Sender,
        calls,
        more_calls,
        stuck: false,
        record: record_of(&send.origin),
    }
}

fn shown_stuck(agent: &AgentRef, turn: RecordedTurn) -> Option<DeadLetter> {
    let stuck = turn.stuck?;
    let (calls, more_calls) = calls_shown(&stuck.calls);
    Some(DeadLetter {
        agent: agent.to_string(),
        number: 0,
        to: agent.to_string(),
        from: turn.chain.last().map(AgentRef::to_string).unwrap_or_default(),
        method: Resumed::original(&turn.method).to_owned(),
        message_id: Bytes::copy_from_slice(turn.message_id.as_bytes()),
        request: request_of(&turn.method, turn.request),
        attempts: 0,
        sent_ms: turn.now_ms,
        died_ms: stuck.since_ms,
        reason: stuck.reason.as_str().to_owned(),
        error: stuck.error,
        undelivered: false,
        calls,
        more_calls,
        stuck: true,
        record: record_of(&turn.origin),
    })
}

/// Returns the record that has caused a message, directly or through other messages.
fn record_of(origin: &Origin) -> Option<RecordPosition> {
    let metadata = origin.metadata();
    Some(RecordPosition {
        topic: metadata.get(TOPIC_METADATA)?.clone(),
        partition: metadata.get(PARTITION_METADATA)?.parse().ok()?,
        offset: metadata.get(OFFSET_METADATA)?.parse().ok()?,
    })
}

/// Returns a message's request as its sender has sent it, even if the message was suspended.
fn request_of(method: &str, request: Bytes) -> Bytes {
    Suspended::of(method, &request)
        .and_then(|suspended| original_request(&suspended.journal))
        .unwrap_or(request)
}

fn calls_shown(made: &CallsMade) -> (Vec<MadeCall>, bool) {
    let calls = made.calls().iter().map(|call| MadeCall {
        callee: call.callee.to_string(),
        method: call.method.clone(),
        message_id: Bytes::copy_from_slice(call.id.as_bytes()),
        end: match call.end {
            CallEnd::Open => "open",
            CallEnd::Answered(_) => "answered",
            CallEnd::Refused(_) => "refused",
            CallEnd::RefusedInPart(_) => "refused in part",
        }
        .to_owned(),
    });
    (calls.collect(), made.is_partial)
}

/// Identifies a dead letter or a stuck turn.
enum Address {
    Letter(AgentRef, u64),
    Stuck(AgentRef, MessageId),
}

fn address_of(address: &DeadLetterAddress) -> Result<Address, GridError> {
    let malformed =
        |error: String| GridError::new(Reason::KeyMalformed, error).with("field", "letters.agent");
    let agent = address.agent.parse().map_err(|error| malformed(format!("{error}")))?;
    if address.stuck.is_empty() {
        return Ok(Address::Letter(agent, address.number));
    }
    let id = MessageId::from_bytes(&address.stuck).map_err(|error| malformed(error.to_string()))?;
    Ok(Address::Stuck(agent, id))
}

/// Retries or drops dead letters and stuck turns, and waits until the changes are applied. Skips those that
/// do not exist in the visible slots.
///
/// Fails with `OUTCOME_UNKNOWN` if this node loses the region's leadership in the meantime.
pub async fn settle(
    handle: &RegionHandle,
    owned: &Owned,
    world: &World,
    request: SettleDeadLettersRequest,
) -> Result<SettleDeadLettersResponse, GridError> {
    let verdict = if request.retry { LetterVerdict::TryAgain } else { LetterVerdict::Drop };
    let mut settling = Vec::new();
    for letter in request.letters {
        let address = address_of(&letter)?;
        if named(owned.rows(), &address).map_err(unreadable)?.is_none() {
            continue;
        }
        let now_ms = world.clock.now_ms();
        settling.push(async move {
            match address {
                Address::Letter(agent, number) => {
                    let letter = SettleDeadLetter { agent, number, verdict, now_ms };
                    handle.command(OperatorCommand::SettleDeadLetter(letter)).await
                }
                Address::Stuck(agent, message_id) => {
                    let retry = request.retry;
                    handle.command(OperatorCommand::SettleStuck { agent, message_id, retry }).await
                }
            }
        });
    }
    // All are passed to the region's owner in this order, without waiting in between, so that they share log
    // entries.
    let settled = join_all(settling).await;
    if settled.contains(&None) {
        let text = "this node lost the region's lead before the dead letters were settled";
        return Err(GridError::new(Reason::OutcomeUnknown, text));
    }
    // Does not count those that another request has settled in the meantime.
    let settled = settled.into_iter().filter(|by_this| *by_this == Some(true)).count();
    Ok(SettleDeadLettersResponse { settled: settled as u32, covered: questions::coverage_of_change(owned) })
}
