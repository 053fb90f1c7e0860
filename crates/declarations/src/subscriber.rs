//! The methods of one agent type that subscribe to one topic.

use crate::{
    DeclarationError, Record, json,
    options::{self, Method, SubscribeOptions},
    request::{Format, Request},
};
use afdg_types::{
    AgentRef,
    limits::MESSAGE_BYTES_MAX,
    topics::{MESSAGE_HEADER, check_topic_name, schema_frame},
};
use bytes::Bytes;
use prost::Message;
use prost_reflect::DescriptorPool;
use std::sync::Arc;

/// The request of a method that gets records undecoded.
const RECORD_MESSAGE: &str = "afdg.Record";
/// Errors are truncated to this length, because they may quote a record.
const ERROR_CHARS_MAX: usize = 400;

/// Routes the records of one topic to the agents of one type. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Subscriber(Arc<Rules>);

/// The destination of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Route {
    /// The record becomes a send.
    Deliver {
        agent: AgentRef,
        method: String,
        request: Bytes,
        /// Equal for records with the same topic, key and value of the `id_header`. `None` if the record lacks that value.
        identity: Option<String>,
    },
    /// No method takes the record.
    Skip,
    /// A method takes the record, but the record does not yield its request or its agent.
    Undecodable {
        /// The agent of the record's key if that is valid, or else a placeholder for the partition.
        agent: AgentRef,
        error: String,
    },
}

/// Decodes the keys and values that have the framing of a schema registry.
pub trait Schemas {
    /// Returns the full name of the value's message or record, if it has one, and the value as JSON.
    fn decode_value(&self, framed: &[u8]) -> Result<(Option<String>, Bytes), String>;

    /// Returns the text that a key stands for.
    fn decode_key(&self, framed: &[u8]) -> Result<String, String>;
}

/// Decodes only JSON, which needs no schema.
struct WithoutRegistry;

impl Schemas for WithoutRegistry {
    fn decode_value(&self, framed: &[u8]) -> Result<(Option<String>, Bytes), String> {
        let payload =
            schema_frame(framed).map(|(_, payload)| payload).filter(|payload| json::is_object(payload));
        Ok((None, Bytes::copy_from_slice(payload.ok_or("no schema registry is set")?)))
    }

    fn decode_key(&self, framed: &[u8]) -> Result<String, String> {
        String::from_utf8(self.decode_value(framed)?.1.into()).map_err(|error| error.to_string())
    }
}

#[derive(Debug)]
struct Rules {
    /// The agent type, with the topic's name as key.
    subscription: AgentRef,
    start: Option<i32>,
    id_header: Option<String>,
    /// The methods that decode values.
    typed: Vec<(String, Request)>,
    /// The index in `typed` and the format for records without [`MESSAGE_HEADER`].
    unnamed: Option<(usize, Format)>,
    /// The method whose request is [`RECORD_MESSAGE`].
    raw: Option<String>,
}

/// A method with the option `(afdg.subscribe)`, not yet validated.
pub(crate) struct SubscribingMethod {
    name: String,
    message: String,
    read_only: bool,
    options: SubscribeOptions,
}

impl SubscribingMethod {
    pub(crate) fn of(Method { name, input_type, options, .. }: Method) -> Option<Self> {
        let (options, message) = (options?, input_type.trim_start_matches('.').to_owned());
        Some(Self { name, message, read_only: options.read_only, options: options.subscribe? })
    }

    pub(crate) fn topic(&self) -> &str {
        &self.options.topic
    }
}

impl Subscriber {
    pub(crate) fn new(
        agent_type: &str,
        topic: String,
        methods: &[SubscribingMethod],
        pool: &DescriptorPool,
    ) -> Result<Self, DeclarationError> {
        let invalid = |method: &str, problem: &str| {
            DeclarationError::new(
                format!("{agent_type}.{method}"),
                format!("subscribes to {topic:?}{problem}"),
            )
        };
        let first = methods.first().map_or("", |method| method.name.as_str());
        check_topic_name(&topic).map_err(|error| invalid(first, &format!(": {}", error.message)))?;
        let subscription =
            AgentRef::new(agent_type, &topic).map_err(|error| invalid(first, &format!(": {error}")))?;
        let mut rules =
            Rules { subscription, start: None, id_header: None, typed: Vec::new(), unnamed: None, raw: None };
        for method in methods {
            rules.add(method, methods.len() == 1, pool).map_err(|problem| invalid(&method.name, &problem))?;
        }
        Ok(Self(Arc::new(rules)))
    }

