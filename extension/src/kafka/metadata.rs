//! `Metadata`, `DescribeTopicPartitions`, `FindCoordinator` and `DescribeCluster`.
//!
//! Leaders and coordinators only tell clients where to connect. Every extension serves all partitions and groups.

use super::{
    KafkaPort,
    brokers::LiveBrokers,
    errors::Refusal,
    limits::{ANSWER_TIMEOUT, CREATED_TOPICS_MAX},
    lookup::{Lookup, uuid_of},
    topics::actor,
};
use crate::access::Who;
use afdg_kafka_wire::{ErrorCode, Header, Uuid, messages::*};
use afdg_proto::pb::admin::CreateTopicRequest;
use afdg_types::topics::Topic;
use std::collections::BTreeSet;
use tokio::time::Instant;

/// The first version of `Metadata` whose response can have a topic without a name.
const NAMELESS_VERSION: i16 = 12;
/// Maximum number of partitions in a response to `DescribeTopicPartitions`, as in Kafka.
const PAGE_PARTITIONS_MAX: i32 = 2_000;
const BROKER_ENDPOINTS: i8 = 1;
const CONTROLLER_ENDPOINTS: i8 = 2;

pub(super) async fn metadata(
    port: &KafkaPort,
    who: &Who,
    header: &Header,
    request: MetadataRequest,
) -> MetadataResponse {
    let wanted = request.topics.filter(|topics| header.version > 0 || !topics.is_empty());
    let may_create = port.creates_topics && request.allow_topic_creation && wanted.is_some();
    let (names, ids) = wanted.map_or_else(|| (known_topics(port, who), Vec::new()), names_and_ids);
    let (lookup, live) =
        (Lookup::with_ids(port, who, names.iter().collect(), ids.clone()).await, port.brokers.live());
    let (mut topics, mut created, deadline) = (Vec::new(), 0, Instant::now() + ANSWER_TIMEOUT);
    for name in names {
        let mut found = lookup.topic(&name).map(|topic| describe_topic(topic, &live));
        let is_missing = matches!(found, Err(Refusal { code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, .. }));
        if is_missing && may_create && created < CREATED_TOPICS_MAX {
            created += 1;
            let reason = "first use by a Kafka client".to_owned();
            let request =
                CreateTopicRequest { name: name.clone(), actor: actor(header), reason, ..Default::default() };
            let result = port.directory.create(who, request, deadline).await;
            found = result.map(|topic| describe_topic(&topic, &live)).map_err(Refusal::from);
        }
        topics.push(found.unwrap_or_else(|refusal| missing_topic(Some(name), Uuid::ZERO, &refusal)));
    }
    topics.extend(ids.into_iter().map(|id| match lookup.topic_by_id(id) {
        Ok(topic) => describe_topic(topic, &live),
        Err(refusal) => missing_topic((header.version < NAMELESS_VERSION).then(String::new), id, &refusal),
    }));
    MetadataResponse {
        brokers: port.brokers.all().to_vec(),
        cluster_id: Some(cluster_id(port)),
        controller_id: live.controller().id,
        topics,
        ..Default::default()
    }
}

/// Returns a page of the partitions of topics, ordered by name.
pub(super) async fn describe_partitions(
    port: &KafkaPort,
    who: &Who,
    request: DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let (cursor, mut room) =
        (request.cursor.0.unwrap_or_default(), request.partitions_max.clamp(1, PAGE_PARTITIONS_MAX) as usize);
    let mut names: BTreeSet<_> = request.topics.into_iter().map(|topic| topic.name).collect();
    if names.is_empty() {
        names.extend(known_topics(port, who));
    }
    let names = names.split_off(&cursor.topic);
    let (lookup, live) = (Lookup::new(port, who, names.iter().collect()).await, port.brokers.live());
    let mut response = DescribeTopicPartitionsResponse::default();
    for topic in names {
        let TopicMetadata { error, name, id, mut partitions, .. } = match lookup.topic(&topic) {
            Ok(found) => describe_topic(found, &live),
            Err(refusal) => missing_topic(Some(topic.clone()), Uuid::ZERO, &refusal),
        };
        partitions.retain(|partition| topic != cursor.topic || partition.index >= cursor.index);
        let next = partitions.get(room).map(|partition| PartitionCursor { topic, index: partition.index });
        if room > 0 || next.is_none() {
            let partitions = partitions.into_iter().take(room).map(|partition| {
                let PartitionMetadata { index, leader_id, replicas, in_sync_replicas, .. } = partition;
                DescribedPartition { index, leader_id, replicas, in_sync_replicas, ..Default::default() }
            });
            let partitions: Vec<_> = partitions.collect();
            room -= partitions.len();
            response.topics.push(DescribedTopic { error, name, id, partitions, ..Default::default() });
        }
        if next.is_some() {
            response.next_cursor = Nullable(next);
            break;
        }
    }
    response
}

