//! Finds the named promises and signals in a turn's writes.

use super::RowWrite;
use crate::row::RowKey;
use afdg_types::waits::{PROMISE_ENTITY_PREFIX, SIGNAL_ENTITY_PREFIX};

/// Returns the names of the promises and signals whose entities the writes store or delete. Allocates only if there are any.
pub fn completed_names(writes: &[RowWrite]) -> Vec<String> {
    writes.iter().filter_map(name_of).map(str::to_owned).collect()
}

fn name_of(write: &RowWrite) -> Option<&str> {
    // The first item of an entity can't appear or disappear without a change of its head.
    let (RowWrite::Put(key, _) | RowWrite::Delete(key)) = write else { return None };
    // The key's first byte is a length. Nearly all writes fail this check, which is cheaper than parsing.
    if !key.get(1..)?.starts_with(b"afdg.") {
        return None;
    }
    let Ok(RowKey::Head { entity }) = RowKey::parse(key) else { return None };
    let entity = entity.as_str();
    entity.strip_prefix(PROMISE_ENTITY_PREFIX).or_else(|| entity.strip_prefix(SIGNAL_ENTITY_PREFIX))
}
