//! Converts the values of one topic to fields.
//!
//! The first of these that fits applies:
//!
//! 1. the protobuf message that the header `afdg-message` names;
//! 2. without that header, the schema of a registry's framing;
//! 3. a JSON object;
//! 4. protobuf of the message of `--decode` or of a subscriber;
//! 5. other JSON or text, as the field `_value`;
//! 6. bytes, as the field `_value_base64`.
//!
//! A subscriber has no say in how JSON is read, because its message would turn absent fields into zeros.

use super::{
    datum::{Datum, Entries},
    protobuf::{entries_of, shape_of},
    spool::{BYTES_FIELD, Spool, VALUE_FIELD, fill_key},
};
use crate::failure::usage;
use afdg_proto::pb::{admin::AgentType, v1::Record};
use afdg_schemas::{Content, DecodeError, Registry};
use afdg_types::topics::MESSAGE_HEADER;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, ReflectMessage, ServiceDescriptor};
use std::collections::{BTreeSet, HashMap};

const SUBSCRIBE_OPTION: &str = "afdg.subscribe";
const KEY_OPTION: &str = "afdg.key";
/// The request of subscribers that decode records themselves.
const RAW_RECORD: &str = "afdg.Record";
/// The numbers of `afdg.SubscribeOptions.Format`.
const FORMAT_PROTOBUF: i32 = 1;
const FORMAT_JSON: i32 = 2;
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// Bounds the memory for names, which publishers choose.
const DOUBTS_MAX: usize = 64;

pub struct Decoded {
    /// The name of the record's message, if it is known.
    pub message: Option<String>,
    pub fields: Entries,
    /// Why the value lacks the fields that it was meant to have.
    pub problem: Option<String>,
}

/// The name of a value's message, if it has one, and its fields.
type Fields = (Option<String>, Entries);

pub struct Decoder {
    /// One for each type, because two types may contain different versions of a file.
    pools: Vec<DescriptorPool>,
    /// The messages of protobuf without the header, each with whether a record has had it.
    protobuf: Vec<(MessageDescriptor, bool)>,
    /// The name of the message as which JSON is meant to be read.
    pub json_message: Option<String>,
    /// The messages of a registry whose columns were added, with their numbers of fields.
    framed: BTreeSet<(String, usize)>,
    /// The messages that records have had, with their key fields.
    named: HashMap<String, (MessageDescriptor, Option<String>)>,
    /// The messages that are unknown, or whose records have unknown fields.
    doubts: BTreeSet<String>,
    new_doubts: Vec<String>,
}

impl Decoder {
    /// Also tells the spool of the subscribers' requests, and of the `given` message.
    pub fn new(
        types: &[AgentType],
        topic: &str,
        given: Option<&str>,
        spool: &mut Spool,
    ) -> anyhow::Result<Self> {
        let (pools, protobuf, json_message, framed, named, doubts, new_doubts) = Default::default();
        let mut decoder = Self { pools, protobuf, json_message, framed, named, doubts, new_doubts };
        for known in types {
            // Types without readable descriptors know no messages.
            let Ok(pool) = DescriptorPool::decode(known.descriptors.as_ref()) else { continue };
            if let Some(service) = pool.get_service_by_name(&known.name) {
                decoder.add_subscriber(&service, topic, spool);
            }
            decoder.pools.push(pool);
        }
        if let Some(name) = given {
            let Some((message, _)) = decoder.find(name, spool) else {
                return usage(format!(
                    "no agent type that you may use has the message '{name}'; give its name with its package, and check \
                     that an access rule lets you call such a type"
                ));
            };
            decoder.json_message = Some(name.to_owned());
            decoder.protobuf.insert(0, (message, true));
        }
        Ok(decoder)
    }

    /// `key` is the record's key as text.
    pub fn decode(
        &mut self,
        record: &Record,
        key: &Datum,
        registry: &Registry,
        spool: &mut Spool,
    ) -> Decoded {
        let header = record.headers.iter().rfind(|header| header.name == MESSAGE_HEADER);
        let name = header.and_then(|header| header.value.as_deref()).filter(|name| !name.is_empty());
        let message = name.map(|name| String::from_utf8_lossy(name).into_owned());
        let Some(value) = record.value.as_deref() else {
            return Decoded { message, fields: Vec::new(), problem: None };
        };
        let decoded = match message.as_deref() {
            Some(name) => self.decode_named(name, value, key, spool),
            None => self
                .decode_framed(value, registry, spool)
                .or_else(|| self.decode_unnamed(value, key, spool).map(Ok)),
        };
        match decoded.unwrap_or_else(|| fields_of(value).map(|fields| (message.clone(), fields))) {
            Ok((message, fields)) => Decoded { message, fields, problem: None },
            Err(problem) => Decoded { message, fields: undecoded(value), problem: Some(problem) },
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
            spool.add_request(shape_of(request), key_field(request));
            if *format == FORMAT_JSON {
                self.json_message.get_or_insert_with(|| request.full_name().to_owned());
            } else if *format == FORMAT_PROTOBUF || subscribing.len() == 1 {
                self.protobuf.push((request.clone(), false));
            }
        }
    }

