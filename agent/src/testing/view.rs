//! The [`TurnView`] of a [`TestGrid`].

use super::{AgentRows, TestGrid, transactions::Transaction};
use crate::{
    call::Target,
    host::{
        Beside, CheckedWait, FirstWait, OpenWaits, Permit, Step, TimedAction, TurnFailure, TurnView,
        WaitState, WantedPermit, WorkflowView,
    },
    output::AgentOutputs,
    read_set::ReadSet,
    row::Row,
};
use afdg_types::{
    AgentError, AgentRef, GridError, MessageId, Origin, Reason, RegionId, Rows,
    steps::{PromiseId, StepResult},
    transactions::NO_STEPS,
};
use async_trait::async_trait;
use bytes::Bytes;
use futures::future::try_join_all;
use parking_lot::Mutex;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

const INNER_TURN: &str = "a message that has entered while a turn of its agent waits calls nobody";

/// Returns a view of these rows that refuses calls.
pub(crate) fn view_of(rows: Arc<AgentRows>) -> Arc<dyn TurnView> {
    let seen = Arc::new(Mutex::new(Seen { rows, reads: ReadSet::default() }));
    Arc::new(TestView { seen, caller: None })
}

/// The view of one turn: its agent's rows as of the start of the turn, with the changes of inner
/// turns since then.
pub(super) struct TestView {
    pub seen: Arc<Mutex<Seen>>,
    pub caller: Option<Caller>,
}

pub(super) struct Seen {
    pub rows: Arc<AgentRows>,
    pub reads: ReadSet,
}

/// A turn in its role as the caller of other agents.
pub(super) struct Caller {
    pub grid: TestGrid,
    pub agent: AgentRef,
    pub origin: Origin,
    pub message_id: MessageId,
    /// The call chain, from the first caller to this turn's agent.
    pub chain: Vec<AgentRef>,
    /// This is an inner turn: another turn of the same agent waits for it.
    pub is_inner: bool,
    pub transaction: Option<Arc<Transaction>>,
    /// Allows one call at a time. All running turns then form a single call chain, so the check for cycles in
    /// that chain detects every deadlock.
    pub one_call: tokio::sync::Mutex<()>,
    /// The named promises that the turn resets, with their results.
    pub resets: Arc<Mutex<Vec<(String, StepResult)>>>,
    /// See [`WorkflowView::set_busy`].
    pub is_busy: AtomicBool,
}

impl Drop for Caller {
    fn drop(&mut self) {
        self.set_busy(false);
    }
}

impl Caller {
    fn check_step(&self) -> Result<(), TurnFailure> {
        let refusal = self.is_inner.then_some(INNER_TURN).or(self.transaction.as_ref().map(|_| NO_STEPS));
        refusal.map_or(Ok(()), |text| Err(TurnFailure::Step(text.to_owned())))
    }

    fn promise(&self, number: u16) -> PromiseId {
        PromiseId { agent: self.agent.clone(), message_id: self.message_id, number }
    }
}

#[async_trait]
impl TurnView for TestView {
    async fn row(&self, key: &[u8]) -> Result<Option<Arc<Row>>, TurnFailure> {
        let mut seen = self.seen.lock();
        seen.reads.row(key);
        Rows::get(&*seen.rows, key).map_err(storage)?.map(|row| decode(&row)).transpose()
    }

    async fn last_row_at_or_before(
        &self,
        from: &[u8],
        at: &[u8],
    ) -> Result<Option<(Bytes, Arc<Row>)>, TurnFailure> {
        let mut seen = self.seen.lock();
        let found = seen.rows.last_at_or_before(from, at).map_err(storage)?;
        seen.reads.last_at_or_before(from, at, found.as_ref().map(|(key, _)| &key[..]));
        found.map(|(key, row)| Ok((key, decode(&row)?))).transpose()
    }

