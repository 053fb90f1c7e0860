//! Reads, writes, syncs and removes the segment files of one group.
//!
//! Every write names its position, and a position always gets the same bytes. So applying, copying and repairing may
//! overlap, and may be repeated. No file stays open between two calls of the disk.

use super::{
    ledger::{Ledger, SegmentChange},
    names::{self, COPYING, DAMAGED, segment_file},
};
use crate::Witness;
use afdg_runtime::{Disk, Tasks};
use afdg_types::{
    Rows, encoding,
    planted::{Bug, planted},
    segments::{self, Extent, SegmentId},
};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    ops::Range,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::sync::{Mutex as AsyncMutex, Notify, OnceCell};

/// Time for which small chunks are collected for one write.
const WRITE_DELAY: Duration = Duration::from_millis(200);
/// Unwritten bytes of a group that are written without delay.
const WRITE_BYTES_TARGET: usize = 1 << 20;
/// Unwritten bytes of a group above which the next entry waits for the disk.
const UNWRITTEN_BYTES_MAX: usize = 8 << 20;
/// Maximum number of concurrent syncs. The file system can combine them.
const SYNCS_MAX: usize = 8;
/// Size of the parts in which a file is verified or copied.
pub(crate) const PART_BYTES: u64 = 1 << 20;
const DAMAGED_VERSION: u8 = 1;

/// Why a segment can't be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SegmentError {
    #[error("the segment was deleted")]
    Deleted,
    /// Try again later.
    #[error("the segment can't be read at the moment: {0}")]
    Unavailable(String),
}

/// While this guard exists, the segments that existed at its creation stay readable.
#[derive(Clone, Debug, Default)]
pub struct SegmentsKept {
    _ids: Arc<BTreeSet<SegmentId>>,
}

/// The segment files of one group.
pub struct SegmentFiles {
    group: u64,
    folder: PathBuf,
    disk: Arc<dyn Disk>,
    tasks: Tasks,
    witness: Arc<dyn Witness>,
    ledger: Mutex<Ledger>,
    folder_created: OnceCell<()>,
    /// Held during a sync or a removal. Locked before `writing`.
    syncing: AsyncMutex<()>,
    /// Held during a write or a removal.
    writing: AsyncMutex<()>,
    has_unwritten: Notify,
    has_much_unwritten: Notify,
    /// The first failed change. A sync that is repeated may succeed although the bytes are lost.
    failure: OnceLock<String>,
}

impl SegmentFiles {
    pub fn new(
        group: u64,
        folder: PathBuf,
        disk: Arc<dyn Disk>,
        tasks: Tasks,
        witness: Arc<dyn Witness>,
    ) -> Self {
        Self {
            group,
            folder,
            disk,
            tasks,
            witness,
            ledger: Mutex::default(),
            folder_created: OnceCell::new(),
            syncing: AsyncMutex::default(),
            writing: AsyncMutex::default(),
            has_unwritten: Notify::new(),
            has_much_unwritten: Notify::new(),
            failure: OnceLock::new(),
        }
    }

    /// Makes the files match the rows of a replica that is about to start. Compares only lengths.
    pub async fn reconcile(&self, rows: &(dyn Rows + Sync)) -> io::Result<()> {
        let mut lengths = lengths_in(rows)?;
        let is_copying = self.load().await?;
        for (&id, wanted) in &mut lengths {
            let (path, found) = (self.path(id), self.length(id).await?);
            if found < *wanted {
                tracing::warn!(file = %path.display(), found, wanted, "a segment is too short");
                self.witness.lacks_segment(self.group, id);
                self.mark_damaged(id, found..*wanted).await?;
            } else if planted(Bug::SegmentNotTruncated) {
                *wanted = found;
            } else if found > *wanted {
                self.change(self.disk.truncate(&path, *wanted)).await?;
            }
        }
        self.ledger().adopt(&lengths, 0);
        if !is_copying {
            self.end_copy().await?;
        }
        self.remove_deleted().await
    }

    /// Finds the files of a replica whose rows are lost. Its log begins after the entry `purged`.
    pub async fn begin_rebuild(&self, purged: Option<u64>) -> io::Result<()> {
        if !self.ledger().is_reconciled() {
            self.load().await?;
        }
        self.ledger().begin_rebuild(purged);
        Ok(())
    }

    /// Removes all files, after the replica has left its group.
    pub async fn clear(&self) -> io::Result<()> {
        self.load().await?;
        self.ledger().adopt(&BTreeMap::new(), 0);
        self.end_copy().await?;
        self.remove_deleted().await
    }

    /// Starts a new ledger in which all files are strays. Returns `true` if a copy was interrupted.
    async fn load(&self) -> io::Result<bool> {
        let _locks = (self.syncing.lock().await, self.writing.lock().await);
        let (mut ledger, mut is_copying) = (Ledger::default(), false);
        for name in default_if_absent(self.disk.list(&self.folder).await)? {
            if let Some(id) = names::parse(&name) {
                ledger.add_stray(id);
            } else if let Some(id) = name.strip_suffix(DAMAGED).and_then(names::parse) {
                // A repair may have ended since the listing.
                let missing = default_if_absent(self.disk.read(&self.damage_path(id)).await)?;
                let missing = encoding::decode(DAMAGED_VERSION, "the damage of a segment", &missing);
                ledger.add_stray(id);
                ledger.note_damage(id, missing.unwrap_or_default());
            } else if name == COPYING {
                is_copying = ledger.note_copying();
            }
        }
        *self.ledger() = ledger;
        Ok(is_copying)
    }

