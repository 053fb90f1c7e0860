//! The regions of this node. A reconciler starts and deletes their replicas, changes the members of their Raft groups
//! and transfers leadership as the catalog demands.

use super::handover;
use crate::{
    region::{self, NodeContext, RegionHandle},
    store::replica::NoObserver,
    transfer::{shift, snapshots::Snapshots},
    watches::Watches,
};
use afdg_catalog_client::{RouteRegion, Routes};
use afdg_replication::{Addresses, ReplicaHost, StartError};
use afdg_runtime::OnEnd;
use afdg_types::{
    ClusterSetting, Epoch, NodeId, RegionId,
    planted::{Bug, planted},
};
use parking_lot::{Mutex, RwLock};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::watch,
    task::{JoinError, JoinSet},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

/// Interval at which the reconciler runs. It also runs immediately after a change of the routes.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// How long a preferred leader must be in step before leadership is transferred back to it.
const IN_STEP_BEFORE_TRANSFER: Duration = Duration::from_secs(5);
/// The catalog counts as reachable for this long after its last answer. Several times the heartbeat interval.
const HEARD_FOR: Duration = Duration::from_secs(2);
/// Number of replicas that start at the same time.
const STARTS_AT_ONCE: usize = 16;
/// Timeout for one step of a change of members. The change may still take effect afterwards.
const MEMBERS_CHANGE_WITHIN: Duration = Duration::from_secs(10);

/// The regions whose replicas run on this node. Cheap to clone.
#[derive(Clone, Default)]
pub struct Regions {
    handles: Arc<RwLock<BTreeMap<RegionId, RegionHandle>>>,
    /// Replicas whose rows are being fetched from a peer before they start. Cancelling the token ends that.
    fetching: Arc<Mutex<BTreeMap<RegionId, CancellationToken>>>,
    /// The regions that count for the node's readiness: those with slots, unless this node receives a new replica.
    needed: Arc<Mutex<BTreeSet<RegionId>>>,
    /// The routes are known, and all replicas were started or are being fetched that the node had before its start.
    are_known: Arc<AtomicBool>,
    is_stopping: Arc<AtomicBool>,
    /// `None` until the catalog has answered a heartbeat.
    orders: Arc<Mutex<Option<Orders>>>,
    watches: Arc<Watches>,
}

/// The catalog's last answer to a heartbeat of this node.
#[derive(Clone, Debug, Default)]
pub struct Orders {
    /// Regions whose replicas this node should delete.
    pub removed: Vec<RegionId>,
    /// Version of the catalog's state from which `removed` was derived.
    pub epoch: Epoch,
    /// This node has replaced one that has lost its data, and the replicas of that node are not all replaced yet.
    pub replaces_lost: bool,
}

impl Regions {
    pub fn get(&self, region: RegionId) -> Option<RegionHandle> {
        self.handles.read().get(&region).cloned()
    }

    pub fn all(&self) -> Vec<(RegionId, RegionHandle)> {
        let handles = self.handles.read();
        handles.iter().map(|(region, handle)| (*region, handle.clone())).collect()
    }

    /// Returns the requests that wait for changes of the regions' agents.
    pub fn watches(&self) -> &Arc<Watches> {
        &self.watches
    }

    /// Returns the regions whose rows are being fetched from a peer.
    pub fn fetching(&self) -> Vec<RegionId> {
        self.fetching.lock().keys().copied().collect()
    }

    /// Returns `true` if the routes are known, and each replica has confirmed its leadership or follows a leader
    /// closely. Replicas that are being added don't count, unless they replace those that this node has lost.
    pub fn are_ready(&self) -> bool {
        if self.orders.lock().as_ref().is_none_or(|orders| orders.replaces_lost) {
            return false;
        }
        let needed = self.needed.lock().clone();
        let counts = |region: &RegionId| needed.contains(region);
        self.are_known.load(Ordering::Relaxed)
            && !self.fetching.lock().keys().any(counts)
            && self
                .all()
                .iter()
                .filter(|(region, _)| counts(region))
                .all(|(_, handle)| handle.replica.is_of_use())
    }

