//! The topics of a [`TestGrid`], and the delivery of their records to subscribers.

use super::{FailedSend, OutsideRecord, State, TestGrid, outside_record::header};
use crate::{
    call::Target,
    error::CallError,
    host::{KeyedRecord, TurnRecord, TypeDescription},
};
use afdg_declarations::{Declarations, Record, Route, Subscriber};
use afdg_types::{
    AgentRef, GridError, MessageId, Origin, Reason,
    limits::LASTING_ID_KEPT_MS,
    subscriptions::{RECORD_METHOD, record_metadata},
    topics::{AGENT_TYPE_HEADER, MESSAGE_HEADER, check_topic_name},
};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct Topics {
    by_name: BTreeMap<String, Topic>,
    /// A type declares topics, so records for unknown topics are refused.
    is_checked: bool,
    /// When each id from an `id_header` was last seen.
    seen_ms: BTreeMap<MessageId, u64>,
}

#[derive(Default)]
struct Topic {
    is_compacted: bool,
    subscribers: Vec<Subscriber>,
    records: Vec<Record>,
}

impl TestGrid {
    /// Creates a topic, unless it exists.
    ///
    /// As long as no agent type declares `topics`, records can be published to any topic. Otherwise, publishing fails with
    /// `UNKNOWN_TOPIC` unless a type declares the topic or subscribes to it, or this method has created it.
    pub fn create_topic(&self, topic: &str) {
        self.state().topics.by_name.entry(topic.to_owned()).or_default();
    }

    /// Publishes a record as a client would. Before returning, delivers records and sends until none is due.
    ///
    /// Subscribers get this record, and those of handlers, by the rules of a grid. If a record can't be decoded or its turn
    /// fails, it appears in [`TestGrid::take_failed_sends`], and later records are delivered.
    ///
    /// # Errors
    ///
    /// Fails if the topic is [unknown](TestGrid::create_topic), if the record is too large, or if it lacks the key that a
    /// compacted topic needs.
    pub async fn publish(&self, topic: &str, record: OutsideRecord) -> Result<(), GridError> {
        let _one_message = self.one_message.lock().await;
        let record = record.into_record(topic)?;
        {
            let mut state = self.state();
            state.topics.check(&record)?;
            let now_ms = state.now_ms;
            state.append(record, now_ms);
        }
        self.deliver().await;
        Ok(())
    }

    /// Returns all records of a topic in order, including tombstones and those of the test.
    pub fn records(&self, topic: &str) -> Vec<Record> {
        self.state().topics.by_name.get(topic).map(|topic| topic.records.clone()).unwrap_or_default()
    }

    /// Returns the keys and values of the records that handlers have published to a topic, in order. For tombstones,
    /// headers and keys that are not text, use [`TestGrid::records`].
    pub fn published(&self, topic: &str) -> Vec<(String, Bytes)> {
        let of_handlers =
            self.records(topic).into_iter().filter(|record| record.header(AGENT_TYPE_HEADER).is_some());
        of_handlers
            .filter_map(|record| Some((String::from_utf8_lossy(&record.key?).into_owned(), record.value?)))
            .collect()
    }
}

impl Topics {
    /// Creates the topics of `types`, in which the newest version of each type comes first. Fails if a declaration
    /// is invalid.
    pub(super) fn new(types: &[TypeDescription]) -> Result<Self, String> {
        let (mut topics, mut names) = (Self::default(), BTreeSet::new());
        for description in types {
            let declared = Declarations::of(&description.name, &description.descriptors);
            let declared = declared.map_err(|error| error.to_string())?;
            if !names.insert(&description.name) {
                continue;
            }
            for topic in declared.topics {
                topics.is_checked = true;
                topics.by_name.entry(topic.name).or_default().is_compacted |= topic.compact;
            }
            for subscriber in declared.subscribers {
                topics.by_name.entry(subscriber.topic().to_owned()).or_default().subscribers.push(subscriber);
            }
        }
        Ok(topics)
    }

    /// Returns a turn's records without their offsets and times, or the error that fails the turn.
    pub(super) fn records_of_turn(
        &self,
        agent: &AgentRef,
        records: Vec<TurnRecord>,
    ) -> Result<Vec<Record>, GridError> {
        let convert = |record: TurnRecord| {
            let KeyedRecord { key, message, value } = record.unpack_keyed().unwrap_or_else(|| KeyedRecord {
                key: Bytes::copy_from_slice(agent.key().as_bytes()),
                message: record.message,
                value: Some(record.value),
            });
            let mut headers = vec![header(AGENT_TYPE_HEADER, agent.agent_type().as_bytes())];
            headers.extend((!message.is_empty()).then(|| header(MESSAGE_HEADER, message.as_bytes())));
            let record = Record { topic: record.topic, key: Some(key), value, headers, ..Record::default() };
            self.check(&record).map(|()| record)
        };
        records.into_iter().map(convert).collect()
    }

    fn check(&self, record: &Record) -> Result<(), GridError> {
        let name = &record.topic;
        check_topic_name(name)?;
        match self.by_name.get(name) {
            None if self.is_checked => {
                let text = format!(
                    "there is no topic '{name}'; declare it in the type's option `topics`, or create it in the test grid"
                );
                Err(GridError::new(Reason::UnknownTopic, text))
            }
            Some(topic) if topic.is_compacted && record.key.is_none() => {
                Err(GridError::malformed("key", "a record has no key; a compacted topic needs one"))
            }
            _ => Ok(()),
        }
    }

    /// Records that an id was seen. Returns `false` if it is a repeat, which does not extend the id's time.
    fn admit(&mut self, id: MessageId, now_ms: u64) -> bool {
        let is_new =
            self.seen_ms.get(&id).is_none_or(|seen_ms| now_ms.saturating_sub(*seen_ms) >= LASTING_ID_KEPT_MS);
        if is_new {
            self.seen_ms.insert(id, now_ms);
        }
        is_new
    }
}

impl State {
    /// Appends a checked record to its topic, and enqueues it for the subscribers.
    pub(super) fn append(&mut self, mut record: Record, time_ms: u64) {
        let topic = self.topics.by_name.entry(record.topic.clone()).or_default();
        (record.offset, record.time_ms) = (topic.records.len() as u64, time_ms as i64);
        topic.records.push(record.clone());
        let routes: Vec<Route> =
            topic.subscribers.iter().map(|subscriber| subscriber.route(&record)).collect();
        // The metadata of a record is always within the limits.
        let metadata = record_metadata(&record.topic, record.partition, record.offset, record.time_ms);
        let origin = Origin::new(None, metadata).unwrap_or_default();
        for route in routes {
            match route {
                Route::Deliver { agent, method, request, identity } => {
                    self.enqueue_record(Target { agent, method, request }, identity, origin.clone());
                }
                Route::Skip => {}
                Route::Undecodable { agent, error } => {
                    let error = CallError::grid(Reason::RequestMalformed, error);
                    self.failed_sends.push(FailedSend { agent, method: RECORD_METHOD.to_owned(), error });
                }
            }
        }
    }

    fn enqueue_record(&mut self, target: Target, identity: Option<String>, origin: Origin) {
        let id = match &identity {
            Some(identity) => MessageId::from_idempotency_key(&target.agent, identity),
            None => {
                self.messages += 1;
                MessageId::from_router(self.now_ms, self.messages.into())
            }
        };
        if identity.is_none() || self.topics.admit(id, self.now_ms) {
            self.sent += 1;
            self.sends.insert((self.now_ms, self.sent), (id, target, origin));
        }
    }
}
