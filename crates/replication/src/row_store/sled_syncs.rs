//! Makes each write of sled durable before sled relies on it.
//!
//! sled 0.34.7 overwrites the old place of a page once the new place is *stable*. On Linux, it counts a write as stable
//! after `sync_file_range`, which syncs neither the disk's cache nor the file's length. sled writes from its own threads,
//! also during reads, so a caller can't add an fsync at the right moments.
//!
//! So this module defines the symbol `sync_file_range`. The linker prefers it to the C library's, in every program that
//! contains this crate. On other systems, sled calls fsync itself, and only its blobs remain unsynced.
//!
//! A *blob* is a file with one page of more than 128 KiB, such as an inner node with long keys. Its name is its position in
//! sled's log.

use super::sled_log::BLOBS;
use parking_lot::Mutex;
use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

/// The syncs of one database. They take effect while this value exists.
pub(super) struct Syncs {
    main_file: File,
    blobs: PathBuf,
    state: Mutex<State>,
    #[cfg(test)]
    slow: Mutex<Option<Arc<SlowDisk>>>,
}

#[derive(Default)]
struct State {
    /// Blobs before this position are durable.
    blobs_from: u64,
    /// After a failed fsync, the next one succeeds although the data may never have reached the disk.
    has_failed: bool,
}

impl Syncs {
    /// Starts to sync the writes to `main_file`, of the database in `folder`.
    pub fn begin(folder: &Path, main_file: File) -> io::Result<Arc<Self>> {
        let syncs = Arc::new(Self {
            main_file,
            blobs: folder.join(BLOBS),
            state: Mutex::default(),
            #[cfg(test)]
            slow: Mutex::default(),
        });
        #[cfg(target_os = "linux")]
        linux::register(&syncs)?;
        Ok(syncs)
    }

    /// Returns the length of the main file.
    pub fn bytes(&self) -> u64 {
        self.main_file.metadata().map_or(0, |metadata| metadata.len())
    }

    /// Records that all files are durable up to a position in sled's log.
    pub fn note_durable(&self, position: u64) {
        self.state.lock().blobs_from = position;
    }

    /// Makes the writes to the main file durable, with the blobs that they refer to.
    pub fn sync(&self) -> io::Result<()> {
        #[cfg(test)]
        SlowDisk::delay(&self.slow);
        // The system reports a failure only to one of several concurrent syncs.
        let mut state = self.state.lock();
        if state.has_failed {
            return Err(io::Error::other("an earlier sync has failed"));
        }
        let synced = self.sync_blobs(state.blobs_from).and_then(|()| self.main_file.sync_data());
        state.has_failed = synced.is_err();
        synced
    }

    fn sync_blobs(&self, from: u64) -> io::Result<()> {
        // sled deletes blobs at any time, and a store's folder may be removed before the store is closed.
        let unless_gone = |result: io::Result<()>| match result {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        };
        let sync = |path: &Path| unless_gone(File::open(path).and_then(|file| file.sync_all()));
        unless_gone(fs::read_dir(&self.blobs).and_then(|entries| {
            let mut has_new = false;
            for entry in entries {
                let entry = entry?;
                if entry.file_name().to_str().and_then(|name| name.parse().ok()) >= Some(from) {
                    has_new = true;
                    sync(&entry.path())?;
                }
            }
            if has_new { sync(&self.blobs) } else { Ok(()) }
        }))
    }
}

/// Delays each sync, and counts the threads that wait.
#[cfg(test)]
pub(super) struct SlowDisk {
    delay: std::time::Duration,
    /// The number of threads in a sync now, and the greatest so far.
    threads: Mutex<(usize, usize)>,
}

#[cfg(test)]
impl Syncs {
    pub fn slow_down(&self, delay: std::time::Duration) -> Arc<SlowDisk> {
        Arc::clone(self.slow.lock().insert(Arc::new(SlowDisk { delay, threads: Mutex::default() })))
    }
}

