//! The metrics of live streams.

use prometheus_client::{
    metrics::{counter::Counter, gauge::Gauge},
    registry::Registry,
};

/// Cheap to clone: all clones share the counts.
#[derive(Clone, Default)]
pub(crate) struct StreamMetrics {
    pub(super) open: Gauge,
    pub(super) messages: Counter,
    pub(super) runs: Counter,
}

impl StreamMetrics {
    pub(crate) fn register(&self, registry: &mut Registry) {
        let help = "Open streams of server-streaming methods";
        registry.register("afdg_extension_streams", help, self.open.clone());
        let help = "Messages that streams have passed to their clients";
        registry.register("afdg_extension_stream_messages", help, self.messages.clone());
        let help = "Runs of server-streaming methods, including retries. Equal streams share runs";
        registry.register("afdg_extension_stream_runs", help, self.runs.clone());
    }
}
