//! The part of the [watermark](super::watermark) that records what the database contains.
//!
//! If sled loses a segment, it uses earlier versions of its pages. A whole tree can then be missing, or have an earlier
//! state whose sum is right.
//!
//! Layout, as u64 little endian: the position of the snapshot, the number of trees, and each tree's group, generation
//! and state.

use bytes::{Buf, BufMut};
use std::{cmp::Ordering, collections::BTreeMap};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Inventory {
    /// The position of sled's newest snapshot. 0 if there is none.
    pub snapshot: u64,
    pub trees: TreeVersions,
}

/// The version of each group's tree. A group is removed here before its tree is dropped.
pub(super) type TreeVersions = BTreeMap<u64, TreeVersion>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TreeVersion {
    pub generation: u64,
    /// The crc32c of the tree's sum and mark.
    state: u64,
}

impl TreeVersion {
    pub fn new(generation: u64, state: &[u8]) -> Self {
        Self { generation, state: crc32c::crc32c(state).into() }
    }

    /// Returns `true` if this is the `known` version, or a later one.
    ///
    /// A batch's file exists until the watermark has its result. `before_batch` is the version that this file continues.
    pub fn is_at_least(self, known: Self, before_batch: Option<Self>) -> bool {
        match self.generation.cmp(&known.generation) {
            Ordering::Equal => self == known || before_batch == Some(known),
            order => order.is_gt(),
        }
    }
}

impl Inventory {
    pub fn encode(&self, bytes: &mut Vec<u8>) {
        let trees = self.trees.iter().flat_map(|(group, tree)| [*group, tree.generation, tree.state]);
        for number in [self.snapshot, self.trees.len() as u64].into_iter().chain(trees) {
            bytes.put_u64_le(number);
        }
    }

    pub fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let mut next = || bytes.try_get_u64_le().ok();
        let snapshot = next()?;
        let trees =
            (0..next()?).map(|_| Some((next()?, TreeVersion { generation: next()?, state: next()? })));
        Some(Self { snapshot, trees: trees.collect::<Option<_>>()? })
    }
}
