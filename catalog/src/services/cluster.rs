//! `afdg.admin.v1.Cluster`: the service to which extensions forward operators' requests.
//!
//! Only the catalog's leader responds, because only the leader receives heartbeats.

use super::{Core, problems::ServerState, regions::slots_to_wire};
use crate::{
    hindrances::Hindrance,
    node_names::{name_in_record, name_nodes, name_peers},
    rollout::Known,
    soft::{Report, SeenServer, View},
};
use afdg_catalog_machine::{
    AgentType, CatalogState, ChangeRules, Command, Conditions, NodeState, Refusal, RemoveType, RuleChange,
    SetClusterSettings, SetTypeLimits,
};
use afdg_proto::{
    holds::{pause_to_wire, quarantine_to_wire},
    limits::{cluster_settings, type_limits},
    pb::admin::{
        self, CancelRegionChangesRequest, CancelRegionChangesResponse, ChangePauseRequest,
        ChangePauseResponse, ChangeRulesRequest, ChangeRulesResponse, DrainNodesRequest, DrainNodesResponse,
        ForgetNodeRequest, ForgetNodeResponse, GetStatusRequest, GetStatusResponse, ListAuditRequest,
        ListAuditResponse, ListNodesRequest, ListNodesResponse, ListRegionsRequest, ListRegionsResponse,
        ListRulesRequest, ListRulesResponse, ListSettingsRequest, ListSettingsResponse, ListTypesRequest,
        ListTypesResponse, MergeRegionsRequest, MergeRegionsResponse, MoveReplicaRequest,
        MoveReplicaResponse, RecoverRegionRequest, RecoverRegionResponse, RemoveCatalogServerRequest,
        RemoveCatalogServerResponse, RemoveTypeRequest, RemoveTypeResponse, SetSettingsRequest,
        SetSettingsResponse, SetTypeLimitsRequest, SetTypeLimitsResponse, SplitRegionRequest,
        SplitRegionResponse, TransferLeaderRequest, TransferLeaderResponse, UpgradeClusterRequest,
        UpgradeClusterResponse, change_rules_request, cluster_server::Cluster,
    },
    pb::internal::FollowerReport,
    rules::{rule_from_wire, rules_to_wire},
    status::of_grid_error,
};
use afdg_types::{
    ClusterSetting, ClusterSettings, GridError, NodeId, Reason, RegionId, TypeLimit, TypeLimits,
    UnknownLimit, limits::LIST_AUDIT_MAX,
};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    str::FromStr,
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

const AUDIT_RECORDS_DEFAULT: u32 = 100;

pub(crate) struct ClusterService {
    core: Arc<Core>,
}

/// The replicated state of the cluster, together with the latest reports of its servers.
pub(super) struct ClusterView {
    /// The replicated state.
    pub(super) state: Arc<CatalogState>,
    /// The latest reports of the servers, and the results of reachability checks.
    pub(super) soft: View,
    pub(super) now: Instant,
    pub(super) lease: Duration,
}

impl ClusterView {
    /// Confirms with a quorum that this server leads the catalog, and returns its current view.
    pub(super) async fn confirmed(core: &Core) -> Result<Self, GridError> {
        let term = core.confirm_lead().await?;
        let now = Instant::now();
        core.soft.begin(term, now);
        let soft = core.soft.view().unwrap_or_else(|| View::new(now));
        Ok(Self { state: core.state(), soft, now, lease: core.lease })
    }

    /// Returns the replica that leads `region`, if it has reported so within the lease.
    pub(super) fn leader_of(&self, region: RegionId) -> Option<(NodeId, Report)> {
        self.soft.recent_leader_of(region, self.now, self.lease)
    }

    /// Returns the number of regions whose leaders report that a backup is being restored.
    pub(super) fn regions_restoring(&self) -> usize {
        let reports = self.state.regions.keys().filter_map(|region| self.leader_of(*region));
        reports.filter(|(_, report)| report.is_restoring).count()
    }

    pub(super) fn known(&self) -> Known<'_> {
        Known { state: &self.state, view: &self.soft, now: self.now, lease: self.lease }
    }

    /// Returns the time that has passed since `at`.
    pub(super) fn since(&self, at: Instant) -> Duration {
        self.now.saturating_duration_since(at)
    }
}

impl ClusterService {
    pub(crate) fn new(core: Arc<Core>) -> Self {
        Self { core }
    }

