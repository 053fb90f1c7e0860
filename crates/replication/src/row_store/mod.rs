//! The rows of a group: tables in memory over a tree on disk that only checkpoints change.
//!
//! A state machine reads and writes its rows through a [`RowStore`]. A change goes to the active table in
//! memory and costs about a microsecond. A [`Checkpoint`] freezes this table and moves its rows into the
//! [`CheckpointTree`], together with a *mark*. The mark is opaque here. It identifies the position in the log
//! that the rows correspond to.
//!
//! A [`RowCopy`] sends all rows to another server.
//!
//! Since only checkpoints change the tree, the tree is a consistent snapshot ([`RowSnapshot`]) while
//! checkpoints are held back. A [`LongSnapshot`] lets them continue.
//! A [`Replacement`] replaces a whole tree.
//!
//! Changes since the last checkpoint are lost with the process. The write-ahead log restores them. Methods
//! of trees and stores block, unless they say otherwise.

mod blocks;
mod checkpoint;
mod compaction;
mod copy;
mod copy_reads;
mod database;
pub(crate) mod decoders;
mod gaps;
mod inventory;
mod large_values;
mod long_snapshot;
mod memory;
mod merge;
mod opening;
mod redo;
mod rows;
mod sled_backlog;
mod sled_cache;
mod sled_files;
mod sled_log;
mod sled_store;
mod sled_syncs;
mod sled_tree;
mod snapshot;
mod sum;
mod table;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod tests_model;
#[cfg(test)]
mod tests_opening;
mod watermark;
mod writer;

pub use checkpoint::{Checkpoint, Replacement};
pub use compaction::{Compaction, CompactionMethod, StoreUsage};
pub use copy::{CopiedRange, RowCopy};
pub use gaps::gap_rows_min;
pub use long_snapshot::LongSnapshot;
pub use memory::MemoryStore;
pub use rows::{Found, ReadCosts, RowStore};
pub use sled_store::{SledOptions, SledStore};
pub use snapshot::RowSnapshot;
pub use writer::RowWriter;

use afdg_types::RowsError;
use bytes::Bytes;
use std::{path::PathBuf, sync::Arc};

/// A row to put, or to delete if there is no value.
pub type Change = (Bytes, Option<Bytes>);

/// The trees of all groups on one server.
pub trait CheckpointStore: Send + Sync + 'static {
    /// Returns the group's tree. Creates it if there is none.
    fn tree(&self, group: u64) -> Result<Arc<dyn CheckpointTree>, StoreError>;
    /// Removes the group's tree. Callers that still hold the tree can continue to read it.
    fn drop_tree(&self, group: u64) -> Result<(), StoreError>;
    /// Makes everything in the trees durable, so that it survives a loss of power.
    fn make_durable(&self) -> Result<(), StoreError>;
    /// Returns the groups that have a tree, in ascending order.
    fn trees(&self) -> Result<Vec<u64>, StoreError>;
    /// Returns the store's size. `None` if it has no files, or is busy. Does not block.
    fn usage(&self) -> Option<StoreUsage> {
        None
    }
    /// Starts to make the files smaller. `None` if there are none. Only one compaction may run at a time.
    fn begin_compaction(&self, _: CompactionMethod) -> Result<Option<Box<dyn Compaction>>, StoreError> {
        Ok(None)
    }
    /// Tells the store whether disk space is scarce. If so, deletions get slower, and don't make the files grow. Does
    /// not block.
    fn set_tight(&self, _is_tight: bool) {}
}

/// Rows of one group and their mark, as of a checkpoint.
pub trait CheckpointTree: Send + Sync + 'static {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError>;
    /// Returns the row with the greatest key in `from..before`.
    fn last_before(&self, from: &[u8], before: &[u8]) -> Result<Option<(Bytes, Bytes)>, StoreError>;
    /// Returns at most `limit` rows in key order, from `from` (inclusive) to `to` (exclusive, `None`: no
    /// upper bound).
    fn scan(&self, from: &[u8], to: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, StoreError>;
    /// Applies all changes and the mark. After a crash, either all of them are present or none. Concurrent
    /// readers may see a part of them.
    fn apply(&self, batch: Vec<Change>, mark: Bytes) -> Result<(), StoreError>;
    /// Returns the mark. `None` if the tree has received neither a checkpoint nor a snapshot.
    fn mark(&self) -> Result<Option<Bytes>, StoreError>;
    /// Returns the size of the rows on disk. Does not block.
    fn stored_bytes(&self) -> u64 {
        0
    }
    /// Starts a tree that will replace this one. The group keeps this tree, unchanged, until the new one is
    /// finished, and after a crash before that.
    fn begin_replacement(&self) -> Result<Box<dyn TreeReplacement>, StoreError>;
}

/// A tree that is being filled. It is discarded if it is dropped before it is finished.
pub trait TreeReplacement: Send {
    /// Replaces all rows in a range of keys.
    fn put_range(&mut self, range: CopiedRange) -> Result<(), StoreError>;
    /// Makes the new tree durable, then makes it the group's tree in one step.
    fn finish(self: Box<Self>, mark: Bytes) -> Result<Arc<dyn CheckpointTree>, StoreError>;
}

/// Why the checkpoint store failed.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The store is damaged as a whole and can be set aside. The log and the peers have its content.
    #[error("the checkpoints in {folder} can't be read: {reason}")]
    Unreadable { folder: PathBuf, reason: String },
    #[error("can't {action} {path}: {source}")]
    Io { action: &'static str, path: PathBuf, source: std::io::Error },
    #[error("can't {action} of group {group}: {source}")]
    Tree { action: &'static str, group: u64, source: sled::Error },
    #[error("can't {action} of the checkpoints: {source}")]
    Store { action: &'static str, source: sled::Error },
    /// The bytes are not what was written.
    #[error("the checkpoints hold {found}")]
    Malformed { found: String },
}

impl From<StoreError> for RowsError {
    fn from(error: StoreError) -> Self {
        RowsError(error.to_string())
    }
}
