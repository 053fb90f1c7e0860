//! An operator's purge: first the rows of all regions, then the files of all nodes. The client's token has the progress.

use super::region_questions::region_deadline;
use afdg_catalog_client::{CatalogClient, Routes};
use afdg_proto::pb::{
    admin::{NotPurged, PurgeDeletedRequest, PurgeDeletedResponse},
    internal::{
        PurgeFilesRequest, PurgeFilesResponse, PurgeProgress, PurgeRowsRequest, RecordActionRequest,
        record_action_request::Action,
    },
};
use afdg_region_client::RegionClient;
use afdg_router::{Router, ask_leader};
use afdg_types::{CallError, Feature, GridError, NodeId, Reason, RegionId, RequestDigest, Retry};
use bytes::Bytes;
use futures::{StreamExt, stream};
use prost::Message;
use std::time::Duration;
use tokio::time::Instant;

/// Time after which a request returns its progress.
const STEP: Duration = Duration::from_secs(1);
/// Interval at which the nodes are asked, or the routes are read while replicas move.
const POLL: Duration = Duration::from_millis(250);
/// Maximum number of regions or nodes that are asked at the same time.
const ASKED_AT_ONCE: usize = 16;

/// Continues a purge, or begins one.
pub(super) async fn advance(
    router: &Router,
    catalog: &CatalogClient,
    request: PurgeDeletedRequest,
    until: Instant,
) -> Result<PurgeDeletedResponse, CallError> {
    let routes = router.routes();
    if !routes.has(Feature::Erasure) {
        let text = "a purge needs a newer format version; run 'afdg cluster upgrade'";
        return Err(GridError::new(Reason::NotReady, text).into());
    }
    let mut progress = PurgeProgress::decode(&*request.token)
        .map_err(|_| GridError::malformed("token", "it is none that this service has given out"))?;
    if request.token.is_empty() {
        catalog
            .record_action(record_of(request, &routes), until.saturating_duration_since(Instant::now()))
            .await?;
    }
    // A replica or a slot that moves may carry deleted data to a node that is finished.
    let placement = placement_of(&routes);
    if placement != Some(progress.placement) {
        progress = start(&routes, placement);
    }
    let waits_for = if placement.is_none() {
        tokio::time::sleep(POLL).await;
        "waiting until no replicas or slots move".to_owned()
    } else if !progress.regions.is_empty() {
        purge_regions(router, &mut progress, until).await?;
        format!("regions left: {} of {}", progress.regions.len(), routes.regions.len())
    } else {
        tokio::time::sleep(POLL).await;
        purge_nodes(router, &routes, &mut progress, until).await;
        format!("nodes left: {} of {}", progress.nodes.len(), routes.nodes.len())
    };
    let has_ended = progress.nodes.is_empty() && placement_of(&router.routes()) == Some(progress.placement);
    let token = if has_ended { Bytes::new() } else { progress.encode_to_vec().into() };
    Ok(PurgeDeletedResponse { token, progress: waits_for, failures: progress.failures })
}

fn record_of(
    PurgeDeletedRequest { actor, reason, .. }: PurgeDeletedRequest,
    routes: &Routes,
) -> RecordActionRequest {
    let first = routes.nodes.values().next().map(|node| node.name.clone()).unwrap_or_default();
    let (action, count) = (Action::PurgeNodes.into(), routes.nodes.len() as u32);
    RecordActionRequest { actor, reason, action, count, first, ..Default::default() }
}

/// Returns a digest of the places of all slots and replicas, or `None` while some move.
fn placement_of(routes: &Routes) -> Option<u64> {
    let mut numbers = vec![routes.last_shift];
    for region in routes.regions.values() {
        let mut replicas = Vec::from_iter(region.replicas.iter().map(|node| node.0));
        replicas.sort_unstable();
        numbers.extend([region.id.0].into_iter().chain(replicas));
    }
    let is_settled =
        routes.shifts.is_empty() && routes.regions.values().all(|region| region.joining.is_none());
    let bytes = Vec::from_iter(numbers.into_iter().flat_map(u64::to_be_bytes));
    is_settled.then(|| RequestDigest::of(&bytes).0)
}

fn start(routes: &Routes, placement: Option<u64>) -> PurgeProgress {
    PurgeProgress {
        placement: placement.unwrap_or_default(),
        regions: routes.regions.keys().map(|region| (region.0, Bytes::new())).collect(),
        nodes: routes.nodes.keys().map(|node| (node.0, 0)).collect(),
        ..PurgeProgress::default()
    }
}

async fn purge_regions(
    router: &Router,
    progress: &mut PurgeProgress,
    until: Instant,
) -> Result<(), CallError> {
    let enough = Instant::now() + STEP;
    while !progress.regions.is_empty() && Instant::now() < enough {
        let regions = progress.regions.clone().into_iter().take(ASKED_AT_ONCE);
        let pages = regions.map(|(region, from)| async move {
            let ask = |node: RegionClient, time| {
                let request = PurgeRowsRequest { region, from: from.clone() };
                async move { node.purge_rows(request, time).await }
            };
            ask_leader(router, RegionId(region), until, ask).await.map(|(_, page)| (region, page))
        });
        for (region, page) in futures::future::try_join_all(pages).await? {
            progress.regions.insert(region, page.next);
            if let Some(index) = page.applied_index {
                progress.regions.remove(&region);
                progress.applied_indexes.insert(region, index);
            }
        }
    }
    Ok(())
}

async fn purge_nodes(router: &Router, routes: &Routes, progress: &mut PurgeProgress, until: Instant) {
    // The others have been forgotten meanwhile.
    progress.nodes.retain(|id, _| routes.nodes.contains_key(&NodeId(*id)));
    let applied_indexes = progress.applied_indexes.clone();
    let asked = stream::iter(progress.nodes.clone()).map(|(id, since_ms)| {
        let request = PurgeFilesRequest { applied_indexes: applied_indexes.clone(), since_ms };
        async move { (id, ask_node(router, NodeId(id), request, until).await) }
    });
    let mut answers = asked.buffer_unordered(ASKED_AT_ONCE);
    while let Some((id, answer)) = answers.next().await {
        let node = &routes.nodes[&NodeId(id)];
        let error = match answer {
            Ok(answer) if answer.has_ended => answer.problem,
            Ok(answer) => {
                progress.nodes.insert(id, answer.since_ms);
                continue;
            }
            Err(_) if !node.live => {
                "it is down; start it, or destroy its disk and run 'afdg node forget'".to_owned()
            }
            Err(CallError::Grid(error)) if error.retry() != Retry::Never => continue,
            Err(error) => error.to_string(),
        };
        progress.nodes.remove(&id);
        progress.failures.extend((!error.is_empty()).then(|| NotPurged { node: node.name.clone(), error }));
    }
}

async fn ask_node(
    router: &Router,
    node: NodeId,
    request: PurgeFilesRequest,
    until: Instant,
) -> Result<PurgeFilesResponse, CallError> {
    let time = region_deadline(until).saturating_duration_since(Instant::now());
    router.node(node)?.purge_files(request, time).await
}
