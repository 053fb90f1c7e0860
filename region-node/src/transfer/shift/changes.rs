//! The keys of shifted slots whose rows have changed since the shift last read them.

use afdg_region_machine::table::owned_rows::{is_keyed_by_id, slot_of};
use afdg_types::{GridError, Reason, Rows, SlotSet};
use bytes::Bytes;
use parking_lot::Mutex;
use std::{collections::BTreeSet, sync::Arc};

/// Memory for the keys. Beyond it, the target does not keep up, and the shift fails.
const BYTES_MAX: usize = 32 * 1024 * 1024;
/// Memory of a key besides its content.
const KEY_BYTES: usize = 64;

/// Shared by a replica's state machine and the shift that reads the replica. Cheap to clone.
#[derive(Clone, Default)]
pub struct Changes(Arc<Mutex<Option<Recorded>>>);

struct Recorded {
    slots: Arc<SlotSet>,
    keys: BTreeSet<Bytes>,
    bytes: usize,
}

/// Changes are recorded until this is dropped.
pub struct Recording {
    changes: Changes,
    slots: Arc<SlotSet>,
}

impl Changes {
    /// Begins to record. An entry that is being applied at this moment may be missed.
    pub fn record(&self, slots: SlotSet) -> Recording {
        let slots = Arc::new(slots);
        *self.0.lock() = Some(Recorded { slots: Arc::clone(&slots), keys: BTreeSet::new(), bytes: 0 });
        Recording { changes: self.clone(), slots }
    }

    /// Returns the slots whose changes are recorded.
    pub fn slots(&self) -> Option<Arc<SlotSet>> {
        self.0.lock().as_ref().map(|recorded| Arc::clone(&recorded.slots))
    }

    /// Returns `true` if a change concerns `slots`. `value` is `None` for a row that is about to be deleted.
    pub fn concerns(slots: &SlotSet, rows: &dyn Rows, key: &[u8], value: Option<&Bytes>) -> bool {
        let slot = match value {
            None if is_keyed_by_id(key) => match rows.get(key) {
                Ok(value) => value.and_then(|value| slot_of(key, &value)),
                Err(_) => return true,
            },
            value => slot_of(key, value.map_or(&[], |value| value)),
        };
        slot.is_some_and(|slot| slots.contains(slot))
    }

    /// Moves keys into the record. Their changes must be visible.
    pub fn add(&self, keys: &mut Vec<Bytes>) {
        if keys.is_empty() {
            return;
        }
        let (keys, mut recorded) = (keys.drain(..), self.0.lock());
        if let Some(Recorded { keys: known, bytes, .. }) = recorded.as_mut() {
            // Copied, because a key may be a slice of a large buffer.
            let new = keys.filter(|key| known.insert(Bytes::copy_from_slice(key)));
            *bytes += new.map(|key| KEY_BYTES + key.len()).sum::<usize>();
        }
        recorded.take_if(|recorded| recorded.bytes > BYTES_MAX);
    }

    /// Ends the record, because rows have changed without it.
    pub fn lose(&self) {
        *self.0.lock() = None;
    }
}

impl Recording {
    pub fn slots(&self) -> &Arc<SlotSet> {
        &self.slots
    }

    /// Returns the keys that have changed since the last call. Fails if some are missing.
    pub fn take(&self) -> Result<BTreeSet<Bytes>, GridError> {
        let mut recorded = self.changes.0.lock();
        let Some(recorded) = recorded.as_mut().filter(|recorded| self.is_own(recorded)) else {
            return Err(too_slow());
        };
        recorded.bytes = 0;
        Ok(std::mem::take(&mut recorded.keys))
    }

    fn is_own(&self, recorded: &Recorded) -> bool {
        Arc::ptr_eq(&recorded.slots, &self.slots)
    }
}

impl Drop for Recording {
    fn drop(&mut self) {
        self.changes.0.lock().take_if(|recorded| self.is_own(recorded));
    }
}

pub fn too_slow() -> GridError {
    GridError::new(Reason::Overloaded, "rows change faster than the target stores them")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_that_grows_too_large_fails_instead_of_missing_keys() {
        let changes = Changes::default();
        let recording = changes.record(SlotSet::all());
        changes.add(&mut vec!["a".into(), "a".into()]);
        assert_eq!(recording.take(), Ok(["a".into()].into()));
        changes.add(&mut vec![vec![0; BYTES_MAX].into()]);
        assert!(recording.take().is_err() && changes.slots().is_none());

        let next = changes.record(SlotSet::all());
        assert!(recording.take().is_err());
        drop(recording);
        assert_eq!(next.take(), Ok(BTreeSet::new()));
    }
}
