//! Decodes protobuf with a `.proto` file of a registry.

use crate::Content;
use data_encoding::BASE64;
use prost::encoding::decode_varint;
use prost_reflect::{DynamicMessage, FileDescriptor, MessageDescriptor};
use protox::file::{ChainFileResolver, File, FileResolver, GoogleFileResolver};
use std::collections::BTreeMap;

/// The name under which the schema itself is compiled.
const ROOT: &str = "schema.proto";
/// Common files that Confluent's registry has built in, so that serializers don't register them as references.
const KNOWN: [(&str, &str); 7] = [
    ("google/type/date.proto", "package google.type; message Date { int32 year = 1; int32 month = 2; int32 day = 3; }"),
    ("google/type/decimal.proto", "package google.type; message Decimal { string value = 1; }"),
    ("google/type/latlng.proto", "package google.type; message LatLng { double latitude = 1; double longitude = 2; }"),
    (
        "google/type/money.proto",
        "package google.type; message Money { string currency_code = 1; int64 units = 2; int32 nanos = 3; }",
    ),
    (
        "google/type/timeofday.proto",
        "package google.type;
         message TimeOfDay { int32 hours = 1; int32 minutes = 2; int32 seconds = 3; int32 nanos = 4; }",
    ),
    (
        "confluent/type/decimal.proto",
        "package confluent.type; message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }",
    ),
    (
        "confluent/meta.proto",
        "package confluent; import 'google/protobuf/descriptor.proto';
         message Rule { string name = 1; string doc = 2; string expr = 3; string sql = 4; }
         message Meta { string doc = 1; map<string, string> params = 2; repeated string tags = 3; repeated Rule rules = 4; }
         extend google.protobuf.FileOptions { Meta file_meta = 1088; }
         extend google.protobuf.MessageOptions { Meta message_meta = 1088; }
         extend google.protobuf.FieldOptions { Meta field_meta = 1088; }
         extend google.protobuf.EnumOptions { Meta enum_meta = 1088; }
         extend google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }",
    ),
];

pub(crate) struct ProtobufSchema(FileDescriptor);

impl ProtobufSchema {
    /// `references` has the imported files by name.
    pub(crate) fn parse(
        text: String,
        references: impl Iterator<Item = (String, String)>,
    ) -> Result<Self, String> {
        let mut resolver = ChainFileResolver::new();
        resolver.add(GoogleFileResolver::new());
        let known = KNOWN.map(|(name, text)| (name.to_owned(), format!("syntax = 'proto3'; {text}")));
        resolver.add(Sources(known.into_iter().chain(references).chain([(ROOT.to_owned(), text)]).collect()));
        let mut compiler = protox::Compiler::with_file_resolver(resolver);
        compiler.open_file(ROOT).map_err(|error| error.to_string())?;
        compiler.descriptor_pool().get_file_by_name(ROOT).map(Self).ok_or_else(|| "it has no file".to_owned())
    }

    pub(crate) fn decode(&self, mut payload: &[u8]) -> Result<Content<'static>, String> {
        let message = self.take_message(&mut payload).ok_or("the record selects no message of the schema")?;
        DynamicMessage::decode(message, payload).map(Content::Protobuf).map_err(|error| error.to_string())
    }

    /// Removes the path of the message within its file: a count and the indexes, as zigzag varints. No index means the first.
    fn take_message(&self, payload: &mut &[u8]) -> Option<MessageDescriptor> {
        let mut take = || {
            decode_varint(payload).ok().filter(|number| number & 1 == 0).map(|number| (number / 2) as usize)
        };
        let count = take()?;
        let mut message = self.0.messages().nth(if count == 0 { 0 } else { take()? })?;
        for _ in 1..count {
            let child = message.child_messages().nth(take()?)?;
            message = child;
        }
        Some(message)
    }
}

/// Each file is either its source, or its encoded descriptor in Base64, as Python's serializer registers it.
struct Sources(BTreeMap<String, String>);

impl FileResolver for Sources {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        let text = self.0.get(name).ok_or_else(|| protox::Error::file_not_found(name))?;
        let Ok(mut encoded) = BASE64.decode(text.as_bytes()) else { return File::from_source(name, text) };
        // The descriptor has the name of its author's file. The last occurrence of a field counts.
        prost::encoding::string::encode(1, &name.to_owned(), &mut encoded);
        File::decode_file_descriptor_proto(encoded.as_slice()).map_err(protox::Error::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_that_a_registry_has_built_in_need_no_reference() {
        let imports = KNOWN.map(|(name, _)| format!("import '{name}';")).concat();
        let file = format!(
            "syntax = 'proto3'; {imports} message Row {{
               google.type.Date day = 1 [(confluent.field_meta) = {{ params: [{{ key: 'a', value: 'b' }}] }}]; }}"
        );
        let content =
            ProtobufSchema::parse(file, std::iter::empty()).unwrap().decode(b"\0\x0a\x02\x10\x07").unwrap();
        assert_eq!(content.to_json().unwrap(), &br#"{"day":{"year":0,"month":7,"day":0}}"#[..]);
    }

    #[test]
    fn the_indexes_select_a_message_that_may_use_imports() {
        let money =
            ("a/money.proto".to_owned(), "syntax = 'proto3'; message Money { int64 cents = 1; }".to_owned());
        let file = "syntax = 'proto3'; package shop; import 'a/money.proto'; import 'google/protobuf/timestamp.proto';
            message First { string sale_id = 1; }
            message Outer { message Other {} message Inner { Money price = 1; google.protobuf.Timestamp at = 2; } }";
        let schema = ProtobufSchema::parse(file.to_owned(), [money].into_iter()).unwrap();
        let shown = |payload: &[u8]| {
            let content = schema.decode(payload).ok()?;
            Some(format!("{} {}", content.name()?, String::from_utf8_lossy(&content.to_json().ok()?)))
        };
        assert_eq!(shown(b"\x00").unwrap(), r#"shop.First {"sale_id":""}"#);
        assert_eq!(
            shown(b"\x04\x02\x02\x0a\x02\x08\x07").unwrap(),
            r#"shop.Outer.Inner {"price":{"cents":7}}"#
        );
        assert_eq!([&b""[..], b"\x02\x04", b"\x01", b"\xfe\xff\xff\x7f\x00"].map(shown), [const { None }; 4]);
        let missing = ProtobufSchema::parse(file.to_owned(), std::iter::empty());
        assert!(missing.is_err_and(|error| error.contains("a/money.proto")));
    }
}
