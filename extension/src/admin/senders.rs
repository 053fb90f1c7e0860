//! Readable names for the senders of records.
//!
//! A record's message comes from the agent of its partition, whose name has only the topic's id. Operators get
//! `partition 2 of orders` instead. No agent has such a name, because the name of a type contains no space.

use afdg_proto::pb::admin::InspectAgentResponse;
use afdg_types::{
    AgentRef,
    topics::{PartitionId, Topics},
};

/// Replaces each sender that is a partition's agent.
pub(super) fn name_partitions<'a>(topics: &Topics, senders: impl IntoIterator<Item = &'a mut String>) {
    for sender in senders {
        let agent = sender.parse::<AgentRef>().ok();
        let Some(partition) = agent.as_ref().and_then(PartitionId::of_agent) else { continue };
        let topic = topics.with_id(partition.topic).map_or("an unknown topic", |topic| topic.name.as_str());
        *sender = format!("partition {} of {topic}", partition.index);
    }
}

/// Returns all senders in the report about an agent.
pub(super) fn of_inspection(agent: &mut InspectAgentResponse) -> Vec<&mut String> {
    let mut senders: Vec<_> = agent.turn.iter_mut().map(|turn| &mut turn.sender).collect();
    senders.extend(agent.next.iter_mut().map(|message| &mut message.sender));
    senders.extend(agent.failing.iter_mut().map(|send| &mut send.sender));
    senders
}

/// Returns the topic in a name from [`name_partitions`], or `None` for an agent.
pub(super) fn topic_of(sender: &str) -> Option<&str> {
    Some(sender.strip_prefix("partition ")?.split_once(" of ")?.1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_types::{
        TopicId,
        topics::{Topic, TopicLimits},
    };

    #[test]
    fn only_partitions_are_renamed() {
        let topic = Topic::new(TopicId(3), "orders".to_owned(), 4, TopicLimits::default());
        let known = topic.partition(2).unwrap();
        let [known, deleted] =
            [known, PartitionId { topic: TopicId(2), ..known }].map(|id| id.agent().unwrap().to_string());
        let topics = Topics { last_id: topic.id, by_name: [(topic.name.clone(), topic)].into() };
        let mut senders = [known, deleted, "a.B/partition 1 of x".to_owned(), String::new()];
        name_partitions(&topics, &mut senders);
        assert_eq!(
            senders,
            ["partition 2 of orders", "partition 2 of an unknown topic", "a.B/partition 1 of x", ""]
        );
        assert_eq!(
            senders.each_ref().map(|sender| topic_of(sender)),
            [Some("orders"), Some("an unknown topic"), None, None]
        );
    }
}
