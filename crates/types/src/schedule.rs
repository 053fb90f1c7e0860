//! The timing of schedules, and the treatment of missed due times.

use serde::{Deserialize, Serialize};

/// The due times of a schedule. Regions store this type, so its variants and fields must not change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct When {
    pub timing: Timing,
    /// Earliest due time, in milliseconds since the Unix epoch.
    pub start_ms: Option<u64>,
    /// Latest due time, in milliseconds since the Unix epoch.
    pub until_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Timing {
    /// At [`When::start_ms`] and once per period from then on. Without a start, the first due time is one
    /// period after the schedule is set.
    Every { period_ms: u64 },
    /// By the cron expression `text`, in the time zone `zone`.
    Cron { text: String, zone: String },
}

/// Which missed due times still send a message. A due time is missed if the region has no leader, or if the
/// leader is late.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Missed {
    /// Only the latest one, unless it is more than [`crate::limits::SCHEDULE_LATE_MS_MAX`] ago.
    Skip,
    /// Only the latest one, however long ago it was.
    #[default]
    Once,
    /// Each one, in order.
    All,
}
