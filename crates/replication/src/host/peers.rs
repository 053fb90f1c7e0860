//! A server's end of the communication with its peers.

use super::HostConfig;
use crate::{
    addresses::Addresses,
    log_store::LogStore,
    peers::{Acknowledged, CopiesOut, Links, PeerEndpoint, PeerNetworks, PeerService},
    problems::Problems,
};
use afdg_runtime::{Refusals, World};
use std::sync::Arc;

/// Handles to the parts that send to peers and serve them. Each part owns its state.
pub(crate) struct Peers {
    pub addresses: Addresses,
    pub links: Links,
    /// The last errors of requests to peers.
    pub problems: Problems,
    pub service: PeerService,
    /// The copies of rows that peers fetch.
    pub copies: CopiesOut,
    refusals: Refusals,
}

impl Peers {
    pub(super) fn new(world: &World, config: &HostConfig, addresses: Addresses) -> Self {
        let copies = CopiesOut::new(Arc::clone(&world.threads));
        let (net, token) = (Arc::clone(&world.net), config.peer_token.clone());
        Self {
            links: Links::new(net, config.role, token, addresses.clone(), config.server_id),
            addresses,
            problems: Problems::default(),
            service: PeerService::new(config.disk_space.clone(), copies.clone()),
            copies,
            refusals: world.refusals.clone(),
        }
    }

    pub(super) fn endpoint(&self, config: &HostConfig) -> PeerEndpoint {
        let token = config.peer_token.clone();
        self.service.endpoint(&self.refusals, config.server_id, &config.data_name, config.role, token)
    }

    /// Returns openraft's network for one group.
    pub fn networks(&self, group: u64, log: LogStore) -> PeerNetworks {
        PeerNetworks {
            group,
            links: self.links.clone(),
            log,
            problems: self.problems.clone(),
            acknowledged: Acknowledged::default(),
        }
    }
}
