//! The records that a turn appends to partitions of its own region.

use crate::table::{
    partitions::{self, Head, Rollover},
    producers::{self, Verdict},
    replies::TurnReply,
};
use afdg_records::{Batch, BatchBuilder, Header, Record};
use afdg_types::{
    AgentRef, GridError, Reason, RowsError, RowsMut,
    planted::{Bug, planted},
    topics::{AGENT_TYPE_HEADER, MESSAGE_HEADER, PartitionId, topic_deleted, topic_full},
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A batch of events takes no event that would make it larger than this, except its first one.
const EVENT_BATCH_BYTES: usize = 64 * 1024;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Publication {
    pub partition: PartitionId,
    pub rollover: Rollover,
    pub content: Content,
}

/// Variants are stored by position: add new ones at the end.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Content {
    Event(Event),
    /// The request to a partition's agent. Its reply is only known when it is applied: see [`Appended`].
    Batch {
        batch: Bytes,
        bytes_max: Option<u64>,
    },
    /// The other request to a partition's agent: see [`afdg_types::segments::DELETE_RECORDS_METHOD`].
    DeleteRecords {
        before: u64,
    },
    KeyedEvent(KeyedEvent),
}

/// A record of a handler.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Event {
    /// The turn's time, milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// Full name of the value's protobuf message. Empty for other values.
    pub message: Bytes,
    pub value: Bytes,
}

/// A record of a handler that has its own key instead of the agent's.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KeyedEvent {
    /// The turn's time, milliseconds since the Unix epoch.
    pub time_ms: u64,
    pub key: Bytes,
    /// Full name of the value's protobuf message. Empty for other values.
    pub message: Bytes,
    /// `None` for a tombstone.
    pub value: Option<Bytes>,
}

/// The result of appending a batch, or of deleting records.
#[derive(Clone, Debug, PartialEq)]
pub struct Appended {
    pub partition: PartitionId,
    /// The offset of the batch's first record, the partition's first offset after a deletion, or the partition's refusal.
    pub offset: Result<u64, GridError>,
    /// The partition's first offset, if it has accepted a batch.
    pub first_offset: Option<u64>,
}

impl Appended {
    /// Returns the reply that is recorded: see [`afdg_types::topics::APPEND_METHOD`].
    pub fn to_reply(&self) -> TurnReply {
        match &self.offset {
            Ok(offset) => TurnReply::Response(Bytes::copy_from_slice(&offset.to_be_bytes())),
            Err(error) => TurnReply::of(Err(error.clone().into())),
        }
    }

    /// Returns the reply that is sent at once. The partition's first offset follows the offset of a batch. It is not
    /// recorded, because replicas with older programs must store the same bytes.
    pub fn to_sent_reply(&self) -> TurnReply {
        match (&self.offset, self.first_offset) {
            (Ok(offset), Some(first)) => {
                TurnReply::Response([offset.to_be_bytes(), first.to_be_bytes()].concat().into())
            }
            _ => self.to_reply(),
        }
    }
}

impl Event {
    pub fn to_record(&self, agent: &AgentRef) -> Record {
        Record {
            offset: 0,
            time_ms: self.time_ms as i64,
            key: Some(Bytes::copy_from_slice(agent.key().as_bytes())),
            value: Some(self.value.clone()),
            headers: headers(agent, &self.message),
        }
    }
}

impl KeyedEvent {
    pub fn to_record(&self, agent: &AgentRef) -> Record {
        Record {
            offset: 0,
            time_ms: self.time_ms as i64,
            key: Some(self.key.clone()),
            value: self.value.clone(),
            headers: headers(agent, &self.message),
        }
    }
}

fn headers(agent: &AgentRef, message: &Bytes) -> Vec<Header> {
    let agent_type = Bytes::copy_from_slice(agent.agent_type().as_bytes());
    let headers = [(AGENT_TYPE_HEADER, agent_type), (MESSAGE_HEADER, message.clone())];
    let headers = headers.into_iter().filter(|(_, value)| !value.is_empty());
    headers.map(|(name, value)| Header { name: name.into(), value: Some(value) }).collect()
}

impl Content {
    /// Returns the size of the parts that can be large.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Event(event) => event.message.len() + event.value.len(),
            Self::KeyedEvent(event) => {
                event.key.len() + event.message.len() + event.value.as_ref().map_or(0, Bytes::len)
            }
            Self::Batch { batch, .. } => batch.len(),
            Self::DeleteRecords { .. } => 0,
        }
    }

    /// Returns the record of a handler of `agent`, or `None` for a request to the partition's agent.
    pub fn to_record(&self, agent: &AgentRef) -> Option<Record> {
        match self {
            Self::Event(event) => Some(event.to_record(agent)),
            Self::KeyedEvent(event) => Some(event.to_record(agent)),
            Self::Batch { .. } | Self::DeleteRecords { .. } => None,
        }
    }
}

