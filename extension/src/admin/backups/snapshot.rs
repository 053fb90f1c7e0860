//! A snapshot of all regions at one moment.
//!
//! First, each region takes a snapshot. When all have done so, each confirms that it has not changed since. So between
//! these two steps, there was a moment at which all regions had the rows of their snapshots. A power failure at that moment
//! would have left the same rows. See docs/internals/adr/0025-backups.md.
//!
//! Each snapshot contains the slots that its region serves. While slots change their region, no region serves them, and
//! the attempt fails. The client repeats it.

use super::{
    coverage::{Coverage, routed_slots, unless_removed},
    parse_agent, ready_routes,
};
use crate::admin::{cluster::with_versions, region_questions::lacks_majority};
use afdg_catalog_client::{CatalogClient, Routes};
use afdg_proto::{
    limits::cluster_settings,
    pb::{
        admin::{
            CreateSnapshotRequest, CreateSnapshotResponse, MissingRegion, ReadSnapshotRequest,
            ReadSnapshotResponse, SlotRange, Snapshot, TopicList, UpdateSnapshotRequest,
        },
        internal::{ChangeSnapshotRequest, ChangeSnapshotResponse, change_snapshot_request::Step},
    },
    rules::rules_to_wire,
};
use afdg_region_client::RegionClient;
use afdg_router::{Router, ask_leader};
use afdg_types::{
    CallError, GridError, NodeId, Reason, RegionId, SLOTS, Slot, SlotSet, limits::FORMAT_VERSION_MIN,
};
use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use prost::Message;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::Instant;

/// Timeout of one step on a node. By then, the regions' pauses have ended.
const STEP_TIMEOUT: Duration = Duration::from_secs(1);

/// Makes one attempt to take a snapshot.
pub(super) async fn create(
    router: &Router,
    catalog: &CatalogClient,
    request: CreateSnapshotRequest,
    until: Instant,
) -> Result<CreateSnapshotResponse, CallError> {
    if request.format_version < FORMAT_VERSION_MIN {
        let text = "this version of afdg would leave parts of the cluster out of its backup; use a newer one";
        return Err(GridError::new(Reason::InvalidRequest, text).into());
    }
    let routes = ready_routes(router)?;
    let (wanted, without) = (wanted_slots(&request)?, regions_left_out(&request, &routes)?);
    let defined = read_definitions(catalog, &request, until).await?;
    let apps = read_apps(catalog, &request, until).await?;
    let id = router.random_u64();
    // Finds the leaders first, so that no region pauses while another one has no leader.
    let (nodes, covered) = prepare_all(router, &routes, id, (&wanted, &without), until).await?;
    let (missing_regions, wanted) = leave_out(wanted, &without, &covered.slots(), &routes)?;
    covered.check(&wanted)?;
    let began = Instant::now();
    if let Err(error) = take_all(router, id, &nodes, &covered.slots()).await {
        let _ = change_all(router, id, &nodes, Step::Delete).await;
        return Err(GridError::new(Reason::NoLeader, format!("the snapshot was interrupted: {error}")).into());
    }
    let (paused_ms, routes) = (began.elapsed().as_millis() as u64, router.routes());
    let time_ms = router.now_ms();
    // Otherwise, the rows could belong to a generation, a topic or a release that the backup lacks.
    if !read_definitions(catalog, &request, until).await.is_ok_and(|after| after == defined)
        || !read_apps(catalog, &request, until).await.is_ok_and(|after| after == apps)
    {
        let _ = change_all(router, id, &nodes, Step::Delete).await;
        return Err(GridError::new(
            Reason::NotReady,
            "topics, subscriptions, indexes or apps may have changed during the snapshot",
        )
        .into());
    }
    tracing::info!(id, regions = nodes.len(), paused_ms, "took a snapshot");
    let (topics, definitions) = defined;
    let snapshot = Snapshot {
        id,
        cluster_id: routes.cluster_id.as_ref().map(ToString::to_string).unwrap_or_default(),
        time_ms,
        format_version: routes.format_version,
        nodes,
        types: routes.types.values().map(|known| with_versions(known.as_ref().into(), &routes)).collect(),
        settings: cluster_settings(&routes.settings),
        rules: rules_to_wire(&routes.rules),
        paused_ms,
        topics,
        definitions,
        apps,
        missing_regions,
    };
    Ok(CreateSnapshotResponse { snapshot: Some(snapshot) })
}

pub(super) async fn read(
    router: &Router,
    request: ReadSnapshotRequest,
    until: Instant,
) -> Result<ReadSnapshotResponse, CallError> {
    router
        .node(NodeId(request.node))?
        .read_snapshot(request, until.saturating_duration_since(Instant::now()))
        .await
}

