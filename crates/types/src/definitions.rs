//! The subscriptions and indexes of a cluster. The catalog stores them, and each region keeps a copy in its rows.

use crate::{
    IndexId, SubscriptionId, TopicId,
    encoding::{self, DecodeError, EncodeError},
    indexes::Index,
    subscriptions::Subscription,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Longest id of a backup.
pub const BACKUP_ID_BYTES_MAX: usize = 128;
/// First byte of encoded definitions.
const VERSION: u8 = 1;
/// The same if [`Additions`] follow.
const VERSION_WITH_ADDITIONS: u8 = 2;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definitions {
    /// Increases with every change, also across restores and rebuilds of the catalog. A change uses its revision for the id
    /// or the generation that it assigns, so that neither is ever reused. Revisions follow the time, and have gaps.
    pub revision: u64,
    pub subscriptions: BTreeMap<SubscriptionId, Subscription>,
    pub indexes: BTreeMap<IndexId, Index>,
    #[serde(skip)]
    pub additions: Additions,
}

/// For each subscription and partition, the offset below which records have had their effects before a rebuild.
pub type Replayed = BTreeMap<SubscriptionId, BTreeMap<u32, u64>>;

/// Further state of subscriptions. It has its own row, so that the encoding of earlier commands
/// and rows does not change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Additions {
    pub replayed: Replayed,
    /// The agent types and topic names of subscriptions that were not running when their topic was deleted.
    pub paused: BTreeSet<(String, String)>,
}

impl Definitions {
    /// Returns the subscription of an agent type to a topic.
    pub fn subscription(&self, agent_type: &str, topic: TopicId) -> Option<(SubscriptionId, &Subscription)> {
        self.subscriptions_of(agent_type).find(|(_, subscription)| subscription.topic == topic)
    }

    pub fn subscriptions_of(
        &self,
        agent_type: &str,
    ) -> impl Iterator<Item = (SubscriptionId, &Subscription)> {
        let all = self.subscriptions.iter().map(|(id, subscription)| (*id, subscription));
        all.filter(move |(_, subscription)| subscription.agent_type == agent_type)
    }

    pub fn indexes_of(&self, agent_type: &str) -> impl Iterator<Item = (IndexId, &Index)> {
        let all = self.indexes.iter().map(|(id, index)| (*id, index));
        all.filter(move |(_, index)| index.agent_type == agent_type)
    }

    /// Returns the offset below which a subscription's records are replayed without their sends and publications.
    pub fn replayed_until(&self, id: SubscriptionId, partition: u32) -> u64 {
        self.additions.replayed.get(&id).and_then(|offsets| offsets.get(&partition)).copied().unwrap_or(0)
    }

    /// Returns the bytes for routing tables and backups.
    pub fn encode(&self) -> Result<Bytes, EncodeError> {
        if self.additions == Additions::default() {
            return encoding::encode(VERSION, self);
        }
        encoding::encode(VERSION_WITH_ADDITIONS, &(self, &self.additions))
    }

    /// The inverse of [`Definitions::encode`]. No bytes stand for a cluster that never had any.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let what = "the subscriptions and indexes";
        match bytes.first() {
            None => Ok(Self::default()),
            Some(&VERSION_WITH_ADDITIONS) => {
                let (definitions, additions) = encoding::decode(VERSION_WITH_ADDITIONS, what, bytes)?;
                Ok(Self { additions, ..definitions })
            }
            Some(_) => encoding::decode(VERSION, what, bytes),
        }
    }
}

/// A change of the definitions. Repeating it has no second effect. Variants are stored by position: add new ones at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DefinitionChange {
    /// Creates a running subscription, unless it exists. It joins a rebuild of its type.
    Subscribe {
        agent_type: String,
        topic: TopicId,
        start: BTreeMap<u32, u64>,
    },
    /// Pauses or resumes subscriptions. Refused during a rebuild.
    Pause {
        ids: Vec<SubscriptionId>,
        pause: bool,
    },
    /// Begins a new generation of a paused subscription, whose generation must still be `generation`.
    Seek {
        id: SubscriptionId,
        generation: u64,
        start: BTreeMap<u32, u64>,
    },
    /// Begins one new generation for all subscriptions of the type, at offset 0. `after` is the highest of their generations.
    BeginRebuild {
        agent_type: String,
        after: u64,
    },
    /// Resumes the subscriptions of the rebuild with this generation.
    FinishRebuild {
        agent_type: String,
        generation: u64,
    },
    Unsubscribe {
        id: SubscriptionId,
    },
    /// Creates an index, unless it exists.
    CreateIndex(Index),
    DropIndex {
        id: IndexId,
    },
    /// Replaces the replayed offsets of these subscriptions. Precedes a rebuild or a seek, which leave them as they are.
    SetReplayed(Replayed),
}

impl DefinitionChange {
    pub fn encode(&self) -> Result<Bytes, EncodeError> {
        encoding::encode(VERSION, self)
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        encoding::decode(VERSION, "a change of subscriptions or indexes", bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::subscriptions::SubscriptionMode;

    #[test]
    fn stored_bytes_never_change() {
        let modes = [SubscriptionMode::Running, SubscriptionMode::Paused, SubscriptionMode::Rebuilding];
        for (number, mode) in (0..).zip(modes) {
            let (agent_type, start) = ("A".to_owned(), [(5, 6)].into());
            let index =
                Index { agent_type: agent_type.clone(), entity: "e".into(), fields: vec!["f".into()] };
            let subscription = Subscription { agent_type, topic: TopicId(3), generation: 4, start, mode };
            let definitions = Definitions {
                revision: 9,
                subscriptions: [(SubscriptionId(2), subscription)].into(),
                indexes: [(IndexId(7), index)].into(),
                additions: Additions::default(),
            };
            let stored: [u8; 21] =
                [1, 9, 1, 2, 1, b'A', 3, 4, 1, 5, 6, number, 1, 7, 1, b'A', 1, b'e', 1, 1, b'f'];
            assert_eq!(definitions.encode().unwrap(), stored[..]);
            assert_eq!(Definitions::decode(&stored), Ok(definitions));
            assert!(Definitions::decode(&stored[..20]).is_err());
        }
        assert_eq!(Definitions::decode(&[]), Ok(Definitions::default()));
    }

    #[test]
    fn stored_bytes_with_additions_never_change() {
        let (replayed, paused) =
            ([(SubscriptionId(2), [(3, 4)].into())].into(), [("A".into(), "t".into())].into());
        let definitions =
            Definitions { revision: 9, additions: Additions { replayed, paused }, ..Default::default() };
        let stored = [2, 9, 0, 0, 1, 2, 1, 3, 4, 1, 1, b'A', 1, b't'];
        assert_eq!(definitions.encode().unwrap(), stored[..]);
        assert_eq!(Definitions::decode(&stored), Ok(definitions));
    }
}
