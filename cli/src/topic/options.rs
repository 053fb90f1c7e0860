//! The options of a topic, as arguments, as text and as JSON.

use super::limits::{parse_size, time_text};
use crate::{arguments::duration, output::bytes};
use afdg_proto::{pb::admin, topics::changed_options};
use afdg_types::{
    topic_options::{Cleanup, TopicOptions},
    topics::BATCH_BYTES_MAX,
};
use clap::Args;

#[derive(Args, Clone, Copy, Debug)]
pub struct OptionArgs {
    /// Keep only the newest record of each key; of --retain and --retain-bytes, only those given now apply
    #[arg(long)]
    pub compact: bool,
    /// Compact no record that is younger than this [new topic: 30s]
    #[arg(long, value_name = "DURATION", value_parser = parse_lag)]
    compact_after: Option<u64>,
    /// Compact records of this age, even if they take little space [new topic: 1h]
    #[arg(long, value_name = "DURATION", value_parser = parse_lag)]
    compact_within: Option<u64>,
    /// Remove a record without a value this long after its compaction [new topic: 1d]
    #[arg(long, value_name = "DURATION", value_parser = parse_lag)]
    retain_tombstones: Option<u64>,
    /// Give the records of clients the time of their arrival, instead of the producer's
    #[arg(long)]
    append_times: bool,
    /// Refuse a client's batch of records above this size [new topic: the maximum, 1040KiB]
    #[arg(long, value_name = "SIZE", value_parser = parse_batch_size)]
    batch_bytes_max: Option<u32>,
}

impl OptionArgs {
    pub fn has_compaction_times(self) -> bool {
        self.compact_after.or(self.compact_within).or(self.retain_tombstones).is_some()
    }

    /// Returns the given options. With compaction, retention applies only if `limits` ask for it, and the other kind
    /// is removed from `limits`. Otherwise, a default or an earlier limit would delete the only record of a key.
    pub fn into_wire(self, limits: &mut admin::TopicLimits) -> admin::TopicOptions {
        let cleanup = match (self.compact, sets_retention(*limits)) {
            (false, _) => admin::Cleanup::Unspecified,
            (true, false) => admin::Cleanup::Compact,
            (true, true) => admin::Cleanup::CompactAndDelete,
        };
        if self.compact {
            limits.retain_ms.get_or_insert(0);
            limits.retain_bytes.get_or_insert(0);
        }
        admin::TopicOptions {
            cleanup: cleanup.into(),
            compact_after_ms: self.compact_after,
            compact_within_ms: self.compact_within,
            tombstone_retain_ms: self.retain_tombstones,
            append_times: self.append_times.then_some(true),
            batch_bytes_max: self.batch_bytes_max,
        }
    }
}

/// Returns `true` if the limits of a request make retention delete records.
pub fn sets_retention(limits: admin::TopicLimits) -> bool {
    limits.retain_ms.max(limits.retain_bytes) > Some(0)
}

pub fn of(topic: &admin::Topic) -> TopicOptions {
    changed_options(TopicOptions::default(), topic.options.unwrap_or_default())
}

pub fn cleanup_name(cleanup: Cleanup) -> &'static str {
    match cleanup {
        Cleanup::Delete => "delete",
        Cleanup::Compact => "compact",
        Cleanup::CompactAndDelete => "compact,delete",
    }
}

/// Returns a line for each feature that the topic uses.
pub fn lines(topic: &admin::Topic) -> Vec<String> {
    let (options, added) = (of(topic), topic.added_partitions);
    let [after, within, tombstones] =
        [options.compact_after_ms, options.compact_within_ms, options.tombstone_retain_ms].map(time_text);
    let lines = [
        options.cleanup.compacts().then(|| {
            format!("compacts after {after} and within {within}; retains tombstones for {tombstones}")
        }),
        options.append_times.then(|| "gives the records of clients the time of their arrival".to_owned()),
        (options.batch_bytes_max as usize != BATCH_BYTES_MAX)
            .then(|| format!("refuses batches above {}", bytes(options.batch_bytes_max.into()))),
        (added > 0).then(|| {
            format!(
                "partitions from {} on were added, and get no records of agents",
                topic.partitions - added
            )
        }),
    ];
    lines.into_iter().flatten().collect()
}

fn parse_lag(text: &str) -> Result<u64, String> {
    if ["0", "0ms", "0s"].contains(&text) {
        return Ok(0);
    }
    duration(text).map(|time| time.as_millis() as u64)
}

fn parse_batch_size(text: &str) -> Result<u32, String> {
    let size = parse_size(text).ok().filter(|size| (1..=BATCH_BYTES_MAX as u64).contains(size));
    size.map(|size| size as u32).ok_or_else(|| format!("give a size up to {}KiB", BATCH_BYTES_MAX / 1_024))
}
