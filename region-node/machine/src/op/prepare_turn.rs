//! Stores the effects of a turn in a transaction without carrying them out, so that a later leader holds the agent too.

use super::OpOutcome;
use crate::table::{
    parts::{self, Part},
    refusals,
};
use afdg_types::{AgentRef, RowsError, RowsMut};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PrepareTurn {
    pub agent: AgentRef,
    /// Number of the agent's earlier parts.
    pub number: u64,
    pub part: Part,
}

impl PrepareTurn {
    pub(crate) fn apply(
        &self,
        term: u64,
        has_refusals: bool,
        rows: &mut dyn RowsMut,
    ) -> Result<OpOutcome, RowsError> {
        if has_refusals && refusals::contains(rows, &self.agent, term)? {
            return Ok(OpOutcome::RefusedBase);
        }
        if !parts::may_be_next(rows, &self.agent, self.number, &self.part)? {
            refusals::put(rows, &self.agent, term);
            return Ok(OpOutcome::RefusedOccupied);
        }
        parts::put(rows, &self.agent, self.number, &self.part)?;
        Ok(OpOutcome::Recorded)
    }
}
