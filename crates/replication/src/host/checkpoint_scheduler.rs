//! Decides when each group of a server is checkpointed. [`crate::checkpoint`] makes the checkpoints.

use super::{CheckpointPolicy, compactor::Compactor, log_cleaner::LogCleaner};
use crate::{DiskSpace, wal::Wal};
use afdg_runtime::Tasks;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

/// Memory of an idle group below which it is not checkpointed.
const IDLE_BYTES_MIN: usize = 256 * 1024;
/// A group is idle while its memory grows by at most this much.
const IDLE_GROWTH_MAX: usize = 32 * 1024;
/// Checkpoints are behind at this multiple of the sizes that start one.
const BEHIND_FACTOR: usize = 6;
/// A group whose own entries reach this multiple of the log's size takes no writes, before it stops all others.
const GROUP_LOG_FACTOR: u64 = 3;
/// On a small disk, the limits of memory and of the log are at most these parts of the disk. Otherwise, the next checkpoints
/// could need more space than the disk's reserve.
const MEMORY_DISK_PART: u64 = 16;
const LOG_DISK_PART: u64 = 8;
/// Size of a log below which it is not shortened to free disk space.
const LOG_BYTES_MIN: u64 = 4 << 20;
/// The log is idle while it grows by at most this much.
const LOG_IDLE_GROWTH_MAX: u64 = 1 << 20;
/// Size of a group's rows on disk below which deletions can't free much space.
const STORED_BYTES_MIN: u64 = 64 << 10;
/// A few bytes in memory can delete many on disk. So changes of any size wait for at most this many idle times.
const IDLE_TIMES_MAX: u32 = 4;
/// While the disk is [tight](DiskSpace::is_tight), they wait for the idle time divided by this.
const TIGHT_IDLE_PART: u32 = 12;

/// A replica as seen by the scheduler.
pub(crate) trait Checkpointed: Send + Sync + 'static {
    /// Returns the memory used by rows that wait for a checkpoint.
    fn dirty_bytes(&self) -> usize;
    /// Returns the memory used by log entries. The checkpoint after the next one purges them.
    fn log_bytes(&self) -> usize;
    /// Returns the size of the rows of the last checkpoint on disk.
    fn stored_bytes(&self) -> u64;
    /// Makes a checkpoint, purges the log up to `previous`, and returns the index of the last checkpoint.
    /// `previous` is the index that the last call returned.
    fn checkpoint(&self, previous: Option<u64>) -> BoxFuture<'_, Result<Option<u64>, String>>;
}

/// Applies a [`CheckpointPolicy`] to the running replicas of a server.
pub(super) struct CheckpointScheduler {
    policy: CheckpointPolicy,
    disk: DiskSpace,
    groups: Mutex<BTreeMap<u64, ScheduledGroup>>,
    /// The groups that are due in the next round, whatever their size.
    requested: Mutex<BTreeSet<u64>>,
}

impl CheckpointScheduler {
    pub fn new(policy: CheckpointPolicy, disk: DiskSpace) -> Self {
        Self { policy, disk, groups: Mutex::default(), requested: Mutex::default() }
    }

    pub fn add(&self, group: u64, replica: Arc<dyn Checkpointed>) {
        let now = Instant::now();
        let scheduled =
            ScheduledGroup { replica, last_checkpoint: None, checkpointed_at: now, idle_since: (now, 0) };
        self.groups.lock().insert(group, scheduled);
    }

    pub fn remove(&self, group: u64) {
        self.groups.lock().remove(&group);
    }

    /// Has these groups checkpointed in the next round.
    pub fn request(&self, groups: Vec<u64>) {
        self.requested.lock().extend(groups);
    }

    /// Returns the memory used by all groups in bytes: by rows that wait for a checkpoint, and by log entries.
    pub fn memory_use(&self) -> (usize, usize) {
        let groups = self.groups.lock();
        let replicas = groups.values().map(|group| &group.replica);
        replicas
            .fold((0, 0), |(rows, log), replica| (rows + replica.dirty_bytes(), log + replica.log_bytes()))
    }

    /// Returns the longest time since the last checkpoint of a group with changed rows in memory.
    pub fn checkpoint_age(&self) -> Duration {
        let groups = self.groups.lock();
        let changed = groups.values().filter(|group| group.replica.dirty_bytes() > 0);
        changed.map(|group| group.checkpointed_at.elapsed()).max().unwrap_or_default()
    }

