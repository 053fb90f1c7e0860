//! The interface between a region node and the code of agents.
//!
//! A host gets one [`Turn`] and a [`TurnView`] of the agent's data and of the grid, runs the handler, and
//! returns the turn's effects. Messages and items are plain bytes, so a host can also run WebAssembly
//! components or processes in other languages.

mod permits;
mod promise_names;
mod steps;
mod workflow_view;

pub use crate::random::Random;
pub use afdg_types::Seed;

use crate::{context::Context, output::AgentOutputs, row::Row};
pub use crate::{import::import_agent, journal::original_request, keyed_record::KeyedRecord};
#[doc(hidden)] // For region nodes.
pub use crate::{journal::whole_journal, replay::replay};
use afdg_types::{
    AgentError, AgentRef, Backoff, CallError, GridError, MessageId, Missed, Origin, Reason, TypeLimit,
    TypeLimits, When, limits, steps::StepResult,
};
use async_trait::async_trait;
use bytes::Bytes;
#[doc(hidden)] // For region nodes.
pub use permits::{Permit, WantedPermit};
pub use promise_names::completed_names;
use std::{sync::Arc, time::Duration};
pub use steps::{AwaitedPromise, FirstWait, TimedAction, WaitState};
#[doc(hidden)] // For region nodes.
pub use workflow_view::{Beside, CheckedWait, OpenWaits, Reached, WorkflowView};

/// Runs turns of the agent types that it provides.
#[async_trait]
pub trait AgentHost: Send + Sync + 'static {
    /// Returns the agent types that this host runs, with one description for each version.
    fn types(&self) -> Vec<TypeDescription>;

    /// Runs one turn to its end. The caller must catch panics of the handler.
    async fn run(&self, turn: Turn, view: Arc<dyn TurnView>) -> Result<TurnOutput, TurnFailure>;

    /// Decodes a stored item as the newest version of the agent type would.
    fn check_item(&self, _agent_type: &str, _entity: &str, _item: &[u8]) -> ItemCheck {
        ItemCheck::Unchecked
    }

    /// Returns an imported item as the newest version of the agent type would store it, such as `500` for `500.0`.
    /// `None` leaves the item as it is.
    fn adapt_item(&self, _agent_type: &str, _entity: &str, _item: &[u8]) -> Option<Vec<u8>> {
        None
    }

    /// [`AgentHost::check_item`] for a host that has to ask another process. The grid calls this method.
    async fn check_item_async(&self, agent_type: &str, entity: &str, item: &[u8]) -> ItemCheck {
        self.check_item(agent_type, entity, item)
    }

    /// [`AgentHost::adapt_item`] for a host that has to ask another process. The grid calls this method.
    async fn adapt_item_async(&self, agent_type: &str, entity: &str, item: &[u8]) -> Option<Vec<u8>> {
        self.adapt_item(agent_type, entity, item)
    }

    /// Decodes the JSON value of a promise with this label, and returns the decoder's message if that fails. Accepts all
    /// values if the agent type does not declare the label. `None` selects the newest version.
    async fn check_promise(
        &self,
        _agent_type: &str,
        _version: Option<u32>,
        _label: &str,
        _value: &[u8],
    ) -> Result<(), String> {
        Ok(())
    }
}

/// Whether an agent type can read a stored item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ItemCheck {
    /// The agent type declares no entities.
    Unchecked,
    /// The agent type declares entities, but not this one.
    Undeclared,
    /// The item can be decoded.
    Readable {
        /// The stored fields that the code does not read.
        ignored: Vec<String>,
    },
    /// The item can't be decoded.
    Unreadable {
        /// The decoder's message.
        error: String,
    },
}

/// Runs a turn of [`DELETE_METHOD`](afdg_types::DELETE_METHOD).
pub async fn delete_agent(turn: Turn, view: Arc<dyn TurnView>) -> Result<TurnOutput, TurnFailure> {
    view.outputs().iter().for_each(AgentOutputs::clear);
    let mut context = Context::new(&turn, view);
    let deleted = context.delete_self().await;
    context.finish(deleted.map(|()| Bytes::new()))
}

/// An agent type as its `.proto` declares it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TypeDescription {
    /// The service's full name, `bank.v1.Account`.
    pub name: String,
    /// Serialized `google.protobuf.FileDescriptorSet` with the service's file and all of its imports.
    pub descriptors: Bytes,
    /// The methods, in the order of the `.proto`.
    pub methods: Vec<MethodDescription>,
    /// The retry policy for sends to this type.
    pub send_retry: SendRetry,
    /// The option `(afdg.reentrant)`.
    pub reentrancy: Reentrancy,
    /// See [`AgentType::with_version`](crate::AgentType::with_version).
    pub version: u32,
    /// See [`AgentType::with_eager_rollout`](crate::AgentType::with_eager_rollout).
    pub is_eager: bool,
}