    /// Takes over the segments of a peer's rows, which have become `version` of this replica's rows.
    pub async fn adopt(&self, rows: &(dyn Rows + Sync), version: u64) -> io::Result<()> {
        let lengths = lengths_in(rows)?;
        self.ledger().adopt(&lengths, version);
        self.end_copy().await
    }

    /// Makes the changes of an entry readable. Must be called before they become visible in `version` of the rows.
    pub fn apply(&self, changes: Vec<SegmentChange>, version: u64) {
        let mut ledger = self.ledger();
        changes.into_iter().for_each(|change| ledger.apply(change, version));
        self.has_unwritten.notify_one();
        if ledger.unwritten_bytes() >= WRITE_BYTES_TARGET {
            self.has_much_unwritten.notify_one();
        }
    }

    /// Waits for the disk if too many bytes are unwritten.
    pub async fn make_room(&self) -> io::Result<()> {
        if self.ledger().unwritten_bytes() > UNWRITTEN_BYTES_MAX { self.flush().await } else { Ok(()) }
    }

    /// Writes applied bytes until a write fails.
    pub(super) async fn run_writes(&self) {
        while self.flush().await.is_ok() {
            self.has_unwritten.notified().await;
            let _ = tokio::time::timeout(WRITE_DELAY, self.has_much_unwritten.notified()).await;
        }
    }

    /// Writes all bytes that were applied before the call.
    pub(super) async fn flush(&self) -> io::Result<()> {
        let _writing = self.writing.lock().await;
        let unwritten = self.ledger().unwritten();
        for (id, position, chunks) in unwritten {
            self.change(self.disk.write_at(&self.path(id), position, chunks.clone())).await?;
            self.ledger().note_written(id, &chunks);
        }
        Ok(())
    }

    /// Makes all bytes durable that were applied or copied before the call.
    pub async fn sync(&self) -> io::Result<()> {
        self.flush().await?;
        let _syncing = self.syncing.lock().await;
        let (unsynced, writes) = self.ledger().unsynced();
        if unsynced.is_empty() || planted(Bug::SegmentNotSynced) {
            return Ok(());
        }
        let paths: Vec<_> =
            unsynced.into_iter().map(|id| self.path(id)).chain([self.folder.clone()]).collect();
        for paths in paths.chunks(SYNCS_MAX) {
            self.change(futures::future::try_join_all(paths.iter().map(|path| self.disk.sync(path)))).await?;
        }
        self.ledger().note_synced(writes);
        Ok(())
    }

    /// Records that `version` of the rows is durable.
    pub fn note_checkpoint(&self, version: u64) {
        self.ledger().note_checkpoint(version);
    }

    /// Returns exactly this range of the applied bytes.
    pub async fn read(&self, id: SegmentId, position: u64, length: usize) -> Result<Bytes, SegmentError> {
        let range = position..position.saturating_add(length as u64);
        let damaged = |why: &str| {
            SegmentError::Unavailable(format!("the file {} waits for a repair: {why}", segment_file(id)))
        };
        if self.ledger().is_missing(id, &range) {
            return Err(damaged("it has lost these bytes"));
        }
        let (in_file, mut parts) = self.ledger().locate(id, &range)?;
        if in_file > 0 {
            match self.disk.read_at(&self.path(id), position, in_file).await {
                Ok(bytes) if bytes.len() == in_file => parts.insert(0, bytes),
                _ if !self.ledger().contains(id) => return Err(SegmentError::Deleted),
                failed => {
                    self.report_damage(id);
                    return Err(damaged(
                        &failed.map_or_else(|error| error.to_string(), |_| "it is too short".into()),
                    ));
                }
            }
        }
        Ok(if let [one] = &parts[..] { one.clone() } else { parts.concat().into() })
    }

    /// Like [`Self::read`], and returns `true` if the segment is beyond repair. Its lost bytes are zeros then.
    pub async fn read_for_peer(
        &self,
        id: SegmentId,
        position: u64,
        length: usize,
    ) -> Result<(Bytes, bool), SegmentError> {
        if !self.ledger().is_beyond_repair(id) {
            return Ok((self.read(id, position, length).await?, false));
        }
        self.flush().await.map_err(|error| SegmentError::Unavailable(error.to_string()))?;
        let mut bytes =
            Vec::from(self.disk.read_at(&self.path(id), position, length).await.unwrap_or_default());
        bytes.resize(length, 0);
        Ok((bytes.into(), true))
    }

