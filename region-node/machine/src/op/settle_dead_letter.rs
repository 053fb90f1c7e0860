//! Retries or drops a dead letter, at an operator's request.

use super::OpOutcome;
use crate::table::{
    dead_letters::{self, Side},
    inbox::{self, AcceptedSend, Place},
    numbers::Numbers,
    outbox::{self, OutgoingSend},
    replies, steps,
};
use afdg_types::{AgentRef, RowsError, RowsMut};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SettleDeadLetter {
    /// The agent under which the dead letter is stored: its receiver or its sender, see [`Side`].
    pub agent: AgentRef,
    pub number: u64,
    pub verdict: LetterVerdict,
    /// The leader's time, milliseconds since the Unix epoch.
    pub now_ms: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LetterVerdict {
    TryAgain,
    Drop,
}

impl SettleDeadLetter {
    pub(crate) fn apply(
        &self,
        numbers: &mut Numbers,
        rows: &mut dyn RowsMut,
    ) -> Result<OpOutcome, RowsError> {
        let Some(letter) = dead_letters::get(rows, &self.agent, self.number)? else {
            return Ok(OpOutcome::Done { more: false });
        };
        dead_letters::delete(rows, &self.agent, self.number);
        if self.verdict == LetterVerdict::Drop {
            steps::delete_of_letter(rows, &self.agent, letter.send.message_id)?;
            return Ok(OpOutcome::Done { more: false });
        }
        let (is_erased, mut send) = (letter.is_erased(), letter.send);
        // The original trace has ended long ago.
        send.origin = send.origin.with_linked_trace();
        let message_id = send.message_id;
        if letter.side == Side::Receiver {
            // The sender may have repeated the message after its id was forgotten.
            let known = replies::get(rows, message_id)?.map(|known| known.reply);
            let is_its_own = known.is_none() || known == send.last_failure;
            if is_erased || !is_its_own || inbox::place(rows, message_id)?.is_some() {
                steps::delete_of_letter(rows, &self.agent, message_id)?;
                return Ok(OpOutcome::LetterIsOver { message_id });
            }
        }
        let number = numbers.assign(1, rows);
        match letter.side {
            Side::Receiver => {
                // Forget the recorded failure, so that the next turn can answer the id.
                replies::forget(rows, message_id)?;
                (send.due_ms, send.ready_ms, send.attempts) = (self.now_ms, self.now_ms, 0);
                inbox::put(rows, &Place { agent: self.agent.clone(), number }, &send)?;
                Ok(OpOutcome::AcceptedAgain { send: Box::new(send) })
            }
            Side::Sender => {
                let AcceptedSend { message_id, method, request, due_ms, origin, .. } = send;
                let bytes = request.len();
                let outgoing = OutgoingSend {
                    to: letter.to.clone(),
                    message_id,
                    method,
                    request,
                    sent_ms: self.now_ms,
                    due_ms,
                };
                outbox::put(rows, &self.agent, number, &outgoing, &origin)?;
                Ok(OpOutcome::SentAgain { to: letter.to, number, bytes })
            }
        }
    }
}
