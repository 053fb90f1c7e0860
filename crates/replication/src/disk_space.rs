//! Free space of the disk that contains the server's data folder.
//!
//! A server that can't write its log stops. The disks of a cluster's servers fill up together, so the whole
//! grid would stop. To prevent this, a part of each disk is kept in reserve:
//!
//! | free space | [`DiskLevel`] | the server |
//! | --- | --- | --- |
//! | above the reserve | `Enough` | accepts everything |
//! | below the reserve | `Short` | tells its peers; a region node refuses messages that would add data |
//! | below a quarter of the reserve | `Exhausted` | accepts no entries from leaders on other servers |
//!
//! The reserve is for writes that free space, for Raft's own log, for checkpoints and for compactions. The space that
//! changed rows will need at their checkpoint counts towards `Short` already, because fast writers outrun checkpoints.

use afdg_runtime::{Disk, DiskUse, put_gauge};
use prometheus_client::registry::Registry;
use std::{
    fmt,
    path::PathBuf,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

/// Default size of the reserve. Several times the size of the log and of the checkpoints in progress.
const RESERVE_BYTES_DEFAULT: u64 = 1024 * 1024 * 1024;
/// The default reserve is at most the size of the disk divided by this.
const RESERVE_PART: u64 = 5;
/// Hysteresis: a level ends when free space exceeds its threshold by the threshold divided by this.
const BACK_PART: u64 = 4;
/// The threshold of `Exhausted` is the reserve divided by this, but at most [`EXHAUSTED_BYTES_MAX`].
const EXHAUSTED_PART: u64 = 4;
const EXHAUSTED_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// Bounds of the pause between two measurements.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The pause ends before writers of this speed can reach the reserve.
const WRITTEN_BYTES_PER_MS_MAX: u64 = 1024 * 1024;
/// Disk space that a checkpoint needs for each byte of changed rows.
const CHECKPOINT_FACTOR: u64 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum DiskLevel {
    Enough,
    Short,
    Exhausted,
}

/// The last measurement of the disk, shared by all parts of a server. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct DiskSpace(Arc<Measured>);

#[derive(Debug, Default)]
struct Measured {
    reserve_bytes: Option<u64>,
    free_bytes: AtomicU64,
    total_bytes: AtomicU64,
    level: AtomicU8,
    is_tight: AtomicBool,
    dirty_bytes: OnceLock<DirtyBytes>,
}

/// Returns the size of the rows that wait for a checkpoint.
struct DirtyBytes(Box<dyn Fn() -> u64 + Send + Sync>);

impl fmt::Debug for DirtyBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DirtyBytes")
    }
}

impl DiskSpace {
    /// Creates a state without a measurement, which counts as enough space. `None` selects the default
    /// reserve.
    pub fn new(reserve_bytes: Option<u64>) -> Self {
        Self(Arc::new(Measured { reserve_bytes, ..Measured::default() }))
    }

    /// Sets the function that returns the size of the rows that wait for a checkpoint. Only the first one counts.
    pub(crate) fn count_dirty_rows(&self, bytes: impl Fn() -> u64 + Send + Sync + 'static) {
        self.0.dirty_bytes.get_or_init(|| DirtyBytes(Box::new(bytes)));
    }

    /// Returns the free space. 0 if unknown.
    pub fn free_bytes(&self) -> u64 {
        self.0.free_bytes.load(Relaxed)
    }

    /// Returns the size of the disk. 0 if unknown.
    pub fn total_bytes(&self) -> u64 {
        self.0.total_bytes.load(Relaxed)
    }

    pub fn reserved_bytes(&self) -> u64 {
        self.0.reserve_bytes.unwrap_or_else(|| Self::default_reserve(self.total_bytes()))
    }

    /// Returns the reserve of a disk of this size, if none is configured.
    pub fn default_reserve(total_bytes: u64) -> u64 {
        RESERVE_BYTES_DEFAULT.min(total_bytes / RESERVE_PART)
    }

    /// Returns the free space that temporary files may take without making the disk [`DiskLevel::Exhausted`].
    pub(crate) fn spare_bytes(&self) -> u64 {
        if self.total_bytes() == 0 {
            return u64::MAX;
        }
        let exhausted = self.exhausted_bytes();
        self.free_bytes().saturating_sub(exhausted + exhausted / BACK_PART)
    }

    /// Returns `bytes`, but at most the size of the disk divided by `part`.
    pub(crate) fn at_most_part(&self, bytes: u64, part: u64) -> u64 {
        if self.total_bytes() == 0 { bytes } else { bytes.min(self.total_bytes() / part) }
    }

    fn exhausted_bytes(&self) -> u64 {
        (self.reserved_bytes() / EXHAUSTED_PART).min(EXHAUSTED_BYTES_MAX)
    }

    pub fn level(&self) -> DiskLevel {
        match self.0.level.load(Relaxed) {
            0 => DiskLevel::Enough,
            1 => DiskLevel::Short,
            _ => DiskLevel::Exhausted,
        }
    }

    /// Returns `true` if only the reserve is left.
    pub fn is_short(&self) -> bool {
        self.level() != DiskLevel::Enough
    }

