//! Errors of messages to agents.

use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt};

/// The error of a call, returned by the agent's handler or by the grid.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum CallError {
    #[error("{0}")]
    Agent(AgentError),
    #[error("{0}")]
    Grid(GridError),
}

impl CallError {
    /// Returns the machine-readable reason, such as `OVERLOADED`.
    pub fn reason(&self) -> &str {
        match self {
            Self::Agent(error) => &error.reason,
            Self::Grid(error) => error.reason.as_str(),
        }
    }

    /// Returns the reason as a label of metrics. All errors of handlers are `AGENT`, since their number is unbounded.
    pub fn label(&self) -> &'static str {
        match self {
            Self::Agent(_) => "AGENT",
            Self::Grid(error) => error.reason.as_str(),
        }
    }
}

impl From<AgentError> for CallError {
    fn from(error: AgentError) -> Self {
        Self::Agent(error)
    }
}

impl From<GridError> for CallError {
    fn from(error: GridError) -> Self {
        Self::Grid(error)
    }
}

/// An error returned by an agent's handler. The turn changes nothing.
///
/// The error of a call is recorded like a response: repeating the call under the same message id returns the
/// same error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{code}: {message}")]
pub struct AgentError {
    /// The gRPC status code that clients get.
    pub code: Code,
    /// Machine-readable reason in UPPER_SNAKE_CASE, such as `BALANCE_SHORT`.
    pub reason: String,
    /// Human-readable description.
    pub message: String,
    /// Machine-readable details: see [`AgentError::with`].
    pub metadata: BTreeMap<String, String>,
}

impl AgentError {
    /// Returns an error with any code.
    pub fn new(code: Code, reason: impl Into<String>, message: impl Into<String>) -> Self {
        Self { code, reason: reason.into(), message: message.into(), metadata: BTreeMap::new() }
    }

    /// Returns an error with the code `FAILED_PRECONDITION`: the agent's state does not allow the request.
    pub fn refused(reason: impl Into<String>, message: impl Into<String>) -> Self {
        Self::new(Code::FailedPrecondition, reason, message)
    }

    /// Returns an error with the code `INVALID_ARGUMENT`: the request is invalid in any state.
    pub fn invalid(reason: impl Into<String>, message: impl Into<String>) -> Self {
        Self::new(Code::InvalidArgument, reason, message)
    }

    /// Adds a machine-readable detail, such as `("balance_cents", "250")`.
    pub fn with(mut self, key: impl Into<String>, value: impl fmt::Display) -> Self {
        self.metadata.insert(key.into(), value.to_string());
        self
    }

    /// Makes the refusal final. A send that is refused with it is neither retried nor kept as a dead letter, and an action
    /// that fails with it gets no further attempt.
    pub fn into_final(self) -> Self {
        self.with(FINAL_REFUSAL, true)
    }

    /// Returns `true` after [`AgentError::into_final`].
    pub fn is_final(&self) -> bool {
        self.metadata.get(FINAL_REFUSAL).is_some_and(|value| value == "true")
    }
}

/// Metadata key of an [`AgentError`], with the value `true`: see [`AgentError::into_final`].
pub const FINAL_REFUSAL: &str = "final_refusal";

/// Metadata key of an [`Overloaded`](Reason::Overloaded) error: the number of messages per second that the
/// region admits of the agent type.
pub const PER_SECOND: &str = "per_second";

/// Metadata key of an error, with the value `true`: the turn may have changed other agents before it refused or
/// failed. Those changes remain.
pub const CHANGED_OTHERS: &str = "changed_others";

/// An error of the grid itself: the message was not processed, or its outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct GridError {
    /// Machine-readable reason.
    pub reason: Reason,
    /// Human-readable description: what was wrong, where, and what to do.
    pub message: String,
    /// Machine-readable details.
    pub metadata: BTreeMap<String, String>,
    /// The time to wait before a retry, if the grid knows it.
    pub retry_after_ms: Option<u64>,
}

