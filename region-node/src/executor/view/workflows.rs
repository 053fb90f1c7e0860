//! Passes the methods of [`WorkflowView`] on to the turn's calls, with the committed rows.

use super::View;
use afdg_agent::host::{Beside, CheckedWait, FirstWait, OpenWaits, Reached, TurnFailure, WorkflowView};
use afdg_types::{AgentError, steps::StepResult};
use async_trait::async_trait;
use bytes::Bytes;
use std::time::Duration;

#[async_trait]
impl WorkflowView for View {
    fn overlaps(&self) -> bool {
        self.calls.overlaps()
    }

    fn is_repeating(&self) -> bool {
        self.calls.is_repeating()
    }

    fn clock_ms(&self) -> u64 {
        self.calls.clock_ms()
    }

    fn note(&self, name: &str) -> Result<Option<Bytes>, TurnFailure> {
        self.calls.read_note(self.rows.rows.as_ref(), name)
    }

    async fn record_note(&self, name: &str, value: Bytes) -> Result<Bytes, TurnFailure> {
        self.calls.record_note(self.rows.rows.as_ref(), name, value).await
    }

    fn reach(&self, operation: Reached<'_>) {
        self.calls.reach(operation);
    }

    fn report_retry(&self, action: &str, attempt: u32, error: &AgentError, pause: Duration) {
        self.calls.report_retry(action, attempt, error, pause);
    }

    fn report_attempt(&self, action: &str) {
        self.calls.report_attempt(action);
    }

    async fn check_wait(&self, wait: &FirstWait, clock_ms: u64) -> Result<CheckedWait, TurnFailure> {
        self.calls.check_wait(self.rows.rows.as_ref(), wait, clock_ms).await
    }

    async fn await_waits(&self, waits: &OpenWaits<'_>, _: Beside) {
        self.calls.await_waits(waits).await;
    }

    fn suspend_for(&self, waits: &OpenWaits<'_>) {
        self.calls.suspend_for(waits);
    }

    fn report_reset(&self, name: &str, result: StepResult) {
        self.calls.report_reset(name, result);
    }

    async fn result_before_reset(&self, name: &str) -> Result<Option<StepResult>, TurnFailure> {
        self.calls.result_before_reset(self.rows.rows.as_ref(), name, !self.overlay.is_empty()).await
    }
}
