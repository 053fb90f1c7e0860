//! The waits, actions and calls of a handler that are in progress at the same time.
//!
//! Each operation has a *handle*, which counts the operations in the order in which the handler begins them. The handler gets
//! their results in *batches*. Which results form a batch depends on timing, and so is [recorded](order). Everything else
//! follows from the handler's code. The [`Context`](crate::Context) drives this state: see `context/overlapping.rs`.

mod jobs;
mod order;

pub(crate) use jobs::Job;
pub(crate) use order::Choice;

use self::{jobs::Jobs, order::Order};
use crate::{
    host::{Beside, CheckedWait, FirstWait, OpenWaits, TurnFailure, TurnView, WaitState, WorkflowView},
    promise::Source,
};
use afdg_types::{CallError, RequestDigest, steps::StepResult, waits::WaitEnd};
use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    future::poll_fn,
    pin::pin,
    sync::Arc,
    task::{Context, Poll},
};

/// The result of an operation. Journals store the variants by position: add new ones at the end.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Outcome {
    Action(StepResult),
    /// An action that is not recorded. A journal has no result for it.
    Computed(#[serde(skip)] Option<StepResult>),
    Call(Result<Bytes, CallError>),
    Wait(WaitState),
}

/// A wait, until the handler takes its result.
pub(crate) struct Wait {
    pub first: FirstWait,
    pub sources: Vec<Source>,
    /// The deadline by the handler's own time, in milliseconds since the Unix epoch.
    pub handlers_until_ms: u64,
    /// The recorded deadline. `None` until the wait is checked.
    pub until_ms: Option<u64>,
    /// The message has been suspended for the wait.
    pub is_resumed: bool,
    /// The results of named promises that the handler itself has reset during the wait.
    pub resets: BTreeMap<String, StepResult>,
}

impl Wait {
    /// Returns `true` if the named promise is among the wait's sources.
    pub fn awaits(&self, name: &str) -> bool {
        self.sources.iter().any(|source| matches!(source, Source::Named(own) if own == name))
    }
}

pub(crate) struct Overlap {
    next_handle: u32,
    /// Digest of all operations so far.
    begun: u64,
    /// The operations that are in no batch yet.
    open: BTreeSet<u32>,
    jobs: Jobs,
    waits: BTreeMap<u32, Wait>,
    /// The open operations that have ended, in the order of their ends.
    ended: Vec<(u32, Outcome)>,
    /// The results of the batches so far that the handler has not taken.
    delivered: VecDeque<(u32, Outcome)>,
    /// The first failure of a job.
    failure: Option<TurnFailure>,
    order: Order,
    /// The handles of dropped [`Tasks`](crate::Tasks).
    dropped: Arc<Mutex<Vec<u32>>>,
}

impl Overlap {
    pub fn new(course: u64) -> Self {
        Self {
            next_handle: 0,
            begun: 0,
            open: BTreeSet::new(),
            jobs: Jobs::default(),
            waits: BTreeMap::new(),
            ended: Vec::new(),
            delivered: VecDeque::new(),
            failure: None,
            order: Order::new(course),
            dropped: Arc::default(),
        }
    }

    /// Begins the handler's next turn. Only waits are open.
    pub fn begin_turn(&mut self, course: u64) {
        self.order = Order::new(course);
        self.waits.values_mut().for_each(|wait| wait.is_resumed = true);
        // The new turn finds these ends again, as it would after a replay.
        for (handle, _) in std::mem::take(&mut self.ended) {
            self.waits.entry(handle).and_modify(|wait| wait.until_ms = None);
        }
    }

    /// Adds an action or a call, and returns its handle. `identity` tells it from other operations.
    pub fn add_job(&mut self, identity: &[u8], job: Job) -> u32 {
        let handle = self.add(identity, None);
        self.jobs.add(handle, job);
        handle
    }

    /// Adds a wait, and returns its handle. That is `again`, if the wait takes the place of an ended one.
    pub fn add_wait(&mut self, identity: &[u8], wait: Wait, again: Option<u32>) -> u32 {
        let handle = self.add(identity, again);
        self.waits.insert(handle, wait);
        handle
    }

    fn add(&mut self, identity: &[u8], again: Option<u32>) -> u32 {
        self.begun = RequestDigest::of(&[&self.begun.to_le_bytes(), identity].concat()).0;
        let handle = again.unwrap_or(self.next_handle);
        self.next_handle = self.next_handle.max(handle + 1);
        self.open.insert(handle);
        handle
    }

    /// Forgets an operation, and stops it if it runs.
    pub fn abandon(&mut self, handle: u32) {
        self.close(handle);
        self.waits.remove(&handle);
        self.delivered.retain(|(other, _)| *other != handle);
    }

