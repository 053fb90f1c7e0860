//! Converts the values of one topic to fields.
//!
//! The first of these that fits applies:
//!
//! 1. the protobuf message that the header `afdg-message` names;
//! 2. without that header, the message of `--decode` or of a subscriber, as protobuf or as JSON;
//! 3. a JSON object;
//! 4. other JSON or text, as the field `_value`;
//! 5. bytes, as the field `_value_base64`.
//!
//! A *misfit* is a value that is not the message of 1 or 2, or that would change the type of a message's column. It becomes
//! text or bytes.

use super::{
    datum::{Datum, Entries},
    protobuf::{entries_of, shape_of},
    spool::Spool,
};
use crate::failure::usage;
use afdg_proto::pb::{admin::AgentType, v1::Record};
use afdg_types::topics::MESSAGE_HEADER;
use prost_reflect::{
    DescriptorPool, DeserializeOptions, DynamicMessage, FieldDescriptor, MessageDescriptor, ServiceDescriptor,
};
use serde_json::Value;
use std::collections::{BTreeSet, HashMap};

const SUBSCRIBE_OPTION: &str = "afdg.subscribe";
const KEY_OPTION: &str = "afdg.key";
/// The request of subscribers that decode records themselves.
const RAW_RECORD: &str = "afdg.Record";
/// The numbers of `afdg.SubscribeOptions.Format`.
const FORMAT_PROTOBUF: i32 = 1;
const FORMAT_JSON: i32 = 2;
/// Bounds the memory for names, which publishers choose.
const DOUBTS_MAX: usize = 64;

pub struct Decoded {
    /// The name of the record's message, if it is known.
    pub message: Option<String>,
    pub fields: Entries,
    pub is_misfit: bool,
}

pub struct Decoder {
    /// One for each type, because two types may contain different versions of a file.
    pools: Vec<DescriptorPool>,
    /// The messages of records without the header, by encoding.
    protobuf: Vec<MessageDescriptor>,
    json: Vec<MessageDescriptor>,
    /// The key fields of the subscribers' requests, by the name of the request.
    keys: HashMap<String, FieldDescriptor>,
    /// The messages that headers have named.
    named: HashMap<String, MessageDescriptor>,
    /// The messages that are unknown, or whose records have unknown fields.
    doubts: BTreeSet<String>,
    new_doubts: Vec<String>,
}

impl Decoder {
    /// Also adds the columns of the messages that the topic is known to have.
    pub fn new(
        types: &[AgentType],
        topic: &str,
        given: Option<&str>,
        spool: &mut Spool,
    ) -> anyhow::Result<Self> {
        let (pools, protobuf, json, keys, named, doubts, new_doubts) = Default::default();
        let mut decoder = Self { pools, protobuf, json, keys, named, doubts, new_doubts };
        for known in types {
            // Types without readable descriptors know no messages.
            let Ok(pool) = DescriptorPool::decode(known.descriptors.as_ref()) else { continue };
            if let Some(service) = pool.get_service_by_name(&known.name) {
                decoder.add_subscriber(&service, topic, spool);
            }
            decoder.pools.push(pool);
        }
        if let Some(name) = given {
            let Some(message) = decoder.find(name, spool) else {
                return usage(format!(
                    "no agent type that you may use has the message '{name}'; give its name with its package, and check \
                     that an access rule lets you call such a type"
                ));
            };
            decoder.protobuf.insert(0, message.clone());
            decoder.json.insert(0, message);
        }
        Ok(decoder)
    }

    pub fn decode(&mut self, record: &Record, spool: &mut Spool) -> Decoded {
        let header = record.headers.iter().rfind(|header| header.name == MESSAGE_HEADER);
        let name = header.and_then(|header| header.value.as_deref()).filter(|name| !name.is_empty());
        let message = name.map(|name| String::from_utf8_lossy(name).into_owned());
        let Some(value) = record.value.as_deref() else {
            return Decoded { message, fields: Vec::new(), is_misfit: false };
        };
        let (decoded, is_declared) = match message.as_deref() {
            Some(name) => (self.decode_named(name, value, spool), self.named.contains_key(name)),
            None => (self.decode_declared(value, spool), !self.json.is_empty() || !self.protobuf.is_empty()),
        };
        if let Some((descriptor, mut fields)) = decoded {
            self.fill_key(&descriptor, record, &mut fields);
            return Decoded { message: Some(descriptor.full_name().to_owned()), fields, is_misfit: false };
        }
        match (!is_declared).then(|| fields_of(value)).filter(|fields| spool.admits(fields)) {
            Some(fields) => Decoded { message, fields, is_misfit: false },
            None => Decoded { message, fields: undecoded(value), is_misfit: true },
        }
    }

