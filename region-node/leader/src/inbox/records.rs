//! The number of each subscription's records in the inbox.
//!
//! A send is a record if its sender is a partition's agent, which sends nothing else. So the rows alone determine the
//! numbers, by the receiver's type and the sender's topic. A suspended message has no sender, and counts as a suspension.

use crate::miscount::{Miscount, Underflow};
use afdg_types::{
    AgentRef, TopicId,
    topics::{PARTITION_TYPE, PartitionId},
};
use std::collections::BTreeMap;

const RECORDS: &str = "records of a subscription";

#[derive(Debug, Default)]
pub(crate) struct RecordCounts {
    counts: BTreeMap<String, BTreeMap<TopicId, usize>>,
    underflow: Underflow,
}

impl RecordCounts {
    pub fn get(&self, agent_type: &str, topic: TopicId) -> usize {
        self.counts.get(agent_type).and_then(|topics| topics.get(&topic)).copied().unwrap_or(0)
    }

    pub fn add(&mut self, agent_type: &str, topic: TopicId, records: usize) {
        if records > 0 {
            *self.counts.entry(agent_type.to_owned()).or_default().entry(topic).or_default() += records;
        }
    }

    pub fn remove(&mut self, agent_type: &str, topic: TopicId, records: usize) {
        let Some(topics) = self.counts.get_mut(agent_type) else {
            return self.underflow.subtract(RECORDS, &mut 0, records);
        };
        let count = topics.entry(topic).or_default();
        self.underflow.subtract(RECORDS, count, records);
        if *count == 0 {
            topics.remove(&topic);
        }
        if topics.is_empty() {
            self.counts.remove(agent_type);
        }
    }

    pub fn validate(&self) -> Result<(), Miscount> {
        self.underflow.check()
    }
}

/// Returns `true` if the sends of this agent are records.
pub(crate) fn sends_records(sender: &AgentRef) -> bool {
    sender.agent_type() == PARTITION_TYPE
}

/// Returns the topic of a send that is a record.
pub(super) fn topic_of(sender: Option<&AgentRef>) -> Option<TopicId> {
    Some(PartitionId::of_agent(sender?)?.topic)
}
