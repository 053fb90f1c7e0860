//! Changes, checks and describes the options of a topic.

use super::{NUMBER_MAX, invalid};
use crate::Refusal;
use afdg_types::{
    topic_options::{Cleanup, TopicOptions},
    topics::BATCH_BYTES_MAX,
};
use serde::{Deserialize, Serialize};

/// New values for [`TopicOptions`]. `None` keeps the current value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OptionsChange {
    pub cleanup: Option<Cleanup>,
    pub compact_after_ms: Option<u64>,
    pub compact_within_ms: Option<u64>,
    pub tombstone_retain_ms: Option<u64>,
    pub append_times: Option<bool>,
    pub batch_bytes_max: Option<u32>,
}

impl OptionsChange {
    pub(super) fn applied_to(self, old: TopicOptions) -> TopicOptions {
        TopicOptions {
            cleanup: self.cleanup.unwrap_or(old.cleanup),
            compact_after_ms: self.compact_after_ms.unwrap_or(old.compact_after_ms),
            compact_within_ms: self.compact_within_ms.unwrap_or(old.compact_within_ms),
            tombstone_retain_ms: self.tombstone_retain_ms.unwrap_or(old.tombstone_retain_ms),
            append_times: self.append_times.unwrap_or(old.append_times),
            batch_bytes_max: self.batch_bytes_max.unwrap_or(old.batch_bytes_max),
        }
    }
}

/// `compact_after_ms` may exceed `compact_within_ms`: Kafka's clients set either one, and expect other defaults.
pub(super) fn check(options: TopicOptions) -> Result<TopicOptions, Refusal> {
    if let Some((field, _)) = times(options).into_iter().find(|(_, ms)| *ms > NUMBER_MAX) {
        return invalid(field, "must be below 2^63");
    }
    let bytes = options.batch_bytes_max;
    if !(1..=BATCH_BYTES_MAX).contains(&(bytes as usize)) {
        return invalid("batch_bytes_max", format!("must be 1 to {BATCH_BYTES_MAX}; got {bytes}"));
    }
    Ok(options)
}

/// Returns the options that differ from their defaults, each after a comma.
pub(super) fn describe(options: TopicOptions) -> String {
    let default = TopicOptions::default();
    let mut text = match options.cleanup {
        Cleanup::Delete => String::new(),
        Cleanup::Compact => ", cleanup compact".to_owned(),
        Cleanup::CompactAndDelete => ", cleanup compact_and_delete".to_owned(),
    };
    for (name, ms) in times(options).into_iter().filter(|time| !times(default).contains(time)) {
        text += &format!(", {name} {ms}");
    }
    if options.append_times {
        text += ", append_times";
    }
    if options.batch_bytes_max != default.batch_bytes_max {
        text += &format!(", batch_bytes_max {}", options.batch_bytes_max);
    }
    text
}

fn times(options: TopicOptions) -> [(&'static str, u64); 3] {
    [
        ("compact_after_ms", options.compact_after_ms),
        ("compact_within_ms", options.compact_within_ms),
        ("tombstone_retain_ms", options.tombstone_retain_ms),
    ]
}
