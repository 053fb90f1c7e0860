//! Replaces the database with a copy that contains only its keys and values.
//!
//! From the start, every write also goes to the copy. The existing keys are copied in small chunks, during which writers
//! wait. After the last chunk, both databases are equal, and they remain so. The copy is then made durable and marked as
//! complete. A checkpoint that is half written at that moment is completed from its file after a crash, in either database.

use super::{Compaction, Cursor};
use crate::row_store::{
    StoreError,
    database::Database,
    sled_cache::hasten_eviction,
    sled_files::{self, SledFiles},
};
use std::{sync::Arc, time::Duration};

/// Size of the keys and values that are copied between two flushes. sled writes several times as much.
const CHUNK_BYTES: usize = 256 << 10;
const CHUNKS_PER_STEP: usize = 4;
/// Pause between two checks whether the old database still has readers.
const READERS_WAIT: Duration = Duration::from_millis(10);

pub(super) struct Copying {
    database: Arc<Database>,
    cursor: Cursor,
    /// The database to delete at the end: the copy until the switch, and then the old one. `None` if there is none, or
    /// if it is unknown which of them the store will open.
    obsolete: Option<Arc<SledFiles>>,
    has_switched: bool,
}

impl Copying {
    pub fn begin(database: Arc<Database>) -> Result<Self, StoreError> {
        let (files, options) = (database.files(), &database.options);
        // Fails after a failed switch, whose copy the next start may open.
        files.sync()?;
        let number = files.number + 1;
        sled_files::delete(&options.folder, number)?;
        let copy = Arc::new(SledFiles::open(&options.folder, number, options.cache_bytes)?);
        *database.exclude_writers() = Some(Arc::clone(&copy));
        // After the line above, so that a tree is either in this list or copied by its own writes.
        let cursor = Cursor::new(&files.db);
        Ok(Self { database, cursor, obsolete: Some(copy), has_switched: false })
    }

    /// Returns `false` if all trees have been copied.
    fn copy_chunk(&mut self, copy: &SledFiles) -> Result<bool, StoreError> {
        let _writers = self.database.exclude_writers();
        if copy.has_failed() {
            return copy.sync().map(|_| true);
        }
        let files = self.database.files();
        let (reading, writing) = (files.failing("read a tree"), copy.failing("write a copy"));
        let Some(tree) = self.cursor.tree(&files.db).map_err(&reading)? else { return Ok(false) };
        let copied = copy.db.open_tree(tree.name()).map_err(&writing)?;
        let mut bytes = 0;
        for row in tree.range(self.cursor.from.clone()..) {
            let (key, value) = row.map_err(&reading)?;
            bytes += key.len() + value.len();
            hasten_eviction(&tree, &key).map_err(&reading)?;
            hasten_eviction(&copied, &key).map_err(&writing)?;
            copied.insert(&key, value).and_then(|_| copy.limit_backlog()).map_err(&writing)?;
            if bytes >= CHUNK_BYTES {
                self.cursor.pass(&key);
                return Ok(true);
            }
        }
        self.cursor.leave_tree();
        Ok(true)
    }

    fn switch(&mut self, copy: Arc<SledFiles>) -> Result<(), StoreError> {
        // Leaves little to sync while writers wait.
        copy.sync()?;
        let mut receives_writes = self.database.exclude_writers();
        copy.sync()?;
        self.obsolete = None;
        *receives_writes = None;
        // After a failure, the next start may open either database. So neither may change anymore.
        let marked = copy.mark_complete(&self.database.options.folder);
        marked.inspect_err(|_| self.database.files().note_failure())?;
        self.obsolete = Some(self.database.switch_to(copy));
        self.has_switched = true;
        Ok(())
    }

    /// Deletes the obsolete database. Returns `false` if it still has readers.
    fn delete_obsolete(&mut self) -> Result<bool, StoreError> {
        let Some(unused) = self.obsolete.take_if(|files| Arc::strong_count(files) == 1) else {
            return Ok(self.obsolete.is_none());
        };
        let number = unused.number;
        drop(unused);
        sled_files::delete(&self.database.options.folder, number).map(|()| true)
    }
}

impl Compaction for Copying {
    fn step(&mut self) -> Result<bool, StoreError> {
        if self.has_switched {
            std::thread::sleep(READERS_WAIT);
            return self.delete_obsolete().map(|is_deleted| !is_deleted);
        }
        let Some(copy) = self.obsolete.clone() else { return Ok(false) };
        for _ in 0..CHUNKS_PER_STEP {
            if !self.copy_chunk(&copy)? {
                return self.switch(copy).map(|()| true);
            }
            copy.flush()?;
        }
        Ok(true)
    }
}

impl Drop for Copying {
    /// Deletes an unfinished copy. The next start deletes whatever remains.
    fn drop(&mut self) {
        *self.database.exclude_writers() = None;
        if let Err(error) = self.delete_obsolete() {
            tracing::warn!(%error, "can't delete a database that nobody needs");
        }
    }
}
