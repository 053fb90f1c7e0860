//! Finds the server-streaming methods of agent types, and their `(afdg.cursor)` fields, in the types' descriptors.

use afdg_catalog_client::TypeInfo;
use afdg_proto::wire::{self, Value};
use afdg_types::GridError;
use bytes::Bytes;
use prost::Message;
use std::{cell::RefCell, collections::BTreeMap};

/// `FieldDescriptorProto.Type.TYPE_STRING`.
const STRING: i32 = 9;

/// The streaming methods of a type, by name.
type Methods = BTreeMap<String, CursorFields>;

thread_local! {
    /// The last descriptors of each agent type, and their methods. Per thread, so that a read-only call needs no lock.
    static KNOWN: RefCell<BTreeMap<String, (Bytes, Methods)>> = const { RefCell::new(BTreeMap::new()) };
}

/// The numbers of the cursor fields in a streaming method's messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CursorFields {
    pub(super) request: Option<u32>,
    pub(super) response: Option<u32>,
}

/// Returns `None` unless the method streams.
pub(crate) fn cursor_fields(info: &TypeInfo, method: &str) -> Option<CursorFields> {
    if !info.methods.get(method)?.read_only {
        return None;
    }
    KNOWN.with_borrow_mut(|known| {
        // The entry keeps its descriptors in memory, so no others can have their address.
        if let Some((descriptors, methods)) = known.get(&info.name)
            && std::ptr::eq::<[u8]>(&**descriptors, &*info.descriptors)
        {
            return methods.get(method).copied();
        }
        let methods = streaming_methods(&info.name, &info.descriptors);
        let fields = methods.get(method).copied();
        known.insert(info.name.clone(), (info.descriptors.clone(), methods));
        fields
    })
}

impl CursorFields {
    /// Returns a copy of the request without its cursor field, and the field's text unless it is empty.
    pub(super) fn split_request(self, request: &[u8]) -> Result<(Bytes, Option<String>), GridError> {
        let (mut rest, mut cursor) = (Vec::with_capacity(request.len()), String::new());
        for field in wire::fields(request) {
            let field = field.map_err(|error| GridError::malformed("request", error))?;
            match field.value {
                _ if Some(field.number) != self.request => rest.extend_from_slice(field.encoded),
                Value::Bytes(text) => cursor = String::from_utf8_lossy(text).into_owned(),
                Value::Other => {
                    let text = format!("field {}, the cursor, is not a string", field.number);
                    return Err(GridError::malformed("cursor", text));
                }
            }
        }
        // The request is kept for as long as the stream is open.
        Ok((rest.into_boxed_slice().into(), Some(cursor).filter(|cursor| !cursor.is_empty())))
    }
}

fn streaming_methods(agent_type: &str, descriptors: &[u8]) -> Methods {
    // The catalog has validated the descriptors.
    let files = FileSet::decode(descriptors).unwrap_or_default().files;
    let (package, name) = agent_type.rsplit_once('.').unwrap_or(("", agent_type));
    let services = files.iter().filter(|file| file.package == package).flat_map(|file| &file.services);
    let methods = services.filter(|service| service.name == name).flat_map(|service| &service.methods);
    let fields = |method: &Method| CursorFields {
        request: cursor_field(&files, &method.request),
        response: cursor_field(&files, &method.response),
    };
    methods.filter(|method| method.is_streaming).map(|method| (method.name.clone(), fields(method))).collect()
}

/// `name` is the full name of a message type, with a leading dot.
fn cursor_field(files: &[File], name: &str) -> Option<u32> {
    let name = name.trim_start_matches('.');
    let message = files.iter().find_map(|file| {
        let in_package = name.strip_prefix(file.package.as_str())?;
        find(&file.messages, if file.package.is_empty() { in_package } else { in_package.strip_prefix('.')? })
    })?;
    let is_cursor = |field: &&Field| {
        field.kind == STRING && field.options.as_ref().is_some_and(|options| options.is_cursor)
    };
    message.fields.iter().find(is_cursor).map(|field| field.number)
}