/// Which messages may run while another turn of their agent waits for the response to a call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reentrancy {
    /// No message. A call to an agent of its own call chain is refused.
    #[default]
    None,
    /// Calls that belong to the call chain of the waiting turn.
    CallChain,
}

/// Retry policy for a send whose turn fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SendRetry {
    /// Number of attempts before the message becomes a dead letter.
    pub attempts_max: u32,
    /// Initial retry backoff in milliseconds. Doubles after each failed attempt.
    pub pause_ms_min: u64,
    /// Maximum retry backoff in milliseconds.
    pub pause_ms_max: u64,
}

impl Default for SendRetry {
    fn default() -> Self {
        Self {
            attempts_max: limits::SEND_ATTEMPTS_MAX,
            pause_ms_min: limits::SEND_RETRY_MS_MIN,
            pause_ms_max: limits::SEND_RETRY_MS_MAX,
        }
    }
}

impl SendRetry {
    /// Creates a policy from the options of an agent type. 0 means the default.
    pub fn new(attempts_max: u32, pause_ms_min: u32, pause_ms_max: u32) -> Self {
        let default = Self::default();
        let pause_ms_min = if pause_ms_min == 0 { default.pause_ms_min } else { u64::from(pause_ms_min) };
        let pause_ms_max = if pause_ms_max == 0 { default.pause_ms_max } else { u64::from(pause_ms_max) };
        Self {
            attempts_max: if attempts_max == 0 { default.attempts_max } else { attempts_max },
            pause_ms_min,
            pause_ms_max: pause_ms_max.max(pause_ms_min),
        }
    }

    /// Returns the backoff after `failures` failed attempts, in milliseconds.
    pub fn pause_ms(&self, failures: u32) -> u64 {
        let (first, max) =
            (Duration::from_millis(self.pause_ms_min), Duration::from_millis(self.pause_ms_max));
        Backoff::new(first, max).pause(failures).as_millis() as u64
    }
}

/// A method as its `.proto` declares it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MethodDescription {
    /// The name of the rpc, `Deposit`.
    pub name: String,
    /// The option `(afdg.read_only)`.
    pub read_only: bool,
    /// Number of the request's string field that contains the agent's key, or `None` if no field is marked.
    pub key_field: Option<u32>,
    /// Full name of the request message.
    pub request: String,
    /// Full name of the response message.
    pub response: String,
}

/// One message, with everything on which its handler may depend. A turn that runs again gets the same values.
#[derive(Clone, Debug)]
pub struct Turn {
    /// The receiver.
    pub agent: AgentRef,
    /// The name of the method.
    pub method: String,
    /// The id of the message.
    pub message_id: MessageId,
    /// Id from which the ids of the turn's calls and sends are derived. Equal to `message_id` until an
    /// attempt to handle the message has ended in a refusal.
    pub parent: MessageId,
    /// The encoded request.
    pub request: Bytes,
    /// Time of the turn, in milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// Seed of the turn's random numbers.
    pub seed: Seed,
    /// The method is declared read-only, so the turn must not write.
    pub read_only: bool,
    /// The limits of the agent type.
    pub bounds: TurnBounds,
    /// The client's identity, metadata and trace.
    pub origin: Origin,
    /// The version of the agent type that runs the turn. `None` means the newest one.
    pub version: Option<u32>,
}

/// Limits on the size of one turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TurnBounds {
    /// Maximum total bytes of the items that the handler reads, the responses to its calls, and the
    /// rows that it writes.
    pub memory_bytes_max: usize,
    /// Maximum total bytes of the rows that the turn writes. Its sends, schedules and records have a separate budget
    /// of the same size.
    pub effect_bytes_max: usize,
}

impl Default for TurnBounds {
    fn default() -> Self {
        let limits = TypeLimits::default();
        Self {
            memory_bytes_max: limits.size(TypeLimit::TurnMemoryBytes),
            effect_bytes_max: limits.size(TypeLimit::TurnEffectBytes),
        }
    }
}

