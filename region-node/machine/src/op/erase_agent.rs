//! Erases what an agent's messages have left. Follows the commit of the turn that deletes the agent, in the same entry.

use super::OpOutcome;
use crate::table::{
    dead_letters::{self, Side},
    deletions::{self, Deletion},
    finished, inbox,
    numbers::Numbers,
    outbox, refusals,
    replies::{self, Reply, TurnReply},
    steps,
};
use afdg_types::{AgentRef, Reason, RowsError, RowsMut, Slot};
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
    /// The sends of the deleting turn have numbers from `turn_from` on.
    pub(crate) fn apply(
        &self,
        term: u64,
        has_refusals: bool,
        turn_from: u64,
        numbers: &mut Numbers,
        rows: &mut dyn RowsMut,
    ) -> Result<OpOutcome, RowsError> {
        if has_refusals && refusals::contains(rows, &self.agent, term)? {
            return Ok(OpOutcome::RefusedBase);
        }
        deletions::put(rows, numbers, &self.agent, &self.deletion, self.expires_at_s)?;
        finished::delete_of_agent(rows, &self.agent, FINISHED_MAX)?;
        self.erase_dead_letters(rows)?;
        self.cancel_undelivered(turn_from, numbers.of_reply(), rows)?;
        Ok(OpOutcome::Erased { agent: self.agent.clone() })
    }

    /// Records replies to the agent's earlier sends to itself that are still on their way, so that they arrive as repeats.
    /// The leader ends those in the inbox.
    fn cancel_undelivered(
        &self,
        turn_from: u64,
        number: u64,
        rows: &mut dyn RowsMut,
    ) -> Result<(), RowsError> {
        let (agent, mut from) = (&self.agent, 0);
        while let Some((found, send)) = outbox::first_within(rows, agent, from..turn_from)? {
            from = found + 1;
            let id = send.message_id;
            if send.to == *agent && inbox::place(rows, id)?.is_none() && replies::get(rows, id)?.is_none() {
                let message = "the message was cancelled when its agent was deleted".to_owned();
                let reply = Reply {
                    slot: Slot::of(agent),
                    digest: replies::digest(agent, &send.method, &send.request),
                    expires_at_s: self.expires_at_s,
                    reply: TurnReply::failed(Reason::MessageCancelled, message),
                    number,
                };
                replies::put(rows, id, reply)?;
            }
        }
        Ok(())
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
