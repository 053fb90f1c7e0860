//! The journal of a handler that releases its agent while it waits for a promise.
//!
//! The state of a Rust future can't be stored. So the journal records everything that the handler has learned in each of
//! its turns. To continue, the handler runs again from its beginning. It gets the recorded answers, and its effects are
//! discarded, until it has passed its last wait.

mod record;
mod stored;
mod view;

pub(crate) use record::{Batch, OVERLAPPING_WAITS, Start};
pub(crate) use stored::Stored;
pub use stored::{original_request, whole_journal};

use self::record::{CallKey, Read, StepKey, TurnRecord};
use crate::{
    host::{PromiseWait, Suspension, Turn, TurnFailure, TurnOutput, TurnView, workflows_of},
    row::Row,
    testing::view_of,
};
use afdg_types::{
    CallError, GridError,
    limits::{JOURNAL_BYTES_MAX, MESSAGE_BYTES_MAX},
};
use bytes::Bytes;
use futures::future::try_join_all;
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    future::poll_fn,
    sync::Arc,
    task::{Poll, Waker},
};

/// A [`TurnView`] that replays the handler's earlier turns, and records the current one.
pub(crate) struct Journal {
    state: Mutex<State>,
}

struct State {
    /// The view of the current turn.
    view: Arc<dyn TurnView>,
    stored: Stored,
    /// The turns that are still to be replayed. Empty once the current turn has begun.
    past: VecDeque<TurnRecord>,
    /// Ordinals of the recorded calls that the handler has repeated.
    repeated: BTreeSet<u32>,
    current: TurnRecord,
    /// Calls of the current turn that have begun and have no result, by ordinal.
    unanswered: BTreeMap<u32, CallKey>,
    /// Reads of the current turn. Most turns never wait, so their rows are not encoded.
    reads: BTreeMap<Read, Rows>,
    /// See [`Journal::set_muted`].
    is_muted: bool,
    /// The first difference between the handler and the journal.
    difference: Option<TurnFailure>,
    /// The output of the turn that has ended at a wait, until the host takes it.
    output: Option<TurnOutput>,
    /// The next turn of a handler that has stayed in memory, until the handler takes it.
    next: Option<Turn>,
    waker: Option<Waker>,
}

type Rows = Vec<(Bytes, Arc<Row>)>;

/// Why a journal can't be stored.
pub(crate) enum Unstored {
    /// It has `bytes` bytes, which is more than `max`.
    TooLarge {
        bytes: usize,
        max: usize,
    },
    Failed(TurnFailure),
}

impl From<TurnFailure> for Unstored {
    fn from(failure: TurnFailure) -> Self {
        Self::Failed(failure)
    }
}

impl Journal {
    /// Returns the journal for a turn, and the request of its handler.
    pub(crate) fn open(
        stored: Stored,
        turn: &Turn,
        view: Arc<dyn TurnView>,
    ) -> Result<(Self, Bytes), TurnFailure> {
        let (request, past) = stored.load(&|name| workflows_of(&*view)?.note(name))?;
        if !past.is_empty() {
            view.set_replaying(true);
        }
        let state = State {
            view,
            current: TurnRecord::new(start_of(turn, &stored)),
            stored,
            past,
            repeated: BTreeSet::new(),
            unanswered: BTreeMap::new(),
            reads: BTreeMap::new(),
            is_muted: false,
            difference: None,
            output: None,
            next: None,
            waker: None,
        };
        Ok((Self { state: Mutex::new(state) }, request))
    }

    /// Returns the view of the current turn, which neither replays nor records.
    pub(crate) fn live(&self) -> Arc<dyn TurnView> {
        Arc::clone(&self.state().view)
    }

    /// Returns the start of the turn that the handler has reached.
    pub(crate) fn start(&self) -> Start {
        self.state().start()
    }

    pub(crate) fn is_replaying(&self) -> bool {
        !self.state().past.is_empty()
    }

    /// See [`WorkflowView::overlaps`](crate::host::WorkflowView::overlaps).
    pub(crate) fn overlaps(&self) -> bool {
        self.state().stored.overlaps
    }

    /// Returns the number of ended turns, and the size of those that are not in the head.
    pub(crate) fn length(&self) -> (u32, usize) {
        let stored = &self.state().stored;
        (stored.turn_count(), stored.moved_bytes())
    }

    /// While `is_muted`, reads are not recorded. For reads that a replay does not repeat.
    pub(crate) fn set_muted(&self, is_muted: bool) {
        self.state().is_muted = is_muted;
    }

    /// Returns the next batch of the replayed turn, or `None` if the replay is over. `begun` is the digest of the handler's
    /// overlapping operations.
    pub(crate) fn replay_batch(&self, begun: u64) -> Result<Option<Batch>, TurnFailure> {
        let mut state = self.state();
        let Some(past) = state.past.front_mut() else { return Ok(None) };
        let batch = past.batches.pop_front().filter(|batch| batch.begun == begun);
        batch.map(Some).ok_or_else(|| state.differ("begun other actions, calls or waits in parallel"))
    }

    pub(crate) fn record_batch(&self, batch: Batch) {
        self.state().current.batches.push_back(batch);
    }

    /// Returns whether the replayed turn has taken the new branch of a patch, or `None` if the replay is over.
    pub(crate) fn replay_patch(&self, name: &str) -> Option<bool> {
        Some(self.state().past.front()?.steps.contains_key(&StepKey::Patch(name.to_owned())))
    }

