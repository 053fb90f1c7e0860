//! The messages of the [Kafka protocol](https://kafka.apache.org/protocol) that AFDG serves. Pure.
//!
//! Decoding accepts untrusted bytes. It never allocates by a count or length in them, and a message has at most
//! [`ELEMENTS_MAX`] array elements. Record batches are opaque here, and are not copied.

mod api;
mod error_code;
mod field;
mod frame;
pub mod messages;
mod reader;
mod uuid;
mod writer;

pub use api::{Api, Message, Request, Response};
pub use error_code::ErrorCode;
pub use frame::{Decoded, Header};
pub use reader::{DecodeError, ELEMENTS_MAX};
pub use uuid::Uuid;
