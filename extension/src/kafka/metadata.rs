//! `Metadata`, `FindCoordinator` and `DescribeCluster`.
//!
//! The extension names itself as the leader of all partitions and the coordinator of all groups, since it is the only
//! one of which it knows that the client can reach it.

use super::{
    KafkaPort,
    errors::Refusal,
    limits::{ANSWER_TIMEOUT, CREATED_TOPICS_MAX},
    lookup::Lookup,
    topics::actor,
};
use crate::access::Who;
use afdg_kafka_wire::{ErrorCode, Header, messages::*};
use afdg_proto::pb::admin::CreateTopicRequest;
use tokio::time::Instant;

pub(super) async fn metadata(
    port: &KafkaPort,
    who: &Who,
    header: &Header,
    request: MetadataRequest,
) -> MetadataResponse {
    let named = request.topics.filter(|topics| header.version > 0 || !topics.is_empty());
    let may_create = port.creates_topics && request.allow_topic_creation && named.is_some();
    let mut names: Vec<_> = match named {
        Some(topics) => topics.into_iter().map(|topic| topic.name).collect(),
        None => {
            let routes = port.router.routes();
            routes
                .topics
                .by_name
                .keys()
                .filter(|name| port.access.may_know_topic(who, name))
                .cloned()
                .collect()
        }
    };
    names.sort_unstable();
    names.dedup();
    let lookup = Lookup::new(port, who, names.iter().collect()).await;
    let (mut topics, mut created, deadline) = (Vec::new(), 0, Instant::now() + ANSWER_TIMEOUT);
    for name in names {
        let mut partitions = lookup.topic(&name).map(|topic| topic.partitions);
        let is_missing =
            matches!(partitions, Err(Refusal { code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, .. }));
        if is_missing && may_create && created < CREATED_TOPICS_MAX {
            created += 1;
            let reason = "first use by a Kafka client".to_owned();
            let request =
                CreateTopicRequest { name: name.clone(), actor: actor(header), reason, ..Default::default() };
            partitions = port
                .directory
                .create(who, request, deadline)
                .await
                .map(|topic| topic.partitions)
                .map_err(Refusal::from);
        }
        topics.push(describe_topic(name, partitions, port.brokers.own().id));
    }
    MetadataResponse {
        brokers: port.brokers.all().to_vec(),
        cluster_id: Some(cluster_id(port)),
        controller_id: port.brokers.own().id,
        topics,
        ..Default::default()
    }
}

pub(super) fn describe_cluster(port: &KafkaPort) -> DescribeClusterResponse {
    let brokers = port.brokers.all().iter().cloned();
    DescribeClusterResponse {
        cluster_id: cluster_id(port),
        controller_id: port.brokers.own().id,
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
    let allowed = match request.key_type {
        0 => (port.access.check_group(who, &request.key))
            .map_err(|error| Refusal::new(ErrorCode::GROUP_AUTHORIZATION_FAILED, error.message)),
        1 => Err(Refusal::of_transaction()),
        _ => Err(Refusal::new(ErrorCode::INVALID_REQUEST, "only consumer groups have coordinators")),
    };
    match allowed.map(|()| port.brokers.own().clone()) {
        Ok(Broker { id, host, port, .. }) => FindCoordinatorResponse { id, host, port, ..Default::default() },
        Err(Refusal { code, message }) => {
            FindCoordinatorResponse { error: code, error_message: message, ..Default::default() }
        }
    }
}

fn describe_topic(name: String, partitions: Result<u32, Refusal>, leader_id: i32) -> TopicMetadata {
    let error = match &partitions {
        Ok(_) => ErrorCode::NONE,
        // The client asks again. The topic already exists if two clients have created it at the same time.
        Err(refusal) if refusal.is_transient() || refusal.code == ErrorCode::TOPIC_ALREADY_EXISTS => {
            ErrorCode::LEADER_NOT_AVAILABLE
        }
        Err(refusal) => refusal.code,
    };
    // Without leader epochs, clients accept the leader that any extension names, and don't check for truncated logs.
    let partitions = (0..partitions.unwrap_or(0).cast_signed()).map(|index| PartitionMetadata {
        index,
        leader_id,
        replicas: vec![leader_id],
        in_sync_replicas: vec![leader_id],
        ..Default::default()
    });
    TopicMetadata { error, name, partitions: partitions.collect(), ..Default::default() }
}

fn cluster_id(port: &KafkaPort) -> String {
    port.router.routes().cluster_id.as_ref().map(|id| id.0.clone()).unwrap_or_default()
}
