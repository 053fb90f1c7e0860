//! Finds out what the leaders on this node have to do for shifts, and runs these duties.

use super::{are_held_elsewhere, next_duty, pieces::Pacer, source};
use crate::{
    region::{NodeContext, RegionHandle, regions::Regions},
    transfer::snapshots::Snapshots,
};
use afdg_catalog_client::Routes;
use afdg_region_machine::{Duty, op::ShiftStep};
use afdg_runtime::OnEnd;
use afdg_types::RegionId;
use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

/// Interval at which duties are looked for. That also happens after each change of the routes.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// The target refuses a shift if the source sends nothing for this time.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// A region runs one duty of each kind at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Shift,
    Purge,
}

/// Runs the duties of this node's leaders. Returns when the source of the routes is closed.
pub async fn attend(regions: Regions, here: NodeContext, snapshots: Snapshots) {
    let (mut routes, pacer) = (here.routes.clone(), Pacer::default());
    // Each duty holds the other end until it ends.
    let mut running: BTreeMap<(RegionId, Kind), Weak<()>> = BTreeMap::new();
    loop {
        running.retain(|_, duty| duty.strong_count() > 0);
        let now = Arc::clone(&routes.borrow_and_update());
        for (region, handle) in regions.all().into_iter().filter(|(_, handle)| handle.status().ready) {
            let ownership = handle.ownership().borrow().clone();
            // A purge would make a backup keep the deleted rows in memory.
            let may_purge = now.regions.contains_key(&region) && !snapshots.has_any(region);
            let purges = ownership.as_ref().is_some_and(|own| may_purge && !own.leftover.is_empty());
            let duty = next_duty(&now, region, ownership.as_deref());
            for (kind, is_due) in [(Kind::Shift, duty.is_some()), (Kind::Purge, purges)] {
                if !is_due || running.contains_key(&(region, kind)) {
                    continue;
                }
                let (duty, now) = (duty.clone().filter(|_| kind == Kind::Shift), Arc::clone(&now));
                let token = Arc::new(());
                running.insert((region, kind), Arc::downgrade(&token));
                let (here, handle, pacer, snapshots) =
                    (here.clone(), handle.clone(), pacer.clone(), snapshots.clone());
                here.tasks.clone().spawn("shift", OnEnd::PanicStopsServer, async move {
                    let _token = token;
                    match duty {
                        Some(duty) => while_leading(&handle, run(&here, &handle, &now, duty, &pacer)).await,
                        None => while_leading(&handle, purge(&here, &handle, &snapshots)).await,
                    }
                });
            }
        }
        if let Ok(Err(_)) = timeout(LOOK_EVERY, routes.changed()).await {
            return;
        }
    }
}

/// Runs `work` until this replica's term as the leader ends.
async fn while_leading(handle: &RegionHandle, work: impl Future<Output = ()>) {
    let mut lead = handle.replica.lead();
    let term = lead.borrow().term;
    tokio::select! {
        biased;
        _ = lead.wait_for(|lead| !lead.is_mine || lead.term != term) => {}
        () = work => {}
    }
}

async fn run(here: &NodeContext, handle: &RegionHandle, routes: &Routes, duty: Duty, pacer: &Pacer) {
    afdg_types::sometimes!("shift: a new leader settles sealed slots", matches!(duty, Duty::Settle(_)));
    match duty {
        Duty::Follow(step) => drop(handle.shift(step).await),
        Duty::Release { step, slots, is_late: false } => {
            if are_held_elsewhere(here, routes, &slots).await {
                handle.shift(step).await;
            }
        }
        Duty::Release { is_late: true, .. } | Duty::Wait => handle.begin_again().await,
        Duty::Send(shift) => until_ended(here, shift.number, source::run(here, handle, &shift, pacer)).await,
        Duty::Settle(shift) => until_ended(here, shift.number, source::settle(here, handle, &shift)).await,
        Duty::Watch(number) if number > routes.last_shift => {
            let is_known = |routes: &Routes| routes.last_shift >= number;
            until_routes(here, is_known, watch_source(handle, number)).await;
        }
        Duty::Watch(number) => until_ended(here, number, watch_source(handle, number)).await,
    }
}

/// Runs `work` until the routes don't list the shift any more. If `work` returns `true`, only waits for that.
fn until_ended(
    here: &NodeContext,
    number: u64,
    work: impl Future<Output = bool>,
) -> impl Future<Output = ()> {
    until_routes(here, move |routes| routes.shifts.iter().all(|shift| shift.number != number), work)
}

async fn until_routes(here: &NodeContext, holds: impl Fn(&Routes) -> bool, work: impl Future<Output = bool>) {
    let mut routes = here.routes.clone();
    let work = async {
        if work.await {
            std::future::pending().await
        }
    };
    tokio::select! {
        biased;
        _ = routes.wait_for(|routes| holds(routes)) => {}
        () = work => {}
    }
}

/// Returns `true` if the shift is decided.
async fn watch_source(handle: &RegionHandle, number: u64) -> bool {
    let mut ownership = handle.ownership();
    loop {
        let Some(own) = ownership.borrow_and_update().clone() else { return false };
        if own.decision_on(number).is_some() {
            return true;
        }
        // While rows are purged, the source may be waiting for this region.
        let is_awaited = own.transfer.is_none() && !own.leftover.is_empty();
        match timeout(SILENCE_MAX, ownership.changed()).await {
            Ok(Ok(())) => {}
            Err(_) if is_awaited => {}
            Err(_) => {
                afdg_types::sometimes!("shift: the target gives up a silent source");
                tracing::warn!(region = handle.replica.group(), number, "the source of a shift is silent");
                return handle.shift(ShiftStep::Refuse { number }).await == Some(true);
            }
            Ok(Err(_)) => return false,
        }
    }
}

/// Deletes leftover rows, in at most half of the time of the region's log. Pauses for repairs.
async fn purge(here: &NodeContext, handle: &RegionHandle, snapshots: &Snapshots) {
    let has_leftover = || handle.ownership().borrow().as_ref().is_some_and(|own| !own.leftover.is_empty());
    let region = RegionId(handle.replica.group());
    let is_repairing = || here.routes.borrow().region_in_repair().is_some();
    while has_leftover() && !handle.replica.storage_is_busy() && !is_repairing() && !snapshots.has_any(region)
    {
        let began = Instant::now();
        if handle.shift(ShiftStep::Purge).await != Some(true) {
            return;
        }
        sleep(began.elapsed()).await;
    }
}