    /// Returns `true` if the changed rows or the entries of one group are far above the thresholds.
    pub fn is_behind(&self, dirty_bytes: usize, log_bytes: usize) -> bool {
        dirty_bytes > BEHIND_FACTOR * self.policy.group_dirty_bytes
            || log_bytes as u64 > GROUP_LOG_FACTOR * self.policy.wal_bytes
    }

    /// Returns `true` if the log of all groups is far above its threshold.
    pub fn is_log_full(&self, wal_bytes: u64) -> bool {
        wal_bytes > BEHIND_FACTOR as u64 * self.policy.wal_bytes
    }

    /// Returns `true` if the changed rows of all groups together exceed the limit of memory.
    ///
    /// Log entries don't count, because a checkpoint can't always purge them. The limit is at least that of one group,
    /// because a group under load always has some changed rows.
    pub fn is_memory_full(&self) -> bool {
        !self.overflowing().is_empty()
    }

    /// Returns the largest groups, as many as need a checkpoint to bring the changed rows within the limit.
    fn overflowing(&self) -> Vec<u64> {
        let bytes_max = self.policy.memory_bytes.max(self.policy.group_dirty_bytes);
        let groups = self.groups.lock();
        let mut sizes: Vec<_> = groups.iter().map(|(id, group)| (group.replica.dirty_bytes(), *id)).collect();
        sizes.sort_unstable();
        let mut sum = 0;
        sizes.retain(|(bytes, _)| {
            sum += bytes;
            sum > bytes_max
        });
        sizes.into_iter().map(|(_, group)| group).collect()
    }

