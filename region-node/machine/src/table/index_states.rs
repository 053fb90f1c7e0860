//! The definition of each index, and how far the region has built it. Key: `0x08`, the index (u64 BE). Value: its
//! [`IndexNumber`] and [`IndexState`].

use super::{INDEX_STATES, decode_value, encode_value, entities};
use afdg_types::{IndexId, Rows, RowsError, RowsMut, indexes::Index};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Stands for an index in the keys of its entries. Shorter than the id, because tables in memory compare the first 16 bytes
/// of keys fastest. Each region assigns its own numbers, and reuses one when its entries are deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IndexNumber(pub u16);

/// Variants are stored by position: add new ones at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum IndexState {
    /// All entries are right, but agents may be missing from the entity key `next` on.
    Building {
        index: Index,
        next: Bytes,
    },
    Built(Index),
    /// The entries are outdated. Once they are deleted, `then` is built: a restore can give an id another definition.
    Clearing {
        then: Option<Index>,
    },
}

impl IndexState {
    /// Returns the state of an index without entries.
    pub fn new(index: Index) -> Self {
        Self::Building { index, next: Bytes::from_static(entities::START) }
    }

    /// Returns the definition if changes of entities have to update the entries.
    pub fn maintained(&self) -> Option<&Index> {
        match self {
            Self::Building { index, .. } | Self::Built(index) => Some(index),
            Self::Clearing { .. } => None,
        }
    }
}

pub(crate) fn get(rows: &dyn Rows, id: IndexId) -> Result<Option<(IndexNumber, IndexState)>, RowsError> {
    rows.get(&key(id))?.map(|value| decode(&value)).transpose()
}

pub(crate) fn all(rows: &dyn Rows) -> Result<BTreeMap<IndexId, (IndexNumber, IndexState)>, RowsError> {
    let mut states = BTreeMap::new();
    for (key, value) in rows.scan(&[INDEX_STATES], Some(&[INDEX_STATES + 1]), usize::MAX)? {
        let id = key
            .last_chunk()
            .ok_or_else(|| RowsError(format!("the key of an index can't be read: {key:?}")))?;
        states.insert(IndexId(u64::from_be_bytes(*id)), decode(&value)?);
    }
    Ok(states)
}

/// With `None`, deletes the state.
pub(crate) fn set(
    rows: &mut dyn RowsMut,
    id: IndexId,
    number: IndexNumber,
    state: Option<&IndexState>,
) -> Result<(), RowsError> {
    match state {
        Some(state) => rows.put(key(id), encode_value(&(number, state))?),
        None => rows.delete(key(id)),
    }
    Ok(())
}

fn key(id: IndexId) -> Bytes {
    [&[INDEX_STATES][..], &id.0.to_be_bytes()].concat().into()
}

fn decode(value: &[u8]) -> Result<(IndexNumber, IndexState), RowsError> {
    decode_value("state of an index", value)
}
