//! The arguments and results of [`TurnView`](super::TurnView)'s methods for actions and waits.

use super::TurnFailure;
use afdg_types::{AgentError, steps::StepResult, waits::WaitEnd};
use futures::future::BoxFuture;
use std::{
    sync::{Arc, atomic::AtomicU32},
    time::Duration,
};

/// An action that limits its own time.
pub struct TimedAction<'a> {
    /// Unique among the handler's actions.
    pub name: &'a str,
    /// Makes all attempts.
    pub run: BoxFuture<'a, Result<StepResult, TurnFailure>>,
    /// `run` ends within this time, unless it blocks its thread.
    pub time_max: Duration,
    /// Number of attempts that `run` has begun.
    pub attempts: Arc<AtomicU32>,
}

/// A wait for the first of several promises. Without promises, it is a sleep.
#[derive(Clone, Debug, PartialEq)]
pub struct FirstWait {
    /// Waits are numbered from 0 for each message.
    pub number: u16,
    /// If several have a result, the first one counts.
    pub promises: Vec<AwaitedPromise>,
    /// Timeout in milliseconds. If the wait is repeated, the first deadline remains.
    pub timeout_ms: u64,
    /// The view returns only once the wait has ended. Otherwise, it returns at once, and the handler is suspended for the
    /// promise `WAIT_BIT | number` (see [`WAIT_BIT`](afdg_types::waits::WAIT_BIT)).
    pub holds_agent: bool,
}

/// One promise of a wait.
#[derive(Clone, Debug, PartialEq)]
pub enum AwaitedPromise {
    /// A promise of the message, which the outside world completes.
    Own {
        /// The promise's number.
        number: u16,
        /// The promise's label, if it has one.
        label: Option<String>,
    },
    /// A named promise of the agent.
    Named {
        /// The promise's name.
        name: String,
        /// The result that the turn has read from the agent's data. A value is the whole item, which is MessagePack of
        /// `{"value": ...}`.
        result: Option<StepResult>,
    },
}

/// The state of a wait.
#[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
pub enum WaitState {
    /// The wait goes on. Impossible if it holds the agent.
    Open,
    /// The wait has ended.
    Ended(WaitEnd),
    /// The wait has not begun, because there is no room for another suspended message.
    Refused(AgentError),
}
