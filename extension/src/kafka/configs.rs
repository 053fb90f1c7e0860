//! `DescribeConfigs`, `AlterConfigs` and `IncrementalAlterConfigs`.

use super::{
    KafkaPort,
    errors::Refusal,
    limits::REQUEST_TIMEOUT_MAX,
    lookup::{Lookup, check_name},
    properties::{Kind, Operation, PROPERTIES, Settings},
    topics::{Administration, actor, check_once, for_admin, reason, repeated},
};
use crate::access::Who;
use afdg_kafka_wire::{ErrorCode, Header, messages::*};
use afdg_proto::pb::admin::UpdateTopicRequest;
use afdg_types::topics::TOPICS_MAX;
use std::time::Duration;
use tokio::time::Instant;

/// Values of Kafka's `ConfigResource.Type`.
const RESOURCE_TOPIC: i8 = 2;
const RESOURCE_BROKER: i8 = 4;
/// Values of Kafka's `ConfigSource`.
const SOURCE_TOPIC: i8 = 1;
const SOURCE_DEFAULT: i8 = 5;
/// Maximum number of descriptions in a response. Each is a thousand times larger than its part of the request.
const DESCRIBED_MAX: usize = 2 * TOPICS_MAX;
/// Time for which a description waits for the latest changes. Without the catalog, it uses the known ones.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(1);
/// The properties of brokers that are the defaults of these properties of topics.
const BROKER_DEFAULTS: [(&str, &str); 10] = [
    ("compression.type", "compression.type"),
    ("log.cleaner.delete.retention.ms", "delete.retention.ms"),
    ("log.cleaner.max.compaction.lag.ms", "max.compaction.lag.ms"),
    ("log.cleaner.min.compaction.lag.ms", "min.compaction.lag.ms"),
    ("log.cleanup.policy", "cleanup.policy"),
    ("log.message.timestamp.type", "message.timestamp.type"),
    ("log.retention.bytes", "retention.bytes"),
    ("log.retention.ms", "retention.ms"),
    ("message.max.bytes", "max.message.bytes"),
    ("min.insync.replicas", "min.insync.replicas"),
];

pub(super) async fn describe(
    port: &KafkaPort,
    who: &Who,
    request: DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    let DescribeConfigsRequest { resources, include_synonyms, include_documentation } = request;
    let topics = resources.iter().filter(|resource| resource.resource_type == RESOURCE_TOPIC);
    let topics: Vec<_> = topics.map(|resource| &resource.name).collect();
    // Clients read the properties, change one, and write all of them back, each time through any extension.
    let is_current = topics.iter().any(|name| port.access.may_know_topic(who, name))
        && port.directory.catch_up(Instant::now() + CATCH_UP_TIME_MAX).await.is_ok();
    let lookup =
        if is_current { Lookup::after_catch_up(port, who) } else { Lookup::new(port, who, topics).await };
    let mut described = 0;
    let resources = resources.into_iter().map(|ConfigResource { resource_type, name, keys }| {
        let configs = match resource_type {
            _ if described == DESCRIBED_MAX => {
                Err(invalid(format!("a request describes at most {DESCRIBED_MAX} resources")))
            }
            RESOURCE_TOPIC => lookup.topic(&name).map(|topic| of_topic(&Settings::of(topic))),
            RESOURCE_BROKER if port.access.may_anything(who) => Ok(of_broker(port)),
            RESOURCE_BROKER => {
                Err(Refusal::new(ErrorCode::CLUSTER_AUTHORIZATION_FAILED, "no access rule applies to you"))
            }
            _ => Err(invalid("only topics and brokers have a configuration")),
        };
        let (named, keys) =
            (DescribedResource { resource_type, name, ..Default::default() }, keys.unwrap_or_default());
        match configs.map_err(for_admin) {
            Ok(mut configs) => {
                described += 1;
                configs.retain(|config| keys.is_empty() || keys.contains(&config.name));
                for config in &mut configs {
                    config.synonyms.retain(|_| include_synonyms);
                    config.documentation.take_if(|_| !include_documentation);
                }
                DescribedResource { configs, ..named }
            }
            Err(Refusal { code, message }) => {
                DescribedResource { error: code, error_message: message, ..named }
            }
        }
    });
    DescribeConfigsResponse { resources: resources.collect(), ..Default::default() }
}

/// Sets the given properties, and resets all others.
pub(super) async fn alter(
    port: &KafkaPort,
    who: &Who,
    header: &Header,
    request: AlterConfigsRequest,
) -> AlterConfigsResponse {
    let resources = alter_all(port, who, header, &request.resources, request.validate_only).await;
    AlterConfigsResponse { resources, ..Default::default() }
}