/// The agent's rows and the way to other agents, as one turn sees them. Row keys are relative to the agent.
#[async_trait]
pub trait TurnView: Send + Sync + 'static {
    /// Returns the row with this key.
    async fn row(&self, key: &[u8]) -> Result<Option<Arc<Row>>, TurnFailure>;

    /// Returns the row with the greatest key in `from..=at`.
    async fn last_row_at_or_before(
        &self,
        from: &[u8],
        at: &[u8],
    ) -> Result<Option<(Bytes, Arc<Row>)>, TurnFailure>;

    /// Returns rows in key order from `from` (inclusive) to `to` (exclusive), at most `limit`.
    async fn rows(&self, from: &[u8], to: &[u8], limit: usize)
    -> Result<Vec<(Bytes, Arc<Row>)>, TurnFailure>;

    /// Returns `true` if the method may change its agent, and `false` if it is read-only or unknown.
    fn may_write(&self, _agent_type: &str, _method: &str) -> bool {
        false
    }

    /// Calls another agent and waits for its response.
    ///
    /// `ordinal` numbers the turn's calls from 0, in the order in which the handler makes them. The call's id
    /// is derived from it. The result is final: repeating the call would return it again.
    async fn call(
        &self,
        ordinal: u32,
        agent: AgentRef,
        method: &str,
        request: Bytes,
    ) -> Result<Bytes, CallError>;

    /// [`TurnView::call`] with a deadline, `until_ms`, in milliseconds since the Unix epoch. If the call
    /// still waits for its turn at that time, it ends with `CALL_CANCELLED`. The default implementation
    /// ignores the deadline.
    async fn call_until(
        &self,
        ordinal: u32,
        agent: AgentRef,
        method: &str,
        request: Bytes,
        _until_ms: u64,
    ) -> Result<Bytes, CallError> {
        self.call(ordinal, agent, method, request).await
    }

    /// Carries out a step, unless an earlier run of the turn has recorded its result.
    ///
    /// Returns `None` for a promise that is open. Any other result is recorded. The default implementation fails.
    async fn step(&self, _step: Step) -> Result<Option<StepResult>, TurnFailure> {
        Err(unsupported())
    }

    /// Runs actions in parallel, except for those whose results an earlier run has recorded. Records each result as soon as
    /// it is known, and returns them in the order of `actions`.
    ///
    /// The actions limit their own time, which does not count towards the handler's. The default implementation fails.
    async fn run_actions(&self, _actions: Vec<TimedAction<'_>>) -> Result<Vec<StepResult>, TurnFailure> {
        Err(unsupported())
    }

    /// Pauses between two attempts of an action. A view for tests may return at once.
    async fn pause_action(&self, pause: Duration) {
        tokio::time::sleep(pause).await;
    }

    /// [`Step::Create`] for a promise whose values [`AgentHost::check_promise`] checks. The inner error says that there is
    /// no room for the promise.
    async fn create_promise(
        &self,
        _number: u16,
        _label: &str,
    ) -> Result<Result<(), AgentError>, TurnFailure> {
        Err(unsupported())
    }

    /// Returns the result of a promise. If it is open, records [`timed_out`](afdg_types::steps::timed_out) as its result.
    async fn close_promise(&self, _number: u16) -> Result<StepResult, TurnFailure> {
        Err(unsupported())
    }

    /// Begins or continues a wait, and records its end. Once that is recorded, always returns the same.
    async fn wait_for_first(&self, _wait: &FirstWait) -> Result<WaitState, TurnFailure> {
        Err(unsupported())
    }

    /// Returns `None` if the view stores no notes.
    #[doc(hidden)] // For region nodes.
    fn workflows(&self) -> Option<&dyn WorkflowView> {
        None
    }

    /// Returns `true` if the turn belongs to a transaction.
    #[doc(hidden)] // For region nodes.
    fn is_in_transaction(&self) -> bool {
        false
    }

    /// Returns the place for the chunks of the agent's actions, or `None` if nobody can watch them.
    #[doc(hidden)] // For region nodes.
    fn outputs(&self) -> Option<AgentOutputs> {
        None
    }

    /// Waits until a named limit allows an attempt. The inner error fails that attempt. The default implementation knows
    /// no limits.
    #[doc(hidden)] // For region nodes.
    async fn acquire_permit(
        &self,
        _wanted: WantedPermit<'_>,
    ) -> Result<Result<Option<Box<dyn Permit>>, AgentError>, TurnFailure> {
        Ok(Ok(None))
    }

    /// Reports whether the handler repeats what it has done before its last wait, so that its log lines are dropped.
    fn set_replaying(&self, _is_replaying: bool) {}

    /// Reports that the turn is about to fail, and that another attempt with the same code would fail too.
    fn report_hopeless(&self) {}

    /// Reports that the host runs the handler again from its beginning, because it has lost the process that ran it. Calls
    /// and steps then get their recorded results.
    fn report_restart(&self) {}

    /// Reports that the handler begins or ends a wait for the host's capacity. That time counts as the node's load, and not
    /// towards the handler's time limit.
    fn set_queued(&self, _is_queued: bool) {}
}

