//! Decides when the checkpoint store is compacted, and by which method. docs/internals/adr/0037-disk-space.md gives the
//! measurements behind the numbers.

use crate::row_store::{CompactionMethod, StoreUsage};
use std::time::Duration;
use tokio::time::Instant;

/// Size of the file after a compaction in place, in percent of the live bytes.
const IN_PLACE_PERCENT: u64 = 145;
/// Size of a copy, in percent of the live bytes.
const COPY_PERCENT: u64 = 185;
/// A compaction in place works while the greatest length of the file is at most this, in percent of the live bytes.
const IN_PLACE_PEAK_PERCENT_MAX: u64 = 265;
/// A file of this size, in percent of the live bytes, is compacted although nothing was deleted.
const BLOATED_PERCENT: u64 = 350;
/// Space that sled needs in addition, independent of the live bytes.
const OVERHEAD_BYTES: u64 = 4 << 20;
/// A smaller gain is not worth a compaction.
const GAIN_BYTES_MIN: u64 = 4 << 20;
/// A bloated file is compacted only if it has this size. Under load, small files are mostly garbage.
const BLOATED_BYTES_MIN: u64 = 64 << 20;
/// Part of the live bytes, in percent, whose deletion starts a compaction.
const DELETED_PERCENT: u64 = 10;
/// Part of the live bytes, in percent, whose deletion starts a compaction without waiting for further deletions, if there
/// is no room for a copy. Later, a compaction in place might not work anymore.
const DELETED_PERCENT_URGENT: u64 = 20;
/// The same holds once the greatest length of the file is this, in percent of the live bytes.
const PEAK_PERCENT_URGENT: u64 = 200;
/// Time without further deletions after which a compaction starts.
const CALM: Duration = Duration::from_secs(10);
/// Longest wait for the end of deletions.
const CALM_WAIT_MAX: Duration = Duration::from_secs(120);
/// Unless space is scarce, the pause after a compaction is this many times as long as the compaction.
const PAUSE_FACTOR: u32 = 3;
/// Pause before a file is compacted again for being bloated, and after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(120);

/// The conditions outside of the store that limit the choice of a method.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    /// Free space that a copy may take.
    pub spare_bytes: u64,
    /// The server refuses writes.
    pub is_short: bool,
}

impl Room {
    pub fn fits_copy(self, usage: StoreUsage) -> bool {
        copy_bytes(usage) <= self.spare_bytes
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Wait,
    Compact(CompactionMethod),
    /// Only a copy of this size would help, but it does not fit or is not allowed.
    NeedsCopy {
        bytes: u64,
    },
}

pub(super) struct CompactionPlan {
    /// Greatest number of live bytes since the last compaction.
    live_peak: u64,
    /// Greatest length of the file since the database was opened.
    file_peak: u64,
    /// The live bytes after the last deletion of at least 0.5 % of them, and its time.
    last_deletion: (u64, Instant),
    /// Since when a compaction is needed. After a failure, the time of the next attempt.
    due_since: Option<Instant>,
    /// End of the pause after the last compaction.
    paused_until: Instant,
    /// Until then, a bloated file starts no compaction.
    retry_at: Instant,
}

impl CompactionPlan {
    /// Creates the plan at startup. Estimates earlier deletions from the size of the file.
    pub fn new(usage: StoreUsage, now: Instant) -> Self {
        Self {
            live_peak: usage.live_bytes.max(usage.file_bytes * 100 / COPY_PERCENT),
            file_peak: usage.file_bytes,
            last_deletion: (usage.live_bytes, now),
            due_since: None,
            paused_until: now,
            retry_at: now,
        }
    }

    /// Records the store's size, and returns what to do. Must be called regularly while no compaction runs.
    pub fn decide(&mut self, usage: StoreUsage, room: Room, now: Instant) -> Decision {
        let StoreUsage { live_bytes: live, file_bytes: file, .. } = usage;
        self.live_peak = self.live_peak.max(live);
        self.file_peak = self.file_peak.max(file);
        if live + (self.live_peak / 200).max(1) <= self.last_deletion.0 {
            self.last_deletion = (live, now);
        }
        self.last_deletion.0 = self.last_deletion.0.max(live);
        if !self.update_due_time(usage, room, now) {
            return Decision::Wait;
        }
        let in_place_bytes = percent(live, IN_PLACE_PERCENT) + OVERHEAD_BYTES;
        let works_in_place = self.file_peak <= percent(live, IN_PLACE_PEAK_PERCENT_MAX);
        let least_bytes = if works_in_place { in_place_bytes } else { copy_bytes(usage) };
        if file < least_bytes + GAIN_BYTES_MIN {
            Decision::Wait
        } else if works_in_place {
            Decision::Compact(CompactionMethod::InPlace { file_bytes: in_place_bytes })
        } else if room.fits_copy(usage) {
            Decision::Compact(CompactionMethod::Copy)
        } else {
            Decision::NeedsCopy { bytes: least_bytes }
        }
    }

    /// Records a compaction that has succeeded. `usage` is the store's size at its start.
    pub fn note_end(&mut self, method: CompactionMethod, usage: StoreUsage, began: Instant, now: Instant) {
        self.live_peak = usage.live_bytes;
        if method == CompactionMethod::Copy {
            self.file_peak = 0;
        }
        self.due_since = None;
        self.paused_until = now + (now - began) * PAUSE_FACTOR;
        self.retry_at = self.paused_until + RETRY_PAUSE;
    }

