//! `afdg.internal.v1.Catalog`: registration and heartbeats of nodes, and the watched routing table.

use super::Core;
use crate::{
    hints::Hint,
    rollout::Known,
    shifts::is_unknown,
    soft::{Report, Seen},
    table::Published,
};
use afdg_catalog_machine::{
    AgentType, Command, Method, RegisterNode, Reply, SetNodeVersions, limits::REGIONS_MAX,
};
use afdg_proto::{
    pb::internal::{
        AnnounceRequest, AnnounceResponse, ChangeAppRequest, ChangeAppResponse, ChangeDefinitionsRequest,
        ChangeDefinitionsResponse, ChangeTopicsRequest, ChangeTopicsResponse, DeclareRequest,
        DeclareResponse, HeartbeatRequest, HeartbeatResponse, NoteCrashRequest, NoteCrashResponse,
        ProcessReport, ReadAppsRequest, ReadAppsResponse, ReadClockRequest, ReadClockResponse,
        ReadTopicsRequest, ReadTopicsResponse, RecordActionRequest, RecordActionResponse,
        RegisterNodeRequest, RegisterNodeResponse, ReportRoutesRequest, ReportRoutesResponse,
        RestoreAppsRequest, RestoreAppsResponse, RoutingTable, TypeDescriptor, WatchRequest,
        catalog_server::Catalog,
    },
    status::of_grid_error,
    versions::versions_from_wire,
};
use afdg_types::{
    ClusterId, GridError, NodeId, ProgramVersions, Reason, RegionId, Remote, Term, limits::FORMAT_VERSION_MIN,
};
use futures::Stream;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    pin::Pin,
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, watch},
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};
use xxhash_rust::xxh3::xxh3_128;

/// Maximum number of concurrent routing table streams of one server.
const WATCHERS_MAX: usize = 1_024;
/// Longest interval between two tables. An unchanged table is sent as a keepalive.
const SEND_EVERY: Duration = Duration::from_secs(1);

pub(crate) struct NodesService {
    core: Arc<Core>,
    published: watch::Receiver<Arc<Published>>,
    watchers: Arc<Semaphore>,
    draining: CancellationToken,
    last_registration_ms: Mutex<u64>,
}

impl NodesService {
    pub(crate) fn new(
        core: Arc<Core>,
        published: watch::Receiver<Arc<Published>>,
        draining: CancellationToken,
    ) -> Self {
        let watchers = Arc::new(Semaphore::new(WATCHERS_MAX));
        Self { core, published, watchers, draining, last_registration_ms: Mutex::new(0) }
    }

    /// Returns the time of a new registration. Registrations within one millisecond get different times.
    fn next_registration_ms(&self) -> u64 {
        let (now_ms, mut last_ms) = (self.core.world.clock.now_ms(), self.last_registration_ms.lock());
        // A time that is more than a second ahead comes from a clock that has since been set back.
        *last_ms = if (now_ms..now_ms + 1_000).contains(&*last_ms) { *last_ms + 1 } else { now_ms };
        *last_ms
    }

    async fn register(&self, request: RegisterNodeRequest) -> Result<RegisterNodeResponse, GridError> {
        let term = self.core.confirm_lead().await?;
        let view = self.core.soft.view();
        let reached = view.is_some_and(|view| view.is_reached(&request.incarnation, &request.address));
        self.core.soft.try_again(&request.incarnation, Instant::now());
        let registered_ms = self.next_registration_ms();
        let command = Command::RegisterNode(RegisterNode {
            cluster: Some(ClusterId(request.cluster_id)).filter(|id| !id.0.is_empty()),
            node: Some(NodeId(request.node_id)).filter(|id| id.0 > 0),
            name: request.name,
            incarnation: request.incarnation,
            address: request.address,
            zone: request.zone,
            types: request.types.into_iter().map(agent_type).collect(),
            format_version: request.format_version,
            at_ms: registered_ms,
            reached,
        });
        match self.core.propose(&command).await? {
            Reply::Registered { node, cluster } => {
                self.core.soft.registered(term, node, Instant::now());
                Ok(RegisterNodeResponse { node_id: node.0, cluster_id: cluster.0, registered_ms })
            }
            reply => Err(GridError::new(Reason::Internal, format!("a registration ended as {reply:?}"))),
        }
    }