/// Returns [`TurnView::workflows`], or the failure of a turn that needs it in a view without one.
pub(crate) fn workflows_of(view: &dyn TurnView) -> Result<&dyn WorkflowView, TurnFailure> {
    view.workflows().ok_or_else(unsupported)
}

fn unsupported() -> TurnFailure {
    TurnFailure::Step("this view supports neither actions nor promises".to_owned())
}

/// A use of a promise without a label. Promises are numbered from 0 for each message.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    /// Creates a promise. The result is `None`, or an error if there is no room for the promise.
    Create(u16),
    /// Waits until a promise has its result, and holds the agent meanwhile.
    Wait(PromiseWait),
    /// Checks the promise for which the message was suspended.
    Check(u16),
}

/// A wait for a promise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PromiseWait {
    /// The promise's number.
    pub promise: u16,
    /// Timeout in milliseconds. If the wait is repeated, the first deadline remains.
    pub timeout_ms: u64,
}

/// The end of a turn whose handler releases the agent while it waits for a promise.
#[derive(Clone, Debug)]
pub struct Suspension {
    /// The message gets its next turn when this wait ends.
    pub wait: PromiseWait,
    /// The ordinal of the handler's next call or send.
    pub next_ordinal: u32,
    /// The request of the next turn, whose method is [`Resumed`](afdg_types::steps::Resumed).
    pub journal: Bytes,
}

/// The reply and the effects of a turn.
#[derive(Clone, Debug)]
pub struct TurnOutput {
    /// The response message or the handler's refusal. A turn that refuses has no other effects.
    pub reply: Result<Bytes, AgentError>,
    /// Changes to the agent's rows.
    pub writes: Vec<RowWrite>,
    /// Messages to send once the turn is committed, in this order.
    pub sends: Vec<TurnSend>,
    /// Schedules of the agent to set or cancel, in this order.
    pub schedules: Vec<TurnSchedule>,
    /// Records to publish, in this order.
    pub records: Vec<TurnRecord>,
    /// Present if the handler has not ended. The effects are committed, and the reply is ignored.
    pub suspension: Option<Box<Suspension>>,
}

/// A change to one of the agent's schedules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TurnSchedule {
    /// Sets a schedule. Replaces an earlier one with the same name.
    Set {
        /// Unique among the agent's schedules.
        name: String,
        /// The due times.
        when: When,
        /// The treatment of missed due times.
        missed: Missed,
        /// Receiver of the messages.
        agent: AgentRef,
        /// The name of the method.
        method: String,
        /// The encoded request.
        request: Bytes,
    },
    /// Cancels a schedule, if it exists.
    Cancel {
        /// The schedule's name.
        name: String,
    },
    /// Cancels all schedules of the agent.
    CancelAll,
}

impl TurnSchedule {
    /// Returns the size that counts towards [`TurnBounds::effect_bytes_max`].
    pub fn bytes(&self) -> usize {
        const OVERHEAD: usize = limits::SCHEDULE_CRON_BYTES_MAX + limits::SCHEDULE_ZONE_BYTES_MAX + 64;
        OVERHEAD
            + match self {
                Self::Set { name, agent, method, request, .. } => {
                    name.len() + agent.as_str().len() + method.len() + request.len()
                }
                Self::Cancel { name } => name.len(),
                Self::CancelAll => 0,
            }
    }
}

/// A message whose sender does not wait for the response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TurnSend {
    /// Position among the turn's calls and sends. The message's id is derived from it.
    pub ordinal: u32,
    /// The receiver.
    pub agent: AgentRef,
    /// The name of the method.
    pub method: String,
    /// The encoded request.
    pub request: Bytes,
    /// Delay before delivery in milliseconds, counted from the turn's time.
    pub delay_ms: u64,
}

impl TurnSend {
    /// Returns the size that counts towards [`TurnBounds::effect_bytes_max`]: the names, the request and
    /// a fixed overhead.
    pub fn bytes(&self) -> usize {
        const OVERHEAD: usize = 64;
        OVERHEAD + self.agent.as_str().len() + self.method.len() + self.request.len()
    }
}

