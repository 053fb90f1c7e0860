//! Converts between protobuf's binary format and its JSON format, in which 64-bit integers are strings.

use super::error;
use crate::{
    request_json,
    response_json::{self, Names},
};
use afdg_plain_json::{Dialect, Form};
use afdg_types::Reason;
use bytes::Bytes;
use prost_reflect::MessageDescriptor;
use tonic::Status;

/// Converts JSON to the binary format.
pub(super) fn encode(descriptor: MessageDescriptor, json: &[u8]) -> Result<Vec<u8>, Status> {
    let json = str::from_utf8(json).map_err(malformed)?;
    request_json::encode(&Form::of(descriptor), Dialect::Generated, json).map_err(malformed)
}

/// Converts the binary format to JSON, with the field names of the `.proto` and with default values.
pub(super) fn decode(descriptor: MessageDescriptor, encoded: Bytes) -> Result<Vec<u8>, Status> {
    response_json::decode(descriptor, encoded, Names::Declared).map_err(malformed)
}

pub(super) fn malformed(cause: impl std::fmt::Display) -> Status {
    error(Reason::RequestMalformed, format!("the message can't be converted: {cause}"))
}
