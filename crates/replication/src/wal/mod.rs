//! The write-ahead log: one per server, shared by all Raft groups of the server.
//!
//! The log makes Raft's entries and votes durable. It keeps an entry until a checkpoint has stored the
//! entry's effects and the group purges it.
//!
//! The [`writer`] combines all waiting operations into one append and one fsync. On disk, the log is a
//! sequence of segments ([`segment`]) that contain checksummed records ([`record`]). The [`ledger`] tracks
//! which records are still needed. The writer and [`recovery`] apply the same ledger rules. [`carry`] moves
//! entries that stay for long to the newest segment.
//!
//! The log does not interpret its content: entries, votes and marks are bytes, and a group is a number. It
//! does not serve reads. Callers keep the entries that they need, and get them back from [`Wal::open`] after
//! a restart.

mod carry;
pub(crate) mod decoders;
mod ledger;
mod record;
mod recovery;
mod segment;
#[cfg(test)]
pub(crate) mod test_disk;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod tests_damage;
mod writer;

pub(crate) use segment::sequence_of;

use crate::measurements::Measurements;
use afdg_runtime::Disk;
use bytes::Bytes;
use ledger::Ledger;
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::BTreeMap,
    io,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
};
use tokio::sync::{mpsc, oneshot, watch};
use writer::{Op, Writer};

/// Completion callback of a write. Called once, after the fsync that covers the write, or with an error.
///
/// Runs on the writer's task, so it must be short and must not block.
pub type Done = Box<dyn FnOnce(io::Result<()>) + Send>;

#[derive(Clone, Debug)]
pub struct WalOptions {
    /// Size of the appends in a segment at which the writer starts a new segment.
    pub segment_bytes: u64,
    /// Size at which an append accepts no further operations. Only the last operation may exceed it, which
    /// bounds the write buffer.
    pub batch_bytes_max: usize,
}

impl Default for WalOptions {
    fn default() -> Self {
        Self { segment_bytes: 64 << 20, batch_bytes_max: 8 << 20 }
    }
}

/// State of one group that recovery found in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveredGroup {
    pub vote: Option<Bytes>,
    pub committed: Option<Bytes>,
    /// Index of the last purged entry, and the mark that was stored with the purge.
    pub purged: Option<(u64, Bytes)>,
    /// Entries with consecutive indexes. If `purged` is set, the first index follows it.
    pub entries: Vec<(u64, Bytes)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WalStatus {
    /// Size of all segments on disk.
    pub bytes: u64,
    pub segments: usize,
    /// Size of the operations that are not durable yet.
    pub queued_bytes: usize,
}

/// The log can't be opened.
#[derive(Debug, thiserror::Error)]
pub enum WalError {
    #[error("can't {action} {path}: {source}")]
    Io { action: &'static str, path: PathBuf, source: io::Error },
    #[error(
        "the log {file} is damaged at byte {offset}: {found}. Acknowledged writes may be missing, so this \
         node must not vote or lead with it: move its data folder aside and rebuild the node from its peers"
    )]
    Damaged { file: PathBuf, offset: u64, found: String },
    #[error(
        "a segment of the log is missing before {file}: it should start at record {expected}. Acknowledged \
         writes may be missing, so this node must not vote or lead with it: put the file back, or move the \
         node's data folder aside and rebuild it from its peers"
    )]
    MissingSegment { file: PathBuf, expected: u64 },
    #[error("the log {file} has format version {version}, this program knows {known}: run the program that wrote it", known = segment::FORMAT_VERSION)]
    UnknownVersion { file: PathBuf, version: u32 },
}

/// Handle to the log. Cheap to clone. Calls on one handle take effect in order.
///
/// The queue to the writer is unbounded, because callers of the methods below can't wait. Each operation in
/// the queue belongs to a proposal or a replicated frame that its sender has already bounded (Raft limits
/// what is in flight). [`WalStatus::queued_bytes`] reports the size of the queue.
#[derive(Clone)]
pub struct Wal {
    ops: mpsc::UnboundedSender<Op>,
    shared: Arc<Shared>,
    failed: watch::Receiver<Option<String>>,
}

/// State shared by the writer and the handles. The writer locks the ledger while it enters one batch, never
/// during a write.
struct Shared {
    disk: Arc<dyn Disk>,
    folder: PathBuf,
    ledger: Mutex<Ledger>,
    queued_bytes: AtomicUsize,
    durable_records: AtomicU64,
    measurements: Measurements,
}

impl Shared {
    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock()
    }
}

impl Wal {
    /// Opens the log in `folder`, truncates a torn end, and spawns the writer task.
    ///
    /// Returns the recovered state of each group. All of it is durable: the last segment is synced before
    /// this function returns, because the writes of a killed process may exist only in the operating system's
    /// cache.
    pub async fn open(
        disk: Arc<dyn Disk>,
        folder: PathBuf,
        options: WalOptions,
    ) -> Result<(Wal, BTreeMap<u64, RecoveredGroup>), WalError> {
        let recovery::Recovered { ledger, groups, active } = recovery::recover(&*disk, &folder).await?;
        let shared = Arc::new(Shared {
            disk,
            folder,
            durable_records: AtomicU64::new(ledger.next_sequence()),
            ledger: Mutex::new(ledger),
            queued_bytes: AtomicUsize::new(0),
            measurements: Measurements::default(),
        });
        let (ops, receiver) = mpsc::unbounded_channel();
        let (failure, failed) = watch::channel(None);
        let writer = Writer::new(options, shared.clone(), receiver, failure, active);
        tokio::spawn(writer.run());
        Ok((Wal { ops, shared, failed }, groups))
    }

