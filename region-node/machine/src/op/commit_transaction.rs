//! Decides a transaction: commits its first turn, the parts of this region, and the list of all others. All or nothing.

use super::{CommitTurn, OpOutcome, PartEffects, part_effects};
use crate::table::{
    decisions::{self, Decision},
    numbers::Numbers,
};
use afdg_types::{RowsError, RowsMut};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CommitTransaction {
    pub turn: CommitTurn,
    /// Also has an item without effects for each agent that was only read.
    pub parts: Vec<PartEffects>,
    /// `None` if no agent of another leadership has effects.
    pub decision: Option<Decision>,
}

impl CommitTransaction {
    pub(crate) fn apply(
        &self,
        term: u64,
        has_refusals: bool,
        numbers: &mut Numbers,
        rows: &mut dyn RowsMut,
    ) -> Result<OpOutcome, RowsError> {
        let root = &self.turn.agent;
        if has_refusals && part_effects::spread_refusal(root, &self.parts, term, rows)? {
            return Ok(OpOutcome::RefusedBase);
        }
        let outcome = self.turn.apply(term, has_refusals, numbers, rows)?;
        let OpOutcome::Committed { first_send } = outcome else {
            part_effects::spread_refusal(root, &self.parts, term, rows)?;
            return Ok(outcome);
        };
        if let Some(decision) = &self.decision {
            decisions::put(rows, root, decision)?;
        }
        let first_sends = part_effects::put_all(&self.parts, numbers, rows)?;
        Ok(OpOutcome::TransactionCommitted { first_send, first_sends })
    }
}
