//! The uncommitted rows of an agent.

use afdg_agent::{host::RowWrite, row::Row};
use bytes::Bytes;
use std::{collections::BTreeMap, ops::Bound, sync::Arc};

/// Numbers the turns of one leadership. Later turns of an agent have greater numbers.
pub type TurnNumber = u64;

/// The newest uncommitted rows of one agent, with keys relative to the agent.
///
/// The agent's next turn reads them before they are committed. Cheap to clone: the turn keeps its own version
/// while later turns change this one.
#[derive(Clone, Debug, Default)]
pub struct Overlay {
    /// `None` until the first write, so that most turns allocate nothing for their overlay.
    rows: Option<Arc<BTreeMap<Bytes, Written>>>,
}

/// The turn that wrote a row last, and the row, or `None` if the turn deleted it.
type Written = (TurnNumber, Option<Arc<Row>>);

impl Overlay {
    pub fn is_empty(&self) -> bool {
        self.rows().is_empty()
    }

    /// Returns `None` if the row is unchanged, and `Some(None)` if it is deleted.
    pub fn get(&self, key: &[u8]) -> Option<Option<Arc<Row>>> {
        self.rows().get(key).map(|(_, row)| row.clone())
    }

    /// Returns the changed rows with keys from `from` (inclusive) to `to` (exclusive).
    pub fn range(
        &self,
        from: &[u8],
        to: &[u8],
    ) -> impl DoubleEndedIterator<Item = (&Bytes, Option<&Arc<Row>>)> {
        // `BTreeMap::range` panics if the start is greater than the end.
        let to = to.max(from);
        let range = self.rows().range::<[u8], _>((Bound::Included(from), Bound::Excluded(to)));
        range.map(|(key, (_, row))| (key, row.as_ref()))
    }

    /// Adds the writes of a turn.
    pub fn write(&mut self, number: TurnNumber, writes: &[RowWrite]) {
        if writes.is_empty() {
            return;
        }
        let rows = Arc::make_mut(self.rows.get_or_insert_default());
        for write in writes {
            match write {
                RowWrite::Put(key, row) => {
                    rows.insert(key.clone(), (number, Some(Arc::clone(row))));
                }
                RowWrite::Delete(key) => {
                    rows.insert(key.clone(), (number, None));
                }
                // Rows under the prefix are never read again.
                RowWrite::DropPrefix { .. } => {}
            }
        }
    }

    /// Removes the writes of all turns up to `number`, because they are committed.
    pub fn remove_committed(&mut self, number: TurnNumber) {
        if let Some(rows) = self.rows.as_mut().filter(|rows| !rows.is_empty()) {
            Arc::make_mut(rows).retain(|_, (written_by, _)| *written_by > number);
        }
    }

    fn rows(&self) -> &BTreeMap<Bytes, Written> {
        static EMPTY: BTreeMap<Bytes, Written> = BTreeMap::new();
        self.rows.as_deref().unwrap_or(&EMPTY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_may_be_empty_or_inverted() {
        let mut overlay = Overlay::default();
        overlay.write(
            1,
            &[RowWrite::Delete(Bytes::from_static(b"b")), RowWrite::Delete(Bytes::from_static(b"c"))],
        );
        let keys =
            |from: &[u8], to: &[u8]| overlay.range(from, to).map(|(key, _)| key.to_vec()).collect::<Vec<_>>();
        assert_eq!(keys(b"a", b"c"), [b"b".to_vec()]);
        assert!(keys(b"b", b"b").is_empty() && keys(b"c", b"a").is_empty());
    }

    #[test]
    fn a_commit_removes_what_no_later_turn_has_written() {
        let mut overlay = Overlay::default();
        let [a, b] = [b"a", b"b"].map(|key| Bytes::from_static(key));
        overlay.write(1, &[RowWrite::Delete(a.clone()), RowWrite::Delete(b.clone())]);
        let seen = overlay.clone();
        overlay.write(2, &[RowWrite::Delete(b.clone())]);
        overlay.remove_committed(1);
        assert!(overlay.get(&a).is_none() && overlay.get(&b).is_some());
        assert!(seen.get(&a).is_some(), "a running turn keeps its version");
    }
}
