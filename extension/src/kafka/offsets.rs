//! `OffsetCommit`, `OffsetFetch` and `OffsetDelete`.

use super::{
    KafkaPort,
    errors::Refusal,
    groups::{code_of, permitted},
    limits::{ELEMENT_BYTES, REQUEST_TIMEOUT_MAX},
    lookup::{Lookup, named},
};
use crate::access::Who;
use afdg_groups::{
    CommitRequest, Committed, GroupError, MemberRef, OffsetDeletion, Offsets,
    limits::OFFSET_METADATA_BYTES_MAX,
};
use afdg_kafka_wire::{ErrorCode, Header, messages::*};
use afdg_types::{TopicId, access::TopicUse};
use std::collections::BTreeSet;
use tokio::time::Instant;

/// Stores any number as an offset, as Kafka does. Some clients commit -2 for the beginning.
pub(super) async fn commit(
    port: &KafkaPort,
    who: &Who,
    request: OffsetCommitRequest,
) -> OffsetCommitResponse {
    let OffsetCommitRequest { group, generation, member_id, instance_id, topics, .. } = request;
    let lookup = Lookup::with_partitions(port, who, named(&topics, |new| new.index)).await;
    let (mut offsets, mut first_refusal) = (Offsets::new(), None);
    let mut topics = ByTopic::map_all(&topics, |name, new| {
        let mut result = CommitResult { index: new.index, error: ErrorCode::NONE };
        match key_of(&lookup, name, new.index).and_then(|key| Ok((key, committed(new)?))) {
            Ok((key, committed)) => {
                offsets.insert(key, committed);
            }
            Err(refusal) => {
                result.error = refusal.code;
                first_refusal.get_or_insert(refusal);
            }
        }
        result
    });
    let member = MemberRef { id: member_id, instance: instance_id };
    let commit = CommitRequest { member, generation, offsets, ..Default::default() };
    let result = async { permitted(port, who, &group)?.commit(&group, commit).await }.await;
    let refused = &port.access.metrics.refused_commits;
    match (&result, first_refusal) {
        (Err(error), _) => refused.report(&group, error),
        (Ok(()), Some(Refusal { code, message })) => {
            refused.report_code(&group, code, &message.unwrap_or_default())
        }
        (Ok(()), None) => {}
    }
    for topic in &mut topics {
        fail_remaining(topic, code_of(&result));
    }
    OffsetCommitResponse { topics, ..Default::default() }
}

pub(super) async fn fetch(port: &KafkaPort, who: &Who, request: OffsetFetchRequest) -> OffsetFetchResponse {
    let OffsetFetchRequest { group, topics, groups: wanted, .. } = request;
    let deadline = Instant::now() + REQUEST_TIMEOUT_MAX;
    // Old versions have one group.
    if wanted.is_empty() {
        let GroupOffsets { topics, error, .. } = fetch_group(port, who, group, topics, deadline).await;
        return OffsetFetchResponse { topics, error, ..Default::default() };
    }
    let (mut groups, mut bytes, mut share, mut has_room) = (Vec::new(), 0, None, true);
    for WantedOffsets { group, topics, .. } in wanted {
        if !has_room {
            // The client asks for these groups again.
            groups.push(GroupOffsets {
                group,
                error: ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
                topics: Vec::new(),
            });
            continue;
        }
        let fetched = fetch_group(port, who, group, topics, deadline).await;
        // A short name can stand for megabytes.
        let partitions = fetched.topics.iter().flat_map(|topic| &topic.partitions);
        bytes += partitions.map(|partition| ELEMENT_BYTES + partition.metadata.len()).sum::<usize>();
        groups.push(fetched);
        drop(share.take());
        share = port.charge(bytes).ok();
        has_room = share.is_some() && Instant::now() < deadline;
    }
    OffsetFetchResponse { groups, ..Default::default() }
}

