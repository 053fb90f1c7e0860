//! Operators' requests. Extensions forward them to the catalog as messages of `afdg.admin.v1`.

use crate::{
    CatalogClient,
    client::{PeerChannel, Repeat},
};
use afdg_proto::pb::admin::{self, cluster_client::ClusterClient};
use afdg_types::{GridError, limits::FRAME_BYTES_MAX};
use futures::{FutureExt, future::BoxFuture};
use std::time::Duration;

pub(crate) const READ_LIMIT: Duration = Duration::from_secs(2);
/// Timeout of a request for which the catalog commits one entry.
pub(crate) const WRITE_LIMIT: Duration = Duration::from_secs(5);
/// Timeout of a request for which the catalog commits an entry for each node.
const DRAIN_LIMIT: Duration = Duration::from_secs(30);
/// Longer than the catalog's own timeouts for the region nodes.
const TRANSFER_LIMIT: Duration = Duration::from_secs(15);

macro_rules! requests {
    ($limit:ident, $repeat:expr; $($(#[$doc:meta])* $name:ident = $method:ident($request:ident) -> $response:ident;)*) => {
        impl CatalogClient {
            $($(#[$doc])*
            pub fn $name(
                &self,
                request: admin::$request,
                within: Duration,
            ) -> BoxFuture<'_, Result<admin::$response, GridError>> {
                async move {
                    self.ask_leader(within, $limit, $repeat, |channel| {
                        let request = request.clone();
                        async move { stub(channel).$method(request).await }
                    })
                    .await
                }
                .boxed()
            })*
        }
    };
}

requests! {
    READ_LIMIT, Repeat::Always;
    status = get_status(GetStatusRequest) -> GetStatusResponse;
    nodes = list_nodes(ListNodesRequest) -> ListNodesResponse;
    regions = list_regions(ListRegionsRequest) -> ListRegionsResponse;
    types = list_types(ListTypesRequest) -> ListTypesResponse;
    audit = list_audit(ListAuditRequest) -> ListAuditResponse;
    settings = list_settings(ListSettingsRequest) -> ListSettingsResponse;
    rules = list_rules(ListRulesRequest) -> ListRulesResponse;
}

// The catalog records every change that it accepts. So a change with an unknown outcome is not retried here. The caller
// can safely request it again.
requests! {
    WRITE_LIMIT, Repeat::Unapplied;
    change_rules = change_rules(ChangeRulesRequest) -> ChangeRulesResponse;
    set_settings = set_settings(SetSettingsRequest) -> SetSettingsResponse;
    upgrade_cluster = upgrade_cluster(UpgradeClusterRequest) -> UpgradeClusterResponse;
    change_pause = change_pause(ChangePauseRequest) -> ChangePauseResponse;
    remove_type = remove_type(RemoveTypeRequest) -> RemoveTypeResponse;
    set_type_limits = set_type_limits(SetTypeLimitsRequest) -> SetTypeLimitsResponse;
    forget_node = forget_node(ForgetNodeRequest) -> ForgetNodeResponse;
    remove_catalog_server = remove_catalog_server(RemoveCatalogServerRequest) -> RemoveCatalogServerResponse;
    recover_region = recover_region(RecoverRegionRequest) -> RecoverRegionResponse;
    move_replica = move_replica(MoveReplicaRequest) -> MoveReplicaResponse;
    split_region = split_region(SplitRegionRequest) -> SplitRegionResponse;
    cancel_region_changes = cancel_region_changes(CancelRegionChangesRequest) -> CancelRegionChangesResponse;
    merge_regions = merge_regions(MergeRegionsRequest) -> MergeRegionsResponse;
}

requests! {
    DRAIN_LIMIT, Repeat::Unapplied;
    drain_nodes = drain_nodes(DrainNodesRequest) -> DrainNodesResponse;
}

requests! {
    TRANSFER_LIMIT, Repeat::Unapplied;
    /// Transfers the leadership of a region. The caller can check afterwards which replica leads.
    transfer_leader = transfer_leader(TransferLeaderRequest) -> TransferLeaderResponse;
}

fn stub(channel: PeerChannel) -> ClusterClient<PeerChannel> {
    ClusterClient::new(channel)
        .max_decoding_message_size(FRAME_BYTES_MAX)
        .max_encoding_message_size(FRAME_BYTES_MAX)
}
