//! Conversion of the definitions of topics.

use crate::pb::admin;
use afdg_types::{
    GridError, TopicId,
    topics::{Topic, TopicLimits, Topics},
};

pub fn topic_to_wire(topic: &Topic) -> admin::Topic {
    let TopicLimits { retain_ms, retain_bytes, bytes_max } = topic.limits;
    let limits = Some(admin::TopicLimits { retain_ms, retain_bytes, bytes_max });
    admin::Topic { id: topic.id.0, name: topic.name.clone(), partitions: topic.partitions, limits }
}

/// Does not check the topic.
pub fn topic_from_wire(wire: admin::Topic) -> Topic {
    let admin::TopicLimits { retain_ms, retain_bytes, bytes_max } = wire.limits.unwrap_or_default();
    let limits = TopicLimits { retain_ms, retain_bytes, bytes_max };
    Topic { id: TopicId(wire.id), name: wire.name, partitions: wire.partitions, limits }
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
