//! Reads the stored items of all agents of a type, for `afdg sql`.
//!
//! A page reads a bounded number of rows, past the node's cache, and may end within a list. Turns are committed meanwhile,
//! so the result is not a snapshot. If a list was cleared or cut since its previous part, it begins again: a part whose
//! first position is 0 replaces all earlier parts of its entity.

mod position;
#[cfg(test)]
mod tests;

use crate::store::unreadable;
use afdg_agent::row::{EntityKey, Head, Row, RowKey, entity_end, head_key, page_key};
use afdg_proto::pb::{
    admin::EntityPart,
    internal::{ReadAgentDataRequest, ReadAgentDataResponse},
};
use afdg_region_machine::table::entities;
use afdg_types::{AgentRef, GridError, Rows, SLOTS, Slot, prefix_end, topics::key_hash};
use bytes::Bytes;
use position::{ListPosition, Position};

/// A page ends once its parts have this size.
const PAGE_BYTES_TARGET: usize = 1024 * 1024;
/// A page ends once it has read this many rows. An empty scan counts as one.
const READ_ROWS_TARGET: usize = 8_192;
/// A page ends once it has read this many bytes, including those that it has skipped.
const READ_BYTES_TARGET: usize = 4 * 1024 * 1024;
/// Rows of one scan. Few, because each may have a mebibyte.
const ROWS_AT_ONCE: usize = 16;
/// Upper bounds of the size that the encoding adds.
const PART_OVERHEAD_BYTES: usize = 24;
const ITEM_OVERHEAD_BYTES: usize = 4;

/// Reads one page. The caller sets `next_slot`.
pub fn page(rows: &dyn Rows, request: ReadAgentDataRequest) -> Result<ReadAgentDataResponse, GridError> {
    let [first_slot, end_slot] =
        [request.first_slot, request.end_slot].map(|slot| Slot(slot.min(SLOTS.into()) as u16));
    let agent_type = request.r#type.as_str();
    let mut next = Some(Position::decode(&request.from, first_slot, agent_type)?);
    let mut reader =
        Reader { rows, agent_type, end_slot, parts: Vec::new(), part_bytes: 0, rows_read: 0, bytes_read: 0 };
    while let Some(position) = next.take_if(|_| !reader.is_exhausted()) {
        next = match position {
            Position::Row(key) => reader.read_heads(key)?,
            Position::List(list) => Some(reader.read_list(list)?),
        };
    }
    let next = next.map(|position| position.encode()).transpose()?.unwrap_or_default();
    Ok(ReadAgentDataResponse { parts: reader.parts, next, ..Default::default() })
}

/// Collects the parts of a page, and counts its reads.
struct Reader<'a> {
    rows: &'a dyn Rows,
    agent_type: &'a str,
    end_slot: Slot,
    parts: Vec<EntityPart>,
    part_bytes: usize,
    rows_read: usize,
    bytes_read: usize,
}

