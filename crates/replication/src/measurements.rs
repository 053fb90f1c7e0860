//! Histograms over all replicas of one server.

use afdg_runtime::durations;
use prometheus_client::{metrics::histogram::Histogram, registry::Registry};
use std::time::Duration;

/// How long replicas take for their work. Cheap to clone: all clones share the counts.
#[derive(Clone, Debug)]
pub struct Measurements {
    apply: Histogram,
    log_write: Histogram,
}

impl Default for Measurements {
    fn default() -> Self {
        Self { apply: durations(), log_write: durations() }
    }
}

impl Measurements {
    pub(crate) fn applied(&self, took: Duration) {
        self.apply.observe(took.as_secs_f64());
    }

    pub(crate) fn wrote_log(&self, took: Duration) {
        self.log_write.observe(took.as_secs_f64());
    }

    pub(crate) fn put(&self, registry: &mut Registry) {
        let help = "Time to apply one replicated entry, on replicas that lead or follow";
        registry.register("afdg_apply_seconds", help, self.apply.clone());
        let help = "Time of one write to the write-ahead log, including its fsync";
        registry.register("afdg_log_write_seconds", help, self.log_write.clone());
    }
}
