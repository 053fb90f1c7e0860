//! The files of one sled database, and their place in the store's folder.
//!
//! A store's first database is in the store's folder itself. A [copy](super::compaction) that replaces it is in the
//! folder `copy-N` there. The store uses the copy with the greatest number that contains the empty file `COMPLETE`.
//! All other databases are leftovers.
//!
//! The main file is [durable after each write](super::sled_syncs). [`SledFiles::sync`] also syncs the other files, and the
//! folders.

use super::{
    StoreError,
    inventory::{Inventory, TreeVersions},
    redo,
    sled_backlog::Backlog,
    sled_log::{self, BLOBS, MAIN_FILE, SETTINGS_FILE, SNAPSHOT_PREFIX, SledLog, UnusedSegments},
    sled_store::io_error,
    sled_syncs::Syncs,
    watermark::{self, Watermark},
};
use parking_lot::Mutex;
use rustix::fs::FlockOperation;
use std::{
    ffi::OsStr,
    fs, io,
    panic::AssertUnwindSafe,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

const COPY_PREFIX: &str = "copy-";
const COMPLETE: &str = "COMPLETE";
/// The start of sled's error for a database that is in use.
const LOCKED: &str = "could not acquire lock";

/// sled's threads release a store and its lock a moment after the store was dropped. So opening is retried
/// for about a second, for a server that restarts within one process.
const LOCK_TRIES_MAX: usize = 100;
const LOCK_WAIT: Duration = Duration::from_millis(10);

pub(super) struct SledFiles {
    pub db: sled::Db,
    /// The number of the copy. 0 for the first database.
    pub number: u64,
    folder: PathBuf,
    /// After `db`, because sled writes when it is dropped.
    syncs: Arc<Syncs>,
    backlog: Backlog,
    unused_segments: Mutex<UnusedSegments>,
    /// Set after sled has returned an error.
    failed: AtomicBool,
}

impl SledFiles {
    /// Opens the database with a number. Creates it if there is none.
    pub fn open(store: &Path, number: u64, cache_bytes: u64) -> Result<Self, StoreError> {
        let folder = folder_of(store, number);
        fs::create_dir_all(&folder).map_err(io_error("make the folder", &folder))?;
        let (syncs, end) = prepare(&folder).map_err(io_error("open", &folder))?;
        let config = sled::Config::new().path(&folder).cache_capacity(cache_bytes).flush_every_ms(None);
        let unreadable = |reason: String| StoreError::Unreadable { folder: store.to_owned(), reason };
        // For some kinds of damage, sled panics.
        let open = || std::panic::catch_unwind(AssertUnwindSafe(|| config.open()));
        let mut opened = open();
        for _ in 0..LOCK_TRIES_MAX {
            if !matches!(&opened, Ok(Err(sled::Error::Io(error))) if is_locked(error)) {
                break;
            }
            std::thread::sleep(LOCK_WAIT);
            opened = open();
        }
        let db = match opened {
            Ok(Ok(db)) => db,
            Ok(Err(sled::Error::Io(error))) if !tells_of_damage(&error) => {
                return Err(io_error("open", &folder)(error));
            }
            Ok(Err(error)) => return Err(unreadable(error.to_string())),
            Err(_) => return Err(unreadable("sled panicked".into())),
        };
        let unused_segments = Mutex::new(UnusedSegments::find(&folder).map_err(io_error("read", &folder))?);
        let (backlog, failed) = Default::default();
        let files = Self { db, number, folder, syncs, backlog, unused_segments, failed };
        // Before any write, because sled has erased segments and blobs whose positions it will use again.
        let opened = files.sync()?;
        if opened < end.saturating_sub(sled_log::SEGMENT_BYTES) {
            return Err(unreadable(format!(
                "sled has read its log up to position {opened} instead of {end}"
            )));
        }
        Ok(files)
    }

    /// Must follow each change. See [`Backlog`].
    pub fn limit_backlog(&self) -> Result<(), sled::Error> {
        self.backlog.limit(&self.db)
    }

    #[cfg(test)]
    pub fn slow_down(&self, by: Duration) -> Arc<super::sled_syncs::SlowDisk> {
        self.syncs.slow_down(by)
    }

    pub fn note_failure(&self) {
        self.failed.store(true, Ordering::Relaxed);
    }

    pub fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Relaxed)
    }

    /// Returns a function that converts an error of sled and records the failure.
    pub fn failing(&self, action: &'static str) -> impl Fn(sled::Error) -> StoreError {
        move |source| {
            self.note_failure();
            StoreError::Store { action, source }
        }
    }

    /// Returns the length of the main file. The other files are small.
    pub fn bytes(&self) -> u64 {
        self.syncs.bytes()
    }

    /// Makes all writes durable. Returns the position in sled's log up to which they are.
    pub fn sync(&self) -> Result<u64, StoreError> {
        let position = self.flush()?;
        sync_all(&self.folder).inspect_err(|_| self.note_failure())?;
        self.syncs.note_durable(position);
        Ok(position)
    }

    /// Returns the watermark for a position and trees that are durable.
    pub fn watermark(&self, position: u64, trees: TreeVersions) -> Result<Watermark, StoreError> {
        let unused = self.unused_segments.lock().count();
        let unused_segments = unused.map_err(io_error("read", &self.folder))?;
        let snapshot = sled_log::newest_snapshot(&self.folder).map_err(io_error("list", &self.folder))?;
        let inventory = Inventory { snapshot, trees };
        Ok(Watermark { copy: self.number, position, file_bytes: self.bytes(), unused_segments, inventory })
    }

    /// Writes sled's buffers to the main file. Returns the position in sled's log, in bytes.
    pub fn flush(&self) -> Result<u64, StoreError> {
        // After a failed fsync, the next one succeeds although the data may never have reached the disk.
        if self.has_failed() {
            let source = sled::Error::Unsupported("an earlier write or sync has failed".into());
            return Err(StoreError::Store { action: "flush", source });
        }
        self.db.flush().map_err(self.failing("flush"))?;
        Ok(u64::try_from(self.db.context.pagecache.log.stable_offset() + 1).unwrap_or(0))
    }

    /// Makes this copy the database that the store opens. Its content must be durable.
    pub fn mark_complete(&self, store: &Path) -> Result<(), StoreError> {
        let marker = self.folder.join(COMPLETE);
        fs::File::create(&marker).map_err(io_error("create", &marker))?;
        [&marker, &self.folder, store].into_iter().try_for_each(|path: &Path| sync(path))
    }

    /// Deletes all other databases of the store. None of them may be open.
    pub fn delete_others(&self, store: &Path) -> Result<(), StoreError> {
        let mut others = copies(store)?;
        others.push(0);
        others.retain(|number| *number != self.number);
        // If the process has died during the last switch, the marker may not be durable yet.
        if self.number > 0 {
            self.mark_complete(store)?;
        }
        others.into_iter().try_for_each(|number| delete(store, number))
    }
}