pub(super) async fn update(router: &Router, request: UpdateSnapshotRequest) {
    // Includes removed regions, whose snapshots may still be read. No snapshot has more regions than there are slots.
    let nodes = request.nodes.into_iter().take(SLOTS.into()).collect();
    let step = if request.delete { Step::Delete } else { Step::Keep };
    // A node deletes an unused snapshot by itself, and the next read reports a lost one.
    let _ = change_all(router, request.snapshot, &nodes, step).await;
}

fn wanted_slots(request: &CreateSnapshotRequest) -> Result<SlotSet, GridError> {
    let slots = request.agents.iter().map(|agent| Ok(Slot::of(&parse_agent(agent)?)));
    let ranges = slots.map(|slot| slot.map(|slot| afdg_types::SlotRange { first: slot, last: slot }));
    if request.agents.is_empty() { Ok(SlotSet::all()) } else { ranges.collect() }
}

fn regions_left_out(
    request: &CreateSnapshotRequest,
    routes: &Routes,
) -> Result<BTreeSet<RegionId>, GridError> {
    let known = request.without_regions.iter().map(|region| {
        let unknown = || GridError::malformed("without_regions", format!("there is no region {region}"));
        routes.regions.get(&RegionId(*region)).map(|route| route.id).ok_or_else(unknown)
    });
    known.collect()
}

/// Describes the regions `without` that may have wanted slots, and returns the wanted slots that remain. The other regions
/// serve the slots `served`.
fn leave_out(
    mut wanted: SlotSet,
    without: &BTreeSet<RegionId>,
    served: &SlotSet,
    routes: &Routes,
) -> Result<(Vec<MissingRegion>, SlotSet), GridError> {
    let mut missing = Vec::new();
    for &region in without {
        // A lost region may have adopted slots that the routes still list with their source.
        let arriving = routes.shift_of(region).map(|shift| shift.slots.clone()).unwrap_or_default();
        let lost = routed_slots(routes, region).union(&arriving).difference(served);
        if !lost.is_disjoint(&wanted) {
            let ranges = lost.ranges().iter();
            let slots =
                ranges.map(|range| SlotRange { first: range.first.0.into(), last: range.last.0.into() });
            missing.push(MissingRegion { region: region.0, slots: slots.collect() });
            wanted = wanted.difference(&lost);
        }
    }
    if wanted.is_empty() {
        return Err(GridError::malformed("without_regions", "no region with the wanted data is left"));
    }
    Ok((missing, wanted))
}

/// Returns the topics, and the encoded subscriptions and indexes, from the catalog. The routes may lack a topic that has
/// records, or list one that is half deleted.
async fn read_definitions(
    catalog: &CatalogClient,
    request: &CreateSnapshotRequest,
    until: Instant,
) -> Result<(Option<TopicList>, Bytes), GridError> {
    if !request.agents.is_empty() {
        return Ok((None, Bytes::new()));
    }
    let (topics, definitions) =
        catalog.read_for_backup(until.saturating_duration_since(Instant::now())).await?;
    Ok(((topics.last_id > 0).then_some(topics), definitions))
}

/// Returns the encoded kept releases. Their layers are among the rows.
async fn read_apps(
    catalog: &CatalogClient,
    request: &CreateSnapshotRequest,
    until: Instant,
) -> Result<Bytes, GridError> {
    if !request.agents.is_empty() {
        return Ok(Bytes::new());
    }
    let apps = catalog.read_apps_for_backup(until.saturating_duration_since(Instant::now())).await?;
    Ok(apps.map(|apps| apps.encode_to_vec().into()).unwrap_or_default())
}

/// Finds the regions that serve wanted slots, except those `without`. Returns the leader of each, and their slots.
async fn prepare_all(
    router: &Router,
    routes: &Routes,
    snapshot: u64,
    (wanted, without): (&SlotSet, &BTreeSet<RegionId>),
    until: Instant,
) -> Result<(BTreeMap<u64, u64>, Coverage), CallError> {
    let (mut nodes, mut covered, mut asked) = (BTreeMap::new(), Coverage::default(), without.clone());
    let mut regions: Vec<_> = routes.regions.keys().copied().collect();
    regions.retain(|region| !routed_slots(routes, *region).is_disjoint(wanted));
    loop {
        regions.retain(|region| asked.insert(*region));
        if regions.is_empty() {
            return Ok((nodes, covered));
        }
        let requests = regions
            .iter()
            .map(|&region| unless_removed(router, region, prepare(router, snapshot, region, until)));
        for (&region, prepared) in regions.iter().zip(try_join_all(requests).await?) {
            let Some((leader, response)) = prepared else { continue };
            nodes.insert(region.0, leader.0);
            covered.add(region, response.slots.as_ref());
        }
        // The target of a shift is needed only once it may serve the slots, so that its failure blocks nothing before.
        let lacking = wanted.difference(&covered.slots());
        let arrived = routes.shifts.iter().filter(|shift| !shift.slots.is_disjoint(&lacking));
        regions = arrived.map(|shift| shift.to).collect();
    }
}

