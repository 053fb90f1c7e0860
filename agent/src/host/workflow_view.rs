//! The part of a view that long and overlapping workflows need.

use super::{FirstWait, TurnFailure, WaitState};
use afdg_types::{AgentError, steps::StepResult};
use async_trait::async_trait;
use bytes::Bytes;
use std::time::Duration;

/// The host's functions that store a message's notes and check its waits. Overlapping operations, long journals, patches
/// and signals need them.
#[async_trait]
pub trait WorkflowView: Send + Sync {
    /// Returns `false` if an earlier run of the turn may have delivered its results in rounds.
    fn overlaps(&self) -> bool;

    /// Returns `true` as long as an earlier run of the turn may have got further than this one.
    fn is_repeating(&self) -> bool;

    /// Returns the current time, which moves on during the turn. Milliseconds since the Unix epoch.
    fn clock_ms(&self) -> u64;

    /// Returns a [note](afdg_types::steps::note_step) of the message.
    fn note(&self, name: &str) -> Result<Option<Bytes>, TurnFailure>;

    /// Stores a note until the message has ended. A note is never replaced, so this returns the value that is stored.
    async fn record_note(&self, name: &str, value: Bytes) -> Result<Bytes, TurnFailure>;

    /// Reports an operation that the handler has asked for. It may start later, or never.
    fn reach(&self, _operation: Reached<'_>) {}

    /// Reports that an attempt of an action has failed, and that the next one follows after `pause`.
    fn report_retry(&self, _action: &str, _attempt: u32, _error: &AgentError, _pause: Duration) {}

    /// Reports that the next attempt of an action begins.
    fn report_attempt(&self, _action: &str) {}

    /// Begins a wait unless it has begun, and records its end if it has one. Does not wait for that end.
    ///
    /// A new wait begins at `clock_ms`, and only a deadline up to that time has passed. Waits that are checked together get
    /// the same time, so that their order does not depend on how long each check takes.
    async fn check_wait(&self, wait: &FirstWait, clock_ms: u64) -> Result<CheckedWait, TurnFailure>;

    /// Holds the agent until one of the waits may have ended.
    async fn await_waits(&self, waits: &OpenWaits<'_>, beside: Beside);

    /// Reports the waits for which the message is about to be suspended.
    fn suspend_for(&self, waits: &OpenWaits<'_>);

    /// Reports whether the turn makes progress by itself, although a called agent may be waiting.
    fn set_busy(&self, _is_busy: bool) {}

    /// Reports the result of a named promise that the turn resets.
    fn report_reset(&self, name: &str, result: StepResult);

    /// Returns the result that a named promise had, if another turn has reset it since the message was suspended.
    async fn result_before_reset(&self, name: &str) -> Result<Option<StepResult>, TurnFailure>;
}

/// Identifies an operation of a handler.
#[derive(Clone, Copy, Debug)]
pub enum Reached<'a> {
    /// The action with this name.
    Action(&'a str),
    /// The call with this ordinal.
    Call(u32),
    /// The wait with this number.
    Wait(u16),
}

/// The result of [`WorkflowView::check_wait`].
#[derive(Clone, Debug)]
pub struct CheckedWait {
    /// Whether the wait has ended, and how.
    pub state: WaitState,
    /// The deadline in milliseconds since the Unix epoch. 0 if an earlier check has stored the end without it.
    pub until_ms: u64,
}

/// The waits of a handler whose ends it has not got yet.
#[derive(Debug)]
pub struct OpenWaits<'a> {
    /// In the order of their beginning.
    pub waits: Vec<&'a FirstWait>,
    /// The number of the wait with the earliest deadline.
    pub first: u16,
    /// That deadline, or 0 if the wait has ended.
    pub until_ms: u64,
}

/// The kinds of operations that a handler has in progress besides its waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Beside {
    /// Only waits are open.
    Nothing,
    /// Calls, but no actions.
    Calls,
    /// Actions, and perhaps calls.
    Actions,
}
