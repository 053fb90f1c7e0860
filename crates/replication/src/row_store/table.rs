//! A table in memory: the rows that have changed since some moment, including deletions.

use super::Change;
use bytes::Bytes;
use std::{
    borrow::Borrow,
    cmp::Ordering,
    collections::{BTreeMap, btree_map},
    iter::Peekable,
    ops::Bound::{Excluded, Included, Unbounded},
};

/// Memory used by a row besides the bytes of its key and value: two handles, its share of a map node, and the
/// rounding of two allocations.
pub(super) const ROW_BYTES: usize = 176;

#[derive(Debug, Default)]
pub(super) struct Table {
    rows: BTreeMap<Key, Option<Bytes>>,
    pub bytes: usize,
    /// Number of deletions that were put into the table.
    pub deletions: u64,
}

impl Table {
    pub fn put(&mut self, (key, value): Change) {
        self.put_key(Key::new(key), value);
    }

    fn put_key(&mut self, key: Key, value: Option<Bytes>) {
        let bytes = |value: &Option<Bytes>| value.as_ref().map_or(0, Bytes::len);
        let key_bytes = key.bytes.len() + ROW_BYTES;
        self.bytes += bytes(&value);
        self.deletions += u64::from(value.is_none());
        match self.rows.insert(key, value) {
            Some(old) => self.bytes -= bytes(&old),
            None => self.bytes += key_bytes,
        }
    }

    /// Applies all changes of a newer table.
    pub fn put_all(&mut self, newer: Table) {
        for (key, value) in newer.rows {
            self.put_key(key, value);
        }
    }

    pub fn get(&self, key: &[u8]) -> Option<&Option<Bytes>> {
        let key = KeySlice::new(key);
        self.rows.get(&key as &dyn Keyed)
    }

    /// Returns the keys of all changes.
    pub fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.rows.keys().map(|key| &key.bytes)
    }

    /// Returns the keys of all rows that are not deleted.
    pub fn puts(&self) -> impl Iterator<Item = &Bytes> {
        self.rows.iter().filter(|(_, value)| value.is_some()).map(|(key, _)| &key.bytes)
    }

    pub fn len(&self) -> usize {
        self.rows.len()
    }

    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    fn range(&self, from: &[u8], before: Option<&[u8]>) -> btree_map::Range<'_, Key, Option<Bytes>> {
        let (from, before) = (KeySlice::new(from), before.map(KeySlice::new));
        let before = before.as_ref().map_or(Unbounded, |before| Excluded(before as &dyn Keyed));
        self.rows.range::<dyn Keyed, _>((Included(&from as &dyn Keyed), before))
    }
}

/// A key with its first bytes as a number. Most comparisons then don't read the key's own memory, which is
/// seldom in the processor's cache.
#[derive(Debug)]
struct Key {
    head: u128,
    bytes: Bytes,
}

/// A borrowed key, for lookups.
struct KeySlice<'a> {
    head: u128,
    bytes: &'a [u8],
}

/// Returns the first 16 bytes of a key, padded with zeros. If two keys have different heads, their heads
/// have the same order as the keys.
///
/// Eight bytes would not tell apart the many keys that begin with a table and a time of eight bytes.
fn head_of(key: &[u8]) -> u128 {
    if let Some(head) = key.first_chunk() {
        return u128::from_be_bytes(*head);
    }
    let mut head = [0; 16];
    head[..key.len()].copy_from_slice(key);
    u128::from_be_bytes(head)
}

impl Key {
    fn new(bytes: Bytes) -> Self {
        Self { head: head_of(&bytes), bytes }
    }
}

impl<'a> KeySlice<'a> {
    fn new(bytes: &'a [u8]) -> Self {
        Self { head: head_of(bytes), bytes }
    }
}

/// Common interface of [`Key`] and [`KeySlice`], so that a map of keys can be searched with a slice.
trait Keyed {
    fn head(&self) -> u128;
    fn bytes(&self) -> &[u8];
}

impl Keyed for Key {
    fn head(&self) -> u128 {
        self.head
    }

    fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

impl Keyed for KeySlice<'_> {
    fn head(&self) -> u128 {
        self.head
    }

    fn bytes(&self) -> &[u8] {
        self.bytes
    }
}

impl<'a> Borrow<dyn Keyed + 'a> for Key {
    fn borrow(&self) -> &(dyn Keyed + 'a) {
        self
    }
}

impl Ord for dyn Keyed + '_ {
    fn cmp(&self, other: &Self) -> Ordering {
        // A search passes many smaller keys. This way, each of them takes one comparison.
        if self.head() > other.head() {
            return Ordering::Greater;
        }
        self.head().cmp(&other.head()).then_with(|| self.bytes().cmp(other.bytes()))
    }
}

