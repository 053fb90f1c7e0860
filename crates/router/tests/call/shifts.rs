//! Messages and questions while the routes still give all slots to region 1, which shifts some to region 2.

use super::{Cluster, cluster, message, ok, reason, refuse, routes, silent};
use afdg_catalog_client::RouteRegion;
use afdg_proto::{
    pb::internal::{Coverage, FindMessageResponse, Forwarded, outcome},
    shifts::slots_to_wire,
    status::to_wire,
};
use afdg_router::{OutgoingMessage, ask_slot_leader, ask_slots, change_at_slot_leader};
use afdg_types::{
    CallError, Control, GridError, Purpose, Reason, RegionId, Slot, SlotRange, SlotSet,
    shift::{Ownership, Shift, Transfer},
};
use futures::StreamExt;
use std::{
    future::ready,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};
use tokio::time::Instant;

const SOURCE: RegionId = RegionId(1);
const TARGET: RegionId = RegionId(2);

/// Returns one node with both regions. With `is_listed`, the routes list the shift.
async fn shifting(is_listed: bool) -> Cluster {
    let cluster = cluster(&[silent]).await;
    let mut routes = routes(2, SOURCE.0, &[cluster.nodes[0].address.clone()], 1);
    let target = RouteRegion { id: TARGET, slots: Vec::new(), ..routes.regions[&SOURCE].clone() };
    routes.regions.insert(TARGET, target);
    routes.shifts.extend(is_listed.then(|| Shift {
        number: 1,
        from: SOURCE,
        to: TARGET,
        slots: SlotSet::all(),
    }));
    cluster.routes.send_replace(Arc::new(routes));
    cluster
}

fn sealed(slots: SlotSet) -> Ownership {
    Ownership { transfer: Some(Transfer::Sealed { slots, to: TARGET }), ..Ownership::of(SlotSet::all()) }
}

fn redirect(_: &Forwarded) -> Option<outcome::Result> {
    Some(to_wire(sealed(SlotSet::all()).check(SOURCE, Slot(0)).unwrap_err().into(), 0))
}

fn regions_asked(cluster: &Cluster) -> Vec<u64> {
    cluster.nodes[0].received().iter().map(|message| message.region).collect()
}

fn far() -> Instant {
    Instant::now() + Duration::from_secs(30)
}

#[tokio::test]
async fn every_kind_of_message_follows_its_slot_without_new_routes() {
    let cluster = shifting(false).await;
    cluster.nodes[0]
        .answer(|message| if message.region == SOURCE.0 { redirect(message) } else { ok(message) });
    let call = message(&cluster.router, 30_000);
    let attach = OutgoingMessage { purpose: Purpose::Control(Control::Attach), ..call.clone() };
    for message in [OutgoingMessage { deadline: None, ..call.clone() }, attach, call] {
        assert_eq!(cluster.router.call(message).await.unwrap(), "5");
    }
    assert_eq!(regions_asked(&cluster), [1, 2, 1, 2, 1, 2]);
}

#[tokio::test]
async fn a_message_waits_for_the_decision_of_the_target() {
    for (decided, last) in [(None, TARGET.0), (Some(Reason::StaleRoute), SOURCE.0)] {
        let (cluster, attempts) = (shifting(true).await, AtomicUsize::new(0));
        cluster.nodes[0].answer(move |message| {
            match (attempts.fetch_add(1, SeqCst), message.region, decided) {
                (..6, 1, _) | (_, 1, None) => redirect(message),
                (..4, _, _) => refuse(Reason::NotReady, 0)(message),
                (_, 2, Some(refusal)) => refuse(refusal, 0)(message),
                _ => ok(message),
            }
        });
        assert_eq!(cluster.call(30_000).await.unwrap(), "5");
        let asked = regions_asked(&cluster);
        assert_eq!((&asked[..6], asked.last()), (&[1, 2, 1, 2, 1, 2][..], Some(&last)));
    }
}

