//! `CreateTopics`, `DeleteTopics` and `CreatePartitions`, and what all requests that change topics share.

use super::{
    KafkaPort, configs,
    errors::Refusal,
    limits::deadline,
    lookup::{Lookup, check_name, uuid_of},
    properties::{Operation, Settings},
};
use crate::access::Who;
use afdg_kafka_wire::{ErrorCode, Header, Uuid, messages::*};
use afdg_proto::pb::{
    admin::{CreateTopicRequest, DeleteTopicRequest, UpdateTopicRequest},
    internal::{ChangeTopicsRequest, PropertyChanges, change_topics_request::Change},
};
use afdg_types::{
    GridError, TopicId,
    topics::{TOPIC_PARTITIONS_MAX, TOPICS_MAX, Topic},
};
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;

pub(super) async fn create(
    port: &KafkaPort,
    who: &Who,
    header: &Header,
    request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    let administration = Administration::begin(port, who, deadline(request.timeout_ms)).await;
    let twice = repeated(request.topics.iter().map(|new| new.name.as_str()));
    let mut topics = Vec::<CreatedTopic>::new();
    for new in &request.topics {
        let created = async {
            administration.check_allowed()?;
            check_once(&twice, &new.name.as_str())?;
            let (partitions, settings) = (parse_partitions(new)?, parse_settings(new)?);
            if request.validate_only {
                // A description is much larger than its part of the request.
                if topics.len() >= TOPICS_MAX {
                    let text = format!("a cluster has at most {TOPICS_MAX} topics");
                    return Err(Refusal::new(ErrorCode::INVALID_REQUEST, text));
                }
                return predict(&administration, &new.name, partitions, settings);
            }
            let request = CreateTopicRequest {
                name: new.name.clone(),
                partitions,
                limits: Some(settings.limits_since(&Settings::default())),
                options: Some(settings.options_since(&Settings::default())),
                actor: actor(header),
                reason: reason(header),
                ..Default::default()
            };
            let topic = port.directory.create(who, request, administration.deadline()?).await?;
            let topic = administration.store_properties(who, header, topic, settings.given).await?;
            Ok(CreatedTopic { id: uuid_of(topic.id), ..describe_created(topic) })
        };
        let created = created.await.map_err(for_admin);
        topics.push(created.unwrap_or_else(|Refusal { code, message }| CreatedTopic {
            name: new.name.clone(),
            error: code,
            error_message: message,
            ..Default::default()
        }));
    }
    CreateTopicsResponse { topics, ..Default::default() }
}

pub(super) async fn delete(
    port: &KafkaPort,
    who: &Who,
    header: &Header,
    request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    let administration = Administration::begin(port, who, deadline(request.timeout_ms)).await;
    let mut wanted = request.topics;
    wanted.extend(request.names.into_iter().map(|name| TopicToDelete { name: Some(name), id: Uuid::ZERO }));
    let ids = wanted.iter().map(|topic| topic.id).collect();
    let (lookup, mut topics) = (Lookup::with_ids(port, who, Vec::new(), ids).await, Vec::new());
    for TopicToDelete { name, id } in wanted {
        let deleted = async {
            administration.check_allowed()?;
            let name = match (&name, id.is_zero()) {
                (Some(name), true) => name.clone(),
                (None, false) => {
                    // The catalog deletes by name, and an outdated name may belong to a newer topic.
                    let topic = lookup.topic_by_id(id)?;
                    administration.check_exists(topic.id)?;
                    topic.name.clone()
                }
                _ => {
                    let text = "give either the name of a topic or its id";
                    return Err(Refusal::new(ErrorCode::INVALID_REQUEST, text));
                }
            };
            check_name(&name)?;
            let request = DeleteTopicRequest {
                name,
                actor: actor(header),
                reason: reason(header),
                ..Default::default()
            };
            Ok(port.directory.delete(who, request, administration.deadline()?).await?)
        };
        let deleted = deleted.await.map_err(for_admin);
        topics.push(match deleted {
            Ok(topic) => DeletedTopic { name: Some(topic.name), id: uuid_of(topic.id), ..Default::default() },
            Err(Refusal { code, message }) => DeletedTopic { name, id, error: code, error_message: message },
        });
    }
    DeleteTopicsResponse { topics, ..Default::default() }
}

