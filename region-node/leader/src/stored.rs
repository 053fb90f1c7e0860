//! Reads the stored rows on which the leader depends.
//!
//! Another thread may apply entries between two reads. So a row that another row refers to may be missing.

use crate::{Backlog, ReadRows, RowsRead, StoredPart, UnfinishedSend};
use afdg_region_machine::table::{
    dead_letters, decisions, definitions, deletions, garbage,
    inbox::{self, AcceptedSend},
    outbox, ownership, partitions, parts, recorded_turns, replies, schedules, steps,
};
use afdg_region_machine::{op::ForgetFinished, table::finished};
use afdg_types::{
    MessageId, MessageIdKind, Rows, RowsError, TypeLimit, TypeLimits,
    planted::{Bug, planted},
};
use std::collections::BTreeMap;

/// Waiting sends of a deleted agent that one read checks.
const OWN_SENDS_AT_ONCE: usize = 256;

impl ReadRows {
    /// Returns the approximate number of rows to read.
    pub fn rows_max(&self) -> usize {
        match self {
            Self::DueSends(ids) => 2 * ids.len(),
            Self::ParkedSends(sends) => 2 * sends.len(),
            Self::Partitions(review) => 2 * review.partitions_max,
            _ => 2,
        }
    }

    /// Reads the requested rows.
    pub fn read(self, rows: &dyn Rows) -> Result<RowsRead, RowsError> {
        Ok(match self {
            Self::Message { message_id, previous } => {
                let previous = match previous {
                    Some(id) if id.kind() == MessageIdKind::Keyed => deletions::visible_reply(rows, id)?,
                    Some(id) => replies::get(rows, id)?,
                    None => None,
                };
                let reply = replies::get(rows, message_id)?;
                let erasing = reply.as_ref().map(|reply| deletions::erasing(rows, message_id, reply));
                let is_erased = erasing.transpose()?.flatten().is_some();
                RowsRead::Message { message_id, reply, is_erased, previous: previous.map(Box::new) }
            }
            Self::DueSends(ids) => {
                let mut sends = Vec::with_capacity(ids.len());
                for id in ids {
                    sends.extend(inbox::find(rows, id)?);
                }
                RowsRead::DueSends(sends)
            }
            Self::ParkedSends(parked) => {
                let read = |(agent, id)| Ok::<_, RowsError>((agent, accepted_send(rows, id)?));
                RowsRead::ParkedSends(parked.into_iter().map(read).collect::<Result<_, _>>()?)
            }
            Self::Schedule { agent, name } => {
                // Its progress is deleted together with it, but these are two reads.
                let schedule = schedules::get(rows, &agent, &name)?;
                let progress = schedules::progress(rows, &agent, &name)?;
                let schedule = schedule
                    .zip(progress)
                    .filter(|(schedule, progress)| schedule.generation == progress.generation);
                RowsRead::Schedule { agent, name, schedule }
            }
            Self::DeadLetter { ticket, op } => {
                let letter = dead_letters::get(rows, &op.agent, op.number)?.map(Box::new);
                RowsRead::DeadLetter { ticket, op, letter }
            }
            Self::RecordedTurn { ticket, agent, retry } => {
                let turn = match recorded_turns::get(rows, &agent)? {
                    Some(turn) => {
                        let send = accepted_send(rows, turn.message_id)?;
                        Some(Box::new((turn, send)))
                    }
                    None => None,
                };
                RowsRead::RecordedTurn { ticket, agent, retry, turn }
            }
            Self::Send { agent, message_id, ticket } => {
                let found = inbox::find(rows, message_id)?.filter(|(receiver, _)| *receiver == agent);
                let send = found.map(|(_, send)| send);
                RowsRead::Send { agent, message_id, ticket, send }
            }
            Self::Promise { completion, key } => {
                RowsRead::Promise { completion, state: steps::get(rows, &key)?.map(|step| step.state) }
            }
            Self::OwnSends { agent, from } => {
                let (mut sends, next) = inbox::page_of_agent(rows, &agent, from, OWN_SENDS_AT_ONCE)?;
                sends.retain(|send| send.sender.as_ref() == Some(&agent));
                RowsRead::OwnSends { agent, sends, next }
            }
            Self::Partitions(review) => RowsRead::Partitions(review.read(rows)?),
            Self::Finished { now_ms, limits } => RowsRead::Finished(finished_beyond(rows, now_ms, &limits)?),
            Self::Housekeeping(forget) => RowsRead::Housekeeping {
                has_expired_ids: replies::any_expired(rows, &forget)?,
                has_garbage: garbage::any(rows)?,
                needs_upkeep: definitions::needs_upkeep(rows)?,
            },
        })
    }
}

/// Returns an operation for each type that has finished messages beyond its limits.
fn finished_beyond(
    rows: &dyn Rows,
    now_ms: u64,
    limits: &BTreeMap<String, TypeLimits>,
) -> Result<Vec<ForgetFinished>, RowsError> {
    let mut due = Vec::new();
    for (agent_type, _) in finished::sizes(rows)? {
        let limits = limits.get(&agent_type).copied().unwrap_or_default();
        let before_ms = now_ms.saturating_sub(1_000 * limits.get(TypeLimit::WorkflowHistoryS));
        let bytes_max = limits.get(TypeLimit::WorkflowHistoryBytes);
        let forget = ForgetFinished { scope: finished::Scope::Type(agent_type), before_ms, bytes_max };
        due.extend(forget.is_due(rows)?.then_some(forget));
    }
    Ok(due)
}

/// Returns the send with this id if it is in the inbox.
fn accepted_send(rows: &dyn Rows, id: MessageId) -> Result<Option<AcceptedSend>, RowsError> {
    Ok(inbox::find(rows, id)?.map(|(_, send)| send))
}

impl Backlog {
    /// Reads what earlier leaders have left. All of their entries must be applied.
    pub fn read(rows: &dyn Rows) -> Result<Self, RowsError> {
        let parts = parts::all(rows)?.into_iter().map(|(agent, _, part)| StoredPart::new(agent, part));
        let mut backlog = Self {
            parts: parts.collect::<Result<_, _>>()?,
            decisions: decisions::all(rows)?,
            recorded_turns: recorded_turns::all(rows)?,
            inbox: UnfinishedSend::read_all(rows)?,
            outbox: outbox::all(rows)?,
            schedules: schedules::all(rows)?,
            partitions: partitions::heads(rows, None, usize::MAX)?,
            dead_letters: dead_letters::count(rows)?,
            ids_forgotten_until_ms: replies::routers_forgotten_until_ms(rows)?,
            gap: ownership::gap(rows)?,
            definitions_revision: definitions::revision(rows)?,
        };
        if planted(Bug::RecordedTurnForgotten) {
            backlog.recorded_turns.clear();
        }
        if planted(Bug::PartsForgotten) {
            backlog.parts.clear();
        }
        if planted(Bug::InboxForgotten) {
            backlog.inbox.clear();
        }
        if planted(Bug::OutboxForgotten) {
            backlog.outbox.clear();
        }
        if planted(Bug::SchedulesForgotten) {
            backlog.schedules.clear();
        }
        Ok(backlog)
    }
}