    /// Returns `true` once the node has begun to give up its leaderships.
    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }

    pub fn note_orders(&self, orders: Orders) {
        *self.orders.lock() = Some(orders);
    }

    /// Returns the catalog's last orders, unless `routes` are older. Routes alone may come from a catalog server that lags, so
    /// they are no reason to delete or to change data.
    fn orders_for(&self, routes: &Routes) -> Option<Orders> {
        self.orders.lock().clone().filter(|orders| routes.epoch >= orders.epoch)
    }

    /// Removes all regions. Their replicas must have been shut down.
    pub fn clear(&self) {
        self.handles.write().clear();
    }

    fn has(&self, region: RegionId) -> bool {
        self.get(region).is_some() || self.fetching.lock().contains_key(&region)
    }

    fn insert(&self, region: RegionId, handle: RegionHandle) {
        self.handles.write().insert(region, handle);
    }

    fn remove(&self, region: RegionId) -> Option<RegionHandle> {
        self.handles.write().remove(&region)
    }
}

/// The time at which the catalog last answered a heartbeat of this node. Cheap to clone.
#[derive(Clone, Default)]
pub struct CatalogHeard(Arc<Mutex<Option<Instant>>>);

impl CatalogHeard {
    pub fn note(&self) {
        *self.0.lock() = Some(Instant::now());
    }

    fn is_recent(&self) -> bool {
        self.0.lock().is_some_and(|at| at.elapsed() < HEARD_FOR)
    }
}

/// Updates `addresses` whenever the routes change. Returns when the source of the routes is closed.
pub async fn follow_addresses(mut routes: watch::Receiver<Arc<Routes>>, addresses: Addresses) {
    loop {
        let now = Arc::clone(&routes.borrow_and_update());
        let nodes = now.nodes.iter().map(|(id, node)| (id.0, node.address.clone())).collect();
        // Until the catalog has sent routes, the addresses stored on disk remain valid.
        if now.cluster_id.is_some()
            && let Err(error) = addresses.follow(now.epoch.0, nodes).await
        {
            tracing::warn!(%error, "the addresses of nodes can't be remembered for a restart");
        }
        if routes.changed().await.is_err() {
            return;
        }
    }
}

/// Keeps this node's replicas in line with the routes. Returns when the source of the routes is closed.
pub async fn reconcile(
    regions: Regions,
    replica_host: ReplicaHost,
    node_context: NodeContext,
    heard: CatalogHeard,
    snapshots: Snapshots,
) {
    let mut routes = node_context.routes.clone();
    let mut in_step_since: BTreeMap<RegionId, Instant> = BTreeMap::new();
    let membership = MembershipChanges::default();
    // Replicas that existed before the restart start without waiting for the catalog, because they may be
    // needed to elect leaders while the catalog is down.
    let stored = replica_host.recovered_groups().into_iter().map(RegionId);
    start_all(&regions, &replica_host, &node_context, stored.collect()).await;
    loop {
        let now = Arc::clone(&routes.borrow_and_update());
        replica_host.set_copy_rate(now.settings.get(ClusterSetting::MoveRate) * 1024 * 1024);
        delete_removed(&regions, &replica_host, &node_context, &snapshots, &now).await;
        let is_needed =
            |route: &&RouteRegion| route.joining != Some(node_context.node) && !route.slots.is_empty();
        *regions.needed.lock() = now.regions.values().filter(is_needed).map(|route| route.id).collect();
        let is_here = |route: &&RouteRegion| route.all_replicas().any(|node| node == node_context.node);
        // Outdated routes would undo a move, or form a group that exists already.
        let are_current = regions.orders_for(&now).is_some();
        let is_heard = are_current && heard.is_recent();
        let lacks_room = node_context.storage.disk_space.is_short() || replica_host.is_log_full();
        for route in now.regions.values().filter(is_here) {
            if !node_context.tasks.is_failing() && !regions.has(route.id) {
                start(&regions, &replica_host, &node_context, route.id).await;
            }
            if are_current {
                form(&regions, &node_context, &now, route).await;
            }
            if route.recovering && are_current {
                recover(&regions, &node_context, route).await;
            }
            if let Some(handle) = regions.get(route.id).filter(|_| are_current && !route.creating) {
                membership.approach(route, &handle, &node_context);
            }
            let is_live = |node: &NodeId| now.nodes.get(node).is_some_and(|node| node.live);
            // A shift fails if its source changes its leader.
            let is_source = now.shift_of(route.id).is_some_and(|shift| shift.from == route.id);
            let may_lead = is_heard && !is_source && route.replicas.first().is_some_and(is_live);
            let is_cut_off = is_heard && !is_live(&node_context.node);
            if is_cut_off || lacks_room {
                give_away_lead(&regions, route, is_cut_off, is_live).await;
            } else {
                hand_back_lead(&regions, &node_context, route, may_lead, &mut in_step_since).await;
            }
        }
        // The node becomes ready only when it has routes. Without them it does not know the slots of its
        // regions, and should not lead.
        if now.cluster_id.is_some() {
            regions.are_known.store(true, Ordering::Relaxed);
        }
        // The source of the routes is closed when the node drains.
        if let Ok(Err(_)) = tokio::time::timeout(LOOK_EVERY, routes.changed()).await {
            return;
        }
    }
}

