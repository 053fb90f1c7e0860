//! The metrics of the Kafka port.

use afdg_kafka_wire::{Api, ErrorCode};
use afdg_runtime::durations;
use prometheus_client::{
    metrics::{counter::Counter, family::Family, histogram::Histogram},
    registry::Registry,
};
use std::time::Duration;

type Labels<const N: usize> = [(&'static str, &'static str); N];

/// Cheap to clone: all clones share the counts.
#[derive(Clone)]
pub(crate) struct KafkaMetrics {
    durations: Family<Labels<1>, Histogram, fn() -> Histogram>,
    errors: Family<Labels<2>, Counter>,
    bytes: Family<Labels<1>, Counter>,
    closed: Family<Labels<1>, Counter>,
}

impl KafkaMetrics {
    pub(crate) fn new() -> Self {
        let (errors, bytes, closed) = Default::default();
        Self { durations: Family::new_with_constructor(durations), errors, bytes, closed }
    }

    pub(crate) fn register(&self, registry: &mut Registry) {
        let help = "Time from the receipt of a Kafka request until its response, including waits";
        registry.register("afdg_kafka_request_seconds", help, self.durations.clone());
        let help = "Partitions that a Kafka request could not write or read";
        registry.register("afdg_kafka_errors", help, self.errors.clone());
        let help = "Size of the batches that Kafka clients have produced or fetched";
        registry.register("afdg_kafka_batch_bytes", help, self.bytes.clone());
        let help = "Connections of Kafka clients that the extension has closed because of a problem";
        registry.register("afdg_kafka_closed_connections", help, self.closed.clone());
    }

    pub(super) fn count_request(&self, api: Api, took: Duration) {
        self.durations.get_or_create(&[("request", api.name())]).observe(took.as_secs_f64());
    }

    pub(super) fn count_error(&self, api: Api, code: ErrorCode) {
        self.errors.get_or_create(&[("request", api.name()), ("error", code.name())]).inc();
    }

    pub(super) fn count_bytes(&self, api: Api, bytes: usize) {
        self.bytes.get_or_create(&[("request", api.name())]).inc_by(bytes as u64);
    }

    pub(super) fn count_closed(&self, reason: &'static str) {
        self.closed.get_or_create(&[("reason", reason)]).inc();
    }
}
