//! The journal of a handler that releases its agent while it waits for a promise.
//!
//! The state of a Rust future can't be stored. So the journal records everything that the handler has learned in each of
//! its turns. To continue, the handler runs again from its beginning. It gets the recorded answers, and its effects are
//! discarded, until it has passed its last wait.

use crate::{
    host::{
        AwaitedPromise, FirstWait, PromiseWait, Step, Suspension, TimedAction, Turn, TurnFailure, TurnView,
        WaitState,
    },
    row::Row,
};
use afdg_types::{
    AgentError, AgentRef, CallError, GridError, MessageId, RequestDigest, encoding,
    limits::MESSAGE_BYTES_MAX, marks, steps::StepResult, waits::WaitEnd,
};
use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::Arc,
    time::Duration,
};

const VERSION: u8 = 1;
const OTHER_STEP: &str = "used another action, promise or wait";

/// A [`TurnView`] that replays the handler's earlier turns, and records the current one.
pub(crate) struct Journal {
    view: Arc<dyn TurnView>,
    state: Mutex<State>,
}

struct State {
    stored: Stored,
    /// Index of the turn that is replayed. Past the end once the current turn has begun.
    position: usize,
    /// Ordinals of the recorded calls that the handler has repeated.
    repeated: BTreeSet<u32>,
    current: TurnRecord,
    /// Calls of the current turn that have begun and have no result, by ordinal.
    unanswered: BTreeMap<u32, CallKey>,
    /// Reads of the current turn. Most turns never wait, so their rows are not encoded.
    reads: BTreeMap<Read, Rows>,
    /// The first difference between the handler and the journal.
    difference: Option<TurnFailure>,
    wait: Option<PromiseWait>,
}

/// The request of a suspended message.
#[derive(Serialize, Deserialize)]
pub(crate) struct Stored {
    /// The request of the original message.
    pub(crate) request: Bytes,

    turns: Vec<TurnRecord>,
}

#[derive(Clone, Serialize, Deserialize)]
struct TurnRecord {
    start: Start,
    reads: BTreeMap<Read, Vec<(Bytes, Bytes)>>,
    /// By ordinal.
    calls: BTreeMap<u32, (CallKey, Result<Bytes, CallError>)>,
    steps: BTreeMap<StepKey, Option<StepResult>>,
    /// The promise whose wait has ended the turn, or the number of a [`FirstWait`] with `WAIT_BIT`.
    promise: u16,
    /// Number of the handler's calls and sends at that point.
    messages: u32,
}

/// The values with which a turn begins. See [`Turn`].
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Start {
    pub(crate) parent: MessageId,
    pub(crate) now_ms: u64,
    pub(crate) seed: u64,
    /// Number of calls and sends of earlier turns. Ordinals continue from it, so that all ids differ.
    pub(crate) messages: u32,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Read {
    Row(Vec<u8>),
    Last(Vec<u8>, Vec<u8>),
    Range(Vec<u8>, Vec<u8>, usize),
}

/// Variants are stored by position: add new ones at the end.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum StepKey {
    Run(String),
    Create(u16),
    Wait(u16),
    CreateLabelled(u16, String),
    Close(u16),
    /// The wait's number, and a digest of its promises, because its end refers to them by position. A wait has this entry
    /// in the turn that it ends, and in the turn after it.
    First(u16, u64),
}

/// Agent, method and digest of the request.
type CallKey = (AgentRef, String, u64);
type Rows = Vec<(Bytes, Arc<Row>)>;

/// Returns the request that a journal's handler has got, or `None` if the journal can't be read.
pub fn original_request(journal: &[u8]) -> Option<Bytes> {
    Some(Stored::decode(journal).ok()?.request)
}

impl Stored {
    pub(crate) fn new(request: Bytes) -> Self {
        Self { request, turns: Vec::new() }
    }

    fn next_ordinal(&self) -> u32 {
        self.turns.last().map_or(0, |last| last.messages)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, TurnFailure> {
        encoding::decode(VERSION, "the journal of a handler", bytes).map_err(step_failure)
    }
}

impl TurnRecord {
    /// Returns the results of these steps, or `None` if one is missing.
    fn results(&self, keys: &[StepKey]) -> Option<Vec<StepResult>> {
        keys.iter().map(|key| self.steps.get(key)?.clone()).collect()
    }
}

impl Journal {
    pub(crate) fn new(stored: Stored, turn: &Turn, view: Arc<dyn TurnView>) -> Self {
        if !stored.turns.is_empty() {
            view.set_replaying(true);
        }
        let messages = stored.next_ordinal();
        let current = TurnRecord {
            start: Start { parent: turn.parent, now_ms: turn.now_ms, seed: turn.seed, messages },
            reads: BTreeMap::new(),
            calls: BTreeMap::new(),
            steps: BTreeMap::new(),
            promise: 0,
            messages,
        };
        let state = State {
            stored,
            position: 0,
            repeated: BTreeSet::new(),
            current,
            unanswered: BTreeMap::new(),
            reads: BTreeMap::new(),
            difference: None,
            wait: None,
        };
        Self { view, state: Mutex::new(state) }
    }