    /// Returns the topic's name.
    pub fn topic(&self) -> &str {
        self.0.subscription.key()
    }

    /// Returns `true` if a new subscription skips the existing records.
    pub fn starts_at_end(&self) -> bool {
        self.0.start == Some(options::END)
    }

    /// Returns the names of the methods. The one for undecoded records is last.
    pub fn methods(&self) -> Vec<String> {
        self.0.typed.iter().map(|(name, _)| name).chain(&self.0.raw).cloned().collect()
    }

    /// Returns the destination of a record. The same record always gets the same route, with the same bytes.
    pub fn route(&self, record: &Record) -> Route {
        self.route_with(record, &WithoutRegistry)
    }

    /// Like [`Self::route`], with the schemas of a registry.
    pub fn route_with(&self, record: &Record, schemas: &dyn Schemas) -> Route {
        self.0.route(record, schemas).unwrap_or_else(|mut error| {
            if let Some((end, _)) = error.char_indices().nth(ERROR_CHARS_MAX) {
                error.replace_range(end.., "…");
            }
            let agent =
                self.0.agent_of_key(record, schemas).unwrap_or_else(|_| self.0.placeholder(record.partition));
            Route::Undecodable { agent, error }
        })
    }
}

impl Rules {
    /// Adds a method. The error continues the sentence "METHOD subscribes to TOPIC".
    fn add(
        &mut self,
        method: &SubscribingMethod,
        is_alone: bool,
        pool: &DescriptorPool,
    ) -> Result<(), String> {
        let SubscribingMethod { name, message, read_only, options } = method;
        if *read_only {
            return Err(
                ", but is read-only, so records would have no effect; don't declare it read-only".into()
            );
        }
        self.add_shared_options(options)?;
        let is_raw = message == RECORD_MESSAGE;
        let same = self.typed.iter().find(|(_, request)| request.name() == message).map(|(other, _)| other);
        if let Some(other) = same.or(self.raw.as_ref().filter(|_| is_raw)) {
            return Err(format!(
                " with the request {message}, as {other} does; let one method handle these records"
            ));
        }
        let format = match options.format {
            options::FORMAT_UNSPECIFIED => is_alone.then_some(Format::Protobuf),
            _ if is_raw => {
                return Err(format!(" with a format, but {message} is not decoded; remove the format"));
            }
            options::PROTOBUF => Some(Format::Protobuf),
            options::JSON => Some(Format::Json),
            other => return Err(format!(" with the unknown format {other}; use PROTOBUF or JSON")),
        };
        if is_raw {
            self.raw = Some(name.clone());
            return Ok(());
        }
        if let Some(format) = format
            && let Some((other, _)) = self.unnamed.replace((self.typed.len(), format))
        {
            return Err(format!(
                " with a format, as {} does; only one method can take the records without the header \
                 {MESSAGE_HEADER}, so remove one format",
                self.typed[other].0
            ));
        }
        self.typed.push((name.clone(), Request::new(pool, message)?));
        Ok(())
    }

    /// Adds the options that apply to the whole subscription.
    fn add_shared_options(&mut self, options: &SubscribeOptions) -> Result<(), String> {
        let differs = |option: &str| {
            format!(
                " with another `{option}` than an earlier method; they share it, so set it in one method only"
            )
        };
        if let Some(start) = options.start {
            if ![options::BEGINNING, options::END].contains(&start) {
                return Err(format!(" from the unknown position {start}; use BEGINNING or END"));
            }
            if *self.start.get_or_insert(start) != start {
                return Err(differs("from"));
            }
        }
        let name = &options.id_header;
        if !name.is_empty() && self.id_header.get_or_insert_with(|| name.clone()).as_str() != name.as_str() {
            return Err(differs("id_header"));
        }
        Ok(())
    }

