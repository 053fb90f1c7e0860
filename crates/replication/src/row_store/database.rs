//! The sled database of a store. All writes pass through here, so that a copy can replace the database while it is in
//! use.

use super::{
    SledOptions, StoreError, compaction,
    inventory::TreeVersions,
    sled_files::{self, SledFiles},
};
use parking_lot::{Mutex, RwLock, RwLockWriteGuard};
use std::{
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

/// sled's name of the tree that every database has.
pub(super) const DEFAULT_TREE: &str = "__sled__default";

pub(super) struct Database {
    pub options: SledOptions,
    current: RwLock<Arc<SledFiles>>,
    /// A copy in progress, which receives all writes too. Writers share this lock. Readers don't take it.
    copy: RwLock<Option<Arc<SledFiles>>>,
    /// Number of writes that have ended.
    writes: AtomicU64,
    /// Number of writes that are durable. `None` until the first sync. Locked by the running sync.
    durable: Mutex<Option<u64>>,
    /// The trees that the next watermark names.
    versions: Mutex<TreeVersions>,
    /// See [`super::CheckpointStore::set_tight`].
    is_tight: AtomicBool,
}

/// A tree of the database, whichever files it is in.
#[derive(Clone)]
pub(super) struct DatabaseTree {
    database: Arc<Database>,
    name: Arc<str>,
    /// Size of the keys and values.
    bytes: Arc<AtomicU64>,
}

/// A tree for reading. Its files are not deleted while it exists, so it must outlive its iterators.
pub(super) struct TreeReader {
    tree: sled::Tree,
    _files: Arc<SledFiles>,
}

impl Database {
    pub fn open(options: &SledOptions) -> Result<Self, StoreError> {
        let (number, _) = sled_files::current(&options.folder)?;
        Ok(Self {
            options: options.clone(),
            current: RwLock::new(Arc::new(SledFiles::open(&options.folder, number, options.cache_bytes)?)),
            copy: RwLock::default(),
            writes: AtomicU64::new(0),
            durable: Mutex::default(),
            versions: Mutex::default(),
            is_tight: AtomicBool::new(false),
        })
    }

    pub fn files(&self) -> Arc<SledFiles> {
        Arc::clone(&self.current.read())
    }

    /// Returns a tree, which is created by its first use. Its size is 0 until [`DatabaseTree::set_bytes`] is called.
    pub fn tree(self: &Arc<Self>, name: &str) -> DatabaseTree {
        DatabaseTree { database: Arc::clone(self), name: name.into(), bytes: Arc::default() }
    }

    pub fn drop_tree(&self, name: &[u8]) -> Result<(), sled::Error> {
        self.write(|db| db.drop_tree(name)).map(|_| ())
    }

    /// Changes the trees that the next watermark names. All their writes must have ended.
    pub fn change_versions<T>(&self, change: impl FnOnce(&mut TreeVersions) -> T) -> T {
        let result = change(&mut self.versions.lock());
        self.writes.fetch_add(1, Ordering::Release);
        result
    }

    pub fn set_tight(&self, is_tight: bool) {
        self.is_tight.store(is_tight, Ordering::Relaxed);
    }

    /// Does nothing if nothing was written since the last call.
    pub fn make_durable(&self) -> Result<(), StoreError> {
        let mut durable = self.durable.lock();
        let writes = self.writes.load(Ordering::Acquire);
        let versions = self.versions.lock().clone();
        // If a copy replaces these files after this line, it contains the writes and is durable.
        let files = self.files();
        if *durable != Some(writes) || files.has_failed() {
            files
                .watermark(files.sync()?, versions)
                .and_then(|watermark| watermark.write(&self.options.folder))
                .inspect_err(|_| files.note_failure())?;
            *durable = Some(writes);
        }
        Ok(())
    }

    /// Stops all writers until the result is dropped. It contains the copy that receives their writes too.
    pub fn exclude_writers(&self) -> RwLockWriteGuard<'_, Option<Arc<SledFiles>>> {
        self.copy.write()
    }

    /// Replaces the current files, and returns them. Writers must be excluded.
    pub fn switch_to(&self, files: Arc<SledFiles>) -> Arc<SledFiles> {
        std::mem::replace(&mut self.current.write(), files)
    }

    /// Makes a change in the current files, and in a copy. A failure of the copy only fails the copy.
    fn write<T>(&self, change: impl Fn(&sled::Db) -> Result<T, sled::Error>) -> Result<T, sled::Error> {
        let copy = self.copy.read();
        let files = self.files();
        let result = change(&files.db).inspect_err(|_| files.note_failure())?;
        if let Some(copy) = copy.as_ref().filter(|copy| !copy.has_failed())
            && change(&copy.db).and_then(|_| copy.limit_backlog()).is_err()
        {
            copy.note_failure();
        }
        // After the write: whoever sees the new number then flushes this write too.
        self.writes.fetch_add(1, Ordering::Release);
        files.limit_backlog().inspect_err(|_| files.note_failure())?;
        Ok(result)
    }
}

impl DatabaseTree {
    pub fn read(&self) -> Result<TreeReader, sled::Error> {
        let files = self.database.files();
        Ok(TreeReader { tree: files.db.open_tree(&*self.name)?, _files: files })
    }

    pub fn insert(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<(), sled::Error> {
        self.set(key.as_ref(), Some(value.as_ref()))
    }

    pub fn remove(&self, key: impl AsRef<[u8]>) -> Result<(), sled::Error> {
        self.set(key.as_ref(), None)
    }

    /// Returns the size of the keys and values.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    pub fn set_bytes(&self, bytes: u64) {
        self.bytes.store(bytes, Ordering::Relaxed);
    }

    fn set(&self, key: &[u8], value: Option<&[u8]>) -> Result<(), sled::Error> {
        let size = |value: Option<&[u8]>| value.map_or(0, |value| key.len() + value.len());
        let old = self.database.write(|db| {
            let tree = db.open_tree(&*self.name)?;
            value.map_or_else(|| tree.remove(key), |value| tree.insert(key, value))
        })?;
        let (old, new) = (size(old.as_deref()) as u64, size(value) as u64);
        let resize = |bytes: u64| Some((bytes + new).saturating_sub(old));
        let _always_ok = self.bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, resize);
        if new < old && self.database.is_tight.load(Ordering::Relaxed) {
            self.database.write(compaction::clean_one_page)?;
        }
        Ok(())
    }
}

impl Deref for TreeReader {
    type Target = sled::Tree;

    fn deref(&self) -> &sled::Tree {
        &self.tree
    }
}