/// Deletes the replicas that the catalog has moved to other nodes, and those of regions that were merged into others.
///
/// The catalog's leader decides this from its current state. But the routes may be newer than the decision, and assign the
/// region to this node again.
///
/// The catalog knows the members only from reports, which may be outdated. So one of the region's other replicas has to
/// confirm that this one was removed. For a merged region, the regions that have got its slots confirm that they hold them.
async fn delete_removed(
    regions: &Regions,
    replica_host: &ReplicaHost,
    node_context: &NodeContext,
    snapshots: &Snapshots,
    routes: &Routes,
) {
    let Some(orders) = regions.orders_for(routes) else { return };
    let removed = orders.removed.iter().filter_map(|region| {
        let others: BTreeSet<u64> = routes.regions.get(region)?.all_replicas().map(|node| node.0).collect();
        (!others.contains(&node_context.node.0)).then_some((*region, others))
    });
    let confirmed = removed.map(async |(region, others)| {
        let is_superfluous = planted(Bug::ReplicaCountedEarly)
            || match regions.get(region) {
                Some(handle) => is_moved_away(node_context, routes, region, &handle, &others).await,
                None => replica_host.removal(region.0, &others).await.is_some(),
            };
        is_superfluous.then_some(region)
    });
    // A backup may still read its snapshot of a merged region.
    let is_merged = |region: &RegionId| !routes.regions.contains_key(region) && !snapshots.has_any(*region);
    let merged = orders.removed.iter().copied().filter(is_merged).map(async |region| {
        shift::is_superfluous(node_context, regions, routes, region).await.then_some(region)
    });
    let (moved, merged) =
        tokio::join!(futures::future::join_all(confirmed), futures::future::join_all(merged));
    for region in moved.into_iter().chain(merged).flatten() {
        if let Some(cancel) = regions.fetching.lock().get(&region) {
            afdg_types::sometimes!("replica: is removed while it fetches its rows");
            cancel.cancel();
        }
        let Some(handle) = regions.remove(region) else { continue };
        tracing::info!(%region, "this node's replica is not needed any more: deleting it");
        if let Err(error) = handle.replica.leave().await {
            node_context.tasks.fail(error.to_string());
        }
    }
}

/// Returns `true` if one of the `others` has taken over from this node's replica. Until then, this replica gives away the
/// lead if it has it.
async fn is_moved_away(
    node_context: &NodeContext,
    routes: &Routes,
    region: RegionId,
    handle: &RegionHandle,
    others: &BTreeSet<u64>,
) -> bool {
    if let Some(removal) = handle.replica.removal(others).await {
        return !removal.follows_recovery || shift::is_replaced(node_context, routes, region, handle).await;
    }
    let successor = handle.replica.followers_in_step().into_iter().find(|node| others.contains(node));
    if let Some(to) = successor
        && node_context.actions.running.wind_down(region)
        && let Err(error) = handle.replica.transfer_leader(to).await
    {
        tracing::debug!(%region, %error, "the lead could not be handed over");
    }
    false
}