pub(super) async fn alter_incrementally(
    port: &KafkaPort,
    who: &Who,
    header: &Header,
    request: IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsResponse {
    let resources = alter_all(port, who, header, &request.resources, request.validate_only).await;
    IncrementalAlterConfigsResponse { resources, ..Default::default() }
}

/// Describes all properties but Kafka's internal ones. Tools copy or show those whose source is the topic.
pub(super) fn of_topic(settings: &Settings) -> Vec<DescribedConfig> {
    let public = PROPERTIES.iter().filter(|property| !property.name.starts_with("internal."));
    let configs = public.map(|property| {
        let (value, default) = (property.value(settings), property.value(&Settings::default()));
        let mut config = with_default(property.name, property.kind, &default);
        config.documentation = property.remark().map(str::to_owned);
        if value != default || property.given(settings).is_some() {
            (config.value, config.source) = (Some(value), SOURCE_TOPIC);
            let (name, value) = (config.name.clone(), config.value.clone());
            config.synonyms.insert(0, ConfigSynonym { name, value, source: SOURCE_TOPIC });
        }
        config
    });
    configs.collect()
}

/// Returns the number of partitions that a topic gets if its creator names none.
pub(super) fn default_partitions(port: &KafkaPort) -> u32 {
    port.router.routes().limit_units
}

/// An entry of one of the two requests that change properties.
trait Entry: Sync {
    /// Properties without an entry keep their values. Otherwise, they are reset.
    const IS_INCREMENTAL: bool;

    fn parse(&self) -> Result<(&str, Operation<'_>), Refusal>;
}

impl Entry for NewConfig {
    const IS_INCREMENTAL: bool = false;

    fn parse(&self) -> Result<(&str, Operation<'_>), Refusal> {
        Ok((&self.name, Operation::Set(required(&self.name, self.value.as_deref())?)))
    }
}

impl Entry for ConfigChange {
    const IS_INCREMENTAL: bool = true;

    fn parse(&self) -> Result<(&str, Operation<'_>), Refusal> {
        let value = required(&self.name, self.value.as_deref());
        let operation = match self.operation {
            0 => Operation::Set(value?),
            1 => Operation::Reset,
            2 => Operation::Append(value?),
            3 => Operation::Subtract(value?),
            other => return Err(invalid(format!("there is no operation {other}"))),
        };
        Ok((&self.name, operation))
    }
}

async fn alter_all<E: Entry>(
    port: &KafkaPort,
    who: &Who,
    header: &Header,
    resources: &[ResourceChange<E>],
    validate_only: bool,
) -> Vec<AlteredResource> {
    // These requests have no timeout of their own.
    let administration = Administration::begin(port, who, Instant::now() + REQUEST_TIMEOUT_MAX).await;
    let twice = repeated(resources.iter().map(|resource| (resource.resource_type, resource.name.as_str())));
    let mut results = Vec::new();
    for ResourceChange { resource_type, name, configs } in resources {
        let altered = async {
            check_once(&twice, &(*resource_type, name.as_str()))?;
            check_alterable(port, who, *resource_type)?;
            check_name(name)?;
            let topic = administration.topic(name)?;
            let old = Settings::of(&topic);
            let new = changed(&old, configs)?;
            // Some tools set the same values every few minutes, which would fill the audit log.
            if !validate_only && (new.limits, new.options) != (old.limits, old.options) {
                let request = UpdateTopicRequest {
                    name: name.clone(),
                    limits: Some(new.limits_since(&old)),
                    options: Some(new.options_since(&old)),
                    actor: actor(header),
                    reason: reason(header),
                    ..Default::default()
                };
                port.directory.update(who, request, administration.deadline()?).await?;
            }
            if !validate_only {
                administration.store_properties(who, header, topic, new.given).await?;
            }
            Ok(())
        };
        let Refusal { code, message } = altered.await.err().map(for_admin).unwrap_or_default();
        let (resource_type, name) = (*resource_type, name.clone());
        results.push(AlteredResource { error: code, error_message: message, resource_type, name });
    }
    results
}

fn check_alterable(port: &KafkaPort, who: &Who, resource_type: i8) -> Result<(), Refusal> {
    if resource_type == RESOURCE_TOPIC {
        return Ok(());
    }
    let allowed = port.access.check_administer(who);
    allowed.map_err(|error| Refusal::new(ErrorCode::CLUSTER_AUTHORIZATION_FAILED, error.message))?;
    Err(invalid("only the properties of topics can be changed"))
}

fn changed<E: Entry>(old: &Settings, entries: &[E]) -> Result<Settings, Refusal> {
    let operations = entries.iter().map(E::parse).collect::<Result<Vec<_>, _>>()?;
    if let Some(name) = repeated(operations.iter().map(|(name, _)| *name)).first() {
        return Err(invalid(format!("the request has the property {name:.80} twice")));
    }
    if E::IS_INCREMENTAL { old.changed(&operations) } else { Settings::default().changed(&operations) }
}

fn of_broker(port: &KafkaPort) -> Vec<DescribedConfig> {
    let mut configs = vec![
        with_default("auto.create.topics.enable", Kind::Boolean, &port.creates_topics.to_string()),
        with_default("default.replication.factor", Kind::Int, "1"),
        with_default("delete.topic.enable", Kind::Boolean, "true"),
        with_default("num.partitions", Kind::Int, &default_partitions(port).to_string()),
    ];
    for (name, of_topics) in BROKER_DEFAULTS {
        let property = PROPERTIES.iter().find(|property| property.name == of_topics);
        configs.extend(property.map(|one| with_default(name, one.kind, &one.value(&Settings::default()))));
    }
    configs.into_iter().map(|config| DescribedConfig { is_read_only: true, ..config }).collect()
}

fn with_default(name: &str, kind: Kind, value: &str) -> DescribedConfig {
    let (name, value, source) = (name.to_owned(), Some(value.to_owned()), SOURCE_DEFAULT);
    let synonyms = vec![ConfigSynonym { name: name.clone(), value: value.clone(), source }];
    DescribedConfig { name, value, source, synonyms, config_type: kind.number(), ..Default::default() }
}

fn required<'a>(name: &str, value: Option<&'a str>) -> Result<&'a str, Refusal> {
    value.ok_or_else(|| invalid(format!("the property {name:.80} has no value")))
}

fn invalid(text: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::INVALID_REQUEST, text)
}