    /// Returns the list to which dropped [`Tasks`](crate::Tasks) add their handles.
    pub fn dropped(&self) -> Arc<Mutex<Vec<u32>>> {
        Arc::clone(&self.dropped)
    }

    pub fn abandon_dropped(&mut self) {
        let dropped = std::mem::take(&mut *self.dropped.lock());
        dropped.into_iter().for_each(|handle| self.abandon(handle));
    }

    pub fn begun(&self) -> u64 {
        self.begun
    }

    pub fn open_count(&self) -> usize {
        self.open.len()
    }

    pub fn has_only_waits(&self) -> bool {
        self.open.iter().all(|handle| self.waits.contains_key(handle))
    }

    pub fn jobs(&mut self) -> &mut Jobs {
        &mut self.jobs
    }

    pub fn order(&mut self) -> &mut Order {
        &mut self.order
    }

    // --- waits ---

    pub fn wait(&mut self, handle: u32) -> Option<&mut Wait> {
        self.waits.get_mut(&handle)
    }

    pub fn waits(&mut self) -> impl Iterator<Item = &mut Wait> {
        self.waits.values_mut()
    }

    /// Returns the open waits whose end is not known, with their handles.
    pub fn unended_waits(&self) -> impl Iterator<Item = (u32, &Wait)> {
        let ended: BTreeSet<u32> = self.ended.iter().map(|(handle, _)| *handle).collect();
        let waits = self.waits.iter().map(|(handle, wait)| (*handle, wait));
        waits.filter(move |(handle, _)| self.open.contains(handle) && !ended.contains(handle))
    }

    /// Returns how many older waits there are for the same signal, by the handle of a wait and the index of its source.
    pub fn places_in_queues(&self) -> BTreeMap<(u32, usize), u64> {
        let (mut places, mut lengths) = (BTreeMap::new(), BTreeMap::<&str, u64>::new());
        for (handle, wait) in &self.waits {
            for (index, source) in wait.sources.iter().enumerate() {
                let Source::Signal(name) = source else { continue };
                let length = lengths.entry(name).or_default();
                places.insert((*handle, index), *length);
                *length += 1;
            }
        }
        places
    }

    /// Takes the results of checks. Among the waits that have ended, results precede timeouts, and those are in the order
    /// of their deadlines.
    pub fn set_checked(&mut self, mut checked: Vec<(u32, CheckedWait)>) {
        let is_timeout = |state: &WaitState| *state == WaitState::Ended(WaitEnd::TimedOut);
        checked.sort_by_key(|(_, wait)| is_timeout(&wait.state).then_some(wait.until_ms));
        for (handle, CheckedWait { state, until_ms }) in checked {
            let Some(wait) = self.waits.get_mut(&handle) else { continue };
            wait.until_ms = Some(if state == WaitState::Open { until_ms } else { 0 });
            if state != WaitState::Open {
                self.ended.push((handle, Outcome::Wait(state)));
            }
        }
    }