    /// Returns the messages that the descriptors have failed to explain fully, each once.
    pub fn take_doubts(&mut self) -> Vec<String> {
        std::mem::take(&mut self.new_doubts)
    }

    pub fn has_doubts(&self) -> bool {
        !self.doubts.is_empty()
    }

    fn add_subscriber(&mut self, service: &ServiceDescriptor, topic: &str, spool: &mut Spool) {
        let Some(option) = service.parent_pool().get_extension_by_name(SUBSCRIBE_OPTION) else { return };
        let subscribing = service.methods().filter_map(|method| {
            let options = method.options();
            let value = options.get_extension(&option);
            let fields = value.as_message()?;
            let is_wanted = fields.get_field_by_name("topic")?.as_str()? == topic;
            let format = fields.get_field_by_name("format")?.as_enum_number()?;
            is_wanted.then(|| (method.input(), format))
        });
        let subscribing: Vec<_> = subscribing.collect();
        for (request, format) in subscribing.iter().filter(|(request, _)| request.full_name() != RAW_RECORD) {
            spool.add_columns(shape_of(request));
            self.keys.extend(key_field(request).map(|field| (request.full_name().to_owned(), field)));
            if *format == FORMAT_JSON {
                self.json.push(request.clone());
            } else if *format == FORMAT_PROTOBUF || subscribing.len() == 1 {
                self.protobuf.push(request.clone());
            }
        }
    }

    /// Returns the version of a message that has the most fields.
    fn find(&mut self, name: &str, spool: &mut Spool) -> Option<MessageDescriptor> {
        if let Some(message) = self.named.get(name) {
            return Some(message.clone());
        }
        let versions = self.pools.iter().filter_map(|pool| pool.get_message_by_name(name));
        let message = versions.max_by_key(|message| message.fields().len())?;
        spool.add_columns(shape_of(&message));
        self.named.insert(name.to_owned(), message.clone());
        Some(message)
    }

    fn decode_named(
        &mut self,
        name: &str,
        value: &[u8],
        spool: &mut Spool,
    ) -> Option<(MessageDescriptor, Entries)> {
        let Some(descriptor) = self.find(name, spool) else {
            self.doubt(name);
            return None;
        };
        let message = DynamicMessage::decode(descriptor.clone(), value).ok()?;
        if unknown_fields(&message) > 0 {
            self.doubt(name);
        }
        Some((descriptor, entries_of(&message)))
    }

    fn decode_declared(&self, value: &[u8], spool: &Spool) -> Option<(MessageDescriptor, Entries)> {
        if self.json.is_empty() && self.protobuf.is_empty() {
            return None;
        }
        if let Some(Datum::Object(mut entries)) = json_in(value) {
            let (descriptor, mut fields) = self
                .json
                .iter()
                .find_map(|descriptor| Some((descriptor, self.parse_json(descriptor, value)?)))?;
            let is_undeclared = |name: &str| {
                descriptor.get_field_by_name(name).is_none()
                    && descriptor.get_field_by_json_name(name).is_none()
            };
            entries.retain(|(name, _)| is_undeclared(name));
            if !spool.admits(&entries) {
                return None;
            }
            fields.extend(entries);
            return Some((descriptor.clone(), fields));
        }
        // Subscribers may declare only the fields that they need, and some texts are valid protobuf.
        let decoded = self.protobuf.iter().filter_map(|descriptor| {
            let message = DynamicMessage::decode(descriptor.clone(), value).ok()?;
            let is_plausible = value.is_empty() || message.fields().next().is_some();
            is_plausible.then_some((descriptor, message))
        });
        let (descriptor, message) = decoded.min_by_key(|(_, message)| unknown_fields(message))?;
        Some((descriptor.clone(), entries_of(&message)))
    }

    /// Accepts an integer in the key field, as subscriptions do.
    fn parse_json(&self, descriptor: &MessageDescriptor, json: &[u8]) -> Option<Entries> {
        let mut value: Value = serde_json::from_str(json_text(json)?).ok()?;
        let key = self.keys.get(descriptor.full_name());
        for name in key.into_iter().flat_map(|field| [field.name(), field.json_name()]) {
            if let Some(id) = value.get_mut(name).filter(|id| id.is_i64() || id.is_u64()) {
                *id = Value::String(id.to_string());
            }
        }
        let options = DeserializeOptions::new().deny_unknown_fields(false);
        Some(entries_of(&DynamicMessage::deserialize_with_options(descriptor.clone(), value, &options).ok()?))
    }

