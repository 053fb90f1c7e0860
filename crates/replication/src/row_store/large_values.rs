//! Values that are too large for a block, stored in pieces.
//!
//! The key of a piece is `3` + the value's number u64 + the piece's number u32, big endian. The row's block
//! contains the value's number, length and checksum ([`LargeValue`]).
//!
//! A stored value never changes. A row that is written again gets a new value, and the old one is removed
//! after the row's block is written. A reader that finds a value removed reads the row again.

use super::{blocks::STORED_BYTES_MAX, database::DatabaseTree};
use bytes::{Buf, BufMut, Bytes};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::{AtomicU64, Ordering},
};

/// First byte of a piece's key. The value's number follows.
pub(super) const LARGE: u8 = 3;
const PIECE_KEY_BYTES: usize = 13;

/// A reference to a large value, stored in the row's block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LargeValue {
    number: u64,
    length: u32,
    checksum: u32,
}

impl LargeValue {
    /// Encoded size.
    pub const BYTES: usize = 16;

    /// Encodes the reference as `number u64, length u32, crc32c u32`, little endian.
    pub fn encode(self, block: &mut Vec<u8>) {
        block.put_u64_le(self.number);
        block.put_u32_le(self.length);
        block.put_u32_le(self.checksum);
    }

    /// Returns the size of the value's pieces and their keys.
    pub fn stored_bytes(self) -> u64 {
        let pieces = (self.length as usize).div_ceil(STORED_BYTES_MAX);
        u64::from(self.length) + (pieces * PIECE_KEY_BYTES) as u64
    }

    pub fn take(block: &mut Bytes) -> Option<Self> {
        Some(Self {
            number: block.try_get_u64_le().ok()?,
            length: block.try_get_u32_le().ok()?,
            checksum: block.try_get_u32_le().ok()?,
        })
    }
}

/// The large values of one tree.
pub(super) struct LargeValues {
    tree: DatabaseTree,
    next_number: AtomicU64,
}

impl LargeValues {
    pub fn open(tree: DatabaseTree) -> Result<Self, sled::Error> {
        let last = tree.read()?.scan_prefix([LARGE]).next_back().transpose()?;
        let next_number = last.and_then(|(key, _)| number_of(&key)).map_or(0, |last| last + 1);
        Ok(Self { tree, next_number: next_number.into() })
    }

    pub fn put(&self, value: &[u8]) -> Result<LargeValue, sled::Error> {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        for (piece, bytes) in (0_u32..).zip(value.chunks(STORED_BYTES_MAX)) {
            self.tree.insert([&first_key(number)[..], &piece.to_be_bytes()].concat(), bytes)?;
        }
        Ok(LargeValue { number, length: value.len() as u32, checksum: crc32c::crc32c(value) })
    }

    /// Returns the value. `None` if it was removed or is incomplete.
    pub fn get(&self, value: LargeValue) -> Result<Option<Bytes>, sled::Error> {
        let mut whole = Vec::new();
        for piece in self.tree.read()?.scan_prefix(first_key(value.number)).values() {
            whole.extend_from_slice(&piece?);
        }
        let is_whole = whole.len() == value.length as usize && crc32c::crc32c(&whole) == value.checksum;
        Ok(is_whole.then(|| whole.into()))
    }

    pub fn remove(&self, values: &[LargeValue]) -> Result<(), sled::Error> {
        for value in values {
            for key in self.tree.read()?.scan_prefix(first_key(value.number)).keys() {
                self.tree.remove(key?)?;
            }
        }
        Ok(())
    }

    /// Returns the keys of the pieces that belong to none of `values`. `None` if one of `values` is incomplete.
    pub fn find_unused(&self, values: &[LargeValue]) -> Result<Option<Vec<sled::IVec>>, sled::Error> {
        let mut unused = Vec::new();
        let by_number: BTreeMap<_, _> = values.iter().map(|value| (value.number, *value)).collect();
        let mut whole = BTreeSet::new();
        // Backwards, sled looks up the end of each page's range. There, a damaged index points to pages that were merged.
        for key in self.tree.read()?.scan_prefix([LARGE]).keys().rev() {
            let key = key?;
            match number_of(&key).and_then(|number| by_number.get(&number)) {
                Some(value) if whole.insert(value.number) && self.get(*value)?.is_none() => return Ok(None),
                Some(_) => {}
                None => unused.push(key),
            }
        }
        let is_whole =
            |value: &LargeValue| whole.contains(&value.number) && by_number[&value.number] == *value;
        Ok(values.iter().all(is_whole).then_some(unused))
    }
}

fn first_key(number: u64) -> Vec<u8> {
    [&[LARGE][..], &number.to_be_bytes()].concat()
}

fn number_of(key: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(key.get(1..9)?.try_into().ok()?))
}
