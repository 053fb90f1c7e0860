//! Resolves the topics of one request, and checks the client's access to them.

use super::{KafkaPort, errors::Refusal, limits::ANSWER_TIMEOUT};
use crate::access::{Access, Who};
use afdg_catalog_client::Routes;
use afdg_kafka_wire::{ErrorCode, messages::ByTopic};
use afdg_types::{
    GridError,
    access::TopicUse,
    topics::{PartitionId, Topic, check_topic_name},
};
use std::sync::Arc;
use tokio::time::Instant;

pub(super) struct Lookup<'a> {
    access: &'a Access,
    who: &'a Who,
    routes: Arc<Routes>,
    /// An error means that a missing topic may exist.
    caught_up: Result<(), GridError>,
}

impl<'a> Lookup<'a> {
    /// Asks the catalog once if a topic is missing, since it may just have been created through another extension.
    pub(super) async fn new(port: &'a KafkaPort, who: &'a Who, names: Vec<&String>) -> Self {
        let known = port.router.routes();
        let is_missing =
            |name: &String| !known.topics.by_name.contains_key(name) && port.access.may_know_topic(who, name);
        let caught_up = if names.into_iter().any(is_missing) {
            port.directory.catch_up(Instant::now() + ANSWER_TIMEOUT).await
        } else {
            Ok(())
        };
        Self { access: &port.access, who, routes: port.router.routes(), caught_up }
    }

    /// Returns a topic that the client may use in any way.
    pub(super) fn topic(&self, name: &str) -> Result<&Topic, Refusal> {
        if !self.access.may_know_topic(self.who, name) {
            self.access.check_topic(self.who, name, TopicUse::Read)?;
        }
        self.find(name)
    }

    pub(super) fn partition(&self, name: &str, index: i32, usage: TopicUse) -> Result<PartitionId, Refusal> {
        // A request can repeat a name for thousands of partitions, so a long one must fail quickly.
        check_name(name)?;
        self.access.check_topic(self.who, name, usage)?;
        Ok(self.find(name)?.partition(index.cast_unsigned())?)
    }

    fn find(&self, name: &str) -> Result<&Topic, Refusal> {
        check_name(name)?;
        Ok(self.routes.topics.get(name).map_err(|unknown| self.caught_up.clone().err().unwrap_or(unknown))?)
    }
}

pub(super) fn names<P>(topics: &[ByTopic<P>]) -> Vec<&String> {
    topics.iter().map(|topic| &topic.name).collect()
}

pub(super) fn check_name(name: &str) -> Result<(), Refusal> {
    check_topic_name(name).map_err(|error| Refusal::new(ErrorCode::INVALID_TOPIC_EXCEPTION, error.message))
}