    /// Returns the measurements to which this log adds its writes.
    pub(crate) fn measurements(&self) -> Measurements {
        self.shared.measurements.clone()
    }

    /// Appends entries with consecutive indexes that follow the group's last entry.
    ///
    /// Entries with other indexes are refused with `InvalidInput`. A refused append changes nothing, and the
    /// log remains usable.
    pub fn append(&self, group: u64, entries: Vec<(u64, Bytes)>, done: Done) {
        self.enqueue(Op::Append { group, entries, done });
    }

    pub fn save_vote(&self, group: u64, vote: Bytes, done: Done) {
        self.enqueue(Op::Vote { group, vote, done });
    }

    /// Removes the entries from `index` on.
    pub fn truncate_from(&self, group: u64, index: u64, done: Done) {
        self.enqueue(Op::Truncate { group, from: index, done });
    }

    /// Stores the group's committed position together with the next write of any group. After a crash, an
    /// older position may be recovered.
    pub fn save_committed(&self, group: u64, committed: Bytes) {
        self.enqueue(Op::Committed { group, committed });
    }

    /// Purges the entries up to and including `upto`. Their effects must already be durable.
    pub fn purge(&self, group: u64, upto: u64, mark: Bytes) {
        self.enqueue(Op::Purge { group, upto, mark });
    }

    /// Removes the group with its entries, vote and marks.
    pub fn remove_group(&self, group: u64) {
        self.enqueue(Op::Remove { group });
    }

    /// Starts a new segment, so that the last one can be deleted although it is not full.
    pub fn end_segment(&self) {
        self.enqueue(Op::EndSegment);
    }

    pub fn status(&self) -> WalStatus {
        let ledger = self.shared.ledger();
        WalStatus {
            bytes: ledger.segments.iter().map(|segment| segment.bytes).sum(),
            segments: ledger.segments.len(),
            queued_bytes: self.shared.queued_bytes.load(Ordering::Relaxed),
        }
    }

    /// Returns the number of records ever written to the log, as of the last successful fsync. After a
    /// restart, the number is at least as large.
    pub fn durable_records(&self) -> u64 {
        self.shared.durable_records.load(Ordering::Relaxed)
    }

    /// Returns the groups whose entries prevent the deletion of the oldest segment. They should be
    /// checkpointed next. Empty while there is only one segment, since the writer still appends to it.
    pub fn oldest_groups(&self) -> Vec<u64> {
        self.shared.ledger().oldest_groups()
    }

    /// Returns the index of the group's first entry that is not purged.
    pub fn first_index(&self, group: u64) -> Option<u64> {
        Some(self.shared.ledger().groups.get(&group)?.range()?.0)
    }

    /// Returns, for each group, the index of its first entry and the index that its next entry will get.
    pub fn ranges(&self) -> BTreeMap<u64, (u64, u64)> {
        self.shared.ledger().groups.iter().filter_map(|(id, group)| Some((*id, group.range()?))).collect()
    }

    /// Returns the number of records in the segments that have been deleted.
    pub fn first_record(&self) -> u64 {
        self.shared.ledger().segments.front().map_or(0, |oldest| oldest.first_sequence)
    }

    /// Waits until the log can't be written anymore, and returns the reason.
    ///
    /// From then on every write fails, and the server must stop. Everything acknowledged before is on disk.
    pub async fn failed(&self) -> String {
        let mut failed = self.failed.clone();
        match failed.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().unwrap_or_default(),
            Err(_) => WRITER_GONE.to_owned(),
        }
    }

    /// Writes all queued operations and ends the writer. Later writes fail. When this function returns,
    /// nothing more is written, so the folder can be opened again.
    pub async fn close(&self) {
        let (closed, wait) = oneshot::channel();
        self.enqueue(Op::Close { closed });
        let _ = wait.await;
    }

    fn enqueue(&self, op: Op) {
        let bytes = op.bytes();
        self.shared.queued_bytes.fetch_add(bytes, Ordering::Relaxed);
        if let Err(mpsc::error::SendError(op)) = self.ops.send(op) {
            self.shared.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
            op.fail(|| io::Error::new(io::ErrorKind::BrokenPipe, WRITER_GONE));
        }
    }
}

/// Returns the entries in the bytes of a segment, including purged and truncated ones. Stops at damage.
pub(crate) fn entries_of(segment: Bytes) -> impl Iterator<Item = Bytes> {
    let mut offset = segment::HEADER_BYTES;
    let records = std::iter::from_fn(move || {
        let (record, next) = record::Record::decode(&segment, offset).ok()?;
        offset = next;
        Some(record.body)
    });
    records.filter_map(|body| if let record::Body::Entry { entry, .. } = body { Some(entry) } else { None })
}

const WRITER_GONE: &str = "the log is closed";
