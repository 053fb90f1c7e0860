//! What a region needs from its node.

use crate::{
    executor::{action_services::ActionServices, crashes::Gate, hosted::Hosted},
    fail_points::FailPoints,
    hops::Hops,
    store::{replica::CachedRegionMachine, storage::Storage, transient::Transient},
};
use afdg_catalog_client::Routes;
use afdg_region_leader::{NodeLoad, Now};
use afdg_router::Router;
use afdg_runtime::{Tasks, World};
use afdg_types::{NodeId, RegionId, RegionPrograms};
use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, time::Instant};

/// Shared by all regions of the node. Cheap to clone.
#[derive(Clone)]
pub struct NodeContext {
    pub node: NodeId,
    pub world: World,
    /// Origin of the monotonic time that leaders use.
    pub started: Instant,
    pub tasks: Tasks,
    pub hosted: Hosted,
    pub gate: Gate,
    pub actions: Arc<ActionServices>,
    pub storage: Storage,
    pub router: Arc<Router>,
    pub routes: watch::Receiver<Arc<Routes>>,
    pub load: NodeLoad,
    pub hops: Arc<Hops>,
    pub fail_points: FailPoints,
}

impl NodeContext {
    /// Returns the state machine for a replica of `region`.
    pub fn machine(&self, region: RegionId) -> CachedRegionMachine {
        let (log, outputs) = (self.hosted.handler_log.clone(), Arc::clone(&self.actions.outputs));
        self.storage.machine(region).with_transient(Transient::new(region, log, outputs))
    }

    /// Returns the programs of a region's replicas.
    pub fn programs(&self, region: RegionId) -> RegionPrograms {
        let routes = self.routes.borrow();
        let replicas = routes.regions.get(&region).into_iter().flat_map(|route| route.all_replicas());
        let mut programs = RegionPrograms(
            replicas.filter_map(|node| Some((node, routes.programs.get(&node)?.clone()))).collect(),
        );
        // The routes may still describe this node's previous program.
        programs.0.insert(self.node, Arc::clone(&self.hosted.versions));
        programs
    }

    /// Returns the current time on both clocks.
    pub fn now(&self) -> Now {
        Now::new(self.world.clock.now_ms(), self.started.elapsed())
    }

    /// Returns an instant as a leader's monotonic time.
    pub fn elapsed_at(&self, instant: Instant) -> Duration {
        instant.saturating_duration_since(self.started)
    }
}
