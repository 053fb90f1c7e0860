//! One attempt to deliver routed records to their regions.

use super::{ReaderId, decoding::Routed};
use afdg_proto::pb::internal::{AcceptRecordsRequest, RoutedRecord};
use afdg_region_client::RegionClient;
use afdg_router::{Router, change_at_slot_leader, grid_error};
use afdg_types::{GridError, Reason, RegionId, Retry, Slot};
use futures::future::join_all;
use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};
use tokio::time::Instant;

/// Time for finding a region's leader and for its answer.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// These errors end an attempt. The router would offer the records to all replicas, many times a second.
const LEADERS_REFUSALS: [Reason; 3] = [Reason::Overloaded, Reason::DiskFull, Reason::NotReady];

/// The records for one request, ordered by offset. Never empty.
struct Share {
    /// The slot of the first record. The request follows this slot to another region.
    slot: Slot,
    records: Vec<RoutedRecord>,
}

/// The result for the records of one request.
pub(super) struct Answer {
    pub records: Vec<RoutedRecord>,
    /// Number of the first records that are accepted.
    pub accepted: Result<usize, GridError>,
    /// A request has an unknown outcome, so any of the records may be accepted.
    pub is_uncertain: bool,
}

/// Offers the records to their regions concurrently.
///
/// All records of a slot are in one request, of which a region accepts a prefix. So the accepted records of each slot are a
/// prefix too, even if the routes are outdated.
pub(super) async fn deliver(router: &Router, reader: ReaderId, records: Vec<Routed>) -> Vec<Answer> {
    let (routes, deadline) = (router.routes(), Instant::now() + ATTEMPT_TIMEOUT);
    // Shifting slots get their own request. Mixed with others, they would leave either region only short prefixes.
    let shares = split(records, |slot| {
        let is_shifting = routes.shifts.iter().any(|shift| shift.slots.contains(slot));
        (routes.region_of(slot).map(|region| region.id), is_shifting)
    });
    let mut offers = Vec::new();
    for share in shares {
        offers.push(offer(router, reader, share, deadline));
    }
    join_all(offers).await
}

fn split<K: Ord>(records: Vec<Routed>, receiver_of: impl Fn(Slot) -> K) -> Vec<Share> {
    let mut shares = BTreeMap::new();
    for Routed { slot, record } in records {
        let share = shares.entry(receiver_of(slot)).or_insert_with(|| Share { slot, records: Vec::new() });
        share.records.push(record);
    }
    shares.into_values().collect()
}

async fn offer(router: &Router, reader: ReaderId, share: Share, deadline: Instant) -> Answer {
    let (Share { slot, records }, is_uncertain) = (share, AtomicBool::new(false));
    let ask = |node: RegionClient, timeout: Duration, region: RegionId| {
        let request = AcceptRecordsRequest {
            region: region.0,
            subscription: reader.subscription.0,
            generation: reader.generation,
            partition: reader.partition.index,
            records: records.clone(),
        };
        let is_uncertain = &is_uncertain;
        async move {
            match node.accept_records(request, timeout).await.map_err(grid_error) {
                Ok(response) => Ok(Ok(response.accepted as usize)),
                Err(error) if LEADERS_REFUSALS.contains(&error.reason) => Ok(Err(error)),
                Err(error) => {
                    is_uncertain.fetch_or(error.retry() == Retry::Unknown, Ordering::Relaxed);
                    Err(error.into())
                }
            }
        }
    };
    let answered = change_at_slot_leader(router, slot, deadline, ask).await;
    let accepted = answered.map_err(grid_error).and_then(|answered| answered.answer);
    let accepted = accepted.map(|accepted| accepted.min(records.len()));
    Answer { records, accepted, is_uncertain: is_uncertain.into_inner() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_receiver_gets_its_records_in_order_and_is_found_by_the_first_one() {
        let routed = |(offset, slot)| Routed {
            slot: Slot(slot),
            record: RoutedRecord { offset, ..RoutedRecord::default() },
        };
        let records = (0..).zip([150, 7, 120, 3, 150]).map(routed).collect();
        let shares = split(records, |slot| slot.0 / 100).into_iter().map(|share| {
            (share.slot.0, share.records.iter().map(|record| record.offset).collect::<Vec<_>>())
        });
        assert_eq!(shares.collect::<Vec<_>>(), [(7, vec![1, 3]), (150, vec![0, 2, 4])]);
    }
}