    /// Returns the start of the turn that the handler has reached.
    pub(crate) fn start(&self) -> Start {
        self.state().start()
    }

    /// Ends a turn at a wait. Returns the start of the next turn, or `None` if the current turn has ended.
    pub(crate) fn end_turn(&self, promise: u16, messages: u32) -> Result<Option<Start>, TurnFailure> {
        let state = &mut *self.state();
        let Some(past) = state.replayed() else {
            state.check_answered()?;
            let encode = |rows: &Rows| rows.iter().map(|(key, row)| (key.clone(), row.encode())).collect();
            let reads = state.reads.iter().map(|(read, rows)| (read.clone(), encode(rows))).collect();
            state.stored.turns.push(TurnRecord { reads, promise, messages, ..state.current.clone() });
            state.position += 1;
            return Ok(None);
        };
        // The handler might make an omitted call after the wait, and so for a second time.
        if past.calls.len() != std::mem::take(&mut state.repeated).len() {
            return Err(state.differ("omitted a call"));
        }
        if state.difference.is_some() || state.replayed().is_some_and(|past| past.promise != promise) {
            return Err(state.differ("waited for another promise"));
        }
        state.position += 1;
        if state.replayed().is_none() {
            self.view.set_replaying(false);
        }
        Ok(Some(state.start()))
    }

    /// Tells the host to drop the handler, and to suspend its message. Never returns.
    ///
    /// If the handler drops this future before the host has noticed it, the message is not suspended.
    pub(crate) async fn suspend(&self, wait: PromiseWait) -> Infallible {
        struct Withdraw<'a>(&'a Journal);
        impl Drop for Withdraw<'_> {
            fn drop(&mut self) {
                self.0.state().wait = None;
            }
        }
        self.state().wait = Some(wait);
        let _withdraw = Withdraw(self);
        std::future::pending().await
    }

    /// Returns the suspension if the handler has asked for one.
    pub(crate) fn suspension(&self) -> Result<Option<Suspension>, TurnFailure> {
        let state = self.state();
        let Some(wait) = state.wait else { return Ok(None) };
        let journal = encoding::encode(VERSION, &state.stored).map_err(step_failure)?;
        if journal.len() > MESSAGE_BYTES_MAX {
            self.view.report_hopeless();
            return Err(TurnFailure::TooLarge(format!(
                "the handler has read {} bytes of requests, entities and results before a wait that releases its agent; \
                 at most {MESSAGE_BYTES_MAX}",
                journal.len()
            )));
        }
        Ok(Some(Suspension { wait, next_ordinal: state.stored.next_ordinal(), journal }))
    }

    /// Fails if the handler has ended during the replay. Its effects would be based on outdated data.
    pub(crate) fn check_end(&self) -> Result<(), TurnFailure> {
        let mut state = self.state();
        if state.replayed().is_some() { Err(state.differ("ended before the wait")) } else { Ok(()) }
    }

    async fn read(
        &self,
        read: Read,
        live: impl Future<Output = Result<Rows, TurnFailure>>,
    ) -> Result<Rows, TurnFailure> {
        let recorded = self.state().replay(|past| past.reads.get(&read).cloned(), "read other data")?;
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

    fn state(&self) -> MutexGuard<'_, State> {
        // The handler never runs while the lock is held.
        self.state.lock()
    }
}

impl State {
    fn replayed(&self) -> Option<&TurnRecord> {
        self.stored.turns.get(self.position)
    }

    fn start(&self) -> Start {
        self.replayed().unwrap_or(&self.current).start
    }

    /// Returns a recorded answer, or `None` if the replay is over. `otherwise` describes a question without an answer.
    fn replay<T>(
        &mut self,
        find: impl FnOnce(&TurnRecord) -> Option<T>,
        otherwise: &str,
    ) -> Result<Option<T>, TurnFailure> {
        self.replayed().map(find).map(|found| found.ok_or_else(|| self.differ(otherwise))).transpose()
    }

    fn replay_call(&mut self, key: &CallKey) -> Option<Result<Bytes, CallError>> {
        let mut calls = self.stored.turns.get(self.position)?.calls.iter();
        Some(match calls.find(|(ordinal, (known, _))| known == key && self.repeated.insert(**ordinal)) {
            Some((_, (_, result))) => result.clone(),
            None => Err(GridError::from(&self.differ("made another call")).into()),
        })
    }

