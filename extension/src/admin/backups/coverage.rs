//! Checks that regions together serve each slot once. During a shift, only the regions themselves know their slots.

use afdg_catalog_client::Routes;
use afdg_proto::{pb::internal::SlotList, shifts::slots_from_wire};
use afdg_router::Router;
use afdg_types::{CallError, GridError, Reason, RegionId, SlotSet};
use std::collections::BTreeMap;

/// Time after which a slot that is changing its region has usually arrived.
const SHIFTING_RETRY_AFTER_MS: u64 = 50;

/// The slots that regions have reported. No set is empty.
#[derive(Debug, Default)]
pub(super) struct Coverage(BTreeMap<RegionId, SlotSet>);

impl Coverage {
    /// Returns the slots that the routes list.
    pub(super) fn of_routes(routes: &Routes) -> Self {
        Self(
            routes
                .regions
                .keys()
                .map(|id| (*id, routed_slots(routes, *id)))
                .filter(|(_, slots)| !slots.is_empty())
                .collect(),
        )
    }

    /// Adds a region's report.
    pub(super) fn add(&mut self, region: RegionId, reported: Option<&SlotList>) {
        let slots = reported.map(|list| slots_from_wire(&list.spans)).unwrap_or_default();
        if !slots.is_empty() {
            self.0.insert(region, slots);
        }
    }

    pub(super) fn by_region(&self) -> impl Iterator<Item = (RegionId, &SlotSet)> {
        self.0.iter().map(|(region, slots)| (*region, slots))
    }

    /// Returns the slots that at least one region has.
    pub(super) fn slots(&self) -> SlotSet {
        self.0.values().flat_map(SlotSet::ranges).copied().collect()
    }

    /// Fails with a retryable error if a slot of `wanted` is in no region, or any slot is in two.
    pub(super) fn check(&self, wanted: &SlotSet) -> Result<(), GridError> {
        let covered = self.slots();
        let is_disjoint = self.0.values().map(SlotSet::len).sum::<usize>() == covered.len();
        if is_disjoint && wanted.is_subset(&covered) {
            return Ok(());
        }
        let text =
            "slots are changing their region; try again, and see 'afdg status' if a shift does not end";
        Err(GridError::new(Reason::NotReady, text).retry_after_ms(SHIFTING_RETRY_AFTER_MS))
    }
}

/// Returns the slots that the routes list for a region.
pub(super) fn routed_slots(routes: &Routes, region: RegionId) -> SlotSet {
    routes.regions.get(&region).map(|route| route.slots.as_slice().into()).unwrap_or_default()
}

/// Awaits a request to a region. Returns `None` if the region is removed, because its leader would never answer.
pub(super) async fn unless_removed<T>(
    router: &Router,
    region: RegionId,
    request: impl Future<Output = Result<T, CallError>>,
) -> Result<Option<T>, CallError> {
    let mut routes = router.watch_routes();
    let is_removed = async { routes.wait_for(|routes| !routes.regions.contains_key(&region)).await.is_ok() };
    tokio::select! {
        biased;
        answer = request => answer.map(Some),
        true = is_removed => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_proto::pb::internal::SlotSpan;
    use afdg_types::{Slot, SlotRange};

    fn covers(ranges: &[(u32, u32)]) -> bool {
        let mut coverage = Coverage::default();
        for (region, &(first, last)) in (1..).zip(ranges) {
            let list = SlotList { spans: vec![SlotSpan { first, last }] };
            coverage.add(RegionId(region), Some(&list));
        }
        coverage.check(&SlotRange { first: Slot(0), last: Slot(9) }.into()).is_ok()
    }

    #[test]
    fn each_wanted_slot_must_be_in_one_region() {
        assert!(covers(&[(0, 4), (5, 9)]) && covers(&[(0, 99)]));
        assert!(!covers(&[(0, 3), (5, 9)]) && !covers(&[(0, 5), (5, 9)]) && !covers(&[]));
        // A gap and an overlap of the same size.
        assert!(!covers(&[(0, 5), (5, 8)]));
    }
}
