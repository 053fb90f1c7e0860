//! Conversion of the definitions of topics.

use crate::pb::admin;
use afdg_types::{
    GridError, TopicId,
    topic_options::{Cleanup, TopicOptions},
    topics::{Topic, TopicLimits, Topics},
};

pub fn topic_to_wire(topic: &Topic) -> admin::Topic {
    let TopicLimits { retain_ms, retain_bytes, bytes_max } = topic.limits;
    let limits = Some(admin::TopicLimits { retain_ms, retain_bytes, bytes_max });
    admin::Topic {
        id: topic.id.0,
        name: topic.name.clone(),
        partitions: topic.partitions,
        limits,
        options: (topic.options != TopicOptions::default()).then(|| options_to_wire(topic.options)),
        added_partitions: topic.added_partitions,
        properties: topic.properties.clone(),
    }
}

/// Does not check the topic.
pub fn topic_from_wire(wire: admin::Topic) -> Topic {
    let admin::TopicLimits { retain_ms, retain_bytes, bytes_max } = wire.limits.unwrap_or_default();
    let limits = TopicLimits { retain_ms, retain_bytes, bytes_max };
    Topic {
        options: changed_options(TopicOptions::default(), wire.options.unwrap_or_default()),
        added_partitions: wire.added_partitions,
        properties: wire.properties,
        ..Topic::new(TopicId(wire.id), wire.name, wire.partitions, limits)
    }
}

/// Sets all fields.
pub fn options_to_wire(options: TopicOptions) -> admin::TopicOptions {
    let cleanup = match options.cleanup {
        Cleanup::Delete => admin::Cleanup::Delete,
        Cleanup::Compact => admin::Cleanup::Compact,
        Cleanup::CompactAndDelete => admin::Cleanup::CompactAndDelete,
    };
    admin::TopicOptions {
        cleanup: cleanup.into(),
        compact_after_ms: Some(options.compact_after_ms),
        compact_within_ms: Some(options.compact_within_ms),
        tombstone_retain_ms: Some(options.tombstone_retain_ms),
        append_times: Some(options.append_times),
        batch_bytes_max: Some(options.batch_bytes_max),
    }
}

/// Returns `old` with the fields that are present in `change`. Does not check them.
pub fn changed_options(old: TopicOptions, change: admin::TopicOptions) -> TopicOptions {
    TopicOptions {
        cleanup: cleanup_from_wire(change.cleanup()).unwrap_or(old.cleanup),
        compact_after_ms: change.compact_after_ms.unwrap_or(old.compact_after_ms),
        compact_within_ms: change.compact_within_ms.unwrap_or(old.compact_within_ms),
        tombstone_retain_ms: change.tombstone_retain_ms.unwrap_or(old.tombstone_retain_ms),
        append_times: change.append_times.unwrap_or(old.append_times),
        batch_bytes_max: change.batch_bytes_max.unwrap_or(old.batch_bytes_max),
    }
}

pub fn cleanup_from_wire(wire: admin::Cleanup) -> Option<Cleanup> {
    match wire {
        admin::Cleanup::Unspecified => None,
        admin::Cleanup::Delete => Some(Cleanup::Delete),
        admin::Cleanup::Compact => Some(Cleanup::Compact),
        admin::Cleanup::CompactAndDelete => Some(Cleanup::CompactAndDelete),
    }
}

pub fn topics_to_wire(topics: &Topics) -> admin::TopicList {
    admin::TopicList {
        topics: topics.by_name.values().map(topic_to_wire).collect(),
        last_id: topics.last_id.0,
    }
}

/// Fails if any topic is invalid. A topic that was left out would count as deleted.
pub fn topics_from_wire(wire: admin::TopicList) -> Result<Topics, GridError> {
    let count = wire.topics.len();
    let by_name = wire.topics.into_iter().map(|topic| (topic.name.clone(), topic_from_wire(topic)));
    let topics = Topics { by_name: by_name.collect(), last_id: TopicId(wire.last_id) };
    if topics.by_name.len() == count && topics.is_consistent() {
        return Ok(topics);
    }
    Err(GridError::malformed(
        "topics",
        "a topic is listed twice, or has an invalid id or number of partitions",
    ))
}