    /// Checkpoints the groups that are due, in rounds. Calls `before_round` at the start of each, and lets
    /// `cleaner` and `compactor` work at the end. Never returns.
    ///
    /// A checkpoint that fails or takes too long is reported to `tasks`, which stops the server.
    pub async fn run(
        &self,
        wal: &Wal,
        tasks: &Tasks,
        (mut cleaner, mut compactor): (LogCleaner<'_>, Compactor),
        before_round: impl Fn(),
    ) {
        let time_max = Duration::from_millis(self.policy.time_max_ms);
        let look_every = Duration::from_millis(self.policy.look_every_ms);
        let mut look = interval(look_every);
        look.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut log_idle = LogIdle::new();
        let mut is_compacting = false;
        loop {
            look.tick().await;
            before_round();
            // During a compaction, checkpoints wait if they can. Their deletions could make it fail.
            let mut due = self.due_for_memory(!is_compacting);
            due.append(&mut self.requested.lock());
            let log_bytes = wal.status().bytes;
            let log_idle_time = log_idle.measure(log_bytes);
            let log_bytes_max = self.disk.at_most_part(self.policy.wal_bytes, LOG_DISK_PART);
            let mut log_bytes_wanted = None;
            if log_bytes >= log_bytes_max {
                due.extend(groups_that_keep_log(wal));
                log_bytes_wanted = Some(log_bytes_max);
            }
            if self.shortens_log(wal, log_idle_time) {
                log_bytes_wanted = Some(log_bytes_max.min(LOG_BYTES_MIN));
            }
            if due.is_empty() && !is_compacting {
                due.extend(self.due_for_disk(wal, log_idle_time));
            }
            for group in due {
                match timeout(time_max, self.checkpoint(group)).await {
                    Ok(Ok(())) => {}
                    // Nothing is lost: the rows are in memory, and the log keeps their entries. But both would grow
                    // without limit, so the server stops.
                    Ok(Err(why)) => {
                        afdg_types::sometimes!("rows: a failed checkpoint stops the server");
                        tracing::error!(group, why, "a checkpoint failed");
                        tasks.fail(format!("a checkpoint of group {group} failed: {why}"));
                    }
                    Err(_) => {
                        tasks.fail(format!("a checkpoint of group {group} has taken more than {time_max:?}"))
                    }
                }
            }
            if let Some(bytes) = log_bytes_wanted {
                cleaner.work(bytes, |group| self.log_bytes_of(group)).await;
            }
            match timeout(time_max, compactor.work(look_every * 4 / 5)).await {
                Ok(is_unfinished) => is_compacting = is_unfinished,
                Err(_) => tasks.fail(format!("a step of a compaction has taken more than {time_max:?}")),
            }
        }
    }

    fn log_bytes_of(&self, group: u64) -> usize {
        self.groups.lock().get(&group).map_or(0, |group| group.replica.log_bytes())
    }

    /// Returns `true` if the log should become as short as it can.
    fn shortens_log(&self, wal: &Wal, log_idle_time: Duration) -> bool {
        let is_idle = log_idle_time >= Duration::from_millis(self.policy.idle_ms);
        (self.disk.is_short() || is_idle) && wal.status().bytes >= LOG_BYTES_MIN
    }

    /// Returns a group whose checkpoint may free disk space, in its rows or in the log.
    fn due_for_disk(&self, wal: &Wal, log_idle_time: Duration) -> Option<u64> {
        let idle = Duration::from_millis(self.policy.idle_ms);
        let is_tight = self.disk.is_tight();
        let wait_max = if is_tight { idle / TIGHT_IDLE_PART } else { idle.saturating_mul(IDLE_TIMES_MAX) };
        let keep_log =
            if self.shortens_log(wal, log_idle_time) { groups_that_keep_log(wal) } else { Vec::new() };
        let groups = self.groups.lock();
        let due =
            groups.iter().filter(|(id, group)| keep_log.contains(id) || group.may_delete_rows(wait_max));
        due.min_by_key(|(_, group)| group.checkpointed_at).map(|(id, _)| *id)
    }

    /// Returns the groups that use too much memory, or else one idle group if `with_idle` is set. Updates the idle times.
    fn due_for_memory(&self, with_idle: bool) -> BTreeSet<u64> {
        let memory_bytes = self.disk.at_most_part(self.policy.memory_bytes as u64, MEMORY_DISK_PART);
        let mut due: BTreeSet<u64> = self.largest(memory_bytes as usize).into_iter().collect();
        due.extend(self.overflowing());
        let mut idle = None;
        for (id, group) in self.groups.lock().iter_mut() {
            if group.replica.dirty_bytes() >= self.policy.group_dirty_bytes
                || group.replica.log_bytes() as u64 >= self.policy.wal_bytes
            {
                due.insert(*id);
            }
            group.note_growth();
            if group.is_idle(self.policy) {
                idle.get_or_insert(*id);
            }
        }
        // One at a time, because each checkpoint syncs files, which delays the log.
        if due.is_empty() && with_idle {
            due.extend(idle);
        }
        due
    }

    /// Returns the group that uses most memory if all groups together use more than `bytes_max`.
    fn largest(&self, bytes_max: usize) -> Option<u64> {
        let groups = self.groups.lock();
        let sizes: Vec<(usize, u64)> = groups.iter().map(|(id, group)| (group.bytes(), *id)).collect();
        let all: usize = sizes.iter().map(|(bytes, _)| bytes).sum();
        sizes.into_iter().max().filter(|_| all > bytes_max).map(|(_, group)| group)
    }

    /// Checkpoints a group. A failure is ignored if the replica has stopped in the meantime.
    async fn checkpoint(&self, group: u64) -> Result<(), String> {
        let Some(scheduled) = self.groups.lock().get(&group).cloned() else { return Ok(()) };
        match scheduled.replica.checkpoint(scheduled.last_checkpoint).await {
            Ok(made) => {
                if let Some(scheduled) = self.groups.lock().get_mut(&group) {
                    scheduled.last_checkpoint = made.or(scheduled.last_checkpoint);
                    scheduled.checkpointed_at = Instant::now();
                    // Otherwise, a group whose log can't be purged yet would be checkpointed at every look.
                    scheduled.idle_since.0 = Instant::now();
                }
            }
            Err(why) if !self.is_scheduled(group, &scheduled) => {
                tracing::debug!(group, why, "the replica has stopped during its checkpoint");
            }
            Err(why) => return Err(why),
        }
        Ok(())
    }

    /// Returns `true` if the replica has not been stopped or replaced since.
    fn is_scheduled(&self, group: u64, scheduled: &ScheduledGroup) -> bool {
        let groups = self.groups.lock();
        groups.get(&group).is_some_and(|now| Arc::ptr_eq(&now.replica, &scheduled.replica))
    }
}

/// Returns the groups that keep the oldest segment of the log from being deleted. If there is only one segment, ends it.
fn groups_that_keep_log(wal: &Wal) -> Vec<u64> {
    let status = wal.status();
    if status.segments == 1 && status.bytes >= LOG_BYTES_MIN {
        wal.end_segment();
    }
    wal.oldest_groups()
}

/// Since when the log has hardly grown, and its least size since then.
struct LogIdle {
    since: Instant,
    bytes: u64,
}

impl LogIdle {
    fn new() -> Self {
        Self { since: Instant::now(), bytes: 0 }
    }

