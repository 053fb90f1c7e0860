//! Keeps sled's cache near its limit while many pages are read or written.
//!
//! sled 0.34 divides its cache into 256 shards, and evicts from a shard only after 64 accesses to it. A pass that uses
//! each page once leaves up to 16,384 pages in memory, whatever the limit is. A page of blocks has about 40 KiB.

/// A page has at least eight keys after a split. So a pass over all of them makes its shard evict.
const ACCESSES_PER_KEY: usize = 8;

/// Accesses the page of `key` several times.
pub(super) fn hasten_eviction(tree: &sled::Tree, key: &[u8]) -> Result<(), sled::Error> {
    (0..ACCESSES_PER_KEY).try_for_each(|_| tree.contains_key(key).map(drop))
}
