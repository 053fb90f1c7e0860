//! Rewrites a server's log and rows, and waits for the removal of its deleted segments, so that its files contain
//! nothing that was deleted or replaced before.

use super::ReplicaHost;
use std::time::Duration;
use tokio::time::Instant;

/// Why a purge has not finished.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PurgeError {
    #[error("the log can't be shortened, because the regions {0:?} still need its old entries")]
    LogNeeded(Vec<u64>),
    #[error("a backup or a copy of a replica still needs the files of deleted records")]
    SegmentsNeeded,
    #[error("the rows can't be copied: {0}")]
    NotCopied(String),
}

impl ReplicaHost {
    /// Removes all present entries from the log's files, and then replaces the checkpoint store by a copy. Only one call may
    /// run at a time.
    pub async fn purge(&self) -> Result<(), PurgeError> {
        let wal = self.logs().wal();
        // First the entries, because the log may carry them into a newer segment.
        let ends = wal.ranges();
        self.checkpoint_until(|| {
            let is_kept =
                |group: &u64, first, next: u64| ends.get(group).is_some_and(|old| first < next.min(old.1));
            let mut ranges = wal.ranges();
            ranges.retain(|group, (first, next)| is_kept(group, *first, *next));
            (!ranges.is_empty()).then(|| ranges.into_keys().collect())
        })
        .await?;
        let records = wal.durable_records();
        wal.end_segment();
        self.checkpoint_until(|| (wal.first_record() < records).then(|| wal.oldest_groups())).await?;
        self.await_removals().await?;
        self.shared.compaction.copy().await.map_err(PurgeError::NotCopied)
    }

    /// Waits until the segments that are deleted by now have no files.
    async fn await_removals(&self) -> Result<(), PurgeError> {
        let (policy, deleted) = (self.shared.config.checkpoints, self.segment_store().obsolete());
        let removed = async {
            while !self.segment_store().obsolete().is_disjoint(&deleted) {
                tokio::time::sleep(Duration::from_millis(policy.look_every_ms)).await;
            }
        };
        let removed = tokio::time::timeout(Duration::from_millis(policy.time_max_ms), removed).await;
        removed.map_err(|_| PurgeError::SegmentsNeeded)
    }

    /// Has the groups that `pending` returns checkpointed, until it returns `None`.
    async fn checkpoint_until(&self, pending: impl Fn() -> Option<Vec<u64>>) -> Result<(), PurgeError> {
        let policy = self.shared.config.checkpoints;
        let until = Instant::now() + Duration::from_millis(policy.time_max_ms);
        while let Some(groups) = pending() {
            if Instant::now() >= until {
                return Err(PurgeError::LogNeeded(groups));
            }
            self.shared.checkpoints.request(groups);
            tokio::time::sleep(Duration::from_millis(policy.look_every_ms)).await;
        }
        Ok(())
    }
}
