//! Adds a subscription's records to the inbox, except those that their slots have accepted before.

use super::OpOutcome;
use crate::table::{
    accepted_offsets::{self, OffsetKey},
    definitions::Followed,
    inbox::{self, AcceptedSend, Place},
    numbers::Numbers,
    positions::Position,
    replies,
};
use afdg_types::{
    AgentRef, MessageId, Origin, Rows, RowsError, RowsMut, Slot, SubscriptionId,
    planted::{Bug, planted},
    subscriptions::{REPLAY_METADATA, record_metadata},
    topics::PartitionId,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AcceptRecords {
    pub subscription: SubscriptionId,
    pub generation: u64,
    /// Name of the topic.
    pub topic: String,
    pub partition: PartitionId,
    /// The leader's time, milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// Ordered by offset. All earlier records of the generation for the same slots must be accepted.
    pub records: Vec<SubscribedRecord>,
}

/// Like [`AcceptRecords`], and marks the records that have had their effects before a rebuild.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReplayRecords {
    pub accept: AcceptRecords,
    /// The offset after the marked records.
    pub until: u64,
}

/// A record, with the message that it becomes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SubscribedRecord {
    pub offset: u64,
    /// The record's time, milliseconds since the Unix epoch.
    pub time_ms: i64,
    pub agent: AgentRef,
    pub message_id: MessageId,
    pub method: String,
    pub request: Bytes,
}

impl AcceptRecords {
    /// See [`ReplayRecords::until`].
    pub(crate) fn apply(
        &self,
        replayed_until: u64,
        numbers: &mut Numbers,
        rows: &mut dyn RowsMut,
    ) -> Result<OpOutcome, RowsError> {
        let Some(mut next_offsets) = self.next_offsets(rows)? else { return Ok(OpOutcome::OtherGeneration) };
        // Sends of one sender take effect in order.
        let sender = self.partition.agent().ok();
        let mut sends = Vec::new();
        for record in &self.records {
            let slot = Slot::of(&record.agent);
            let next = next_offsets.entry(slot).or_default();
            if record.offset < *next && !planted(Bug::RecordAcceptedTwice) {
                continue;
            }
            *next = record.offset.saturating_add(1);
            accepted_offsets::put(
                rows,
                self.key(slot),
                Position { generation: self.generation, offset: *next },
            )?;
            // Records that a source has published twice can have the same id.
            if inbox::place(rows, record.message_id)?.is_some()
                || replies::get(rows, record.message_id)?.is_some()
            {
                continue;
            }
            let place = Place { agent: record.agent.clone(), number: numbers.assign(1, rows) };
            let send = self.to_send(record, sender.clone(), record.offset < replayed_until);
            inbox::put(rows, &place, &send)?;
            sends.push((place.agent, send));
        }
        Ok(OpOutcome::RecordsAccepted { sends })
    }

    /// Returns the next offset of each slot that has accepted records of this generation. Returns `None` if the region's
    /// copy has another generation, or if a shift has brought a slot with a later one.
    fn next_offsets(&self, rows: &dyn Rows) -> Result<Option<BTreeMap<Slot, u64>>, RowsError> {
        if !Followed::read(rows)?.has(self.subscription, self.generation) {
            return Ok(None);
        }
        let slots: BTreeSet<Slot> = self.records.iter().map(|record| Slot::of(&record.agent)).collect();
        let mut offsets = BTreeMap::new();
        for slot in slots {
            let Some(stored) = accepted_offsets::get(rows, self.key(slot))? else { continue };
            if stored.generation == self.generation {
                offsets.insert(slot, stored.offset);
            } else if stored.generation > self.generation {
                return Ok(None);
            }
        }
        Ok(Some(offsets))
    }

    fn key(&self, slot: Slot) -> OffsetKey {
        OffsetKey { subscription: self.subscription, slot, partition: self.partition.index }
    }

    fn to_send(
        &self,
        record: &SubscribedRecord,
        sender: Option<AgentRef>,
        is_replayed: bool,
    ) -> AcceptedSend {
        let mut metadata = record_metadata(&self.topic, self.partition.index, record.offset, record.time_ms);
        if is_replayed {
            metadata.insert(REPLAY_METADATA.to_owned(), record.agent.agent_type().to_owned());
        }
        AcceptedSend {
            message_id: record.message_id,
            method: record.method.clone(),
            request: record.request.clone(),
            digest: replies::digest(&record.agent, &record.method, &record.request),
            sender,
            accepted_ms: self.now_ms,
            ready_ms: self.now_ms,
            due_ms: 0,
            attempts: 0,
            refusals: 0,
            last_failure: None,
            run: None,
            // The metadata of every valid topic is within the limits.
            origin: Origin::new(None, metadata).unwrap_or_default(),
        }
    }
}
