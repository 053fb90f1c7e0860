//! The node's registration with the catalog.

use super::{RegionNodeError, data_folder::DataFolder};
use crate::{RegionNodeConfig, executor::hosted, type_check};
use afdg_agent::host::AgentHost;
use afdg_catalog_client::{Accepted, CatalogClient, Registered, Registration};
use afdg_runtime::{Tasks, World};
use afdg_types::{GridError, NodeId, Retry};
use std::{sync::Arc, time::Duration};

/// Timeout for the first registration of a new node.
const REGISTER_WITHIN: Duration = Duration::from_secs(60);
/// Timeout for the registration of a node that can start without the catalog.
const KNOWN_REGISTER_WITHIN: Duration = Duration::from_secs(5);

/// A node that has an id, and its client of the catalog.
pub struct Enrollment {
    catalog: CatalogClient,
    accepted: Accepted,
    registration: Registration,
    is_current: bool,
    recent_schemas: Vec<u64>,
}

impl Enrollment {
    /// Checks the agent types of `host` against the grid's, registers the node under `address`, and stores its id in
    /// `folder`.
    ///
    /// A node that has registered before starts even if the catalog can't be reached, because its replicas may be
    /// needed to elect leaders. It must call [`Self::renew`] later.
    pub async fn register(
        config: &RegionNodeConfig,
        world: &World,
        tasks: &Tasks,
        host: &dyn AgentHost,
        address: String,
        folder: &mut DataFolder,
    ) -> Result<Self, RegionNodeError> {
        let catalog =
            CatalogClient::new(Arc::clone(&world.net), config.catalog.clone(), config.peer_token.clone())?;
        // Before the registration, which replaces the grid's descriptors.
        let recent_schemas = type_check::at_startup(config, world, tasks, &catalog, host).await?;
        let registration = Registration {
            name: config.name.clone(),
            incarnation: folder.node_file().incarnation().to_owned(),
            address,
            zone: config.zone.clone(),
            types: hosted::newest(&host.types()).into_values().map(hosted::type_info).collect(),
            format_version: config.substitutes.format_version,
            known_as: folder.node_file().known_as(),
        };
        let known_as = registration.known_as.clone();
        let within = if known_as.is_some() { KNOWN_REGISTER_WITHIN } else { REGISTER_WITHIN };
        let (accepted, is_current) = match (catalog.register(registration.clone(), within).await, known_as) {
            (Ok(accepted), _) => (accepted, true),
            (Err(error), Some(known)) if error.retry() != Retry::Never => {
                afdg_types::sometimes!("node: starts without the catalog");
                tracing::warn!(%error, "the catalog can't be reached: starting as the node that the data folder says");
                (Accepted { identity: known, registered_ms: 0 }, false)
            }
            (Err(error), _) => return Err(RegionNodeError::Register(error)),
        };
        folder.join(world.disk.as_ref(), &accepted.identity).await?;
        Ok(Self { catalog, accepted, registration, is_current, recent_schemas })
    }

    pub fn node(&self) -> NodeId {
        self.accepted.identity.node
    }

    pub fn registered(&self) -> &Registered {
        &self.accepted.identity
    }

    pub fn registered_ms(&self) -> u64 {
        self.accepted.registered_ms
    }

    /// Returns the hashes of the programs that have recently run on this node's data.
    pub fn recent_schemas(&self) -> &[u64] {
        &self.recent_schemas
    }

    pub fn catalog(&self) -> &CatalogClient {
        &self.catalog
    }

    /// Returns `false` if the catalog may have the node's previous address and agent types.
    pub fn is_current(&self) -> bool {
        self.is_current
    }

    /// Notes that the catalog asks for the registration again.
    pub fn expire(&mut self) {
        self.is_current = false;
    }

    /// Repeats the registration, unless it is current.
    pub async fn renew(&mut self, within: Duration) -> Result<(), GridError> {
        if !self.is_current {
            let accepted = self.catalog.register(self.registration.clone(), within).await?;
            self.accepted.registered_ms = accepted.registered_ms;
            self.is_current = true;
        }
        Ok(())
    }
}