    /// Fails if the handler has dropped a call, because a replay would have no result for it. If the handler has made the
    /// same call again, the replay gets that result instead.
    fn check_answered(&self) -> Result<(), TurnFailure> {
        let is_answered = |key: &CallKey| self.current.calls.values().any(|(answered, _)| answered == key);
        let Some((agent, method, _)) = self.unanswered.values().find(|key| !is_answered(key)) else {
            return Ok(());
        };
        Err(TurnFailure::Step(format!(
            "the handler has stopped awaiting its call of {method} on {agent}, for example with tokio::time::timeout or \
             select!, and then reached a wait that releases its agent. It could not continue after that wait, because the \
             call has no recorded result. The call may still take effect. Use Context::call_all_within for a timeout"
        )))
    }

    /// Records that the handler has departed from the journal, and returns the first such failure.
    fn differ(&mut self, what: &str) -> TurnFailure {
        let text = format!(
            "the handler can't continue after its wait: run again, it has {what}. If its code has changed, deploy the \
             version that has begun it. Otherwise, take time, random numbers and data from the Context only, and put no \
             timeout or select! around its methods"
        );
        self.difference.get_or_insert(TurnFailure::Step(text)).clone()
    }
}

#[async_trait]
impl TurnView for Journal {
    async fn row(&self, key: &[u8]) -> Result<Option<Arc<Row>>, TurnFailure> {
        let live =
            async { Ok(self.view.row(key).await?.map(|row| (Bytes::new(), row)).into_iter().collect()) };
        Ok(self.read(Read::Row(key.into()), live).await?.pop().map(|(_, row)| row))
    }

    async fn last_row_at_or_before(
        &self,
        from: &[u8],
        at: &[u8],
    ) -> Result<Option<(Bytes, Arc<Row>)>, TurnFailure> {
        let live = async { Ok(self.view.last_row_at_or_before(from, at).await?.into_iter().collect()) };
        Ok(self.read(Read::Last(from.into(), at.into()), live).await?.pop())
    }

    async fn rows(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Rows, TurnFailure> {
        self.read(Read::Range(from.into(), to.into(), limit), self.view.rows(from, to, limit)).await
    }

    async fn call(
        &self,
        ordinal: u32,
        agent: AgentRef,
        method: &str,
        request: Bytes,
    ) -> Result<Bytes, CallError> {
        let key = call_key(&agent, method, &request);
        self.call_with(ordinal, key, self.view.call(ordinal, agent, method, request)).await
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
        self.call_with(ordinal, key, self.view.call_until(ordinal, agent, method, request, until_ms)).await
    }

    async fn step(&self, step: Step<'_>) -> Result<Option<StepResult>, TurnFailure> {
        let key = match step {
            Step::Run(name, _) => StepKey::Run(name.to_owned()),
            Step::Create(promise) => StepKey::Create(promise),
            Step::Wait(PromiseWait { promise, .. }) | Step::Check(promise) => StepKey::Wait(promise),
        };
        self.step_with(key, self.view.step(step)).await
    }

    async fn run_actions(&self, actions: Vec<TimedAction<'_>>) -> Result<Vec<StepResult>, TurnFailure> {
        let keys: Vec<StepKey> = actions.iter().map(|action| StepKey::Run(action.name.to_owned())).collect();
        let recorded = self.state().replay(|past| past.results(&keys), OTHER_STEP)?;
        if let Some(results) = recorded {
            return Ok(results);
        }
        let results = self.view.run_actions(actions).await?;
        self.state().current.steps.extend(keys.into_iter().zip(results.iter().cloned().map(Some)));
        Ok(results)
    }

    async fn pause_action(&self, pause: Duration) {
        self.view.pause_action(pause).await;
    }

    async fn create_promise(&self, number: u16, label: &str) -> Result<Result<(), AgentError>, TurnFailure> {
        let live = async { Ok(self.view.create_promise(number, label).await?.err().map(Err)) };
        let result = self.step_with(StepKey::CreateLabelled(number, label.to_owned()), live).await?;
        Ok(result.transpose().map(drop))
    }

    async fn close_promise(&self, number: u16) -> Result<StepResult, TurnFailure> {
        let live = async { self.view.close_promise(number).await.map(Some) };
        let result = self.step_with(StepKey::Close(number), live).await?;
        result.ok_or_else(|| step_failure("the journal has no result for a closed promise"))
    }

    async fn wait_for_first(&self, wait: &FirstWait) -> Result<WaitState, TurnFailure> {
        let live = async {
            match self.view.wait_for_first(wait).await? {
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

    fn report_hopeless(&self) {
        // Some version of the handler has passed the replayed part, and that version may continue the message.
        if self.state().replayed().is_none() {
            self.view.report_hopeless();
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

fn step_failure(error: impl ToString) -> TurnFailure {
    TurnFailure::Step(error.to_string())
}