    pub(crate) fn record_patch(&self, name: &str) {
        self.state().current.steps.insert(StepKey::Patch(name.to_owned()), None);
    }

    /// Ends a turn at a wait. Returns the start of the next turn, or `None` if the current turn has ended.
    pub(crate) fn end_turn(&self, promise: u16, messages: u32) -> Result<Option<Start>, TurnFailure> {
        let state = &mut *self.state();
        let Some(past) = state.past.front() else {
            state.check_answered()?;
            let encode = |rows: &Rows| rows.iter().map(|(key, row)| (key.clone(), row.encode())).collect();
            let reads = state.reads.iter().map(|(read, rows)| (read.clone(), encode(rows))).collect();
            let start = state.current.start;
            let current = std::mem::replace(&mut state.current, TurnRecord::new(start));
            state.stored.push(TurnRecord { reads, promise, messages, ..current });
            return Ok(None);
        };
        let is_same_wait = past.promise == promise && past.batches.is_empty();
        // The handler might make an omitted call after the wait, and so for a second time.
        if past.calls.len() != std::mem::take(&mut state.repeated).len() {
            return Err(state.differ("omitted a call"));
        }
        if state.difference.is_some() || !is_same_wait {
            return Err(state.differ("waited for another promise"));
        }
        state.past.pop_front();
        if state.past.is_empty() {
            state.view.set_replaying(false);
        }
        Ok(Some(state.start()))
    }

    /// Stores the older turns if the head has grown, and returns the suspension for `wait`.
    pub(crate) async fn store(&self, wait: PromiseWait) -> Result<Suspension, Unstored> {
        let view = self.live();
        let workflows = view.workflows();
        let (journal, next_ordinal, notes) = {
            let stored = &mut self.state().stored;
            let mut head = stored.encode()?;
            let max = if workflows.is_some() { JOURNAL_BYTES_MAX } else { MESSAGE_BYTES_MAX };
            let bytes = stored.moved_bytes() + head.len();
            if bytes > max {
                return Err(Unstored::TooLarge { bytes, max });
            }
            let mut notes = Vec::new();
            if workflows.is_some() && stored.is_large(head.len()) {
                notes = stored.move_turns()?;
                head = stored.encode()?;
            }
            (head, stored.next_ordinal(), notes)
        };
        if let Some(workflows) = workflows {
            try_join_all(notes.iter().map(|(name, value)| workflows.record_note(name, value.clone())))
                .await?;
        }
        Ok(Suspension { wait, next_ordinal, journal })
    }

    /// Passes the turn's output to the host. Returns the next turn if the host keeps the handler until then.
    ///
    /// If the handler drops this future before the host has noticed it, the message is not suspended.
    pub(crate) async fn suspend(&self, output: TurnOutput) -> Turn {
        struct Withdraw<'a>(&'a Journal);
        impl Drop for Withdraw<'_> {
            fn drop(&mut self) {
                self.0.state().output = None;
            }
        }
        self.state().output = Some(output);
        let _withdraw = Withdraw(self);
        poll_fn(|context| {
            let mut state = self.state();
            state.waker = Some(context.waker().clone());
            state.next.take().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// Returns the turn's output if the handler has asked for a suspension. The turn's view is released then.
    pub(crate) fn take_output(&self) -> Option<TurnOutput> {
        let mut state = self.state();
        let output = state.output.take()?;
        state.view = view_of(Arc::default());
        Some(output)
    }

    /// Lets the suspended handler continue in a new turn, without a replay.
    pub(crate) fn resume(&self, turn: Turn, view: Arc<dyn TurnView>) {
        let mut state = self.state();
        state.current = TurnRecord::new(start_of(&turn, &state.stored));
        state.reads.clear();
        state.unanswered.clear();
        (state.view, state.next) = (view, Some(turn));
        state.waker.take().into_iter().for_each(Waker::wake);
    }

    /// Fails if the handler has ended during the replay. Its effects would be based on outdated data.
    pub(crate) fn check_end(&self) -> Result<(), TurnFailure> {
        let mut state = self.state();
        if state.past.is_empty() { Ok(()) } else { Err(state.differ("ended before the wait")) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // The handler never runs while the lock is held.
        self.state.lock()
    }
}

impl State {
    fn start(&self) -> Start {
        self.past.front().unwrap_or(&self.current).start
    }

    /// Returns a recorded answer, or `None` if the replay is over. `otherwise` describes a question without an answer.
    fn replay<T>(
        &mut self,
        find: impl FnOnce(&TurnRecord) -> Option<T>,
        otherwise: &str,
    ) -> Result<Option<T>, TurnFailure> {
        self.past.front().map(find).map(|found| found.ok_or_else(|| self.differ(otherwise))).transpose()
    }

    fn replay_call(&mut self, key: &CallKey) -> Option<Result<Bytes, CallError>> {
        let mut calls = self.past.front()?.calls.iter();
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
            "the handler can't continue after its wait: run again, it has {what}. If its code has changed, put the \
             change under `patched`, or deploy the version that has begun it. Otherwise, take time, random numbers \
             and data from the context only. In Rust, put no timeout or select! around its methods"
        );
        self.difference.get_or_insert(TurnFailure::Step(text)).clone()
    }
}

fn start_of(turn: &Turn, stored: &Stored) -> Start {
    Start { parent: turn.parent, now_ms: turn.now_ms, seed: turn.seed, messages: stored.next_ordinal() }
}

fn step_failure(error: impl ToString) -> TurnFailure {
    TurnFailure::Step(error.to_string())
}
