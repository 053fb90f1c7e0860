//! Passes the steps of a restore to the regions' leaders.
//!
//! A region takes part in no shift once its restore has begun. Rows are written only after such regions cover all slots,
//! and each of them refuses the rows of other slots. So no row is skipped. Regions without slots are left alone.

use super::{
    coverage::{Coverage, unless_removed},
    definitions::{CatalogRestore, await_restored_routes},
    ready_routes,
};
use afdg_catalog_client::CatalogClient;
use afdg_proto::pb::{
    admin::{
        BeginRestoreRequest, BeginRestoreResponse, FinishRestoreRequest, FinishRestoreResponse,
        GetStatusRequest, GetStatusResponse, RestoreRowsRequest, RestoreRowsResponse,
    },
    internal::{
        AwaitRoutesRequest, RecordActionRequest, RestoreRegionRequest, RestoreRegionResponse,
        record_action_request::Action, restore_region_request::Step,
    },
};
use afdg_region_client::RegionClient;
use afdg_router::{Router, ask_leader};
use afdg_types::{CallError, Epoch, GridError, Reason, RegionId, SLOTS, SlotSet};
use futures::future::{join_all, try_join_all};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Longest wait for the catalog to learn of a step. Several times the interval of heartbeats.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
const STATUS_PAUSE: Duration = Duration::from_millis(100);

/// A region, and its state after a step.
type State = (RegionId, RestoreRegionResponse);

pub(super) async fn begin(
    router: &Router,
    catalog: &CatalogClient,
    request: BeginRestoreRequest,
    until: Instant,
) -> Result<BeginRestoreResponse, CallError> {
    let BeginRestoreRequest { ref backup, time_ms, format_version, dry_run, .. } = request;
    let routes = ready_routes(router)?;
    check_format(routes.format_version, format_version)?;
    let checked = check_all(router, backup, until).await?;
    if is_written(&checked) {
        let is_finished = !checked.iter().any(|(_, state)| is_restoring(state));
        if !dry_run && !is_finished {
            finish_all(router, catalog, backup, &checked, until).await?;
        }
        return Ok(BeginRestoreResponse {
            regions: owners(&Coverage::of_routes(&routes)),
            is_finished: is_finished || !dry_run,
            knows_definitions: true,
        });
    }
    let begun = checked.iter().find_map(|(_, state)| state.age_ms);
    if !dry_run && begun.is_none() {
        await_shifts(router, until).await?;
    }
    let definitions = CatalogRestore::new(router, catalog, &request, until);
    definitions.replace(true).await?;
    if dry_run {
        return Ok(BeginRestoreResponse {
            regions: owners(&Coverage::of_routes(&routes)),
            is_finished: false,
            knows_definitions: true,
        });
    }
    let (action, first) = (Action::RestoreBackup.into(), backup.clone());
    let (actor, reason) = (request.actor.clone(), request.reason.clone());
    let record = RecordActionRequest { actor, reason, action, count: 1, first, ..Default::default() };
    catalog.record_action(record, until.saturating_duration_since(Instant::now())).await?;
    // All regions need the same age. Otherwise, one could repeat a message that another one has forgotten.
    let age_ms = begun.unwrap_or_else(|| router.now_ms().saturating_sub(time_ms));
    let close = RestoreRegionRequest { time_ms, age_ms, ..step(backup, Step::Begin) };
    let states: Vec<_> = ask_all(router, close, until).await?.into_iter().collect::<Result<_, _>>()?;
    let covered = restoring_slots(&states);
    covered.check(&SlotSet::all())?;
    definitions.replace(false).await?;
    await_status(catalog, true, until).await;
    Ok(BeginRestoreResponse { regions: owners(&covered), is_finished: false, knows_definitions: true })
}

pub(super) async fn put(
    router: &Router,
    request: RestoreRowsRequest,
    until: Instant,
) -> Result<RestoreRowsResponse, CallError> {
    let RestoreRowsRequest { backup, region, rows } = request;
    ask(router, RestoreRegionRequest { region, rows, ..step(&backup, Step::Put) }, until).await?;
    Ok(RestoreRowsResponse {})
}

pub(super) async fn finish(
    router: &Router,
    catalog: &CatalogClient,
    request: FinishRestoreRequest,
    until: Instant,
) -> Result<FinishRestoreResponse, CallError> {
    let checked = check_all(router, &request.backup, until).await?;
    if !is_written(&checked) && restoring_slots(&checked).check(&SlotSet::all()).is_err() {
        let text = "the restore has not begun in all regions; run 'afdg restore' again";
        return Err(GridError::new(Reason::InvalidRequest, text).into());
    }
    finish_all(router, catalog, &request.backup, &checked, until).await?;
    Ok(FinishRestoreResponse {})
}

async fn finish_all(
    router: &Router,
    catalog: &CatalogClient,
    backup: &str,
    states: &[State],
    until: Instant,
) -> Result<(), CallError> {
    let epoch = await_restored_routes(router, catalog, until).await?;
    let restoring = states.iter().filter(|(_, state)| is_restoring(state));
    let opened: Vec<_> = restoring.map(|(region, _)| open(router, *region, backup, epoch, until)).collect();
    try_join_all(opened).await?;
    await_status(catalog, false, until).await;
    Ok(())
}

