//! Records are placed in partitions, and old ones are deleted or compacted. See docs/internals/adr/0029-topics.md.

use super::{Leadership, output::Output};
use crate::{
    agents::RunningTurn,
    compactions::Compaction,
    effect::Effect,
    entries::Then,
    input::{Arrival, Ticket},
    load::overloaded,
    partitions::requested_partition,
    review::Reviewed,
};
use afdg_agent::host::{KeyedRecord, TurnRecord, TurnSend};
use afdg_records::{BatchBuilder, Record};
use afdg_region_machine::{
    Op,
    op::{CompactRecords, Content, Event, KeyedEvent, Publication, RemoveChosenTombstones},
    table::{outbox::OutgoingSend, partitions::Rollover, parts::PostponedRecord, replies::TurnReply},
};
use afdg_types::{
    AgentRef, GridError, MessageId, MessageKind, Reason, Slot,
    segments::DELETE_RECORDS_METHOD,
    topics::{APPEND_METHOD, PARTITION_TYPE, PartitionId, Topic, TopicLimits, key_hash},
};

impl<R> Leadership<R> {
    /// Checks a new message if it is for a partition's agent. Sends contain events of other regions.
    pub(super) fn check_append(&self, arrival: &Arrival<R>) -> Result<(), GridError> {
        let Some(partition) = PartitionId::of_agent(&arrival.agent) else { return Ok(()) };
        let is_event = arrival.send.is_some();
        // Unlike other sends of agents, events never free any space.
        if let Some(error) = self.admission.disk_full().filter(|_| is_event) {
            return Err(error.clone());
        }
        match self.admission.cluster().topics.with_id(partition.topic) {
            Ok(topic) if requested_partition(topic, partition.index)? != partition => {
                Err(GridError::malformed("key", "the partition has another slot"))
            }
            // The event's turn is committed, so the event waits in its outbox.
            Ok(topic) if is_event => self
                .partitions
                .check_room(partition, topic.limits)
                .map_err(|_| overloaded(&format!("the topic '{}' is full", topic.name))),
            // It is deleted with its topic, instead of becoming a dead letter.
            Err(error) if is_event && error.reason == Reason::UnknownTopic => Ok(()),
            topic => topic.map(drop),
        }
    }

    /// Turns the records of an ended turn into publications, or into sends if another region stores their partition.
    /// A turn that a rebuild replays loses its records, and its sends to other types.
    pub(super) fn place_records(
        &self,
        agent: &AgentRef,
        turn: &RunningTurn,
        mut output: Output,
    ) -> Result<Output, GridError> {
        if turn.message.origin.is_replayed_for(agent.agent_type()) {
            // Only the type's own agents have lost what the record did.
            output.records.clear();
            output.sends.retain(|send| send.agent.agent_type() == agent.agent_type());
        }
        let cluster = self.admission.cluster();
        let place = |partition, topic: Option<&Topic>, content| Publication {
            partition,
            rollover: self.rollover(partition, topic),
            content,
        };
        if let TurnReply::Response(_) = &output.reply
            && let Some(partition) = PartitionId::of_agent(agent)
        {
            // An earlier leader with newer routes may have accepted the message.
            let (topic, message) = (cluster.topics.with_id(partition.topic).ok(), &turn.message);
            if message.kind == MessageKind::Append {
                let bytes_max = topic.and_then(|topic| topic.limits.bytes_max).filter(|_| message.is_call());
                let content = Content::Batch { batch: message.request.clone(), bytes_max };
                output.publications.push(place(partition, topic, content));
            } else if deletes_records(agent, &message.method) {
                let before = <[u8; 8]>::try_from(&message.request[..])
                    .map_err(|_| GridError::malformed("request", "an offset has 8 bytes"))?;
                let content = Content::DeleteRecords { before: u64::from_be_bytes(before) };
                output.publications.push(place(partition, topic, content));
            }
        }
        for record in std::mem::take(&mut output.records) {
            let (topic, ordinal) = (cluster.topics.get(&record.topic)?, record.ordinal);
            let event = AnyEvent::new(record, turn.now_ms);
            let partition = event.partition(agent, topic)?;
            let is_direct = self.may_publish(agent, partition);
            // A handler that has had effects before has to finish.
            if is_direct && !turn.is_recorded && turn.message.suspended.is_none() {
                let named = |error: GridError| {
                    GridError::new(error.reason, format!("can't publish to '{}': {error}", topic.name))
                };
                self.partitions.check_room(partition, topic.limits).map_err(named)?;
            }
            if turn.message.attempt().is_some() {
                let message_id = MessageId::of_send(turn.message.parent(), ordinal);
                output.postponed.push(PostponedRecord {
                    message_id,
                    partition,
                    content: event.into_content(),
                });
            } else if is_direct {
                output.publications.push(place(partition, Some(topic), event.into_content()));
            } else {
                output.sends.push(to_send(&event.to_record(agent), partition, ordinal)?);
            }
        }
        Ok(output)
    }

    /// Returns `false` if the agent's records for the partition have to travel as sends.
    fn may_publish(&self, agent: &AgentRef, partition: PartitionId) -> bool {
        self.admission.serves(partition.slot) && !self.partitions.has_sent(agent, partition)
    }

