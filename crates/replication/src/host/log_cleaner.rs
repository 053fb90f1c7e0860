//! Decides when the entries that a group can't purge are carried out of the log's oldest segment.

use super::group_logs::GroupLogs;
use crate::DiskSpace;
use afdg_runtime::Blocking;
use afdg_types::planted::{Bug, planted};
use std::{collections::BTreeMap, sync::Arc};

/// A group is *stalled* if it has purged nothing in this many rounds of checkpoints. A purge takes two.
const STALLED_ROUNDS: u32 = 3;

pub(super) struct LogCleaner<'a> {
    logs: &'a GroupLogs,
    threads: Arc<dyn Blocking>,
    disk: DiskSpace,
    /// For each group in the oldest segment: the index of its first entry, and for how many rounds that has been the first.
    stalls: BTreeMap<u64, (u64, u32)>,
    has_warned: bool,
}

impl<'a> LogCleaner<'a> {
    pub fn new(logs: &'a GroupLogs, threads: Arc<dyn Blocking>, disk: DiskSpace) -> Self {
        Self { logs, threads, disk, stalls: BTreeMap::new(), has_warned: false }
    }

    /// Frees the oldest segments that only stalled groups need. Called after each round of checkpoints that should have
    /// shortened the log to `bytes_wanted`. `log_bytes` returns the size of a running group's entries.
    ///
    /// The log may exceed `bytes_wanted` by one and a half times the stalled entries. So carrying writes at most two bytes
    /// for each byte that it frees.
    pub async fn work(&mut self, bytes_wanted: u64, log_bytes: impl Fn(u64) -> usize) {
        if planted(Bug::LogStaysPinned) {
            return;
        }
        let wal = self.logs.wal();
        self.count_round();
        for _ in 1..wal.status().segments {
            let groups = wal.oldest_groups();
            let is_stalled =
                |group| self.stalls.get(group).is_some_and(|(_, rounds)| *rounds >= STALLED_ROUNDS);
            if groups.is_empty() || !groups.iter().all(is_stalled) {
                return;
            }
            let kept: usize =
                groups.iter().map(|group| log_bytes(*group) + self.logs.unopened_bytes(*group)).sum();
            if wal.status().bytes < bytes_wanted + kept as u64 * 3 / 2 || !self.carry().await {
                return;
            }
        }
    }

    fn count_round(&mut self) {
        let wal = self.logs.wal();
        self.stalls.retain(|group, (first, _)| wal.first_index(*group) == Some(*first));
        for group in wal.oldest_groups() {
            let Some(first) = wal.first_index(group) else { continue };
            let (_, rounds) = self.stalls.entry(group).or_insert((first, 0));
            *rounds = rounds.saturating_add(1);
        }
    }

    /// Returns `false` after a failure.
    async fn carry(&mut self) -> bool {
        let bytes_max = if self.disk.total_bytes() == 0 { u64::MAX } else { self.disk.free_bytes() / 2 };
        let carried = self.logs.wal().carry_oldest(&self.threads, bytes_max).await;
        afdg_types::sometimes!("log: entries are carried", carried.is_ok());
        if let Err(error) = &carried
            && !self.has_warned
        {
            tracing::warn!(%error, "the oldest segment of the log can't be freed");
        }
        self.has_warned = carried.is_err();
        carried.is_ok()
    }
}
