//! Compares the options of services and methods with the code. Each function returns the differences.

use super::Pair;
use crate::{
    codec::find_field,
    hello::{HttpShape, MessageShape, MethodShape, SubscribeShape, TopicShape},
};
use afdg_agent_build::reading::{is_internal, is_transaction, list, option, text};
use afdg_types::{format_duration_ms, parse_duration_ms};
use prost_reflect::{DynamicMessage, MethodDescriptor, ReflectMessage, Value};
use std::fmt::Debug;

/// The request of a method that gets records undecoded.
const RECORD_MESSAGE: &str = "afdg.Record";
const RETRY_OPTIONS: [&str; 3] = ["send_attempts_max", "send_retry_ms_min", "send_retry_ms_max"];

/// Collects the differences between the code and one file.
struct Comparison {
    file: String,
    differences: Vec<String>,
}

pub(super) fn of_service(pair: &Pair) -> Vec<String> {
    let (Pair { shape, service, options, .. }, mut comparison) = (pair, Comparison::new(pair));
    comparison.equal("release_while_waiting", shape.releases, options.releases);
    comparison.equal("reentrant", shape.reentrant, options.reentrant);
    let retry = [shape.send_attempts_max, shape.send_retry_ms_min, shape.send_retry_ms_max];
    for ((name, code), file) in RETRY_OPTIONS.into_iter().zip(retry).zip(options.send_retry) {
        comparison.equal_if_set(name, code, file);
    }
    let agent = option(&service.options(), service.parent_pool(), "afdg.agent");
    // Unlike an index, this must not be in the file alone. It would delete agents that the code expects to stay.
    let expiry = agent.as_ref().map(|agent| text(agent, "expire_after")).filter(|text| !text.is_empty());
    let expiry = expiry.map(|text| parse_duration_ms(&text).map_or(text, format_duration_ms));
    comparison.equal_or_unset("expire_after", shape.expire_after_ms.map(format_duration_ms), expiry);
    let items = |name| agent.as_ref().map(|agent| list(agent, name)).unwrap_or_default();
    let (indexes, topics) = (items("indexes"), items("topics"));
    for index in &shape.indexes {
        if indexes.iter().all(|known| known.as_str() != Some(index)) {
            comparison.missing(&format!("the index {index:?}"));
        }
    }
    for topic in &shape.topics {
        match topics.iter().filter_map(Value::as_message).find(|known| text(known, "name") == topic.name) {
            Some(known) => comparison.topic(topic, known),
            None => comparison.missing(&format!("the topic {:?}", topic.name)),
        }
    }
    comparison.differences
}

pub(super) fn of_method(pair: &Pair, method: &MethodShape, rpc: &MethodDescriptor) -> Vec<String> {
    let mut comparison = Comparison::new(pair);
    comparison.equal("streaming", method.streams, rpc.is_server_streaming());
    // Callers don't depend on it, and streaming implies it.
    if pair.shape.hosted && comparison.differences.is_empty() {
        let read_only = pair.options.methods.get(&method.name).is_some_and(|options| options.read_only);
        comparison.equal("read_only", method.read_only || method.streams, read_only);
        comparison.equal("transaction", method.transaction, is_transaction(rpc));
        comparison.equal("internal", method.internal, is_internal(rpc));
    }
    comparison.differences
}

pub(super) fn of_http(pair: &Pair, method: &MethodShape, rpc: &MethodDescriptor) -> Vec<String> {
    let in_file = option(&rpc.options(), rpc.parent_pool(), "afdg.http").map(|file| {
        let number = |name| file.get_field_by_name(name).and_then(|value| value.as_u32()).unwrap_or_default();
        HttpShape {
            headers: list(&file, "headers")
                .iter()
                .filter_map(|name| Some(name.as_str()?.to_owned()))
                .collect(),
            id_header: text(&file, "id_header"),
            id_field: text(&file, "id_field"),
            body_bytes_max: number("body_bytes_max"),
            wait_ms: number("wait_ms"),
        }
    });
    let mut comparison = Comparison::new(pair);
    match (&method.http, in_file) {
        (Some(code), Some(file)) => {
            comparison.equal("the option `headers`", &code.headers, &file.headers);
            comparison.equal("the option `id_header`", &code.id_header, &file.id_header);
            comparison.equal("the option `id_field`", &code.id_field, &file.id_field);
            comparison.equal("the option `body_bytes_max`", code.body_bytes_max, file.body_bytes_max);
            comparison.equal("the option `wait_ms`", code.wait_ms, file.wait_ms);
        }
        (code, file) => comparison.equal("the option `http`", code.is_some(), file.is_some()),
    }
    comparison.differences
}

