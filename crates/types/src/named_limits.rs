//! Named limits: how many attempts of actions may run at once and per second, in the whole cluster.
//!
//! Each limit is an agent of [`LIMIT_TYPE`]. These are its messages. Servers of different versions exchange them, so add new
//! variants at the end, and change no others.

use crate::{
    AgentRef, GridError, MessageId, Reason, encoding, limits::ACTION_RESOURCE_NAME_BYTES_MAX, tagged_agents,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// The agent type of named limits.
pub const LIMIT_TYPE: &str = "afdg.internal.v1.Limit";
/// The method whose request is a [`Change`].
pub const CHANGE_METHOD: &str = "Change";
/// The read-only method whose request is a [`Query`].
pub const QUERY_METHOD: &str = "Query";
/// Maximum number of running actions, and of waiting ones, in a [`Report`] or a [`Description`].
pub const LISTED_MAX: usize = 16;
const VERSION: u8 = 1;

/// The maximum numbers of attempts, where 0 means no maximum. The field names are stored, so don't rename them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    pub at_once: u32,
    pub per_second: u32,
    pub per_minute: u32,
}

/// A request that takes a turn.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Change {
    /// Creates the limit, or changes the given settings. Returns the new [`Settings`].
    Set { at_once: Option<u32>, per_second: Option<u32>, per_minute: Option<u32> },
    /// Returns `()`.
    Delete,
    /// Returns an optional [`Granted`], which is absent if the limit is not set.
    Report { session: u64, report: Report },
}

/// A request that changes nothing.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Query {
    /// Returns [`Granted::due_in_ms`] of the session.
    Due { session: u64 },
    /// Returns an optional [`Description`].
    Describe,
}

/// The actions of one node. Each report replaces the previous one of its *session*, so a lost one does no harm. The field
/// names are stored, so don't rename them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// Grows with each report.
    pub sequence: u64,
    pub running: Actions,
    pub waiting: Actions,
}

/// A number of actions, and the oldest ones in their order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Actions {
    pub count: u32,
    pub first: Vec<LimitedAction>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitedAction {
    pub arrival: Arrival,
    pub agent: AgentRef,
    pub message_id: MessageId,
    pub name: String,
}

/// When an action has begun to wait or to run. Limits serve the earliest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Arrival {
    /// Milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// Orders the arrivals of one node within a millisecond.
    pub number: u64,
}

/// The answer to a [`Report`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Granted {
    /// This many of the session's waiting actions may begin now.
    pub permits: u32,
    /// The time until the next one may. `None` if that depends on a change of the limit's agent.
    pub due_in_ms: Option<u64>,
}

/// A limit with the actions of all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Description {
    pub settings: Settings,
    pub running: Actions,
    pub waiting: Actions,
}

/// Fails unless the text can be the name of a limit.
pub fn check_name(name: &str) -> Result<(), GridError> {
    let is_tidy = name.trim() == name && !name.chars().any(char::is_control);
    if is_tidy && (1..=ACTION_RESOURCE_NAME_BYTES_MAX).contains(&name.len()) {
        return Ok(());
    }
    let shown: String = name.chars().take(ACTION_RESOURCE_NAME_BYTES_MAX).collect();
    let text = format!(
        "the name of a limit needs 1 to {ACTION_RESOURCE_NAME_BYTES_MAX} bytes, without control characters and without \
         spaces at its ends; got {shown:?}"
    );
    Err(GridError::new(Reason::InvalidRequest, text).with("field", "name"))
}

/// Returns the agent of the limit with this name.
pub fn agent_of(name: &str) -> Result<AgentRef, GridError> {
    check_name(name)?;
    tagged_agents::agent_of(LIMIT_TYPE, name).map_err(|error| GridError::malformed("name", error))
}

pub fn encode(message: &impl Serialize) -> Result<Bytes, GridError> {
    encoding::encode(VERSION, message).map_err(|error| GridError::new(Reason::Internal, error.to_string()))
}

pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, GridError> {
    let decoded = encoding::decode(VERSION, "a message of a named limit", bytes);
    decoded.map_err(|error| GridError::new(Reason::Internal, error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_and_messages_never_change() {
        assert_eq!(agent_of("openai/acme").unwrap().as_str(), "afdg.internal.v1.Limit/{25}openai/acme");
        let action = LimitedAction {
            arrival: Arrival { at_ms: 3, number: 4 },
            agent: "t.T/a".parse().unwrap(),
            message_id: MessageId::from_router(0, 0),
            name: "pay".to_owned(),
        };
        let waiting = Actions { count: 9, first: vec![action] };
        let report = Report { sequence: 2, running: Actions::default(), waiting };
        let encoded = [
            encode(&Change::Set { at_once: Some(5), per_second: None, per_minute: Some(0) }),
            encode(&Change::Delete),
            encode(&Change::Report { session: 7, report }),
            encode(&Query::Due { session: 7 }),
            encode(&Query::Describe),
            encode(&Some(Granted { permits: 2, due_in_ms: Some(8) })),
        ];
        let hex = encoded.map(|bytes| format!("{:x}", bytes.unwrap())).join(" ");
        assert_eq!(
            hex,
            "01000105000100 0101 0102070200000901030405742e542f610000000000007000800000000000000003706179 010007 0101 0101020108"
        );
    }

    #[test]
    fn a_name_has_no_invisible_characters_that_would_make_it_another_limit() {
        for name in ["", " a", "a\r", "a\nb", &"x".repeat(ACTION_RESOURCE_NAME_BYTES_MAX + 1)] {
            assert!(agent_of(name).is_err(), "{name:?}");
        }
        for name in ["a", "a b/{c}", "}", "東京"] {
            assert_eq!(tagged_agents::name_of(LIMIT_TYPE, agent_of(name).unwrap().as_str()), Some(name));
        }
    }
}
