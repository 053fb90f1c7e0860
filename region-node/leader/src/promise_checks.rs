//! Completions of promises whose values are being checked.
//!
//! Further messages with the same id wait here, and are handled after the check. If they joined the first one, a correct
//! value would get `ID_REUSED` because of a wrong one that is about to be refused.

use crate::{input::Arrival, load::Census};
use afdg_region_machine::op::CompletePromise;
use afdg_types::{MessageId, steps::PromiseId};
use std::collections::BTreeMap;

/// Bounded by the limits on messages in flight.
#[derive(Debug)]
pub(crate) struct PromiseChecks<R> {
    checks: BTreeMap<MessageId, Check<R>>,
}

#[derive(Debug)]
pub(crate) struct Check<R> {
    pub completion: PendingCompletion<R>,
    /// Messages with the same id, oldest first.
    pub later: Vec<Box<Arrival<R>>>,
}

/// A completion that is admitted and not proposed.
#[derive(Debug)]
pub(crate) struct PendingCompletion<R> {
    pub arrival: Box<Arrival<R>>,
    pub promise: PromiseId,
    pub op: CompletePromise,
}

impl<R> PromiseChecks<R> {
    pub fn new() -> Self {
        Self { checks: BTreeMap::new() }
    }

    pub fn start(&mut self, completion: PendingCompletion<R>) {
        self.checks.insert(completion.arrival.message_id, Check { completion, later: Vec::new() });
    }

    pub fn get(&self, id: MessageId) -> Option<&PendingCompletion<R>> {
        self.checks.get(&id).map(|check| &check.completion)
    }

    /// Stores a message if its id is being checked. Otherwise returns it.
    pub fn hold(&mut self, arrival: Box<Arrival<R>>) -> Option<Box<Arrival<R>>> {
        let Some(check) = self.checks.get_mut(&arrival.message_id) else { return Some(arrival) };
        check.later.push(arrival);
        None
    }

    /// Removes a check that has ended.
    pub fn take(&mut self, id: MessageId) -> Option<Check<R>> {
        self.checks.remove(&id)
    }

    /// Removes all messages, and returns their senders.
    pub fn take_all(&mut self) -> Vec<R> {
        let checks = std::mem::take(&mut self.checks).into_values();
        let arrivals = checks.flat_map(|check| std::iter::once(check.completion.arrival).chain(check.later));
        arrivals.map(|arrival| arrival.caller.reply_to).collect()
    }

    pub fn count<'a>(&'a self, census: &mut Census<'a>) {
        for check in self.checks.values() {
            for arrival in std::iter::once(&check.completion.arrival).chain(&check.later) {
                census.add_message(&arrival.agent, arrival.request.len());
            }
        }
    }
}