    fn route(&self, record: &Record, schemas: &dyn Schemas) -> Result<Route, String> {
        let (method, agent, request) = match (self.select(record, schemas)?, &self.raw) {
            (Some((index, format, value)), _) if !is_json_null(&value, format) => {
                let (method, request) = &self.typed[index];
                let (key, bytes) = request.decode(&value, format)?;
                if key.is_empty() {
                    let agent = self.agent_of_key(record, schemas)?;
                    let bytes = request.with_key(bytes, agent.key());
                    (method, agent, bytes)
                } else {
                    let agent = AgentRef::new(self.subscription.agent_type(), &key);
                    (
                        method,
                        agent.map_err(|error| format!("the key field selects no agent: {error}"))?,
                        bytes,
                    )
                }
            }
            (_, Some(method)) => (method, self.agent_of_key(record, schemas)?, record.encode_to_vec().into()),
            (_, None) => return Ok(Route::Skip),
        };
        if request.len() > MESSAGE_BYTES_MAX {
            let bytes = request.len();
            return Err(format!("the request for {method} has {bytes} bytes; at most {MESSAGE_BYTES_MAX}"));
        }
        Ok(Route::Deliver { agent, method: method.clone(), request, identity: self.identity(record) })
    }

    /// Returns the index of the method that decodes the record's value, and the value with its format.
    fn select(
        &self,
        record: &Record,
        schemas: &dyn Schemas,
    ) -> Result<Option<(usize, Format, Bytes)>, String> {
        let Some(value) = record.value.as_ref().filter(|_| !self.typed.is_empty()) else { return Ok(None) };
        let named =
            |name: &[u8]| self.typed.iter().position(|(_, request)| request.name().as_bytes() == name);
        if let Some(name @ [_, ..]) = record.header(MESSAGE_HEADER) {
            return Ok(named(name).map(|index| (index, Format::Protobuf, value.clone())));
        }
        if schema_frame(value).is_none() {
            return Ok(self.unnamed.map(|(index, format)| (index, format, value.clone())));
        }
        // The writer's numbers of fields are not the subscriber's, so the value goes by its names, as JSON.
        match schemas.decode_value(value) {
            Ok((name, json)) => {
                let index =
                    name.and_then(|name| named(name.as_bytes())).or(self.unnamed.map(|(index, _)| index));
                Ok(index.map(|index| (index, Format::Json, json)))
            }
            Err(_) if self.unnamed.is_none() && self.raw.is_some() => Ok(None),
            Err(error) => Err(format!("the value has the framing of a schema registry, but {error}")),
        }
    }

    fn agent_of_key(&self, record: &Record, schemas: &dyn Schemas) -> Result<AgentRef, String> {
        let fix = "publish records with the agent's key, or make one of their fields the subscription's key";
        let key = record.key.as_deref().ok_or_else(|| format!("the record has no key; {fix}"))?;
        let decoded = schema_frame(key).map(|_| schemas.decode_key(key)).transpose();
        let decoded =
            decoded.map_err(|error| format!("the key has the framing of a schema registry, but {error}"))?;
        let key = decoded.as_ref().map_or(key, String::as_bytes);
        let key = std::str::from_utf8(key).map_err(|_| format!("the record's key is not UTF-8; {fix}"))?;
        AgentRef::new(self.subscription.agent_type(), key)
            .map_err(|error| format!("the record's key selects no agent: {error}; {fix}"))
    }

    /// Returns the agent that has the dead letters of a partition's records without a valid key.
    fn placeholder(&self, partition: u32) -> AgentRef {
        let key = format!("$record:{}:{partition}", self.subscription.key());
        AgentRef::new(self.subscription.agent_type(), &key).unwrap_or_else(|_| self.subscription.clone())
    }

    /// Message ids are derived from this text, so it must never change.
    fn identity(&self, record: &Record) -> Option<String> {
        let id = record.header(self.id_header.as_deref()?).filter(|id| !id.is_empty())?;
        let key = record.key.as_deref().unwrap_or_default();
        Some(format!("{} \"{}\" \"{}\"", self.subscription.key(), key.escape_ascii(), id.escape_ascii()))
    }
}

/// Kafka Connect's JSON converter can write a tombstone as this text.
fn is_json_null(value: &[u8], format: Format) -> bool {
    matches!(format, Format::Json) && value.trim_ascii() == b"null"
}
