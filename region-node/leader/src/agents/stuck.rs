//! A turn that has called other agents, or has used actions or promises, and can't be finished for now.
//!
//! If such a turn ended with an error, its calls would remain in effect without its own part. So only its handler's
//! result or an operator ends it. Until then it stays recorded, and its agent has no other turn. The turn runs again
//! when the next leadership begins, and when an operator asks for it.
//!
//! | who | gets |
//! | --- | --- |
//! | callers of the turn's message | `TURN_STUCK`: the outcome is open |
//! | the turn's own call chain | the same |
//! | clients that call the agent | `AGENT_STUCK`; a repeated call may succeed later |
//! | agents that call the agent | `AGENT_STUCK`, recorded as the call's final result |
//! | senders | nothing: their sends wait in the inbox |
//!
//! A send's turn is retried instead, with the same time, random seed and calls, and becomes a dead letter in the end.

use crate::message::Message;
use afdg_region_machine::{CallsMade, table::recorded_turns::Stuck};
use afdg_types::{AgentRef, GridError, MessageId, Reason, limits, steps, waits::is_wait};
use std::collections::VecDeque;

#[derive(Debug)]
pub(crate) struct StuckTurn {
    message_id: MessageId,
    outcome: GridError,
    refusal: GridError,
    /// Sends to the agent. They are in the inbox, and don't count as messages in flight.
    waiting: VecDeque<Message>,
}

impl StuckTurn {
    pub fn new(agent: &AgentRef, message: &Message, stuck: &Stuck) -> Self {
        let (id, method, Stuck { reason, error, calls, .. }) = (message.id, &message.method, stuck);
        let has_done = describe(calls);
        let what_to_do = format!(
            "It goes on once a program runs that can finish it; 'afdg stuck-turn show {id}@{agent}' lists what it \
             has done"
        );
        let outcome = format!(
            "the turn of message {id} on {agent} {has_done} and can't be finished for now, so its outcome \
             is open: {error}. {what_to_do}. Repeat the message under its id, or attach to it, to hear how it ends"
        );
        let refusal = format!(
            "{agent} is stuck and takes no calls: its turn of {method} {has_done} and can't be finished \
             for now: {error}. {what_to_do}. This call has not changed {agent}"
        );
        let error = |code, text| {
            let error = GridError::new(code, text).with("agent", agent);
            error.with("stuck_message", id).with("stuck_reason", *reason)
        };
        let (outcome, refusal) = (error(Reason::TurnStuck, outcome), error(Reason::AgentStuck, refusal));
        Self { message_id: id, outcome, refusal, waiting: VecDeque::new() }
    }

    pub fn message_id(&self) -> MessageId {
        self.message_id
    }

    /// Returns the error for callers of the turn's message.
    pub fn outcome(&self) -> &GridError {
        &self.outcome
    }

    /// Returns the error for callers of the agent.
    pub fn refusal(&self) -> &GridError {
        &self.refusal
    }

    pub fn push(&mut self, send: Message) {
        self.waiting.push_back(send);
    }

    pub fn remove(&mut self, id: MessageId) -> Option<Message> {
        let index = self.waiting.iter().position(|message| message.id == id)?;
        self.waiting.remove(index)
    }

    pub fn waiting(&self) -> &VecDeque<Message> {
        &self.waiting
    }

    pub fn into_waiting(self) -> VecDeque<Message> {
        self.waiting
    }

    pub fn is_full(&self) -> bool {
        self.waiting.len() >= limits::AGENT_MAILBOX_MESSAGES_MAX
    }
}

/// Says what a turn has done that can't be undone.
fn describe(calls: &CallsMade) -> String {
    let methods = || calls.calls().iter().map(|call| call.method.as_str());
    let is_promise = |method: &str| steps::promise_number(method).is_some();
    let kinds = [
        ("called other agents", methods().any(|method| !steps::is_step(method))),
        (
            "run actions",
            methods().any(|method| steps::is_step(method) && !is_promise(method) && !is_wait(method)),
        ),
        ("created promises", methods().any(is_promise)),
        ("waited", methods().any(is_wait)),
    ];
    let done: Vec<_> = kinds.into_iter().filter_map(|(what, is_done)| is_done.then_some(what)).collect();
    if done.is_empty() {
        // An earlier leader has run the turn.
        return "may have called other agents or run actions".to_owned();
    }
    format!("has {}", done.join(", has "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_region_machine::{CallEnd, MadeCall};

    #[test]
    fn a_stuck_turn_is_described_by_what_it_has_done() {
        let (action, promise) = (steps::action_step("pay"), steps::promise_step(0));
        for (methods, text) in [
            (&["Do", "Do"][..], "has called other agents"),
            (&[&*action], "has run actions"),
            (&[&*promise], "has created promises"),
            (&["$wait 0"], "has waited"),
            (&[&*action, "Do"], "has called other agents, has run actions"),
            (&[], "may have called other agents or run actions"),
        ] {
            let mut calls = CallsMade::unknown();
            for (ordinal, method) in (0..).zip(methods) {
                calls.add(MadeCall {
                    id: MessageId::derived(MessageId::from_router(1, 1), ordinal),
                    callee: "t.T/a".parse().unwrap(),
                    method: (*method).to_owned(),
                    digest: 0,
                    end: CallEnd::Open,
                    is_inherited: false,
                });
            }
            assert_eq!(describe(&calls), text);
        }
    }
}