    /// Records the log's size, and returns for how long it has been idle.
    fn measure(&mut self, bytes: u64) -> Duration {
        if bytes > self.bytes + LOG_IDLE_GROWTH_MAX {
            *self = Self { since: Instant::now(), bytes };
        }
        self.bytes = self.bytes.min(bytes);
        self.since.elapsed()
    }
}

#[derive(Clone)]
struct ScheduledGroup {
    replica: Arc<dyn Checkpointed>,
    /// Index of the last checkpoint. After the next checkpoint, the log is purged up to this index.
    last_checkpoint: Option<u64>,
    /// When the last checkpoint was made, or else when the group was opened.
    checkpointed_at: Instant,
    /// Since when the group has been idle, and the memory that it used then.
    idle_since: (Instant, usize),
}

impl ScheduledGroup {
    /// Returns the memory that checkpoints free.
    fn bytes(&self) -> usize {
        self.replica.dirty_bytes() + self.replica.log_bytes()
    }

    /// Restarts the idle time if the group's memory has grown, or if a checkpoint has freed some.
    fn note_growth(&mut self) {
        let (bytes, (_, then)) = (self.bytes(), self.idle_since);
        if bytes < then || bytes > then + IDLE_GROWTH_MAX {
            self.idle_since = (Instant::now(), bytes);
        }
    }

    /// Returns `true` if the group has changes that may delete many rows, and has had no checkpoint for `wait_max`.
    fn may_delete_rows(&self, wait_max: Duration) -> bool {
        self.checkpointed_at.elapsed() >= wait_max
            && self.replica.dirty_bytes() > 0
            && self.replica.stored_bytes() >= STORED_BYTES_MIN
    }

    /// Returns `true` if the group has been idle for long enough to be checkpointed.
    fn is_idle(&self, policy: CheckpointPolicy) -> bool {
        let is_long = self.idle_since.0.elapsed() >= Duration::from_millis(policy.idle_ms);
        is_long && self.bytes() >= IDLE_BYTES_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wal::{WalOptions, test_disk::TestDisk};
    use afdg_runtime::DiskUse;
    use futures::FutureExt;

    const MIB: usize = 1024 * 1024;
    const IDLE: Duration = Duration::from_secs(60);

    /// A replica whose checkpoints free no memory. Each takes one second.
    struct Unchanging {
        dirty_bytes: usize,
        result: Result<Option<u64>, String>,
    }

    impl Checkpointed for Unchanging {
        fn dirty_bytes(&self) -> usize {
            self.dirty_bytes
        }

        fn log_bytes(&self) -> usize {
            0
        }

        fn stored_bytes(&self) -> u64 {
            STORED_BYTES_MIN
        }

        fn checkpoint(&self, _: Option<u64>) -> BoxFuture<'_, Result<Option<u64>, String>> {
            tokio::time::sleep(Duration::from_secs(1)).map(|()| self.result.clone()).boxed()
        }
    }

    /// Returns a scheduler whose groups 1, 2, … have these sizes in MiB.
    fn scheduler(sizes: &[usize]) -> CheckpointScheduler {
        let policy = CheckpointPolicy {
            group_dirty_bytes: 10 * MIB,
            memory_bytes: 20 * MIB,
            idle_ms: IDLE.as_millis() as u64,
            ..CheckpointPolicy::default()
        };
        let scheduler = CheckpointScheduler::new(policy, DiskSpace::default());
        for (group, size) in (1..).zip(sizes) {
            scheduler.add(group, Arc::new(Unchanging { dirty_bytes: size * MIB, result: Ok(Some(7)) }));
        }
        scheduler
    }

