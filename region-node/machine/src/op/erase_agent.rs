//! Erases what an agent's messages have left. Follows the commit of the turn that deletes the agent, in the same entry.

use super::OpOutcome;
use crate::table::{
    dead_letters::{self, Side},
    deletions::{self, Deletion},
    finished,
    numbers::Numbers,
    refusals, steps,
};
use afdg_types::{AgentRef, RowsError, RowsMut};
use serde::{Deserialize, Serialize};

/// Maximum number of finished workflows that the operation deletes itself.
const FINISHED_MAX: usize = 256;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct EraseAgent {
    pub agent: AgentRef,
    pub deletion: Deletion,
    /// Time at which all replies so far have expired, seconds since the Unix epoch.
    pub expires_at_s: u64,
}

impl EraseAgent {
    pub(crate) fn apply(
        &self,
        term: u64,
        has_refusals: bool,
        numbers: &mut Numbers,
        rows: &mut dyn RowsMut,
    ) -> Result<OpOutcome, RowsError> {
        if has_refusals && refusals::contains(rows, &self.agent, term)? {
            return Ok(OpOutcome::RefusedBase);
        }
        deletions::put(rows, numbers, &self.agent, &self.deletion, self.expires_at_s)?;
        finished::delete_of_agent(rows, &self.agent, FINISHED_MAX)?;
        self.erase_dead_letters(rows)?;
        Ok(OpOutcome::Erased { agent: self.agent.clone() })
    }

    /// The letters stay, so that no send ends unnoticed. Those that the agent has sent belong to their receivers.
    fn erase_dead_letters(&self, rows: &mut dyn RowsMut) -> Result<(), RowsError> {
        let mut from = 0;
        while let Some((number, letter)) = dead_letters::first_from(rows, &self.agent, from)? {
            from = number + 1;
            if letter.side == Side::Receiver && !letter.is_erased() {
                steps::delete_of_letter(rows, &self.agent, letter.send.message_id)?;
                dead_letters::put(rows, &self.agent, number, &letter.erased())?;
            }
        }
        Ok(())
    }
}