    /// Returns the open waits that are checked, or `None` if there are none. `among` limits them to these handles.
    pub fn open_waits(&self, among: Option<&[u32]>) -> Option<OpenWaits<'_>> {
        let is_wanted =
            |handle: &u32| self.open.contains(handle) && among.is_none_or(|among| among.contains(handle));
        let checked = self.waits.iter().filter(|(handle, _)| is_wanted(handle));
        let checked: Vec<_> = checked.filter_map(|(_, wait)| Some((wait.until_ms?, &wait.first))).collect();
        let (until_ms, first) = checked.iter().map(|(until_ms, wait)| (*until_ms, wait.number)).min()?;
        Some(OpenWaits { waits: checked.into_iter().map(|(_, wait)| wait).collect(), first, until_ms })
    }

    pub fn beside(&self) -> Beside {
        match (self.jobs.has_running_actions(), self.jobs.has_running_calls()) {
            (true, _) => Beside::Actions,
            (false, true) => Beside::Calls,
            (false, false) => Beside::Nothing,
        }
    }

    // --- progress ---

    /// Awaits `work`, and lets the jobs go on meanwhile. `is_waiting` says that `work` may depend on other messages.
    pub async fn alongside<T>(
        &mut self,
        view: &dyn TurnView,
        is_waiting: bool,
        work: impl Future<Output = T>,
    ) -> T {
        let mut work = pin!(work);
        poll_fn(|context| {
            self.poll_jobs(context);
            let polled = work.as_mut().poll(context);
            self.report_busy(view, is_waiting && polled.is_pending());
            polled
        })
        .await
    }

    /// Waits until a job ends, or until `wake` does.
    pub async fn await_job(&mut self, view: &dyn TurnView, wake: impl Future<Output = ()>) {
        let mut wake = pin!(wake);
        poll_fn(|context| {
            let is_over = self.poll_jobs(context) || wake.as_mut().poll(context).is_ready();
            self.report_busy(view, !is_over);
            if is_over { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Fails if a job has failed the turn. The running actions end before, so that they are recorded and need not run again.
    pub async fn check_jobs(&mut self, view: &dyn TurnView) -> Result<(), TurnFailure> {
        while self.failure.is_some() && self.jobs.has_running_actions() {
            self.await_job(view, std::future::pending()).await;
        }
        self.failure.clone().map_or(Ok(()), Err)
    }

    /// Stores the choices so far. Must precede each effect outside of the agent.
    pub async fn record_order(
        &mut self,
        view: &dyn TurnView,
        notes: &dyn WorkflowView,
    ) -> Result<(), TurnFailure> {
        if let Some(record) = self.order.record(notes) {
            let next = self.alongside(view, false, record).await?;
            self.order.set_next_note(next);
        }
        Ok(())
    }

    /// Returns `true` if a job has ended.
    fn poll_jobs(&mut self, context: &mut Context<'_>) -> bool {
        let mut has_ended = false;
        while let Some((handle, result)) = self.jobs.poll(context) {
            match result {
                Ok(outcome) => self.ended.push((handle, outcome)),
                Err(failure) => _ = self.failure.get_or_insert(failure),
            }
            has_ended = true;
        }
        has_ended
    }

    fn report_busy(&self, view: &dyn TurnView, is_waiting: bool) {
        let is_busy = self.jobs.has_running_actions() || (self.jobs.has_running_calls() && !is_waiting);
        view.workflows().inspect(|workflows| workflows.set_busy(is_busy));
    }

    // --- batches ---

    /// Returns the handles of the next batch, which may be empty.
    ///
    /// A signal's value is a batch of its own. A handler that races it could otherwise take another result, and lose it.
    pub fn next_batch(&self) -> Vec<u32> {
        let is_signal = |(handle, outcome): &(u32, Outcome)| match (self.waits.get(handle), outcome) {
            (Some(wait), Outcome::Wait(WaitState::Ended(WaitEnd::First { index, .. }))) => {
                matches!(wait.sources.get(usize::from(*index)), Some(Source::Signal(_)))
            }
            _ => false,
        };
        let count = self.ended.iter().position(is_signal).map_or(self.ended.len(), |first| first.max(1));
        self.ended[..count].iter().map(|(handle, _)| *handle).collect()
    }

    /// Returns the handles of the waits that have not begun, because there is no room.
    pub fn refused(&self) -> Vec<u32> {
        let refused =
            self.ended.iter().filter(|(_, outcome)| matches!(outcome, Outcome::Wait(WaitState::Refused(_))));
        refused.map(|(handle, _)| *handle).collect()
    }

    /// Returns those of the handles whose operations have not ended.
    pub fn unended(&self, handles: &[u32]) -> Vec<u32> {
        let ended: BTreeSet<u32> = self.ended.iter().map(|(handle, _)| *handle).collect();
        handles.iter().filter(|handle| !ended.contains(handle)).copied().collect()
    }

    pub fn are_open(&self, handles: &[u32]) -> bool {
        handles.iter().all(|handle| self.open.contains(handle))
    }

    /// Returns the results of ended operations, in the order of `handles`.
    pub fn outcomes(&self, handles: &[u32]) -> Vec<(u32, Outcome)> {
        let ended: BTreeMap<u32, &Outcome> =
            self.ended.iter().map(|(handle, outcome)| (*handle, outcome)).collect();
        handles.iter().filter_map(|handle| Some((*handle, (*ended.get(handle)?).clone()))).collect()
    }

    /// Lets the handler take these results.
    pub fn deliver(&mut self, batch: Vec<(u32, Outcome)>) {
        let handles: BTreeSet<u32> = batch.iter().map(|(handle, _)| *handle).collect();
        self.ended.retain(|(handle, _)| !handles.contains(handle));
        for handle in handles {
            self.open.remove(&handle);
            self.jobs.remove(handle);
        }
        self.delivered.extend(batch);
    }

    /// Removes the first delivered result that `is_wanted` accepts. The wait is present if the operation is one.
    pub fn take(&mut self, is_wanted: impl Fn(u32) -> bool) -> Option<(u32, Outcome, Option<Wait>)> {
        let position = self.delivered.iter().position(|(handle, _)| is_wanted(*handle))?;
        let (handle, outcome) = self.delivered.remove(position)?;
        Some((handle, outcome, self.waits.remove(&handle)))
    }

    fn close(&mut self, handle: u32) {
        self.open.remove(&handle);
        self.jobs.remove(handle);
        self.ended.retain(|(other, _)| *other != handle);
    }
}