    async fn view(&self) -> Result<ClusterView, Status> {
        ClusterView::confirmed(&self.core).await.map_err(|error| of_grid_error(&error))
    }

    fn status(&self, cluster: &ClusterView) -> GetStatusResponse {
        let state = &cluster.state;
        // No agent depends on a region without slots.
        let regions = state.regions.iter().filter(|(_, region)| !region.slots.is_empty());
        let wanted = usize::from(state.replicas_wanted());
        let is_live = |id: &&NodeId| state.nodes.get(*id).is_some_and(|node| node.state == NodeState::Live);
        let lacking = regions.clone().filter(|(_, r)| r.replicas.iter().filter(is_live).count() < wanted);
        let led = regions.clone().filter(|(id, _)| cluster.leader_of(**id).is_some());
        let live = cluster.soft.nodes.iter().filter(|(id, _)| is_live(id));
        let disks = live.map(|(_, seen)| seen.disk).filter(|disk| disk.total_bytes > 0);
        // A removed server is listed until it is no longer a member.
        let servers: BTreeSet<u64> = self.core.servers().union(&self.core.log.members()).copied().collect();
        let catalog = servers.into_iter().map(|id| self.server(cluster, id));
        let (applied_routes, lags) = self.core.applied_routes.list(self.core.lead().term, state);
        let regions_per_node = ClusterSettings::of(&state.settings).get(ClusterSetting::RegionsPerNode);
        let conditions = cluster.conditions(self.core.world.clock.now_ms());
        let (troubles, trouble_details) =
            super::problems::to_wire(self.core.problems(cluster, &conditions, lags));
        GetStatusResponse {
            cluster_id: state.cluster.as_ref().map(|cluster| cluster.id.0.clone()).unwrap_or_default(),
            routing_epoch: state.epoch.0,
            pauses: state.holds.pauses.iter().map(pause_to_wire).collect(),
            quarantines: state.holds.crashes.iter().filter_map(quarantine_to_wire).collect(),
            catalog: catalog.collect(),
            nodes_live: count(state.nodes_live().count()),
            nodes_known: count(state.nodes.iter().filter(|(id, node)| !state.has_left(**id, node)).count()),
            replicas_moving: count(state.moves.len()),
            regions: count(regions.count()),
            regions_with_leader: count(led.count()),
            regions_under_replicated: count(lacking.count()),
            types: count(state.types.len()),
            replicas_wanted: state.replicas_wanted().into(),
            nodes_short_of_disk: count(disks.clone().filter(|disk| disk.is_short).count()),
            disk_free_bytes_min: disks.map(|disk| disk.free_bytes).min().unwrap_or_default(),
            troubles,
            trouble_details,
            format_version: state.format_version(),
            format_version_available: self.core.format_version,
            applied_routes,
            regions_restoring: count(cluster.regions_restoring()),
            shifts: state.shifts.iter().map(|shift| cluster.shift_to_wire(shift, &conditions)).collect(),
            region_changes: cluster.region_changes(&conditions),
            regions_per_node: u32::try_from(regions_per_node).unwrap_or(u32::MAX),
        }
    }

    fn server(&self, cluster: &ClusterView, id: u64) -> admin::CatalogServer {
        let address = self.core.addresses.of(id).unwrap_or_default();
        if id == self.core.id {
            let (leader, state) = (true, "leader".to_owned());
            let applied_index = self.core.log.applied_index();
            let clock_ahead_ms = self.core.clock.ahead_ms().unwrap_or(0);
            let program_version = afdg_types::PROGRAM_VERSION.to_owned();
            return admin::CatalogServer {
                id,
                address,
                leader,
                applied_index,
                state,
                clock_ahead_ms,
                program_version,
            };
        }
        let is_member = self.core.log.members().contains(&id);
        let state = match cluster.state_of(id) {
            _ if cluster.state.removed_servers.contains_key(&id) => "leaving",
            ServerState::Follower if !is_member => "joining",
            ServerState::Follower => "follower",
            ServerState::Silent => "silent",
            ServerState::Unknown => "unknown",
        };
        let seen = cluster.soft.servers.get(&id);
        admin::CatalogServer {
            id,
            address,
            leader: false,
            applied_index: seen.map_or(0, |seen| seen.applied_index),
            state: state.to_owned(),
            clock_ahead_ms: seen.map_or(0, SeenServer::clock_ahead_ms),
            program_version: seen.map(|seen| seen.program_version.clone()).unwrap_or_default(),
        }
    }
}