pub(super) async fn add_partitions(
    port: &KafkaPort,
    who: &Who,
    header: &Header,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let administration = Administration::begin(port, who, deadline(request.timeout_ms)).await;
    let (mut topics, twice) = (Vec::new(), repeated(request.topics.iter().map(|new| new.name.as_str())));
    for NewPartitions { name, count, assignments } in &request.topics {
        let added = async {
            check_once(&twice, &name.as_str())?;
            check_name(name)?;
            let (old, partitions) = (administration.topic(name)?.partitions, count.cast_unsigned());
            if !(old + 1..=TOPIC_PARTITIONS_MAX).contains(&partitions) {
                let text = format!(
                    "the topic has {old} partitions, and can only get more, up to {TOPIC_PARTITIONS_MAX}; got {count}"
                );
                return Err(Refusal::new(ErrorCode::INVALID_PARTITIONS, text));
            }
            check_unassigned(assignments.as_deref().unwrap_or_default())?;
            if !request.validate_only {
                let (name, actor, reason) = (name.clone(), actor(header), reason(header));
                let request = UpdateTopicRequest { name, partitions, actor, reason, ..Default::default() };
                port.directory.update(who, request, administration.deadline()?).await?;
            }
            Ok(())
        };
        let Refusal { code, message } = added.await.err().map(for_admin).unwrap_or_default();
        topics.push(GrownTopic { name: name.clone(), error: code, error_message: message });
    }
    CreatePartitionsResponse { topics, ..Default::default() }
}

/// The client's permission and the remaining time, for all parts of a request that changes topics.
pub(super) struct Administration<'a> {
    port: &'a KafkaPort,
    allowed: Result<(), GridError>,
    /// An error means that the routes may lack changes that were made through another extension.
    caught_up: Result<(), GridError>,
    deadline: Instant,
}

impl<'a> Administration<'a> {
    pub(super) async fn begin(port: &'a KafkaPort, who: &Who, deadline: Instant) -> Self {
        let allowed = port.access.check_administer(who);
        let caught_up = if allowed.is_ok() { port.directory.catch_up(deadline).await } else { Ok(()) };
        Self { port, allowed, caught_up, deadline }
    }

    pub(super) fn check_allowed(&self) -> Result<(), Refusal> {
        Ok(self.allowed.clone()?)
    }

    /// Returns the current definition of a topic that the client may change.
    pub(super) fn topic(&self, name: &str) -> Result<Topic, Refusal> {
        self.check_current()?;
        Ok(self.port.router.routes().topics.get(name)?.clone())
    }

    /// Replaces the properties that a topic reports back. Returns the changed topic.
    pub(super) async fn store_properties(
        &self,
        who: &Who,
        header: &Header,
        topic: Topic,
        mut set: BTreeMap<String, String>,
    ) -> Result<Topic, Refusal> {
        if set == topic.properties {
            return Ok(topic);
        }
        let removed = topic.properties.keys().filter(|name| !set.contains_key(*name)).cloned().collect();
        set.retain(|name, value| topic.properties.get(name) != Some(value));
        let change = Some(Change::Properties(PropertyChanges { topic: topic.id.0, set, removed }));
        let request =
            ChangeTopicsRequest { actor: actor(header), reason: reason(header), request_id: 0, change };
        Ok(self.port.directory.change(who, request, self.deadline()?).await?)
    }

    /// Returns the deadline, unless it has passed.
    pub(super) fn deadline(&self) -> Result<Instant, Refusal> {
        if Instant::now() < self.deadline {
            return Ok(self.deadline);
        }
        Err(Refusal::new(ErrorCode::REQUEST_TIMED_OUT, "the topics before this one have taken all the time"))
    }

    fn check_current(&self) -> Result<(), Refusal> {
        self.check_allowed()?;
        Ok(self.caught_up.clone()?)
    }

    fn check_exists(&self, id: TopicId) -> Result<(), Refusal> {
        self.check_current()?;
        let deleted = |error: GridError| Refusal::new(ErrorCode::UNKNOWN_TOPIC_ID, error.message);
        self.port.router.routes().topics.with_id(id).map(drop).map_err(deleted)
    }
}

