//! The node's metrics for Prometheus, at `/metrics` on the health port.
//!
//! This file, `hops.rs`, `partitions/metrics.rs` and `subscriptions/metrics.rs` define the names of the node's own metrics.
//! Each name contains its unit. Agents' keys are never used as
//! labels, because the number of time series must not grow with the number of agents.

use crate::{
    executor::action_services::ActionServices,
    hops::Hops,
    purge::Purges,
    region::regions::Regions,
    store::storage::Storage,
    topics::{
        partitions,
        subscriptions::{self, ActiveReaders},
    },
};
use afdg_region_leader::Measures;
use afdg_replication::{Follower, ReplicaHost};
use afdg_router::Router;
use afdg_runtime::{Measure, World, put_gauge, put_gauges, put_security};
use afdg_types::RegionId;
use prometheus_client::{
    metrics::{counter::Counter, family::Family},
    registry::Registry,
};
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

/// Timeout for measuring a region. A region that does not respond in time is omitted.
const MEASURED_WITHIN: Duration = Duration::from_secs(2);

/// A follower that has been silent for longer counts as lost.
const SILENT_MAX: Duration = Duration::from_secs(10);

type Value = fn(&Measures) -> usize;

/// The gauges of each region that this node leads: name, help text and value.
const OF_REGIONS: [(&str, &str, Value); 13] = [
    ("afdg_region_dead_letters", "Dead letters, which wait for an operator", |region| region.dead_letters),
    (
        "afdg_region_stuck_turns",
        "Turns with calls or actions that can't be finished: see 'afdg stuck-turn list'",
        |region| region.turns_stuck,
    ),
    ("afdg_region_in_flight_messages", "Messages that are admitted and have no response yet", |region| {
        region.messages_in_flight
    }),
    ("afdg_region_in_flight_bytes", "Size of these messages' requests", |region| {
        region.message_bytes_in_flight
    }),
    ("afdg_region_running_turns", "Turns that run, without read-only ones", |region| region.turns_running),
    ("afdg_region_calling_turns", "Running turns that wait for calls to other agents", |region| {
        region.turns_calling
    }),
    ("afdg_region_inbox_messages", "Accepted sends whose turn is not committed", |region| {
        region.inbox_messages
    }),
    ("afdg_region_inbox_bytes", "Size of these sends' requests", |region| region.inbox_bytes),
    (
        "afdg_region_due_messages",
        "Accepted sends that are delayed or wait for their next attempt",
        |region| region.due_messages,
    ),
    (
        "afdg_region_outbox_messages",
        "Sends of turns that their receivers' regions have not accepted",
        |region| region.outbox_messages,
    ),
    ("afdg_region_outbox_bytes", "Size of these sends' requests", |region| region.outbox_bytes),
    ("afdg_region_held_agents", "Agents that transactions hold: see 'afdg agent blocked'", |region| {
        region.held_agents
    }),
    (
        "afdg_region_longest_hold_seconds",
        "Time for which the first of these agents has been held",
        |region| region.longest_hold.as_secs() as usize,
    ),
];

/// The counters of each region that this node leads: name, help text and value.
const COUNTERS: [(&str, &str, Value); 3] = [
    (
        "afdg_region_refused_messages",
        "Messages that were refused because of a limit, since this replica leads",
        |region| region.messages_refused,
    ),
    (
        "afdg_region_transaction_attempts",
        "Attempts of transactions that have called an agent, since this replica leads",
        |region| region.transaction_attempts as usize,
    ),
    (
        "afdg_region_transaction_conflicts",
        "Attempts of transactions that have ended with a conflict, since this replica leads",
        |region| region.transaction_conflicts as usize,
    ),
];

/// Adds the metrics of a node's host to a registry.
pub type HostMetrics = Arc<dyn Fn(&mut Registry) + Send + Sync>;

/// Returns the number of a host's worker processes, and their memory in bytes.
pub type HostWorkers = Arc<dyn Fn() -> (u32, u64) + Send + Sync>;

/// The parts of a node that its metrics describe.
#[derive(Clone)]
pub struct Measured {
    pub regions: Regions,
    /// Set once the node's data is open.
    pub replica_host: Arc<OnceLock<ReplicaHost>>,
    pub router: Arc<OnceLock<Router>>,
    pub actions: Arc<OnceLock<Arc<ActionServices>>>,
    pub storage: Storage,
    pub purges: Purges,
    pub hops: Arc<Hops>,
    pub readers: Arc<ActiveReaders>,
    pub world: World,
    pub of_host: HostMetrics,
}

impl Measured {
    /// Returns the parts of a node that has no regions yet.
    pub fn new(world: &World, storage: &Storage, purges: Purges, of_host: HostMetrics) -> Self {
        Self {
            regions: Regions::default(),
            replica_host: Arc::default(),
            router: Arc::default(),
            actions: Arc::default(),
            storage: storage.clone(),
            purges,
            hops: Arc::default(),
            readers: Arc::default(),
            world: world.clone(),
            of_host,
        }
    }

