//! The topics, subscriptions and indexes that this node's program and the current releases declare, and the task that creates them.

mod task;
#[cfg(test)]
pub mod testing;

pub use task::{declare, topic_to_wire};

use crate::executor::hosted;
use afdg_agent::host::TypeDescription;
use afdg_catalog_client::Routes;
use afdg_conditions::Path;
use afdg_declarations::{DeclarationError, Declarations, DeclaredTopic, Subscriber};
use afdg_types::{
    GridError,
    definitions::Definitions,
    indexes::Index,
    topics::{Topic, Topics},
};
use bytes::Bytes;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

/// An agent type declares a topic, a subscription or an index in a wrong way.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDeclaration {
    #[error(transparent)]
    Options(#[from] DeclarationError),
    #[error("{agent_type} declares an invalid index: {why}")]
    Index { agent_type: String, why: String },
}

/// The valid declarations of one agent type.
pub struct DeclaredType {
    pub topics: Vec<DeclaredTopic>,
    pub subscribers: Vec<Subscriber>,
    pub indexes: Vec<Index>,
    pub expire_after_ms: Option<u64>,
    /// The source of the other fields.
    descriptors: Bytes,
}

/// The declarations of each type, by its name: those of its current release, or else of its newest version.
pub struct Declared(BTreeMap<String, Arc<DeclaredType>>);

