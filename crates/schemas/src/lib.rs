//! Records with the framing of a schema registry: a zero, the id of a schema, and JSON, protobuf or Avro.
//!
//! [`Registry::fetch`] downloads a schema over Confluent's REST API, which Karapace and Apicurio serve too.
//! [`Registry::decode`] does no I/O, so that it can run wherever records are decoded. This crate registers nothing, and
//! does not validate JSON against its schema. See docs/internals/adr/0061-untidy-records.md.

mod address;
mod avro;
mod content;
mod kept;
mod protobuf;
mod registry;

pub use address::{Address, InvalidAddress};
pub use content::{Content, Value};
pub use registry::{DecodeError, Registry, Unavailable};