/// Lets the only surviving replica of a region continue without the others. If the region has a leader after all, the others
/// are removed like in any other change of the members, and nothing is lost.
async fn recover(regions: &Regions, node_context: &NodeContext, route: &RouteRegion) {
    let Some(handle) = regions.get(route.id) else { return };
    let replica = &handle.replica;
    // The replicas of an earlier recovery accept their removal only from a later term.
    let is_outranked = replica.current_lead().term.max(replica.log_end().term) < route.term.0;
    if !is_outranked && (replica.membership().voters == [node_context.node.0].into() || replica.is_of_use()) {
        return;
    }
    afdg_types::sometimes!("replica: continues without the lost ones");
    tracing::warn!(region = %route.id, "this node's replica continues without the others, which are lost");
    regions.remove(route.id);
    let machine = node_context.machine(route.id).with_watches(regions.watches());
    let published = machine.published();
    match handle.replica.continue_alone(route.term.0, machine, Box::new(NoObserver)).await {
        Ok(replica) => {
            regions.insert(route.id, region::start(route.id, replica, published, node_context.clone()))
        }
        Err(error) => node_context.tasks.fail(error.to_string()),
    }
}

/// Starts the replicas of `stored` regions, unless this node has left them. Several start at the same time, because each of
/// them first applies what its log contains since the last checkpoint.
async fn start_all(
    regions: &Regions,
    replica_host: &ReplicaHost,
    node_context: &NodeContext,
    stored: Vec<RegionId>,
) {
    let mut starting = JoinSet::new();
    let check = |started: Option<Result<(), JoinError>>| {
        if let Some(Err(error)) = started {
            node_context.tasks.fail(format!("a replica could not start: {error}"));
        }
    };
    for region in stored.into_iter().filter(|region| !replica_host.has_left(region.0)) {
        if starting.len() == STARTS_AT_ONCE {
            check(starting.join_next().await);
        }
        let (regions, replica_host, node_context) =
            (regions.clone(), replica_host.clone(), node_context.clone());
        starting.spawn(async move {
            match replica_host.finish_leaving(region.0).await {
                Ok(true) => {}
                Ok(false) => start(&regions, &replica_host, &node_context, region).await,
                Err(error) => node_context.tasks.fail(error.to_string()),
            }
        });
    }
    while !starting.is_empty() {
        check(starting.join_next().await);
    }
}

/// Starts a replica. If the node has lost the replica's rows, a background task fetches them first.
async fn start(regions: &Regions, replica_host: &ReplicaHost, node_context: &NodeContext, region: RegionId) {
    match replica_host.lacks_rows(region.0) {
        Ok(false) => start_replica(regions, replica_host, node_context, region).await,
        Ok(true) => {
            let cancel = CancellationToken::new();
            regions.fetching.lock().insert(region, cancel.clone());
            let rebuilt =
                rebuild(regions.clone(), replica_host.clone(), node_context.clone(), region, cancel);
            node_context.tasks.spawn("rebuild a replica", OnEnd::PanicStopsServer, rebuilt);
        }
        Err(error) => node_context.tasks.fail(error.to_string()),
    }
}

async fn start_replica(
    regions: &Regions,
    replica_host: &ReplicaHost,
    node_context: &NodeContext,
    region: RegionId,
) {
    let machine = node_context.machine(region).with_watches(regions.watches());
    let published = machine.published();
    match afdg_replication::Replica::start(replica_host, region.0, machine, Box::new(NoObserver)).await {
        Ok(replica) => {
            regions.insert(region, region::start(region, replica, published, node_context.clone()))
        }
        Err(error) => {
            tracing::error!(%region, %error, "a replica can't start");
            node_context.tasks.fail(error.to_string());
        }
    }
}

/// Fetches the rows of a replica from one of the region's other replicas, then starts the replica. If `cancel` is
/// cancelled before that, deletes the replica instead.
async fn rebuild(
    regions: Regions,
    replica_host: ReplicaHost,
    node_context: NodeContext,
    region: RegionId,
    cancel: CancellationToken,
) {
    let fetched = tokio::select! {
        fetched = fetch_rows(&replica_host, &node_context, region) => fetched,
        () = cancel.cancelled() => replica_host.discard(region.0).await.map(|()| false),
    };
    match fetched {
        Ok(true) => start_replica(&regions, &replica_host, &node_context, region).await,
        Ok(false) => {}
        Err(error) => node_context.tasks.fail(error.to_string()),
    }
    regions.fetching.lock().remove(&region);
}

