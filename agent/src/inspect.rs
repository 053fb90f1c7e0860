//! Reads an agent's stored data without the author's code, for people and tools.
//!
//! Works on any [`TurnView`]. A region node passes the view of committed data that read-only turns get.

pub use crate::json::{JSON_DEPTH_MAX, item_to_json};

use crate::{
    host::{TurnBounds, TurnFailure, TurnView},
    list,
    row::{EntityKey, EntityKeyError},
    store::Store,
};
use afdg_types::limits::INSPECT_ITEMS_MAX;
use serde_json::Value;
use std::sync::Arc;

/// Size in stored bytes at which a page of items ends, even if it has fewer items than requested.
pub const INSPECT_BYTES_TARGET: usize = 1024 * 1024;

/// An entity, without its items.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntitySummary {
    /// The entity's key.
    pub key: String,
    /// Number of items, at least one.
    pub length: u64,
}

/// Some of an entity's items.
#[derive(Clone, Debug, PartialEq)]
pub struct EntityItems {
    /// Number of items in the whole entity; 0 if there is no such entity.
    pub length: u64,
    /// Items from the requested index on.
    pub items: Vec<Value>,
    /// Index at which the next page starts, or `None` at the end of the list.
    pub next: Option<u64>,
}

/// Why an agent's data can't be shown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InspectError {
    /// The key or prefix is invalid.
    #[error(transparent)]
    EntityKey(#[from] EntityKeyError),
    /// The rows can't be read.
    #[error(transparent)]
    Rows(#[from] TurnFailure),
}

/// Lists entities whose keys start with `prefix`. Shorter keys come first, and keys of the same length
/// are in byte order.
///
/// Returns at most `limit` entities, and never more than [`INSPECT_ITEMS_MAX`]. To get the next page, pass
/// the last returned key as `after`.
pub async fn entities(
    view: Arc<dyn TurnView>,
    prefix: &str,
    after: Option<&str>,
    limit: u32,
) -> Result<Vec<EntitySummary>, InspectError> {
    let after = after.map(EntityKey::new).transpose()?;
    let limit = limit.min(INSPECT_ITEMS_MAX) as usize;
    let found = Store::new(view, TurnBounds::default()).entities(prefix, after, limit).await?;
    Ok(found.into_iter().map(|(key, head)| EntitySummary { key, length: head.length }).collect())
}

/// Returns items of one entity, starting at index `first`.
///
/// Returns at most `limit` items, never more than [`INSPECT_ITEMS_MAX`], and fewer if they are large.
pub async fn items(
    view: Arc<dyn TurnView>,
    entity: &str,
    first: u64,
    limit: u32,
) -> Result<EntityItems, InspectError> {
    let entity = EntityKey::new(entity)?;
    let store = Store::new(view, TurnBounds::default());
    let head = store.head(entity).await?;
    let limit = u64::from(limit.min(INSPECT_ITEMS_MAX));
    let end = head.length.min(first.saturating_add(limit));
    let (mut items, mut bytes, mut index) = (Vec::new(), 0, first);
    while index < end && bytes < INSPECT_BYTES_TARGET {
        for item in list::run_at(&store, entity, &head, index).await?.unwrap_or_default() {
            if index == end || bytes >= INSPECT_BYTES_TARGET {
                break;
            }
            bytes += item.len();
            items.push(item_to_json(&item));
            index += 1;
        }
    }
    Ok(EntityItems { length: head.length, items, next: (index < head.length).then_some(index) })
}
