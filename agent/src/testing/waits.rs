//! The waits of a [`TestGrid`] that end at the first of several promises, or at their deadline.

use super::{State, TestGrid};
use crate::host::{AwaitedPromise, FirstWait, WaitState};
use afdg_types::{AgentRef, MessageId, steps::PromiseId, waits::WaitEnd};
use std::collections::BTreeMap;

/// The last wait of each unfinished message.
#[derive(Default)]
pub(super) struct Waits(BTreeMap<MessageId, LastWait>);

struct LastWait {
    agent: AgentRef,
    number: u16,
    until_ms: u64,
    own: Vec<PromiseId>,
    names: Vec<String>,
    end: Option<WaitEnd>,
    /// A turn has written one of `names` since the handler has read them.
    is_woken: bool,
}

impl Waits {
    /// Wakes the handlers that wait for one of these named promises.
    pub(super) fn wake(&mut self, agent: &AgentRef, names: &[String]) {
        for wait in self.0.values_mut().filter(|wait| wait.agent == *agent) {
            wait.is_woken |= wait.names.iter().any(|name| names.contains(name));
        }
    }

    /// Forgets the wait of a message that has ended.
    pub(super) fn remove(&mut self, message_id: MessageId) {
        self.0.remove(&message_id);
    }
}

impl LastWait {
    fn new(agent: &AgentRef, message_id: MessageId, wait: &FirstWait, now_ms: u64) -> Self {
        let (mut own, mut names) = (Vec::new(), Vec::new());
        for promise in &wait.promises {
            match promise {
                AwaitedPromise::Own { number, .. } => {
                    own.push(PromiseId { agent: agent.clone(), message_id, number: *number });
                }
                AwaitedPromise::Named { name, .. } => names.push(name.clone()),
            }
        }
        let until_ms = now_ms.saturating_add(wait.timeout_ms);
        Self { agent: agent.clone(), number: wait.number, until_ms, own, names, end: None, is_woken: false }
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
            let end = self.state().continue_wait(agent, message_id, wait);
            match end {
                Some(end) => return WaitState::Ended(end),
                None if wait.holds_agent => self.wait_until_woken(message_id).await,
                None => return WaitState::Open,
            }
        }
    }

    /// Waits until the message's wait may have ended.
    pub(super) async fn wait_until_woken(&self, message_id: MessageId) {
        let until_ms = self.state().waits.0.get(&message_id).map(|wait| wait.until_ms);
        self.wait_until(until_ms, move |state| state.is_woken(message_id)).await;
    }
}

impl State {
    /// Begins the wait unless it has begun, and returns its end if it has one.
    fn continue_wait(
        &mut self,
        agent: &AgentRef,
        message_id: MessageId,
        wait: &FirstWait,
    ) -> Option<WaitEnd> {
        let begun = self.waits.0.remove(&message_id).filter(|last| last.number == wait.number);
        let mut last = begun.unwrap_or_else(|| LastWait::new(agent, message_id, wait, self.now_ms));
        let first = (0..).zip(&wait.promises).find_map(|(index, promise)| {
            let result = match promise {
                AwaitedPromise::Own { number, .. } => {
                    self.promises.result(&PromiseId { agent: agent.clone(), message_id, number: *number })
                }
                AwaitedPromise::Named { result, .. } => result.clone(),
            };
            Some(WaitEnd::First { index, result: result? })
        });
        let end = last.end.take().or(first).or((self.now_ms >= last.until_ms).then_some(WaitEnd::TimedOut));
        (last.end, last.is_woken) = (end.clone(), false);
        self.waits.0.insert(message_id, last);
        end
    }

    fn is_woken(&self, message_id: MessageId) -> bool {
        self.waits.0.get(&message_id).is_none_or(|wait| {
            let has_result = wait.own.iter().any(|id| self.promises.result(id).is_some());
            wait.end.is_some() || wait.is_woken || has_result || self.now_ms >= wait.until_ms
        })
    }
}