    #[tokio::test(start_paused = true)]
    async fn a_group_is_due_at_its_own_limit_or_as_the_largest_above_the_shared_one() {
        assert_eq!(scheduler(&[9, 9, 2]).due_for_memory(true), [].into());
        assert_eq!(scheduler(&[1, 10]).due_for_memory(true), [2].into());
        assert_eq!(scheduler(&[7, 9, 8]).due_for_memory(true), [2].into());
    }

    #[tokio::test(start_paused = true)]
    async fn the_rows_of_all_groups_together_fill_the_memory() {
        assert!(!scheduler(&[9, 9, 2]).is_memory_full());
        assert!(scheduler(&[7, 7, 7]).is_memory_full());
        assert_eq!(scheduler(&[5, 8, 6, 9, 7]).due_for_memory(true), [2, 4].into());
    }

    #[tokio::test(start_paused = true)]
    async fn idle_groups_are_due_one_at_a_time() {
        let scheduler = scheduler(&[0, 1, 1]);
        assert_eq!(scheduler.due_for_memory(true), [].into());
        tokio::time::advance(IDLE).await;
        for group in [2, 3] {
            assert_eq!(scheduler.due_for_memory(true), [group].into());
            assert_eq!(scheduler.checkpoint(group).await, Ok(()));
        }
        assert_eq!(scheduler.due_for_memory(true), [].into());
    }

    #[tokio::test(start_paused = true)]
    async fn a_small_disk_lowers_the_limit_of_memory() {
        let scheduler = scheduler(&[2, 3]);
        for (disk_mib, due) in [(80, [].into()), (79, [2].into())] {
            scheduler.disk.measured(DiskUse { free_bytes: disk_mib << 20, total_bytes: disk_mib << 20 });
            assert_eq!(scheduler.due_for_memory(true), due);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn small_changes_of_stored_rows_are_due_after_a_while_and_sooner_on_a_full_disk() {
        let (wal, _) =
            Wal::open(Arc::new(TestDisk::default()), "log".into(), WalOptions::default()).await.unwrap();
        let scheduler = scheduler(&[0]);
        scheduler.add(2, Arc::new(Unchanging { dirty_bytes: 1, result: Ok(Some(7)) }));
        tokio::time::advance(3 * IDLE).await;
        assert_eq!(scheduler.due_for_disk(&wal, IDLE), None);
        tokio::time::advance(IDLE).await;
        assert_eq!(scheduler.due_for_disk(&wal, IDLE), Some(2));
        scheduler.checkpoint(2).await.unwrap();
        tokio::time::advance(IDLE / 10).await;
        assert_eq!(scheduler.due_for_disk(&wal, IDLE), None);
        scheduler.disk.measured(DiskUse { free_bytes: 1, total_bytes: 1 << 30 });
        assert_eq!(scheduler.due_for_disk(&wal, IDLE), Some(2));
    }

    #[tokio::test(start_paused = true)]
    async fn deletions_free_their_space_before_the_disk_is_short() {
        let (wal, _) =
            Wal::open(Arc::new(TestDisk::default()), "log".into(), WalOptions::default()).await.unwrap();
        let scheduler = scheduler(&[]);
        scheduler.add(1, Arc::new(Unchanging { dirty_bytes: 1, result: Ok(Some(7)) }));
        tokio::time::advance(IDLE / 10).await;
        // The reserve is 100 MiB.
        for (free_mib, due) in [(125, None), (124, Some(1)), (101, Some(1)), (125, None)] {
            scheduler.disk.measured(DiskUse { free_bytes: free_mib << 20, total_bytes: 500 << 20 });
            assert!(!scheduler.disk.is_short());
            assert_eq!(scheduler.due_for_disk(&wal, IDLE), due, "{free_mib} MiB are free");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_checkpoint_counts_only_while_its_replica_runs() {
        let scheduler = scheduler(&[]);
        scheduler.add(1, Arc::new(Unchanging { dirty_bytes: MIB, result: Err("no disk".to_owned()) }));
        assert_eq!(scheduler.checkpoint(1).await, Err("no disk".to_owned()));
        let mut running = std::pin::pin!(scheduler.checkpoint(1));
        assert!(futures::poll!(&mut running).is_pending());
        scheduler.remove(1);
        assert_eq!(running.await, Ok(()));
    }
}
