//! The address of an agent.

use crate::{
    Slot,
    limits::{AGENT_KEY_BYTES_MAX, AGENT_TYPE_BYTES_MAX},
};
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{self, Visitor},
};
use std::{fmt, str::FromStr, sync::Arc};

/// The address of an agent: the full protobuf name of its type and its key, written `bank.v1.Account/alice`.
///
/// Everything after the first `/` is the key. Cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AgentRef {
    text: Arc<str>,
    type_bytes: u16,
    /// See [`Slot::of`]. A message needs it many times.
    pub(crate) slot: Slot,
}

impl AgentRef {
    /// Creates an address. Fails if the type's name or the key is invalid.
    pub fn new(agent_type: &str, key: &str) -> Result<Self, AgentRefError> {
        check_type(agent_type)?;
        check_key(key)?;
        let mut text = String::with_capacity(agent_type.len() + 1 + key.len());
        text.extend([agent_type, "/", key]);
        Ok(Self::of_valid(&text, agent_type.len()))
    }

    fn of_valid(text: &str, type_bytes: usize) -> Self {
        Self { text: text.into(), type_bytes: type_bytes as u16, slot: Slot::of_address(text, type_bytes) }
    }

    /// Returns a value that sorts before all agents, for the start of a range. It is not an agent.
    pub fn before_all() -> Self {
        Self::of_valid("/", 0)
    }

    /// Returns the type, `bank.v1.Account`.
    #[inline]
    pub fn agent_type(&self) -> &str {
        &self.text[..usize::from(self.type_bytes)]
    }

    /// Returns the key, `alice`.
    pub fn key(&self) -> &str {
        &self.text[usize::from(self.type_bytes) + 1..]
    }

    /// Returns the whole address.
    pub fn as_str(&self) -> &str {
        &self.text
    }
}

fn check_type(agent_type: &str) -> Result<(), AgentRefError> {
    if agent_type.is_empty() || agent_type.len() > AGENT_TYPE_BYTES_MAX {
        return Err(AgentRefError::TypeLength { bytes: agent_type.len() });
    }
    // Each part between dots begins with a letter or `_`.
    let mut is_first = true;
    let fits = |byte: u8| {
        let was_first = std::mem::replace(&mut is_first, byte == b'.');
        byte.is_ascii_alphabetic() || byte == b'_' || (!was_first && (byte.is_ascii_digit() || byte == b'.'))
    };
    if !agent_type.bytes().all(fits) || is_first {
        return Err(AgentRefError::TypeText { text: agent_type.escape_debug().to_string() });
    }
    Ok(())
}

fn check_key(key: &str) -> Result<(), AgentRefError> {
    if key.is_empty() {
        return Err(AgentRefError::KeyMissing);
    }
    if key.len() > AGENT_KEY_BYTES_MAX {
        return Err(AgentRefError::KeyLength { bytes: key.len() });
    }
    if let Some(control) = key.chars().find(|c| c.is_control()) {
        return Err(AgentRefError::KeyControl { code: u32::from(control) });
    }
    Ok(())
}

/// The error for a text that is not a valid agent address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AgentRefError {
    #[error("an agent is written TYPE/KEY, as in bank.v1.Account/alice; '{text}' has no '/'")]
    NoSlash { text: String },
    #[error("an agent type has 1 to {AGENT_TYPE_BYTES_MAX} bytes; this one has {bytes}")]
    TypeLength { bytes: usize },
    #[error("an agent type is a protobuf service's full name such as bank.v1.Account; got '{text}'")]
    TypeText { text: String },
    #[error("the agent's key is empty")]
    KeyMissing,
    #[error("an agent's key has at most {AGENT_KEY_BYTES_MAX} bytes; this one has {bytes}")]
    KeyLength { bytes: usize },
    #[error("an agent's key holds no control characters; this one holds U+{code:04X}")]
    KeyControl { code: u32 },
}

impl FromStr for AgentRef {
    type Err = AgentRefError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split_once('/') {
            Some((agent_type, key)) => {
                check_type(agent_type)?;
                check_key(key)?;
                Ok(Self::of_valid(text, agent_type.len()))
            }
            None => Err(AgentRefError::NoSlash {
                text: text.chars().take(80).collect::<String>().escape_debug().to_string(),
            }),
        }
    }
}

/// Written as a string.
impl Serialize for AgentRef {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.text)
    }
}

impl<'de> Deserialize<'de> for AgentRef {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Text;

        impl Visitor<'_> for Text {
            type Value = AgentRef;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an agent, TYPE/KEY")
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<AgentRef, E> {
                text.parse().map_err(E::custom)
            }
        }

        deserializer.deserialize_str(Text)
    }
}

impl fmt::Display for AgentRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Debug for AgentRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_reads_back_as_written() {
        for text in ["bank.v1.Account/alice", "a.B/x/y/z", "a.B/ü {1}"] {
            assert_eq!(text.parse::<AgentRef>().unwrap().to_string(), text);
        }
        let agent: AgentRef = "a.B/x/y".parse().unwrap();
        assert_eq!((agent.agent_type(), agent.key()), ("a.B", "x/y"));
    }

    #[test]
    fn bad_addresses_are_refused() {
        for text in ["", "a.B", "/k", "a.B/", "a b/k", "a..B/k", "1a/k", "a.B/x\ny", "a.B/\0"] {
            assert!(text.parse::<AgentRef>().is_err(), "{text:?} was taken");
        }
        for agent_type in [".", ".a", "a.", "a.1b", "a-b", "ä", "a/b"] {
            assert!(AgentRef::new(agent_type, "k").is_err(), "{agent_type:?} was taken");
        }
        assert!(AgentRef::new("_a1._.B_2", "k").is_ok());
        assert!(AgentRef::new("a.B", &"k".repeat(AGENT_KEY_BYTES_MAX)).is_ok());
        assert!(AgentRef::new("a.B", &"k".repeat(AGENT_KEY_BYTES_MAX + 1)).is_err());
        assert!(AgentRef::new(&"a".repeat(AGENT_TYPE_BYTES_MAX + 1), "k").is_err());
    }
}