    /// Puts the record's key into the empty key field of a subscriber's request, as subscriptions do.
    fn fill_key(&self, message: &MessageDescriptor, record: &Record, fields: &mut Entries) {
        if let Some(field) = self.keys.get(message.full_name())
            && let Some(key) = record.key.as_deref().and_then(|key| str::from_utf8(key).ok())
            && let Some((_, value)) = fields.iter_mut().find(|(name, _)| name.as_str() == field.name())
            && [Datum::Null, Datum::Text(String::new())].contains(value)
        {
            *value = Datum::Text(key.to_owned());
        }
    }

    fn doubt(&mut self, name: &str) {
        if self.doubts.len() < DOUBTS_MAX && self.doubts.insert(name.to_owned()) {
            self.new_doubts.push(name.to_owned());
        }
    }
}

fn unknown_fields(message: &DynamicMessage) -> usize {
    message.unknown_fields().filter(|field| field.number() != afdg_types::marks::FIELD).count()
}

fn key_field(message: &MessageDescriptor) -> Option<FieldDescriptor> {
    let option = message.parent_pool().get_extension_by_name(KEY_OPTION)?;
    message.fields().find(|field| field.options().get_extension(&option).as_bool() == Some(true))
}

/// Returns the value as text without a byte order mark.
fn json_text(value: &[u8]) -> Option<&str> {
    str::from_utf8(value).ok().map(|text| text.strip_prefix('\u{feff}').unwrap_or(text))
}

fn json_in(value: &[u8]) -> Option<Datum> {
    json_text(value).and_then(Datum::of_json)
}

/// Returns the fields of a value without a known message.
fn fields_of(value: &[u8]) -> Entries {
    match json_in(value) {
        Some(Datum::Object(entries)) => entries,
        Some(other) => vec![("_value".to_owned(), other)],
        None => undecoded(value),
    }
}

