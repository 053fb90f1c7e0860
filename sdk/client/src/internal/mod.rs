//! The client's connections, retries, pages, readers and producers, for AFDG's own tools, which also use other services
//! and streams.

mod batches;
mod codec;
mod endpoints;
mod failure;
mod pages;
mod pem;
mod raw_producer;
mod raw_reader;
mod raw_stream;
mod retries;
mod token;
mod transport;

pub use batches::Batches;
pub use codec::BytesCodec;
pub use endpoints::Endpoints;
pub(crate) use failure::is_transient;
pub use failure::{Failure, error_with_causes};
pub use pages::{Page, PageRequest, Pages};
pub use pem::{read_certificates, read_key};
pub use raw_producer::RawProducer;
pub use raw_reader::RawReader;
pub use raw_stream::{RawStream, StreamEvent};
pub use retries::Retries;
pub use token::{Identified, ShowToken};
pub use transport::{CONNECT_TIMEOUT, InvalidSetting, is_local, transport};