/// A record for a topic. Its key is the agent's key, unless [`TurnRecord::keyed`] has created it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TurnRecord {
    /// Position among the turn's calls and sends, because a record for another region travels as a send.
    pub ordinal: u32,
    /// The topic's name.
    pub topic: String,
    /// Full name of the value's protobuf message. Empty for other values.
    pub message: String,
    /// The encoded value.
    pub value: Bytes,
}

/// A change to an agent's rows.
#[derive(Clone, Debug, PartialEq)]
pub enum RowWrite {
    /// Stores a row under a key.
    Put(Bytes, Arc<Row>),
    /// Deletes the row with this key.
    Delete(Bytes),
    /// Deletes all rows whose keys start with `prefix`, in the background. The prefix must not be used again,
    /// as long as the row `head` exists. If that row is given and has not changed meanwhile, it is deleted last.
    DropPrefix {
        /// The common start of the keys.
        prefix: Bytes,
        /// The key of the entity's head row.
        head: Option<Bytes>,
    },
}

impl RowWrite {
    /// Returns the size of the key and the encoded row.
    #[doc(hidden)] // For region nodes.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Put(key, row) => key.len() + row.encoded_bytes(),
            Self::Delete(key) | Self::DropPrefix { prefix: key, .. } => key.len(),
        }
    }
}

/// Why a turn ended without a reply of its handler.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "each variant's message describes it")]
pub enum TurnFailure {
    #[error("the agent's rows can't be read: {0}")]
    Storage(String),
    #[error("the host knows no agent type '{0}'")]
    UnknownType(String),
    #[error("the type has no method '{0}'")]
    UnknownMethod(String),
    #[error("the request is no {message}: {error}")]
    RequestMalformed { message: String, error: String },
    #[error("{0}")]
    TooLarge(String),
    #[error("the read-only method {0} tried to change the agent")]
    ReadOnly(String),
    #[error(
        "the read-only method {method} called {called}, which may write: let it call read-only methods only, or don't \
         declare it read-only"
    )]
    ReadOnlyCalls { method: String, called: String },
    #[error("{0}")]
    ItemUnreadable(String),
    #[error("{0}")]
    ItemUnwritable(String),
    #[error("the response of {method} can't be read: {error}")]
    ResponseMalformed { method: String, error: String },
    #[error("the handler panicked: {0}")]
    Panicked(String),
    /// The handler has broken a rule for actions or promises.
    #[error("{0}")]
    Step(String),
    #[error("the turn was abandoned, because another node now leads the region")]
    Abandoned,
}

/// The error that the caller of the failed turn gets.
impl From<&TurnFailure> for GridError {
    fn from(failure: &TurnFailure) -> Self {
        let reason = match failure {
            // There is no specific reason for a write in a read-only method, which is a
            // defect of the handler.
            TurnFailure::Storage(_)
            | TurnFailure::ReadOnly(_)
            | TurnFailure::Step(_)
            | TurnFailure::ReadOnlyCalls { .. }
            | TurnFailure::ResponseMalformed { .. } => Reason::Internal,
            TurnFailure::ItemUnreadable(_) => Reason::ItemUnreadable,
            TurnFailure::ItemUnwritable(_) => Reason::ItemUnwritable,
            TurnFailure::UnknownType(_) => Reason::UnknownType,
            TurnFailure::UnknownMethod(_) => Reason::UnknownMethod,
            TurnFailure::RequestMalformed { .. } => Reason::RequestMalformed,
            TurnFailure::TooLarge(_) => Reason::TurnTooLarge,
            TurnFailure::Panicked(_) => Reason::HandlerPanicked,
            TurnFailure::Abandoned => Reason::NotLeader,
        };
        GridError::new(reason, failure.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::SendRetry;

    #[test]
    fn pauses_double_between_their_bounds() {
        let pauses = |retry: SendRetry| (1..=13).map(|failures| retry.pause_ms(failures)).collect::<Vec<_>>();
        let doubling = [50, 100, 200, 400, 800, 1_600, 3_200, 6_400, 12_800, 25_600, 51_200, 60_000, 60_000];
        assert_eq!(pauses(SendRetry::new(0, 0, 0)), doubling);
        assert_eq!(SendRetry::default().pause_ms(u32::MAX), 60_000);
        assert_eq!(SendRetry::new(3, 1_000, 1_500).pause_ms(2), 1_500);
        assert_eq!(
            SendRetry::new(3, 90_000, 0).pause_ms(1),
            90_000,
            "the longest is no shorter than the first"
        );
    }
}
