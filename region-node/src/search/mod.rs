//! Searches the stored agents of a region by their values or their size.
//!
//! There is no index. A page reads a bounded number of rows, past the node's cache, and ends wherever that bound is reached,
//! even within an agent. Turns are committed meanwhile, so the result is not a snapshot.

mod condition;
#[cfg(test)]
mod tests;

use crate::inspect::{is_selected, storage};
use afdg_agent::{
    inspect::item_to_json,
    row::{EntityKey, Row, head_key, page_key},
};
use afdg_proto::pb::{
    admin::{self, FoundAgent},
    internal::{SearchAgentsRequest, SearchAgentsResponse},
};
use afdg_region_machine::table::entities;
use afdg_types::{AgentRef, GridError, Reason, Rows, limits, prefix_end};
use bytes::Bytes;
use condition::Condition;
use serde_json::Value;
use std::cmp::Reverse;

/// Pages that a node reads at the same time, so that searches leave the other threads to messages.
pub const PAGES_AT_ONCE: usize = 1;
/// A page ends once it has read this many rows.
const PAGE_ROWS_TARGET: usize = 4_096;
/// A page ends once it has read this many bytes.
const PAGE_BYTES_TARGET: usize = 4 * 1024 * 1024;
/// Rows of one scan. Few, because each may have a mebibyte.
const ROWS_AT_ONCE: usize = 16;
const CONDITIONS_MAX: usize = 8;
/// Longer values are cut in the response.
const VALUE_CHARS_MAX: usize = 64;

/// Reads one page.
pub fn page(rows: &dyn Rows, request: SearchAgentsRequest) -> Result<SearchAgentsResponse, GridError> {
    let admin::SearchAgentsRequest { r#type, conditions, largest, page_size, .. } =
        request.search.unwrap_or_default();
    if conditions.len() > CONDITIONS_MAX {
        return Err(invalid("conditions", format!("a search has at most {CONDITIONS_MAX} conditions")));
    }
    let conditions: Vec<_> =
        conditions.iter().map(|text| Condition::parse(text)).collect::<Result<_, _>>()?;
    let limit = page_size.clamp(1, limits::LIST_AGENTS_MAX) as usize;
    let mut position = Position::decode(&request.from)?;
    let mut reader = Reader { rows, rows_read: 0, bytes_read: 0 };
    let mut page = SearchAgentsResponse::default();
    loop {
        if reader.is_exhausted() || (!largest && page.agents.len() == limit) {
            page.next = position.encode();
            break;
        }
        let Some(agent) = reader.agent_at(&position)? else { break };
        let end = prefix_end(&entities::prefix(&agent)).unwrap_or_else(|| entities::END.to_vec());
        if is_selected(&agent, &r#type) {
            let values = reader.values(&agent, &conditions)?;
            let all = |test: fn(&Condition, &Value) -> bool| {
                values.len() == conditions.len()
                    && conditions.iter().zip(&values).all(|(one, value)| test(one, value))
            };
            if all(Condition::is_met_by) {
                if largest && !reader.measure(&mut position, &end)? {
                    continue;
                }
                let values_json = values.iter().map(shown).collect();
                page.agents.push(FoundAgent { agent: agent.to_string(), bytes: position.bytes, values_json });
            }
            page.agents_comparable += u64::from(all(Condition::is_comparable_with));
            page.agents_checked += 1;
        }
        position = Position { key: end, bytes: 0 };
    }
    page.agents.sort_by_key(|found| Reverse(found.bytes));
    page.agents.truncate(limit);
    Ok(page)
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
        position
            .filter(is_valid)
            .ok_or_else(|| invalid("page_token", "the page token is not one of a search"))
    }

    fn encode(&self) -> Bytes {
        [&self.bytes.to_be_bytes()[..], &self.key].concat().into()
    }
}

/// Reads rows, and counts them towards the bounds of a page.
struct Reader<'a> {
    rows: &'a dyn Rows,
    rows_read: usize,
    bytes_read: usize,
}

impl Reader<'_> {
    fn is_exhausted(&self) -> bool {
        self.rows_read >= PAGE_ROWS_TARGET || self.bytes_read >= PAGE_BYTES_TARGET
    }

    fn count(&mut self, bytes: usize) {
        self.rows_read += 1;
        self.bytes_read += bytes;
    }

    /// Returns the agent that is being measured, or else the next one.
    fn agent_at(&mut self, position: &Position) -> Result<Option<AgentRef>, GridError> {
        let agent_of = |key: &[u8]| match entities::parse(key) {
            Some((agent, _)) => Ok(Some(agent)),
            None => Err(storage(format!("the key {key:?} is of no agent"))),
        };
        if position.bytes > 0 {
            return agent_of(&position.key);
        }
        let Some((key, value)) =
            self.rows.scan(&position.key, Some(entities::END), 1).map_err(storage)?.pop()
        else {
            return Ok(None);
        };
        self.count(value.len());
        agent_of(&key)
    }

    /// Advances through an agent's rows. Returns `false` if the page ends before they do.
    fn measure(&mut self, position: &mut Position, end: &[u8]) -> Result<bool, GridError> {
        loop {
            let rows = self.rows.scan(&position.key, Some(end), ROWS_AT_ONCE).map_err(storage)?;
            for (key, value) in &rows {
                self.count(value.len());
                position.bytes = position.bytes.saturating_add((key.len() + value.len()) as u64);
            }
            let Some((last, _)) = rows.get(ROWS_AT_ONCE - 1) else { return Ok(true) };
            position.key = [&last[..], &[0]].concat();
            if self.is_exhausted() {
                return Ok(false);
            }
        }
    }

    /// Returns the values that the conditions select, up to the first one that the agent lacks.
    fn values(&mut self, agent: &AgentRef, conditions: &[Condition]) -> Result<Vec<Value>, GridError> {
        let mut values = Vec::new();
        for condition in conditions {
            let item = self.last_item(agent, condition.entity()?)?;
            let Some(value) = item.and_then(|item| condition.select(item_to_json(&item))) else { break };
            values.push(value);
        }
        Ok(values)
    }

    fn last_item(&mut self, agent: &AgentRef, entity: EntityKey<'_>) -> Result<Option<Bytes>, GridError> {
        let head = self.rows.get(&entities::key(agent, &head_key(entity))).map_err(storage)?;
        let Some(Row::Head(mut head)) = self.decode(head)? else { return Ok(None) };
        if head.length == 0 || !head.tail.is_empty() {
            return Ok(head.tail.pop());
        }
        let key = |first| entities::key(agent, &page_key(entity, head.generation, first));
        let page = self.rows.last_at_or_before(&key(0), &key(head.length - 1)).map_err(storage)?;
        Ok(self.decode(page.map(|(_, value)| value))?.and_then(|page| page.items().last().cloned()))
    }

    fn decode(&mut self, row: Option<Bytes>) -> Result<Option<Row>, GridError> {
        self.count(row.as_ref().map_or(0, Bytes::len));
        row.map(|row| Row::decode(&row)).transpose().map_err(storage)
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

fn invalid(field: &str, text: impl Into<String>) -> GridError {
    GridError::new(Reason::InvalidRequest, text).with("field", field)
}