fn count(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

fn nodes(cluster: &ClusterView) -> Vec<admin::Node> {
    let state = &cluster.state;
    let leaders: Vec<NodeId> =
        state.regions.keys().filter_map(|region| Some(cluster.leader_of(*region)?.0)).collect();
    let nodes = state.nodes.iter().map(|(id, node)| {
        let seen = cluster.soft.nodes.get(id);
        let disk = seen.map(|seen| seen.disk).unwrap_or_default();
        let ago = seen.map(|seen| cluster.now.saturating_duration_since(seen.at).as_millis());
        let process = seen.map(|seen| Arc::clone(&seen.process)).unwrap_or_default();
        admin::Node {
            id: id.0,
            name: node.name.clone(),
            address: node.address.clone(),
            zone: node.zone.clone(),
            state: node.state.to_string(),
            replicas: count(state.regions.values().filter(|region| region.replicas.contains(id)).count()),
            leaders: count(leaders.iter().filter(|leader| *leader == id).count()),
            last_seen_ms: ago.map(|ago| u64::try_from(ago).unwrap_or(u64::MAX)),
            wal_bytes: seen.map_or(0, |seen| seen.wal_bytes),
            memory_bytes: seen.map_or(0, |seen| seen.memory_bytes),
            types: node.types.iter().cloned().collect(),
            disk_free_bytes: disk.free_bytes,
            disk_total_bytes: disk.total_bytes,
            disk_is_short: disk.is_short,
            problem: cluster.address_problem(*id, node).unwrap_or_default(),
            clock_ahead_ms: seen.map_or(0, |seen| seen.clock_ahead_ms),
            is_drained: state.drains.contains_key(id),
            has_left: state.has_left(*id, node),
            program_version: process.program_version.clone(),
            workers: process.workers,
            worker_memory_bytes: process.worker_memory_bytes,
            obstacle_to_stop: Some(cluster.known().obstacle_to_stop(*id).unwrap_or_default()),
            recent_schemas: process.recent_schemas.clone(),
        }
    });
    nodes.collect()
}

fn regions(cluster: &ClusterView, conditions: &Conditions) -> Vec<admin::Region> {
    let regions = cluster.state.regions.iter().map(|(id, region)| {
        let leader = cluster.leader_of(*id);
        let follower = |report| follower(report, &cluster.state);
        let followers = leader.as_ref().map(|(_, report)| report.followers.iter().map(follower).collect());
        let leader = leader.as_ref();
        admin::Region {
            id: id.0,
            slots: slots_to_wire(&region.slots),
            replicas: region.replicas.iter().map(|node| node.0).collect(),
            leader: leader.map_or(0, |(node, _)| node.0),
            term: leader.map_or(0, |(_, report)| report.term.0),
            applied_index: leader.map_or(0, |(_, report)| report.applied_index),
            agents_active: leader.map_or(0, |(_, report)| report.agents_active),
            state: region.phase.to_string(),
            followers: followers.unwrap_or_default(),
            stored_bytes: leader.map_or(0, |(_, report)| report.stored_bytes),
            shift: cluster.state.shift_of(*id).map(|shift| cluster.shift_to_wire(shift, conditions)),
            r#move: cluster.state.moves.get(id).map(|planned| admin::ReplicaMove {
                to_node: planned.to.0,
                from_node: planned.from.map_or(0, |from| from.0),
                reason: name_nodes(&cluster.state, &planned.cause.reason(planned.from)),
                started_ms_ago: conditions.now_ms.saturating_sub(planned.started_ms),
                obstacle: Hindrance::of_move(
                    (*id, planned),
                    &cluster.state,
                    &cluster.soft,
                    cluster.now,
                    cluster.lease,
                )
                .map(|hindrance| name_nodes(&cluster.state, &hindrance.to_string()))
                .unwrap_or_default(),
            }),
        }
    });
    regions.collect()
}

fn follower(report: &FollowerReport, state: &CatalogState) -> admin::Follower {
    let FollowerReport { node, lag_entries, silent_ms, problem, is_copying, copy_problem } = report.clone();
    let problem = name_peers(state, if copy_problem.is_empty() { &problem } else { &copy_problem });
    admin::Follower { node, lag_entries, silent_ms, problem, is_copying }
}

