//! Finds the methods whose handlers fail for every message, as they do after a deployment of defective code. A handler is
//! suspected from its first failure, and broken after many.

use super::{RunFailure, RunResult};
use afdg_agent::host::{Turn, TurnFailure};
use afdg_proto::pb::internal::BrokenHandler;
use afdg_types::{MessageId, MessageKind};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};
use tokio::time::Instant;

/// A handler is broken once this many messages have failed in a row. The retries of one message count once. Before that, it
/// is suspected, because a rollout would not wait for so many messages to a rare method.
const MESSAGES_MIN: usize = 10;
/// Failures are forgotten after this time without another one.
const FORGET_AFTER: Duration = Duration::from_secs(60);
/// Maximum number of methods whose failures are counted.
const METHODS_MAX: usize = 256;
/// Maximum number of handlers in a report.
const REPORTED_MAX: usize = 8;
const ERROR_CHARS_MAX: usize = 200;

/// The failures of each method since its last success on this node.
#[derive(Default)]
pub struct BrokenHandlers {
    /// Spares successful turns the lock.
    has_failures: AtomicBool,
    methods: Mutex<Methods>,
}

/// An agent type, and one of its methods.
type Method = (String, String);

#[derive(Default)]
struct Methods {
    failing: BTreeMap<Method, Failures>,
    /// The methods that have succeeded after a failure. They are never suspected again, or occasional errors would delay
    /// every rollout.
    recovered: BTreeSet<Method>,
}

struct Failures {
    /// The first [`MESSAGES_MIN`] messages.
    messages: Vec<MessageId>,
    count: u64,
    last_error: String,
    last_at: Instant,
}

impl BrokenHandlers {
    /// Notes the result of a handler. A refusal is a success, since the handler has chosen it.
    pub fn note(&self, turn: &Turn, result: &RunResult) {
        let method = || (turn.agent.agent_type().to_owned(), turn.method.clone());
        let is_of_author = || {
            matches!(MessageKind::of(&turn.agent, &turn.method), MessageKind::Handler | MessageKind::Record)
        };
        match result {
            Ok(_) if self.has_failures.load(Relaxed) => {
                self.note_success(turn.agent.agent_type(), &turn.method)
            }
            Err(RunFailure::Turn(failure)) if is_defect(failure) && is_of_author() => {
                self.note_failure(method(), turn.message_id, &failure.to_string());
            }
            _ => {}
        }
    }

    fn note_success(&self, agent_type: &str, method: &str) {
        let Methods { failing, recovered } = &mut *self.methods.lock();
        if let Some(own) = failing.keys().find(|one| one.0 == agent_type && one.1 == method).cloned() {
            failing.remove(&own);
            if recovered.len() < METHODS_MAX {
                recovered.insert(own);
            }
        }
        self.has_failures.store(!failing.is_empty(), Relaxed);
    }

    fn note_failure(&self, method: Method, message: MessageId, error: &str) {
        let all = &mut self.methods.lock().failing;
        if all.len() >= METHODS_MAX && !all.contains_key(&method) {
            return;
        }
        let last_at = Instant::now();
        let none = Failures { messages: Vec::new(), count: 0, last_error: String::new(), last_at };
        let failures = all.entry(method).or_insert(none);
        if failures.messages.len() < MESSAGES_MIN && !failures.messages.contains(&message) {
            failures.messages.push(message);
        }
        failures.count += 1;
        failures.last_error =
            error.lines().next().unwrap_or_default().chars().take(ERROR_CHARS_MAX).collect();
        failures.last_at = last_at;
        self.has_failures.store(true, Relaxed);
    }

