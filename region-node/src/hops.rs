//! Metrics of the hops that messages take within a node.

use afdg_runtime::durations;
use afdg_types::CallError;
use prometheus_client::{
    metrics::{counter::Counter, family::Family, histogram::Histogram},
    registry::Registry,
};
use std::time::Duration;

/// Durations and errors over all regions of a node.
#[derive(Debug)]
pub struct Hops {
    messages: Histogram,
    errors: Family<[(&'static str, &'static str); 1], Counter>,
    turns: Histogram,
    commits: Histogram,
}

impl Default for Hops {
    fn default() -> Self {
        Self { messages: durations(), errors: Family::default(), turns: durations(), commits: durations() }
    }
}

impl Hops {
    pub fn record_message(&self, took: Duration, error: Option<&CallError>) {
        self.messages.observe(took.as_secs_f64());
        if let Some(error) = error {
            self.errors.get_or_create(&[("reason", error.label())]).inc();
        }
    }

    pub fn record_turn(&self, took: Duration) {
        self.turns.observe(took.as_secs_f64());
    }

    pub fn record_commit(&self, took: Duration) {
        self.commits.observe(took.as_secs_f64());
    }

    pub fn put(&self, registry: &mut Registry) {
        let help = "Time from the arrival of a call or a send until the reply";
        registry.register("afdg_node_message_seconds", help, self.messages.clone());
        let help = "Calls and sends that got an error, including attempts that the router repeats";
        registry.register("afdg_node_errors", help, self.errors.clone());
        let help = "Time of a turn that may change its agent, including its calls to other agents";
        registry.register("afdg_node_turn_seconds", help, self.turns.clone());
        let help = "Time from the proposal of an entry until it is committed and applied";
        registry.register("afdg_node_commit_seconds", help, self.commits.clone());
    }
}
