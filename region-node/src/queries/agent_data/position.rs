//! The place at which a page of agents' data begins.
//!
//! | position | encoding |
//! | --- | --- |
//! | a row | the row's key, `0x00` |
//! | within a list | the key of a page that would begin with the next item, the previous item's hash (u32 BE), `0x01` |
//!
//! Both begin with a row key, which names the slot, and are valid on every replica and after a shift.

use super::slot_of;
use crate::store::unreadable;
use afdg_agent::row::{EntityKey, RowKey, page_key};
use afdg_region_machine::table::entities;
use afdg_types::{AgentRef, GridError, Reason, Slot};
use bytes::Bytes;

const ROW: u8 = 0;
const LIST: u8 = 1;

pub enum Position {
    /// The first row from this key on.
    Row(Vec<u8>),
    List(ListPosition),
}

pub struct ListPosition {
    pub agent: AgentRef,
    pub entity: String,
    /// The generation of the items that were read.
    pub generation: u32,
    /// The number of items that were read.
    pub next: u64,
    /// The hash of the last item that was read.
    pub last_hash: u32,
}

impl ListPosition {
    pub fn start(agent: AgentRef, entity: String) -> Self {
        Self { agent, entity, generation: 0, next: 0, last_hash: 0 }
    }
}

impl Position {
    /// Decodes a client's position, which must be in `slot`, and must not name an agent of another type.
    pub fn decode(encoded: &[u8], slot: Slot, agent_type: &str) -> Result<Self, GridError> {
        let position = match encoded.split_last() {
            None => Some(Self::Row(entities::slot_prefix(slot).to_vec())),
            Some((_, rest)) if slot_of(rest) != Some(slot) => None,
            Some((&ROW, key)) => Some(Self::Row(key.to_vec())),
            Some((&LIST, rest)) => {
                decode_list(rest).filter(|list| list.agent.agent_type() == agent_type).map(Self::List)
            }
            Some(_) => None,
        };
        position.ok_or_else(|| {
            let text = "the page token is not one of this type's data; start again without it";
            GridError::new(Reason::InvalidRequest, text).with("field", "page_token")
        })
    }

    pub fn encode(&self) -> Result<Bytes, GridError> {
        let encoded = match self {
            Self::Row(key) => [&key[..], &[ROW]].concat(),
            Self::List(ListPosition { agent, entity, generation, next, last_hash }) => {
                let page = page_key(EntityKey::new(entity).map_err(unreadable)?, *generation, *next);
                [&entities::key(agent, &page)[..], &last_hash.to_be_bytes(), &[LIST]].concat()
            }
        };
        Ok(encoded.into())
    }
}

fn decode_list(encoded: &[u8]) -> Option<ListPosition> {
    let (key, hash) = encoded.split_last_chunk()?;
    let (agent, row_key) = entities::parse(key)?;
    let Ok(RowKey::Page { entity, generation, first }) = RowKey::parse(row_key) else { return None };
    let last_hash = u32::from_be_bytes(*hash);
    Some(ListPosition { agent, entity: entity.to_string(), generation, next: first, last_hash })
}