fn undecoded(value: &[u8]) -> Entries {
    match str::from_utf8(value) {
        Ok(text) => vec![("_value".to_owned(), Datum::Text(text.to_owned()))],
        Err(_) => vec![("_value_base64".to_owned(), Datum::of_bytes(value))],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_proto::pb::v1::RecordHeader;
    use bytes::Bytes;

    const PROTO: &str = r#"
        syntax = "proto3";
        package t;
        import "afdg/options.proto";
        import "google/protobuf/timestamp.proto";
        service Shop {
          rpc OnBinary(Paid) returns (Paid) { option (afdg.subscribe) = { topic: "binary" }; }
          rpc OnJson(Paid) returns (Paid) { option (afdg.subscribe) = { topic: "json", format: JSON }; }
          rpc OnSale(Sale) returns (Paid) { option (afdg.subscribe) = { topic: "sales", format: JSON }; }
        }
        enum Status { OPEN = 0; DONE = 1; }
        message Paid { int64 total_cents = 1; Status status = 2; }
        message Sale { string customer = 1 [(afdg.key) = true]; }
        message Tree { map<int32, Paid> paid = 1; google.protobuf.Timestamp at = 2; Tree next = 3; repeated bytes raw = 4; }
    "#;

    fn decoder(topic: &str) -> (Decoder, Spool) {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("afdg")).unwrap();
        std::fs::write(
            folder.path().join("afdg/options.proto"),
            include_str!("../../template/proto/afdg/options.proto"),
        )
        .unwrap();
        std::fs::write(folder.path().join("t.proto"), PROTO).unwrap();
        let mut compiler = protox::Compiler::new([folder.path()]).unwrap();
        compiler.include_imports(true).open_file("t.proto").unwrap();
        let descriptors = compiler.encode_file_descriptor_set().into();
        let types = [AgentType { name: "t.Shop".to_owned(), descriptors, ..Default::default() }];
        let mut spool = Spool::new(&std::env::temp_dir(), &[]).unwrap();
        let missing = Decoder::new(&types, topic, Some("t.Missing"), &mut spool);
        assert!(missing.is_err_and(|error| error.to_string().contains("access rule")));
        (Decoder::new(&types, topic, None, &mut spool).unwrap(), spool)
    }

    fn json(datum: Datum) -> String {
        let mut out = Vec::new();
        datum.write_json(&mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    fn decoded((decoder, spool): &mut (Decoder, Spool), header: Option<&str>, value: &[u8]) -> String {
        let header = header.map(|name| RecordHeader {
            name: MESSAGE_HEADER.to_owned(),
            value: Some(name.to_owned().into()),
        });
        let (value, headers) = (Some(Bytes::copy_from_slice(value)), Vec::from_iter(header));
        let record = Record { key: Some(Bytes::from_static(b"ann")), value, headers, ..Record::default() };
        let Decoded { message, fields, is_misfit } = decoder.decode(&record, spool);
        let mark = if is_misfit { "misfit " } else { "" };
        format!("{mark}{} {}", message.as_deref().unwrap_or("-"), json(Datum::Object(fields)))
    }

    #[test]
    fn a_header_selects_the_message_and_its_columns() {
        let topic = &mut decoder("other");
        assert!(topic.1.lacks_fields());
        assert_eq!(decoded(topic, Some("t.Paid"), b""), r#"t.Paid {"total_cents":0,"status":"OPEN"}"#);
        assert_eq!(
            decoded(topic, Some("t.Tree"), b"\x0a\x06\x08\x07\x12\x02\x10\x01\x12\x02\x08\x3c\x22\x01\xff"),
            r#"t.Tree {"paid":{"7":{"total_cents":0,"status":"DONE"}},"at":"1970-01-01T00:01:00Z","next":null,"raw":["/w=="]}"#
        );
        assert_eq!(
            json(topic.1.structure()),
            r#"{"total_cents":"BIGINT","status":"VARCHAR","paid":"MAP(VARCHAR, STRUCT(\"total_cents\" BIGINT, \"status\" VARCHAR))","at":"TIMESTAMP","next":"VARCHAR","raw":["VARCHAR"]}"#
        );
        assert!(topic.0.take_doubts().is_empty());
    }

    #[test]
    fn a_subscriber_tells_the_message_of_records_without_the_header() {
        let topic = &mut decoder("binary");
        assert!(!topic.1.lacks_fields());
        assert_eq!(decoded(topic, None, b"\x08\x05"), r#"t.Paid {"total_cents":5,"status":"OPEN"}"#);
        assert_eq!(decoded(topic, None, b"hi"), r#"misfit - {"_value":"hi"}"#);
        let topic = &mut decoder("json");
        assert_eq!(
            decoded(topic, None, br#"{"totalCents":"9007199254740993","note":1.50}"#),
            r#"t.Paid {"total_cents":9007199254740993,"status":"OPEN","note":1.50}"#
        );
    }

    #[test]
    fn other_values_are_kept_and_unknown_messages_are_reported_once() {
        let topic = &mut decoder("other");
        assert_eq!(decoded(topic, None, b"[1]"), r#"- {"_value":[1]}"#);
        for _ in 0..2 {
            assert_eq!(decoded(topic, Some("t.New"), b"\xff"), r#"t.New {"_value_base64":"/w=="}"#);
            decoded(topic, Some("t.Paid"), b"\x18\x01");
        }
        assert_eq!(topic.0.take_doubts(), ["t.New", "t.Paid"]);
    }

    #[test]
    fn a_value_that_would_change_a_declared_column_is_text() {
        let (topic, value) = (&mut decoder("json"), br#"{"total_cents":"n/a"}"#);
        for header in [None, Some("t.Paid"), Some("t.New")] {
            let expected =
                format!(r#"misfit {} {{"_value":"{{\"total_cents\":\"n/a\"}}"}}"#, header.unwrap_or("-"));
            assert_eq!(decoded(topic, header, value), expected);
        }
        assert_eq!(decoded(topic, Some("t.New"), br#"{"total_cents":1}"#), r#"t.New {"total_cents":1}"#);
    }

    #[test]
    fn the_key_field_is_what_a_subscriber_gets() {
        let topic = &mut decoder("sales");
        assert_eq!(decoded(topic, None, b"{}"), r#"t.Sale {"customer":"ann"}"#);
        assert_eq!(decoded(topic, Some("t.Sale"), b""), r#"t.Sale {"customer":"ann"}"#);
        assert_eq!(decoded(topic, None, b"\xef\xbb\xbf{\"customer\":7}"), r#"t.Sale {"customer":"7"}"#);
        assert_eq!(decoded(&mut decoder("other"), Some("t.Sale"), b""), r#"t.Sale {"customer":""}"#);
    }
}