/// Returns the name of an anonymous client in the audit log.
pub(super) fn actor(header: &Header) -> String {
    // Escapes only what is kept. An id can have 32 KiB, and this runs for each topic of a request.
    format!("kafka:{}", header.client_id.escape_default().take(64).collect::<String>())
}

/// Returns the reason of a change in the audit log.
pub(super) fn reason(header: &Header) -> String {
    format!("{} request of a Kafka client", header.api.name())
}

/// Replaces the transient errors of partitions, which admin clients don't expect.
pub(super) fn for_admin(refusal: Refusal) -> Refusal {
    if refusal.is_transient() { Refusal { code: ErrorCode::REQUEST_TIMED_OUT, ..refusal } } else { refusal }
}

/// Returns the items that occur more than once.
pub(super) fn repeated<T: Ord + Copy>(items: impl Iterator<Item = T>) -> BTreeSet<T> {
    let mut seen = BTreeSet::new();
    items.filter(|item| !seen.insert(*item)).collect()
}

/// Refuses all parts of a request that concern the same topic, as Kafka does.
pub(super) fn check_once<T: Ord>(repeated: &BTreeSet<T>, item: &T) -> Result<(), Refusal> {
    if repeated.contains(item) {
        return Err(Refusal::new(ErrorCode::INVALID_REQUEST, "the request has this name more than once"));
    }
    Ok(())
}

/// Returns 0 for the default. Any replication factor is accepted, since a partition has the replicas of its region.
fn parse_partitions(new: &NewTopic) -> Result<u32, Refusal> {
    check_name(&new.name)?;
    check_unassigned(&new.assignments)?;
    if !matches!(new.replication_factor, -1 | 1..) {
        return Err(Refusal::new(
            ErrorCode::INVALID_REPLICATION_FACTOR,
            "the replication factor must be positive or -1",
        ));
    }
    match new.partitions.cast_unsigned() {
        _ if new.partitions == -1 => Ok(0),
        count @ 1..=TOPIC_PARTITIONS_MAX => Ok(count),
        _ => {
            let text = format!("a topic has 1 to {TOPIC_PARTITIONS_MAX} partitions; -1 gives the default");
            Err(Refusal::new(ErrorCode::INVALID_PARTITIONS, text))
        }
    }
}

fn parse_settings(new: &NewTopic) -> Result<Settings, Refusal> {
    let operations = new.configs.iter().map(|NewConfig { name, value }| {
        (name.as_str(), value.as_deref().map_or(Operation::Reset, Operation::Set))
    });
    Settings::default().changed(&operations.collect::<Vec<_>>())
}

fn check_unassigned<A>(assignments: &[A]) -> Result<(), Refusal> {
    if assignments.is_empty() {
        return Ok(());
    }
    let text = "the grid places partitions itself; give their number instead of assignments";
    Err(Refusal::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, text))
}

/// Describes a topic as it would be created.
fn predict(
    administration: &Administration,
    name: &str,
    partitions: u32,
    Settings { limits, options, given: properties }: Settings,
) -> Result<CreatedTopic, Refusal> {
    administration.check_current()?;
    if administration.topic(name).is_ok() {
        return Err(Refusal::new(ErrorCode::TOPIC_ALREADY_EXISTS, format!("the topic '{name}' exists")));
    }
    let partitions =
        if partitions == 0 { configs::default_partitions(administration.port) } else { partitions };
    Ok(describe_created(Topic {
        options,
        properties,
        ..Topic::new(TopicId(0), name.to_owned(), partitions, limits)
    }))
}

fn describe_created(topic: Topic) -> CreatedTopic {
    let configs = configs::of_topic(&Settings::of(&topic)).into_iter();
    let configs = configs.map(|DescribedConfig { name, value, source, .. }| CreatedConfig {
        name,
        value,
        source,
        ..Default::default()
    });
    CreatedTopic {
        name: topic.name,
        partitions: topic.partitions.cast_signed(),
        replication_factor: 1,
        configs: configs.collect(),
        ..Default::default()
    }
}