/// Waits for the routes, which name the other replicas, and fetches the rows from one of them. Returns `false` if the
/// node drains.
async fn fetch_rows(
    replica_host: &ReplicaHost,
    node_context: &NodeContext,
    region: RegionId,
) -> Result<bool, StartError> {
    tracing::info!(%region, "this node lacks rows of the region and fetches them from another node");
    let mut routes = node_context.routes.clone();
    let others = |routes: &Routes| -> BTreeSet<u64> {
        let route = routes.regions.get(&region);
        // The node that is joining has no rows yet.
        let replicas = route.into_iter().flat_map(|route| route.replicas.iter());
        replicas.filter(|node| **node != node_context.node).map(|node| node.0).collect()
    };
    let placed = routes.wait_for(|routes| routes.regions.contains_key(&region)).await;
    let Ok(is_alone) = placed.map(|placed| others(&placed).is_empty()) else { return Ok(false) };
    // A region's only replica has no peer to fetch the rows from. Starting it returns the error.
    if !is_alone {
        replica_host.fetch_rows(region.0, || others(&node_context.routes.borrow())).await?;
    }
    Ok(true)
}

/// The changes of members in progress. At most one per region.
#[derive(Clone, Default)]
struct MembershipChanges(Arc<Mutex<BTreeSet<RegionId>>>);

impl MembershipChanges {
    /// Makes the next step towards the members that the routes ask for, if this node leads the region. Does not wait
    /// for the result, which may take long without a majority.
    fn approach(&self, route: &RouteRegion, handle: &RegionHandle, node_context: &NodeContext) {
        let wanted: BTreeSet<u64> = route.wanted_replicas().map(|node| node.0).collect();
        let leads = handle.status().lead.is_mine;
        if !leads || handle.replica.membership().are(&wanted) || !self.0.lock().insert(route.id) {
            return;
        }
        let (running, region, replica) = (Arc::clone(&self.0), route.id, handle.replica.clone());
        let actions = node_context.actions.clone();
        node_context.tasks.spawn("change members", OnEnd::Finish, async move {
            let may_give_lead = || actions.running.wind_down(region);
            let changed = replica.approach_members_when(&wanted, &may_give_lead);
            match tokio::time::timeout(MEMBERS_CHANGE_WITHIN, changed).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::debug!(%region, %error, "the region keeps its members for now"),
                Err(_) => tracing::debug!(%region, "a change of members takes long"),
            }
            running.lock().remove(&region);
        });
    }
}

/// Forms the Raft group of a new region. Only the first live replica does this, and so becomes the first leader. If a second
/// one does it too, both write the same first entry.
async fn form(regions: &Regions, node_context: &NodeContext, routes: &Routes, route: &RouteRegion) {
    let is_live = |id: &&NodeId| routes.nodes.get(id).is_some_and(|node| node.live);
    let Some(handle) = regions.get(route.id).filter(|_| route.creating) else { return };
    if handle.replica.is_initialized().await {
        // The first leader may have been lost while it sent its first entries.
        return handle.replica.note_new_group();
    }
    if route.replicas.iter().find(is_live) != Some(&node_context.node) {
        return;
    }
    let members = route.replicas.iter().map(|node| node.0).collect();
    if let Err(error) = handle.replica.initialize(members).await {
        tracing::warn!(region = %route.id, %error, "a region's group could not be formed");
    }
}

