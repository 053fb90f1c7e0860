//! Answers `GetProgress`.

use super::{
    ActiveReaders,
    active::{Readers, Status},
    positions, wanted_readers,
};
use crate::{
    queries::questions,
    region::{NodeContext, RegionHandle},
    store::unreadable,
};
use afdg_catalog_client::Routes;
use afdg_proto::pb::internal::{GetProgressRequest, GetProgressResponse, ReaderProgress};
use afdg_region_machine::table::{definitions, partitions};
use afdg_runtime::blocking;
use afdg_types::{GridError, Reason, RegionId, Rows, RowsError, SlotSet};
use std::sync::Arc;

/// Returns the state of a region's subscriptions and indexes. This replica must be its confirmed leader.
pub async fn progress(
    here: &NodeContext,
    handle: &RegionHandle,
    active: &ActiveReaders,
    request: GetProgressRequest,
) -> Result<GetProgressResponse, GridError> {
    let (owned, rows) =
        (questions::of_slots(here, handle, &request.slots)?, Arc::clone(handle.replica.rows()));
    // Read first, so that `pending` includes all records that the region has accepted under earlier revisions.
    let revision = definitions::revision(rows.as_ref()).map_err(unreadable)?;
    let built = definitions::built_indexes(rows.as_ref()).map_err(unreadable)?;
    let pending = handle.pending_records().await?;

    let (routes, slots) = (here.router.routes(), owned.slots().clone());
    let running = active.of_region(RegionId(request.region));
    let readers =
        blocking(&here.world.threads, move || readers(rows.as_ref(), &routes, &slots, &running)).await;
    let readers = readers.map_err(|error| GridError::new(Reason::Internal, error.to_string()))?;
    Ok(GetProgressResponse {
        readers: questions::confirmed(&owned, readers.map_err(unreadable))?,
        covered: questions::coverage(&owned),
        revision,
        built_indexes: built.keys().map(|id| id.0).collect(),
        pending: pending.into_iter().map(|(id, count)| (id.0, count)).collect(),
    })
}

/// Includes the readers that have not started yet.
fn readers(
    rows: &dyn Rows,
    routes: &Routes,
    slots: &SlotSet,
    running: &Readers,
) -> Result<Vec<ReaderProgress>, RowsError> {
    let mut readers = Vec::new();
    for (id, subscription, _) in wanted_readers(routes, slots) {
        let status = match running.get(&id) {
            Some(state) => state.status(),
            None => Status { offset: positions::first_offset(rows, id, subscription)?, ..Status::default() },
        };
        let head = partitions::head(rows, id.partition)?.unwrap_or_default();
        readers.push(ReaderProgress {
            subscription: id.subscription.0,
            generation: id.generation,
            partition: id.partition.index,
            offset: if status.follows_first_offset { head.first_offset } else { status.offset },
            first_offset: head.first_offset,
            // A reader that has read lost records is at the end, not beyond it.
            end_offset: head.end_offset.max(status.offset.min(head.next_offset())),
            is_halted: status.is_halted && status.saved_offset >= status.offset,
            problem: status.problem.unwrap_or_default(),
        });
    }
    Ok(readers)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topics::subscriptions::ReaderId;
    use afdg_types::{
        SubscriptionId, TopicId,
        subscriptions::{Subscription, SubscriptionMode},
        topics::{Topic, TopicLimits},
    };
    use bytes::Bytes;
    use std::collections::BTreeMap;

    #[test]
    fn a_reader_is_halted_only_once_it_runs_and_its_offset_is_saved() {
        let mut routes = Routes::default();
        let topics = Arc::make_mut(&mut routes.topics);
        topics.last_id = TopicId(3);
        topics
            .by_name
            .insert("paid".into(), Topic::new(TopicId(3), "paid".into(), 2, TopicLimits::default()));
        let subscription = Subscription {
            agent_type: "t.Sum".into(),
            topic: TopicId(3),
            generation: 2,
            start: [(1, 40)].into(),
            mode: SubscriptionMode::Paused,
        };
        Arc::make_mut(&mut routes.definitions).subscriptions.insert(SubscriptionId(1), subscription);
        let state = ActiveReaders::default().new_state("t.Sum", "paid", 0);
        let running = Readers::from([(ReaderId::example(0), Arc::clone(&state))]);
        let shown = || {
            let found =
                readers(&BTreeMap::<Bytes, Bytes>::new(), &routes, &SlotSet::all(), &running).unwrap();
            found.iter().map(|reader| (reader.offset, reader.is_halted)).collect::<Vec<_>>()
        };
        state.update(|status| (status.offset, status.is_halted) = (7, true));
        assert_eq!(shown(), [(7, false), (40, false)]);
        state.update(|status| status.saved_offset = 7);
        assert_eq!(shown(), [(7, true), (40, false)]);
    }
}
