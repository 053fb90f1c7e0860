//! The Kafka port: topics and consumer groups for unmodified Kafka clients. See `docs/topics/kafka.md`.
//!
//! The port has no state beyond its connections, so any extension serves any client. `connection` receives requests
//! and sends responses, `session` passes each request to its handler, and `afdg-kafka-wire` encodes the messages.

mod acls;
mod brokers;
mod by_name_or_id;
mod configs;
mod connection;
mod delete_records;
mod errors;
mod fetch;
mod fetch_order;
mod groups;
mod limits;
mod log_dirs;
mod lookup;
mod lost_batches;
mod memory;
mod metadata;
mod metrics;
mod offsets;
mod port;
mod probe;
mod produce;
mod properties;
mod sasl;
mod session;
mod socket;
mod topics;

pub(crate) use brokers::Brokers;
pub(crate) use connection::serve;
#[cfg(test)]
pub(crate) use limits::assert_largest_requests_fit;
pub(crate) use metrics::KafkaMetrics;
pub(crate) use port::KafkaPort;
