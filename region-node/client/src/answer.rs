//! The result of forwarding a message to a region node.

use afdg_proto::{
    pb::internal::{Outcome, outcome},
    status::{agent_error_from_wire, grid_error_from_wire},
};
use afdg_types::{AgentError, CallError, GridError, MessageId, NodeId};
use std::fmt;
use tonic::codegen::Bytes;

pub type ForwardResult = Result<Answer, ForwardError>;

/// The node's answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The encoded response message.
    Response(Bytes),
    /// An error of the agent's handler.
    AgentError(AgentError),
    /// An error of the node or of the grid behind it.
    GridError {
        error: GridError,
        /// The region's leader, if the node knows it.
        leader: Option<NodeId>,
    },
    /// One of the other answers, for a message with an idempotency key.
    Keyed {
        /// The id under which the region knows the message.
        id: MessageId,
        answer: Box<Answer>,
    },
}

impl Answer {
    pub(crate) fn into_result(self) -> Result<Bytes, CallError> {
        match self {
            Self::Response(response) => Ok(response),
            Self::AgentError(error) => Err(error.into()),
            Self::GridError { error, .. } => Err(error.into()),
            Self::Keyed { answer, .. } => answer.into_result(),
        }
    }
}

/// Why the node has not answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ForwardError {
    /// The transport has not taken the message. It has had no effect and can be sent to another node.
    NotSent(String),
    /// The transport has taken the message, but no answer has arrived. The outcome is unknown.
    Lost(String),
    /// The message was not sent, because of a limit of this client.
    Refused(GridError),
}

impl fmt::Display for ForwardError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotSent(why) => write!(f, "not sent: {why}"),
            Self::Lost(why) => write!(f, "sent, but no answer came: {why}"),
            Self::Refused(error) => write!(f, "not sent: {error}"),
        }
    }
}

impl std::error::Error for ForwardError {}

/// Converts an outcome from the wire. An outcome without a known result comes from a newer server and counts
/// as lost.
pub fn result_of(outcome: Outcome) -> ForwardResult {
    let result = match outcome.result {
        Some(outcome::Result::Response(response)) => Ok(Answer::Response(response)),
        Some(outcome::Result::AgentError(error)) => Ok(Answer::AgentError(agent_error_from_wire(error))),
        Some(outcome::Result::GridError(error)) => {
            let leader = (error.leader_hint != 0).then_some(NodeId(error.leader_hint));
            Ok(Answer::GridError { error: grid_error_from_wire(error), leader })
        }
        None => Err(ForwardError::Lost("the node's outcome has no result that is known here".to_owned())),
    };
    match MessageId::from_bytes(&outcome.message_id) {
        Ok(id) => result.map(|answer| Answer::Keyed { id, answer: Box::new(answer) }),
        Err(_) => result,
    }
}
