//! Ends the hold of a transaction on an agent: commits the effects of some parts, and deletes all stored ones.
//!
//! Without any, the operation only proves that its proposer still leads, and that the agents' earlier turns are committed.

use super::{OpOutcome, PartEffects, part_effects};
use crate::table::{numbers::Numbers, parts};
use afdg_types::{AgentRef, RowsError, RowsMut};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ResolveTurns {
    pub agent: AgentRef,
    /// Number of the agent's stored parts.
    pub stored: u16,
    pub parts: Vec<PartEffects>,
}

impl ResolveTurns {
    pub(crate) fn apply(
        &self,
        term: u64,
        has_refusals: bool,
        numbers: &mut Numbers,
        rows: &mut dyn RowsMut,
    ) -> Result<OpOutcome, RowsError> {
        if has_refusals && part_effects::spread_refusal(&self.agent, &self.parts, term, rows)? {
            return Ok(OpOutcome::RefusedBase);
        }
        (0..self.stored).for_each(|number| parts::delete(rows, &self.agent, number.into()));
        Ok(OpOutcome::Resolved { first_sends: part_effects::put_all(&self.parts, numbers, rows)? })
    }
}