/// Something that is declared and does not exist.
enum Missing<'a> {
    Topic(&'a DeclaredTopic),
    /// `topic` is `None` as long as the topic does not exist.
    Subscription {
        agent_type: &'a str,
        subscriber: &'a Subscriber,
        topic: Option<&'a Topic>,
    },
    Index(&'a Index),
}

impl DeclaredType {
    pub fn of(description: &TypeDescription) -> Result<Self, InvalidDeclaration> {
        Self::of_descriptors(&description.name, &description.descriptors)
    }

    fn of_descriptors(agent_type: &str, descriptors: &Bytes) -> Result<Self, InvalidDeclaration> {
        let Declarations { topics, indexes, subscribers, expire_after_ms } =
            Declarations::of(agent_type, descriptors)?;
        let invalid = |error: GridError| InvalidDeclaration::Index {
            agent_type: agent_type.to_owned(),
            why: error.message,
        };
        let indexes = indexes.iter().map(|text| Path::parse(text).map(|path| path.into_index(agent_type)));
        let indexes = indexes.collect::<Result<_, _>>().map_err(invalid)?;
        Ok(Self { topics, subscribers, indexes, expire_after_ms, descriptors: descriptors.clone() })
    }
}

impl Declared {
    pub fn of(types: &[TypeDescription]) -> Result<Self, InvalidDeclaration> {
        let mut declared = BTreeMap::new();
        for (name, description) in hosted::newest(types) {
            declared.insert(name.to_owned(), Arc::new(DeclaredType::of(description)?));
        }
        Ok(Self(declared))
    }

    /// Adds the declarations of the current releases. Reuses those of `before` that have not changed.
    pub fn with_deployed(&self, routes: &Routes, before: &Self) -> Self {
        let mut declared = self.0.clone();
        let deployed = routes.apps.by_name.values().flat_map(|app| app.types.keys());
        for known in deployed.filter_map(|name| routes.types.get(name)) {
            let unchanged = before.0.get(&known.name).filter(|old| old.descriptors == known.descriptors);
            // Only a forced deployment has invalid declarations.
            let new = || DeclaredType::of_descriptors(&known.name, &known.descriptors).ok().map(Arc::new);
            match unchanged.cloned().or_else(new) {
                Some(of_release) => declared.insert(known.name.clone(), of_release),
                None => declared.remove(&known.name),
            };
        }
        Self(declared)
    }

    /// Returns `true` if all declarations of these types exist, except for subscriptions that wait for their topics.
    pub fn is_fulfilled(&self, types: &BTreeSet<String>, routes: &Routes) -> bool {
        let selected = Self(self.0.clone().into_iter().filter(|(name, _)| types.contains(name)).collect());
        let missing = selected.missing(&routes.topics, &routes.definitions);
        missing.iter().all(|one| matches!(one, Missing::Subscription { topic: None, .. }))
    }

    pub fn subscriber(&self, agent_type: &str, topic: &str) -> Option<&Subscriber> {
        self.0.get(agent_type)?.subscribers.iter().find(|subscriber| subscriber.topic() == topic)
    }

    /// Returns the types whose agents expire, each with its time in milliseconds.
    pub fn expiring(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.iter().filter_map(|(name, declared)| Some((name.as_str(), declared.expire_after_ms?)))
    }

    /// Returns what the cluster lacks. If several types declare a topic, the first one by name decides its settings. The
    /// subscriptions to a missing topic are left out if the program declares that topic.
    fn missing<'a>(&'a self, topics: &'a Topics, definitions: &Definitions) -> Vec<Missing<'a>> {
        let mut new_topics = BTreeMap::new();
        for topic in self.0.values().flat_map(|declared| &declared.topics) {
            if !topics.by_name.contains_key(&topic.name) {
                new_topics.entry(topic.name.as_str()).or_insert(topic);
            }
        }
        let mut missing: Vec<_> = new_topics.values().copied().map(Missing::Topic).collect();
        for (agent_type, declared) in &self.0 {
            for subscriber in &declared.subscribers {
                let topic = topics.by_name.get(subscriber.topic());
                let exists =
                    topic.is_some_and(|topic| definitions.subscription(agent_type, topic.id).is_some());
                if !exists && !new_topics.contains_key(subscriber.topic()) {
                    missing.push(Missing::Subscription { agent_type, subscriber, topic });
                }
            }
            let is_missing = |index: &&Index| definitions.indexes.values().all(|known| known != *index);
            missing.extend(declared.indexes.iter().filter(is_missing).map(Missing::Index));
        }
        missing
    }
}

impl fmt::Display for Missing<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Topic(topic) => write!(f, "topic {}", topic.name),
            Self::Subscription { agent_type, subscriber, .. } => {
                write!(f, "subscription of {agent_type} to {}", subscriber.topic())
            }
            Self::Index(index) => write!(f, "index {} of {}", Path::of(index), index.agent_type),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{testing::*, *};
    use afdg_types::{
        IndexId, SubscriptionId, TopicId,
        subscriptions::{Subscription, SubscriptionMode},
        topics::TopicLimits,
    };

    fn missing(declared: &Declared, topics: &Topics, definitions: &Definitions) -> Vec<String> {
        declared.missing(topics, definitions).iter().map(Missing::to_string).collect()
    }

    #[test]
    fn a_subscription_follows_its_declared_topic_and_nothing_is_created_twice() {
        let declared = projection("topics: { name: 'paid' } indexes: 'sum.cents'");
        let (mut topics, mut definitions) = (Topics::default(), Definitions::default());
        assert_eq!(missing(&declared, &topics, &definitions), ["topic paid", "index sum.cents of t.Sum"]);
        assert_eq!(missing(&projection(""), &topics, &definitions), ["subscription of t.Sum to paid"]);

        topics
            .by_name
            .insert("paid".into(), Topic::new(TopicId(3), "paid".into(), 1, TopicLimits::default()));
        definitions.indexes.insert(IndexId(1), Path::parse("sum.cents").unwrap().into_index("t.Sum"));
        assert_eq!(missing(&declared, &topics, &definitions), ["subscription of t.Sum to paid"]);

        let (agent_type, start, mode) = ("t.Sum".into(), BTreeMap::new(), SubscriptionMode::Paused);
        let subscription = Subscription { agent_type, topic: TopicId(3), generation: 2, start, mode };
        definitions.subscriptions.insert(SubscriptionId(2), subscription);
        assert!(missing(&declared, &topics, &definitions).is_empty());
    }

    #[test]
    fn invalid_declarations_name_their_type() {
        for options in ["indexes: 'sum..cents'", "topics: { name: 'a b' }"] {
            let error = Declared::of(&[description(options)]).err().unwrap().to_string();
            assert!(error.starts_with("t.Sum declares"), "{error}");
        }
    }
}
