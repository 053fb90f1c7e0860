//! Replaces the agent types of a running grid.

use super::{DevGrid, READY_MS_MAX};
use crate::DevGridError;
use afdg_agent::host::AgentHost;
use afdg_region_node::RunningRegionNode;
use futures::future::{BoxFuture, join_all};
use std::{mem, sync::Arc, time::Duration};

impl DevGrid {
    /// Restarts all region nodes with their data and with other agent types. Returns once calls succeed in every region.
    ///
    /// The catalog and the extension keep running. So clients keep their connections, and their calls wait for the nodes.
    pub fn restart_nodes(&mut self, agents: Arc<dyn AgentHost>) -> BoxFuture<'_, Result<(), DevGridError>> {
        Box::pin(async move {
            join_all(mem::take(&mut self.nodes).into_values().map(RunningRegionNode::stop_at_once)).await;
            self.options.agents = agents;
            for name in self.node_names() {
                self.start_node(&name).await?;
            }
            self.wait_until_ready(Duration::from_millis(READY_MS_MAX)).await
        })
    }
}