    pub fn measure(self) -> Measure {
        Arc::new(move || {
            let measured = self.clone();
            Box::pin(async move { measured.registry().await })
        })
    }

    async fn registry(&self) -> Registry {
        let mut registry = Registry::default();
        put_security(&mut registry, &self.world);
        self.storage.disk_space.put(&mut registry);
        self.hops.put(&mut registry);
        (self.of_host)(&mut registry);
        put_gauge(&mut registry, "afdg_cache_bytes", "Memory of cached rows", self.storage.cache.bytes());
        let help = "Agents whose changes this node reports to extensions, for live streams";
        put_gauge(&mut registry, "afdg_watched_agents", help, self.regions.watches().agents() as u64);
        let help = "Time since deleted data has last left this node's files";
        put_gauge(&mut registry, "afdg_purge_age_seconds", help, self.purges.age().as_secs());
        if let Some(actions) = self.actions.get() {
            put_actions(&mut registry, actions);
        }
        if let Some(replica_host) = self.replica_host.get() {
            replica_host.put_metrics(&mut registry);
        }
        let handles = self.regions.all();
        let leads: Vec<_> =
            handles.iter().map(|(region, handle)| (*region, handle.replica.leads_for_sure())).collect();
        let lags = handles.iter().filter_map(|(region, handle)| {
            let followers = handle.replica.followers();
            // Lost and copying replicas have other metrics.
            let follows = |follower: &&Follower| {
                !follower.is_copying && follower.silent.is_some_and(|silent| silent < SILENT_MAX)
            };
            let lag = followers.iter().filter(follows).map(|follower| follower.lag_entries).max();
            Some((*region, lag.filter(|_| handle.replica.leads_for_sure())?))
        });
        let help = "Replicated entries that the slowest follower lacks";
        put_gauges(
            &mut registry,
            "afdg_region_follower_lag_entries",
            help,
            "region",
            lags.collect::<Vec<_>>(),
        );
        let led = handles.into_iter().filter(|(_, handle)| handle.replica.leads_for_sure());
        if let Some(router) = self.router.get() {
            let rows = led.clone().map(|(_, handle)| Arc::clone(handle.replica.rows())).collect();
            partitions::put_metrics(&mut registry, &self.world, &router.routes().topics, rows).await;
        }
        subscriptions::put_metrics(&mut registry, &self.world, &self.readers).await;
        let measured = led.map(async |(region, handle)| {
            let measures = tokio::time::timeout(MEASURED_WITHIN, handle.measures()).await.ok().flatten();
            measures.map(|measures| (region, measures))
        });
        let measured: Vec<_> = futures::future::join_all(measured).await.into_iter().flatten().collect();
        put_regions(&mut registry, &leads, &measured);
        registry
    }
}

fn put_actions(registry: &mut Registry, actions: &ActionServices) {
    let (running, waiting) = actions.limits.counts();
    put_gauge(registry, "afdg_limit_permits", "Permits of named limits that this node has", running as u64);
    let help = "Actions of this node that wait for a named limit: see 'afdg limit list'";
    put_gauge(registry, "afdg_limit_waiting_actions", help, waiting as u64);
    let help = "Memory of the chunks that actions have emitted";
    put_gauge(registry, "afdg_output_bytes", help, actions.outputs.bytes() as u64);
}

/// Adds the metrics of regions. `leads` contains all replicas of this node, `measured` only regions that it leads.
fn put_regions(registry: &mut Registry, leads: &[(RegionId, bool)], measured: &[(RegionId, Measures)]) {
    let help = "1 if this node leads the region and a majority has confirmed it recently, otherwise 0";
    let leads = leads.iter().map(|(region, leads)| (*region, u64::from(*leads)));
    put_gauges(registry, "afdg_region_leads", help, "region", leads);
    for (name, help, value) in OF_REGIONS {
        let values = measured.iter().map(|(region, measures)| (*region, value(measures) as u64));
        put_gauges(registry, name, help, "region", values);
    }
    for (name, help, value) in COUNTERS {
        let family = Family::<Vec<(&'static str, String)>, Counter>::default();
        for (region, measures) in measured {
            family.get_or_create_owned(&vec![("region", region.to_string())]).inc_by(value(measures) as u64);
        }
        registry.register(name, help, family);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regions_are_told_apart_by_a_label() {
        let mut registry = Registry::default();
        let measures = Measures { dead_letters: 3, messages_refused: 70, ..Measures::default() };
        put_regions(&mut registry, &[(RegionId(1), true), (RegionId(2), false)], &[(RegionId(1), measures)]);
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        for line in [
            "afdg_region_leads{region=\"1\"} 1",
            "afdg_region_leads{region=\"2\"} 0",
            "afdg_region_dead_letters{region=\"1\"} 3",
            "afdg_region_refused_messages_total{region=\"1\"} 70",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}: {text}");
        }
    }
}