    /// Records a compaction that has failed. Nothing is due for a while, also on a full disk.
    pub fn note_failure(&mut self, now: Instant) {
        self.retry_at = now + RETRY_PAUSE;
        self.due_since = Some(self.retry_at);
    }

    /// Records since when a compaction is needed. Returns `true` if it may start now.
    fn update_due_time(&mut self, usage: StoreUsage, room: Room, now: Instant) -> bool {
        let StoreUsage { live_bytes: live, file_bytes: file, .. } = usage;
        let deleted = self.live_peak - live;
        let is_bloated =
            file >= percent(live, BLOATED_PERCENT).max(BLOATED_BYTES_MIN) && now >= self.retry_at;
        let deleted_min = if room.is_short { 0 } else { percent(self.live_peak, DELETED_PERCENT) };
        if deleted < deleted_min.max(GAIN_BYTES_MIN / 2) && !is_bloated {
            self.due_since = None;
            return false;
        }
        let due_since = *self.due_since.get_or_insert(now);
        let is_scarce = room.is_short || !room.fits_copy(usage);
        if now < due_since || (now < self.paused_until && !is_scarce) {
            return false;
        }
        let is_urgent = !room.fits_copy(usage)
            && (deleted >= percent(self.live_peak, DELETED_PERCENT_URGENT)
                || self.file_peak >= percent(live, PEAK_PERCENT_URGENT));
        is_urgent || now >= self.last_deletion.1 + CALM || now >= due_since + CALM_WAIT_MAX
    }
}

pub(super) fn copy_bytes(usage: StoreUsage) -> u64 {
    percent(usage.live_bytes, COPY_PERCENT) + OVERHEAD_BYTES
}

fn percent(bytes: u64, percent: u64) -> u64 {
    bytes * percent / 100
}

#[cfg(test)]
mod tests {
    use super::*;
    use Decision::{Compact, NeedsCopy, Wait};

    const MIB: u64 = 1 << 20;
    const ROOMY: Room = Room { spare_bytes: u64::MAX, is_short: false };
    const FULL: Room = Room { spare_bytes: 100 * MIB, is_short: true };
    const COPY: Decision = Compact(CompactionMethod::Copy);

    /// A store with 1,000 MiB of rows in a file of 1,600 MiB.
    struct Watched {
        plan: CompactionPlan,
        now: Instant,
        file: u64,
    }

    impl Watched {
        fn new() -> Self {
            let now = Instant::now();
            Self { plan: CompactionPlan::new(usage(1_000, 1_600), now), now, file: 1_600 }
        }

        fn after(&mut self, seconds: u64, live: u64, room: Room) -> Decision {
            self.now += Duration::from_secs(seconds);
            self.plan.decide(usage(live, self.file), room, self.now)
        }
    }

    fn usage(live: u64, file: u64) -> StoreUsage {
        StoreUsage { live_bytes: live * MIB, file_bytes: file * MIB, retired_trees: 0 }
    }

    fn in_place(mib: u64) -> Decision {
        Compact(CompactionMethod::InPlace { file_bytes: mib * MIB })
    }

    #[test]
    fn the_method_depends_on_how_much_is_left_when_deletions_have_ended() {
        for (live, decision) in [(1_000, Wait), (920, Wait), (800, in_place(1_164)), (500, COPY), (0, COPY)] {
            let mut store = Watched::new();
            assert_eq!(store.after(1, live, ROOMY), Wait);
            assert_eq!(store.after(10, live, ROOMY), decision, "{live} MiB are left");
        }
    }

    #[test]
    fn deletions_that_never_end_delay_a_compaction_for_two_minutes() {
        let mut store = Watched::new();
        let waited = (0..100).position(|look| store.after(5, 890 - 6 * look, ROOMY) != Wait);
        assert_eq!(waited, Some(24));
    }

    #[test]
    fn a_full_disk_is_compacted_in_place_while_that_works_and_copied_when_the_copy_fits() {
        let mut store = Watched::new();
        assert_eq!(store.after(1, 850, FULL), Wait);
        assert_eq!(store.after(1, 800, FULL), in_place(1_164));
        assert_eq!(store.after(1, 400, FULL), NeedsCopy { bytes: 744 * MIB });
        assert_eq!(store.after(20, 40, FULL), Wait);
        assert_eq!(store.after(10, 40, FULL), COPY);
    }

    #[test]
    fn a_compaction_is_not_repeated_unless_more_is_deleted_or_the_file_is_bloated() {
        let mut store = Watched::new();
        let began = store.now;
        store.after(20, 500, ROOMY);
        store.plan.note_end(CompactionMethod::Copy, usage(500, 1_600), began, store.now);
        store.file = 900;
        assert_eq!(store.after(3_600, 500, ROOMY), Wait);
        assert_eq!(store.after(3_600, 500, FULL), Wait);
        store.file = 1_800;
        assert_eq!(store.after(1, 500, ROOMY), COPY);
        store.plan.note_failure(store.now);
        assert_eq!([store.after(119, 100, ROOMY), store.after(10, 100, ROOMY)], [Wait, COPY]);
    }

    #[test]
    fn a_restart_continues_a_compaction_but_starts_no_other() {
        let now = Instant::now();
        for (file, decision) in [(1_900, Wait), (2_400, in_place(1_454)), (9_000, COPY)] {
            let mut plan = CompactionPlan::new(usage(1_000, file), now);
            assert_eq!(plan.decide(usage(1_000, file), ROOMY, now + CALM), decision);
        }
    }
}
