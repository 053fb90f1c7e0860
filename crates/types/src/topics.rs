//! Topics: named logs of records, divided into partitions that the regions store.
//!
//! A partition covers a range of slots, and is stored by the region that owns the first of them. Partitions and consumer
//! groups receive messages as agents of [system types](is_system_type).

use crate::{
    AgentRef, AgentRefError, GridError, Reason, SLOTS, Slot, ids::TopicId, topic_options::TopicOptions,
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::LazyLock,
};

/// Longest name of a topic, as in Kafka.
pub const TOPIC_NAME_BYTES_MAX: usize = 249;
/// Maximum number of topics.
pub const TOPICS_MAX: usize = 1_024;
/// Maximum number of partitions of one topic.
pub const TOPIC_PARTITIONS_MAX: u32 = 1_024;
/// Maximum number of partitions that one region stores, per unit.
pub const REGION_PARTITIONS_MAX: usize = 4_096;
/// Maximum number of consumer groups that one region stores, per unit.
pub const REGION_GROUPS_MAX: usize = 10_000;
/// Largest record: its key, value and headers together.
pub const RECORD_BYTES_MAX: usize = 1024 * 1024;
/// Largest batch as it is stored. Has room for the largest record.
pub const BATCH_BYTES_MAX: usize = RECORD_BYTES_MAX + 16 * 1024;
/// Maximum size of the batches that one read of a region returns.
pub const READ_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Longest wait of one read.
pub const READ_WAIT_MS_MAX: u64 = 60_000;
/// Default of [`TopicLimits::retain_ms`].
pub const RETAIN_MS_DEFAULT: u64 = 7 * 24 * 60 * 60 * 1_000;

/// The header in which a handler's record names the agent's type.
pub const AGENT_TYPE_HEADER: &str = "afdg-agent-type";
/// The header with the full name of the protobuf message in a record's value.
pub const MESSAGE_HEADER: &str = "afdg-message";

/// The agent type of partitions.
pub const PARTITION_TYPE: &str = "afdg.internal.v1.Partition";
/// The only method of [`PARTITION_TYPE`]. The request is a batch, and the response its offset (u64, big-endian).
pub const APPEND_METHOD: &str = "Append";
/// The agent type of consumer groups. The crate `afdg-groups` defines its keys.
pub const GROUP_TYPE: &str = "afdg.internal.v1.Group";

/// Returns `true` for the agent types that every region node hosts. The catalog does not list them, and clients can't call
/// them directly.
pub fn is_system_type(agent_type: &str) -> bool {
    [PARTITION_TYPE, GROUP_TYPE, crate::named_limits::LIMIT_TYPE, crate::apps::LAYER_TYPE]
        .contains(&agent_type)
}

/// The definition of a topic. Its encoding is that of format version 7, so the catalog stores the later fields apart.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topic {
    pub id: TopicId,
    pub name: String,
    /// Number of partitions, 1 to [`TOPIC_PARTITIONS_MAX`]. Never decreases.
    pub partitions: u32,
    pub limits: TopicLimits,
    #[serde(skip)]
    pub options: TopicOptions,
    /// Number of the last partitions that were added after the creation. They cover no slots, so that the records of an
    /// agent stay in one partition.
    #[serde(skip)]
    pub added_partitions: u32,
    /// The properties that Kafka clients have set, as they have written them. They are only reported back.
    #[serde(skip)]
    pub properties: BTreeMap<String, String>,
}

/// Limits for each partition of a topic. `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicLimits {
    /// Records are deleted some time after they have been stored for this long.
    pub retain_ms: Option<u64>,
    /// The oldest records are deleted as long as this many bytes remain.
    pub retain_bytes: Option<u64>,
    /// A partition of this size refuses records with [`Reason::TopicFull`].
    pub bytes_max: Option<u64>,
}

impl Topic {
    /// Returns a topic with the default options.
    pub fn new(id: TopicId, name: String, partitions: u32, limits: TopicLimits) -> Self {
        Self {
            id,
            name,
            partitions,
            limits,
            options: Default::default(),
            added_partitions: 0,
            properties: Default::default(),
        }
    }

    /// Returns the limits that apply. A topic that is only compacted ignores its retention.
    pub fn effective_limits(&self) -> TopicLimits {
        if self.options.cleanup.deletes() {
            return self.limits;
        }
        TopicLimits { retain_ms: None, retain_bytes: None, ..self.limits }
    }

    /// Returns the partition with this index, or the error [`Reason::UnknownTopic`].
    pub fn partition(&self, index: u32) -> Result<PartitionId, GridError> {
        if index >= self.partitions {
            let last = self.partitions.saturating_sub(1);
            let text = format!("the topic '{}' has no partition {index}; it has 0 to {last}", self.name);
            return Err(GridError::new(Reason::UnknownTopic, text));
        }
        Ok(self.partition_at(index))
    }