impl Reader<'_> {
    fn is_exhausted(&self) -> bool {
        self.part_bytes >= PAGE_BYTES_TARGET
            || self.rows_read >= READ_ROWS_TARGET
            || self.bytes_read >= READ_BYTES_TARGET
    }

    /// Reads the type's next rows in the slot of `from`, up to the first list with pages. Returns `None` after the last slot.
    fn read_heads(&mut self, from: Vec<u8>) -> Result<Option<Position>, GridError> {
        let Some(slot) = slot_of(&from).filter(|slot| slot.0 < self.end_slot.0) else { return Ok(None) };
        let mut prefix = entities::of_type(slot, self.agent_type, 0, "");
        prefix.truncate(prefix.len() - size_of::<u16>());
        let end = prefix_end(&prefix).unwrap_or_else(|| entities::END.to_vec());
        let rows = self.scan(&from.max(prefix), &end, ROWS_AT_ONCE)?;
        for (key, value) in &rows {
            if self.part_bytes >= PAGE_BYTES_TARGET {
                return Ok(Some(Position::Row(key.to_vec())));
            }
            let (agent, row_key) =
                entities::parse(key).ok_or_else(|| unreadable(format!("the key {key:?} is of no agent")))?;
            match RowKey::parse(row_key).map_err(unreadable)? {
                RowKey::Head { entity } => match decode_head(value)? {
                    head if head.tail_first > 0 => {
                        return Ok(Some(Position::List(ListPosition::start(agent, entity.to_string()))));
                    }
                    head if head.tail.is_empty() => {}
                    head => self.push(&agent, entity, 0, head.tail),
                },
                // The pages of a cleared list, which are deleted in the background.
                RowKey::Page { entity, .. } => return Ok(Some(after(&agent, entity))),
            }
        }
        if let Some((last, _)) = rows.get(ROWS_AT_ONCE - 1) {
            return Ok(Some(Position::Row([&last[..], &[0]].concat())));
        }
        // One row of any type skips all empty slots.
        let [from, to] = [Slot(slot.0 + 1), self.end_slot].map(entities::slot_prefix);
        let next_slot = self.scan(&from, &to, 1)?.pop().and_then(|(key, _)| slot_of(&key));
        Ok(next_slot.map(|slot| Position::Row(entities::slot_prefix(slot).to_vec())))
    }

    /// Reads the next items of a list.
    fn read_list(&mut self, list: ListPosition) -> Result<Position, GridError> {
        let entity = EntityKey::new(&list.entity).map_err(unreadable)?;
        let head = self.head(&list.agent, entity)?;
        // The last item of the previous part is read again, to detect a list that was cut and has grown since.
        let first = list.next.saturating_sub(1);
        let mut items = self.items(&list.agent, entity, &head, first)?;
        if list.next > 0 {
            let last_hash = items.first().map(|item| key_hash(item));
            if head.generation != list.generation || last_hash != Some(list.last_hash) {
                self.push(&list.agent, entity, 0, Vec::new());
                return Ok(Position::List(ListPosition::start(list.agent, list.entity)));
            }
            items.remove(0);
        }
        let next = list.next + items.len() as u64;
        let last_hash = items.last().map_or(list.last_hash, |item| key_hash(item));
        if !items.is_empty() {
            self.push(&list.agent, entity, list.next, items);
        }
        if next >= head.length {
            return Ok(after(&list.agent, entity));
        }
        Ok(Position::List(ListPosition { generation: head.generation, next, last_hash, ..list }))
    }

    /// Returns consecutive items from `first` on: at least two, unless the list ends or changes meanwhile.
    fn items(
        &mut self,
        agent: &AgentRef,
        entity: EntityKey<'_>,
        head: &Head,
        first: u64,
    ) -> Result<Vec<Bytes>, GridError> {
        if let Some(skipped) = first.checked_sub(head.tail_first) {
            return Ok(head.tail.iter().skip(skipped as usize).cloned().collect());
        }
        let key = |index| entities::key(agent, &page_key(entity, head.generation, index));
        let containing = self.rows.last_at_or_before(&key(0), &key(first)).map_err(unreadable)?;
        let from = containing.map_or_else(|| key(first), |(key, _)| key);
        let (mut items, mut bytes) = (Vec::new(), self.part_bytes);
        for (key, value) in self.scan(&from, &key(head.tail_first), ROWS_AT_ONCE)? {
            let page_first = key.last_chunk().map_or(0, |index| u64::from_be_bytes(*index));
            let Some(skipped) = (first + items.len() as u64).checked_sub(page_first) else { break };
            items.extend(
                Row::decode(&value).map_err(unreadable)?.items().iter().skip(skipped as usize).cloned(),
            );
            bytes += value.len();
            if bytes >= PAGE_BYTES_TARGET && items.len() > 1 {
                return Ok(items);
            }
        }
        // The tail continues these pages only if no turn has changed it since.
        if self.head(agent, entity)? != *head {
            return Ok(items);
        }
        if first + items.len() as u64 == head.tail_first {
            items.extend(head.tail.iter().cloned());
        }
        if items.len() < 2 && first + (items.len() as u64) < head.length {
            return Err(unreadable(format!(
                "entity '{entity}' of {agent} lacks items after position {first}"
            )));
        }
        Ok(items)
    }

    fn push(&mut self, agent: &AgentRef, entity: EntityKey<'_>, first: u64, items: Vec<Bytes>) {
        let (key, entity) = (agent.key().to_owned(), entity.to_string());
        let item_bytes: usize = items.iter().map(|item| item.len() + ITEM_OVERHEAD_BYTES).sum();
        self.part_bytes += key.len() + entity.len() + item_bytes + PART_OVERHEAD_BYTES;
        self.parts.push(EntityPart { key, entity, first, items });
    }

    fn head(&mut self, agent: &AgentRef, entity: EntityKey<'_>) -> Result<Head, GridError> {
        let row = self.rows.get(&entities::key(agent, &head_key(entity))).map_err(unreadable)?;
        self.rows_read += 1;
        row.map_or_else(|| Ok(Head::default()), |row| decode_head(&row))
    }

    fn scan(&mut self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<(Bytes, Bytes)>, GridError> {
        let rows = self.rows.scan(from, Some(to), limit).map_err(unreadable)?;
        self.rows_read += rows.len().max(1);
        self.bytes_read += rows.iter().map(|(_, value)| value.len()).sum::<usize>();
        Ok(rows)
    }
}

fn slot_of(key: &[u8]) -> Option<Slot> {
    Some(Slot(u16::from_be_bytes(*key.strip_prefix(entities::START)?.first_chunk()?)))
}

/// Returns the position after all rows of an entity.
fn after(agent: &AgentRef, entity: EntityKey<'_>) -> Position {
    Position::Row(entities::key(agent, &entity_end(entity)).to_vec())
}

fn decode_head(row: &[u8]) -> Result<Head, GridError> {
    match Row::decode(row).map_err(unreadable)? {
        Row::Head(head) => Ok(head),
        Row::Page(_) => Err(unreadable("the key of a head has a page")),
    }
}
