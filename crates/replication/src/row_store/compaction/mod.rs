//! Makes sled's file shorter after rows were deleted. docs/internals/adr/0037-disk-space.md explains why there are two methods.
//!
//! Neither method changes a key or a value. Reads and checkpoints continue, and a compaction can be abandoned after any
//! step.

mod copy;
mod in_place;
#[cfg(test)]
mod tests;

pub(super) use in_place::clean_one_page;

use super::{StoreError, database::Database};
use std::sync::Arc;

/// The tree that compactions write their own garbage to. Its content has no meaning.
const SCRATCH_TREE: &str = "scratch";

/// The space that a store needs, and the space that it takes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreUsage {
    /// Size of the keys and values of all trees.
    pub live_bytes: u64,
    pub file_bytes: u64,
    /// Number of trees that [`make_durable`](super::CheckpointStore::make_durable) deletes once they have no readers.
    pub retired_trees: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompactionMethod {
    /// Moves pages to the start of the file until the file has at most `file_bytes`, or stops shrinking. Needs no free
    /// space, but works only if at least half of the file's greatest length stays in use.
    InPlace { file_bytes: u64 },
    /// Copies everything to a new database, and deletes the old one.
    Copy,
}

/// A compaction in progress. Dropping it abandons it, which blocks.
pub trait Compaction: Send {
    /// Works for a few tens of milliseconds. Returns `true` if work is left. Blocks.
    fn step(&mut self) -> Result<bool, StoreError>;
}

pub(super) fn begin(
    database: &Arc<Database>,
    method: CompactionMethod,
) -> Result<Box<dyn Compaction>, StoreError> {
    Ok(match method {
        CompactionMethod::InPlace { file_bytes } => {
            Box::new(in_place::InPlace::new(Arc::clone(database), file_bytes))
        }
        CompactionMethod::Copy => Box::new(copy::Copying::begin(Arc::clone(database))?),
    })
}

/// A position in a walk over all keys of all trees. Trees and keys may change during the walk.
struct Cursor {
    /// The trees that are left. The last one is the current one.
    trees: Vec<sled::IVec>,
    /// The first key of the current tree that was not visited.
    from: Vec<u8>,
}

impl Cursor {
    fn new(db: &sled::Db) -> Self {
        let mut trees = db.tree_names();
        trees.retain(|name| *name != SCRATCH_TREE);
        Self { trees, from: Vec::new() }
    }

    /// Returns the current tree. `None` at the end of the walk. Writers must be excluded, because they may drop it.
    fn tree(&mut self, db: &sled::Db) -> Result<Option<sled::Tree>, sled::Error> {
        let existing = db.tree_names();
        while self.trees.last().is_some_and(|name| !existing.contains(name)) {
            self.leave_tree();
        }
        self.trees.last().map(|name| db.open_tree(name)).transpose()
    }

    /// Continues after `key`.
    fn pass(&mut self, key: &[u8]) {
        self.from = [key, &[0]].concat();
    }

    fn leave_tree(&mut self) {
        self.trees.pop();
        self.from.clear();
    }
}
