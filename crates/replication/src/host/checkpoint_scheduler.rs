//! Decides when each group of a server is checkpointed. [`crate::checkpoint`] makes the checkpoints.

use super::{CheckpointPolicy, lock};
use crate::wal::Wal;
use afdg_runtime::Tasks;
use futures::future::BoxFuture;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

/// Memory of an idle group below which it is not checkpointed.
const IDLE_BYTES_MIN: usize = 256 * 1024;
/// A group is idle while its memory grows by at most this much.
const IDLE_GROWTH_MAX: usize = 32 * 1024;
/// Checkpoints are behind at this multiple of the sizes that start one.
const BEHIND_FACTOR: usize = 6;

/// A replica as seen by the scheduler.
pub(crate) trait Checkpointed: Send + Sync + 'static {
    /// Returns the memory used by rows that wait for a checkpoint.
    fn dirty_bytes(&self) -> usize;
    /// Returns the memory used by log entries. The checkpoint after the next one purges them.
    fn log_bytes(&self) -> usize;
    /// Makes a checkpoint, purges the log up to `previous`, and returns the index of the last checkpoint.
    /// `previous` is the index that the last call returned.
    fn checkpoint(&self, previous: Option<u64>) -> BoxFuture<'_, Result<Option<u64>, String>>;
}

/// Applies a [`CheckpointPolicy`] to the running replicas of a server.
pub(super) struct CheckpointScheduler {
    policy: CheckpointPolicy,
    groups: Mutex<BTreeMap<u64, ScheduledGroup>>,
}

impl CheckpointScheduler {
    pub fn new(policy: CheckpointPolicy) -> Self {
        Self { policy, groups: Mutex::default() }
    }

    pub fn add(&self, group: u64, replica: Arc<dyn Checkpointed>) {
        let now = Instant::now();
        let scheduled =
            ScheduledGroup { replica, last_checkpoint: None, checkpointed_at: now, idle_since: (now, 0) };
        lock(&self.groups).insert(group, scheduled);
    }

    pub fn remove(&self, group: u64) {
        lock(&self.groups).remove(&group);
    }

    /// Returns the memory used by all groups in bytes: by rows that wait for a checkpoint, and by log entries.
    pub fn memory_use(&self) -> (usize, usize) {
        let groups = lock(&self.groups);
        let replicas = groups.values().map(|group| &group.replica);
        replicas
            .fold((0, 0), |(rows, log), replica| (rows + replica.dirty_bytes(), log + replica.log_bytes()))
    }

    /// Returns the longest time since the last checkpoint of a group with changed rows in memory.
    pub fn checkpoint_age(&self) -> Duration {
        let groups = lock(&self.groups);
        let changed = groups.values().filter(|group| group.replica.dirty_bytes() > 0);
        changed.map(|group| group.checkpointed_at.elapsed()).max().unwrap_or_default()
    }

    /// Returns `true` if the changed rows of one group, or the log, are far above the thresholds.
    pub fn is_behind(&self, dirty_bytes: usize, wal_bytes: u64) -> bool {
        dirty_bytes > BEHIND_FACTOR * self.policy.group_dirty_bytes
            || wal_bytes > BEHIND_FACTOR as u64 * self.policy.wal_bytes
    }