    /// Returns the broken handlers, and then the suspected ones. While they hold a rollout, the broken ones stay so without
    /// further messages, or the rollout would continue at night.
    pub fn report(&self, holds_rollout: bool) -> Vec<BrokenHandler> {
        let Methods { failing, recovered } = &mut *self.methods.lock();
        let is_broken = |failures: &Failures| failures.messages.len() >= MESSAGES_MIN;
        failing.retain(|_, one| one.last_at.elapsed() < FORGET_AFTER || (holds_rollout && is_broken(one)));
        self.has_failures.store(!failing.is_empty(), Relaxed);
        let broken = failing.iter().filter(|(_, one)| is_broken(one));
        let suspected =
            failing.iter().filter(|(method, one)| !is_broken(one) && !recovered.contains(*method));
        let reported = broken.chain(suspected).take(REPORTED_MAX);
        let reported = reported.map(|((agent_type, method), failures)| BrokenHandler {
            agent_type: agent_type.clone(),
            method: method.clone(),
            failures: failures.count,
            error: failures.last_error.clone(),
            is_only_suspected: !is_broken(failures),
        });
        reported.collect()
    }
}

/// Returns `true` if the handler's code is the cause, and not the request or the node.
fn is_defect(failure: &TurnFailure) -> bool {
    matches!(
        failure,
        TurnFailure::Panicked(_)
            | TurnFailure::ItemUnreadable(_)
            | TurnFailure::ItemUnwritable(_)
            | TurnFailure::ResponseMalformed { .. }
            | TurnFailure::ReadOnly(_)
            | TurnFailure::ReadOnlyCalls { .. }
            | TurnFailure::Step(_)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fail(handlers: &BrokenHandlers, method: &str, messages: impl IntoIterator<Item = usize>) {
        for number in messages {
            let message = MessageId::from_router(number as u64, 0);
            handlers.note_failure(("a.B".to_owned(), method.to_owned()), message, "no module\n  in line 3");
        }
    }

    #[tokio::test]
    async fn a_handler_is_broken_by_many_messages_without_a_success() {
        let handlers = BrokenHandlers::default();
        fail(&handlers, "Retried", [1; 3 * MESSAGES_MIN]);
        fail(&handlers, "Sometimes", 1..MESSAGES_MIN);
        handlers.note_success("a.B", "Sometimes");
        fail(&handlers, "Sometimes", [MESSAGES_MIN]);
        fail(&handlers, "Always", 0..12);
        handlers.note_success("a.C", "Always");
        let [broken, retried] = &handlers.report(false)[..] else { panic!("{:?}", handlers.report(false)) };
        assert_eq!(
            (broken.method.as_str(), broken.failures, broken.error.as_str()),
            ("Always", 12, "no module")
        );
        assert!(!broken.is_only_suspected && retried.is_only_suspected && retried.method == "Retried");
        handlers.note_success("a.B", "Always");
        handlers.note_success("a.B", "Retried");
        assert_eq!(handlers.report(true), []);
        fail(&handlers, "Always", 0..MESSAGES_MIN);
        assert_eq!(handlers.report(false).len(), 1, "a handler can break after a recovery");
    }

    #[tokio::test]
    async fn the_table_and_the_report_are_bounded() {
        let handlers = BrokenHandlers::default();
        (0..2 * METHODS_MAX).for_each(|number| fail(&handlers, &number.to_string(), 0..MESSAGES_MIN));
        assert_eq!(handlers.report(false).len(), REPORTED_MAX);
        assert_eq!(handlers.methods.lock().failing.len(), METHODS_MAX);
        for method in (0..2 * METHODS_MAX).map(|number| number.to_string()) {
            fail(&handlers, &method, [0]);
            handlers.note_success("a.B", &method);
        }
        assert_eq!(handlers.methods.lock().recovered.len(), METHODS_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn old_failures_count_only_while_they_hold_a_rollout() {
        let handlers = BrokenHandlers::default();
        fail(&handlers, "Always", 0..MESSAGES_MIN);
        fail(&handlers, "Once", [0]);
        assert_eq!(handlers.report(true).len(), 2);
        tokio::time::advance(FORGET_AFTER).await;
        assert_eq!(handlers.report(true).len(), 1);
        assert_eq!(handlers.report(false), []);
        assert!(!handlers.has_failures.load(Relaxed));
    }
}