    /// Turns the records of a committed part into publications, or adds them to `sends`. A topic's size no longer matters.
    pub(super) fn place_postponed(
        &self,
        agent: &AgentRef,
        records: Vec<PostponedRecord>,
        sends: &mut Vec<OutgoingSend>,
    ) -> Vec<Publication> {
        let mut publications = Vec::new();
        for PostponedRecord { message_id, partition, content } in records {
            let topic = self.admission.cluster().topics.with_id(partition.topic);
            if topic.as_ref().is_err_and(|error| error.reason == Reason::UnknownTopic) {
                continue;
            }
            if self.may_publish(agent, partition) {
                publications.push(Publication {
                    partition,
                    rollover: self.rollover(partition, topic.ok()),
                    content,
                });
            } else if let Some(Ok(send)) =
                content.to_record(agent).map(|record| to_send(&record, partition, 0))
            {
                let TurnSend { agent: to, method, request, .. } = send;
                sends.push(OutgoingSend { to, message_id, method, request, sent_ms: 0, due_ms: 0 });
            }
        }
        publications
    }

    fn rollover(&self, partition: PartitionId, topic: Option<&Topic>) -> Rollover {
        let limits = topic.map_or(TopicLimits::default(), Topic::effective_limits);
        let rollover = Rollover::new(limits, self.partitions.bytes(partition), self.now.wall_ms());
        match topic.filter(|topic| topic.options.cleanup.compacts()) {
            Some(topic) => rollover.for_compaction(&topic.options, self.partitions.is_crowded(partition)),
            None => rollover,
        }
    }

    pub(super) fn partitions_reviewed(&mut self, results: Vec<Reviewed>) {
        for reviewed in &results {
            self.compactions.set_due(self.now, reviewed.partition, reviewed.compact_until);
            self.expiries.set_due(self.now, reviewed.partition, reviewed.expire_until_ms);
        }
        self.partitions.end_review(results);
        self.trim_next();
        self.compact_next();
    }

    pub(super) fn trim_next(&mut self) {
        while let Some(trim) = self.partitions.start_trim() {
            self.entries.push(Op::TrimPartition(trim), Then::PartitionTrimmed(trim));
        }
    }

    fn compact_next(&mut self) {
        let (scale, is_disk_full) = (self.admission.scale(), self.admission.disk_full().is_some());
        while self.admission.may_compact()
            && let Some(compaction) = self.compactions.start(scale, is_disk_full)
        {
            self.effects.push(Effect::Compact(compaction));
        }
        while self.admission.may_compact()
            && let Some(Compaction { partition, until, .. }) = self.expiries.start(scale, is_disk_full)
        {
            self.effects.push(Effect::ExpireTombstones { partition, until_ms: until });
        }
    }

    /// Proposes a step of a compaction, unless the topic or the node's condition has changed since it began.
    pub(super) fn compact(&mut self, ticket: Ticket, op: CompactRecords) {
        let cluster = self.admission.cluster();
        let may_continue =
            cluster.topics.with_id(op.partition.topic).is_ok_and(|topic| topic.options.cleanup.compacts())
                && self.admission.may_compact()
                && self.compactions.may_continue(op.partition, self.admission.disk_full().is_some());
        match may_continue {
            true => self.entries.push(Op::CompactRecords(op), Then::Compacted { ticket }),
            false => self.effects.push(Effect::OperatorDone { ticket, is_done: false }),
        }
    }

    pub(super) fn compaction_ended(&mut self, partition: PartitionId, has_failed: bool) {
        self.compactions.end(self.now, partition, has_failed);
        self.compact_next();
    }

    pub(super) fn remove_tombstones(&mut self, ticket: Ticket, op: RemoveChosenTombstones) {
        match self.admission.may_compact() && self.expiries.may_continue(op.partition, false) {
            true => self.entries.push(Op::RemoveChosenTombstones(op), Then::Compacted { ticket }),
            false => self.effects.push(Effect::OperatorDone { ticket, is_done: false }),
        }
    }

    pub(super) fn expiry_ended(&mut self, partition: PartitionId, has_kept_some: bool) {
        self.expiries.end(self.now, partition, has_kept_some);
        self.compact_next();
    }
}

/// A handler's record, with its agent's key or with its own.
enum AnyEvent {
    OfAgent(Event),
    Keyed(KeyedEvent),
}

impl AnyEvent {
    fn new(record: TurnRecord, time_ms: u64) -> Self {
        let Some(KeyedRecord { key, message, value }) = record.unpack_keyed() else {
            return Self::OfAgent(Event { time_ms, message: record.message.into(), value: record.value });
        };
        Self::Keyed(KeyedEvent { time_ms, key, message: message.into(), value })
    }

    fn partition(&self, agent: &AgentRef, topic: &Topic) -> Result<PartitionId, GridError> {
        match self {
            Self::OfAgent(_) => Ok(topic.partition_of(Slot::of(agent))),
            Self::Keyed(event) => topic.partition(key_hash(&event.key) % topic.partitions),
        }
    }

    fn to_record(&self, agent: &AgentRef) -> Record {
        match self {
            Self::OfAgent(event) => event.to_record(agent),
            Self::Keyed(event) => event.to_record(agent),
        }
    }

    fn into_content(self) -> Content {
        match self {
            Self::OfAgent(event) => Content::Event(event),
            Self::Keyed(event) => Content::KeyedEvent(event),
        }
    }
}

/// Returns `true` for a request to delete a partition's records.
pub(super) fn deletes_records(agent: &AgentRef, method: &str) -> bool {
    method == DELETE_RECORDS_METHOD && agent.agent_type() == PARTITION_TYPE
}

fn to_send(record: &Record, partition: PartitionId, ordinal: u32) -> Result<TurnSend, GridError> {
    let mut batch = BatchBuilder::default();
    batch.push(record);
    let request = batch.finish(None).map(|batch| batch.bytes().clone()).unwrap_or_default();
    let agent = partition.agent().map_err(|error| GridError::new(Reason::Internal, error.to_string()))?;
    Ok(TurnSend { ordinal, agent, method: APPEND_METHOD.to_owned(), request, delay_ms: 0 })
}
