//! The state of transactions. The rules are in `leadership::transactions`, and the protocol in
//! docs/internals/adr/0073-transactions.md.

mod attempts;
mod holds;

pub(crate) use attempts::Attempts;
pub use holds::StoredPart;
pub(crate) use holds::{HeldPart, Hold, Holds};

use crate::{input::Ticket, overlay::TurnNumber};
use afdg_types::{AgentRef, MessageId};
use bytes::Bytes;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

pub(crate) struct Transactions<R> {
    /// The transactions whose roots are in this region.
    pub attempts: Attempts,
    /// This region's participants.
    pub holds: Holds,
    pub timers: Timers,
    pub replies: PendingReplies<R>,
}

impl<R> Transactions<R> {
    pub fn new() -> Self {
        let (attempts, holds, timers) = Default::default();
        Self { attempts, holds, timers, replies: PendingReplies { waiting: BTreeMap::new(), last: 0 } }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// The backoff of a root's message ends.
    Backoff,
    /// This call has waited long enough for this recorded turn.
    Patience(MessageId, TurnNumber),
}

/// Timers of agents, by monotonic time. They are short, so none is ever cancelled.
#[derive(Default)]
pub(crate) struct Timers {
    due: BTreeSet<(Duration, AgentRef, Timer)>,
    /// The calls that have a timer.
    patient: BTreeSet<MessageId>,
}

impl Timers {
    pub fn set_backoff(&mut self, until: Duration, agent: &AgentRef) {
        self.due.insert((until, agent.clone(), Timer::Backoff));
    }

    /// Does nothing if the call has a timer already.
    pub fn set_patience(&mut self, until: Duration, agent: &AgentRef, call: MessageId, turn: TurnNumber) {
        if self.patient.insert(call) {
            self.due.insert((until, agent.clone(), Timer::Patience(call, turn)));
        }
    }

    pub fn next(&self) -> Option<Duration> {
        self.due.first().map(|(at, ..)| *at)
    }

    pub fn take_due(&mut self, now: Duration) -> Option<(AgentRef, Timer)> {
        self.next().filter(|at| *at <= now)?;
        let (_, agent, timer) = self.due.pop_first()?;
        if let Timer::Patience(call, _) = timer {
            self.patient.remove(&call);
        }
        Some((agent, timer))
    }
}

/// Responses to control messages that may leave once an operation is applied.
pub(crate) struct PendingReplies<R> {
    waiting: BTreeMap<Ticket, (R, Bytes)>,
    last: Ticket,
}

impl<R> PendingReplies<R> {
    pub fn add(&mut self, to: R, response: Bytes) -> Ticket {
        self.last += 1;
        self.waiting.insert(self.last, (to, response));
        self.last
    }

    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    pub fn take(&mut self, ticket: Ticket) -> Option<(R, Bytes)> {
        self.waiting.remove(&ticket)
    }

    pub fn take_all(&mut self) -> impl Iterator<Item = R> + use<R> {
        std::mem::take(&mut self.waiting).into_values().map(|(to, _)| to)
    }
}
