//! Describes, encodes and decodes the messages of an agent type, so that the page needs no protobuf library.
//!
//! These operations use only the descriptors that `ListTypes` returns to the same client.

use super::{
    internal,
    json::{self, malformed},
};
use afdg_catalog_client::TypeInfo;
use data_encoding::BASE64;
use prost_reflect::{DescriptorPool, FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tonic::Status;

/// Takes and returns JSON.
type Operation = fn(&TypeInfo, &[u8]) -> Result<Vec<u8>, Status>;

#[derive(Deserialize)]
struct Conversion {
    /// Full name of the message type.
    message: String,
    /// JSON to encode, or base64 to decode.
    content: String,
}

pub(super) fn find_operation(name: &str) -> Option<Operation> {
    match name {
        "describe" => Some(describe),
        "encode" => Some(encode),
        "decode" => Some(decode),
        _ => None,
    }
}

/// Returns the fields of all messages and the values of all enums, by full name, and the methods that stream.
fn describe(info: &TypeInfo, _: &[u8]) -> Result<Vec<u8>, Status> {
    let pool = pool_of(info)?;
    let messages: Map<_, _> = pool
        .all_messages()
        .map(|message| (message.full_name().to_owned(), message.fields().map(describe_field).collect()))
        .collect();
    let enums: Map<_, _> = pool
        .all_enums()
        .map(|one| (one.full_name().to_owned(), one.values().map(|value| value.name().to_owned()).collect()))
        .collect();
    let mut streaming = Vec::new();
    if let Some(service) = pool.get_service_by_name(&info.name) {
        let methods = service.methods().filter(MethodDescriptor::is_server_streaming);
        streaming.extend(methods.map(|method| method.name().to_owned()));
    }
    let description = json!({ "messages": messages, "enums": enums, "streaming_methods": streaming });
    Ok(description.to_string().into_bytes())
}

fn describe_field(field: FieldDescriptor) -> Value {
    let proto = field.field_descriptor_proto();
    let type_name = match field.kind() {
        Kind::Message(message) => message.full_name().to_owned(),
        Kind::Enum(one) => one.full_name().to_owned(),
        _ => proto.r#type().as_str_name().trim_start_matches("TYPE_").to_lowercase(),
    };
    let oneof = field.containing_oneof().filter(|_| !proto.proto3_optional());
    json!({
        "name": field.name(),
        "number": field.number(),
        "type": type_name,
        "is_list": field.is_list(),
        "is_map": field.is_map(),
        "is_optional": field.supports_presence(),
        "oneof": oneof.map(|oneof| oneof.name().to_owned()),
    })
}

fn encode(info: &TypeInfo, request: &[u8]) -> Result<Vec<u8>, Status> {
    let (descriptor, content) = parse(info, request)?;
    let encoded = json::encode(descriptor, content.as_bytes())?;
    Ok(json!(BASE64.encode(&encoded)).to_string().into_bytes())
}

fn decode(info: &TypeInfo, request: &[u8]) -> Result<Vec<u8>, Status> {
    let (descriptor, content) = parse(info, request)?;
    json::decode(descriptor, BASE64.decode(content.as_bytes()).map_err(malformed)?.into())
}

fn parse(info: &TypeInfo, request: &[u8]) -> Result<(MessageDescriptor, String), Status> {
    let Conversion { message, content } = serde_json::from_slice(request).map_err(malformed)?;
    let unknown = || malformed(format!("{} has no message '{message}'", info.name));
    Ok((pool_of(info)?.get_message_by_name(&message).ok_or_else(unknown)?, content))
}

fn pool_of(info: &TypeInfo) -> Result<DescriptorPool, Status> {
    DescriptorPool::decode(info.descriptors.clone()).map_err(internal)
}