fn describe(agent_type: &AgentType, state: &CatalogState) -> admin::AgentType {
    let methods = agent_type.methods.iter().map(|method| admin::Method {
        name: method.name.clone(),
        read_only: method.read_only,
        key_field: method.key_field,
        request: method.request.clone(),
        response: method.response.clone(),
    });
    admin::AgentType {
        name: agent_type.name.clone(),
        methods: methods.collect(),
        version: agent_type.version.clone(),
        // The extension adds them from its routes.
        versions: Vec::new(),
        app: String::new(),
        release: 0,
        descriptors: agent_type.descriptors.clone(),
        limits: type_limits(&limits_of(&agent_type.name, state)),
    }
}

fn limits_of(name: &str, state: &CatalogState) -> TypeLimits {
    state.limits.get(name).map(TypeLimits::of).unwrap_or_default()
}

/// Combines new values and resets into one map. `None` stands for a reset to the default.
fn changes<T: FromStr<Err = UnknownLimit> + Ord>(
    set: HashMap<String, u64>,
    reset: Vec<String>,
) -> Result<BTreeMap<T, Option<u64>>, GridError> {
    let invalid =
        |field: &str, text: String| GridError::new(Reason::InvalidRequest, text).with("field", field);
    let mut changes = BTreeMap::new();
    for (name, value) in set {
        changes.insert(
            name.parse().map_err(|error: UnknownLimit| invalid("set", error.to_string()))?,
            Some(value),
        );
    }
    for name in reset {
        let changed = name.parse().map_err(|error: UnknownLimit| invalid("reset", error.to_string()))?;
        if changes.insert(changed, None).is_some() {
            return Err(invalid("reset", format!("{name} is to be set and to be reset, or reset twice")));
        }
    }
    Ok(changes)
}

impl Core {
    fn settings(&self) -> Vec<admin::Setting> {
        cluster_settings(&ClusterSettings::of(&self.state().settings))
    }

    async fn set_settings(&self, request: SetSettingsRequest) -> Result<SetSettingsResponse, GridError> {
        let SetSettingsRequest { set, reset, actor, reason } = request;
        let settings = changes(set, reset)?;
        self.confirm_lead().await?;
        let at_ms = self.world.clock.now_ms();
        self.propose(&Command::SetClusterSettings(SetClusterSettings { actor, reason, settings, at_ms }))
            .await?;
        Ok(SetSettingsResponse { settings: self.settings() })
    }

    async fn change_rules(&self, request: ChangeRulesRequest) -> Result<ChangeRulesResponse, GridError> {
        let ChangeRulesRequest { change, actor, reason, identity } = request;
        let change = match change {
            Some(change_rules_request::Change::Add(rule)) => RuleChange::Add(rule_from_wire(rule)?),
            Some(change_rules_request::Change::Remove(number)) => RuleChange::Remove(number),
            None => return Err(GridError::malformed("change", "the request adds no rule and removes none")),
        };
        self.confirm_lead().await?;
        let rules = self.state().rules.clone();
        // The extension may not know yet that the caller is no longer an administrator. Without rules, it alone knows
        // whether it is open.
        if !rules.is_empty() && !rules.may_administer(&identity) {
            let text = format!("'{identity}' may not change the access rules");
            return Err(GridError::new(Reason::AccessDenied, text));
        }
        // Before format version 21, the command itself would remove the last rule.
        if matches!(change, RuleChange::Remove(last) if rules.iter().map(|(number, _)| number).eq([last])) {
            return Err(self.refused(&Refusal::LocksOut { identity }));
        }
        if let RuleChange::Add(rule) = &change {
            // A second copy would keep the permission alive after the removal of the first.
            if rules.iter().any(|(_, known)| known == rule) {
                return Ok(ChangeRulesResponse { rules: rules_to_wire(&rules) });
            }
            rules.check_room_for(rule).map_err(|error| GridError::malformed("rule", error))?;
            rule.check_new().map_err(|error| GridError::new(Reason::InvalidRequest, error.to_string()))?;
        }
        let at_ms = self.world.clock.now_ms();
        self.propose(&Command::ChangeRules(ChangeRules { actor, reason, identity, change, at_ms })).await?;
        Ok(ChangeRulesResponse { rules: rules_to_wire(&self.state().rules) })
    }

