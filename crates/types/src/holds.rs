//! Holds: the pauses and quarantines that keep handlers from running.
//!
//! The catalog stores the holds, and region nodes get them with the routes. Variants are stored by position.

use crate::{AgentRef, GridError, MessageId, NodeId, Reason};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Time after which another node may take over a trial. Longer than Kubernetes waits before it restarts a container.
pub const TRIAL_MS_MAX: u64 = 6 * 60 * 1_000;
/// Retry delay of a call to a paused agent.
const PAUSED_RETRY_MS: u64 = 1_000;

/// All pauses and crashes of a cluster, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holds {
    pub pauses: Vec<Pause>,
    pub crashes: Vec<Crash>,
}

impl Holds {
    /// Returns a pause that applies to the handler of `method` on `agent`.
    pub fn pause_of(&self, agent: &AgentRef, method: &str) -> Option<&Pause> {
        self.pauses.iter().find(|pause| pause.scope.covers(agent, method))
    }

    /// Returns the crash of a request that equals that of `run`, whatever its message id.
    pub fn crash_of(&self, run: &HandlerRun) -> Option<&Crash> {
        self.crashes.iter().find(|crash| crash.run.is_same_request(run))
    }
}

/// A set of handlers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Scope {
    Type(String),
    Method { agent_type: String, method: String },
    Agent(AgentRef),
}

impl Scope {
    pub fn agent_type(&self) -> &str {
        match self {
            Self::Type(agent_type) | Self::Method { agent_type, .. } => agent_type,
            Self::Agent(agent) => agent.agent_type(),
        }
    }

    pub fn covers(&self, agent: &AgentRef, method: &str) -> bool {
        match self {
            Self::Type(agent_type) => agent.agent_type() == agent_type,
            Self::Method { agent_type, method: own } => {
                agent.agent_type() == agent_type
                    && (method == own || crate::http::method_of_route(method) == Some(own))
            }
            Self::Agent(own) => agent == own,
        }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Type(agent_type) => write!(f, "type {agent_type}"),
            Self::Method { agent_type, method } => write!(f, "method {method} of {agent_type}"),
            Self::Agent(agent) => write!(f, "agent {agent}"),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pause {
    pub scope: Scope,
    pub actor: String,
    pub reason: String,
    /// Milliseconds since the Unix epoch.
    pub since_ms: u64,
}

impl Pause {
    /// Returns the error of a call. It omits actor and reason, which only observers of the cluster may know.
    pub fn refusal(&self) -> GridError {
        let text = format!("{} is paused: its handlers don't run until an operator resumes it", self.scope);
        GridError::new(Reason::Paused, text).retry_after_ms(PAUSED_RETRY_MS)
    }
}

/// The message for which a handler runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandlerRun {
    pub agent: AgentRef,
    pub method: String,
    pub message_id: MessageId,
    /// Digest of agent, method and request.
    pub digest: u128,
}

impl HandlerRun {
    pub fn is_same_request(&self, other: &Self) -> bool {
        self.digest == other.digest && self.agent == other.agent
    }
}

/// A request whose handler was running when the process of a region node ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Crash {
    pub run: HandlerRun,
    /// Name of the node.
    pub node: String,
    pub cause: Cause,
    pub verdict: Verdict,
    /// Time of the verdict, in milliseconds since the Unix epoch.
    pub at_ms: u64,
}

impl Crash {
    /// Returns the error of every message with this request.
    pub fn refusal(&self) -> GridError {
        let HandlerRun { agent, method, message_id, .. } = &self.run;
        let text = format!(
            "{method} of {agent} has crashed a region node with this request ({}, message {message_id}). The request is \
             quarantined: fix the handler, then run 'afdg agent resume --forget-crashes'",
            self.cause
        );
        GridError::new(Reason::HandlerCrashed, text)
    }
}

/// Whether a request has caused the crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// Unknown. The handler may only run again in a trial.
    Suspect,
    /// The handler runs on this node, apart from other suspects.
    OnTrial(NodeId),
    /// The request has caused the crash, and its handler does not run again.
    Quarantined,
}

/// The cause of a region node's crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// The process got no signal that it could handle.
    Killed,
    StackOverflow,
    /// `abort`, which Rust also calls if it can't allocate a huge value, or after a panic that can't unwind.
    Abort,
    /// An abort while the process could get no more memory.
    OutOfMemory,
    /// An invalid memory access or instruction.
    Fault,
}

impl Cause {
    pub const ALL: [Self; 5] =
        [Self::Killed, Self::StackOverflow, Self::Abort, Self::OutOfMemory, Self::Fault];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Killed => "killed, probably for lack of memory",
            Self::StackOverflow => "stack overflow",
            Self::Abort => "abort or failed allocation",
            Self::OutOfMemory => "out of memory",
            Self::Fault => "invalid memory access or instruction",
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A region node's report of a crash or a trial. Trials name the request by its digest.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CrashEvent {
    /// These handlers have ended the node's process.
    Caused(Cause, Vec<HandlerRun>),
    /// These handlers were running when the node's process ended.
    Witnessed(Cause, Vec<HandlerRun>),
    TrialWanted(u128),
    /// The handler has ended without a crash.
    TrialPassed(u128),
    /// The handler was stopped before its end, for example by a change of leaders.
    TrialStopped(u128),
}
