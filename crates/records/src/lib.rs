//! Record batches, the format in which topics are stored. Pure.
//!
//! The format is [version 2 of Kafka's record batches](https://kafka.apache.org/documentation/#recordbatch), byte for byte.
//! So a Kafka producer's batch is stored as it arrives, and a consumer gets it as it is stored.
//!
//! All functions accept untrusted bytes, and never allocate by a count or length in them.

mod batch;
mod builder;
mod compression;
mod error;
mod lz4_rules;
mod record;
mod varint;

pub use batch::{Batch, Batches, HEADER_BYTES, Producer};
pub use builder::BatchBuilder;
pub use compression::UNCOMPRESSED_BYTES_MAX;
pub use error::BatchError;
pub use record::{HEADERS_MAX, Header, Record, RecordKey, Records};