    async fn remove_type(&self, request: RemoveTypeRequest) -> Result<RemoveTypeResponse, GridError> {
        let RemoveTypeRequest { r#type: agent_type, actor, reason } = request;
        self.confirm_lead().await?;
        let at_ms = self.world.clock.now_ms();
        self.propose(&Command::RemoveType(RemoveType { actor, reason, agent_type, at_ms })).await?;
        Ok(RemoveTypeResponse {})
    }

    async fn set_type_limits(
        &self,
        request: SetTypeLimitsRequest,
    ) -> Result<SetTypeLimitsResponse, GridError> {
        let SetTypeLimitsRequest { r#type: agent_type, set, reset, actor, reason } = request;
        let limits = changes::<TypeLimit>(set, reset)?;
        self.confirm_lead().await?;
        let at_ms = self.world.clock.now_ms();
        let name = agent_type.clone();
        let command = Command::SetTypeLimits(SetTypeLimits { actor, reason, agent_type, limits, at_ms });
        self.propose(&command).await?;
        Ok(SetTypeLimitsResponse { limits: type_limits(&limits_of(&name, &self.state())) })
    }
}

#[tonic::async_trait]
impl Cluster for ClusterService {
    async fn get_status(
        &self,
        _request: Request<GetStatusRequest>,
    ) -> Result<Response<GetStatusResponse>, Status> {
        let cluster = self.view().await?;
        Ok(Response::new(self.status(&cluster)))
    }

    async fn list_nodes(
        &self,
        _request: Request<ListNodesRequest>,
    ) -> Result<Response<ListNodesResponse>, Status> {
        let cluster = self.view().await?;
        Ok(Response::new(ListNodesResponse { nodes: nodes(&cluster) }))
    }

    async fn list_regions(
        &self,
        _request: Request<ListRegionsRequest>,
    ) -> Result<Response<ListRegionsResponse>, Status> {
        let cluster = self.view().await?;
        let conditions = cluster.conditions(self.core.world.clock.now_ms());
        let regions = regions(&cluster, &conditions);
        Ok(Response::new(ListRegionsResponse { regions, changes: cluster.region_changes(&conditions) }))
    }

    async fn list_types(
        &self,
        _request: Request<ListTypesRequest>,
    ) -> Result<Response<ListTypesResponse>, Status> {
        let cluster = self.view().await?;
        let types = cluster.state.types.values().map(|agent_type| describe(agent_type, &cluster.state));
        Ok(Response::new(ListTypesResponse { types: types.collect(), ..ListTypesResponse::default() }))
    }

    async fn list_audit(
        &self,
        request: Request<ListAuditRequest>,
    ) -> Result<Response<ListAuditResponse>, Status> {
        let cluster = self.view().await?;
        let ListAuditRequest { limit, page_token } = request.into_inner();
        // The extension has checked the token. It asks for one more record, to see whether the page is the last.
        let before = page_token.parse().unwrap_or(u64::MAX);
        let limit = if limit == 0 { AUDIT_RECORDS_DEFAULT } else { limit.min(LIST_AUDIT_MAX + 1) };
        let records =
            cluster.state.audit.before(before).map(|record| name_in_record(&cluster.state, record.clone()));
        let records = records.map(|record| admin::AuditRecord {
            index: record.index,
            at_ms: record.at_ms,
            actor: record.actor,
            reason: record.reason,
            action: record.action,
        });
        let records = records.take(usize::try_from(limit).unwrap_or(usize::MAX)).collect();
        Ok(Response::new(ListAuditResponse { records, ..ListAuditResponse::default() }))
    }

    async fn transfer_leader(
        &self,
        request: Request<TransferLeaderRequest>,
    ) -> Result<Response<TransferLeaderResponse>, Status> {
        let result: Result<(), GridError> = self.core.transfer_leader(request.into_inner()).await;
        result.map(|()| Response::new(TransferLeaderResponse {})).map_err(|error| of_grid_error(&error))
    }

    async fn drain_nodes(
        &self,
        request: Request<DrainNodesRequest>,
    ) -> Result<Response<DrainNodesResponse>, Status> {
        let result = self.core.drain_nodes(request.into_inner()).await;
        result.map(Response::new).map_err(|error| of_grid_error(&error))
    }

    async fn forget_node(
        &self,
        request: Request<ForgetNodeRequest>,
    ) -> Result<Response<ForgetNodeResponse>, Status> {
        let result = self.core.forget_node(request.into_inner()).await;
        result.map(Response::new).map_err(|error| of_grid_error(&error))
    }

    async fn move_replica(
        &self,
        request: Request<MoveReplicaRequest>,
    ) -> Result<Response<MoveReplicaResponse>, Status> {
        let result: Result<(), GridError> = self.core.move_replica(request.into_inner()).await;
        result.map(|()| Response::new(MoveReplicaResponse {})).map_err(|error| of_grid_error(&error))
    }

    async fn split_region(
        &self,
        request: Request<SplitRegionRequest>,
    ) -> Result<Response<SplitRegionResponse>, Status> {
        let result = self.core.split_region(request.into_inner()).await;
        result.map(Response::new).map_err(|error| of_grid_error(&error))
    }

    async fn merge_regions(
        &self,
        request: Request<MergeRegionsRequest>,
    ) -> Result<Response<MergeRegionsResponse>, Status> {
        let result = self.core.merge_regions(request.into_inner()).await;
        result.map(Response::new).map_err(|error| of_grid_error(&error))
    }

    async fn cancel_region_changes(
        &self,
        request: Request<CancelRegionChangesRequest>,
    ) -> Result<Response<CancelRegionChangesResponse>, Status> {
        let result = self.core.cancel_region_changes(request.into_inner()).await;
        result.map(Response::new).map_err(|error| of_grid_error(&error))
    }

    async fn recover_region(
        &self,
        request: Request<RecoverRegionRequest>,
    ) -> Result<Response<RecoverRegionResponse>, Status> {
        let result = self.core.recover_region(request.into_inner()).await;
        result.map(Response::new).map_err(|error| of_grid_error(&error))
    }

    async fn remove_catalog_server(
        &self,
        request: Request<RemoveCatalogServerRequest>,
    ) -> Result<Response<RemoveCatalogServerResponse>, Status> {
        let result: Result<(), GridError> = self.core.remove_catalog_server(request.into_inner()).await;
        result.map(|()| Response::new(RemoveCatalogServerResponse {})).map_err(|error| of_grid_error(&error))
    }

    async fn list_settings(
        &self,
        _request: Request<ListSettingsRequest>,
    ) -> Result<Response<ListSettingsResponse>, Status> {
        self.view().await?;
        Ok(Response::new(ListSettingsResponse { settings: self.core.settings() }))
    }

    async fn list_rules(
        &self,
        _request: Request<ListRulesRequest>,
    ) -> Result<Response<ListRulesResponse>, Status> {
        self.view().await?;
        let rules = rules_to_wire(&self.core.state().rules);
        Ok(Response::new(ListRulesResponse { rules, ..ListRulesResponse::default() }))
    }

    async fn change_pause(
        &self,
        request: Request<ChangePauseRequest>,
    ) -> Result<Response<ChangePauseResponse>, Status> {
        let result = self.core.change_pause(request.into_inner()).await;
        result.map(Response::new).map_err(|error| of_grid_error(&error))
    }

    async fn change_rules(
        &self,
        request: Request<ChangeRulesRequest>,
    ) -> Result<Response<ChangeRulesResponse>, Status> {
        let result = self.core.change_rules(request.into_inner()).await;
        result.map(Response::new).map_err(|error| of_grid_error(&error))
    }

    async fn upgrade_cluster(
        &self,
        request: Request<UpgradeClusterRequest>,
    ) -> Result<Response<UpgradeClusterResponse>, Status> {
        let result = self.core.upgrade(&self.view().await?, request.into_inner()).await;
        result.map(Response::new).map_err(|error| of_grid_error(&error))
    }

    async fn set_settings(
        &self,
        request: Request<SetSettingsRequest>,
    ) -> Result<Response<SetSettingsResponse>, Status> {
        let result = self.core.set_settings(request.into_inner()).await;
        result.map(Response::new).map_err(|error| of_grid_error(&error))
    }

    async fn remove_type(
        &self,
        request: Request<RemoveTypeRequest>,
    ) -> Result<Response<RemoveTypeResponse>, Status> {
        let result = self.core.remove_type(request.into_inner()).await;
        result.map(Response::new).map_err(|error| of_grid_error(&error))
    }

    async fn set_type_limits(
        &self,
        request: Request<SetTypeLimitsRequest>,
    ) -> Result<Response<SetTypeLimitsResponse>, Status> {
        let result = self.core.set_type_limits(request.into_inner()).await;
        result.map(Response::new).map_err(|error| of_grid_error(&error))
    }
}
