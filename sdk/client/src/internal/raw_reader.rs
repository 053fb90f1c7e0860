//! The position of a reader in one partition.

use crate::Start;
use afdg_proto::pb::v1::{
    AgentEntity, Edge, ReadRequest, ReadResponse, TopicPartition,
    read_request::{From, Source},
};

/// Makes the requests that read a partition or an entity in order. The caller sends them, with its own retries.
#[derive(Clone, Debug)]
pub struct RawReader {
    /// Where the first request begins.
    pub start: Start,
    source: Source,
    next_offset: Option<u64>,
    topic_id: u64,
}

impl RawReader {
    /// Returns a reader of a topic's partition.
    pub fn new(topic: String, partition: u32, start: Start) -> Self {
        Self::of(Source::Partition(TopicPartition { topic, partition }), start)
    }

    /// Returns a reader of the items of an agent's entity. Their offsets are their indexes.
    pub fn of_entity(agent: String, entity: String, start: Start) -> Self {
        Self::of(Source::Entity(AgentEntity { agent, entity }), start)
    }

    /// Reads only the topic with this id. By default, the first response determines the id. Requests fail if that topic has
    /// been deleted, even if a new one has its name.
    #[must_use]
    pub fn with_topic_id(self, topic_id: u64) -> Self {
        Self { topic_id, ..self }
    }

    /// Returns the request for the next records, without a wait and with the default limits.
    pub fn request(&self) -> ReadRequest {
        let from = match self.next_offset.map_or(self.start, Start::Offset) {
            Start::Beginning => From::Edge(Edge::Beginning.into()),
            Start::End => From::Edge(Edge::End.into()),
            Start::Offset(offset) => From::Offset(offset),
            Start::TimeMs(time_ms) => From::TimeMs(time_ms),
        };
        ReadRequest {
            source: Some(self.source.clone()),
            from: Some(from),
            topic_id: self.topic_id,
            ..ReadRequest::default()
        }
    }

    /// Like [`request`](Self::request), but begins at the position of `group`, if there is one.
    pub fn request_in(&self, group: Option<&str>) -> ReadRequest {
        let request = self.request();
        ReadRequest { from: group.map(|group| From::Group(group.to_owned())).or(request.from), ..request }
    }

    /// Continues after the records of a response.
    pub fn advance(&mut self, response: &ReadResponse) {
        self.next_offset = Some(response.next_offset);
        if self.topic_id == 0 {
            self.topic_id = response.topic_id;
        }
    }

    /// Returns to [`start`](Self::start).
    pub fn rewind(&mut self) {
        self.next_offset = None;
    }

    /// Returns the offset after the records of the last response, or `None` at the start.
    pub fn next_offset(&self) -> Option<u64> {
        self.next_offset
    }

    /// Returns the topic's id, or 0 while it is unknown.
    pub fn topic_id(&self) -> u64 {
        self.topic_id
    }

    fn of(source: Source, start: Start) -> Self {
        Self { start, source, next_offset: None, topic_id: 0 }
    }
}
