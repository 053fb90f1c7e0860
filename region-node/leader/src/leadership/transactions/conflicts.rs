//! Which calls of transactions wait for an agent, and when a root runs again.
//!
//! | a call finds | result |
//! | --- | --- |
//! | its own transaction, a younger one, or a turn that is not recorded | it waits |
//! | a recorded turn | it waits for [`PATIENCE`] for each one |
//! | an older transaction | conflict |
//!
//! This is wait-die (D. Rosenkrantz, R. Stearns, P. Lewis: "System Level Concurrency Control for Distributed Database
//! Systems", 1978). Only older transactions wait for younger ones, so there is no cycle. A transaction keeps its age when it
//! runs again, and so becomes the oldest one. A recorded turn has no age, and may itself wait for the transaction.

use crate::{
    agents::RunningTurn,
    input::{RunFailure, TurnEnd},
    leadership::{Leadership, operators::cancelled},
    overlay::TurnNumber,
    transactions::Timer,
};
use afdg_types::{
    AgentRef, Backoff, GridError, MessageId, Reason,
    limits::{TRANSACTION_ATTEMPT_MS_MAX, TRANSACTION_RETRY_MS_MAX},
    transactions::{CAUSE, conflict},
};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_millis(100);
const ATTEMPT_MAX: Duration = Duration::from_millis(TRANSACTION_ATTEMPT_MS_MAX);
/// The longest backoff of a root. The actual one is random, and at least [`BACKOFF_MIN`].
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(4), Duration::from_millis(100));
const BACKOFF_MIN: Duration = Duration::from_millis(1);
/// The backoff after an obstacle that only an operator removes.
const LONG_BACKOFF: Duration = Duration::from_secs(1);

impl<R> Leadership<R> {
    /// Applies the rules to the calls that wait for an agent, after one has arrived or the agent has changed hands.
    pub(in crate::leadership) fn settle_conflicts(&mut self, agent: &AgentRef) {
        let Some(view) = self.agents.view(agent).filter(|view| view.has_transactions()) else { return };
        let root =
            view.running().filter(|turn| turn.message.attempt().is_none()).and_then(RunningTurn::attempt);
        if let Some(holder) = self.transactions.holds.get(agent).map(|hold| &hold.attempt).or(root).cloned() {
            for call in self.agents.remove_joining(agent, |_, attempt| attempt.age > holder.age) {
                afdg_types::sometimes!("transaction: meets an older one");
                self.dismiss(
                    agent,
                    &call,
                    conflict(format!("an older transaction of {} holds {agent}", holder.root)),
                );
            }
        } else if let Some(turn) = view.running().filter(|turn| turn.is_recorded) {
            for call in view.queue().filter(|message| message.attempt().is_some()) {
                self.transactions.timers.set_patience(
                    self.now.elapsed() + PATIENCE,
                    agent,
                    call.id,
                    turn.number,
                );
            }
        }
    }

    pub(in crate::leadership) fn fire_transaction_timers(&mut self) {
        while let Some((agent, timer)) = self.transactions.timers.take_due(self.now.elapsed()) {
            match timer {
                Timer::Backoff => self.start_next(&agent),
                Timer::Patience(id, turn) => self.end_patience(&agent, id, turn),
            }
        }
    }

    fn end_patience(&mut self, agent: &AgentRef, id: MessageId, number: TurnNumber) {
        let running = self.agents.view(agent).and_then(|view| view.running());
        let Some(method) =
            running.filter(|turn| turn.number == number).map(|turn| turn.message.method.clone())
        else {
            // The queue moves, so the call keeps its place.
            return self.settle_conflicts(agent);
        };
        for call in self.agents.remove_joining(agent, |other, _| other == id) {
            afdg_types::sometimes!("transaction: meets a recorded turn");
            self.dismiss(
                agent,
                &call,
                conflict(format!("{agent} is busy with {method}, which waits for a call or a step")),
            );
        }
    }

    /// Returns the message of an aborted attempt to the front of its agent's queue, or ends it with an error.
    pub(super) fn retry_root(
        &mut self,
        agent: &AgentRef,
        mut turn: RunningTurn,
        end: TurnEnd,
        obstacle: GridError,
    ) {
        self.transactions.attempts.count_conflict();
        turn.transaction = None;
        let (now, random) = (self.now.elapsed(), self.random.next_u64());
        let has_client = turn.message.deadline.is_some();
        let Some(retries) = turn.message.retries_mut() else { return };
        // This attempt has used up its time, and is not the first one. So the next one will probably be as slow.
        let is_slow = retries.conflicts > 0 && now >= retries.not_before + ATTEMPT_MAX;
        retries.conflicts += 1;
        retries.cause.clone_from(&obstacle.message);
        let range_us = (BACKOFF.pause(retries.conflicts) - BACKOFF_MIN).as_micros() as u64;
        let cause = obstacle
            .metadata
            .get(CAUSE)
            .and_then(|cause| Reason::from_text(cause))
            .unwrap_or(obstacle.reason);
        let lasting = Some(cause).filter(|cause| matches!(cause, Reason::Paused | Reason::DiskFull));
        let backoff = if lasting.is_some() { LONG_BACKOFF } else { BACKOFF_MIN };
        retries.not_before = now + backoff + Duration::from_micros(random % range_us);
        // The time limit ends cycles. As for an ordinary call, an obstacle that can't be one is waited for.
        if !matches!(
            cause,
            Reason::TransactionConflict | Reason::DeadlineExceeded | Reason::DeadlineOutcomeUnknown
        ) {
            retries.counted_since = retries.not_before;
        }
        let (not_before, explanation) = (retries.not_before, retries.explain());
        let is_late = now >= retries.counted_since + Duration::from_millis(TRANSACTION_RETRY_MS_MAX);
        // A client learns the cause only if no attempt is running at its deadline.
        let needed = if is_slow { ATTEMPT_MAX } else { ((now - retries.since) / 10).min(PATIENCE) };
        let is_hopeless = turn.message.deadline.is_some_and(|deadline| deadline <= not_before + needed);
        let error = match lasting {
            _ if self.callers.is_being_cancelled(turn.message.id) => cancelled(),
            // The client would get these errors of the root at once too.
            Some(reason) if has_client => {
                return self.reject(agent, &turn.message, GridError::new(reason, obstacle.message));
            }
            _ if is_hopeless => {
                let text = format!("no time is left before the deadline; {explanation}");
                // The delay ends after the deadline, so that the router does not send the message again.
                let delay_ms = (not_before + needed - now).as_millis() as u64 + 1;
                let error = GridError::new(Reason::DeadlineExceeded, text).retry_after_ms(delay_ms);
                return self.reject(agent, &turn.message, error);
            }
            _ if is_late && !has_client => conflict(explanation),
            _ => {
                let mut message = turn.message;
                message.version = message.version.filter(|_| !turn.has_chosen_version);
                self.agents.return_to_front(agent, message);
                return self.transactions.timers.set_backoff(not_before, agent);
            }
        };
        self.finish(agent, turn, TurnEnd { result: Err(RunFailure::Stopped(error)), ..end });
    }
}
