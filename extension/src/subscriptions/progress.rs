//! The progress of all subscriptions, from the leaders of all regions.

use crate::admin::region_questions::region_deadline;
use afdg_proto::{
    pb::internal::{GetProgressRequest, GetProgressResponse, ReaderProgress},
    shifts::slots_to_wire,
};
use afdg_region_client::RegionClient;
use afdg_router::{Part, Router, ask_slots};
use afdg_types::{RegionId, Slot, SlotSet, SubscriptionId};
use futures::StreamExt;
use std::collections::BTreeMap;
use tokio::time::Instant;

/// The regions answer at different times, so this is no snapshot.
#[derive(Default)]
pub(super) struct Progress {
    /// The lowest revision of the definitions in any answer.
    revision: Option<u64>,
    /// By region and subscription. A region that adopts slots can answer twice, and its last answer counts.
    pending: BTreeMap<RegionId, BTreeMap<u64, u64>>,
    /// By subscription and partition.
    readers: BTreeMap<(u64, u32), ReaderProgress>,
    /// The slots without an answer, and the cause.
    silent: Vec<(SlotSet, String)>,
}

impl Progress {
    /// Queries all regions. Those that don't answer in time are noted as silent.
    pub(super) async fn collect(router: &Router, until: Instant) -> Self {
        let ask = |node: RegionClient, time, region: RegionId, slots: SlotSet| {
            let ask = GetProgressRequest { region: region.0, slots: slots_to_wire(&slots) };
            async move { node.get_progress(ask, time).await }
        };
        let mut answers = ask_slots(router, &SlotSet::all(), move || region_deadline(until), &ask);
        let mut progress = Self::default();
        while let Some(Part { region, slots, answer }) = answers.next().await {
            match answer {
                Ok((_, answer)) => progress.add_answer(region, answer),
                Err(error) => progress.add_silent(slots, format!("region {region} does not answer: {error}")),
            }
        }
        progress
    }

    pub(super) fn add_answer(&mut self, region: RegionId, answer: GetProgressResponse) {
        self.revision = Some(answer.revision.min(self.revision.unwrap_or(u64::MAX)));
        self.pending.insert(region, answer.pending.into_iter().collect());
        for reader in answer.readers {
            self.readers.insert((reader.subscription, reader.partition), reader);
        }
    }

    pub(super) fn add_silent(&mut self, slots: SlotSet, cause: String) {
        self.silent.push((slots, cause));
    }

    /// Returns `true` if all regions have answered, and refuse the records of generations before this one.
    pub(super) fn is_settled(&self, generation: u64) -> bool {
        self.silent.is_empty() && self.revision >= Some(generation)
    }

    /// Returns the number of records that wait for their turn, if all regions have answered.
    pub(super) fn pending(&self, id: SubscriptionId) -> Option<u64> {
        self.silent.is_empty().then(|| self.pending.values().filter_map(|counts| counts.get(&id.0)).sum())
    }

    pub(super) fn reader(&self, id: SubscriptionId, partition: u32) -> Option<&ReaderProgress> {
        self.readers.get(&(id.0, partition))
    }

    /// Returns why a region has not answered, if there is one.
    pub(super) fn first_silence(&self) -> Option<&str> {
        self.silent.first().map(|(_, cause)| cause.as_str())
    }

    /// Returns why no reader is known for a partition in this slot.
    pub(super) fn explain_missing(&self, slot: Slot) -> &str {
        let silent = self.silent.iter().find(|(slots, _)| slots.contains(slot));
        silent.map_or("its region does not know the subscription yet", |(_, cause)| cause.as_str())
    }
}
