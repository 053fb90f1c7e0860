//! The slot of each row, and the rows of a set of slots.
//!
//! A region also stores rows of slots that it does not serve: while it receives them, while they are sealed, and until
//! they are purged. Such rows may be incomplete, and must be hidden from everything except the shift.

use super::{
    ACCEPTED, ACCEPTED_OFFSETS, DEAD_LETTERS, DECISIONS, ENTITIES, FINISHED, GARBAGE, IDLE, INBOX,
    INDEX_ENTRIES, LASTING_REPLIES, OUTBOX, PARTITION_HEADS, PARTS, POSITIONS, RECORDED_TURNS,
    ROUTER_REPLIES, SCHEDULE_PROGRESS, SCHEDULES, STEPS, SUBSCRIPTION_PREFIX_BYTES, TOMBSTONES, decode_value,
    inbox::Place, replies,
};
use afdg_types::{
    Rows, RowsError, RowsMut, Slot, SlotSet, prefix_end,
    segments::{CHUNKS, SEGMENTS, SegmentId},
};
use bytes::Bytes;
use std::{
    ops::{Deref, DerefMut},
    sync::Arc,
};

/// Rows per read of a [`walk`], at first and after large rows.
const PAGE_ROWS_MIN: usize = 8;
const PAGE_ROWS_MAX: usize = 64;
/// Size up to which the rows of one read count as small.
const SMALL_PAGE_BYTES: usize = 64 * 1024;

/// Where the rows of a table name their slot.
enum SlotIn {
    /// At this position of the key (u16 BE), so that the rows of a slot are one range after each prefix.
    Key(usize),
    /// The key contains a message id.
    Value,
    /// The rows describe the region, or are an index that the region derives from other rows.
    Nowhere,
}

fn slot_in(key: &[u8]) -> SlotIn {
    match key.first().copied() {
        Some(
            ENTITIES
            | RECORDED_TURNS
            | INBOX
            | OUTBOX
            | DEAD_LETTERS
            | SCHEDULES
            | SCHEDULE_PROGRESS
            | STEPS
            | FINISHED
            | IDLE
            | PARTS
            | DECISIONS
            | PARTITION_HEADS..=TOMBSTONES
            | SEGMENTS
            | CHUNKS,
        ) => SlotIn::Key(1),
        Some(GARBAGE) => SlotIn::Key(2),
        Some(ACCEPTED_OFFSETS | POSITIONS) => SlotIn::Key(SUBSCRIPTION_PREFIX_BYTES),
        Some(ACCEPTED | ROUTER_REPLIES | LASTING_REPLIES) => SlotIn::Value,
        _ => SlotIn::Nowhere,
    }
}

/// Returns the slot to which a row belongs. `None` for the region's own rows, and for malformed ones.
pub fn slot_of(key: &[u8], value: &[u8]) -> Option<Slot> {
    match slot_in(key) {
        SlotIn::Key(at) => Some(Slot(u16::from_be_bytes(*key.get(at..)?.first_chunk()?))),
        SlotIn::Value if key[0] == ACCEPTED => {
            Some(Slot::of(&decode_value::<Place>("place", value).ok()?.agent))
        }
        SlotIn::Value => Some(replies::decode(value).ok()?.slot),
        SlotIn::Nowhere => None,
    }
}

/// Returns `true` if [`slot_of`] needs the value of the row with this key.
pub fn is_keyed_by_id(key: &[u8]) -> bool {
    matches!(slot_in(key), SlotIn::Value)
}

/// Returns `true` for the key of a recorded reply.
pub fn is_reply(key: &[u8]) -> bool {
    matches!(key.first().copied(), Some(ROUTER_REPLIES | LASTING_REPLIES))
}

/// Returns the next key that can belong to `slots`, after a row with the slot `slot` that does not.
fn skip(key: &[u8], slot: Slot, slots: &SlotSet) -> Option<Vec<u8>> {
    match (slot_in(key), slots.first_from(slot)) {
        (SlotIn::Key(at), Some(next)) => Some([&key[..at], &next.0.to_be_bytes()].concat()),
        (SlotIn::Key(at), None) => prefix_end(&key[..at]),
        (SlotIn::Value | SlotIn::Nowhere, _) => Some(after(key)),
    }
}

fn after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

/// A part of the rows of some slots.
#[derive(Debug, Default)]
pub struct Walked {
    pub rows: Vec<(Bytes, Bytes)>,
    /// The key at which the next part begins, or `None` at the end.
    pub next: Option<Bytes>,
}