    async fn heartbeat(&self, request: HeartbeatRequest) -> Result<HeartbeatResponse, GridError> {
        let at = Instant::now();
        let term = self.core.confirm_lead().await?;
        let id = NodeId(request.node_id);
        let state = self.core.state();
        let refused = |message: String| GridError::new(Reason::WrongCluster, message).with("node", id);
        let Some(node) = state.nodes.get(&id) else {
            return Err(refused(format!("the catalog knows no node id:{id}: it has to register first")));
        };
        if let Some(by) = node.replaced_by {
            let name = &node.name;
            return Err(refused(format!(
                "node id:{id} was replaced by node id:{by}, which registered as '{name}'"
            )));
        }
        let register_again =
            || Ok(HeartbeatResponse { register_again: true, ..HeartbeatResponse::default() });
        if state.has_to_register(node) {
            return register_again();
        }
        // Another process may have registered as this node. The sender replaces that registration only after a lease
        // without a heartbeat from the other process. Otherwise two running processes would register in turn for ever.
        if request.registered_ms == 0 || request.registered_ms == node.registered_ms {
            self.core.soft.record_registrant_contact(term, id, at);
        } else if self.core.soft.registrant_silence(term, id, at) > Some(self.core.lease) {
            tracing::warn!(
                name = node.name,
                address = node.address,
                "the process that last registered as this node sends no heartbeats; asking the running process to \
                 register again"
            );
            return register_again();
        }
        let holds = |region: &RegionId| state.has_replica(*region, id);
        let reported = request.replicas.iter().map(|report| RegionId(report.region));
        let removed = reported.clone().filter(|region| state.regions.contains_key(region) && !holds(region));
        let old_replicas: BTreeSet<RegionId> = removed.collect();
        let removed_regions = reported.filter(|region| state.was_removed(*region));
        // A rebuilt catalog may not know all replicas yet.
        let moved = old_replicas.iter().copied().filter(|_| !state.reshaping.is_unverified);
        let removed_regions = removed_regions.chain(moved).map(|region| region.0).collect();
        let unknown = request.replicas.iter().filter(|report| is_unknown(&state, RegionId(report.region)));
        let unknown_regions = unknown.take(REGIONS_MAX.into()).map(|report| {
            (
                RegionId(report.region),
                Report::from(report).ownership.map_or(0, |ownership| ownership.last_shift),
            )
        });
        let reports = request.replicas.iter().map(|report| (RegionId(report.region), Report::from(report)));
        let (replicas, unlisted): (BTreeMap<_, _>, BTreeMap<_, _>) =
            reports.partition(|(region, _)| holds(region));
        let replaced = unlisted.iter().filter(|(region, _)| state.recoveries.contains_key(region));
        let leads =
            replicas.iter().chain(replaced).filter(|(_, report)| report.leads && report.term > Term(0));
        self.core
            .hints
            .merge(leads.map(|(region, report)| (*region, Hint { term: report.term, leader: id })));
        let (wal_bytes, clock_ahead_ms) = (request.wal_bytes, request.clock_ahead_ms);
        let (disk, process) =
            (request.disk.unwrap_or_default(), Arc::new(request.process.unwrap_or_default()));
        self.core.soft.heard(
            term,
            id,
            Seen {
                at,
                wal_bytes,
                regions_filling_log: request
                    .regions_filling_log
                    .iter()
                    .take(REGIONS_MAX.into())
                    .copied()
                    .map(RegionId)
                    .collect(),
                memory_bytes: request.memory_bytes,
                clock_ahead_ms,
                accepts_older_data: request.accept_older_data,
                disk,
                replicas,
                unlisted: unlisted.into_iter().take(REGIONS_MAX.into()).collect(),
                old_replicas: Some(old_replicas),
                unknown_regions: unknown_regions.collect(),
                process: Arc::clone(&process),
            },
        );
        let log_records = if request.accept_older_data {
            self.core.soft.log_replaced(term, id, request.log_records);
            request.log_records
        } else {
            let noted = state.progress.log_records.get(&id).copied().unwrap_or_default();
            self.core.soft.log_reported(term, id, request.log_records, noted)
        };
        self.store_versions(id, versions_from_wire(request.versions)).await;
        let lease_ms = u64::try_from(self.core.lease.as_millis()).unwrap_or(u64::MAX);
        let (obstacle_to_stop, holds_rollout) = self.decide_rollout(term, id, &process);
        let mut replaced = state.nodes.iter().filter(|(_, node)| node.replaced_by == Some(id));
        Ok(HeartbeatResponse {
            lease_ms,
            log_records,
            register_again: false,
            removed_regions,
            epoch: state.epoch.0,
            replaces_lost: replaced.any(|(node, _)| state.has_replicas(*node)),
            obstacle_to_stop,
            holds_rollout,
        })
    }