pub(super) fn of_subscription(
    pair: &Pair,
    method: &MethodShape,
    request: &MessageShape,
    rpc: &MethodDescriptor,
) -> Vec<String> {
    let mut comparison = Comparison::new(pair);
    let (code, file) = match (&method.subscribe, option(&rpc.options(), rpc.parent_pool(), "afdg.subscribe"))
    {
        (None, None) => return Vec::new(),
        (Some(code), Some(file)) => (code, file),
        (code, file) => {
            let (code, file) =
                (code.as_ref().map(|code| code.topic.clone()), file.map(|file| text(&file, "topic")));
            comparison.equal_or_unset("the subscribed topic", code, file);
            return comparison.differences;
        }
    };
    comparison.subscription(code, &file);
    let input = rpc.input();
    // The name selects the method for a record.
    let name = request.name.as_deref().unwrap_or_default();
    if name.contains('.') || input.full_name() == RECORD_MESSAGE {
        comparison.equal("the record's message", name, input.full_name());
    }
    let proto_name = |name: &String| find_field(&input, name).map(|field| field.name().to_owned());
    let key =
        pair.options.methods.get(&method.name).and_then(|options| Some(options.key.as_ref()?.field.clone()));
    // A key field that the code lacks gets the record's key.
    let key =
        key.filter(|key| request.fields.iter().any(|field| proto_name(&field.name).as_ref() == Some(key)));
    let own = code.key.as_ref().map(|name| proto_name(name).unwrap_or_else(|| name.clone()));
    comparison.equal_or_unset("the subscription's key, the field with (afdg.key),", own, key);
    comparison.differences
}

/// Reports fields of the code that have the name of a generated field for the key or the cursor. Such a field is newer than
/// the file, and would lose its value. Only a subscription makes one of the code's own fields the key.
pub(super) fn of_generated_fields(
    pair: &Pair,
    method: &MethodShape,
    shapes: &[MessageShape],
    rpc: &MethodDescriptor,
) -> Vec<String> {
    let Some(options) = pair.options.methods.get(&method.name) else { return Vec::new() };
    let pool = rpc.parent_pool();
    let is_subscribed = |other: MethodDescriptor| {
        other.input() == rpc.input() && option(&other.options(), pool, "afdg.subscribe").is_some()
    };
    let is_record = pool.services().any(|service| service.methods().any(is_subscribed));
    let stream = options.stream.as_ref();
    let generated = [
        (method.request, rpc.input(), options.key.as_ref().filter(|_| !is_record).map(|key| &key.field)),
        (method.request, rpc.input(), stream.and_then(|stream| stream.request_cursor.as_ref())),
        (method.response, rpc.output(), stream.and_then(|stream| stream.response_cursor.as_ref())),
    ];
    let taken = generated.into_iter().filter_map(|(index, message, name)| {
        let field = message.get_field_by_name(name?);
        let own = shapes[index].fields.iter().find(|own| find_field(&message, &own.name) == field)?;
        Some(format!(
            "the field '{}' of {} is the grid's own in {}",
            own.name,
            message.full_name(),
            pair.file()
        ))
    });
    taken.collect()
}

impl Comparison {
    fn new(pair: &Pair) -> Self {
        Self { file: pair.file(), differences: Vec::new() }
    }

    fn topic(&mut self, code: &TopicShape, file: &DynamicMessage) {
        let setting = |name: &str| format!("`{name}` of the topic {:?}", code.name);
        let partitions = file.get_field_by_name("partitions").and_then(|value| value.as_u32());
        let compact = file.get_field_by_name("compact").and_then(|value| value.as_bool());
        self.equal_if_set(&setting("partitions"), code.partitions, partitions.unwrap_or_default());
        self.equal_if_set(&setting("compact"), code.compact, compact.unwrap_or_default());
        self.equal_if_set(&setting("retain"), code.retain.as_str(), &text(file, "retain"));
    }

    fn subscription(&mut self, code: &SubscribeShape, file: &DynamicMessage) {
        let from = |given: Option<String>| given.unwrap_or_else(|| "beginning".to_owned());
        self.equal("the subscribed topic", &code.topic, &text(file, "topic"));
        self.equal_or_unset("the subscription's `format`", code.format.clone(), choice(file, "format"));
        self.equal("the subscription's `from`", from(code.from.clone()), from(choice(file, "from")));
        self.equal("the subscription's `id_header`", &code.id_header, &text(file, "id_header"));
    }

    fn equal<T: PartialEq + Debug>(&mut self, what: &str, code: T, file: T) {
        self.equal_or_unset(what, Some(code), Some(file));
    }

    /// Leaves a setting to the file if the code has its default.
    fn equal_if_set<T: PartialEq + Debug + Default>(&mut self, what: &str, code: T, file: T) {
        if code != T::default() {
            self.equal_or_unset(what, Some(code), Some(file).filter(|file| *file != T::default()));
        }
    }

    fn equal_or_unset<T: PartialEq + Debug>(&mut self, what: &str, code: Option<T>, file: Option<T>) {
        let show = |value: Option<T>| value.map_or("not set".to_owned(), |value| format!("{value:?}"));
        if code != file {
            self.differences.push(format!(
                "{what} is {} in the code, but {} in {}",
                show(code),
                show(file),
                self.file
            ));
        }
    }

    fn missing(&mut self, what: &str) {
        self.differences.push(format!("{what} is missing in {}", self.file));
    }
}

/// Returns the name of an enum's value in lower case, if the field is set.
fn choice(options: &DynamicMessage, name: &str) -> Option<String> {
    let field = options.descriptor().get_field_by_name(name).filter(|field| options.has_field(field))?;
    let number = options.get_field(&field).as_enum_number()?;
    Some(field.kind().as_enum()?.get_value(number)?.name().to_lowercase())
}