fn find<'a>(messages: &'a [MessageType], path: &str) -> Option<&'a MessageType> {
    let named = |name: &str| messages.iter().find(|message| message.name == name);
    match path.split_once('.') {
        None => named(path),
        Some((outer, rest)) => find(&named(outer)?.nested, rest),
    }
}

// The needed parts of `google/protobuf/descriptor.proto`. The types of `prost_types` would drop the option.

#[derive(Message)]
struct FileSet {
    #[prost(message, repeated, tag = "1")]
    files: Vec<File>,
}

#[derive(Message)]
struct File {
    #[prost(string, tag = "2")]
    package: String,
    #[prost(message, repeated, tag = "4")]
    messages: Vec<MessageType>,
    #[prost(message, repeated, tag = "6")]
    services: Vec<Service>,
}

#[derive(Message)]
struct MessageType {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, repeated, tag = "2")]
    fields: Vec<Field>,
    #[prost(message, repeated, tag = "3")]
    nested: Vec<MessageType>,
}

#[derive(Message)]
struct Field {
    #[prost(uint32, tag = "3")]
    number: u32,
    #[prost(int32, tag = "5")]
    kind: i32,
    #[prost(message, optional, tag = "8")]
    options: Option<FieldOptions>,
}

#[derive(Message)]
struct FieldOptions {
    /// `(afdg.cursor)`.
    #[prost(bool, tag = "50906")]
    is_cursor: bool,
}

#[derive(Message)]
struct Service {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, repeated, tag = "2")]
    methods: Vec<Method>,
}

#[derive(Message)]
struct Method {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    request: String,
    #[prost(string, tag = "3")]
    response: String,
    #[prost(bool, tag = "6")]
    is_streaming: bool,
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_catalog_client::MethodInfo;

    /// Returns a type whose method `Watch` has a nested request type with the cursor in field 2.
    fn hall(package: &str, is_streaming: bool) -> TypeInfo {
        let full = |name: &str| format!("{package}.{name}").trim_start_matches('.').to_owned();
        let field =
            |number, is_cursor| Field { number, kind: STRING, options: Some(FieldOptions { is_cursor }) };
        let fields = vec![field(1, false), field(2, true)];
        let request = MessageType { name: "Request".to_owned(), fields, nested: Vec::new() };
        let seat = MessageType { name: "Seat".to_owned(), fields: Vec::new(), nested: vec![request] };
        let (request, response) = (format!(".{}", full("Seat.Request")), format!(".{}", full("Seat")));
        let methods = vec![Method { name: "Watch".to_owned(), request, response, is_streaming }];
        let services = vec![Service { name: "Hall".to_owned(), methods }];
        let files = vec![File { package: package.to_owned(), messages: vec![seat], services }];
        let method =
            MethodInfo { read_only: true, key_field: None, request: String::new(), response: String::new() };
        TypeInfo {
            name: full("Hall"),
            descriptors: FileSet { files }.encode_to_vec().into(),
            methods: [("Watch".to_owned(), method)].into(),
            limits: Default::default(),
        }
    }

    #[test]
    fn a_method_streams_if_the_newest_descriptors_say_so() {
        for package in ["", "tickets.v1"] {
            let (streaming, expected) =
                (hall(package, true), CursorFields { request: Some(2), response: None });
            assert_eq!(cursor_fields(&streaming, "Watch"), Some(expected));
            assert_eq!(cursor_fields(&streaming, "Watch"), Some(expected));
            assert_eq!(cursor_fields(&streaming, "Other"), None);
            assert_eq!(cursor_fields(&hall(package, false), "Watch"), None);
        }
    }

    #[test]
    fn the_cursor_is_removed_from_a_request() {
        let fields = CursorFields { request: Some(2), response: None };
        let rest = Bytes::from_static(b"\x0a\x01a\x18\x05");
        let split = fields.split_request(b"\x12\x011\x0a\x01a\x12\x0217\x18\x05");
        assert_eq!(split, Ok((rest.clone(), Some("17".to_owned()))));
        assert_eq!(fields.split_request(b"\x0a\x01a\x12\x00\x18\x05"), Ok((rest, None)));
        assert!(fields.split_request(b"\x10\x01").is_err());
        assert!(fields.split_request(b"\x0a\x05a").is_err());
    }
}
