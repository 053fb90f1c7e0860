//! Resolves a region to the clients of its replicas.

use crate::{itinerary::REPLICAS_MAX, requests::Requests};
use afdg_catalog_client::{RouteRegion, Routes};
use afdg_region_client::{RegionClient, RegionClients};
use afdg_types::{NodeId, RegionId, RequestDigest, marks};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

/// One version of the routes, with clients for its nodes and with the leaders that were learned from answers.
pub(crate) struct Table {
    pub(crate) routes: Arc<Routes>,
    regions: BTreeMap<RegionId, Region>,
    /// By agent type.
    requests: BTreeMap<String, Arc<Requests>>,
}

pub(crate) struct Region {
    pub(crate) id: RegionId,
    /// The preferred leader first, nodes that are not live last.
    pub(crate) replicas: Vec<Replica>,
    /// Number of replicas on live nodes, which are the first ones.
    live: usize,
    /// The leader according to the routes. Kept to detect when the routes name another one.
    routed_leader: Option<NodeId>,
    /// The leader learned from answers, or 0 if it is unknown. This is a hint: a wrong one costs one attempt.
    leader: AtomicU64,
}

pub(crate) struct Replica {
    pub(crate) node: NodeId,
    pub(crate) client: RegionClient,
}

impl Table {
    /// Builds the table of a version of the routes. Leaders learned by `previous` are kept unless the
    /// routes name a new one.
    pub(crate) fn new(routes: Arc<Routes>, clients: &RegionClients, previous: Option<&Table>) -> Self {
        let regions = (routes.regions.values())
            .map(|route| {
                let known = previous.and_then(|table| table.region(route.id));
                (route.id, Region::new(route, &routes, clients, known))
            })
            .collect();
        let addresses: BTreeSet<&str> = routes.nodes.values().map(|node| node.address.as_str()).collect();
        clients.retain(&addresses);
        let requests = (routes.types.iter())
            .map(|(name, info)| {
                let known = previous.and_then(|table| table.requests.get(name));
                let known = known.filter(|known| known.is_of(info)).cloned();
                (name.clone(), known.unwrap_or_else(|| Arc::new(Requests::new(info))))
            })
            .collect();
        Self { routes, regions, requests }
    }

    /// Returns the digest of a request, or `None` if the request's bytes are compared.
    pub(crate) fn request_digest(
        &self,
        agent_type: &str,
        method: &str,
        request: &[u8],
    ) -> Option<RequestDigest> {
        let plain = marks::without(request);
        let digest = self.requests.get(agent_type).and_then(|requests| requests.digest(method, &plain));
        digest.or_else(|| (plain.len() < request.len()).then(|| RequestDigest::of(&plain)))
    }

    pub(crate) fn region(&self, id: RegionId) -> Option<&Region> {
        self.regions.get(&id)
    }
}

impl Region {
    fn new(route: &RouteRegion, routes: &Routes, clients: &RegionClients, known: Option<&Region>) -> Self {
        let mut replicas: Vec<(bool, Replica)> = Vec::new();
        for id in route.all_replicas().take(REPLICAS_MAX) {
            let Some(node) = routes.nodes.get(&id) else { continue };
            match clients.node(&node.address) {
                Ok(client) => replicas.push((node.live, Replica { node: id, client })),
                Err(error) => tracing::warn!(node = node.name, %error, "a node can't be reached as routed"),
            }
        }
        replicas.sort_by_key(|(live, _)| !live);
        let leader = match known {
            Some(known) if known.routed_leader == route.leader => known.leader.load(Relaxed),
            _ => route.leader.map_or(0, |node| node.0),
        };
        let live = replicas.iter().filter(|(live, _)| *live).count();
        Self {
            id: route.id,
            live,
            replicas: replicas.into_iter().map(|(_, replica)| replica).collect(),
            routed_leader: route.leader,
            leader: AtomicU64::new(leader),
        }
    }

    /// Returns the index of the presumed leader.
    pub(crate) fn leader(&self) -> Option<usize> {
        let leader = self.leader.load(Relaxed);
        self.replicas.iter().position(|replica| replica.node.0 == leader)
    }

    /// Returns the index of any replica on a live node, selected by a random number.
    pub(crate) fn any(&self, random: u64) -> Option<usize> {
        let live = u64::try_from(self.live).ok().filter(|live| *live > 0)?;
        usize::try_from(random % live).ok()
    }

    pub(crate) fn learn_leader(&self, node: NodeId) {
        if self.leader.load(Relaxed) != node.0 {
            self.leader.store(node.0, Relaxed);
        }
    }

    /// Forgets the leader if it is `node`.
    pub(crate) fn forget_leader(&self, node: NodeId) {
        let _ = self.leader.compare_exchange(node.0, 0, Relaxed, Relaxed);
    }
}
