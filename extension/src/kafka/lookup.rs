//! Resolves the topics of one request, and checks the client's access to them.

use super::{KafkaPort, errors::Refusal, limits::ANSWER_TIMEOUT};
use crate::access::{Access, Who};
use afdg_catalog_client::Routes;
use afdg_kafka_wire::{ErrorCode, Uuid, messages::ByTopic};
use afdg_types::{
    GridError, TopicId,
    access::TopicUse,
    topics::{PartitionId, TOPIC_PARTITIONS_MAX, Topic, Topics, check_topic_name},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio::time::Instant;

/// The first half of every topic's UUID. It keeps them apart from the ids that Kafka reserves.
const UUID_PREFIX: u64 = u64::from_be_bytes(*b"afdg-top");

/// A topic that a request names, with the highest index of its partitions there.
#[derive(Clone, Copy, Default)]
pub(super) struct Named<'r> {
    pub(super) name: &'r str,
    /// Replaces the name, unless it is zero.
    pub(super) id: Uuid,
    pub(super) index: i32,
}

pub(super) struct Lookup<'a> {
    access: &'a Access,
    who: &'a Who,
    routes: Arc<Routes>,
    /// The names of the existing topics that the request names by id.
    names: BTreeMap<TopicId, String>,
    /// An error means that a missing topic or partition may exist.
    caught_up: Result<(), GridError>,
}

impl<'a> Lookup<'a> {
    pub(super) async fn new(port: &'a KafkaPort, who: &'a Who, names: Vec<&String>) -> Self {
        Self::with_ids(port, who, names, Vec::new()).await
    }

    pub(super) async fn with_ids(
        port: &'a KafkaPort,
        who: &'a Who,
        names: Vec<&String>,
        ids: Vec<Uuid>,
    ) -> Self {
        let mut named: Vec<_> = names.into_iter().map(|name| Named { name, ..Named::default() }).collect();
        named.extend(ids.into_iter().map(|id| Named { id, ..Named::default() }));
        Self::with_partitions(port, who, named).await
    }

    /// Asks the catalog once if a topic or partition is missing, since another extension may just have added it.
    pub(super) async fn with_partitions(port: &'a KafkaPort, who: &'a Who, named: Vec<Named<'_>>) -> Self {
        let known = Self::in_routes(port, who, &named, Ok(()));
        if !named.iter().any(|named| known.may_be_new(named)) {
            return known;
        }
        let caught_up = port.directory.catch_up(Instant::now() + ANSWER_TIMEOUT).await;
        Self::in_routes(port, who, &named, caught_up)
    }

    /// Returns a lookup by name for a caller that has just caught up with the catalog.
    pub(super) fn after_catch_up(port: &'a KafkaPort, who: &'a Who) -> Self {
        Self::in_routes(port, who, &[], Ok(()))
    }

    /// Returns a topic that the client may use in any way.
    pub(super) fn topic(&self, name: &str) -> Result<&Topic, Refusal> {
        self.check_known(name)?;
        self.find(name)
    }

    /// Returns a topic that the client may use in any way. The lookup must have been created with this id.
    pub(super) fn topic_by_id(&self, uuid: Uuid) -> Result<&Topic, Refusal> {
        let id = id_of(uuid);
        match (id.and_then(|id| self.names.get(&id)), &self.caught_up) {
            (Some(name), _) => self.topic(name),
            (None, Err(error)) if id > Some(self.routes.topics.last_id) => Err(error.clone().into()),
            (None, _) => Err(Refusal::new(
                ErrorCode::UNKNOWN_TOPIC_ID,
                "no topic has this id; it may have been deleted",
            )),
        }
    }

    pub(super) fn partition(&self, name: &str, index: i32, usage: TopicUse) -> Result<PartitionId, Refusal> {
        // A request can repeat a name for thousands of partitions, so a long one must fail quickly.
        check_name(name)?;
        self.access.check_topic(self.who, name, usage)?;
        self.find(name)?.partition(index.cast_unsigned()).map_err(|unknown| self.explain(unknown))
    }

    fn in_routes(
        port: &'a KafkaPort,
        who: &'a Who,
        named: &[Named],
        caught_up: Result<(), GridError>,
    ) -> Self {
        let routes = port.router.routes();
        let names = names_of(&routes.topics, &named.iter().filter_map(|named| id_of(named.id)).collect());
        Self { access: &port.access, who, routes, names, caught_up }
    }

    /// Returns `true` if the routes lack a topic or partition that the catalog may have, and the client may know.
    fn may_be_new(&self, named: &Named) -> bool {
        let name = match id_of(named.id) {
            Some(id) if id > self.routes.topics.last_id => return self.access.may_anything(self.who),
            Some(id) => self.names.get(&id).map(String::as_str),
            None => Some(named.name).filter(|name| named.id.is_zero() && !name.is_empty()),
        };
        name.is_some_and(|name| {
            let is_missing = self.routes.topics.by_name.get(name).is_none_or(|topic| {
                (topic.partitions..TOPIC_PARTITIONS_MAX).contains(&named.index.cast_unsigned())
            });
            is_missing && self.access.may_know_topic(self.who, name)
        })
    }

    fn check_known(&self, name: &str) -> Result<(), Refusal> {
        if !self.access.may_know_topic(self.who, name) {
            self.access.check_topic(self.who, name, TopicUse::Read)?;
        }
        Ok(())
    }

    fn find(&self, name: &str) -> Result<&Topic, Refusal> {
        check_name(name)?;
        self.routes.topics.get(name).map_err(|unknown| self.explain(unknown))
    }

    fn explain(&self, unknown: GridError) -> Refusal {
        self.caught_up.clone().err().unwrap_or(unknown).into()
    }
}

/// Returns the id by which Kafka clients know a topic. A topic that is created again has another one.
pub(super) fn uuid_of(id: TopicId) -> Uuid {
    Uuid(((u128::from(UUID_PREFIX) << u64::BITS) | u128::from(id.0)).to_be_bytes())
}

/// Returns the argument of [`Lookup::with_partitions`] for a request that has no ids.
pub(super) fn named<P>(topics: &[ByTopic<P>], index_of: fn(&P) -> i32) -> Vec<Named<'_>> {
    let named = topics.iter().map(|topic| Named {
        name: &topic.name,
        id: Uuid::ZERO,
        index: topic.partitions.iter().map(index_of).max().unwrap_or(0),
    });
    named.collect()
}

pub(super) fn check_name(name: &str) -> Result<(), Refusal> {
    check_topic_name(name).map_err(|error| Refusal::new(ErrorCode::INVALID_TOPIC_EXCEPTION, error.message))
}

fn id_of(uuid: Uuid) -> Option<TopicId> {
    let number = u128::from_be_bytes(uuid.0);
    (number >> u64::BITS == u128::from(UUID_PREFIX)).then_some(TopicId(number as u64))
}

fn names_of(topics: &Topics, ids: &BTreeSet<TopicId>) -> BTreeMap<TopicId, String> {
    let found = topics.by_name.values().filter(|topic| ids.contains(&topic.id)).take(ids.len());
    found.map(|topic| (topic.id, topic.name.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_the_same_uuid_from_every_release() {
        let uuid = Uuid(*b"afdg-top\0\0\0\0\0\0\x01\x02");
        assert_eq!((uuid_of(TopicId(0x102)), id_of(uuid)), (uuid, Some(TopicId(0x102))));
        assert_eq!([Uuid::ZERO, Uuid([1; 16])].map(id_of), [None; 2]);
    }
}