    /// Returns the version of a message that has the most fields, and its key field.
    fn find(&mut self, name: &str, spool: &mut Spool) -> Option<(MessageDescriptor, Option<String>)> {
        if let Some(message) = self.named.get(name) {
            return Some(message.clone());
        }
        let versions = self.pools.iter().filter_map(|pool| pool.get_message_by_name(name));
        let message = versions.max_by_key(|message| message.fields().len())?;
        spool.add_columns(shape_of(&message));
        let key_field = key_field(&message);
        Some(self.named.entry(name.to_owned()).or_insert((message, key_field)).clone())
    }

    /// Returns `None` if the message is unknown.
    fn decode_named(
        &mut self,
        name: &str,
        value: &[u8],
        key: &Datum,
        spool: &mut Spool,
    ) -> Option<Result<Fields, String>> {
        let Some((descriptor, key_field)) = self.find(name, spool) else {
            self.doubt(name);
            return None;
        };
        let Ok(message) = DynamicMessage::decode(descriptor, value) else {
            return Some(Err(format!("its value is no {name}")));
        };
        if unknown_fields(&message) > 0 {
            self.doubt(name);
        }
        Some(Ok(fields_of_message(&message, key_field, key)))
    }

    /// Returns `None` if the value has no framing.
    fn decode_framed(
        &mut self,
        value: &[u8],
        registry: &Registry,
        spool: &mut Spool,
    ) -> Option<Result<Fields, String>> {
        let content = match registry.decode(value)? {
            Ok(content) => content,
            Err(error @ DecodeError::NoRegistry(_)) => {
                return Some(Err(format!("{error}; add --schema-registry")));
            }
            Err(error) => return Some(Err(error.to_string())),
        };
        let name = content.name();
        let fields = match content {
            Content::Json(json) => fields_of(json),
            Content::Protobuf(message) => {
                let descriptor = message.descriptor();
                if self.framed.insert((descriptor.full_name().to_owned(), descriptor.fields().len())) {
                    spool.add_columns(shape_of(&descriptor));
                }
                Ok(entries_of(&message))
            }
            Content::Avro(_, value) => Ok(into_fields(Datum::of_avro(value))),
        };
        Some(fields.map(|fields| (name, fields)))
    }

