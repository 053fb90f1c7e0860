//! Resolves the partitions of the requests that name topics by their ids in newer versions.

use super::{
    KafkaPort,
    errors::Refusal,
    lookup::{Lookup, Named},
};
use crate::access::Who;
use afdg_kafka_wire::{ErrorCode, messages::ByNameOrId};
use afdg_types::{
    access::TopicUse,
    topics::{PartitionId, Topic},
};

/// Returns the lookup for the topics of some requests.
pub(super) async fn look_up<'a, P>(
    port: &'a KafkaPort,
    who: &'a Who,
    topics: Vec<&ByNameOrId<P>>,
    index_of: fn(&P) -> i32,
) -> Lookup<'a> {
    let named = topics.into_iter().map(|topic| Named {
        name: &topic.name,
        id: topic.id,
        index: topic.partitions.iter().map(index_of).max().unwrap_or(0),
    });
    let named = named.collect();
    Lookup::with_partitions(port, who, named).await
}

/// Returns a partition that the client may use in this way, and its topic.
pub(super) fn resolve<'a, P>(
    lookup: &'a Lookup<'_>,
    wanted: &ByNameOrId<P>,
    index: i32,
    usage: TopicUse,
) -> Result<(&'a Topic, PartitionId), Refusal> {
    let name = if wanted.is_by_id() { &lookup.topic_by_id(wanted.id)?.name } else { &wanted.name };
    let partition = lookup.partition(name, index, usage)?;
    Ok((lookup.topic(name)?, partition))
}

/// Returns the code for an error of a resolved partition, whose topic may have been deleted since.
pub(super) fn code_for<P>(wanted: &ByNameOrId<P>, code: ErrorCode) -> ErrorCode {
    if wanted.is_by_id() && code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION {
        ErrorCode::UNKNOWN_TOPIC_ID
    } else {
        code
    }
}
