//! Writes blocks so that the tree can be verified after each single write.
//!
//! The stored sum is that of the last complete batch. So before some blocks are written, the sums that the tree will have
//! on the way are stored under [`PROGRESS`]. After a crash, sled has the writes up to some point in their order. A tree
//! with any other sum has lost a block or has an old one, whether or not the batch touches that block.

use super::{SledTree, block_key};
use crate::row_store::{StoreError, blocks::Block, sled_cache::hasten_eviction, sum::BlockSum};

/// Key of the list of sums.
pub(super) const PROGRESS: &[u8] = b"\0progress";
/// Number of writes whose sums are stored together. The pages that were read for them are still in sled's cache afterwards.
const WRITES_MAX: usize = 32;

/// Writes to a tree's blocks. Reads see them after [`BlockWrites::finish`] at the latest.
pub(super) struct BlockWrites<'a> {
    tree: &'a SledTree,
    /// The tree's sum after the waiting writes.
    sum: BlockSum,
    waiting: Vec<Write>,
}

struct Write {
    bound: Vec<u8>,
    /// `None` removes the block.
    block: Option<Vec<u8>>,
    /// The tree's sum after this write.
    sum: BlockSum,
}

impl<'a> BlockWrites<'a> {
    pub fn new(tree: &'a SledTree) -> Self {
        Self { tree, sum: *tree.sum(), waiting: Vec::new() }
    }

    /// Replaces the block `old` at `bound` with `blocks`. `old` is empty if there was no block.
    ///
    /// The old block is replaced last, so that concurrent readers find every row at least once.
    pub fn replace(&mut self, bound: &[u8], old: &[u8], blocks: Vec<Block>) -> Result<(), StoreError> {
        let mut blocks = blocks.into_iter().peekable();
        let first = blocks.next_if(|(first, _)| first == bound).map(|(_, block)| block);
        for (bound, block) in blocks.rev() {
            self.push(bound.to_vec(), &[], Some(block))?;
        }
        self.push(bound.to_vec(), old, first)
    }

    pub fn finish(mut self) -> Result<(), StoreError> {
        self.write_waiting()
    }

    fn push(&mut self, bound: Vec<u8>, old: &[u8], block: Option<Vec<u8>>) -> Result<(), StoreError> {
        if !old.is_empty() {
            self.sum.take_away(&bound, old);
        }
        if let Some(block) = &block {
            self.sum.add(&bound, block);
        }
        self.waiting.push(Write { bound, block, sum: self.sum });
        if self.waiting.len() < WRITES_MAX { Ok(()) } else { self.write_waiting() }
    }

    fn write_waiting(&mut self) -> Result<(), StoreError> {
        if self.waiting.is_empty() {
            return Ok(());
        }
        let tree = self.tree;
        let sums = [*tree.sum()].into_iter().chain(self.waiting.iter().map(|write| write.sum));
        tree.tree
            .insert(PROGRESS, sums.flat_map(BlockSum::encode).collect::<Vec<u8>>())
            .map_err(tree.writing())?;
        for Write { bound, block, sum } in &self.waiting {
            let changed = match block {
                Some(block) => tree.tree.insert(block_key(bound), block),
                None => tree.tree.remove(block_key(bound)),
            };
            changed.map_err(tree.writing())?;
            *tree.sum() = *sum;
        }
        // After all writes, because they have split off new pages.
        let reader = tree.reader()?;
        let hasten = |write: Write| hasten_eviction(&reader, &block_key(&write.bound));
        self.waiting.drain(..).try_for_each(hasten).map_err(tree.reading())
    }
}

impl SledTree {
    /// Returns `true` if the writes of an interrupted batch can have led to this sum.
    pub(super) fn is_announced(&self, sum: BlockSum) -> Result<bool, StoreError> {
        let (sums, wanted) = (self.reader()?.get(PROGRESS).map_err(self.reading())?, sum.encode());
        Ok(sums.is_some_and(|sums| sums.chunks(BlockSum::BYTES).any(|sum| sum == wanted)))
    }
}
