//! Records that an accepted send has failed. The send is retried later or becomes a dead letter.
//! The turn's effects are discarded in both cases.

use super::OpOutcome;
use crate::table::{
    dead_letters::{self, DeadLetter, Side},
    inbox::{self, PastRun},
    numbers::Numbers,
    recorded_turns, refusals,
    replies::{self, Reply, TurnReply},
};
use afdg_types::{AgentRef, MessageId, RowsError, RowsMut, Slot};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct FailAttempt {
    pub agent: AgentRef,
    pub message_id: MessageId,
    /// The result of the turn, or why the send gets no turn.
    pub failure: TurnReply,
    /// The send had a turn, which counts as an attempt.
    pub had_turn: bool,
    pub next: Next,
    /// The leader's time, milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// See [`inbox::AcceptedSend::run`].
    pub run: Option<Box<PastRun>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Next {
    /// The send is retried at `due_ms`, milliseconds since the Unix epoch.
    TryAgain { due_ms: u64 },
    /// The send becomes a dead letter. Its id is answered with the failure until `expires_at_s`, seconds
    /// since the Unix epoch.
    GiveUp { expires_at_s: u64 },
}

impl FailAttempt {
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
        let Some(place) = inbox::place(rows, self.message_id)?.filter(|place| place.agent == self.agent)
        else {
            return Ok(OpOutcome::RefusedGone);
        };
        let mut send = inbox::get(rows, &place)?;
        send.attempts = send.attempts.saturating_add(u32::from(self.had_turn));
        if matches!(self.failure, TurnReply::Refused(_)) {
            send.refusals = send.refusals.saturating_add(1);
        }
        send.last_failure = Some(self.failure.clone());
        send.run = self.run.clone().map(|run| Box::new(run.bounded()));
        if recorded_turns::contains(rows, &self.agent, self.message_id)? {
            recorded_turns::delete(rows, &self.agent);
        }
        match self.next {
            Next::TryAgain { due_ms } => {
                send.due_ms = due_ms;
                inbox::put(rows, &place, &send)?;
            }
            Next::GiveUp { expires_at_s } => {
                inbox::delete(rows, &place, self.message_id);
                let reply = Reply {
                    slot: Slot::of(&self.agent),
                    digest: send.digest,
                    expires_at_s,
                    reply: self.failure.clone(),
                    number: numbers.of_reply(),
                };
                replies::put(rows, self.message_id, reply)?;
                let (to, died_ms) = (self.agent.clone(), self.now_ms);
                let letter = DeadLetter { to, side: Side::Receiver, send, died_ms };
                let number = numbers.assign(1, rows);
                dead_letters::put(rows, &self.agent, number, &letter)?;
            }
        }
        Ok(OpOutcome::Done { more: false })
    }
}
