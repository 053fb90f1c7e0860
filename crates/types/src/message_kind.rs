//! The kinds of messages, which regions handle in different ways.

use crate::{
    AgentRef, DELETE_METHOD, EXPIRE_METHOD,
    import::IMPORT_METHOD,
    steps::COMPLETE_METHOD,
    subscriptions::RECORD_METHOD,
    topics::{APPEND_METHOD, PARTITION_TYPE},
};

/// The kind of a message. The method's name is sent and stored, and the kind is parsed from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageKind {
    /// A turn of a method that the agent's type declares.
    Handler,
    /// A batch of records for a partition: [`APPEND_METHOD`].
    Append,
    /// The result of a promise, which needs no turn: [`COMPLETE_METHOD`].
    Complete,
    /// An operator's data for the agent: [`IMPORT_METHOD`].
    Import,
    /// An operator's deletion of the agent: [`DELETE_METHOD`].
    Delete,
    /// A record that its reader could not decode: [`RECORD_METHOD`].
    Record,
    /// The deletion of an agent that has not changed for a long time: [`EXPIRE_METHOD`].
    Expire,
}

impl MessageKind {
    /// Returns the kind of a message to `agent`.
    pub fn of(agent: &AgentRef, method: &str) -> Self {
        match Self::of_built_in(method) {
            Some(kind) => kind,
            None if method == APPEND_METHOD && agent.agent_type() == PARTITION_TYPE => Self::Append,
            None => Self::Handler,
        }
    }

    fn of_built_in(method: &str) -> Option<Self> {
        match method {
            COMPLETE_METHOD => Some(Self::Complete),
            IMPORT_METHOD => Some(Self::Import),
            DELETE_METHOD => Some(Self::Delete),
            RECORD_METHOD => Some(Self::Record),
            EXPIRE_METHOD => Some(Self::Expire),
            _ => None,
        }
    }
}

/// Returns `true` for the methods that every agent has. Clients and handlers can't name them.
pub fn is_built_in(method: &str) -> bool {
    MessageKind::of_built_in(method).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The names are stored in inboxes and sent between servers, so they must never change.
    #[test]
    fn stored_names_keep_their_kinds_and_only_partitions_append() {
        for (agent_type, method, kind, has_every_agent) in [
            ("t.List", "$complete", MessageKind::Complete, true),
            ("t.List", "$import", MessageKind::Import, true),
            ("t.List", "$delete", MessageKind::Delete, true),
            ("t.List", "$record", MessageKind::Record, true),
            ("t.List", "$expire", MessageKind::Expire, true),
            ("t.List", "Append", MessageKind::Handler, false),
            ("t.List", "Delete", MessageKind::Handler, false),
            ("afdg.internal.v1.Partition", "Append", MessageKind::Append, false),
            ("afdg.internal.v1.Partition", "$delete", MessageKind::Delete, true),
            ("afdg.internal.v1.Partition", "Add", MessageKind::Handler, false),
        ] {
            let agent = AgentRef::new(agent_type, "a").unwrap();
            assert_eq!(MessageKind::of(&agent, method), kind, "{agent_type}/{method}");
            assert_eq!(is_built_in(method), has_every_agent, "{method}");
        }
    }
}
