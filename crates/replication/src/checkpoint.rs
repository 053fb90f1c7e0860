//! Checkpoints: move changed rows from memory to the store and make them durable. Only then may the
//! write-ahead log purge the entries that led to them.
//!
//! After a new checkpoint, the log is purged only up to the previous one. So a store whose newest part is
//! damaged can be brought up to date from the previous checkpoint. If the next checkpoint finds nothing to
//! write, the log is purged up to the last one.

use crate::row_store::{Checkpoint, CheckpointStore, Replacement, RowStore};
use afdg_runtime::{Blocking, blocking};
use afdg_types::planted::{Bug, planted};
use bytes::Bytes;
use std::{io, sync::Arc};
use tokio::sync::OwnedMutexGuard;

/// Makes the checkpoints of a server's groups, one at a time, because all groups share one store and its
/// flush.
#[derive(Clone)]
pub struct Checkpointer {
    store: Arc<dyn CheckpointStore>,
    threads: Arc<dyn Blocking>,
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl Checkpointer {
    pub fn new(store: Arc<dyn CheckpointStore>, threads: Arc<dyn Blocking>) -> Self {
        Self { store, threads, turn: Arc::new(tokio::sync::Mutex::new(())) }
    }

    /// Waits for the running checkpoint or installation. No other begins until the result is dropped.
    pub async fn take_turn(&self) -> OwnedMutexGuard<()> {
        Arc::clone(&self.turn).lock_owned().await
    }

    /// Makes all changes that were applied so far durable, and returns the mark of the durable rows.
    ///
    /// Returns the mark of the last checkpoint if a snapshot holds checkpoints back, and `None` if nothing
    /// was ever applied.
    pub async fn checkpoint(&self, rows: &Arc<RowStore>) -> io::Result<Option<Bytes>> {
        let _turn = self.turn.lock().await;
        let version = rows.version();
        let mark = match rows.begin_checkpoint() {
            Some(checkpoint) => self.write(rows, checkpoint).await?,
            None if rows.mark() == rows.checkpoint_mark() => rows.checkpoint_mark(),
            None => return Ok(rows.checkpoint_mark()),
        };
        if let Some(files) = rows.segments() {
            files.note_checkpoint(version);
        }
        Ok(mark)
    }

    async fn write(&self, rows: &RowStore, checkpoint: Checkpoint) -> io::Result<Option<Bytes>> {
        // First, because the store may make written rows durable at any time.
        sync_segments(rows).await?;
        let written = blocking(&self.threads, move || checkpoint.write().map(|()| checkpoint)).await?;
        let checkpoint = written.map_err(io::Error::other)?;
        let store = Arc::clone(&self.store);
        if !planted(Bug::CheckpointNotDurable) {
            let durable = blocking(&self.threads, move || store.make_durable()).await?;
            durable.map_err(io::Error::other)?;
        }
        // Frees the tables in memory, which takes time.
        let finished = blocking(&self.threads, move || checkpoint.finish()).await?;
        // `None` if a snapshot has replaced the rows in the meantime. Then the snapshot's mark is the durable
        // one.
        Ok(finished.or_else(|| rows.checkpoint_mark()))
    }

    /// Replaces all rows with a copy of a peer's rows. Their segments must have been copied.
    pub async fn install(&self, replacement: Replacement, mark: Bytes) -> io::Result<()> {
        let rows = replacement.store();
        sync_segments(&rows).await?;
        // The blocking job owns the guard, because the job continues even if this future is dropped.
        let turn = self.take_turn().await;
        let (finished, _turn) = blocking(&self.threads, move || (replacement.finish(mark), turn)).await?;
        finished.map_err(io::Error::other)?;
        let Some(files) = rows.segments() else { return Ok(()) };
        files.adopt(&*rows, rows.version()).await
    }
}

async fn sync_segments(rows: &RowStore) -> io::Result<()> {
    let Some(files) = rows.segments() else { return Ok(()) };
    files.sync().await
}