    /// Returns all partitions in order.
    pub fn all_partitions(&self) -> impl Iterator<Item = PartitionId> {
        (0..self.partitions).map(|index| self.partition_at(index))
    }

    /// Returns the partition that covers `slot`. The ranges are those of [`crate::SlotRange::split_all`].
    pub fn partition_of(&self, slot: Slot) -> PartitionId {
        self.partition_at(((u32::from(slot.0) + 1) * self.first_partitions() - 1) / u32::from(SLOTS))
    }

    fn first_partitions(&self) -> u32 {
        self.partitions - self.added_partitions
    }

    fn partition_at(&self, index: u32) -> PartitionId {
        let slot = if index < self.first_partitions() {
            index * u32::from(SLOTS) / self.first_partitions()
        } else {
            // Reversed bits spread any run of indexes evenly, and don't depend on later additions.
            index.reverse_bits() >> (u32::BITS - SLOTS.ilog2())
        };
        PartitionId { slot: Slot(slot as u16), topic: self.id, index }
    }
}

/// All topics of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Topics {
    pub by_name: BTreeMap<String, Topic>,
    /// The highest id assigned so far. Ids are never reused.
    pub last_id: TopicId,
}

impl Topics {
    /// Returns `true` if each topic has its own assigned id, and a valid number of partitions.
    pub fn is_consistent(&self) -> bool {
        let mut ids = BTreeSet::new();
        self.by_name.iter().all(|(name, topic)| {
            *name == topic.name
                && (1..=self.last_id.0).contains(&topic.id.0)
                && ids.insert(topic.id)
                && (1..=TOPIC_PARTITIONS_MAX).contains(&topic.partitions)
                && topic.added_partitions < topic.partitions
        })
    }

    /// Returns the topic with this name, or the error [`Reason::UnknownTopic`].
    pub fn get(&self, name: &str) -> Result<&Topic, GridError> {
        self.by_name.get(name).ok_or_else(|| {
            let shown =
                name.chars().take(TOPIC_NAME_BYTES_MAX).collect::<String>().escape_debug().to_string();
            let text = format!("there is no topic '{shown}'; create it with `afdg topic create`");
            GridError::new(Reason::UnknownTopic, text)
                .with("resource_type", "topic")
                .with("resource_name", shown)
        })
    }

    /// Returns the topic with this id.
    ///
    /// # Errors
    /// [`Reason::UnknownTopic`] if it was deleted, and [`Reason::NotReady`] if it is newer than this list.
    pub fn with_id(&self, id: TopicId) -> Result<&Topic, GridError> {
        if id > self.last_id {
            return Err(GridError::new(
                Reason::NotReady,
                "the new topic is not known here yet; try again shortly",
            ));
        }
        let topic = self.by_name.values().find(|topic| topic.id == id);
        topic.ok_or_else(topic_deleted)
    }
}

/// Returns the error for a topic that was deleted during a request. Replicas store its text, which must not change.
pub fn topic_deleted() -> GridError {
    GridError::new(Reason::UnknownTopic, "the topic was deleted")
}

/// Returns the error for a partition that has reached `bytes_max`. Replicas store its text, which must not change.
pub fn topic_full(partition: PartitionId, bytes_max: u64) -> GridError {
    let text = format!(
        "the topic is full: partition {} has reached {bytes_max} bytes; wait for records to expire, or raise the limit \
         with `afdg topic update`",
        partition.index
    );
    GridError::new(Reason::TopicFull, text)
}

/// Returns the hash by which Kafka's Java client selects a partition, modulo their number: the lower 31 bits of
/// Austin Appleby's MurmurHash2.
pub fn key_hash(key: &[u8]) -> u32 {
    const SEED: u32 = 0x9747_b28c;
    let multiply = |value: u32| value.wrapping_mul(0x5bd1_e995);
    let mut hash = SEED ^ key.len() as u32;
    for chunk in key.chunks(4) {
        let word = chunk.iter().rev().fold(0, |word, byte| word << 8 | u32::from(*byte));
        hash = match chunk.len() {
            4 => multiply(hash) ^ multiply(multiply(word) ^ multiply(word) >> 24),
            _ => multiply(hash ^ word),
        };
    }
    hash = multiply(hash ^ hash >> 13);
    (hash ^ hash >> 15) & 0x7fff_ffff
}

/// Returns the schema's id and the payload, if a key or a value has the framing of a schema registry.
pub fn schema_frame(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (id, payload) = bytes.strip_prefix(&[0])?.split_first_chunk()?;
    // Registries count from 1. Small binary numbers begin with five zeros.
    Some((u32::from_be_bytes(*id), payload)).filter(|(id, _)| *id > 0)
}

