//! Writes and deletes the rows of slots that are shifted. Their bytes stay as they are.

use super::{
    ACCEPTED_OFFSETS, DECISIONS, FINISHED, IDLE, finished, idle,
    owned_rows::{is_keyed_by_id, is_reply, slot_of},
    replies,
};
use afdg_types::{
    RowsError, RowsMut, SlotSet,
    planted::{Bug, planted},
    segments::{self, CHUNKS, SEGMENTS, SegmentId},
};
use bytes::Bytes;

/// Writes a row of `slots`, or appends a chunk to its segment. Writing the same again changes nothing. `held` are
/// the region's own slots.
///
/// Returns `false` if the row belongs elsewhere or is malformed, or if the chunk's predecessor is missing.
pub(crate) fn put(
    rows: &mut dyn RowsMut,
    (slots, held): (&SlotSet, &SlotSet),
    key: &Bytes,
    value: &Bytes,
) -> Result<bool, RowsError> {
    if !slot_of(key, value).is_some_and(|slot| slots.contains(slot)) || key[0] == SEGMENTS {
        return Ok(false);
    }
    if key[0] == CHUNKS {
        return append(rows, key, value);
    }
    if key[0] == ACCEPTED_OFFSETS && planted(Bug::OffsetsNotShifted)
        || key[0] == DECISIONS && planted(Bug::DecisionsNotShifted)
    {
        return Ok(true);
    }
    if key[0] == FINISHED {
        let (Some(key), Ok(ended)) = (finished::Key::decode(key), finished::decode(value)) else {
            return Ok(false);
        };
        return finished::put(rows, &key, &ended).map(|()| true);
    }
    if key[0] == IDLE {
        let Some((agent, since_ms)) = idle::decode(key, value) else { return Ok(false) };
        return idle::put(rows, &agent, since_ms).map(|()| true);
    }
    // Ids are unique, unless a handler has made other calls when its turn ran again. The region's own row stays then.
    let earlier = if is_keyed_by_id(key) { rows.get(key)? } else { None };
    if earlier.as_ref().and_then(|earlier| slot_of(key, earlier)).is_some_and(|slot| held.contains(slot)) {
        return Ok(true);
    }
    if !is_reply(key) {
        rows.put(key.clone(), value.clone());
        return Ok(true);
    }
    let (Some(id), Ok(reply)) = (replies::id_of(key), replies::decode(value)) else {
        return Ok(false);
    };
    if earlier.is_some() && !planted(Bug::OldExpiryKept) {
        replies::forget(rows, id)?;
    }
    replies::adopt(rows, id, reply)?;
    Ok(true)
}

/// Deletes a row or a segment if it exists and belongs to `slots`.
pub(crate) fn delete(rows: &mut dyn RowsMut, slots: &SlotSet, key: &Bytes) -> Result<(), RowsError> {
    match rows.get(key)? {
        Some(value) if slot_of(key, &value).is_some_and(|slot| slots.contains(slot)) => {
            delete_found(rows, key)
        }
        _ => Ok(()),
    }
}

/// Deletes a row that exists, with its index or its segment.
pub(crate) fn delete_found(rows: &mut dyn RowsMut, key: &Bytes) -> Result<(), RowsError> {
    if let Some(key) = finished::Key::decode(key) {
        return finished::delete(rows, &key);
    }
    let segment = SegmentId::from_key(key).filter(|_| key[0] == SEGMENTS);
    match (segment, replies::id_of(key)) {
        (Some((id, _)), _) => segments::delete(rows, id),
        (None, Some(id)) => replies::forget(rows, id)?,
        (None, None) => rows.delete(key.clone()),
    }
    Ok(())
}

fn append(rows: &mut dyn RowsMut, key: &[u8], chunk: &Bytes) -> Result<bool, RowsError> {
    let parsed =
        SegmentId::from_key(key).and_then(|(id, rest)| Some((id, u64::from_be_bytes(rest.try_into().ok()?))));
    match parsed.filter(|_| !chunk.is_empty()) {
        Some((id, position)) => segments::append_at(rows, id, position, chunk.clone()),
        None => Ok(false),
    }
}