    /// Returns the fields `obstacle_to_stop` and `holds_rollout` of the answer to a heartbeat.
    fn decide_rollout(&self, term: u64, node: NodeId, process: &ProcessReport) -> (String, Option<bool>) {
        let state = self.core.state();
        let decided = self.core.soft.decide(term, |view| {
            let known = Known { state: &state, view, now: Instant::now(), lease: self.core.lease };
            let holds =
                if process.broken_handlers.is_empty() { Some(false) } else { known.holds_rollout(node) };
            let obstacle = process.wants_to_stop.then(|| known.obstacle_to_stop(node)).flatten();
            if process.wants_to_stop && obstacle.is_none() {
                view.stopping.insert(node);
            }
            (obstacle.unwrap_or_default(), holds)
        });
        decided.unwrap_or_else(|| ("the catalog's leader has changed".to_owned(), None))
    }

    /// Stores the versions that a node has reported, if they have changed. After a failure, the next heartbeat tries again.
    async fn store_versions(&self, node: NodeId, versions: ProgramVersions) {
        let (state, set) = (self.core.state(), SetNodeVersions { node, versions });
        if state.versions.get(&node).is_none_or(|known| **known != set.versions)
            && state.nodes.get(&node).is_some_and(|node| set.fits(node))
            && let Err(error) = self.core.propose(&Command::SetNodeVersions(set)).await
        {
            tracing::debug!(%node, %error, "the versions of a node could not be stored");
        }
    }
}

pub(super) fn agent_type(wire: TypeDescriptor) -> AgentType {
    let methods = wire.methods.into_iter().map(|method| Method {
        name: method.name,
        read_only: method.read_only,
        key_field: method.key_field,
        request: method.request,
        response: method.response,
    });
    AgentType {
        name: wire.name,
        version: format!("{:032x}", xxh3_128(&wire.descriptors)),
        descriptors: wire.descriptors,
        methods: methods.collect(),
    }
}

#[tonic::async_trait]
impl Catalog for NodesService {
    async fn register_node(
        &self,
        request: Request<RegisterNodeRequest>,
    ) -> Result<Response<RegisterNodeResponse>, Status> {
        let response = self.register(request.into_inner()).await;
        response.map(Response::new).map_err(|error| of_grid_error(&error))
    }

    async fn heartbeat(
        &self,
        request: Request<HeartbeatRequest>,
    ) -> Result<Response<HeartbeatResponse>, Status> {
        let response = self.heartbeat(request.into_inner()).await;
        response.map(Response::new).map_err(|error| of_grid_error(&error))
    }

    async fn record_action(
        &self,
        request: Request<RecordActionRequest>,
    ) -> Result<Response<RecordActionResponse>, Status> {
        let recorded = self.core.record_action(request.into_inner()).await;
        let recorded = recorded.map_err(|error| of_grid_error(&error))?;
        Ok(Response::new(RecordActionResponse { index: recorded }))
    }

    async fn note_crash(
        &self,
        request: Request<NoteCrashRequest>,
    ) -> Result<Response<NoteCrashResponse>, Status> {
        let noted = self.core.note_crash(request.into_inner()).await;
        noted.map(Response::new).map_err(|error| of_grid_error(&error))
    }

    async fn read_clock(
        &self,
        _request: Request<ReadClockRequest>,
    ) -> Result<Response<ReadClockResponse>, Status> {
        Ok(Response::new(ReadClockResponse {
            now_ms: self.core.cluster_ms().unwrap_or(0),
            is_unconfirmed: !self.core.confirmation.is_recent(),
            epoch: self.core.state().epoch.0,
        }))
    }

    async fn report_routes(
        &self,
        request: Request<ReportRoutesRequest>,
    ) -> Result<Response<ReportRoutesResponse>, Status> {
        let from = request.extensions().get::<Remote>().and_then(|remote| remote.address);
        let term = self.core.confirm_lead().await.map_err(|error| of_grid_error(&error))?;
        self.core.applied_routes.record(
            term,
            request.into_inner(),
            from.map(|from| from.ip()),
            &self.core.state(),
        );
        Ok(Response::new(ReportRoutesResponse {}))
    }

    async fn announce(
        &self,
        request: Request<AnnounceRequest>,
    ) -> Result<Response<AnnounceResponse>, Status> {
        let response = self.core.announce(request.into_inner());
        response.map(Response::new).map_err(|error| of_grid_error(&error))
    }

    async fn change_topics(
        &self,
        request: Request<ChangeTopicsRequest>,
    ) -> Result<Response<ChangeTopicsResponse>, Status> {
        let response = self.core.change_topics(request.into_inner()).await;
        response.map(Response::new).map_err(|error| of_grid_error(&error))
    }

    async fn read_topics(
        &self,
        request: Request<ReadTopicsRequest>,
    ) -> Result<Response<ReadTopicsResponse>, Status> {
        let response = self.core.read_topics(request.into_inner()).await;
        response.map(Response::new).map_err(|error| of_grid_error(&error))
    }

