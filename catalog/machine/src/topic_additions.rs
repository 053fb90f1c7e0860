//! The fields of topics that format version 10 has added.
//!
//! The encoding of a [`Topic`] omits them, so that earlier commands and rows keep their bytes. Whatever encodes a topic
//! must store its additions too.

use afdg_types::{
    TopicId,
    topic_options::TopicOptions,
    topics::{Topic, Topics},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicAdditions {
    options: TopicOptions,
    added_partitions: u32,
}

impl TopicAdditions {
    /// Returns `None` if the topic has the defaults.
    pub(crate) fn of(topic: &Topic) -> Option<Self> {
        // Names every field, so that a new one can't be forgotten. The properties have a row and a command of their own.
        let Topic { id: _, name: _, partitions: _, limits: _, options, added_partitions, properties: _ } =
            *topic;
        Some(Self { options, added_partitions }).filter(|additions| *additions != Self::default())
    }

    pub(crate) fn of_all(topics: &Topics) -> BTreeMap<TopicId, Self> {
        topics.by_name.values().filter_map(|topic| Some((topic.id, Self::of(topic)?))).collect()
    }

    /// Sets the additions of `topic`. `None` stands for the defaults.
    pub(crate) fn set(topic: &mut Topic, additions: Option<&Self>) {
        let Self { options, added_partitions } = additions.copied().unwrap_or_default();
        (topic.options, topic.added_partitions) = (options, added_partitions);
    }

    pub(crate) fn set_all(topics: &mut Topics, additions: &BTreeMap<TopicId, Self>) {
        for topic in topics.by_name.values_mut() {
            Self::set(topic, additions.get(&topic.id));
        }
    }
}
