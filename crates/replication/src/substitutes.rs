//! Replacements for parts of a server, used by tests and the simulator.

use crate::{
    machine::Position,
    row_store::{CheckpointStore, RowStore},
};
use afdg_types::{limits::FORMAT_VERSION, segments::SegmentId};
use bytes::Bytes;
use std::{fmt, sync::Arc};

/// The parts of a server that can be replaced. By default, none is.
#[derive(Clone)]
pub struct Substitutes {
    /// Store for checkpoints, in place of sled.
    pub store: Option<Arc<dyn CheckpointStore>>,
    pub witness: Arc<dyn Witness>,
    /// The newest format version that the server announces and applies. A lower one imitates an earlier program.
    pub format_version: u32,
    /// Size of the log's segments, in place of the one that follows from its maximum size.
    pub log_segment_bytes: Option<u64>,
}

impl Default for Substitutes {
    fn default() -> Self {
        Self {
            store: None,
            witness: Arc::new(Nobody),
            format_version: FORMAT_VERSION,
            log_segment_bytes: None,
        }
    }
}

impl fmt::Debug for Substitutes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let store = if self.store.is_some() { "a substitute" } else { "sled" };
        f.debug_struct("Substitutes").field("store", &store).finish_non_exhaustive()
    }
}

/// Observes all events on one server that Raft's invariants refer to, as they happen. Its methods must not
/// block.
pub trait Witness: Send + Sync + 'static {
    /// A replica starts. Its log contains these entries after the purged ones.
    fn opened(&self, _group: u64, _purged: Position, _entries: &[(Position, Bytes)]) {}
    /// The stored rows end before the log begins, so they must be fetched from a peer.
    fn lacks_rows(&self, _group: u64) {}
    /// The file of a segment is shorter than its row says, or has another checksum.
    fn lacks_segment(&self, _group: u64, _id: SegmentId) {}
    /// An entry was appended to the log. `_entry` is its stored form.
    fn appended(&self, _group: u64, _at: Position, _entry: &Bytes) {}
    /// The entries from index `_from` on were truncated.
    fn truncated(&self, _group: u64, _from: u64) {}
    /// This replica leads in `_term`. Called repeatedly for the same term.
    fn led(&self, _group: u64, _term: u64) {}
    /// An entry was applied and is visible in `_rows`. Raft's own entries have no command and no outcome.
    fn applied(
        &self,
        _group: u64,
        _at: Position,
        _command: Option<&Bytes>,
        _outcome: Option<&dyn fmt::Debug>,
        _rows: &RowStore,
    ) {
    }
    /// The rows were replaced by a snapshot, or loaded from a checkpoint at start. They include the entries
    /// up to `_at`.
    fn restored(&self, _group: u64, _at: Position, _rows: &RowStore) {}
    /// The replica's log entries, rows and segments were deleted.
    fn deleted(&self, _group: u64) {}
}

/// The default witness, which ignores all events.
struct Nobody;

impl Witness for Nobody {}
