//! The tables of a region, one per file. The first byte of a row's key identifies its table, and is never
//! reused for another one.
//!
//! In [`entities`], [`recorded_turns`], [`inbox`], [`outbox`], [`dead_letters`], [`schedules`], [`steps`], [`parts`],
//! [`decisions`] and [`refusals`], the agent's slot comes next in the key, and in [`partitions`], [`producers`] and [`compacted`] the partition's, so that the rows of a slot are one range. Rows in
//! [`garbage`] contain prefixes of entity keys. Replies and the index of accepted sends have keys with the
//! message id, and their values contain the slot or the agent. In [`accepted_offsets`] and [`positions`], the slot
//! follows the subscription, so that the rows of a deleted one are one range. [`owned_rows`] has to know every table.

pub mod accepted_offsets;
pub mod backup_row;
pub mod by_agent;
pub mod compacted;
mod compacted_record;
pub mod dead_letters;
pub mod decisions;
pub mod definitions;
pub mod deletions;
pub mod entities;
pub mod fence;
pub mod finished;
pub mod garbage;
pub mod idle;
pub mod inbox;
pub(crate) mod index_states;
pub mod indexes;
pub mod numbers;
pub mod outbox;
pub mod owned_rows;
pub mod ownership;
mod partition_head;
pub mod partitions;
pub mod parts;
pub mod positions;
pub mod producers;
pub mod recorded_turns;
pub mod refusals;
pub mod replies;
pub mod restore;
pub mod schedules;
pub(crate) mod shifted_row;
pub mod steps;

use afdg_types::{AgentRef, Origin, RowsError, Slot, SubscriptionId, encoding, topics::PartitionId};
use bytes::{BufMut, Bytes};
use serde::{Serialize, de::DeserializeOwned};

const FENCE: u8 = 0x01;
const NUMBERS: u8 = 0x02;
const RESTORE: u8 = 0x03;
const OWNERSHIP: u8 = 0x04;
const PURGE_POSITION: u8 = 0x05;
const INHERITED_GAP: u8 = 0x06;
const DEFINITIONS: u8 = 0x07;
const INDEX_STATES: u8 = 0x08;
const NUMBERS_REPLIES: u8 = 0x09;
const ENTITIES: u8 = 0x10;
const RECORDED_TURNS: u8 = 0x20;
const INBOX: u8 = 0x21;
const ACCEPTED: u8 = 0x22;
const OUTBOX: u8 = 0x23;
const DEAD_LETTERS: u8 = 0x24;
const SCHEDULES: u8 = 0x25;
const SCHEDULE_PROGRESS: u8 = 0x26;
const STEPS: u8 = 0x27;
const ACCEPTED_OFFSETS: u8 = 0x28;
const POSITIONS: u8 = 0x29;
const FINISHED: u8 = 0x2a;
const IDLE: u8 = 0x2b;
const PARTS: u8 = 0x2c;
const DECISIONS: u8 = 0x2d;
const ROUTER_REPLIES: u8 = 0x30;
const LASTING_REPLIES: u8 = 0x31;
const EXPIRIES: u8 = 0x32;
const ROUTER_IDS_FORGOTTEN: u8 = 0x33;
const FINISHED_BY_TIME: u8 = 0x34;
const FINISHED_BY_ID: u8 = 0x35;
const FINISHED_BYTES: u8 = 0x36;
const IDLE_TYPES: u8 = 0x37;
const GARBAGE: u8 = 0x40;
const REFUSALS: u8 = 0x50;
const INDEX_ENTRIES: u8 = 0x51;
const PARTITION_HEADS: u8 = 0x60;
const SEGMENT_SUMMARIES: u8 = 0x61;
const BATCH_INDEX: u8 = 0x62;
const PRODUCERS: u8 = 0x63;
const PRODUCERS_BY_USE: u8 = 0x64;
const DELETED_PARTITIONS: u8 = 0x65;
const SKIPPED_OFFSETS: u8 = 0x66;
const COMPACTED_RECORDS: u8 = 0x67;
const COMPACTED_KEYS: u8 = 0x68;
const COMPACTED_SPANS: u8 = 0x69;
const TOMBSTONES: u8 = 0x6a;

