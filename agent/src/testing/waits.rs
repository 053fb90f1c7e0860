//! The waits of a [`TestGrid`] that end at the first of several promises, or at their deadline.

use super::{State, TestGrid};
use crate::host::{AwaitedPromise, Beside, CheckedWait, FirstWait, OpenWaits, WaitState};
use afdg_types::{
    AgentRef, MessageId,
    steps::{PromiseId, StepResult},
    waits::WaitEnd,
};
use std::{collections::BTreeMap, time::Duration};

/// The waits of each unfinished message.
#[derive(Default)]
pub(super) struct Waits(BTreeMap<MessageId, OfMessage>);

struct OfMessage {
    agent: AgentRef,
    /// The deadline and the end of each wait, by number.
    begun: BTreeMap<u16, (u64, Option<WaitEnd>)>,
    awaited: Awaited,
    /// The time that the message has spent in slow actions, by which its own clock is ahead of the grid's.
    ahead_ms: u64,
}

/// The promises and the earliest deadline of a message's open waits.
#[derive(Default)]
struct Awaited {
    until_ms: u64,
    own: Vec<u16>,
    names: Vec<String>,
    /// A turn has written one of `names` since the handler has read them.
    is_woken: bool,
    /// The results that some of `names` had before a reset.
    resets: BTreeMap<String, StepResult>,
}

impl Waits {
    /// Wakes the handlers that wait for one of these named promises or signals.
    pub(super) fn wake(&mut self, agent: &AgentRef, names: &[String]) {
        for awaited in self.of_agent(agent) {
            awaited.is_woken |= awaited.names.iter().any(|name| names.contains(name));
        }
    }

    /// Keeps the result of a named promise for the handlers that wait for it, except for that of the message `by`.
    pub(super) fn keep(&mut self, agent: &AgentRef, by: MessageId, (name, result): (String, StepResult)) {
        let others = self.0.iter_mut().filter(|(id, waits)| **id != by && waits.agent == *agent);
        for (_, waits) in others.filter(|(_, waits)| waits.awaited.names.contains(&name)) {
            waits.awaited.resets.entry(name.clone()).or_insert_with(|| result.clone());
        }
    }

    pub(super) fn kept(&self, message_id: MessageId, name: &str) -> Option<StepResult> {
        self.0.get(&message_id)?.awaited.resets.get(name).cloned()
    }

    /// Notes the waits for which a message is set aside.
    pub(super) fn set_awaited(&mut self, message_id: MessageId, open: &OpenWaits<'_>) {
        let mut awaited = Awaited { until_ms: open.until_ms, ..Awaited::default() };
        for promise in open.waits.iter().flat_map(|wait| &wait.promises) {
            match promise {
                AwaitedPromise::Own { number, .. } => awaited.own.push(*number),
                AwaitedPromise::Named { name, .. } => awaited.names.push(name.clone()),
            }
        }
        self.0.entry(message_id).and_modify(|waits| waits.awaited = awaited);
    }

    /// Forgets the waits of a message that has ended.
    pub(super) fn remove(&mut self, message_id: MessageId) {
        self.0.remove(&message_id);
    }

    /// Returns the time of the grid at which the message is woken at the latest.
    fn deadline_ms(&self, message_id: MessageId) -> Option<u64> {
        self.0.get(&message_id).map(|waits| waits.awaited.until_ms.saturating_sub(waits.ahead_ms))
    }

    fn of_agent(&mut self, agent: &AgentRef) -> impl Iterator<Item = &mut Awaited> {
        self.0.values_mut().filter(move |waits| waits.agent == *agent).map(|waits| &mut waits.awaited)
    }
}