#[tokio::test]
async fn a_listed_target_is_tried_if_the_source_is_gone_but_does_not_hide_its_error() {
    let cluster = shifting(true).await;
    cluster.nodes[0]
        .answer(|it| if it.region == SOURCE.0 { refuse(Reason::StaleRoute, 0)(it) } else { ok(it) });
    assert_eq!(cluster.call(30_000).await.unwrap(), "5");
    let ask = |_, _, region| {
        let reason = if region == SOURCE { Reason::NoLeader } else { Reason::NotReady };
        ready(Err::<(), CallError>(GridError::new(reason, "refused by the test").into()))
    };
    let error = ask_slot_leader(&cluster.router, Slot(0), Instant::now(), ask).await.unwrap_err();
    assert_eq!(error.reason(), "NO_LEADER");
}

#[tokio::test]
async fn regions_that_name_each_other_cause_no_busy_loop_and_hide_no_delivery() {
    let (cluster, attempts) = (shifting(true).await, AtomicUsize::new(0));
    cluster.nodes[0].answer(move |message| match attempts.fetch_add(1, SeqCst) {
        0 => refuse(Reason::OutcomeUnknown, 0)(message),
        _ => Some(to_wire(
            GridError::new(Reason::StaleRoute, "").with("shifted_to", 3 - message.region).into(),
            0,
        )),
    });
    assert_eq!(reason(cluster.call(1_000).await), Reason::DeadlineOutcomeUnknown);
    assert!(cluster.received()[0] < 50, "{:?}", cluster.received());

    let ask = |_, _, region| {
        let reason = if region == SOURCE { Reason::OutcomeUnknown } else { Reason::NotReady };
        ready(Err::<(), CallError>(GridError::new(reason, "refused by the test").into()))
    };
    let error = change_at_slot_leader(&cluster.router, Slot(0), Instant::now(), ask).await.unwrap_err();
    assert_eq!(error.reason(), "OUTCOME_UNKNOWN");
}

#[tokio::test]
async fn a_question_leaves_a_region_that_has_vanished() {
    let cluster = cluster(&[silent]).await;
    let ask = |_, _, region| {
        cluster.routes.send_replace(Arc::new(routes(2, 9, &[cluster.nodes[0].address.clone()], 1)));
        ready(if region == SOURCE { Err(GridError::new(Reason::Unreachable, "gone").into()) } else { Ok(()) })
    };
    assert_eq!(ask_slot_leader(&cluster.router, Slot(0), far(), ask).await.unwrap().region, RegionId(9));
}

#[tokio::test]
async fn answers_cover_each_slot_once_wherever_the_shifted_ones_are() {
    let cluster = shifting(false).await;
    for (first, last) in [(0, 99), (100, 199), (16_000, 16_383), (0, 16_383)] {
        let shifted = SlotSet::from(SlotRange { first: Slot(first), last: Slot(last) });
        let ask = |_, _, region, slots: SlotSet| {
            let ownership =
                if region == SOURCE { sealed(shifted.clone()) } else { Ownership::of(shifted.clone()) };
            let covered = Some(Coverage { slots: slots_to_wire(&ownership.slots()) });
            let checked =
                ownership.check(region, slots.first_from(Slot(0)).unwrap()).map_err(CallError::from);
            ready(checked.map(|()| FindMessageResponse { covered, ..Default::default() }))
        };
        let parts: Vec<_> = ask_slots(&cluster.router, &SlotSet::all(), far, &ask).collect().await;
        let mut parts: Vec<_> =
            parts.into_iter().map(|part| (part.region, part.slots, part.answer.is_ok())).collect();
        parts.sort();
        let mut expected = vec![(SOURCE, shifted.complement(), true), (TARGET, shifted, true)];
        expected.retain(|(_, slots, _)| !slots.is_empty());
        assert_eq!(parts, expected);
    }
}

#[tokio::test]
async fn a_region_without_slots_is_not_asked() {
    let cluster = shifting(false).await;
    let covered = || Some(Coverage { slots: slots_to_wire(&SlotSet::all()) });
    let ask = |_, _, _, _| ready(Ok(FindMessageResponse { covered: covered(), ..Default::default() }));
    let parts = ask_slots(&cluster.router, &SlotSet::all(), far, &ask).map(|part| (part.region, part.slots));
    assert_eq!(parts.collect::<Vec<_>>().await, [(SOURCE, SlotSet::all())]);
}
