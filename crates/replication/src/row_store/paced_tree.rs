//! A tree in sled whose writes don't run far ahead of the disk.
//!
//! sled 0.34 writes its log with a pool of seven threads, which grows only when further writes arrive. Before sled makes its
//! file longer, it holds a lock while it waits until the pool has completed an earlier truncation. If all threads of the pool
//! wait for the same lock, sled hangs forever. So if many bytes have not reached the disk, the next write waits for them.

use std::{
    ops::Deref,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
};

/// Maximum number of bytes in writes that have not reached the disk. Two of sled's segments, each of which is written by one
/// thread. Pages that sled rewrites come on top.
const UNWRITTEN_BYTES_MAX: usize = 1 << 20;

/// The writes to one database.
#[derive(Default)]
pub(super) struct Pace {
    /// Number of writes that have ended.
    writes: AtomicU64,
    /// Size of the writes since the last flush.
    unwritten_bytes: AtomicUsize,
    flushing: Mutex<()>,
}

impl Pace {
    pub fn writes(&self) -> u64 {
        self.writes.load(Ordering::Acquire)
    }

    /// Must be called after the write: whoever sees the new number then flushes this write too.
    pub fn note_write(&self) {
        self.writes.fetch_add(1, Ordering::Release);
    }
}

#[derive(Clone)]
pub(super) struct PacedTree {
    tree: sled::Tree,
    pace: Arc<Pace>,
}

impl PacedTree {
    pub fn new(tree: sled::Tree, pace: Arc<Pace>) -> Self {
        Self { tree, pace }
    }

    pub fn insert(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<(), sled::Error> {
        let (key, value) = (key.as_ref(), value.as_ref());
        self.tree.insert(key, value)?;
        self.wrote(key.len() + value.len())
    }

    pub fn remove(&self, key: impl AsRef<[u8]>) -> Result<(), sled::Error> {
        let key = key.as_ref();
        self.tree.remove(key)?;
        self.wrote(key.len())
    }

    fn wrote(&self, bytes: usize) -> Result<(), sled::Error> {
        self.pace.note_write();
        let unwritten = &self.pace.unwritten_bytes;
        if unwritten.fetch_add(bytes, Ordering::Relaxed) + bytes < UNWRITTEN_BYTES_MAX {
            return Ok(());
        }
        let _one = self.pace.flushing.lock().unwrap_or_else(PoisonError::into_inner);
        // Another thread may have flushed in the meantime.
        if unwritten.load(Ordering::Relaxed) >= UNWRITTEN_BYTES_MAX {
            unwritten.store(0, Ordering::Relaxed);
            self.tree.flush()?;
        }
        Ok(())
    }
}

/// For reads.
impl Deref for PacedTree {
    type Target = sled::Tree;

    fn deref(&self) -> &sled::Tree {
        &self.tree
    }
}