impl PartialOrd for dyn Keyed + '_ {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for dyn Keyed + '_ {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for dyn Keyed + '_ {}

impl Ord for Key {
    fn cmp(&self, other: &Self) -> Ordering {
        (self as &dyn Keyed).cmp(other)
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl Eq for Key {}

type Range<'a> = btree_map::Range<'a, Key, Option<Bytes>>;

/// Several tables read as one, in key order, including deletions. Of equal keys, the row of the newest table
/// is returned.
pub(super) struct Layers<'a> {
    /// Newest first.
    layers: Vec<Layer<'a>>,
    to: Option<&'a [u8]>,
}

struct Layer<'a> {
    table: &'a Table,
    rows: Peekable<Range<'a>>,
    /// The table contains a writer's uncommitted changes, which the store's gaps don't cover.
    is_own: bool,
}

/// A row of [`Layers`].
#[derive(Clone, Copy)]
pub(super) struct LayerRow<'a> {
    pub key: &'a Bytes,
    /// `None` if the row was deleted.
    pub value: &'a Option<Bytes>,
    pub is_own: bool,
}

impl<'a> Layers<'a> {
    /// Returns the rows of `from..to` in a store's `tables`, which must be ordered from newest to oldest.
    pub fn new(tables: impl IntoIterator<Item = &'a Table>, from: &[u8], to: Option<&'a [u8]>) -> Self {
        Self::under(None, tables, from, to)
    }

    /// Like [`Self::new`], but with the uncommitted changes `own` of a writer above the tables.
    pub fn under(
        own: Option<&'a Table>,
        tables: impl IntoIterator<Item = &'a Table>,
        from: &[u8],
        to: Option<&'a [u8]>,
    ) -> Self {
        if to.is_some_and(|to| to <= from) {
            return Self { layers: Vec::new(), to };
        }
        let own = own.into_iter().filter(|own| !own.is_empty()).map(|table| (table, true));
        let layers = own.chain(tables.into_iter().map(|table| (table, false)));
        let layer = |(table, is_own): (&'a Table, bool)| Layer {
            table,
            rows: table.range(from, to).peekable(),
            is_own,
        };
        Self { layers: layers.map(layer).collect(), to }
    }

    pub fn next_row(&mut self) -> Option<LayerRow<'a>> {
        if let [only] = self.layers.as_mut_slice() {
            let is_own = only.is_own;
            return only.rows.next().map(|(key, value)| LayerRow { key: &key.bytes, value, is_own });
        }
        let first =
            self.layers.iter_mut().filter_map(|layer| layer.rows.peek().map(|(key, _)| *key)).min()?;
        let mut newest = None;
        for layer in &mut self.layers {
            if let Some((key, value)) = layer.rows.next_if(|(key, _)| *key == first) {
                newest = newest.or(Some(LayerRow { key: &key.bytes, value, is_own: layer.is_own }));
            }
        }
        newest
    }

    /// Skips the rows of the store before `key`. A writer's uncommitted changes are not skipped.
    pub fn skip_to(&mut self, key: &[u8]) {
        let from = self.to.map_or(key, |to| key.min(to));
        for layer in self.layers.iter_mut().filter(|layer| !layer.is_own) {
            layer.rows = layer.table.range(from, self.to).peekable();
        }
    }
}

impl<'a> Iterator for Layers<'a> {
    type Item = (&'a Bytes, &'a Option<Bytes>);

    fn next(&mut self) -> Option<Self::Item> {
        self.next_row().map(|row| (row.key, row.value))
    }
}

/// Like [`Layers`], but read from the end.
pub(super) struct LayersBackwards<'a> {
    pub own: &'a Table,
    /// Newest first.
    pub tables: Vec<&'a Table>,
    pub from: &'a [u8],
}

impl<'a> LayersBackwards<'a> {
    /// Returns the last row before `before`. Of the store's tables, only rows before `store_before` count.
    pub fn last(&self, before: &[u8], store_before: &[u8]) -> Option<LayerRow<'a>> {
        let last_of = |table: &'a Table, before: &[u8], is_own| {
            let rows = (self.from < before).then(|| table.range(self.from, Some(before)))?.next_back();
            rows.map(|(key, value)| LayerRow { key: &key.bytes, value, is_own })
        };
        let own = last_of(self.own, before, true);
        let store = self.tables.iter().filter_map(|table| last_of(table, store_before, false));
        // Of equal keys, the first one is the newest. `max_by` would return the last one.
        own.into_iter().chain(store).reduce(|best, next| if next.key > best.key { next } else { best })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_ordered_by_their_bytes() {
        let mut keys: Vec<Vec<u8>> = vec![vec![]];
        for length in 1..=3 {
            for at in [0, 14, 15, 16] {
                for byte in [0, 1, 255] {
                    let mut key = vec![7; at];
                    key.resize(at + length, byte);
                    keys.push(key);
                }
            }
        }
        for (one, other) in keys.iter().flat_map(|one| keys.iter().map(move |other| (one, other))) {
            let (own, slice) = (Key::new(one.clone().into()), KeySlice::new(other));
            assert_eq!(own.cmp(&Key::new(other.clone().into())), one.cmp(other), "{one:?} {other:?}");
            assert_eq!((&own as &dyn Keyed).cmp(&slice as &dyn Keyed), one.cmp(other), "{one:?} {other:?}");
        }
    }
}
