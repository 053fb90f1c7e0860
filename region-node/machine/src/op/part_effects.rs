//! The effects of a called turn in a transaction that has committed.

use super::{Publication, RowChange, ScheduleChange, commit_turn::Effects};
use crate::table::{numbers::Numbers, outbox::OutgoingSend, refusals};
use afdg_types::{AgentRef, Origin, RowsError, RowsMut};
use serde::{Deserialize, Serialize};

/// The fields are those of [`CommitTurn`](super::CommitTurn). No reply is recorded, because no call is made again.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PartEffects {
    pub agent: AgentRef,
    pub changes: Vec<RowChange>,
    pub sends: Vec<OutgoingSend>,
    pub schedules: Vec<ScheduleChange>,
    pub origin: Origin,
    pub publications: Vec<Publication>,
}

impl PartEffects {
    /// Returns the item for an agent that was only read.
    pub fn none(agent: AgentRef) -> Self {
        let (changes, sends, schedules, publications) = Default::default();
        Self { agent, changes, sends, schedules, origin: Origin::EMPTY, publications }
    }

    pub(crate) fn effects(&self) -> Effects<'_> {
        let Self { agent, changes, sends, schedules, origin, publications } = self;
        Effects { agent, changes, sends, schedules, origin, publications }
    }
}

/// Writes everything but the publications, and returns the number of each part's first send.
pub(super) fn put_all(
    parts: &[PartEffects],
    numbers: &mut Numbers,
    rows: &mut dyn RowsMut,
) -> Result<Vec<Option<u64>>, RowsError> {
    parts.iter().map(|part| part.effects().put(numbers, rows)).collect()
}

/// If a turn of one of the agents was refused, refuses the later turns of all of them, and returns `true`.
pub(super) fn spread_refusal(
    first: &AgentRef,
    parts: &[PartEffects],
    term: u64,
    rows: &mut dyn RowsMut,
) -> Result<bool, RowsError> {
    let agents = || std::iter::once(first).chain(parts.iter().map(|part| &part.agent));
    for agent in agents() {
        if refusals::contains(rows, agent, term)? {
            agents().for_each(|agent| refusals::put(rows, agent, term));
            return Ok(true);
        }
    }
    Ok(false)
}
