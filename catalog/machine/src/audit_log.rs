//! The audit log, and the rules by which it deletes records.

use crate::limits::{AUDIT_BYTES_MAX, AUDIT_DAYS_MAX, AUDIT_RECORDS_MIN};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The actor of the actions that the catalog carries out on its own.
pub const CATALOG_ACTOR: &str = "catalog";

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
/// Number of consecutive indexes whose records share a chunk.
const CHUNK_INDEXES: u64 = 256;
/// The memory of a record besides its texts. Replicas must agree on it, so it must never change.
const RECORD_BYTES: usize = 128;

/// One recorded action of an administrator, or of the catalog itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRecord {
    /// Index of the log entry that holds the action.
    pub index: u64,
    pub at_ms: u64,
    pub actor: String,
    pub reason: String,
    pub action: String,
}

/// The records, oldest first.
///
/// Each command clones and compares the catalog's state. So clones share their chunks, and a new record copies one chunk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuditLog {
    /// By index divided by [`CHUNK_INDEXES`]. No chunk is empty.
    chunks: Arc<BTreeMap<u64, Arc<Vec<AuditRecord>>>>,
    records: usize,
    bytes: usize,
}

impl AuditLog {
    pub fn len(&self) -> usize {
        self.records
    }

    pub fn is_empty(&self) -> bool {
        self.records == 0
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &AuditRecord> {
        self.chunks.values().flat_map(|chunk| chunk.iter())
    }

    /// Returns the newest record.
    pub fn back(&self) -> Option<&AuditRecord> {
        self.iter().next_back()
    }

    /// Returns the records with a higher index, oldest first.
    pub fn after(&self, index: u64) -> impl Iterator<Item = &AuditRecord> {
        let chunks = self.chunks.range(index / CHUNK_INDEXES..).flat_map(|(_, chunk)| chunk.iter());
        chunks.skip_while(move |record| record.index <= index)
    }

    /// Returns the records with a lower index, newest first.
    pub fn before(&self, index: u64) -> impl Iterator<Item = &AuditRecord> {
        let chunks = self.chunks.range(..=index / CHUNK_INDEXES).flat_map(|(_, chunk)| chunk.iter());
        chunks.rev().skip_while(move |record| record.index >= index)
    }

    /// Returns the records that `other` lacks. Skips the chunks that both share.
    pub(crate) fn without<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a AuditRecord> {
        self.chunks.iter().flat_map(|(number, chunk)| {
            let others = other.chunks.get(number);
            let is_shared = others.is_some_and(|others| Arc::ptr_eq(chunk, others));
            let others = others.map_or(&[][..], |others| others.as_slice());
            let changed = if is_shared { &[] } else { chunk.as_slice() };
            changed
                .iter()
                .filter(|record| others.binary_search_by_key(&record.index, |other| other.index).is_err())
        })
    }

    /// Adds a record with a higher index than all others, and deletes none.
    pub(crate) fn push(&mut self, record: AuditRecord) {
        self.records += 1;
        self.bytes += record.bytes();
        let chunk = Arc::make_mut(&mut self.chunks).entry(record.index / CHUNK_INDEXES).or_default();
        Arc::make_mut(chunk).push(record);
    }

    /// Deletes the records that have expired at `now_ms`, and makes room for `record`. Then adds it.
    pub(crate) fn add_by_age(&mut self, record: AuditRecord, now_ms: u64) {
        let oldest_ms = now_ms.saturating_sub(AUDIT_DAYS_MAX * DAY_MS);
        let spare = self.iter().take((self.records + 1).saturating_sub(AUDIT_RECORDS_MIN));
        self.remove(spare.take_while(|old| old.at_ms < oldest_ms).map(|old| old.index).collect());
        if self.bytes + record.bytes() > AUDIT_BYTES_MAX {
            // The search reads all records, so it makes room for thousands.
            self.remove(self.beyond_fair_shares(AUDIT_BYTES_MAX / 16 * 15));
        }
        self.push(record);
    }

    /// Adds a record as format versions before [`afdg_types::Feature::AuditByAge`] do. If the log is full, deletes the oldest
    /// record. The catalog's own records take at most half of the log.
    pub(crate) fn add_by_number(&mut self, record: AuditRecord) {
        self.push(record);
        if self.records > AUDIT_RECORDS_MIN {
            let own = || self.iter().filter(|record| record.actor == CATALOG_ACTOR);
            let oldest =
                if own().count() > AUDIT_RECORDS_MIN / 2 { own().next() } else { self.iter().next() };
            self.remove(oldest.map(|record| record.index).into_iter().collect());
        }
    }

    /// Returns `true` if the records are in order and within the limit.
    pub(crate) fn is_consistent(&self) -> bool {
        self.bytes <= AUDIT_BYTES_MAX && self.iter().is_sorted_by(|one, next| one.index < next.index)
    }

    /// Returns the indexes of the records that don't fit if days share `bytes_max` fairly, and so do the actors of each day.
    /// These are the oldest records of the busiest actors on the busiest days.
    fn beyond_fair_shares(&self, bytes_max: usize) -> BTreeSet<u64> {
        let mut records: Vec<&AuditRecord> = self.iter().rev().collect();
        interleave(&mut records, |record| (record.at_ms / DAY_MS, record.actor.as_str()));
        interleave(&mut records, |record| record.at_ms / DAY_MS);
        let mut bytes = 0;
        let fits = |record: &&&AuditRecord| {
            bytes += record.bytes();
            bytes <= bytes_max
        };
        records.iter().skip_while(fits).map(|record| record.index).collect()
    }

    fn remove(&mut self, indexes: BTreeSet<u64>) {
        for number in BTreeSet::from_iter(indexes.iter().map(|index| index / CHUNK_INDEXES)) {
            let chunks = Arc::make_mut(&mut self.chunks);
            let mut chunk = Arc::unwrap_or_clone(chunks.remove(&number).unwrap_or_default());
            for removed in chunk.extract_if(.., |record| indexes.contains(&record.index)) {
                self.records -= 1;
                self.bytes -= removed.bytes();
            }
            if !chunk.is_empty() {
                chunk.shrink_to_fit();
                chunks.insert(number, Arc::new(chunk));
            }
        }
    }
}

impl AuditRecord {
    fn bytes(&self) -> usize {
        RECORD_BYTES + self.actor.len() + self.reason.len() + self.action.len()
    }
}

/// Sorts the records by the bytes that their group has up to each. So in any prefix, groups are complete or equally large.
fn interleave<'a, G: Ord>(records: &mut Vec<&'a AuditRecord>, group_of: impl Fn(&'a AuditRecord) -> G) {
    let mut groups = BTreeMap::<G, usize>::new();
    let mut ranked = Vec::with_capacity(records.len());
    for record in records.drain(..) {
        let bytes = groups.entry(group_of(record)).or_default();
        *bytes += record.bytes();
        ranked.push((*bytes, record));
    }
    ranked.sort_by_key(|(bytes, _)| *bytes);
    records.extend(ranked.into_iter().map(|(_, record)| record));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(log: &mut AuditLog, day: u64, actor: &str, action_bytes: usize) {
        let index = log.back().map_or(1, |last| last.index + 1);
        let (at_ms, actor, action) = (day * DAY_MS, actor.to_owned(), "x".repeat(action_bytes));
        log.add_by_age(AuditRecord { index, at_ms, actor, reason: String::new(), action }, at_ms);
    }

    #[test]
    fn a_week_of_floods_displaces_only_their_own_records() {
        let mut log = AuditLog::default();
        (0..2_000).for_each(|_| add(&mut log, 1, "ann", 100));
        for day in 2..9 {
            add(&mut log, day, "bob", 4_000);
            (0..5_000).for_each(|_| add(&mut log, day, "eve", 4_000));
        }
        // Anonymous clients choose their names.
        (0..10_000).for_each(|number| add(&mut log, 9, &format!("eve-{number}"), 4_000));
        let of = |actor| log.iter().filter(|record| record.actor == actor).count();
        assert_eq!((of("ann"), of("bob")), (2_000, 7));
        assert!(log.is_consistent() && log.bytes > AUDIT_BYTES_MAX / 8 * 7, "{} bytes", log.bytes);
    }

    #[test]
    fn records_expire_except_for_the_latest() {
        let mut log = AuditLog::default();
        (0..3_000).for_each(|_| add(&mut log, 1, "ann", 1));
        add(&mut log, 1 + AUDIT_DAYS_MAX, "ann", 1);
        let before = log.clone();
        assert_eq!(before.len(), 3_001);
        add(&mut log, 2 + AUDIT_DAYS_MAX, "ann", 1);
        let indexes =
            |records: &mut dyn Iterator<Item = &AuditRecord>| Vec::from_iter(records.map(|one| one.index));
        assert_eq!(indexes(&mut log.iter()), Vec::from_iter(2_003..=3_002));
        assert_eq!(indexes(&mut before.without(&log)), Vec::from_iter(1..2_003));
        assert_eq!(indexes(&mut log.without(&before)), [3_002]);
        assert_eq!(indexes(&mut log.after(2_815)), Vec::from_iter(2_816..=3_002));
        assert_eq!(indexes(&mut log.before(2_816)), Vec::from_iter((2_003..2_816).rev()));
    }
}