/// Takes and confirms the snapshots. Fails unless they contain each of the `prepared` slots once, and no others.
async fn take_all(
    router: &Router,
    snapshot: u64,
    nodes: &BTreeMap<u64, u64>,
    prepared: &SlotSet,
) -> Result<(), CallError> {
    let mut covered = Coverage::default();
    for (region, taken) in nodes.keys().zip(change_all(router, snapshot, nodes, Step::Take).await?) {
        covered.add(RegionId(*region), taken.slots.as_ref());
    }
    covered.check(prepared)?;
    if covered.slots() != *prepared {
        return Err(GridError::new(Reason::NotReady, "slots have changed their region").into());
    }
    change_all(router, snapshot, nodes, Step::Confirm).await.map(drop)
}

/// Returns the region's leader and its response.
async fn prepare(
    router: &Router,
    snapshot: u64,
    region: RegionId,
    until: Instant,
) -> Result<(NodeId, ChangeSnapshotResponse), CallError> {
    let request = ChangeSnapshotRequest { region: region.0, snapshot, step: Step::Prepare.into() };
    let ask = |node: RegionClient, time| async move { node.change_snapshot(request, time).await };
    match ask_leader(router, region, until, ask).await {
        Err(CallError::Grid(error)) => {
            let mut message = format!("region {region} can't take a snapshot: {error}");
            if lacks_majority(&router.routes(), region) {
                message += &format!(
                    ". Most of its replicas are down: start them, see 'afdg region recover', or leave the region out \
                     with --without-region {region}"
                );
            }
            Err(GridError { message, ..error }.into())
        }
        result => result,
    }
}

/// Carries out a step in all regions at the same time. `nodes` contains the node of each region.
async fn change_all(
    router: &Router,
    snapshot: u64,
    nodes: &BTreeMap<u64, u64>,
    step: Step,
) -> Result<Vec<ChangeSnapshotResponse>, CallError> {
    let changes = nodes.iter().map(|(&region, &node)| async move {
        let request = ChangeSnapshotRequest { region, snapshot, step: step.into() };
        router.node(NodeId(node))?.change_snapshot(request, STEP_TIMEOUT).await
    });
    join_all(changes).await.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_proto::pb::internal::{RouteRegion, RouteShift, RoutingTable, SlotSpan};

    fn slots(first: u16, last: u16) -> SlotSet {
        afdg_types::SlotRange { first: Slot(first), last: Slot(last) }.into()
    }

    /// Returns the missing slots if a region is lost while region 1 shifts the slots 50 to 99 to region 2.
    fn missing(lost: u64, served: &SlotSet) -> Vec<(u32, u32)> {
        let span = |first, last| vec![SlotSpan { first, last }];
        let region = |id, slots| RouteRegion { id, slots, ..Default::default() };
        let table = RoutingTable {
            cluster_id: "c".to_owned(),
            regions: vec![region(1, span(0, 99)), region(2, Vec::new()), region(3, span(100, 16_383))],
            shifts: vec![RouteShift { number: 1, from: 1, to: 2, slots: span(50, 99) }],
            ..Default::default()
        };
        let (routes, served) = (Routes::from_table(table).unwrap(), served.union(&slots(100, 16_383)));
        let (missing, wanted) =
            leave_out(SlotSet::all(), &[RegionId(lost)].into(), &served, &routes).unwrap();
        assert_eq!(wanted, served);
        missing.iter().flat_map(|region| &region.slots).map(|range| (range.first, range.last)).collect()
    }

    #[test]
    fn a_lost_region_in_a_shift_lacks_the_slots_that_no_other_one_serves() {
        assert_eq!(missing(1, &SlotSet::default()), [(0, 99)]);
        assert_eq!(missing(1, &slots(50, 99)), [(0, 49)]);
        assert_eq!(missing(2, &slots(0, 49)), [(50, 99)]);
        assert_eq!(missing(2, &slots(0, 99)), []);
    }
}
