//! The journal as the handler's [`TurnView`]: it answers from the replayed turn, or asks the live view and records the answer.

use super::{
    Journal, Rows,
    record::{CallKey, Read, StepKey},
    step_failure,
};
use crate::{
    host::{AwaitedPromise, FirstWait, PromiseWait, Step, TimedAction, TurnFailure, TurnView, WaitState},
    row::Row,
};
use afdg_types::{AgentError, AgentRef, CallError, RequestDigest, marks, steps::StepResult, waits::WaitEnd};
use async_trait::async_trait;
use bytes::Bytes;
use std::{sync::Arc, time::Duration};

const OTHER_STEP: &str = "used another action, promise or wait";

impl Journal {
    async fn read(
        &self,
        read: Read,
        live: impl Future<Output = Result<Rows, TurnFailure>>,
    ) -> Result<Rows, TurnFailure> {
        if self.state().is_muted {
            return live.await;
        }
        let recorded = self
            .state()
            .replay(|past| past.reads.get(&read).cloned(), "read other data, or written to another entity")?;
        if let Some(rows) = recorded {
            let decode =
                |(key, row): (Bytes, Bytes)| Ok((key, Arc::new(Row::decode(&row).map_err(step_failure)?)));
            return rows.into_iter().map(decode).collect();
        }
        let rows = live.await?;
        self.state().reads.insert(read, rows.clone());
        Ok(rows)
    }

    async fn call_with(
        &self,
        ordinal: u32,
        key: CallKey,
        live: impl Future<Output = Result<Bytes, CallError>>,
    ) -> Result<Bytes, CallError> {
        if let Some(result) = self.state().replay_call(&key) {
            return result;
        }
        self.state().unanswered.insert(ordinal, key);
        let result = live.await;
        let mut state = self.state();
        if let Some(key) = state.unanswered.remove(&ordinal) {
            state.current.calls.insert(ordinal, (key, result.clone()));
        }
        result
    }

    /// Returns the recorded result of a step. After the replay, awaits `live` and records its result.
    async fn step_with(
        &self,
        key: StepKey,
        live: impl Future<Output = Result<Option<StepResult>, TurnFailure>>,
    ) -> Result<Option<StepResult>, TurnFailure> {
        let recorded = self.state().replay(|past| past.steps.get(&key).cloned(), OTHER_STEP)?;
        if let Some(result) = recorded {
            return Ok(result);
        }
        let result = live.await?;
        self.state().current.steps.insert(key, result.clone());
        Ok(result)
    }
}

#[async_trait]
impl TurnView for Journal {
    async fn row(&self, key: &[u8]) -> Result<Option<Arc<Row>>, TurnFailure> {
        let live =
            async { Ok(self.live().row(key).await?.map(|row| (Bytes::new(), row)).into_iter().collect()) };
        Ok(self.read(Read::Row(key.into()), live).await?.pop().map(|(_, row)| row))
    }

    async fn last_row_at_or_before(
        &self,
        from: &[u8],
        at: &[u8],
    ) -> Result<Option<(Bytes, Arc<Row>)>, TurnFailure> {
        let live = async { Ok(self.live().last_row_at_or_before(from, at).await?.into_iter().collect()) };
        Ok(self.read(Read::Last(from.into(), at.into()), live).await?.pop())
    }

