//! The metrics of an extension for Prometheus.

use crate::{groups::RefusedCommits, kafka::KafkaMetrics, memory::PoolName, streams::StreamMetrics};
use afdg_router::Router;
use afdg_runtime::{Measure, World, durations, put_gauge, put_gauges, put_security};
use afdg_types::{CallError, Reason};
use parking_lot::RwLock;
use prometheus_client::{
    metrics::{counter::Counter, family::Family, histogram::Histogram},
    registry::Registry,
};
use std::{collections::HashMap, sync::Arc, time::Duration};

type Labels = Vec<(&'static str, String)>;

/// A pool of memory, as the metrics show it.
pub(crate) struct MeasuredPool {
    pub(crate) name: PoolName,
    pub(crate) bytes_max: usize,
    pub(crate) used_bytes: Box<dyn Fn() -> usize + Send + Sync>,
}

/// Counts messages to agents and refused requests. Cheap to clone: all clones share the counts.
#[derive(Clone)]
pub(crate) struct Metrics {
    durations: Family<Labels, Histogram, fn() -> Histogram>,
    /// The same histograms by agent type, so that a call needs no new labels.
    by_type: Arc<RwLock<HashMap<String, Histogram>>>,
    errors: Family<Labels, Counter>,
    refusals: Family<Labels, Counter>,
    pub(crate) kafka: KafkaMetrics,
    pub(crate) refused_commits: RefusedCommits,
    pub(crate) streams: StreamMetrics,
}

impl Metrics {
    pub(crate) fn new() -> Self {
        let refusals = Family::<Labels, Counter>::default();
        // Prometheus misses the first increase of a counter that it has not seen at 0.
        for reason in [Reason::NotAuthenticated, Reason::AccessDenied, Reason::Overloaded] {
            refusals.get_or_create(&vec![("reason", reason.as_str().to_owned())]).inc_by(0);
        }
        Self {
            durations: Family::new_with_constructor(durations),
            by_type: Arc::default(),
            errors: Family::default(),
            refusals,
            kafka: KafkaMetrics::new(),
            refused_commits: RefusedCommits::new(),
            streams: StreamMetrics::default(),
        }
    }

    /// Counts a message to an agent of a known type.
    pub(crate) fn called(&self, agent_type: &str, took: Duration, error: Option<&CallError>) {
        let known = self.by_type.read().get(agent_type).cloned();
        let histogram = known.unwrap_or_else(|| {
            let new = self.durations.get_or_create_owned(&vec![("type", agent_type.to_owned())]);
            let mut by_type = self.by_type.write();
            by_type.insert(agent_type.to_owned(), new.clone());
            new
        });
        histogram.observe(took.as_secs_f64());
        if let Some(error) = error {
            let labels = vec![("type", agent_type.to_owned()), ("reason", error.label().to_owned())];
            self.errors.get_or_create(&labels).inc();
        }
    }

    /// Counts a request that was refused because of the caller's identity, its token or its quota.
    pub(crate) fn refused(&self, reason: Reason) {
        self.refusals.get_or_create(&vec![("reason", reason.as_str().to_owned())]).inc();
    }

    pub(crate) fn measure(
        self,
        router: Router,
        world: World,
        pools: Vec<MeasuredPool>,
        connections: impl Fn() -> usize + Send + Sync + 'static,
    ) -> Measure {
        Arc::new(move || {
            let mut registry = Registry::default();
            put_security(&mut registry, &world);
            self.kafka.register(&mut registry);
            self.refused_commits.register(&mut registry);
            self.streams.register(&mut registry);
            let help = "Time from the receipt of a message to an agent until its response";
            registry.register("afdg_extension_message_seconds", help, self.durations.clone());
            let help = "Messages to agents that ended with an error. The reason AGENT stands for all errors of handlers";
            registry.register("afdg_extension_errors", help, self.errors.clone());
            let help = "Requests that were refused because of the caller's identity, token or quota";
            registry.register("afdg_extension_refusals", help, self.refusals.clone());
            let help = "Messages to agents without a response yet";
            put_gauge(
                &mut registry,
                "afdg_extension_in_flight_messages",
                help,
                router.messages_in_flight() as u64,
            );
            put_gauge(
                &mut registry,
                "afdg_extension_connections",
                "Connections of clients",
                connections() as u64,
            );
            let used = pools.iter().map(|pool| (pool.name.as_str(), (pool.used_bytes)() as u64));
            let help = "Memory that requests and unread responses have reserved in a pool";
            put_gauges(&mut registry, "afdg_extension_pool_bytes", help, "pool", used);
            let limits = pools.iter().map(|pool| (pool.name.as_str(), pool.bytes_max as u64));
            let help = "Size of a pool of memory";
            put_gauges(&mut registry, "afdg_extension_pool_limit_bytes", help, "pool", limits);
            Box::pin(std::future::ready(registry))
        })
    }
}
