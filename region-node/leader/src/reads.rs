//! Read-only calls. They run beside the agent's other turns, on committed rows, once a quorum has confirmed that this
//! replica still leads. One confirmation covers all calls that wait for it.

use crate::{
    history::Handled,
    holdings::Held,
    input::{Arrival, Attach},
    load::Census,
    overlay::TurnNumber,
};
use afdg_types::{AgentRef, MessageId};
use std::{collections::BTreeMap, time::Duration};

#[derive(Debug)]
pub(crate) struct Reads<R> {
    /// Requests that wait for the next confirmation.
    waiting: Vec<Read<R>>,
    /// Requests that wait for the confirmation in flight.
    confirming: Option<Vec<Read<R>>>,
    /// Confirmed calls that wait for a permit of their type, by number.
    without_permit: BTreeMap<u64, (Box<Arrival<R>>, Held)>,
    last_number: u64,
    /// Confirmed calls that wait for the effects of transactions, by agent.
    behind_parts: BTreeMap<AgentRef, Vec<ReadBehindParts<R>>>,
    running: BTreeMap<TurnNumber, RunningRead>,
}

#[derive(Debug)]
pub(crate) struct RunningRead {
    pub agent: AgentRef,
    /// Size of the request.
    pub bytes: usize,
    /// Monotonic time at which the turn started.
    pub started: Duration,
    /// Boxed, because the map moves its values.
    pub handled: Box<Handled>,
    pub _held: Held,
}

#[derive(Debug)]
pub(crate) struct ReadBehindParts<R> {
    pub call: Box<Arrival<R>>,
    /// The attempts that may have responded before the call began. It need not wait for later ones.
    pub attempts: Vec<MessageId>,
    pub _held: Held,
}

/// A request that needs a confirmed leader.
#[derive(Debug)]
pub(crate) enum Read<R> {
    Call(Box<Arrival<R>>),
    /// Only a confirmed leader can tell that a message does not exist.
    Attach(Attach<R>),
}

impl<R> Reads<R> {
    pub fn new() -> Self {
        Self {
            waiting: Vec::new(),
            confirming: None,
            without_permit: BTreeMap::new(),
            last_number: 0,
            behind_parts: BTreeMap::new(),
            running: BTreeMap::new(),
        }
    }

    pub fn push(&mut self, read: Read<R>) {
        self.waiting.push(read);
    }

    /// Returns `true` if a confirmation has to start now. All waiting requests wait for it.
    pub fn start_confirmation(&mut self) -> bool {
        if self.waiting.is_empty() || self.confirming.is_some() {
            return false;
        }
        self.confirming = Some(std::mem::take(&mut self.waiting));
        true
    }

    /// The confirmation has ended. Returns the requests that have waited for it.
    pub fn take_confirmed(&mut self) -> Vec<Read<R>> {
        self.confirming.take().unwrap_or_default()
    }

    /// Stores a call until there is a permit for it. Returns its number.
    pub fn wait_for_permit(&mut self, call: Box<Arrival<R>>, held: Held) -> u64 {
        self.last_number += 1;
        self.without_permit.insert(self.last_number, (call, held));
        self.last_number
    }

    pub fn take_with_permit(&mut self, number: u64) -> Option<Box<Arrival<R>>> {
        self.without_permit.remove(&number).map(|(call, _)| call)
    }

    pub fn wait_for_parts(&mut self, read: ReadBehindParts<R>) {
        self.behind_parts.entry(read.call.agent.clone()).or_default().push(read);
    }

    pub fn agents_behind_parts(&self) -> Vec<AgentRef> {
        self.behind_parts.keys().cloned().collect()
    }

    pub fn take_behind_parts(&mut self, agent: &AgentRef) -> Vec<ReadBehindParts<R>> {
        self.behind_parts.remove(agent).unwrap_or_default()
    }

    pub fn start(&mut self, number: TurnNumber, read: RunningRead) {
        self.running.insert(number, read);
    }

    /// Removes a turn that has ended.
    pub fn end(&mut self, number: TurnNumber) -> Option<RunningRead> {
        self.running.remove(&number)
    }

    pub fn count<'a>(&'a self, census: &mut Census<'a>) {
        for read in self.waiting.iter().chain(self.confirming.iter().flatten()) {
            if let Read::Call(call) = read {
                census.add_message(&call.agent, call.request.len());
            }
        }
        for (call, _) in self.without_permit.values() {
            census.add_message(&call.agent, call.request.len());
            census.add_waiting_turn(&call.agent);
        }
        for ReadBehindParts { call, .. } in self.behind_parts.values().flatten() {
            census.add_message(&call.agent, call.request.len());
        }
        for read in self.running.values() {
            census.add_message(&read.agent, read.bytes);
            census.add_running_turn(&read.agent);
        }
    }

    /// Removes all requests that have not started.
    pub fn take_all(&mut self) -> impl Iterator<Item = Read<R>> + use<R> {
        let waiting = std::mem::take(&mut self.waiting).into_iter().chain(self.take_confirmed());
        waiting
            .chain(
                std::mem::take(&mut self.behind_parts)
                    .into_values()
                    .flatten()
                    .map(|read| Read::Call(read.call)),
            )
            .chain(std::mem::take(&mut self.without_permit).into_values().map(|(call, _)| Read::Call(call)))
    }
}