/// First byte of every value that [`encode_value`] writes.
const VALUE_VERSION: u8 = 1;
/// First byte of a value that is followed by an [`Origin`].
const VALUE_VERSION_WITH_ORIGIN: u8 = 2;
/// First byte of a value that is followed by an [`Origin`] and the version of an agent type.
const VALUE_VERSION_WITH_TYPE_VERSION: u8 = 3;
/// First byte of a partition's head that is followed by its [`partitions::Front`].
const VALUE_VERSION_WITH_FRONT: u8 = 4;
/// First byte of a value whose turn [overlaps](recorded_turns::RecordedTurn::overlaps). An [`Origin`] and the optional
/// version of an agent type follow the value.
const VALUE_VERSION_OVERLAPPING: u8 = 5;
/// First byte of a recorded turn that has a [parent](recorded_turns::RecordedTurn::parent). All fields that are encoded
/// separately follow the value.
const VALUE_VERSION_WITH_PARENT: u8 = 6;
/// First byte of a reply that is followed by its [number](replies::Reply::number).
const VALUE_VERSION_WITH_NUMBER: u8 = 7;

/// Appends the key prefix of an agent: `table, slot (u16 BE), type length (u8), type, key length (u16 BE),
/// key`. No agent's prefix is the beginning of another agent's prefix.
fn put_agent(table: u8, agent: &AgentRef, out: &mut Vec<u8>) {
    let (agent_type, key) = (agent.agent_type(), agent.key());
    out.reserve(agent_bytes(agent));
    out.put_u8(table);
    out.put_u16(Slot::of(agent).0);
    // `AgentRef` limits both lengths, so they fit into their fields.
    out.put_u8(agent_type.len() as u8);
    out.put_slice(agent_type.as_bytes());
    out.put_u16(key.len() as u16);
    out.put_slice(key.as_bytes());
}

/// Returns the length of the prefix that [`put_agent`] writes.
fn agent_bytes(agent: &AgentRef) -> usize {
    6 + agent.agent_type().len() + agent.key().len()
}

/// Decodes the prefix that [`put_agent`] wrote. Returns the agent and the length of the prefix. The slot must be
/// the agent's, because callers derive the row's key from the agent again.
fn take_agent(key: &[u8]) -> Option<(AgentRef, usize)> {
    let type_bytes = usize::from(*key.get(3)?);
    let key_at = 4 + type_bytes;
    let agent_type = std::str::from_utf8(key.get(4..key_at)?).ok()?;
    let key_bytes = usize::from(u16::from_be_bytes(key.get(key_at..key_at + 2)?.try_into().ok()?));
    let end = key_at + 2 + key_bytes;
    let agent_key = std::str::from_utf8(key.get(key_at + 2..end)?).ok()?;
    let agent = AgentRef::new(agent_type, agent_key).ok()?;
    (key[1..3] == Slot::of(&agent).0.to_be_bytes()).then_some((agent, end))
}

/// Returns a key of an agent's prefix and a number (u64 BE). An agent's rows are ordered by their numbers.
fn put_numbered(table: u8, agent: &AgentRef, number: u64) -> Bytes {
    let mut key = Vec::with_capacity(agent_bytes(agent) + size_of::<u64>());
    put_agent(table, agent, &mut key);
    key.put_u64(number);
    Bytes::from(key)
}

fn take_numbered(table: &str, key: &[u8]) -> Result<(AgentRef, u64), RowsError> {
    let taken = take_agent(key).and_then(|(agent, end)| {
        let number = key.get(end..)?.try_into().ok()?;
        Some((agent, u64::from_be_bytes(number)))
    });
    taken.ok_or_else(|| RowsError(format!("a key of the {table} can't be read: {key:?}")))
}