impl Drop for SledFiles {
    /// Leaks the database if its disk has failed.
    ///
    /// sled writes and syncs when it is dropped. After a failed write, it would wait forever. After a failed
    /// sync, it would panic. The process must be able to report its error.
    fn drop(&mut self) {
        let failed = match sync_all(&self.folder) {
            // The folder may be removed before the store is closed.
            Err(StoreError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => None,
            synced => synced.err(),
        };
        if failed.is_some() || self.has_failed() {
            let why = failed.map_or_else(|| "it has failed before".to_owned(), |error| error.to_string());
            tracing::error!(folder = %self.folder.display(), why, "the checkpoints' store is not closed");
            std::mem::forget(self.db.clone());
        }
    }
}

/// Returns the number and the folder of the database that the store in `store` uses.
pub(super) fn current(store: &Path) -> Result<(u64, PathBuf), StoreError> {
    let copies = copies(store)?;
    let complete = copies.iter().filter(|number| folder_of(store, **number).join(COMPLETE).exists());
    let number = complete.max().copied().unwrap_or(0);
    let folder = folder_of(store, number);
    if !copies.is_empty() && !folder.join(MAIN_FILE).exists() {
        let reason = "no copy of the database is complete".to_owned();
        return Err(StoreError::Unreadable { folder: store.to_owned(), reason });
    }
    Ok((number, folder))
}

/// Takes the lock that sled takes on its main file. Closing the file releases it.
pub(super) fn lock(main_file: fs::File) -> io::Result<fs::File> {
    for _ in 0..LOCK_TRIES_MAX {
        match rustix::fs::flock(&main_file, FlockOperation::NonBlockingLockExclusive) {
            Err(rustix::io::Errno::WOULDBLOCK) => std::thread::sleep(LOCK_WAIT),
            locked => return Ok(locked.map(|()| main_file)?),
        }
    }
    Err(io::Error::other(format!("{LOCKED}: the database is in use")))
}

/// Prepares the files in `folder` for sled's recovery. Returns their syncs, and the end of sled's log.
fn prepare(folder: &Path) -> io::Result<(Arc<Syncs>, u64)> {
    let open = || fs::File::options().read(true).append(true).create(true).open(folder.join(MAIN_FILE));
    let locked = lock(open()?)?;
    delete_unfinished_snapshots(folder)?;
    delete_unfinished_settings(folder)?;
    let syncs = Syncs::begin(folder, open()?)?;
    // A killed process may have left blobs and a snapshot that are not durable.
    syncs.sync()?;
    fs::File::open(folder)?.sync_all()?;
    let log = SledLog::read(folder, &locked)?;
    log.settle()?;
    Ok((syncs, log.end))
}

/// Deletes a store with all its databases.
pub(super) fn delete_store(store: &Path) -> Result<(), StoreError> {
    copies(store)?.into_iter().chain([0]).try_for_each(|number| delete(store, number))?;
    fs::remove_dir_all(store).map_err(io_error("delete", store))
}

/// Deletes the database with a number, if it exists.
pub(super) fn delete(store: &Path, number: u64) -> Result<(), StoreError> {
    let folder = folder_of(store, number);
    // A database that was leaked keeps its main file open. Only an empty file takes no space then.
    if let Ok(main_file) = fs::File::options().write(true).open(folder.join(MAIN_FILE)) {
        main_file.set_len(0).map_err(io_error("truncate", &folder))?;
    }
    let delete = || {
        if number > 0 {
            return fs::remove_dir_all(&folder);
        }
        for entry in fs::read_dir(&folder)? {
            let entry = entry?;
            match entry.file_name().to_str() {
                Some(BLOBS) => fs::remove_dir_all(entry.path())?,
                Some(name)
                    if [MAIN_FILE, SETTINGS_FILE].contains(&name) || name.starts_with(SNAPSHOT_PREFIX) =>
                {
                    fs::remove_file(entry.path())?;
                }
                _ => {}
            }
        }
        Ok(())
    };
    match delete() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        deleted => deleted.map_err(io_error("delete", &folder)),
    }
}