/// Finishes the restore of a region, once its leader has the routes of `epoch`. That node need not be live.
async fn open(
    router: &Router,
    region: RegionId,
    backup: &str,
    epoch: Epoch,
    until: Instant,
) -> Result<(), CallError> {
    let request = &RestoreRegionRequest { region: region.0, ..step(backup, Step::Finish) };
    let ask = |node: RegionClient, time: Duration| async move {
        if epoch > Epoch(0) {
            Box::pin(node.await_routes(AwaitRoutesRequest { epoch: epoch.0 }, time)).await?;
        }
        Box::pin(node.restore_region(request.clone(), time)).await
    };
    ask_leader(router, region, until, ask).await.map(drop)
}

/// Returns the state of the regions. Fails if one has other data, unless that can be the result of a finished restore.
async fn check_all(router: &Router, backup: &str, until: Instant) -> Result<Vec<State>, CallError> {
    let mut answers = ask_all(router, step(backup, Step::Check), until).await?;
    if answers.iter().flatten().any(|(_, state)| state.is_finished) {
        // Regions that were created since have got their data from shifts.
        answers.retain(
            |answer| !matches!(answer, Err(CallError::Grid(error)) if error.reason == Reason::InvalidRequest),
        );
    }
    answers.into_iter().collect()
}

/// Returns `true` if all rows of the backup were written. No region finishes before.
fn is_written(states: &[State]) -> bool {
    states.iter().any(|(_, state)| state.is_finished)
}

fn is_restoring(state: &RestoreRegionResponse) -> bool {
    state.age_ms.is_some() && !state.is_finished
}

fn restoring_slots(states: &[State]) -> Coverage {
    let mut covered = Coverage::default();
    for (region, state) in states.iter().filter(|(_, state)| is_restoring(state)) {
        covered.add(*region, state.slots.as_ref());
    }
    covered
}

/// Returns the region of each slot.
fn owners(covered: &Coverage) -> Vec<u64> {
    let mut owners = vec![0; SLOTS.into()];
    for (region, slots) in covered.by_region() {
        for range in slots.ranges() {
            owners[usize::from(range.first.0)..=usize::from(range.last.0)].fill(region.0);
        }
    }
    owners
}

/// Waits until no shift is in progress, so that no region closes while another one can't.
async fn await_shifts(router: &Router, until: Instant) -> Result<(), GridError> {
    let mut routes = router.watch_routes();
    let time = until.saturating_duration_since(Instant::now()) / 2;
    if timeout(time, routes.wait_for(|routes| routes.shifts.is_empty())).await.is_ok() {
        return Ok(());
    }
    let text = "slots are being shifted between regions; restore again when 'afdg status' shows no shift";
    Err(GridError::new(Reason::NotReady, text))
}

/// Waits briefly until the catalog knows that a restore has begun or ended, which it learns from heartbeats. Otherwise,
/// `afdg status` would be wrong directly after `afdg restore`.
async fn await_status(catalog: &CatalogClient, is_restoring: bool, until: Instant) {
    let is_outdated = |status: GetStatusResponse| (status.regions_restoring > 0) != is_restoring;
    let known = async {
        while catalog.status(GetStatusRequest {}, STATUS_TIMEOUT).await.is_ok_and(is_outdated) {
            sleep(STATUS_PAUSE).await;
        }
    };
    let time_left = until.saturating_duration_since(Instant::now());
    // The step has succeeded, even if the status does not show it yet.
    let _ = timeout(STATUS_TIMEOUT.min(time_left / 2), known).await;
}

fn check_format(version: u32, needed: u32) -> Result<(), GridError> {
    if version >= needed {
        return Ok(());
    }
    let text = format!(
        "the restore needs format version {needed}, and the cluster has {version}: update all servers, then run \
         'afdg cluster upgrade'"
    );
    Err(GridError::new(Reason::InvalidRequest, text))
}

fn step(backup: &str, step: Step) -> RestoreRegionRequest {
    RestoreRegionRequest { backup: backup.to_owned(), step: step.into(), ..Default::default() }
}

/// Carries out a step in all regions that have slots.
async fn ask_all(
    router: &Router,
    request: RestoreRegionRequest,
    until: Instant,
) -> Result<Vec<Result<State, CallError>>, GridError> {
    let (routes, request) = (ready_routes(router)?, &request);
    let regions = routes.regions.values().filter(|region| !region.slots.is_empty()).map(|region| region.id);
    let answers = regions.collect::<Vec<_>>().into_iter().map(|region| async move {
        let state = ask(router, RestoreRegionRequest { region: region.0, ..request.clone() }, until);
        unless_removed(router, region, async { Ok((region, state.await?)) }).await.transpose()
    });
    Ok(join_all(answers).await.into_iter().flatten().collect())
}

async fn ask(
    router: &Router,
    request: RestoreRegionRequest,
    until: Instant,
) -> Result<RestoreRegionResponse, CallError> {
    let request = &request;
    let ask = |node: RegionClient, time| async move { node.restore_region(request.clone(), time).await };
    Ok(ask_leader(router, RegionId(request.region), until, ask).await?.1)
}