impl GridError {
    /// Returns an error without details.
    pub fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self { reason, message: message.into(), metadata: BTreeMap::new(), retry_after_ms: None }
    }

    /// Returns the error for a request whose field `field` is invalid.
    pub fn malformed(field: impl fmt::Display, why: impl fmt::Display) -> Self {
        Self::new(Reason::RequestMalformed, why.to_string()).with("field", field)
    }

    /// Adds a machine-readable detail.
    pub fn with(mut self, key: impl Into<String>, value: impl fmt::Display) -> Self {
        self.metadata.insert(key.into(), value.to_string());
        self
    }

    /// Sets the time to wait before a retry.
    pub fn retry_after_ms(mut self, delay: u64) -> Self {
        self.retry_after_ms = Some(delay);
        self
    }

    /// Returns whether repeating the message can help.
    pub fn retry(&self) -> Retry {
        self.reason.retry()
    }
}

/// Whether repeating a message can help.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retry {
    /// The same message fails the same way.
    Never,
    /// Nothing took effect. The same message may succeed later.
    Same,
    /// Nothing took effect here. The message may succeed at another replica or with a newer routing table.
    Elsewhere,
    /// The message may have taken effect. Repeating it with the same id is safe and returns the outcome.
    Unknown,
}

macro_rules! reasons {
    ($($(#[$doc:meta])* $name:ident = $text:literal, $code:ident, $retry:ident;)*) => {
        /// The machine-readable reason of a [`GridError`]. On the wire it is the `ErrorInfo.reason` of the
        /// domain `afdg`. A text is never reused with another meaning.
        ///
        /// Stored replies refer to a reason by its position in this list, so the list is append-only: add new
        /// reasons at the end, and never move or remove one.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum Reason {
            $($(#[$doc])* $name,)*
        }

        impl Reason {
            /// All reasons.
            pub const ALL: &'static [Reason] = &[$(Reason::$name),*];

            /// Returns the text on the wire, such as `OVERLOADED`.
            pub fn as_str(self) -> &'static str {
                match self { $(Reason::$name => $text,)* }
            }

            /// Returns the gRPC status code.
            pub fn code(self) -> Code {
                match self { $(Reason::$name => Code::$code,)* }
            }

            /// Returns whether repeating the message can help.
            pub fn retry(self) -> Retry {
                match self { $(Reason::$name => Retry::$retry,)* }
            }

            /// The inverse of [`Reason::as_str`].
            pub fn from_text(text: &str) -> Option<Reason> {
                match text { $($text => Some(Reason::$name),)* _ => None }
            }
        }
    };
}

reasons! {
    /// The grid, or the program of the region's leader, has no agent type with this name.
    UnknownType = "UNKNOWN_TYPE", NotFound, Never;
    /// The type has no such method, in the grid or in the program of the region's leader.
    UnknownMethod = "UNKNOWN_METHOD", Unimplemented, Never;
    /// The request contains no agent key.
    KeyMissing = "KEY_MISSING", InvalidArgument, Never;
    /// The key is too long or contains invalid characters.
    KeyMalformed = "KEY_MALFORMED", InvalidArgument, Never;
    /// The request can't be decoded as the method's request message, or a header has an invalid value.
    RequestMalformed = "REQUEST_MALFORMED", InvalidArgument, Never;
    /// A request or a response is larger than the limit.
    MessageTooLarge = "MESSAGE_TOO_LARGE", ResourceExhausted, Never;
    /// The handler panicked; the turn's changes are discarded.
    HandlerPanicked = "HANDLER_PANICKED", Internal, Never;
    /// The handler exceeded its time limit; the turn's changes are discarded.
    HandlerTimedOut = "HANDLER_TIMED_OUT", Aborted, Never;
    /// The turn exceeded the limit on written data or on calls; its changes are discarded.
    TurnTooLarge = "TURN_TOO_LARGE", ResourceExhausted, Never;
    /// A limit on the load is reached; this attempt was not admitted. An earlier attempt with the same idempotency
    /// key may still take effect. The error contains a retry delay.
    Overloaded = "OVERLOADED", ResourceExhausted, Same;
    /// The region has no leader at the moment, or no replica can be reached.
    NoLeader = "NO_LEADER", Unavailable, Same;
    /// This replica does not lead the region; another one may.
    NotLeader = "NOT_LEADER", Unavailable, Elsewhere;
    /// The sender's routing table is out of date: the region does not own the slot, or this node has no
    /// replica of the region.
    StaleRoute = "STALE_ROUTE", Unavailable, Elsewhere;
    /// The routing table has not been received yet.
    NotReady = "NOT_READY", Unavailable, Same;
    /// The connection to a server failed before the message was sent.
    Unreachable = "UNREACHABLE", Unavailable, Elsewhere;
    /// The server is stopping and admits no more messages.
    Draining = "DRAINING", Unavailable, Elsewhere;
    /// The message was forwarded, and its outcome is unknown.
    OutcomeUnknown = "OUTCOME_UNKNOWN", Unavailable, Unknown;
    /// The deadline passed before the message took effect.
    DeadlineExceeded = "DEADLINE_EXCEEDED", DeadlineExceeded, Same;
    /// The deadline passed after the message was forwarded; it may still take effect.
    DeadlineOutcomeUnknown = "DEADLINE_OUTCOME_UNKNOWN", DeadlineExceeded, Unknown;
    /// The call would close a cycle of agents that wait for each other.
    CallCycle = "CALL_CYCLE", FailedPrecondition, Never;
    /// The call chain has too many agents.
    CallChainTooLong = "CALL_CHAIN_TOO_LONG", FailedPrecondition, Never;
    /// The message id or idempotency key was already used with another method or request. The error says which of
    /// them differs.
    IdReused = "ID_REUSED", AlreadyExists, Never;
    /// The message id is so old that the grid may have forgotten whether it took effect. Check the agent's data.
    IdExpired = "ID_EXPIRED", FailedPrecondition, Never;
    /// The caller is not a server of this cluster.
    NotAPeer = "NOT_A_PEER", PermissionDenied, Never;
    /// A server belongs to another cluster, or its data to another node.
    WrongCluster = "WRONG_CLUSTER", FailedPrecondition, Never;
    /// The requested object does not exist.
    NotFound = "NOT_FOUND", NotFound, Never;
    /// A request to the administration API is incomplete or has invalid values.
    InvalidRequest = "INVALID_REQUEST", InvalidArgument, Never;
    /// A defect in the grid, or a handler that has broken one of its rules. The message says which.
    Internal = "INTERNAL", Internal, Never;
    /// The clocks of two servers differ by more than the grid allows; nothing took effect here.
    ClocksApart = "CLOCKS_APART", Unavailable, Same;
    /// The receiver does not know the sender's previous message, which has to be sent first.
    OutOfOrder = "OUT_OF_ORDER", Aborted, Never;
    /// The calling handler's timeout has passed, or an operator has ended its turn. The call got no turn and never will.
    CallCancelled = "CALL_CANCELLED", Cancelled, Never;
    /// The inner turn of a re-entrant call would change data that the waiting outer turn has read; it changed
    /// nothing.
    ReentrantConflict = "REENTRANT_CONFLICT", Aborted, Never;
    /// The inner turn of a re-entrant call tried to call another agent, which is not allowed.
    ReentrantCall = "REENTRANT_CALL", FailedPrecondition, Never;
    /// The disk of the region's leader is nearly full; the leader refuses messages that need more space.
    DiskFull = "DISK_FULL", ResourceExhausted, Same;
    /// The message's turn is stuck; its outcome is open.
    TurnStuck = "TURN_STUCK", FailedPrecondition, Unknown;
    /// The agent has a stuck turn; this message got no turn.
    AgentStuck = "AGENT_STUCK", FailedPrecondition, Never;
    /// An operator has ended the message's stuck turn; the effects of its calls and actions remain.
    TurnAbandoned = "TURN_ABANDONED", Aborted, Never;
    /// An administrator has cancelled the message; its changes are discarded.
    MessageCancelled = "MESSAGE_CANCELLED", Cancelled, Never;
    /// The send had no successful turn within the time that its type allows.
    SendExpired = "SEND_EXPIRED", DeadlineExceeded, Never;
    /// The handler can't decode an item of its agent's data as the expected type; the turn's changes are discarded.
    ItemUnreadable = "ITEM_UNREADABLE", DataLoss, Never;
    /// The handler can't encode an item, or has used an invalid entity key; the turn's changes are discarded.
    ItemUnwritable = "ITEM_UNWRITABLE", Internal, Never;
    /// The request's token is invalid or has expired, or the request needs a token and has none.
    NotAuthenticated = "NOT_AUTHENTICATED", Unauthenticated, Never;
    /// No access rule allows this caller's request.
    AccessDenied = "ACCESS_DENIED", PermissionDenied, Never;
    /// The topic or its partition does not exist. A turn that publishes to it changes nothing.
    UnknownTopic = "UNKNOWN_TOPIC", NotFound, Never;
    /// A topic with this name exists.
    TopicExists = "TOPIC_EXISTS", AlreadyExists, Never;
    /// The partition has reached its topic's size limit; nothing was published. A turn that publishes to it changes
    /// nothing.
    TopicFull = "TOPIC_FULL", ResourceExhausted, Never;
    /// The offset is before the partition's first record, or after its end.
    OffsetOutOfRange = "OFFSET_OUT_OF_RANGE", OutOfRange, Never;
    /// The batch does not follow its producer's previous batch; nothing was published.
    SequenceGap = "SEQUENCE_GAP", FailedPrecondition, Never;
    /// The partition has seen a later epoch of this producer; nothing was published.
    ProducerFenced = "PRODUCER_FENCED", FailedPrecondition, Never;
    /// The batch was published before, too long ago for its offset to be known.
    SequenceRepeated = "SEQUENCE_REPEATED", AlreadyExists, Never;
    /// The handler has crashed a region node with this request, and does not run for it again; the turn's changes are discarded.
    HandlerCrashed = "HANDLER_CRASHED", Internal, Never;
    /// The agent, its type or the method is paused; the call got no turn.
    Paused = "PAUSED", Unavailable, Same;
    /// The transaction has not got all of its agents in time, and has changed nothing. The message names the last obstacle.
    TransactionConflict = "TRANSACTION_CONFLICT", Aborted, Never;
    /// The message has taken effect, and does not run again. Its response was erased when its agent was deleted.
    ReplyErased = "REPLY_ERASED", FailedPrecondition, Never;
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A gRPC status code other than OK. The discriminant is the number on the wire.
///
/// Stored errors refer to a code by its position in this list, which is one less than the number on the wire.
/// So the list is append-only: never move or remove a code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Code {
    Cancelled = 1,
    Unknown = 2,
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    NotFound = 5,
    AlreadyExists = 6,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    Aborted = 10,
    OutOfRange = 11,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
    DataLoss = 15,
    Unauthenticated = 16,
}

impl Code {
    /// All codes.
    pub const ALL: [Code; 16] = [
        Code::Cancelled,
        Code::Unknown,
        Code::InvalidArgument,
        Code::DeadlineExceeded,
        Code::NotFound,
        Code::AlreadyExists,
        Code::PermissionDenied,
        Code::ResourceExhausted,
        Code::FailedPrecondition,
        Code::Aborted,
        Code::OutOfRange,
        Code::Unimplemented,
        Code::Internal,
        Code::Unavailable,
        Code::DataLoss,
        Code::Unauthenticated,
    ];

    /// Returns the code with this number on the wire.
    pub fn from_number(number: i32) -> Option<Code> {
        Code::ALL.into_iter().find(|code| *code as i32 == number)
    }
}

impl fmt::Display for Code {
    /// Writes the code as gRPC spells it, such as `FAILED_PRECONDITION`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Code::Cancelled => "CANCELLED",
            Code::Unknown => "UNKNOWN",
            Code::InvalidArgument => "INVALID_ARGUMENT",
            Code::DeadlineExceeded => "DEADLINE_EXCEEDED",
            Code::NotFound => "NOT_FOUND",
            Code::AlreadyExists => "ALREADY_EXISTS",
            Code::PermissionDenied => "PERMISSION_DENIED",
            Code::ResourceExhausted => "RESOURCE_EXHAUSTED",
            Code::FailedPrecondition => "FAILED_PRECONDITION",
            Code::Aborted => "ABORTED",
            Code::OutOfRange => "OUT_OF_RANGE",
            Code::Unimplemented => "UNIMPLEMENTED",
            Code::Internal => "INTERNAL",
            Code::Unavailable => "UNAVAILABLE",
            Code::DataLoss => "DATA_LOSS",
            Code::Unauthenticated => "UNAUTHENTICATED",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_reads_back_from_its_text() {
        for reason in Reason::ALL {
            assert_eq!(Reason::from_text(reason.as_str()), Some(*reason));
        }
        assert_eq!(Reason::from_text("SOMETHING"), None);
    }

    #[test]
    fn every_code_reads_back_from_its_number() {
        for code in Code::ALL {
            assert_eq!(Code::from_number(code as i32), Some(code));
        }
        assert_eq!(Code::from_number(0), None);
        assert_eq!(Code::from_number(17), None);
    }
}
