//! `afdg.admin.v1.Cluster`: forwards requests to the catalog. Agent types are also available from the routes.

use crate::{
    access::signed,
    admin::region_questions::page_number,
    caller::Caller,
    config::ADMIN_TIME_DEFAULT,
    grpc::{headers, room::Room},
};
use afdg_catalog_client::{CatalogClient, Routes};
use afdg_proto::{
    pb::admin::{
        AgentType, CancelRegionChangesRequest, CancelRegionChangesResponse, ChangePauseRequest,
        ChangePauseResponse, ChangeRulesRequest, ChangeRulesResponse, DrainNodesRequest, DrainNodesResponse,
        ForgetNodeRequest, ForgetNodeResponse, GetStatusRequest, GetStatusResponse, ListAuditRequest,
        ListAuditResponse, ListNodesRequest, ListNodesResponse, ListRegionsRequest, ListRegionsResponse,
        ListRulesRequest, ListRulesResponse, ListSettingsRequest, ListSettingsResponse, ListTypesRequest,
        ListTypesResponse, MergeRegionsRequest, MergeRegionsResponse, MoveReplicaRequest,
        MoveReplicaResponse, RecoverRegionRequest, RecoverRegionResponse, RemoveCatalogServerRequest,
        RemoveCatalogServerResponse, RemoveTypeRequest, RemoveTypeResponse, SetSettingsRequest,
        SetSettingsResponse, SetTypeLimitsRequest, SetTypeLimitsResponse, SplitRegionRequest,
        SplitRegionResponse, TransferLeaderRequest, TransferLeaderResponse, Trouble, UpgradeClusterRequest,
        UpgradeClusterResponse, cluster_server::Cluster, trouble::Kind,
    },
    status::of_grid_error,
};
use afdg_router::Router;
use afdg_runtime::{Apart, CLOCK_OFF_MS_MAX, ClusterClock};
use afdg_types::{
    GridError,
    limits::{CALL_TIMEOUT_MS_MAX, LIST_AUDIT_MAX},
};
use std::{sync::Arc, time::Duration};
use tonic::{Request, Response, Status, metadata::MetadataMap};

pub(crate) struct ClusterAdmin {
    pub(crate) catalog: CatalogClient,
    pub(crate) router: Router,
    pub(crate) clock: Arc<ClusterClock>,
    pub(crate) caller: Caller,
}

/// Timeout for listing types from the catalog, before the routes are used instead.
const TYPES_WITHIN: Duration = Duration::from_secs(1);

const AUDIT_RECORDS_DEFAULT: u32 = 100;

/// Returns the timeout of an admin request.
pub(crate) fn time_for(metadata: &MetadataMap) -> Result<Duration, Status> {
    let timeout = headers::timeout(metadata.as_ref()).map_err(|error| of_grid_error(&error))?;
    Ok(timeout.unwrap_or(ADMIN_TIME_DEFAULT).min(Duration::from_millis(CALL_TIMEOUT_MS_MAX)))
}

pub(crate) fn reply<T>(result: Result<T, GridError>) -> Result<Response<T>, Status> {
    result.map(Response::new).map_err(|error| of_grid_error(&error))
}

impl ClusterAdmin {
    /// Returns the catalog's status. The catalog checks the clocks of its servers and of region nodes, and
    /// this method adds a warning about the extension's own clock.
    async fn status(
        &self,
        request: GetStatusRequest,
        within: Duration,
    ) -> Result<GetStatusResponse, GridError> {
        let mut status = self.catalog.status(request, within).await?;
        let ahead_ms = self.clock.ahead_ms().unwrap_or(0);
        if ahead_ms.unsigned_abs() > CLOCK_OFF_MS_MAX {
            let text = "the clock of the extension that was asked is";
            let rest = "the cluster's time; set it. Until then it is corrected";
            let text = format!("{text} {} {rest}", Apart(ahead_ms));
            status.troubles.push(text.clone());
            status.trouble_details.push(Trouble { text, kind: Kind::WrongClock.into(), blocked_region: 0 });
        }
        Ok(status)
    }