    async fn change_definitions(
        &self,
        request: Request<ChangeDefinitionsRequest>,
    ) -> Result<Response<ChangeDefinitionsResponse>, Status> {
        let response = self.core.change_definitions(request.into_inner()).await;
        response.map(Response::new).map_err(|error| of_grid_error(&error))
    }

    async fn declare(&self, request: Request<DeclareRequest>) -> Result<Response<DeclareResponse>, Status> {
        let declared = self.core.declare(request.into_inner()).await;
        declared.map(|()| Response::new(DeclareResponse {})).map_err(|error| of_grid_error(&error))
    }

    async fn change_app(
        &self,
        request: Request<ChangeAppRequest>,
    ) -> Result<Response<ChangeAppResponse>, Status> {
        let response = self.core.change_app(request.into_inner()).await;
        response.map(Response::new).map_err(|error| of_grid_error(&error))
    }

    async fn restore_apps(
        &self,
        request: Request<RestoreAppsRequest>,
    ) -> Result<Response<RestoreAppsResponse>, Status> {
        let response = self.core.restore_apps(request.into_inner()).await;
        response.map(Response::new).map_err(|error| of_grid_error(&error))
    }

    async fn read_apps(
        &self,
        request: Request<ReadAppsRequest>,
    ) -> Result<Response<ReadAppsResponse>, Status> {
        let response = self.core.read_apps(request.into_inner()).await;
        response.map(Response::new).map_err(|error| of_grid_error(&error))
    }

    type WatchStream = Pin<Box<dyn Stream<Item = Result<RoutingTable, Status>> + Send>>;

    async fn watch(&self, request: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        if request.get_ref().format_version < FORMAT_VERSION_MIN {
            let text = "this server's program is too old for the cluster: start it with a newer one";
            return Err(of_grid_error(&GridError::new(Reason::WrongCluster, text)));
        }
        let Ok(permit) = Arc::clone(&self.watchers).try_acquire_owned() else {
            let message = format!("this catalog server has {WATCHERS_MAX} watchers already");
            let error = GridError::new(Reason::Overloaded, message).retry_after_ms(1_000);
            return Err(of_grid_error(&error));
        };
        tracing::debug!(watcher = %request.get_ref().watcher.escape_debug(), "a watcher has come");
        let watcher = Watcher {
            published: self.published.clone(),
            sent: None,
            core: Arc::clone(&self.core),
            draining: self.draining.clone(),
            _permit: permit,
        };
        // The transport pulls tables. A slow watcher causes no work, and gets the latest table next.
        let tables = futures::stream::unfold(Some(watcher), |watcher| async move {
            let mut watcher = watcher?;
            match watcher.next().await {
                Ok(Some(table)) => Some((Ok(table), Some(watcher))),
                Ok(None) => None,
                Err(error) => Some((Err(of_grid_error(&error)), None)),
            }
        });
        Ok(Response::new(Box::pin(tables)))
    }
}

/// One stream of the routing table.
struct Watcher {
    published: watch::Receiver<Arc<Published>>,
    /// The table that was sent last.
    sent: Option<Arc<Published>>,
    core: Arc<Core>,
    draining: CancellationToken,
    _permit: OwnedSemaphorePermit,
}

impl Watcher {
    /// Returns the next table: the first one immediately, the others after a change or after [`SEND_EVERY`].
    /// Returns `None` when the server stops.
    ///
    /// An unconfirmed server ends the stream, so that the watcher connects to another server. It still sends the first
    /// table, which names the other servers, and is the best one available if the catalog has lost its majority.
    async fn next(&mut self) -> Result<Option<RoutingTable>, GridError> {
        if self.sent.is_some() {
            tokio::select! {
                () = self.draining.cancelled() => return Ok(None),
                changed = self.published.changed() => if changed.is_err() { return Ok(None) },
                () = sleep(SEND_EVERY) => {}
            }
        }
        let is_unconfirmed = !self.core.confirmation.is_recent();
        if is_unconfirmed && self.sent.is_some() {
            let text = "no majority of the catalog confirms this server; another may know more";
            return Err(GridError::new(Reason::NoLeader, text));
        }
        let published = Arc::clone(&self.published.borrow_and_update());
        let table = published.for_watcher(self.sent.as_deref());
        self.sent = Some(published);
        let is_of_removed_server =
            is_unconfirmed && self.core.state().removed_servers.contains_key(&self.core.id);
        Ok(Some(RoutingTable { is_unconfirmed, is_of_removed_server, ..table }))
    }
}
