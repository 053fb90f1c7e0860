//! Prefixes of entity rows that are never read again. Key: `0x40`, the prefix as stored. Value: [`Garbage`].
//!
//! Clearing a list of a million items must not delete a million rows in one entry. Instead, the entry adds
//! the list's prefix to this table, and the leader later has the rows deleted in batches.
//!
//! In place of a prefix, the key of a [finished] workflow stands for that row and all earlier ones of its agent.

use super::{GARBAGE, decode_value, encode_value, entities, finished};
use afdg_types::{AgentRef, Rows, RowsError, RowsMut, prefix_end};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
struct Garbage {
    /// Key and value of a row that is deleted last, unless its value has changed. It keeps the prefix from being used
    /// again before the rows are gone.
    last: Option<(Bytes, Bytes)>,
}

/// Has the rows under `prefix` deleted, and then the row `last`, unless it changes before.
pub(crate) fn put(rows: &mut dyn RowsMut, prefix: &[u8], last: Option<Bytes>) -> Result<(), RowsError> {
    let last = match last {
        Some(key) => rows.get(&key)?.map(|value| (key, value)),
        None => None,
    };
    rows.put([&[GARBAGE], prefix].concat().into(), encode_value(&Garbage { last })?);
    Ok(())
}

/// Decodes a row of this table. Returns the agent whose rows it deletes.
pub(super) fn agent_of(key: &[u8], value: &[u8]) -> Result<Option<AgentRef>, RowsError> {
    let Garbage { last } = decode_value("deleted prefix", value)?;
    if let Some(workflow) = key.get(1..).and_then(finished::Key::decode) {
        return Ok(last.is_none().then_some(workflow.agent));
    }
    let Some((agent, _)) = key.get(1..).and_then(entities::parse) else { return Ok(None) };
    let prefix = entities::prefix(&agent);
    let is_own = key[1..].starts_with(&prefix) && last.is_none_or(|(last, _)| last.starts_with(&prefix));
    Ok(is_own.then_some(agent))
}

/// Returns `true` if there are rows left to delete.
pub fn any(rows: &dyn Rows) -> Result<bool, RowsError> {
    Ok(!rows.scan(&[GARBAGE], Some(&[GARBAGE + 1]), 1)?.is_empty())
}

/// Returns `true` if this table lists something that begins with `prefix`, and is not less than `from`.
pub(super) fn has_any_from(rows: &dyn Rows, prefix: &[u8], from: &[u8]) -> Result<bool, RowsError> {
    let [prefix, from] = [prefix, from].map(|key| [&[GARBAGE], key].concat());
    Ok(!rows.scan(&from, prefix_end(&prefix).as_deref(), 1)?.is_empty())
}

/// Deletes at most `limit` rows with these prefixes. Returns `true` if more may be left.
pub(crate) fn collect(rows: &mut dyn RowsMut, limit: usize) -> Result<bool, RowsError> {
    let mut left = limit;
    while left > 0 {
        let Some((key, value)) = rows.scan(&[GARBAGE], Some(&[GARBAGE + 1]), 1)?.pop() else {
            return Ok(false);
        };
        let prefix = key.slice(1..);
        let deleted = match finished::Key::decode(&prefix) {
            Some(last) => finished::delete_until(rows, &last, left)?,
            None => delete_under(rows, &prefix, left)?,
        };
        let all = deleted < left;
        left = left.saturating_sub(deleted.max(1));
        if all {
            let Garbage { last } = decode_value("deleted prefix", &value)?;
            if let Some((last, before)) = last
                && rows.get(&last)?.as_ref() == Some(&before)
            {
                rows.delete(last);
            }
            rows.delete(key);
        }
    }
    any(rows)
}

/// Deletes at most `limit` rows under `prefix`, and returns their number. Reads few rows at once, because their values may
/// be large.
fn delete_under(rows: &mut dyn RowsMut, prefix: &[u8], limit: usize) -> Result<usize, RowsError> {
    const AT_ONCE: usize = 16;
    let end = prefix_end(prefix);
    let (mut from, mut deleted) = (prefix.to_vec(), 0);
    while deleted < limit {
        let page_rows = AT_ONCE.min(limit - deleted);
        let page = rows.scan(&from, end.as_deref(), page_rows)?;
        let is_last = page.len() < page_rows;
        deleted += page.len();
        for (row, _) in page {
            from = [&row, &[0][..]].concat();
            rows.delete(row);
        }
        if is_last {
            break;
        }
    }
    Ok(deleted)
}