    async fn rows(
        &self,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Vec<(Bytes, Arc<Row>)>, TurnFailure> {
        let mut seen = self.seen.lock();
        let found = seen.rows.scan(from, Some(to), limit).map_err(storage)?;
        seen.reads.rows_from(from, to, limit, found.len(), found.last().map(|(key, _)| &key[..]));
        found.into_iter().map(|(key, row)| Ok((key, decode(&row)?))).collect()
    }

    fn may_write(&self, agent_type: &str, method: &str) -> bool {
        let caller = self.caller.as_ref();
        caller.is_some_and(|caller| caller.grid.reads_only(agent_type, method) == Some(false))
    }

    async fn call(
        &self,
        ordinal: u32,
        agent: AgentRef,
        method: &str,
        request: Bytes,
    ) -> Result<Bytes, afdg_types::CallError> {
        let caller = self.caller()?;
        let _one_call = caller.one_call.lock().await;
        let message_id = MessageId::derived(caller.message_id, ordinal);
        let target = Target { agent, method: method.to_owned(), request };
        let (origin, chain) = (caller.origin.clone(), caller.chain.clone());
        Ok(match &caller.transaction {
            Some(transaction) => caller.grid.run_part(transaction, message_id, target, origin, chain).await?,
            None => caller.grid.run(message_id, target, origin, chain).await?,
        })
    }

    async fn step(&self, step: Step) -> Result<Option<StepResult>, TurnFailure> {
        let caller = self.caller_of_step()?;
        caller.grid.step(&caller.agent, caller.message_id, step).await
    }

    async fn run_actions(&self, actions: Vec<TimedAction<'_>>) -> Result<Vec<StepResult>, TurnFailure> {
        self.caller_of_step()?;
        let runs: Vec<_> = actions.into_iter().map(|action| action.run).collect();
        try_join_all(runs).await
    }

    async fn pause_action(&self, _: Duration) {
        // Lets the handler's other actions run.
        tokio::task::yield_now().await;
    }

    async fn create_promise(&self, number: u16, label: &str) -> Result<Result<(), AgentError>, TurnFailure> {
        let caller = self.caller_of_step()?;
        caller.grid.state().promises.create_labelled(caller.promise(number), label);
        Ok(Ok(()))
    }

    async fn close_promise(&self, number: u16) -> Result<StepResult, TurnFailure> {
        let caller = self.caller_of_step()?;
        Ok(caller.grid.state().promises.close(caller.promise(number)))
    }

    async fn wait_for_first(&self, wait: &FirstWait) -> Result<WaitState, TurnFailure> {
        let caller = self.caller_of_step()?;
        Ok(caller.grid.wait_for_first(&caller.agent, caller.message_id, wait).await)
    }

    fn workflows(&self) -> Option<&dyn WorkflowView> {
        Some(self.caller.as_ref()?)
    }

    fn is_in_transaction(&self) -> bool {
        self.caller.as_ref().is_some_and(|caller| caller.transaction.is_some())
    }

    fn outputs(&self) -> Option<AgentOutputs> {
        self.caller.as_ref().map(|caller| caller.grid.outputs.of(RegionId(0), caller.agent.clone()))
    }

    async fn acquire_permit(
        &self,
        wanted: WantedPermit<'_>,
    ) -> Result<Result<Option<Box<dyn Permit>>, AgentError>, TurnFailure> {
        let Some(caller) = &self.caller else { return Ok(Ok(None)) };
        Ok(Ok(caller.grid.acquire_permit(wanted.limit).await))
    }
}

#[async_trait]
impl WorkflowView for Caller {
    fn overlaps(&self) -> bool {
        true
    }

    fn is_repeating(&self) -> bool {
        false
    }

    fn clock_ms(&self) -> u64 {
        self.grid.state().clock_ms(self.message_id)
    }

    fn note(&self, name: &str) -> Result<Option<Bytes>, TurnFailure> {
        Ok(self.grid.state().promises.notes.get(&self.message_id).and_then(|notes| notes.get(name).cloned()))
    }

    async fn record_note(&self, name: &str, value: Bytes) -> Result<Bytes, TurnFailure> {
        if self.transaction.is_some() {
            return Ok(value);
        }
        let notes = &mut self.grid.state().promises.notes;
        Ok(notes.entry(self.message_id).or_default().entry(name.to_owned()).or_insert(value).clone())
    }

    async fn check_wait(&self, wait: &FirstWait, clock_ms: u64) -> Result<CheckedWait, TurnFailure> {
        self.check_step()?;
        Ok(self.grid.state().check_wait(&self.agent, self.message_id, wait, clock_ms))
    }

    async fn await_waits(&self, waits: &OpenWaits<'_>, beside: Beside) {
        self.grid.await_waits(self.message_id, waits, beside).await;
    }

    fn suspend_for(&self, waits: &OpenWaits<'_>) {
        self.grid.state().waits.set_awaited(self.message_id, waits);
    }

    fn set_busy(&self, is_busy: bool) {
        if self.is_busy.swap(is_busy, Ordering::Relaxed) != is_busy {
            let busy_turns = &mut self.grid.state().promises.busy_turns;
            *busy_turns = if is_busy { *busy_turns + 1 } else { *busy_turns - 1 };
        }
    }

    fn report_reset(&self, name: &str, result: StepResult) {
        self.resets.lock().push((name.to_owned(), result));
    }

    async fn result_before_reset(&self, name: &str) -> Result<Option<StepResult>, TurnFailure> {
        Ok(self.grid.state().waits.kept(self.message_id, name))
    }
}

impl TestView {
    fn caller_of_step(&self) -> Result<&Caller, TurnFailure> {
        let caller = self.caller().map_err(|error| TurnFailure::Step(error.message))?;
        caller.check_step().map(|()| caller)
    }

    fn caller(&self) -> Result<&Caller, GridError> {
        let Some(caller) = &self.caller else {
            return Err(GridError::new(Reason::Internal, "a view for inspection makes no calls"));
        };
        if caller.is_inner {
            return Err(GridError::new(Reason::ReentrantCall, INNER_TURN));
        }
        Ok(caller)
    }
}

fn storage(error: impl std::fmt::Display) -> TurnFailure {
    TurnFailure::Storage(error.to_string())
}

fn decode(row: &[u8]) -> Result<Arc<Row>, TurnFailure> {
    Row::decode(row).map(Arc::new).map_err(storage)
}
