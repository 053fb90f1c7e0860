//! The gRPC port: the gateway, the services for applications, and the checks of their requests.

pub(crate) mod agent_calls;
pub(crate) mod agent_codec;
pub(crate) mod agent_streams;
pub(crate) mod complete;
pub(crate) mod descriptors;
pub(crate) mod encodings;
pub(crate) mod find;
pub(crate) mod gateway;
pub(crate) mod gathered_writes;
pub(crate) mod grid;
pub(crate) mod headers;
pub(crate) mod health;
pub(crate) mod intake;
pub(crate) mod key_field;
pub(crate) mod one_message;
pub(crate) mod outflow;
pub(crate) mod pipe;
pub(crate) mod reflection;
pub(crate) mod room;
mod status_text;