    /// Decodes protobuf without the header. Returns `None` if the value is no known message.
    fn decode_unnamed(&mut self, value: &[u8], key: &Datum, spool: &mut Spool) -> Option<Fields> {
        if self.protobuf.is_empty() || matches!(json_in(value), Some(Datum::Object(_))) {
            return None;
        }
        // Subscribers may declare only the fields that they need, and some texts are valid protobuf.
        let decoded = self.protobuf.iter_mut().filter_map(|(descriptor, has_occurred)| {
            let message = DynamicMessage::decode(descriptor.clone(), value).ok()?;
            let is_plausible = value.is_empty() || message.fields().next().is_some();
            is_plausible.then_some((message, has_occurred))
        });
        let (message, has_occurred) = decoded.min_by_key(|(message, _)| unknown_fields(message))?;
        if !std::mem::replace(has_occurred, true) {
            spool.add_columns(shape_of(&message.descriptor()));
        }
        Some(fields_of_message(&message, key_field(&message.descriptor()), key))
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

fn key_field(message: &MessageDescriptor) -> Option<String> {
    let option = message.parent_pool().get_extension_by_name(KEY_OPTION)?;
    let field = message.fields().find(|field| field.options().get_extension(&option).as_bool() == Some(true));
    field.map(|field| field.name().to_owned())
}

fn fields_of_message(message: &DynamicMessage, key_field: Option<String>, key: &Datum) -> Fields {
    let mut fields = entries_of(message);
    key_field.inspect(|name| fill_key(&mut fields, name, Some(key)));
    (Some(message.descriptor().full_name().to_owned()), fields)
}

/// A producer that cuts a text by bytes leaves half a character, so an object need not be UTF-8.
fn json_in(value: &[u8]) -> Option<Datum> {
    let value = value.strip_prefix(BYTE_ORDER_MARK).unwrap_or(value);
    match value.trim_ascii_start().starts_with(b"{") {
        true => Datum::of_json(&String::from_utf8_lossy(value)),
        false => Datum::of_json(str::from_utf8(value).ok()?),
    }
}

/// Returns the fields of a value without a known message. Fails for a broken object.
fn fields_of(value: &[u8]) -> Result<Entries, String> {
    match json_in(value) {
        Some(datum) => Ok(into_fields(datum)),
        None if value.trim_ascii_start().starts_with(b"{") => Err("its value is not valid JSON".to_owned()),
        None => Ok(undecoded(value)),
    }
}

fn into_fields(value: Datum) -> Entries {
    if let Datum::Object(entries) = value { entries } else { vec![(VALUE_FIELD.to_owned(), value)] }
}

fn undecoded(value: &[u8]) -> Entries {
    match str::from_utf8(value) {
        Ok(text) => vec![(VALUE_FIELD.to_owned(), Datum::Text(text.to_owned()))],
        Err(_) => vec![(BYTES_FIELD.to_owned(), Datum::of_bytes(value))],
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
        let mut spool = Spool::new(&std::env::temp_dir(), &[], &Default::default()).unwrap();
        let missing = Decoder::new(&types, topic, Some("t.Missing"), &mut spool);
        assert!(missing.is_err_and(|error| error.to_string().contains("access rule")));
        (Decoder::new(&types, topic, None, &mut spool).unwrap(), spool)
    }

    fn decoded((decoder, spool): &mut (Decoder, Spool), header: Option<&str>, value: &[u8]) -> String {
        let header = header.map(|name| RecordHeader {
            name: MESSAGE_HEADER.to_owned(),
            value: Some(name.to_owned().into()),
        });
        let (value, headers) = (Some(Bytes::copy_from_slice(value)), Vec::from_iter(header));
        let record = Record { value, headers, ..Record::default() };
        let Decoded { message, fields, problem } =
            decoder.decode(&record, &Datum::Text("ann".into()), &Registry::default(), spool);
        let mark = if problem.is_some() { "misfit " } else { "" };
        format!("{mark}{} {}", message.as_deref().unwrap_or("-"), Datum::Object(fields).to_json())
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
            topic.1.structure(Default::default()).to_json(),
            r#"{"total_cents":"BIGINT","status":"VARCHAR","paid":"MAP(VARCHAR, STRUCT(\"total_cents\" BIGINT, \"status\" VARCHAR))","at":"TIMESTAMP","next":"VARCHAR","raw":["VARCHAR"]}"#
        );
        assert!(topic.0.take_doubts().is_empty());
    }

    #[test]
    fn a_subscriber_tells_the_message_of_protobuf_but_not_of_json() {
        let topic = &mut decoder("binary");
        assert_eq!(decoded(topic, None, b"\x08\x05"), r#"t.Paid {"total_cents":5,"status":"OPEN"}"#);
        assert_eq!(decoded(topic, None, b"hi"), r#"- {"_value":"hi"}"#);
        for name in ["binary", "json", "other"] {
            assert_eq!(
                decoded(&mut decoder(name), None, br#"{"totalCents":null}"#),
                r#"- {"totalCents":null}"#
            );
        }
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
    fn a_broken_value_is_kept_and_has_a_problem() {
        let topic = &mut decoder("other");
        assert_eq!(decoded(topic, Some("t.Paid"), b"n/a"), r#"misfit t.Paid {"_value":"n/a"}"#);
        assert_eq!(decoded(topic, None, b"{1"), r#"misfit - {"_value":"{1"}"#);
        assert_eq!(decoded(topic, None, b"\0\0\0\0\x01\xff"), r#"misfit - {"_value_base64":"AAAAAAH/"}"#);
        assert_eq!(decoded(topic, None, b"\0\0\0\0\x01{\"a\":1}"), r#"- {"a":1}"#);
        assert_eq!(decoded(topic, None, b"\xef\xbb\xbf{\"a\":\"\xf0\x9f\"}"), "- {\"a\":\"\u{fffd}\"}");
    }

    #[test]
    fn an_empty_key_field_has_the_records_key_with_or_without_a_subscriber() {
        for name in ["sales", "other"] {
            assert_eq!(decoded(&mut decoder(name), Some("t.Sale"), b""), r#"t.Sale {"customer":"ann"}"#);
        }
    }
}
