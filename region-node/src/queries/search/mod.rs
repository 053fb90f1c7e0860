//! Searches the stored agents of a region by their values or their size.
//!
//! | file | |
//! | --- | --- |
//! | `candidates` | the agents that an index lists |
//! | `cursor` | visits the selected agents: the candidates, or else all |
//! | `reader` | reads their rows within the bounds of a page |
//!
//! A page reads a bounded number of rows, past the node's cache, and ends wherever that bound is reached, even within an
//! agent. Its position is a key of the entities, with or without an index. So an index may appear or vanish between pages.
//!
//! Turns are committed meanwhile, so the result is not a snapshot. An agent that matches all the time is found once.

mod candidates;
mod cursor;
mod reader;
#[cfg(test)]
mod tests;

use crate::scatter::{Found, Selection};
use afdg_conditions::{Condition, parse_all};
use afdg_proto::pb::{
    admin::{self, FoundAgent},
    internal::{SearchAgentsRequest, SearchAgentsResponse},
};
use afdg_region_machine::table::entities;
use afdg_types::{GridError, Reason, Rows, Slot, limits};
use bytes::Bytes;
use candidates::Candidates;
use cursor::{Cursor, behind};
use serde_json::Value;
use std::cmp::Reverse;

/// Pages that a node scans at the same time, so that searches leave the other threads to messages.
pub const PAGES_AT_ONCE: usize = 1;
/// Pages with an index that a node reads at the same time. They have their own permits, so that scans don't delay them.
pub const INDEXED_PAGES_AT_ONCE: usize = 2;
/// Longer values are cut in the response.
const VALUE_CHARS_MAX: usize = 64;

/// Returns `true` if a built index fits the request. Reads only the region's definitions.
pub fn has_index(rows: &dyn Rows, request: &SearchAgentsRequest) -> bool {
    let Some(search) = &request.search else { return false };
    let Ok(conditions) = parse_all(&search.conditions) else { return false };
    Candidates::new(rows, &search.r#type, &conditions).is_ok_and(|candidates| candidates.has_index())
}

/// Reads one page.
pub fn page(rows: &dyn Rows, request: SearchAgentsRequest) -> Result<SearchAgentsResponse, GridError> {
    let admin::SearchAgentsRequest { r#type, conditions, largest, page_size, .. } =
        request.search.unwrap_or_default();
    let conditions = parse_all(&conditions)?;
    let selection = Selection { agent_type: r#type, key_prefix: request.key_prefix };
    let limit = page_size.clamp(1, limits::LIST_AGENTS_MAX) as usize;
    let mut position = Position::decode(&request.from)?;
    if position.bytes == 0 {
        let first_slot = Slot(request.first_slot.and_then(|slot| slot.try_into().ok()).unwrap_or(0));
        let first_key = selection.start(None).unwrap_or_default();
        position.key = position.key.max(entities::slot_prefix(first_slot).to_vec()).max(first_key);
    }
    let mut cursor = Cursor::new(rows, &selection, &conditions)?;
    let mut page = SearchAgentsResponse::default();
    while !cursor.is_at_end(&position.key) && !cursor.reader.is_exhausted() {
        let agent = match position.bytes {
            0 => cursor.step(&mut position.key)?,
            _ => Some(reader::agent_of(&position.key)?),
        };
        let Some(agent) = agent else { continue };
        // Checked only now, so that a full page is the last one if no agent follows.
        if !largest && page.agents.len() == limit {
            break;
        }
        let (values, end) = (cursor.reader.values(&agent, &conditions)?, behind(&agent));
        if passes(&conditions, &values, Condition::is_met_by) {
            if largest && !cursor.reader.measure(&mut position, &end)? {
                continue;
            }
            let values_json = values.iter().map(shown).collect();
            page.agents.push(FoundAgent { agent: agent.to_string(), bytes: position.bytes, values_json });
        }
        page.agents_comparable += u64::from(passes(&conditions, &values, Condition::is_comparable_with));
        page.agents_checked += 1;
        position = Position { key: end, bytes: 0 };
    }
    if !cursor.is_at_end(&position.key) {
        page.next = position.encode();
    }
    page.is_indexed = cursor.is_indexed();
    page.agents.sort_by_key(|found| Reverse(found.bytes));
    page.agents.truncate(limit);
    Ok(page)
}

/// [`Selection::find`] for the agents that meet conditions. Reads as much as one page.
pub fn matching(
    rows: &dyn Rows,
    selection: &Selection,
    conditions: &[Condition],
    mut key: Vec<u8>,
    agents_max: usize,
) -> Result<Found, GridError> {
    let (mut cursor, mut agents) = (Cursor::new(rows, selection, conditions)?, Vec::new());
    while !cursor.is_at_end(&key) && !cursor.reader.is_exhausted() && agents.len() < agents_max {
        let Some(agent) = cursor.step(&mut key)? else { continue };
        key = behind(&agent);
        if passes(conditions, &cursor.reader.values(&agent, conditions)?, Condition::is_met_by) {
            agents.push(agent);
        }
    }
    Ok(Found { agents, next_row: (!cursor.is_at_end(&key)).then_some(key) })
}

/// Returns `true` if each condition has a value, and passes the test with it.
fn passes(conditions: &[Condition], values: &[Value], test: fn(&Condition, &Value) -> bool) -> bool {
    values.len() == conditions.len() && conditions.iter().zip(values).all(|(one, value)| test(one, value))
}

/// The place at which a search continues.
struct Position {
    key: Vec<u8>,
    /// Size of the current agent's rows before `key`. 0 between agents.
    bytes: u64,
}

impl Position {
    fn decode(encoded: &[u8]) -> Result<Self, GridError> {
        if encoded.is_empty() {
            return Ok(Self { key: entities::START.to_vec(), bytes: 0 });
        }
        let position = encoded
            .split_first_chunk()
            .map(|(bytes, key)| Self { key: key.to_vec(), bytes: u64::from_be_bytes(*bytes) });
        let is_valid = |position: &Self| {
            position.key.starts_with(entities::START)
                && (position.bytes == 0 || entities::parse(&position.key).is_some())
        };
        position.filter(is_valid).ok_or_else(|| {
            GridError::new(Reason::InvalidRequest, "the page token is not one of a search")
                .with("field", "page_token")
        })
    }

    fn encode(&self) -> Bytes {
        [&self.bytes.to_be_bytes()[..], &self.key].concat().into()
    }
}

/// Returns the value as JSON. A long value becomes a string with its beginning.
fn shown(value: &Value) -> String {
    let json = value.to_string();
    let text = value.as_str().unwrap_or(&json);
    match text.char_indices().nth(VALUE_CHARS_MAX) {
        Some((end, _)) => Value::from(format!("{}…", &text[..end])).to_string(),
        None => json,
    }
}
