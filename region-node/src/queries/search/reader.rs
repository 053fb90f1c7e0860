//! Reads the rows of agents, and counts them towards the bounds of a page.

use super::Position;
use crate::store::unreadable;
use afdg_agent::{
    inspect::item_to_json,
    row::{EntityKey, Row, head_key, page_key},
};
use afdg_conditions::Condition;
use afdg_region_machine::table::entities;
use afdg_types::{AgentRef, GridError, Rows};
use bytes::Bytes;
use serde_json::Value;

/// A page ends once it has read this many rows.
pub(super) const PAGE_ROWS_TARGET: usize = 4_096;
/// A page ends once it has read this many bytes.
const PAGE_BYTES_TARGET: usize = 4 * 1024 * 1024;
/// Rows of one scan. Few, because each may have a mebibyte.
const ROWS_AT_ONCE: usize = 16;
/// Maximum number of reads of a last item whose list changes during each of them.
const ITEM_READS_MAX: usize = 8;

pub(super) struct Reader<'a> {
    rows: &'a dyn Rows,
    rows_read: usize,
    bytes_read: usize,
}

impl<'a> Reader<'a> {
    pub fn new(rows: &'a dyn Rows) -> Self {
        Self { rows, rows_read: 0, bytes_read: 0 }
    }

    pub fn is_exhausted(&self) -> bool {
        self.rows_read >= PAGE_ROWS_TARGET || self.bytes_read >= PAGE_BYTES_TARGET
    }

    /// Returns the agent of the first row from `from` on, and before `end`.
    pub fn first_agent(&mut self, from: &[u8], end: &[u8]) -> Result<Option<AgentRef>, GridError> {
        let Some((key, value)) = self.rows.scan(from, Some(end), 1).map_err(unreadable)?.pop() else {
            return Ok(None);
        };
        self.count(value.len());
        agent_of(&key).map(Some)
    }

    /// Advances through an agent's rows. Returns `false` if the page ends before they do.
    pub fn measure(&mut self, position: &mut Position, end: &[u8]) -> Result<bool, GridError> {
        loop {
            let rows = self.rows.scan(&position.key, Some(end), ROWS_AT_ONCE).map_err(unreadable)?;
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

    /// Returns the values that the conditions select, up to the first one that the agent lacks. Conditions on one entity
    /// see the same item.
    pub fn values(&mut self, agent: &AgentRef, conditions: &[Condition]) -> Result<Vec<Value>, GridError> {
        let (mut values, mut items) = (Vec::new(), Vec::<Bytes>::new());
        for condition in conditions {
            let is_same = |earlier: &Condition| earlier.path().entity == condition.path().entity;
            let item = match conditions.iter().take(items.len()).position(is_same) {
                Some(earlier) => items.get(earlier).cloned(),
                None => self.last_item(agent, condition.entity()?)?,
            };
            let Some(item) = item else { break };
            let Some(value) = condition.select(item_to_json(&item)) else { break };
            values.push(value);
            items.push(item);
        }
        Ok(values)
    }

    fn last_item(&mut self, agent: &AgentRef, entity: EntityKey<'_>) -> Result<Option<Bytes>, GridError> {
        let key_of_head = entities::key(agent, &head_key(entity));
        let (mut stored, mut item) = (self.get(&key_of_head)?, None);
        for _ in 0..ITEM_READS_MAX {
            let Some(Row::Head(mut head)) = decode(stored.as_ref())? else { return Ok(None) };
            if head.length == 0 || !head.tail.is_empty() {
                return Ok(head.tail.pop());
            }
            let key = |first| entities::key(agent, &page_key(entity, head.generation, first));
            let page = self.rows.last_at_or_before(&key(0), &key(head.length - 1)).map_err(unreadable)?;
            let page = page.map(|(_, value)| value);
            self.count(page.as_ref().map_or(0, Bytes::len));
            item = decode(page.as_ref())?.and_then(|page| page.items().last().cloned());
            // A turn between the two reads may have replaced the list, and deleted the page.
            let again = self.get(&key_of_head)?;
            if again == stored {
                break;
            }
            stored = again;
        }
        Ok(item)
    }

    fn get(&mut self, key: &[u8]) -> Result<Option<Bytes>, GridError> {
        let row = self.rows.get(key).map_err(unreadable)?;
        self.count(row.as_ref().map_or(0, Bytes::len));
        Ok(row)
    }

    fn count(&mut self, bytes: usize) {
        self.rows_read += 1;
        self.bytes_read += bytes;
    }
}

/// Returns the agent to which a key of the entities belongs.
pub(super) fn agent_of(key: &[u8]) -> Result<AgentRef, GridError> {
    match entities::parse(key) {
        Some((agent, _)) => Ok(agent),
        None => Err(unreadable(format!("the key {key:?} is of no agent"))),
    }
}

fn decode(row: Option<&Bytes>) -> Result<Option<Row>, GridError> {
    row.map(|row| Row::decode(row)).transpose().map_err(unreadable)
}