/// Needs the permissions of a commit, which can discard a position just as well.
pub(super) async fn delete(
    port: &KafkaPort,
    who: &Who,
    header: &Header,
    request: OffsetDeleteRequest,
) -> OffsetDeleteResponse {
    let OffsetDeleteRequest { group, topics } = request;
    let lookup = Lookup::with_partitions(port, who, named(&topics, |index| *index)).await;
    let mut deletions = Vec::<OffsetDeletion>::new();
    let mut topics = ByTopic::map_all(&topics, |name, index| {
        let key = key_of(&lookup, name, *index);
        if let Ok((topic, index)) = key {
            match deletions.last_mut().filter(|last| last.topic == topic) {
                Some(last) => last.partitions.push(index),
                None => {
                    deletions.push(OffsetDeletion { topic, name: name.to_owned(), partitions: vec![index] })
                }
            }
        }
        CommitResult { index: *index, error: key.err().unwrap_or_default().code }
    });
    let subscribed =
        match async { permitted(port, who, &group)?.delete_offsets(&group, deletions).await }.await {
            Ok(subscribed) => subscribed,
            failed => return OffsetDeleteResponse { error: code_of(&failed), ..Default::default() },
        };
    for topic in topics.iter_mut().filter(|topic| subscribed.contains(&topic.name)) {
        fail_remaining(topic, ErrorCode::GROUP_SUBSCRIBED_TO_TOPIC);
    }
    let results = topics.iter().flat_map(|topic| &topic.partitions);
    let partitions = results.filter(|partition| partition.error == ErrorCode::NONE).count();
    tracing::debug!(group, client = ?header.client_id, partitions, "offsets of a consumer group are deleted");
    OffsetDeleteResponse { topics, ..Default::default() }
}

async fn fetch_group(
    port: &KafkaPort,
    who: &Who,
    group: String,
    topics: Option<Vec<ByTopic<i32>>>,
    deadline: Instant,
) -> GroupOffsets {
    let given = topics.as_deref().unwrap_or_default();
    let lookup = Lookup::with_partitions(port, who, named(given, |index| *index)).await;
    let ids: BTreeSet<_> =
        given.iter().filter_map(|topic| Some(lookup.topic(&topic.name).ok()?.id)).collect();
    let ids = topics.is_some().then(|| Vec::from_iter(ids));
    let result = async { permitted(port, who, &group)?.until(deadline).offsets(&group, ids).await }.await;
    let (mut error, mut offsets) = (code_of(&result), result.unwrap_or_default());
    let topics = topics.unwrap_or_else(|| committed_partitions(port, who, &offsets));
    let topics = ByTopic::map_all(&topics, |name, index| {
        // Version 1 has no error for the whole group.
        let none = FetchedOffset { index: *index, error, ..Default::default() };
        match key_of(&lookup, name, *index).map(|key| offsets.get_mut(&key)).map_err(|refusal| refusal.code) {
            // The metadata is moved, so that repeating a partition does not multiply it.
            Ok(Some(Committed { offset, metadata })) => {
                FetchedOffset { offset: *offset, metadata: std::mem::take(metadata), ..none }
            }
            Ok(None) | Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => none,
            Err(code) => {
                // Clients retry only if the whole group has this error.
                if code == ErrorCode::COORDINATOR_LOAD_IN_PROGRESS {
                    error = code;
                }
                FetchedOffset { error: code, ..none }
            }
        }
    });
    GroupOffsets { group, topics, error }
}

fn committed(new: &NewOffset) -> Result<Committed, Refusal> {
    let metadata = new.metadata.as_deref().unwrap_or_default();
    if metadata.len() > OFFSET_METADATA_BYTES_MAX {
        let text = GroupError::OffsetMetadataTooLarge.to_string();
        return Err(Refusal::new(ErrorCode::OFFSET_METADATA_TOO_LARGE, text));
    }
    Ok(Committed { offset: new.offset, metadata: metadata.to_owned() })
}

/// Sets the error of the partitions that have none yet.
fn fail_remaining(topic: &mut ByTopic<CommitResult>, error: ErrorCode) {
    for partition in topic.partitions.iter_mut().filter(|partition| partition.error == ErrorCode::NONE) {
        partition.error = error;
    }
}

/// Returns the key of a partition in [`Offsets`].
fn key_of(lookup: &Lookup<'_>, name: &str, index: i32) -> Result<(TopicId, u32), Refusal> {
    match lookup.partition(name, index, TopicUse::Read) {
        Ok(partition) => Ok((partition.topic, partition.index)),
        Err(refusal) if refusal.is_transient() => {
            Err(Refusal { code: ErrorCode::COORDINATOR_LOAD_IN_PROGRESS, ..refusal })
        }
        Err(refusal) => Err(refusal),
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