impl Publication {
    /// Returns the size of the parts that can be large.
    pub fn bytes(&self) -> usize {
        self.content.bytes()
    }

    /// Returns `true` for a record of a handler, and `false` for a request to the partition's agent.
    pub fn is_event(&self) -> bool {
        matches!(self.content, Content::Event(_) | Content::KeyedEvent(_))
    }

    /// Carries out the content if it is a request to the partition's agent.
    pub(super) fn apply_request(&self, rows: &mut dyn RowsMut) -> Result<Option<Appended>, RowsError> {
        let partition = self.partition;
        let (offset, first_offset) = match &self.content {
            Content::Event(_) | Content::KeyedEvent(_) => return Ok(None),
            Content::Batch { batch, bytes_max } => {
                match (Batch::new(batch.clone()), partitions::head(rows, partition)?) {
                    (Ok(batch), Some(head)) => {
                        (self.append(rows, head, &batch, *bytes_max)?, Some(head.first_offset))
                    }
                    (Ok(_), None) => (Err(topic_deleted()), None),
                    (Err(error), _) => (Err(error.into()), None),
                }
            }
            Content::DeleteRecords { before } => (self.delete_records(rows, *before)?, None),
        };
        Ok(Some(Appended { partition, first_offset: first_offset.filter(|_| offset.is_ok()), offset }))
    }

    /// Only raises the first offset. The leader trims the partition afterwards.
    fn delete_records(
        &self,
        rows: &mut dyn RowsMut,
        before: u64,
    ) -> Result<Result<u64, GridError>, RowsError> {
        let Some(mut head) = partitions::head(rows, self.partition)? else { return Ok(Err(topic_deleted())) };
        let next = head.next_offset();
        if before > next && before != u64::MAX {
            // Replicas store this text, which must not change.
            let text = format!("partition {} ends at offset {next}, before {before}", self.partition.index);
            return Ok(Err(GridError::new(Reason::OffsetOutOfRange, text)));
        }
        if before.min(head.end_offset) > head.first_offset {
            head.raise_first_offset(before);
            partitions::put_head(rows, self.partition, head)?;
        }
        Ok(Ok(head.first_offset))
    }

    /// Appends a batch, unless the partition has it already.
    fn append(
        &self,
        rows: &mut dyn RowsMut,
        mut head: Head,
        batch: &Batch,
        bytes_max: Option<u64>,
    ) -> Result<Result<u64, GridError>, RowsError> {
        let (partition, producer) = (self.partition, batch.producer());
        match producer.map_or(Ok(Verdict::Append), |producer| {
            producers::check(rows, partition, producer, batch.count())
        })? {
            Verdict::Repeated { offset } if !planted(Bug::BatchCountedTwice) => return Ok(Ok(offset)),
            Verdict::Refuse(error) => return Ok(Err(error)),
            Verdict::Append | Verdict::Repeated { .. } => {}
        }
        if let Some(bytes_max) = bytes_max.filter(|max| head.bytes >= *max) {
            return Ok(Err(topic_full(partition, bytes_max)));
        }
        if let Some(producer) = producer {
            producers::record(rows, partition, &mut head, producer, batch.count())?;
        }
        partitions::append(rows, partition, head, batch, self.rollover)?;
        Ok(Ok(head.next_offset()))
    }
}

/// Collects the events of an entry's committed turns, so that they share batches.
#[derive(Default)]
pub(crate) struct EventBatches(BTreeMap<PartitionId, (Rollover, Vec<BatchBuilder>)>);

impl EventBatches {
    pub fn add(&mut self, agent: &AgentRef, publications: &[Publication]) {
        for Publication { partition, rollover, content } in publications {
            let Some(record) = content.to_record(agent) else { continue };
            let (_, batches) = self.0.entry(*partition).or_insert((*rollover, Vec::new()));
            let has_room = |batch: &mut BatchBuilder| batch.bytes() + record.bytes() <= EVENT_BATCH_BYTES;
            let mut batch = batches.pop_if(has_room).unwrap_or_default();
            batch.push(&record);
            batches.push(batch);
        }
    }

    /// Appends the batches, except to deleted partitions.
    pub fn append(self, rows: &mut dyn RowsMut) -> Result<(), RowsError> {
        for (partition, (rollover, batches)) in self.0 {
            for batch in batches.into_iter().filter_map(|batch| batch.finish(None)) {
                let Some(head) = partitions::head(rows, partition)? else { break };
                partitions::append(rows, partition, head, &batch, rollover)?;
            }
        }
        Ok(())
    }
}