    /// Schedules a check of the whole file, and its repair if the check fails.
    pub fn report_damage(&self, id: SegmentId) {
        let mut ledger = self.ledger();
        if ledger.contains(id) {
            ledger.note_damage(id, 0..0);
        }
    }

    pub fn keep(&self) -> SegmentsKept {
        SegmentsKept { _ids: self.ledger().keep() }
    }

    /// Removes the files that no checkpoint needs any more.
    pub async fn remove_deleted(&self) -> io::Result<()> {
        let removable = self.ledger().removable();
        for id in removable {
            let _locks = (self.syncing.lock().await, self.writing.lock().await);
            let was_damaged = {
                let mut ledger = self.ledger();
                if !ledger.is_removable(id) {
                    continue;
                }
                ledger.forget(id)
            };
            self.remove(&self.path(id)).await?;
            if was_damaged {
                self.remove(&self.damage_path(id)).await?;
            }
        }
        Ok(())
    }

    /// Keeps the files that have no row yet, also across a restart.
    pub(super) async fn continue_copy(&self) -> io::Result<()> {
        if self.ledger().note_copying() {
            self.change(self.disk.write(&self.folder.join(COPYING), Bytes::new())).await?;
        }
        Ok(())
    }

    /// Releases the files that have no row.
    pub(super) async fn end_copy(&self) -> io::Result<()> {
        if self.ledger().end_copy() { self.remove(&self.folder.join(COPYING)).await } else { Ok(()) }
    }

    /// Registers a file that a copy is about to provide. Waits for a removal in progress.
    pub(super) async fn expect(&self, id: SegmentId) {
        let _writing = self.writing.lock().await;
        self.ledger().add_stray(id);
    }

    /// Writes bytes from a peer.
    pub(super) async fn write_fetched(&self, id: SegmentId, position: u64, part: Bytes) -> io::Result<()> {
        let _writing = self.writing.lock().await;
        if !self.ledger().contains(id) {
            return Err(io::Error::other(SegmentError::Deleted));
        }
        self.change(self.disk.write_at(&self.path(id), position, vec![part])).await?;
        self.ledger().note_unsynced(id);
        Ok(())
    }

    /// Extends `known` by the bytes in the file, up to `end` or as far as they can be read.
    pub(super) async fn measure(&self, id: SegmentId, mut known: Extent, end: u64) -> Extent {
        while known.bytes < end {
            let length = PART_BYTES.min(end - known.bytes) as usize;
            match self.disk.read_at(&self.path(id), known.bytes, length).await {
                Ok(part) if !part.is_empty() => known = known.extended(&part),
                _ => break,
            }
        }
        known
    }

    /// Schedules a repair, also for the time after a restart.
    pub(super) async fn mark_damaged(&self, id: SegmentId, missing: Range<u64>) -> io::Result<()> {
        let missing = self.ledger().note_damage(id, missing);
        let missing = encoding::encode(DAMAGED_VERSION, &missing).map_err(io::Error::other)?;
        self.change(self.disk.write(&self.damage_path(id), missing)).await
    }

    pub(super) async fn mark_repaired(&self, id: SegmentId) -> io::Result<()> {
        // An earlier process may have written the right bytes without syncing them.
        self.write_fetched(id, 0, Bytes::new()).await?;
        self.sync().await?;
        self.remove(&self.damage_path(id)).await?;
        self.ledger().note_repaired(id);
        Ok(())
    }

    /// Returns the size of all segments that are not deleted.
    pub fn bytes(&self) -> u64 {
        self.ledger().bytes()
    }

    pub(super) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock()
    }

    pub(super) fn path(&self, id: SegmentId) -> PathBuf {
        self.folder.join(segment_file(id))
    }

    fn damage_path(&self, id: SegmentId) -> PathBuf {
        self.folder.join(segment_file(id) + DAMAGED)
    }

    pub(super) async fn length(&self, id: SegmentId) -> io::Result<u64> {
        default_if_absent(self.disk.length(&self.path(id)).await)
    }

    async fn remove(&self, file: &Path) -> io::Result<()> {
        self.change(async { default_if_absent(self.disk.remove(file).await) }).await
    }

    /// Makes a change in the folder. The first failure stops the server, and nothing is changed afterwards.
    async fn change<T>(&self, change: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        if let Some(why) = self.failure.get() {
            return Err(io::Error::other(why.clone()));
        }
        let changed = async {
            self.folder_created.get_or_try_init(|| self.disk.create_folder(&self.folder)).await?;
            change.await
        };
        changed.await.map_err(|error| {
            let why = format!("the segments in {} can't be written: {error}", self.folder.display());
            self.tasks.fail(self.failure.get_or_init(|| why.clone()).clone());
            io::Error::new(error.kind(), why)
        })
    }
}

fn lengths_in(rows: &dyn Rows) -> io::Result<BTreeMap<SegmentId, u64>> {
    let listed = segments::list(rows, None, usize::MAX).map_err(io::Error::other)?;
    Ok(listed.into_iter().map(|(id, extent)| (id, extent.bytes)).collect())
}

fn default_if_absent<T: Default>(result: io::Result<T>) -> io::Result<T> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
        result => result,
    }
}