    /// Checkpoints the groups that are due, in rounds. Calls `before_round` at the start of each. Never returns.
    ///
    /// A checkpoint that fails or takes too long is reported to `tasks`, which stops the server.
    pub async fn run(&self, wal: &Wal, tasks: &Tasks, before_round: impl Fn()) {
        let time_max = Duration::from_millis(self.policy.time_max_ms);
        let mut look = interval(Duration::from_millis(self.policy.look_every_ms));
        look.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            look.tick().await;
            before_round();
            let mut due = self.due_for_memory();
            if wal.status().bytes >= self.policy.wal_bytes {
                due.extend(wal.oldest_groups());
            }
            for group in due {
                match timeout(time_max, self.checkpoint(group)).await {
                    Ok(Ok(())) => {}
                    // Nothing is lost: the rows are in memory, and the log keeps their entries. But both would grow
                    // without limit, so the server stops.
                    Ok(Err(why)) => {
                        tracing::error!(group, why, "a checkpoint failed");
                        tasks.fail(format!("a checkpoint of group {group} failed: {why}"));
                    }
                    Err(_) => {
                        tasks.fail(format!("a checkpoint of group {group} has taken more than {time_max:?}"))
                    }
                }
            }
        }
    }

    /// Returns the groups that use too much memory, or else one idle group. Updates the idle times.
    fn due_for_memory(&self) -> BTreeSet<u64> {
        let mut due: BTreeSet<u64> = self.largest(self.policy.memory_bytes).into_iter().collect();
        let mut idle = None;
        for (id, group) in lock(&self.groups).iter_mut() {
            if group.replica.dirty_bytes() >= self.policy.group_dirty_bytes {
                due.insert(*id);
            }
            group.note_growth();
            if group.is_idle(self.policy) {
                idle.get_or_insert(*id);
            }
        }
        // One at a time, because each checkpoint syncs files, which delays the log.
        if due.is_empty() {
            due.extend(idle);
        }
        due
    }

    /// Returns the group that uses most memory if all groups together use more than `bytes_max`.
    fn largest(&self, bytes_max: usize) -> Option<u64> {
        let groups = lock(&self.groups);
        let sizes: Vec<(usize, u64)> = groups.iter().map(|(id, group)| (group.bytes(), *id)).collect();
        let all: usize = sizes.iter().map(|(bytes, _)| bytes).sum();
        sizes.into_iter().max().filter(|_| all > bytes_max).map(|(_, group)| group)
    }

    /// Checkpoints a group. A failure is ignored if the replica has stopped in the meantime.
    async fn checkpoint(&self, group: u64) -> Result<(), String> {
        let Some(scheduled) = lock(&self.groups).get(&group).cloned() else { return Ok(()) };
        match scheduled.replica.checkpoint(scheduled.last_checkpoint).await {
            Ok(made) => {
                if let Some(scheduled) = lock(&self.groups).get_mut(&group) {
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
        let groups = lock(&self.groups);
        groups.get(&group).is_some_and(|now| Arc::ptr_eq(&now.replica, &scheduled.replica))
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

    /// Returns `true` if the group has been idle for long enough to be checkpointed.
    fn is_idle(&self, policy: CheckpointPolicy) -> bool {
        let is_long = self.idle_since.0.elapsed() >= Duration::from_millis(policy.idle_ms);
        is_long && self.bytes() >= IDLE_BYTES_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;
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

        fn checkpoint(&self, _: Option<u64>) -> BoxFuture<'_, Result<Option<u64>, String>> {
            tokio::time::sleep(Duration::from_secs(1)).map(|()| self.result.clone()).boxed()
        }
    }

    /// Returns a scheduler whose groups 1, 2, … have these sizes in MiB.
    fn scheduler(sizes: &[usize]) -> CheckpointScheduler {
        let scheduler = CheckpointScheduler::new(CheckpointPolicy {
            group_dirty_bytes: 10 * MIB,
            memory_bytes: 20 * MIB,
            idle_ms: IDLE.as_millis() as u64,
            ..CheckpointPolicy::default()
        });
        for (group, size) in (1..).zip(sizes) {
            scheduler.add(group, Arc::new(Unchanging { dirty_bytes: size * MIB, result: Ok(Some(7)) }));
        }
        scheduler
    }

    #[tokio::test(start_paused = true)]
    async fn a_group_is_due_at_its_own_limit_or_as_the_largest_above_the_shared_one() {
        assert_eq!(scheduler(&[9, 9, 2]).due_for_memory(), [].into());
        assert_eq!(scheduler(&[1, 10]).due_for_memory(), [2].into());
        assert_eq!(scheduler(&[7, 9, 8]).due_for_memory(), [2].into());
    }

    #[tokio::test(start_paused = true)]
    async fn idle_groups_are_due_one_at_a_time() {
        let scheduler = scheduler(&[0, 1, 1]);
        assert_eq!(scheduler.due_for_memory(), [].into());
        tokio::time::advance(IDLE).await;
        for group in [2, 3] {
            assert_eq!(scheduler.due_for_memory(), [group].into());
            assert_eq!(scheduler.checkpoint(group).await, Ok(()));
        }
        assert_eq!(scheduler.due_for_memory(), [].into());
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