    /// Lists the types from the catalog or, if it does not respond, from the last received routes. Clients
    /// need the types to call agents, and calls work without the catalog.
    async fn types(
        &self,
        caller: &Caller,
        request: ListTypesRequest,
        within: Duration,
    ) -> Result<ListTypesResponse, GridError> {
        let last = request.page_token;
        let types = match self.catalog.types(ListTypesRequest::default(), within.min(TYPES_WITHIN)).await {
            Ok(listed) => listed.types,
            Err(error) => {
                let routes = self.router.routes();
                if !routes.ready {
                    return Err(error);
                }
                routes.types.values().map(|known| known.as_ref().into()).collect()
            }
        };
        let known = types.into_iter().filter(|found| caller.access.may_know(&caller.who, &found.name));
        let routes = self.router.routes();
        Ok(page_of(known.map(|known| with_versions(known, &routes)).collect(), &last))
    }

    /// Lists the access rules. A caller that may not observe the cluster sees only the rules for itself.
    async fn rules(
        &self,
        caller: &Caller,
        request: ListRulesRequest,
        within: Duration,
    ) -> Result<ListRulesResponse, GridError> {
        let mut listed = self.catalog.rules(request, within).await?;
        listed.partial = !caller.access.may_observe(&caller.who);
        if listed.partial {
            listed.rules.retain(|rule| caller.who.is_meant_by(&rule.who));
        }
        Ok(ListRulesResponse { identity: caller.who.to_string(), ..listed })
    }

    async fn audit(
        &self,
        request: ListAuditRequest,
        within: Duration,
    ) -> Result<ListAuditResponse, GridError> {
        // The token is the index of the previous page's last record.
        let before = page_number(&request.page_token)?;
        let limit =
            if request.limit == 0 { AUDIT_RECORDS_DEFAULT } else { request.limit.min(LIST_AUDIT_MAX) };
        // A catalog server of the last release ignores the token, but has at most one full page.
        let newest = if before.is_some() { u32::MAX } else { limit.saturating_add(1) };
        let request = ListAuditRequest { limit: newest, ..request };
        let mut records = self.catalog.audit(request, within).await?.records;
        records.retain(|record| before.is_none_or(|before| record.index < before));
        let left = records.len();
        records.truncate(limit as usize);
        let records = Room::new().first_of(records);
        let next = records.last().filter(|_| records.len() < left).map(|last| last.index.to_string());
        Ok(ListAuditResponse { records, next_page_token: next.unwrap_or_default() })
    }
}

/// Returns the page of types after the name `last`. Types are sorted by name, and the page token is the last
/// name of the previous page.
fn page_of(mut types: Vec<AgentType>, last: &str) -> ListTypesResponse {
    types.sort_by(|a, b| a.name.cmp(&b.name));
    types.retain(|agent_type| agent_type.name.as_str() > last);
    let left = types.len();
    let types = Room::new().first_of(types);
    let next = types.last().filter(|_| types.len() < left).map(|last| last.name.clone());
    ListTypesResponse { types, next_page_token: next.unwrap_or_default() }
}

/// Adds the versions that nodes host to the description of a type.
pub(crate) fn with_versions(agent_type: AgentType, routes: &Routes) -> AgentType {
    let app = routes.apps.owner_of(&agent_type.name).unwrap_or_default().to_owned();
    let release = routes.apps.current_with(&agent_type.name).map_or(0, |release| release.number);
    AgentType { versions: routes.versions_of(&agent_type.name), app, release, ..agent_type }
}