/// sled writes its settings without a sync, and takes an incomplete file for damage. It writes a missing one again, and
/// the settings never change.
fn delete_unfinished_settings(folder: &Path) -> io::Result<()> {
    if sled_log::has_invalid_settings(folder)? { fs::remove_file(folder.join(SETTINGS_FILE)) } else { Ok(()) }
}

/// Deletes the index that sled was writing when its last start was interrupted. sled would read it, and report damage.
fn delete_unfinished_snapshots(folder: &Path) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "generating") {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

fn folder_of(store: &Path, number: u64) -> PathBuf {
    if number == 0 { store.to_owned() } else { store.join(format!("{COPY_PREFIX}{number}")) }
}

fn copy_number(name: &OsStr) -> Option<u64> {
    name.to_str()?.strip_prefix(COPY_PREFIX)?.parse().ok()
}

/// Returns the numbers of the store's copies, complete or not.
fn copies(store: &Path) -> Result<Vec<u64>, StoreError> {
    let names = fs::read_dir(store)
        .and_then(|entries| entries.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>());
    Ok(names.map_err(io_error("list", store))?.iter().filter_map(|name| copy_number(name)).collect())
}

/// Returns `true` if the store is locked. sled has no separate error for this case.
fn is_locked(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::Other && error.to_string().contains(LOCKED)
}

fn tells_of_damage(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidData, InvalidInput, NotFound, UnexpectedEof};
    // sled reports `NotFound` for a missing blob.
    matches!(error.kind(), InvalidData | InvalidInput | NotFound | UnexpectedEof)
}

pub(super) fn is_damage(error: &sled::Error) -> bool {
    !matches!(error, sled::Error::Io(error) if !tells_of_damage(error))
}

pub(super) fn sync(path: &Path) -> Result<(), StoreError> {
    match fs::File::open(path).and_then(|file| file.sync_all()) {
        // sled may have removed the file in the meantime.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        synced => synced.map_err(io_error("sync", path)),
    }
}

/// Syncs every file and folder of the database in `folder`, then `folder` itself. Batches and the watermark have their
/// own syncs.
fn sync_all(folder: &Path) -> Result<(), StoreError> {
    for entry in fs::read_dir(folder).map_err(io_error("list", folder))? {
        let entry = entry.map_err(io_error("list", folder))?;
        let name = entry.file_name();
        if name == redo::FOLDER || name == watermark::FILE || copy_number(&name).is_some() {
            continue;
        }
        let path = entry.path();
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            sync_all(&path)?;
        } else {
            sync(&path)?;
        }
    }
    sync(folder)
}
