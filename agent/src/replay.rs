//! Tries code against the journal of a waiting message, without any effect.

use crate::{
    host::{
        AgentHost, Beside, CheckedWait, FirstWait, OpenWaits, Step, Turn, TurnBounds, TurnFailure, TurnView,
        WaitState, WorkflowView,
    },
    row::Row,
};
use afdg_types::{
    AgentRef, CallError,
    saved_workflow::SavedWorkflow,
    steps::{Resumed, StepResult},
};
use async_trait::async_trait;
use bytes::Bytes;
use futures::FutureExt;
use std::{future::pending, panic::AssertUnwindSafe, sync::Arc};
use tokio::sync::Notify;

/// Runs the handler of a saved message up to the wait at which it is suspended. Returns why it would not get there.
///
/// `version` selects the code, and `None` the newest. The handler's actions don't run, except those that are not recorded.
pub async fn replay(host: &dyn AgentHost, saved: SavedWorkflow, version: Option<u32>) -> Result<(), String> {
    let SavedWorkflow { agent, method, message_id, origin, journal, .. } = saved;
    let turn = Turn {
        agent,
        method: Resumed { method: &method, is_call: true }.to_string(),
        message_id,
        parent: message_id,
        request: journal,
        now_ms: 0,
        seed: 0.into(),
        read_only: false,
        bounds: TurnBounds { memory_bytes_max: usize::MAX, ..TurnBounds::default() },
        origin,
        version,
    };
    let view = Arc::new(Ending::default());
    tokio::select! {
        biased;
        () = view.is_reached.notified() => Ok(()),
        ended = AssertUnwindSafe(host.run(turn, view.clone())).catch_unwind() => Err(match ended {
            Ok(Err(failure)) => failure.to_string(),
            Ok(Ok(_)) => "the handler has ended before its wait".to_owned(),
            Err(_) => "the handler has panicked".to_owned(),
        }),
    }
}

/// The view of the turn after the journal. It answers nothing.
#[derive(Default)]
struct Ending {
    is_reached: Notify,
}

#[async_trait]
impl TurnView for Ending {
    async fn row(&self, _: &[u8]) -> Result<Option<Arc<Row>>, TurnFailure> {
        pending().await
    }

    async fn last_row_at_or_before(
        &self,
        _: &[u8],
        _: &[u8],
    ) -> Result<Option<(Bytes, Arc<Row>)>, TurnFailure> {
        pending().await
    }

    async fn rows(&self, _: &[u8], _: &[u8], _: usize) -> Result<Vec<(Bytes, Arc<Row>)>, TurnFailure> {
        pending().await
    }

    async fn call(&self, _: u32, _: AgentRef, _: &str, _: Bytes) -> Result<Bytes, CallError> {
        pending().await
    }

    async fn step(&self, _: Step) -> Result<Option<StepResult>, TurnFailure> {
        pending().await
    }

    async fn wait_for_first(&self, _: &FirstWait) -> Result<WaitState, TurnFailure> {
        pending().await
    }

    fn workflows(&self) -> Option<&dyn WorkflowView> {
        Some(self)
    }

    fn set_replaying(&self, is_replaying: bool) {
        if !is_replaying {
            self.is_reached.notify_one();
        }
    }
}

#[async_trait]
impl WorkflowView for Ending {
    fn overlaps(&self) -> bool {
        true
    }

    fn is_repeating(&self) -> bool {
        false
    }

    fn clock_ms(&self) -> u64 {
        0
    }

    fn note(&self, _: &str) -> Result<Option<Bytes>, TurnFailure> {
        Ok(None)
    }

    async fn record_note(&self, _: &str, _: Bytes) -> Result<Bytes, TurnFailure> {
        pending().await
    }

    async fn check_wait(&self, _: &FirstWait, _: u64) -> Result<CheckedWait, TurnFailure> {
        pending().await
    }

    async fn await_waits(&self, _: &OpenWaits<'_>, _: Beside) {
        pending().await
    }

    fn suspend_for(&self, _: &OpenWaits<'_>) {}

    fn report_reset(&self, _: &str, _: StepResult) {}

    async fn result_before_reset(&self, _: &str) -> Result<Option<StepResult>, TurnFailure> {
        pending().await
    }
}
