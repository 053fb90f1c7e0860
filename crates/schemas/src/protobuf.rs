//! Decodes protobuf with a `.proto` file of a registry.

use crate::Content;
use data_encoding::BASE64;
use prost::encoding::decode_varint;
use prost_reflect::{DynamicMessage, FileDescriptor, MessageDescriptor};
use protox::file::{ChainFileResolver, File, FileResolver, GoogleFileResolver};
use std::collections::BTreeMap;

/// The name under which the schema itself is compiled.
const ROOT: &str = "schema.proto";

pub(crate) struct ProtobufSchema(FileDescriptor);

impl ProtobufSchema {
    /// `references` has the imported files by name.
    pub(crate) fn parse(
        text: String,
        references: impl Iterator<Item = (String, String)>,
    ) -> Result<Self, String> {
        let mut resolver = ChainFileResolver::new();
        resolver.add(GoogleFileResolver::new());
        resolver.add(Sources(references.chain([(ROOT.to_owned(), text)]).collect()));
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