/// Implements the service. A request that changes something gets the verified identity of the caller as its actor.
macro_rules! pass_on {
    (
        reads { $($read:ident($read_request:ident) -> $read_response:ident = $($ask:ident).+;)* }
        changes { $($change:ident($request:ident) -> $response:ident = $($make:ident).+;)* }
    ) => {
        #[tonic::async_trait]
        impl Cluster for ClusterAdmin {
            $(async fn $read(&self, request: Request<$read_request>) -> Result<Response<$read_response>, Status> {
                let within = time_for(request.metadata())?;
                reply(self.$($ask).+(request.into_inner(), within).await)
            })*

            $(async fn $change(&self, request: Request<$request>) -> Result<Response<$response>, Status> {
                let within = time_for(request.metadata())?;
                reply(self.$($make).+(signed(request, |request| &mut request.actor), within).await)
            })*

            async fn list_types(
                &self,
                request: Request<ListTypesRequest>,
            ) -> Result<Response<ListTypesResponse>, Status> {
                let (within, caller) = (time_for(request.metadata())?, self.caller.of(request.extensions()));
                reply(self.types(&caller, request.into_inner(), within).await)
            }

            async fn list_rules(
                &self,
                request: Request<ListRulesRequest>,
            ) -> Result<Response<ListRulesResponse>, Status> {
                let (within, caller) = (time_for(request.metadata())?, self.caller.of(request.extensions()));
                reply(self.rules(&caller, request.into_inner(), within).await)
            }

            async fn change_rules(
                &self,
                request: Request<ChangeRulesRequest>,
            ) -> Result<Response<ChangeRulesResponse>, Status> {
                let (within, caller) = (time_for(request.metadata())?, self.caller.of(request.extensions()));
                let mut request = signed(request, |request| &mut request.actor);
                request.identity = caller.who.name_as_administrator(&caller.access.rules());
                reply(self.catalog.change_rules(request, within).await)
            }
        }
    };
}

pass_on! {
    reads {
    get_status(GetStatusRequest) -> GetStatusResponse = status;
    list_nodes(ListNodesRequest) -> ListNodesResponse = catalog.nodes;
    list_regions(ListRegionsRequest) -> ListRegionsResponse = catalog.regions;
    list_audit(ListAuditRequest) -> ListAuditResponse = audit;
    list_settings(ListSettingsRequest) -> ListSettingsResponse = catalog.settings;
    }
    changes {
    transfer_leader(TransferLeaderRequest) -> TransferLeaderResponse = catalog.transfer_leader;
    drain_nodes(DrainNodesRequest) -> DrainNodesResponse = catalog.drain_nodes;
    forget_node(ForgetNodeRequest) -> ForgetNodeResponse = catalog.forget_node;
    remove_catalog_server(RemoveCatalogServerRequest) -> RemoveCatalogServerResponse = catalog.remove_catalog_server;
    recover_region(RecoverRegionRequest) -> RecoverRegionResponse = catalog.recover_region;
    move_replica(MoveReplicaRequest) -> MoveReplicaResponse = catalog.move_replica;
    split_region(SplitRegionRequest) -> SplitRegionResponse = catalog.split_region;
    merge_regions(MergeRegionsRequest) -> MergeRegionsResponse = catalog.merge_regions;
    cancel_region_changes(CancelRegionChangesRequest) -> CancelRegionChangesResponse = catalog.cancel_region_changes;
    set_type_limits(SetTypeLimitsRequest) -> SetTypeLimitsResponse = catalog.set_type_limits;
    change_pause(ChangePauseRequest) -> ChangePauseResponse = catalog.change_pause;
    remove_type(RemoveTypeRequest) -> RemoveTypeResponse = catalog.remove_type;
    set_settings(SetSettingsRequest) -> SetSettingsResponse = catalog.set_settings;
    upgrade_cluster(UpgradeClusterRequest) -> UpgradeClusterResponse = catalog.upgrade_cluster;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_types_come_page_by_page() {
        let named = |name: &str| AgentType {
            name: name.to_owned(),
            descriptors: vec![0; 1024 * 1024].into(),
            ..AgentType::default()
        };
        let types: Vec<_> = ["e", "d", "c", "b", "a"].map(named).into();
        let page = |last| {
            let page = page_of(types.clone(), last);
            let names: String = page.types.into_iter().map(|agent_type| agent_type.name).collect();
            (names, page.next_page_token)
        };
        assert_eq!(page(""), ("abc".to_owned(), "c".to_owned()));
        assert_eq!(page("c"), ("de".to_owned(), String::new()));
    }
}