/// Length of a [`subscription_prefix`].
const SUBSCRIPTION_PREFIX_BYTES: usize = 9;

/// Returns the key prefix of a subscription's rows: `table, id (u64 BE)`.
fn subscription_prefix(table: u8, id: SubscriptionId) -> Vec<u8> {
    let mut key = Vec::with_capacity(SUBSCRIPTION_PREFIX_BYTES + PartitionId::BYTES);
    key.put_u8(table);
    key.put_u64(id.0);
    key
}

fn encode_value<T: Serialize>(value: &T) -> Result<Bytes, RowsError> {
    encoding::encode(VALUE_VERSION, value).map_err(|error| RowsError(error.to_string()))
}

fn decode_value<T: DeserializeOwned>(what: &str, bytes: &[u8]) -> Result<T, RowsError> {
    let value = encoding::decode(VALUE_VERSION, format_args!("a stored {what}"), bytes);
    value.map_err(|error| RowsError(error.to_string()))
}

/// Encodes a stored message. With an empty origin, the bytes are those of [`encode_value`].
fn encode_with_origin<T: Serialize>(value: &T, origin: &Origin) -> Result<Bytes, RowsError> {
    if origin.is_empty() {
        return encode_value(value);
    }
    encoding::encode(VALUE_VERSION_WITH_ORIGIN, &(value, origin))
        .map_err(|error| RowsError(error.to_string()))
}

fn decode_with_origin<T: DeserializeOwned>(what: &str, bytes: &[u8]) -> Result<(T, Origin), RowsError> {
    if bytes.first() == Some(&VALUE_VERSION) {
        return Ok((decode_value(what, bytes)?, Origin::EMPTY));
    }
    let value = encoding::decode(VALUE_VERSION_WITH_ORIGIN, format_args!("a stored {what}"), bytes);
    value.map_err(|error| RowsError(error.to_string()))
}

/// The code that has begun a turn, and that should finish it.
#[derive(Clone, Copy, Default)]
struct Begun {
    version: Option<u32>,
    overlaps: bool,
}

/// Encodes a message whose turn has begun. Without a version, the bytes are those of [`encode_with_origin`].
fn encode_with_version<T: Serialize>(
    value: &T,
    origin: &Origin,
    Begun { version, overlaps }: Begun,
) -> Result<Bytes, RowsError> {
    if overlaps {
        return encoding::encode(VALUE_VERSION_OVERLAPPING, &(value, origin, version))
            .map_err(|error| RowsError(error.to_string()));
    }
    let Some(version) = version else { return encode_with_origin(value, origin) };
    encoding::encode(VALUE_VERSION_WITH_TYPE_VERSION, &(value, origin, version))
        .map_err(|error| RowsError(error.to_string()))
}

fn decode_with_version<T: DeserializeOwned>(
    what: &str,
    bytes: &[u8],
) -> Result<(T, Origin, Begun), RowsError> {
    let overlaps = bytes.first() == Some(&VALUE_VERSION_OVERLAPPING);
    let decoded = if bytes.first() < Some(&VALUE_VERSION_WITH_TYPE_VERSION) {
        return decode_with_origin(what, bytes).map(|(value, origin)| (value, origin, Begun::default()));
    } else if overlaps {
        encoding::decode(VALUE_VERSION_OVERLAPPING, format_args!("a stored {what}"), bytes)
    } else {
        encoding::decode(VALUE_VERSION_WITH_TYPE_VERSION, format_args!("a stored {what}"), bytes)
            .map(|(value, origin, version)| (value, origin, Some(version)))
    };
    let (value, origin, version) = decoded.map_err(|error| RowsError(error.to_string()))?;
    Ok((value, origin, Begun { version, overlaps }))
}
