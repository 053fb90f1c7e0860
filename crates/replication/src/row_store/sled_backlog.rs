//! Keeps sled's writes from running far ahead of the disk, which could make sled hang for ever.
//!
//! sled 0.34 writes each full segment of its log with a pool of seven threads. The pool does not grow while most of them are
//! busy, because its count of waiting threads then wraps below zero. Before sled makes its file longer, it holds a lock while it
//! waits for the pool to complete an earlier truncation. Each write needs the same lock at its end. So seven writes in
//! progress can keep the truncation from ever starting (<https://github.com/spacejam/sled/pull/1269>).
//!
//! The size of the callers' values does not bound these writes. A change of a few bytes can make sled write its whole page
//! again, and move another one. So the backlog is measured in sled's own log.

use super::sled_log::SEGMENT_BYTES;
use sled::LogKind;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Size of the log that has not reached the disk, above which a writer waits.
const BACKLOG_BYTES_MAX: i64 = 2 * SEGMENT_BYTES as i64;
/// Changes between two measurements. Each writes at most two pages of 128 KiB, so they add two segments at most.
const CHANGES_PER_MEASUREMENT: usize = 4;
/// No page has this id.
const NO_PAGE: u64 = u64::MAX - 1;

#[derive(Default)]
pub(super) struct Backlog {
    changes: AtomicUsize,
}

impl Backlog {
    /// Called after each change. Waits while too much of the database's log is not on the disk.
    pub fn limit(&self, db: &sled::Db) -> Result<(), sled::Error> {
        if !self.changes.fetch_add(1, Ordering::Relaxed).is_multiple_of(CHANGES_PER_MEASUREMENT) {
            return Ok(());
        }
        let log = &db.context.pagecache.log;
        // sled tells the end of its log only to a writer. It skips a cancelled message when it reads the log.
        let (end, _) = log.reserve(LogKind::Free, NO_PAGE, &(), &sled::pin())?.abort()?;
        log.make_stable(end - BACKLOG_BYTES_MAX).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::super::{SledOptions, database::Database};
    use std::{sync::Arc, time::Duration};

    #[test]
    fn small_changes_of_large_pages_leave_threads_of_sled_free_on_a_slow_disk() {
        let folder = tempfile::tempdir().unwrap();
        let options = SledOptions::new(folder.path().to_owned());
        let database = Arc::new(Database::open(&options).unwrap());
        let (tree, keys) = (database.tree("rows"), 0..400_u32);
        keys.clone().for_each(|key| tree.insert(key.to_be_bytes(), [7; 5_000]).unwrap());
        let slow = database.files().slow_down(Duration::from_millis(50));
        for round in 0..5_u8 {
            keys.clone()
                .for_each(|key| tree.insert([&key.to_be_bytes()[..], b"small"].concat(), [round]).unwrap());
        }
        database.make_durable().unwrap();
        assert!((1..=5).contains(&slow.most_at_once()), "{} threads were writing", slow.most_at_once());

        drop((tree, database));
        let database = Arc::new(Database::open(&options).unwrap());
        assert_eq!(database.tree("rows").read().unwrap().len(), 800);
    }
}
