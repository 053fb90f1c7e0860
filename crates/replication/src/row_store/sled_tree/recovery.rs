//! Checks a tree after a start or a failed write, and completes its interrupted batch.

use super::{
    BLOCK, BLOCKS_END, SledTree, bytes, lost_value,
    writes::{BlockWrites, PROGRESS},
};
use crate::row_store::{
    StoreError,
    blocks::{self, BlockRows, Value},
    inventory::TreeVersion,
    large_values::LargeValue,
    redo::Batch,
    sum::BlockSum,
};
use afdg_types::planted::{Bug, planted};

/// A tree that has passed its check, and has not been changed yet.
pub(in crate::row_store) struct Unrecovered {
    tree: SledTree,
    findings: Findings,
}

/// The results of a tree's check: its sum, and the unfinished work that a recovery has to complete.
struct Findings {
    counted: Counted,
    interrupted: Option<Batch>,
    /// Keys of the pieces of large values that no row refers to.
    unused: Vec<sled::IVec>,
}

/// The result of reading all blocks.
#[derive(Default)]
struct Counted {
    sum: BlockSum,
    /// Size of the blocks and their keys.
    bytes: u64,
    /// References to large values in the blocks' rows.
    large_values: Vec<LargeValue>,
    /// Bounds of the blocks that also contain rows of the next block.
    too_long: Vec<Vec<u8>>,
}

impl Unrecovered {
    pub(super) fn new(tree: SledTree) -> Result<Self, StoreError> {
        Ok(Self { findings: tree.verify()?, tree })
    }

    pub fn version(&self) -> Result<TreeVersion, StoreError> {
        self.tree.version()
    }

    pub fn is_at_least(&self, known: TreeVersion) -> Result<bool, StoreError> {
        let before =
            self.tree.redo.read()?.map(|batch| TreeVersion::new(self.tree.generation, &batch.before));
        Ok(self.version()?.is_at_least(known, before))
    }

    /// Completes an interrupted batch and removes its leftovers.
    pub fn recover(self) -> Result<SledTree, StoreError> {
        self.tree.repair(self.findings)?;
        self.tree.read_last_keys()?;
        Ok(self.tree)
    }
}

impl SledTree {
    /// Completes a batch that has failed. Returns an error if the tree is damaged.
    pub(super) fn recover(&self) -> Result<(), StoreError> {
        self.repair(self.verify()?)
    }

    /// Reads the whole tree, and returns an error if it is damaged.
    fn verify(&self) -> Result<Findings, StoreError> {
        let counted = self.count()?;
        let stored = self.stored_state()?;
        let interrupted = self.redo.read()?.filter(|batch| batch.before == stored);
        let is_unchecked = || !self.redo.is_checked() || planted(Bug::AnySumAdopted);
        if interrupted.is_none() || !(is_unchecked() || self.is_announced(counted.sum)?) {
            counted.sum.check(self.group, self.state()?.map(|(sum, _)| sum).unwrap_or_default())?;
        }
        let unused = self.large_values.find_unused(&counted.large_values).map_err(self.reading())?;
        Ok(Findings { unused: unused.ok_or_else(lost_value)?, counted, interrupted })
    }

    fn repair(&self, Findings { counted, interrupted, unused }: Findings) -> Result<(), StoreError> {
        *self.sum() = counted.sum;
        if let Some(batch) = interrupted {
            self.put_changes(&batch.changes)?;
            self.end_batch(&batch.mark)?;
            return self.recover();
        }
        self.shorten(&counted.too_long)?;
        for key in unused.iter().map(AsRef::as_ref).chain([PROGRESS]) {
            self.tree.remove(key).map_err(self.writing())?;
        }
        let large_bytes: u64 = counted.large_values.iter().map(|value| value.stored_bytes()).sum();
        self.tree.set_bytes(counted.bytes + large_bytes);
        Ok(())
    }

    fn count(&self) -> Result<Counted, StoreError> {
        let mut counted = Counted::default();
        let mut end: Option<Vec<u8>> = None;
        for block in self.reader()?.range([BLOCK].as_slice()..BLOCKS_END).rev() {
            let (bound, block) = block.map_err(self.reading())?;
            counted.bytes += (bound.len() + block.len()) as u64;
            let bound = &bound[1..];
            counted.sum.add(bound, &block);
            // A damaged block ends the iteration. The sum reveals the damage.
            for (key, value) in BlockRows::new(bytes(&block)).map_while(Result::ok) {
                if end.as_ref().is_some_and(|end| key.as_ref() >= end.as_slice()) {
                    counted.too_long.push(bound.to_vec());
                    break;
                }
                if let Value::Large(value) = value {
                    counted.large_values.push(value);
                }
            }
            end = Some(bound.to_vec());
        }
        Ok(counted)
    }

    /// Removes rows that belong to the next block from the blocks at `bounds`. Runs as a batch without
    /// changes, because the sum changes too.
    fn shorten(&self, bounds: &[Vec<u8>]) -> Result<(), StoreError> {
        let Some((_, mark)) = self.state()?.filter(|_| !bounds.is_empty()) else { return Ok(()) };
        self.redo.write(&Batch { changes: Vec::new(), before: self.stored_state()?, mark: mark.clone() })?;
        for bound in bounds {
            let (_, block) = self.block_of(bound)?;
            let end = self.bound_after(bound)?;
            let shorter = blocks::rewrite(bound, end.as_deref(), block.clone(), [].iter())?;
            let mut writes = BlockWrites::new(self);
            writes.replace(bound, &block, shorter.blocks)?;
            writes.finish()?;
        }
        self.end_batch(&mark)
    }
}
