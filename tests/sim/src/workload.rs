//! The classes of seeds, which differ in their clients and agent types.

use afdg_types::{
    Feature,
    planted::{Bug, planted},
};

/// Far above the seeds that long runs of the general workload choose.
const SUBSCRIPTION_SEEDS_START: u64 = 1_000_000_000;
const WAIT_SEEDS_START: u64 = 2_000_000_000;
const REPAIR_SEEDS_START: u64 = 3_000_000_000;
const MIRROR_SEEDS_START: u64 = 4_000_000_000;

/// A separate class of seeds keeps runs short, and leaves the known seeds of the other classes valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    /// Calls, sends, schedules, promises, topics and scatters.
    General,
    /// Subscriptions, records with their own key, and indexes.
    Subscriptions,
    /// Waits, retried actions, named sends, final refusals and streams.
    Waits,
    /// Counters during splits and merges, a [disaster](crate::disaster), and its repair.
    Repairs,
    /// A subscription to a compacted topic, with pauses and seeks.
    Mirrors,
}

impl Workload {
    pub fn of_seed(seed: u64) -> Self {
        match seed {
            0..SUBSCRIPTION_SEEDS_START => Self::General,
            SUBSCRIPTION_SEEDS_START..WAIT_SEEDS_START => Self::Subscriptions,
            WAIT_SEEDS_START..REPAIR_SEEDS_START => Self::Waits,
            REPAIR_SEEDS_START..MIRROR_SEEDS_START => Self::Repairs,
            MIRROR_SEEDS_START.. => Self::Mirrors,
        }
    }

    pub fn lowest_seed(self) -> u64 {
        match self {
            Self::General => 0,
            Self::Subscriptions => SUBSCRIPTION_SEEDS_START,
            Self::Waits => WAIT_SEEDS_START,
            Self::Repairs => REPAIR_SEEDS_START,
            Self::Mirrors => MIRROR_SEEDS_START,
        }
    }

    /// Returns the format version of the earlier program, which lacks the newest feature that the clients use.
    pub fn earlier_format_version(self) -> u32 {
        let needed = match self {
            // A region can only skip an entry that its program does not know, and all these seeds write topics to regions.
            Self::General if planted(Bug::NewerEntrySkipped) => Feature::Topics.version(),
            Self::General => Feature::TopicOptions.version(),
            Self::Subscriptions | Self::Mirrors => Feature::Definitions.version(),
            Self::Waits => Feature::Workflows.version(),
            Self::Repairs => Feature::Provenance.version(),
        };
        needed - 1
    }
}