impl TestGrid {
    /// Implements [`TurnView::wait_for_first`](crate::host::TurnView::wait_for_first).
    pub(super) async fn wait_for_first(
        &self,
        agent: &AgentRef,
        message_id: MessageId,
        wait: &FirstWait,
    ) -> WaitState {
        loop {
            let clock_ms = self.state().clock_ms(message_id);
            let CheckedWait { state, until_ms } = self.state().check_wait(agent, message_id, wait, clock_ms);
            let until_ms = if state == WaitState::Open { until_ms } else { 0 };
            self.state()
                .waits
                .set_awaited(message_id, &OpenWaits { waits: vec![wait], first: wait.number, until_ms });
            if state != WaitState::Open || !wait.holds_agent {
                return state;
            }
            self.wait_until_woken(message_id).await;
        }
    }

    /// Implements [`WorkflowView::await_waits`](crate::host::WorkflowView::await_waits).
    pub(super) async fn await_waits(&self, message_id: MessageId, open: &OpenWaits<'_>, beside: Beside) {
        self.state().waits.set_awaited(message_id, open);
        match beside {
            Beside::Nothing => self.wait_until_woken(message_id).await,
            Beside::Calls => {
                let until_ms = self.state().waits.deadline_ms(message_id);
                self.wait_beside_call(until_ms, move |state| state.is_woken(message_id)).await;
            }
            // The grid's time stands still during an action, so a slow one loses against a timer by tokio's clock.
            Beside::Actions => {
                let left_ms = open.until_ms.saturating_sub(self.state().clock_ms(message_id));
                tokio::time::sleep(Duration::from_millis(left_ms)).await;
                self.state().waits.0.entry(message_id).and_modify(|waits| waits.ahead_ms += left_ms);
            }
        }
    }

    /// Waits until one of the message's waits may have ended.
    pub(super) async fn wait_until_woken(&self, message_id: MessageId) {
        let until_ms = self.state().waits.deadline_ms(message_id);
        self.wait_until(until_ms, move |state| state.is_woken(message_id)).await;
    }
}

impl State {
    /// Returns the time by which the message's waits end.
    pub(super) fn clock_ms(&self, message_id: MessageId) -> u64 {
        self.now_ms.saturating_add(self.waits.0.get(&message_id).map_or(0, |waits| waits.ahead_ms))
    }

    /// Implements [`WorkflowView::check_wait`](crate::host::WorkflowView::check_wait).
    pub(super) fn check_wait(
        &mut self,
        agent: &AgentRef,
        message_id: MessageId,
        wait: &FirstWait,
        clock_ms: u64,
    ) -> CheckedWait {
        let first = (0..).zip(&wait.promises).find_map(|(index, promise)| {
            let result = match promise {
                AwaitedPromise::Own { number, .. } => {
                    self.promises.result(&PromiseId { agent: agent.clone(), message_id, number: *number })
                }
                AwaitedPromise::Named { result, .. } => result.clone(),
            };
            Some(WaitEnd::First { index, result: result? })
        });
        let new = || OfMessage {
            agent: agent.clone(),
            begun: BTreeMap::new(),
            awaited: Awaited::default(),
            ahead_ms: 0,
        };
        let begun = self.waits.0.entry(message_id).or_insert_with(new).begun.entry(wait.number);
        let (until_ms, end) = begun.or_insert((clock_ms.saturating_add(wait.timeout_ms), None));
        *end = end.take().or(first).or((clock_ms >= *until_ms).then_some(WaitEnd::TimedOut));
        CheckedWait { state: end.clone().map_or(WaitState::Open, WaitState::Ended), until_ms: *until_ms }
    }

    fn is_woken(&self, message_id: MessageId) -> bool {
        self.waits.0.get(&message_id).is_none_or(|OfMessage { agent, awaited, .. }| {
            let id = |number: &u16| PromiseId { agent: agent.clone(), message_id, number: *number };
            let has_result = awaited.own.iter().any(|number| self.promises.result(&id(number)).is_some());
            awaited.is_woken || has_result || self.clock_ms(message_id) >= awaited.until_ms
        })
    }
}
