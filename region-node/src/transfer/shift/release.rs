//! Asks the regions for which slots are listed whether they hold them, before other rows of these slots are deleted.
//!
//! The catalog knows that a shift was completed, but not whether its target has since continued from older data.

use super::target::Target;
use crate::region::{NodeContext, RegionHandle, regions::Regions};
use afdg_catalog_client::{RouteRegion, Routes};
use afdg_region_machine::op::ShiftStep;
use afdg_types::{
    RegionId, SlotSet,
    planted::{Bug, planted},
};
use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(1);
/// No shift has this number, so the step only returns the slots of the region that is asked.
const QUESTION: ShiftStep = ShiftStep::Refuse { number: 0 };

/// Returns `true` if the leaders of the regions that `routes` name for the slots have confirmed that they hold them.
pub async fn are_held_elsewhere(here: &NodeContext, routes: &Routes, slots: &SlotSet) -> bool {
    let answers = owners(routes, slots).map(async |(route, slots)| {
        let answer = Target::new(here, route.id).ask(&QUESTION, PATIENCE).await;
        matches!(answer, Ok((_, Some(own))) if own.replaces(&slots, &route.provenance))
    });
    futures::future::join_all(answers).await.into_iter().all(|is_held| is_held)
}

/// Returns `true` if this node's replica of a recovered region may be deleted. The survivor may have lacked some slots.
pub async fn is_replaced(
    here: &NodeContext,
    routes: &Routes,
    region: RegionId,
    handle: &RegionHandle,
) -> bool {
    let Some(listing) = routes.listing(region) else {
        return true;
    };
    let slots = handle.ownership().borrow().as_ref().map_or(listing.slots, |own| own.held_slots());
    are_held_elsewhere(here, routes, &slots).await
}

/// Returns `true` if this node's replica of a removed region may be deleted.
///
/// If this node has a replica of a region that has got the slots, that one must hold them too. So this disk has the slots
/// at all times.
pub async fn is_superfluous(
    here: &NodeContext,
    regions: &Regions,
    routes: &Routes,
    removed: RegionId,
) -> bool {
    let slots = match regions.get(removed) {
        _ if planted(Bug::MergedReplicaDeleted) => return true,
        Some(handle) if handle.replica.log_end().index == 0 => return true,
        Some(handle) => handle.ownership().borrow().as_ref().map(|own| own.held_slots()),
        None => None,
    };
    // Rows that are not read, or older than lists of slots, may be those of any slot.
    let slots = slots.unwrap_or_else(SlotSet::all);
    let is_held_here = |(route, slots): (&RouteRegion, SlotSet)| {
        let own = regions.get(route.id).and_then(|handle| handle.ownership().borrow().clone());
        !route.replicas.contains(&here.node) || own.is_some_and(|own| own.replaces(&slots, &route.provenance))
    };
    owners(routes, &slots).all(is_held_here) && are_held_elsewhere(here, routes, &slots).await
}

/// Returns the regions for which some of the slots are listed, each with these slots.
fn owners<'a>(routes: &'a Routes, slots: &'a SlotSet) -> impl Iterator<Item = (&'a RouteRegion, SlotSet)> {
    let parts =
        routes.regions.values().map(|route| (route, slots.intersection(&route.slots.as_slice().into())));
    parts.filter(|(_, slots)| !slots.is_empty())
}
