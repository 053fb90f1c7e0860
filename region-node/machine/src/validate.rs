//! The invariants of a region's rows, which hold after every entry.

use crate::table::{
    dead_letters, entities, finished, idle, inbox, indexes, owned_rows::OwnedRows, ownership, partitions,
    parts, recorded_turns, replies, restore, schedules, steps,
};
use afdg_types::{Rows, RowsError, SlotSet, limits::STUCK_ERROR_BYTES_MAX};

/// A violated invariant. The message contains the values.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("replies and expiries don't match: {0}")]
    Unmatched(String),
    #[error("the id of the recorded turn of {agent} was already answered: {id}")]
    AnsweredRecordedTurn { agent: String, id: String },
    #[error("what is kept of the attempts of {agent}'s message {id} is past its bounds")]
    PastBounds { agent: String, id: String },
    #[error("sends and their places don't match: {0}")]
    UnmatchedSends(String),
    #[error("the id of an accepted send to {agent} was already answered: {id}")]
    AnsweredSendInInbox { agent: String, id: String },
    #[error("schedules and how far they are don't match: {0}")]
    UnmatchedSchedules(String),
    #[error("partitions and their segments don't match: {0}")]
    UnmatchedSegments(String),
    #[error("an index and the entities don't match: {0}")]
    UnmatchedIndex(String),
    #[error("finished messages and their indexes don't match: {0}")]
    UnmatchedFinished(String),
    #[error("the mark of an idle agent has no data, or its type is not listed: {0}")]
    UnmatchedMark(String),
    #[error("a part lacks its predecessor, or its agent has a recorded turn: {0}")]
    UnmatchedPart(String),
    #[error("a step has outlived its message: {0}")]
    OrphanedStep(String),
    #[error("an entity row's key can't be read or lies in a wrong slot: {0}")]
    EntityKey(String),
    #[error("{0}")]
    Rows(#[from] RowsError),
}

/// Checks all invariants. Reads all rows, so it is meant for tests and the simulator.
pub fn validate(rows: &dyn Rows) -> Result<(), Violation> {
    if let Some(what) = replies::unmatched(rows)? {
        return Err(Violation::Unmatched(what));
    }
    if let Some(what) = indexes::unmatched(rows)? {
        return Err(Violation::UnmatchedIndex(what));
    }
    if let Some(what) = finished::unmatched(rows)? {
        return Err(Violation::UnmatchedFinished(what));
    }
    // The rows of other slots may be incomplete.
    let slots = ownership::get(rows)?.map_or_else(SlotSet::all, |ownership| ownership.held_slots());
    validate_served(&OwnedRows::new(rows, slots))
}

fn validate_served(rows: &dyn Rows) -> Result<(), Violation> {
    for (agent, turn) in recorded_turns::all(rows)? {
        if replies::get(rows, turn.message_id)?.is_some() {
            return Err(Violation::AnsweredRecordedTurn {
                agent: agent.to_string(),
                id: turn.message_id.to_string(),
            });
        }
        if turn
            .stuck
            .is_some_and(|stuck| !stuck.calls.is_bounded() || stuck.error.len() > STUCK_ERROR_BYTES_MAX)
        {
            return Err(Violation::PastBounds { agent: agent.to_string(), id: turn.message_id.to_string() });
        }
    }
    if let Some(what) = inbox::unmatched(rows)? {
        return Err(Violation::UnmatchedSends(what));
    }
    for (agent, send) in inbox::all(rows)? {
        if replies::get(rows, send.message_id)?.is_some() {
            return Err(Violation::AnsweredSendInInbox {
                agent: agent.to_string(),
                id: send.message_id.to_string(),
            });
        }
        if send.run.is_some_and(|run| !run.calls.is_bounded()) {
            return Err(Violation::PastBounds { agent: agent.to_string(), id: send.message_id.to_string() });
        }
    }
    // A restore writes a schedule and its progress in separate steps.
    if !restore::is_running(rows)?
        && let Some(what) = schedules::unmatched(rows)?
    {
        return Err(Violation::UnmatchedSchedules(what));
    }
    if !restore::is_running(rows)? {
        validate_steps(rows)?;
        parts::unmatched(rows)?.map_or(Ok(()), |what| Err(Violation::UnmatchedPart(what)))?;
        idle::unmatched(rows)?.map_or(Ok(()), |what| Err(Violation::UnmatchedMark(what)))?;
        partitions::unmatched(rows)?.map_or(Ok(()), |what| Err(Violation::UnmatchedSegments(what)))?;
    }
    for (key, _) in rows.scan(entities::START, Some(entities::END), usize::MAX)? {
        if entities::parse(&key).is_none() {
            return Err(Violation::EntityKey(format!("{key:?}")));
        }
    }
    Ok(())
}

fn validate_steps(rows: &dyn Rows) -> Result<(), Violation> {
    for (key, _) in steps::first(rows, usize::MAX)? {
        let id = key.message_id;
        if inbox::place(rows, id)?.is_some() || recorded_turns::contains(rows, &key.agent, id)? {
            continue;
        }
        let letters = dead_letters::page(rows, None, dead_letters::count(rows)?)?.letters;
        if letters.iter().all(|(_, _, letter)| letter.send.message_id != id) {
            return Err(Violation::OrphanedStep(format!("{key:?}")));
        }
    }
    Ok(())
}
