//! What a region needs from its node.

use crate::{cache::RowCache, executor::threads::HandlerThreads, fail_points::FailPoints, hops::Hops};
use afdg_agent::host::AgentHost;
use afdg_catalog_client::Routes;
use afdg_region_leader::{NodeLoad, Now, Program};
use afdg_replication::DiskSpace;
use afdg_router::Router;
use afdg_runtime::{Tasks, World};
use afdg_types::NodeId;
use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, time::Instant};

/// Shared by all regions of the node. Cheap to clone.
#[derive(Clone)]
pub struct NodeContext {
    pub node: NodeId,
    pub world: World,
    /// Origin of the monotonic time that leaders use.
    pub started: Instant,
    pub host: Arc<dyn AgentHost>,
    pub program: Arc<Program>,
    pub router: Arc<Router>,
    pub routes: watch::Receiver<Arc<Routes>>,
    pub cache: Arc<RowCache>,
    pub load: NodeLoad,
    pub hops: Arc<Hops>,
    pub handler_threads: HandlerThreads,
    pub fail_points: FailPoints,
    pub tasks: Tasks,
    pub disk_space: DiskSpace,
}

impl NodeContext {
    /// Returns the current time on both clocks.
    pub fn now(&self) -> Now {
        Now::new(self.world.clock.now_ms(), self.started.elapsed())
    }

    /// Returns an instant as a leader's monotonic time.
    pub fn elapsed_at(&self, instant: Instant) -> Duration {
        instant.saturating_duration_since(self.started)
    }
}