/// Checks the name of a topic. The rules are Kafka's.
pub fn check_topic_name(name: &str) -> Result<(), GridError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if (1..=TOPIC_NAME_BYTES_MAX).contains(&name.len())
        && name.bytes().all(is_allowed)
        && ![".", ".."].contains(&name)
    {
        return Ok(());
    }
    let rule = format!(
        "a topic's name has 1 to {TOPIC_NAME_BYTES_MAX} letters, digits, '.', '_' or '-', and is not '.' or '..'"
    );
    Err(GridError::malformed("topic", rule))
}

/// Identifies a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PartitionId {
    /// The partition's first slot.
    pub slot: Slot,
    pub topic: TopicId,
    pub index: u32,
}

/// For each slot, the smallest number that places an agent of [`PARTITION_TYPE`] there if it is the tag of its key.
static TAGS: LazyLock<Vec<u32>> = LazyLock::new(|| {
    let (mut tags, mut missing, mut tag) = (vec![0; usize::from(SLOTS)], SLOTS, 0);
    while missing > 0 {
        tag += 1;
        let known = &mut tags[usize::from(Slot::of_tag(PARTITION_TYPE, &tag.to_string()).0)];
        if *known == 0 {
            (*known, missing) = (tag, missing - 1);
        }
    }
    tags
});

impl PartitionId {
    /// Length of [`PartitionId::to_bytes`].
    pub const BYTES: usize = 14;

    /// Returns the agent that receives the partition's messages. It has the partition's slot.
    pub fn agent(self) -> Result<AgentRef, AgentRefError> {
        AgentRef::new(PARTITION_TYPE, &format!("{self}{{{}}}", TAGS[usize::from(self.slot.0 % SLOTS)]))
    }

    /// The inverse of [`PartitionId::agent`].
    pub fn of_agent(agent: &AgentRef) -> Option<Self> {
        if agent.agent_type() != PARTITION_TYPE {
            return None;
        }
        let (topic, index) = agent.key().split_once('{')?.0.split_once('-')?;
        Some(Self { slot: Slot::of(agent), topic: TopicId(topic.parse().ok()?), index: index.parse().ok()? })
    }

    /// Returns the bytes that stand for the partition in the keys of rows: slot, topic and index, all big-endian.
    pub fn to_bytes(self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        bytes[..2].copy_from_slice(&self.slot.0.to_be_bytes());
        bytes[2..10].copy_from_slice(&self.topic.0.to_be_bytes());
        bytes[10..].copy_from_slice(&self.index.to_be_bytes());
        bytes
    }

    /// Decodes the beginning of `bytes`, and returns the rest too.
    pub fn from_bytes(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let (slot, rest) = bytes.split_first_chunk()?;
        let (topic, rest) = rest.split_first_chunk()?;
        let (index, rest) = rest.split_first_chunk()?;
        let slot = Some(Slot(u16::from_be_bytes(*slot))).filter(|slot| slot.0 < SLOTS)?;
        Some((
            Self { slot, topic: TopicId(u64::from_be_bytes(*topic)), index: u32::from_be_bytes(*index) },
            rest,
        ))
    }
}

impl fmt::Display for PartitionId {
    /// Writes the topic's id and the index, such as `3-0`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SlotRange;

    #[test]
    fn keys_have_the_hashes_that_kafka_python_computes() {
        let hashes = ["", "a", "é", "山", "four", "order-山田"].map(|key| key_hash(key.as_bytes()));
        assert_eq!(hashes, [275646681, 584102524, 186971271, 1672603887, 299630654, 1927630183]);
    }

    #[test]
    fn added_partitions_are_spread_and_move_no_other_partition_or_agent() {
        let first = Topic::new(TopicId(5), "t".into(), 3, TopicLimits::default());
        let grown = Topic { partitions: 8, added_partitions: 5, ..first.clone() };
        let slots: Vec<_> = grown.all_partitions().map(|partition| partition.slot.0).collect();
        assert_eq!(slots, [0, 5_461, 10_922, 12_288, 2_048, 10_240, 6_144, 14_336]);
        assert!((0..SLOTS).all(|slot| grown.partition_of(Slot(slot)) == first.partition_of(Slot(slot))));
    }

    #[test]
    fn partitions_cover_the_ranges_of_regions_and_have_agents_in_their_first_slot() {
        for partitions in [1, 3, 7, 12, 1_000, 1_024] {
            let topic = Topic::new(TopicId(5), "t".into(), partitions, TopicLimits::default());
            for (partition, range) in topic.all_partitions().zip(SlotRange::split_all(partitions as u16)) {
                assert_eq!(partition.slot, range.first);
                assert_eq!([range.first, range.last].map(|slot| topic.partition_of(slot)), [partition; 2]);
                assert_eq!(PartitionId::of_agent(&partition.agent().unwrap()), Some(partition));
                assert_eq!(PartitionId::from_bytes(&partition.to_bytes()), Some((partition, &[][..])));
            }
        }
    }
}