    /// Returns `true` if the disk is short, or has too little space to stop being so. The catalog stops shifts to such a
    /// disk, and the rows that they leave behind must not make it short.
    pub(crate) fn is_tight(&self) -> bool {
        self.0.is_tight.load(Relaxed)
    }

    /// Adds the metrics of the disk.
    pub fn put(&self, registry: &mut Registry) {
        put_gauge(
            registry,
            "afdg_disk_free_bytes",
            "Free space on the disk with this server's data",
            self.free_bytes(),
        );
        put_gauge(
            registry,
            "afdg_disk_total_bytes",
            "Size of the disk with this server's data",
            self.total_bytes(),
        );
        let help = "1 if only the reserve is free, so that messages that need space are refused, otherwise 0";
        put_gauge(registry, "afdg_disk_is_short", help, u64::from(self.is_short()));
    }

    /// Measures the disk of `folder` regularly. Returns only if the disk does not support measurements.
    pub async fn watch(self, disk: Arc<dyn Disk>, folder: PathBuf) {
        loop {
            match disk.space(&folder).await {
                Ok(Some(found)) => self.measured(found),
                Ok(None) => return,
                Err(error) => tracing::debug!(%error, "the free space of the disk can't be read"),
            }
            tokio::time::sleep(self.pause()).await;
        }
    }

    fn pause(&self) -> Duration {
        let headroom = self.free_bytes().saturating_sub(self.reserved_bytes());
        Duration::from_millis(headroom / WRITTEN_BYTES_PER_MS_MAX).clamp(PAUSE_MIN, PAUSE_MAX)
    }

    pub(crate) fn measured(&self, DiskUse { free_bytes, total_bytes }: DiskUse) {
        self.0.free_bytes.store(free_bytes, Relaxed);
        self.0.total_bytes.store(total_bytes, Relaxed);
        let (before, reserved) = (self.level(), self.reserved_bytes());
        let is_below = |bytes: u64, threshold: u64, level: DiskLevel| {
            let back = if before >= level { threshold / BACK_PART } else { 0 };
            bytes < threshold.saturating_add(back)
        };
        let needed = self.0.dirty_bytes.get().map_or(0, |dirty| CHECKPOINT_FACTOR * dirty.0());
        let available = free_bytes.saturating_sub(needed);
        self.0.is_tight.store(available < reserved.saturating_add(reserved / BACK_PART), Relaxed);
        let level = if is_below(free_bytes, self.exhausted_bytes(), DiskLevel::Exhausted) {
            DiskLevel::Exhausted
        } else if is_below(available, reserved, DiskLevel::Short) {
            DiskLevel::Short
        } else {
            DiskLevel::Enough
        };
        self.0.level.store(level as u8, Relaxed);
        if level == before {
            return;
        }
        afdg_types::sometimes!("disk: the reserve is used up", level == DiskLevel::Exhausted);
        afdg_types::sometimes!("disk: has space again", level == DiskLevel::Enough);
        match level {
            DiskLevel::Enough => tracing::info!(free_bytes, reserved, "the disk has space again"),
            DiskLevel::Short => {
                afdg_types::sometimes!("disk: only the reserve is left");
                tracing::error!(free_bytes, reserved, "the disk is nearly full: only the reserve is left")
            }
            DiskLevel::Exhausted => {
                tracing::error!(
                    free_bytes,
                    reserved,
                    "the disk is full: replicas on this server take no entries"
                )
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use DiskLevel::{Enough, Exhausted, Short};

    #[test]
    fn each_level_begins_at_its_threshold_and_ends_a_bit_above_it() {
        let space = DiskSpace::new(Some(100));
        assert!(!space.is_short(), "nothing is known yet");
        let level_at = |space: &DiskSpace, free_bytes, total_bytes| {
            space.measured(DiskUse { free_bytes, total_bytes });
            space.level()
        };
        assert_eq!(
            [101, 99, 110, 124, 125, 101].map(|free| level_at(&space, free, 10_000)),
            [Enough, Short, Short, Short, Enough, Enough]
        );
        assert_eq!(
            [25, 24, 30, 31, 125].map(|free| level_at(&space, free, 10_000)),
            [Short, Exhausted, Exhausted, Short, Enough]
        );
        // The default reserve of a small disk is smaller.
        let space = DiskSpace::new(None);
        assert_eq!([50, 49, 61, 62].map(|free| level_at(&space, free, 250)), [Enough, Short, Short, Enough]);
    }

    #[test]
    fn writers_are_stopped_before_their_checkpoint_takes_the_reserve() {
        const MIB: u64 = 1 << 20;
        let space = DiskSpace::new(Some(100 * MIB));
        space.count_dirty_rows(|| 50 * MIB);
        let at = |free_mib| {
            space.measured(DiskUse { free_bytes: free_mib * MIB, total_bytes: 10_000 * MIB });
            (space.level(), space.pause().as_millis())
        };
        assert_eq!([5_000, 200, 199, 30].map(at), [(Enough, 1_000), (Enough, 100), (Short, 99), (Short, 50)]);
    }
}