#[cfg(test)]
impl SlowDisk {
    fn delay(slow: &Mutex<Option<Arc<Self>>>) {
        let Some(slow) = slow.lock().clone() else { return };
        let mut threads = slow.threads.lock();
        *threads = (threads.0 + 1, threads.1.max(threads.0 + 1));
        parking_lot::MutexGuard::unlocked(&mut threads, || std::thread::sleep(slow.delay));
        threads.0 -= 1;
    }

    pub fn most_at_once(&self) -> usize {
        self.threads.lock().1
    }
}

#[cfg(target_os = "linux")]
#[allow(unsafe_code)]
mod linux {
    use super::Syncs;
    use afdg_types::planted::{Bug, planted};
    use parking_lot::Mutex;
    use std::{
        cell::Cell,
        ffi::{c_int, c_uint},
        io,
        os::fd::{AsRawFd, BorrowedFd},
        sync::{Arc, Weak},
    };

    /// The device and inode of a file.
    type FileId = (u64, u64);

    /// The open databases, each with its main file.
    static DATABASES: Mutex<Vec<(FileId, Weak<Syncs>)>> = Mutex::new(Vec::new());

    thread_local! {
        static IS_CALLED: Cell<bool> = const { Cell::new(false) };
    }

    /// Returns an error if the program was linked so that sled calls the C library's function.
    pub(super) fn register(syncs: &Arc<Syncs>) -> io::Result<()> {
        IS_CALLED.set(false);
        let call: unsafe extern "C" fn(c_int, i64, i64, c_uint) -> c_int = libc::sync_file_range;
        let call = std::hint::black_box(call);
        // SAFETY: the function takes no pointers, and does nothing without flags.
        unsafe { call(syncs.main_file.as_raw_fd(), 0, 0, 0) };
        if !IS_CALLED.get() {
            return Err(io::Error::other(
                "this program uses another `sync_file_range` than AFDG's, so a power failure could destroy its rows",
            ));
        }
        let file = identify(&syncs.main_file)?;
        let mut databases = DATABASES.lock();
        databases.retain(|(known, syncs)| *known != file && syncs.strong_count() > 0);
        databases.push((file, Arc::downgrade(syncs)));
        Ok(())
    }

    /// Syncs the whole file if the caller waits for the result. Without that flag, a call is only a hint.
    ///
    /// # Safety
    ///
    /// `file` must stay open during the call.
    #[unsafe(no_mangle)]
    unsafe extern "C" fn sync_file_range(file: c_int, _offset: i64, _bytes: i64, flags: c_uint) -> c_int {
        IS_CALLED.set(true);
        if flags & libc::SYNC_FILE_RANGE_WAIT_AFTER == 0 || planted(Bug::SledWriteNotSynced) {
            return 0;
        }
        let synced = match file {
            // SAFETY: the number is not negative, and the caller keeps the file open.
            0.. => sync(unsafe { BorrowedFd::borrow_raw(file) }),
            _ => Err(io::Error::from_raw_os_error(libc::EBADF)),
        };
        let Err(error) = synced else { return 0 };
        // SAFETY: the pointer is valid for as long as this thread runs.
        unsafe { *libc::__errno_location() = error.raw_os_error().unwrap_or(libc::EIO) };
        -1
    }

    fn sync(file: BorrowedFd<'_>) -> io::Result<()> {
        let wanted = identify(file)?;
        let databases = DATABASES.lock();
        let syncs =
            databases.iter().find(|(known, _)| *known == wanted).and_then(|(_, syncs)| syncs.upgrade());
        drop(databases);
        match syncs {
            Some(syncs) => syncs.sync(),
            None => Ok(rustix::fs::fdatasync(file)?),
        }
    }

    fn identify(file: impl std::os::fd::AsFd) -> io::Result<FileId> {
        let status = rustix::fs::fstat(file)?;
        Ok((status.st_dev, status.st_ino))
    }
}
