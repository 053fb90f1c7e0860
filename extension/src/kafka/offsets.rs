//! `OffsetCommit` and `OffsetFetch`.

use super::{
    KafkaPort,
    groups::{code_of, permitted},
    lookup::{Lookup, names},
};
use crate::access::Who;
use afdg_groups::{CommitRequest, Committed, MemberRef, Offsets};
use afdg_kafka_wire::{ErrorCode, messages::*};
use afdg_types::{TopicId, access::TopicUse};
use std::collections::BTreeSet;

pub(super) async fn commit(
    port: &KafkaPort,
    who: &Who,
    request: OffsetCommitRequest,
) -> OffsetCommitResponse {
    let OffsetCommitRequest { group, generation, member_id, instance_id, topics, .. } = request;
    let (lookup, mut offsets) = (Lookup::new(port, who, names(&topics)).await, Offsets::new());
    let mut removed = BTreeSet::new();
    let mut topics = ByTopic::map_all(&topics, |name, new| {
        let key = key_of(&lookup, name, new.index);
        if let (Ok(key), Ok(offset)) = (key, new.offset.try_into()) {
            offsets.insert(key, Committed { offset, metadata: new.metadata.clone().unwrap_or_default() });
        } else {
            // A negative offset stands for none. Clients commit one to reset a group.
            removed.extend(key.ok());
        }
        CommitResult { index: new.index, error: key.err().unwrap_or_default() }
    });
    let commit = CommitRequest {
        member: MemberRef { id: member_id, instance: instance_id },
        generation,
        offsets,
        removed,
    };
    let result = async { permitted(port, who, &group)?.commit(&group, commit).await }.await;
    let partitions = topics.iter_mut().flat_map(|topic| &mut topic.partitions);
    for partition in partitions.filter(|partition| partition.error == ErrorCode::NONE) {
        partition.error = code_of(&result);
    }
    OffsetCommitResponse { topics, ..Default::default() }
}

pub(super) async fn fetch(port: &KafkaPort, who: &Who, request: OffsetFetchRequest) -> OffsetFetchResponse {
    let result = async { permitted(port, who, &request.group)?.offsets(&request.group).await }.await;
    let (mut group_error, mut offsets) = (code_of(&result), result.unwrap_or_default());
    let topics = request.topics.unwrap_or_else(|| committed_partitions(port, who, &offsets));
    let lookup = Lookup::new(port, who, names(&topics)).await;
    let topics = ByTopic::map_all(&topics, |name, index| {
        // Version 1 has no error for the whole group.
        let none = FetchedOffset { index: *index, error: group_error, ..Default::default() };
        match key_of(&lookup, name, *index).map(|key| offsets.get_mut(&key)) {
            // The metadata is moved, so that repeating a partition does not multiply it.
            Ok(Some(Committed { offset, metadata })) => {
                FetchedOffset { offset: offset.cast_signed(), metadata: std::mem::take(metadata), ..none }
            }
            Ok(None) | Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => none,
            Err(error) => {
                // Clients retry only if the whole response has this error.
                if error == ErrorCode::COORDINATOR_LOAD_IN_PROGRESS {
                    group_error = error;
                }
                FetchedOffset { error, ..none }
            }
        }
    });
    OffsetFetchResponse { topics, error: group_error, ..Default::default() }
}

/// Returns the key of a partition in [`Offsets`].
fn key_of(lookup: &Lookup<'_>, name: &str, index: i32) -> Result<(TopicId, u32), ErrorCode> {
    match lookup.partition(name, index, TopicUse::Read) {
        Ok(partition) => Ok((partition.topic, partition.index)),
        Err(refusal) if refusal.is_transient() => Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
        Err(refusal) => Err(refusal.code),
    }
}

fn committed_partitions(port: &KafkaPort, who: &Who, offsets: &Offsets) -> Vec<ByTopic<i32>> {
    let routes = port.router.routes();
    let topics = routes.topics.by_name.values().map(|topic| {
        let committed = offsets.range((topic.id, 0)..(topic.id, topic.partitions));
        ByTopic {
            name: topic.name.clone(),
            partitions: committed.map(|((_, index), _)| index.cast_signed()).collect(),
        }
    });
    topics
        .filter(|topic| !topic.partitions.is_empty() && port.access.may_know_topic(who, &topic.name))
        .collect()
}