/// Transfers leadership of a region to another replica. Called if this node's disk or log is nearly full, or if the catalog
/// can't connect to this node, because then clients may not be able to either.
async fn give_away_lead(
    regions: &Regions,
    route: &RouteRegion,
    is_cut_off: bool,
    is_live: impl Fn(&NodeId) -> bool,
) {
    let Some(handle) = regions.get(route.id).filter(|handle| handle.status().lead.is_mine) else { return };
    let in_step = handle.replica.followers_in_step();
    let better = |node: &&u64| is_live(&NodeId(**node)) && handle.replica.has_room_to_lead(**node);
    if let Some(to) = in_step.iter().find(better) {
        afdg_types::sometimes!("leader: hands over to a node of more use");
        tracing::info!(region = %route.id, to, is_cut_off, "this node hands its lead to a node of more use");
        if let Err(error) = handle.replica.transfer_leader(*to).await {
            tracing::debug!(region = %route.id, %error, "the lead could not be handed over");
        }
    }
}

/// Transfers leadership of a region back to its preferred leader, the first replica in the routes. The
/// catalog spreads preferred leaders evenly over the nodes, but restarts move leadership elsewhere.
///
/// The preferred leader must have been in step for [`IN_STEP_BEFORE_TRANSFER`] and have disk space.
/// `may_lead` must be `true`: the catalog is reachable and considers the preferred leader live. A node that
/// has restarted while the catalog is down does not know the slots of its regions, and is useful only as a
/// follower.
async fn hand_back_lead(
    regions: &Regions,
    node_context: &NodeContext,
    route: &RouteRegion,
    may_lead: bool,
    in_step_since: &mut BTreeMap<RegionId, Instant>,
) {
    let Some(preferred) = route.replicas.first().filter(|preferred| **preferred != node_context.node) else {
        return;
    };
    let Some(handle) = regions.get(route.id) else { return };
    // A transfer would interrupt a change of the region's members.
    let leads = handle.status().lead.is_mine && handle.status().ready && route.joining.is_none();
    let is_fit = || {
        let replica = &handle.replica;
        replica.followers_in_step().contains(&preferred.0) && replica.has_room_to_lead(preferred.0)
    };
    if !leads || !may_lead || !is_fit() {
        in_step_since.remove(&route.id);
        return;
    }
    let since = *in_step_since.entry(route.id).or_insert_with(Instant::now);
    if since.elapsed() >= IN_STEP_BEFORE_TRANSFER {
        let is_worse = handover::is_worse(node_context, route.id, &handle.replica, *preferred).await;
        if !is_worse && !node_context.actions.running.wind_down(route.id) {
            return;
        }
        in_step_since.remove(&route.id);
        if is_worse {
            return;
        }
        if let Err(error) = handle.replica.transfer_leader(preferred.0).await {
            tracing::debug!(region = %route.id, %error, "the lead could not be handed back");
        }
    }
}

/// Lets the running actions end before the node stops. A node that fails may be unable to serve a region that it leads, so it
/// doesn't wait.
pub async fn finish_actions(regions: &Regions, node_context: &NodeContext) {
    let all = regions.all();
    let has_actions = |(region, handle): &(RegionId, RegionHandle)| {
        handle.status().lead.is_mine && !node_context.actions.running.wind_down(*region)
    };
    // Each round asks all regions, so that none begins new actions while another finishes its own.
    while !node_context.tasks.is_failing() && all.iter().filter(|region| has_actions(region)).count() > 0 {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Transfers leadership of all regions to other replicas before the node stops. Returns at `until` at the
/// latest, or when this node leads no region that has a follower in step.
pub async fn give_up_leads(regions: &Regions, node_context: &NodeContext, until: Instant) {
    const LOOK_AGAIN: Duration = Duration::from_millis(50);
    regions.is_stopping.store(true, Ordering::Relaxed);
    let finished = regions
        .all()
        .into_iter()
        .map(|(region, handle)| handover::before_stopping(node_context, region, handle));
    let _holds = futures::future::join_all(finished).await;
    for (_, handle) in regions.all() {
        handle.drain();
    }
    loop {
        let mut leads = 0;
        for (region, handle) in regions.all() {
            if !handle.status().lead.is_mine {
                continue;
            }
            // No follower can take over, for example because this is the region's only replica.
            let Some(to) = handover::best_follower(node_context, region, &handle.replica) else { continue };
            leads += 1;
            if let Err(error) = handle.replica.transfer_leader(to.0).await {
                tracing::debug!(%region, %error, "a lead could not be handed over");
            }
        }
        if leads == 0 || Instant::now() >= until {
            return;
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}