    async fn rows(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Rows, TurnFailure> {
        let live = self.live();
        self.read(Read::Range(from.into(), to.into(), limit), live.rows(from, to, limit)).await
    }

    fn may_write(&self, agent_type: &str, method: &str) -> bool {
        self.live().may_write(agent_type, method)
    }

    async fn call(
        &self,
        ordinal: u32,
        agent: AgentRef,
        method: &str,
        request: Bytes,
    ) -> Result<Bytes, CallError> {
        let key = call_key(&agent, method, &request);
        self.call_with(ordinal, key, self.live().call(ordinal, agent, method, request)).await
    }

    async fn call_until(
        &self,
        ordinal: u32,
        agent: AgentRef,
        method: &str,
        request: Bytes,
        until_ms: u64,
    ) -> Result<Bytes, CallError> {
        let key = call_key(&agent, method, &request);
        self.call_with(ordinal, key, self.live().call_until(ordinal, agent, method, request, until_ms)).await
    }

    async fn step(&self, step: Step) -> Result<Option<StepResult>, TurnFailure> {
        let key = match step {
            Step::Create(promise) => StepKey::Create(promise),
            Step::Wait(PromiseWait { promise, .. }) | Step::Check(promise) => StepKey::Wait(promise),
        };
        self.step_with(key, self.live().step(step)).await
    }

    async fn run_actions(&self, actions: Vec<TimedAction<'_>>) -> Result<Vec<StepResult>, TurnFailure> {
        let keys: Vec<StepKey> = actions.iter().map(|action| StepKey::Run(action.name.to_owned())).collect();
        let recorded = self.state().replay(|past| past.results(&keys), OTHER_STEP)?;
        if let Some(results) = recorded {
            return Ok(results);
        }
        let results = self.live().run_actions(actions).await?;
        self.state().current.steps.extend(keys.into_iter().zip(results.iter().cloned().map(Some)));
        Ok(results)
    }

    async fn pause_action(&self, pause: Duration) {
        self.live().pause_action(pause).await;
    }

    async fn create_promise(&self, number: u16, label: &str) -> Result<Result<(), AgentError>, TurnFailure> {
        let live = async { Ok(self.live().create_promise(number, label).await?.err().map(Err)) };
        let result = self.step_with(StepKey::CreateLabelled(number, label.to_owned()), live).await?;
        Ok(result.transpose().map(drop))
    }

    async fn close_promise(&self, number: u16) -> Result<StepResult, TurnFailure> {
        let live = async { self.live().close_promise(number).await.map(Some) };
        let result = self.step_with(StepKey::Close(number), live).await?;
        result.ok_or_else(|| step_failure("the journal has no result for a closed promise"))
    }

    async fn wait_for_first(&self, wait: &FirstWait) -> Result<WaitState, TurnFailure> {
        let live = async {
            match self.live().wait_for_first(wait).await? {
                WaitState::Open => Ok(None),
                WaitState::Ended(end) => Ok(Some(Ok(end.encode().map_err(step_failure)?))),
                WaitState::Refused(error) => Ok(Some(Err(error))),
            }
        };
        match self.step_with(wait_key(wait), live).await? {
            None => Ok(WaitState::Open),
            Some(Ok(end)) => WaitEnd::decode(&end).map(WaitState::Ended).map_err(step_failure),
            Some(Err(error)) => Ok(WaitState::Refused(error)),
        }
    }

    fn set_queued(&self, is_queued: bool) {
        self.live().set_queued(is_queued);
    }

    fn is_in_transaction(&self) -> bool {
        self.live().is_in_transaction()
    }

    fn report_hopeless(&self) {
        // Some version of the handler has passed the replayed part, and that version may continue the message.
        if !self.is_replaying() {
            self.live().report_hopeless();
        }
    }
}

/// The digest is stored, so its input must not change.
fn wait_key(wait: &FirstWait) -> StepKey {
    let line = |promise: &AwaitedPromise| match promise {
        AwaitedPromise::Own { number, .. } => format!("own {number}\n"),
        AwaitedPromise::Named { name, .. } => format!("named {name}\n"),
    };
    let lines: String = wait.promises.iter().map(line).collect();
    StepKey::First(wait.number, RequestDigest::of(lines.as_bytes()).0)
}

fn call_key(agent: &AgentRef, method: &str, request: &[u8]) -> CallKey {
    (agent.clone(), method.to_owned(), RequestDigest::of(&marks::without(request)).0)
}