/// Returns the next rows of `slots`, without the content of segments. Stops when it has read `rows_max` rows of any slot,
/// or has found `bytes_target` bytes. So a part can be empty although others follow.
pub fn walk(
    rows: &dyn Rows,
    slots: &SlotSet,
    from: &[u8],
    rows_max: usize,
    bytes_target: usize,
) -> Result<Walked, RowsError> {
    let (mut walked, mut from) = (Walked::default(), from.to_vec());
    let (mut read, mut bytes, mut page_rows) = (0, 0, PAGE_ROWS_MIN);
    loop {
        let page = rows.scan(&from, Some(&[CHUNKS]), page_rows)?;
        if page.is_empty() {
            return Ok(walked);
        }
        let page_bytes: usize = page.iter().map(|(_, value)| value.len()).sum();
        page_rows = if page_bytes <= SMALL_PAGE_BYTES { PAGE_ROWS_MAX } else { PAGE_ROWS_MIN };
        for (key, value) in page {
            if key[..] < from[..] {
                continue;
            }
            if read >= rows_max || bytes >= bytes_target {
                return Ok(Walked { next: Some(key), ..walked });
            }
            read += 1;
            let next = match (slot_of(&key, &value), slot_in(&key)) {
                (Some(slot), _) if slots.contains(slot) => {
                    bytes += key.len() + value.len();
                    walked.rows.push((key.clone(), value));
                    Some(after(&key))
                }
                (Some(slot), _) => skip(&key, slot, slots),
                (None, SlotIn::Nowhere) => key.get(..1).map_or(Some(after(&key)), prefix_end),
                (None, _) => Some(after(&key)),
            };
            let Some(next) = next else { return Ok(walked) };
            from = next;
        }
    }
}

/// Rows without those of other slots. `R` is a reference to the rows. Cheap to clone if `R` is.
#[derive(Clone)]
pub struct OwnedRows<R> {
    rows: R,
    slots: Arc<SlotSet>,
}

impl<R> OwnedRows<R> {
    pub fn new(rows: R, slots: SlotSet) -> Self {
        Self { rows, slots: Arc::new(slots) }
    }

    pub fn slots(&self) -> &SlotSet {
        &self.slots
    }

    /// Returns the slot of a row that is hidden.
    fn hidden_slot(&self, key: &[u8], value: &[u8]) -> Option<Slot> {
        slot_of(key, value).filter(|slot| !self.slots.contains(*slot))
    }
}

impl<R: Deref<Target: Rows>> Rows for OwnedRows<R> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, RowsError> {
        Ok(self.rows.get(key)?.filter(|value| self.hidden_slot(key, value).is_none()))
    }

    /// `from` and `at` must have the same slot.
    fn last_at_or_before(&self, from: &[u8], at: &[u8]) -> Result<Option<(Bytes, Bytes)>, RowsError> {
        Ok(self
            .rows
            .last_at_or_before(from, at)?
            .filter(|(key, value)| self.hidden_slot(key, value).is_none()))
    }

    /// A scan within the replies hides none. Only their expiry scans them, which applies to all slots.
    ///
    /// A scan within the entries of indexes stays one read, so that it can't miss an entry that moves meanwhile.
    fn scan(&self, from: &[u8], to: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, RowsError> {
        let is_entry = |key: &[u8]| key.first() == Some(&INDEX_ENTRIES);
        if (is_reply(from) && to.is_some_and(is_reply)) || (is_entry(from) && to.is_some_and(is_entry)) {
            return self.rows.scan(from, to, limit);
        }
        // A scan without a limit must not read all hidden rows.
        const ROWS_AT_ONCE: usize = 1_024;
        let (mut found, mut from) = (Vec::new(), from.to_vec());
        while found.len() < limit {
            let wanted = (limit - found.len()).min(ROWS_AT_ONCE);
            let page = self.rows.scan(&from, to, wanted)?;
            let next = page.last().filter(|_| page.len() == wanted).and_then(|(key, value)| {
                self.hidden_slot(key, value)
                    .map_or_else(|| Some(after(key)), |slot| skip(key, slot, &self.slots))
            });
            found.extend(page.into_iter().filter(|(key, value)| self.hidden_slot(key, value).is_none()));
            let Some(next) = next else { break };
            from = next;
        }
        Ok(found)
    }
}

impl<R: DerefMut<Target: RowsMut>> RowsMut for OwnedRows<R> {
    fn put(&mut self, key: Bytes, value: Bytes) {
        self.rows.put(key, value);
    }

    fn delete(&mut self, key: Bytes) {
        self.rows.delete(key);
    }

    fn write_segment(&mut self, id: SegmentId, position: u64, chunk: Bytes) {
        self.rows.write_segment(id, position, chunk);
    }

    fn remove_segment(&mut self, id: SegmentId) {
        self.rows.remove_segment(id);
    }
}
