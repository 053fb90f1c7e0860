//! Requests about many slots, whose answers cover each slot exactly once.
//!
//! The slots are divided by the routes, and each share goes to the leader that serves its lowest slot. That leader states
//! which of them it has covered. The others have shifted, and are asked for in the same way.

use crate::{
    Router,
    course::Course,
    questions::{Report, until_answered},
};
use afdg_catalog_client::Routes;
use afdg_proto::{
    pb::internal::{self, Coverage},
    shifts::slots_from_wire,
};
use afdg_region_client::RegionClient;
use afdg_types::{CallError, FailedAttempts, GridError, NodeId, Reason, RegionId, SLOTS, Slot, SlotSet};
use futures::{
    FutureExt, StreamExt,
    future::BoxFuture,
    stream::{BoxStream, FuturesUnordered},
};
use std::{collections::VecDeque, time::Duration};
use tokio::time::Instant;

/// Maximum number of regions that one request asks at the same time.
const REGIONS_AT_ONCE: usize = 64;

/// An answer that states the slots for which it is complete.
pub trait Covering {
    fn covered(&self) -> Option<&Coverage>;
}

macro_rules! covering {
    ($($answer:ident),*) => {
        $(impl Covering for internal::$answer {
            fn covered(&self) -> Option<&Coverage> {
                self.covered.as_ref()
            }
        })*
    };
}

covering!(
    CancelSchedulesResponse,
    CountWaitingResponse,
    DescribeMessageResponse,
    FindMessageResponse,
    GetProgressResponse,
    ListBlockedAgentsResponse,
    RegionActivityResponse,
    SampleItemsResponse,
    ListFinishedMessagesResponse,
    SaveMessagesResponse,
    SettleDeadLettersResponse
);

/// The result for some slots. A region can give several during a shift.
#[derive(Debug)]
pub struct Part<T> {
    /// The region that has answered. After an error, the one in the routes, or 0 if there is none.
    pub region: RegionId,
    pub slots: SlotSet,
    /// The leader's node and its answer.
    pub answer: Result<(NodeId, T), CallError>,
}

/// Returns the regions that the routes give some of `slots`, each with its share.
pub fn split_by_region(routes: &Routes, slots: &SlotSet) -> VecDeque<(RegionId, SlotSet)> {
    if slots.is_empty() {
        return VecDeque::new();
    }
    let shares = routes
        .regions
        .values()
        .map(|region| (region.id, slots.intersection(&region.slots.as_slice().into())));
    shares.filter(|(_, share)| !share.is_empty()).collect()
}

/// Asks leaders about `slots`, and returns the results as they arrive. Each slot is in exactly one part. Before regions
/// are placed, the only part is an error.
///
/// `ask` is as for [`ask_slot_leader`](crate::ask_slot_leader), and also gets the slots to name in the request. `deadline`
/// is called when a part begins.
pub fn ask_slots<'a, T, F>(
    router: &'a Router,
    slots: &SlotSet,
    deadline: impl Fn() -> Instant + Send + 'a,
    ask: &'a (impl Fn(RegionClient, Duration, RegionId, SlotSet) -> F + Sync),
) -> BoxStream<'a, Part<T>>
where
    T: Covering + Send + 'a,
    F: Future<Output = Result<T, CallError>> + Send + 'a,
{
    parts(router, slots, deadline, ask, FailedAttempts::most_telling)
}

/// [`ask_slots`] for a request that changes data. If an attempt may have taken effect, its part's error says so.
pub fn change_slots<'a, T, F>(
    router: &'a Router,
    slots: &SlotSet,
    deadline: Instant,
    ask: &'a (impl Fn(RegionClient, Duration, RegionId, SlotSet) -> F + Sync),
) -> BoxStream<'a, Part<T>>
where
    T: Covering + Send + 'a,
    F: Future<Output = Result<T, CallError>> + Send + 'a,
{
    parts(router, slots, move || deadline, ask, FailedAttempts::outcome)
}

fn parts<'a, T, F>(
    router: &'a Router,
    slots: &SlotSet,
    deadline: impl Fn() -> Instant + Send + 'a,
    ask: &'a (impl Fn(RegionClient, Duration, RegionId, SlotSet) -> F + Sync),
    report: Report,
) -> BoxStream<'a, Part<T>>
where
    T: Covering + Send + 'a,
    F: Future<Output = Result<T, CallError>> + Send + 'a,
{
    let (mut open, mut asked) = (split_by_region(&router.routes(), slots), FuturesUnordered::new());
    if open.is_empty() && !slots.is_empty() {
        let answer = Err(GridError::new(Reason::NoLeader, "the slots are in no region yet").into());
        return futures::stream::iter([Part { region: RegionId(0), slots: slots.clone(), answer }]).boxed();
    }
    futures::stream::poll_fn(move |context| {
        let begun = open.drain(..open.len().min(REGIONS_AT_ONCE - asked.len()));
        asked.extend(begun.map(|share| ask_part(router, share, deadline(), ask, report)));
        asked.poll_next_unpin(context).map(|answered| {
            let (part, rest) = answered?;
            open.extend(split_by_region(&router.routes(), &rest));
            Some(part)
        })
    })
    .boxed()
}

/// Asks about one result of [`split_by_region`]. Also returns the slots that the part leaves open.
pub(crate) fn ask_part<'a, T, F>(
    router: &'a Router,
    (routed, slots): (RegionId, SlotSet),
    deadline: Instant,
    ask: &'a (impl Fn(RegionClient, Duration, RegionId, SlotSet) -> F + Sync),
    report: Report,
) -> BoxFuture<'a, (Part<T>, SlotSet)>
where
    T: Covering + Send + 'a,
    F: Future<Output = Result<T, CallError>> + Send + 'a,
{
    async move {
        let course = Course::to_slot(router.table(), slots.first_from(Slot(0)).unwrap_or(Slot(SLOTS)));
        let ask = |node, time, region| ask(node, time, region, slots.clone());
        let error = match until_answered(router, course, deadline, ask, report).await {
            Ok(answered) => {
                let stated = answered.answer.covered().map(|covered| slots_from_wire(&covered.slots));
                let covered = stated.unwrap_or_default().intersection(&slots);
                if !covered.is_empty() || Instant::now() < deadline {
                    let (rest, answer) = (slots.difference(&covered), Ok((answered.node, answered.answer)));
                    return (Part { region: answered.region, slots: covered, answer }, rest);
                }
                let text =
                    format!("slots have left region {} during the request; repeat it", answered.region);
                GridError::new(Reason::OutcomeUnknown, text).into()
            }
            Err(error) => error,
        };
        (Part { region: routed, slots, answer: Err(error) }, SlotSet::default())
    }
    .boxed()
}