pub(super) fn describe_cluster(
    port: &KafkaPort,
    request: &DescribeClusterRequest,
) -> DescribeClusterResponse {
    if request.endpoint_type != BROKER_ENDPOINTS {
        return DescribeClusterResponse {
            error: match request.endpoint_type {
                CONTROLLER_ENDPOINTS => ErrorCode::MISMATCHED_ENDPOINT_TYPE,
                _ => ErrorCode::UNSUPPORTED_ENDPOINT_TYPE,
            },
            error_message: Some("AFDG has only brokers; use 'bootstrap.servers'".to_owned()),
            controller_id: -1,
            ..Default::default()
        };
    }
    let brokers = port.brokers.all().iter().cloned();
    DescribeClusterResponse {
        cluster_id: cluster_id(port),
        controller_id: port.brokers.live().controller().id,
        brokers: brokers
            .map(|Broker { id, host, port, rack }| DescribedBroker { id, host, port, rack })
            .collect(),
        ..Default::default()
    }
}

pub(super) fn find_coordinator(
    port: &KafkaPort,
    who: &Who,
    request: &FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    let live = port.brokers.live();
    let find = |key: &String| {
        let allowed = match request.key_type {
            0 => (port.access.check_group(who, key))
                .map_err(|error| Refusal::new(ErrorCode::GROUP_AUTHORIZATION_FAILED, error.message)),
            1 => Err(Refusal::of_transaction()),
            _ => Err(Refusal::new(ErrorCode::INVALID_REQUEST, "only consumer groups have coordinators")),
        };
        let key = key.clone();
        match allowed.map(|()| live.coordinator(&key).clone()) {
            Ok(Broker { id, host, port, .. }) => Coordinator { key, id, host, port, ..Default::default() },
            Err(Refusal { code, message }) => {
                Coordinator { key, error: code, error_message: message, ..Default::default() }
            }
        }
    };
    if !request.keys.is_empty() {
        return FindCoordinatorResponse {
            coordinators: request.keys.iter().map(find).collect(),
            ..Default::default()
        };
    }
    // Old versions have one key.
    let Coordinator { id, host, port, error, error_message, .. } = find(&request.key);
    FindCoordinatorResponse { id, host, port, error, error_message, ..Default::default() }
}

fn known_topics(port: &KafkaPort, who: &Who) -> Vec<String> {
    let routes = port.router.routes();
    routes.topics.by_name.keys().filter(|name| port.access.may_know_topic(who, name)).cloned().collect()
}

/// Removes repeats, since each can stand for a thousand partitions.
fn names_and_ids(topics: Vec<WantedTopic>) -> (Vec<String>, Vec<Uuid>) {
    let (by_name, by_id): (Vec<_>, Vec<_>) = topics.into_iter().partition(|topic| topic.id.is_zero());
    let names: BTreeSet<_> = by_name.into_iter().map(|topic| topic.name.unwrap_or_default()).collect();
    let ids: BTreeSet<_> = by_id.into_iter().map(|topic| topic.id.0).collect();
    (names.into_iter().collect(), ids.into_iter().map(Uuid).collect())
}

fn describe_topic(topic: &Topic, live: &LiveBrokers<'_>) -> TopicMetadata {
    // Without leader epochs, clients accept the leader that any extension names, and don't check for truncated logs.
    let partitions = (0..topic.partitions).map(|index| {
        let leader_id = live.leader(topic.id, index).id;
        PartitionMetadata {
            index: index.cast_signed(),
            leader_id,
            replicas: vec![leader_id],
            in_sync_replicas: vec![leader_id],
            ..Default::default()
        }
    });
    TopicMetadata {
        name: Some(topic.name.clone()),
        id: uuid_of(topic.id),
        partitions: partitions.collect(),
        ..Default::default()
    }
}

fn missing_topic(name: Option<String>, id: Uuid, refusal: &Refusal) -> TopicMetadata {
    // The client asks again. The topic already exists if two clients have created it at the same time.
    let may_appear = refusal.is_transient() || refusal.code == ErrorCode::TOPIC_ALREADY_EXISTS;
    let error = if may_appear { ErrorCode::LEADER_NOT_AVAILABLE } else { refusal.code };
    TopicMetadata { error, name, id, ..Default::default() }
}

fn cluster_id(port: &KafkaPort) -> String {
    port.router.routes().cluster_id.as_ref().map(|id| id.0.clone()).unwrap_or_default()
}
