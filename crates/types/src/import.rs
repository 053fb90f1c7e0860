//! The message by which an operator writes data into an agent.

use crate::{
    AgentRef, Missed, When,
    encoding::{self, DecodeError, EncodeError},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Name of the method that every agent has for an [`Import`]. No `.proto` can declare it.
pub const IMPORT_METHOD: &str = "$import";

const VERSION: u8 = 1;

/// Data that one turn adds to an agent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Import {
    pub mode: ImportMode,
    /// Keys of entities, each with the items to append. Items are encoded as MessagePack.
    pub entities: Vec<(String, Vec<Bytes>)>,
    pub schedules: Vec<ImportedSchedule>,
}

/// Selects how an import treats the agent's existing data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ImportMode {
    /// The import is refused if the agent has entities.
    Create,
    /// The agent is deleted first.
    Replace,
    /// The data remains. For agents that don't fit into one message.
    Append,
    /// Nothing is written. The import is refused if the agent's type can't read its items.
    Check,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ImportedSchedule {
    pub name: String,
    pub when: When,
    pub missed: Missed,
    pub to: AgentRef,
    pub method: String,
    pub request: Bytes,
}

impl Import {
    pub fn encode(&self) -> Result<Bytes, EncodeError> {
        encoding::encode(VERSION, self)
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        encoding::decode(VERSION, "an import", bytes)
    }
}
