//! Creates what the program declares and the routes lack. All nodes do this, and only the first request has an effect.

use super::Missing;
use crate::region::{NodeContext, regions::Regions};
use afdg_catalog_client::{CatalogClient, Routes};
use afdg_declarations::DeclaredTopic;
use afdg_proto::pb::{
    admin::{self, Cleanup},
    internal::{DeclareRequest, declare_request::Declared},
};
use afdg_router::{PartitionRead, ReadLimits, Start};
use afdg_types::{Backoff, GridError, Reason, Retry, definitions::DefinitionChange, topics::Topic};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, sleep};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));

/// Keeps the declared topics, subscriptions and indexes in existence. Never changes existing ones.
///
/// Returns when the source of the routes is closed.
pub async fn declare(here: NodeContext, regions: Regions, catalog: CatalogClient, node_name: String) {
    let (mut routes, mut codes, mut failures) = (here.routes.clone(), here.hosted.watch_code(), 0_u32);
    let mut task = Declaring { here, regions, catalog, node_name, warned: BTreeSet::new() };
    loop {
        let now = Arc::clone(&routes.borrow_and_update());
        let code = Arc::clone(&codes.borrow_and_update());
        // Otherwise, the declarations of a replaced release could bring back what an operator has deleted since.
        let is_behind = code.apps.revision != now.apps.revision;
        let is_settled = !now.ready || is_behind || task.create_missing(&code.declared, &now).await;
        failures = if is_settled { 0 } else { failures.saturating_add(1) };
        let changed = tokio::select! {
            biased;
            changed = routes.changed() => changed,
            changed = codes.changed() => changed,
            () = sleep(RETRY.pause(failures.max(1))), if failures > 0 => Ok(()),
        };
        if changed.is_err() {
            return;
        }
    }
}

struct Declaring {
    here: NodeContext,
    regions: Regions,
    catalog: CatalogClient,
    node_name: String,
    /// The declarations whose refusal was logged.
    warned: BTreeSet<String>,
}

impl Declaring {
    /// Returns `false` if another attempt may succeed without new routes.
    async fn create_missing(&mut self, declared: &super::Declared, routes: &Routes) -> bool {
        let mut missing = declared.missing(&routes.topics, &routes.definitions);
        missing.retain(|one| self.check_topic(one));
        if missing.is_empty() {
            return true;
        }
        if self.is_restoring() {
            return false;
        }
        let mut is_settled = true;
        for one in &missing {
            match self.create(one).await {
                Ok(()) => tracing::debug!(declared = %one, "a declaration is fulfilled"),
                // The routes will show that the topic was created or deleted meanwhile.
                Err(error) if matches!(error.reason, Reason::TopicExists | Reason::UnknownTopic) => {}
                Err(error) if error.retry() == Retry::Never => self.warn(one, &error.message),
                Err(error) => {
                    tracing::debug!(declared = %one, %error, "a declaration is not fulfilled yet");
                    is_settled = false;
                }
            }
        }
        is_settled
    }

    /// Returns `false`, and logs the reason once, for a subscription whose topic does not exist.
    fn check_topic(&mut self, missing: &Missing<'_>) -> bool {
        let lacks_topic = matches!(missing, Missing::Subscription { topic: None, .. });
        // This is normal until a connector creates the topic.
        if lacks_topic && self.warned.insert(format!("topic of {missing}")) {
            tracing::info!(declared = %missing, "a subscription waits for its topic to be created");
        }
        !lacks_topic
    }

    fn warn(&mut self, missing: &Missing<'_>, why: &str) {
        if self.warned.insert(missing.to_string()) {
            tracing::warn!(declared = %missing, why, "a declaration of the program can't be fulfilled");
        }
    }

    /// The catalog checks this for all regions, but learns of a restore later than their replicas.
    fn is_restoring(&self) -> bool {
        self.regions.all().iter().any(|(_, handle)| handle.is_restoring.get())
    }

    async fn create(&self, missing: &Missing<'_>) -> Result<(), GridError> {
        let declared = match *missing {
            Missing::Topic(topic) => Declared::Topic(topic_to_wire(topic)),
            Missing::Subscription { topic: None, .. } => return Ok(()),
            Missing::Subscription { agent_type, subscriber, topic: Some(topic) } => {
                let start =
                    if subscriber.starts_at_end() { self.end_offsets(topic).await? } else { BTreeMap::new() };
                definition(&DefinitionChange::Subscribe {
                    agent_type: agent_type.to_owned(),
                    topic: topic.id,
                    start,
                })?
            }
            Missing::Index(index) => definition(&DefinitionChange::CreateIndex(index.clone()))?,
        };
        let (node, request_id) = (self.node_name.clone(), self.here.router.random_u64());
        self.catalog
            .declare(DeclareRequest { node, request_id, declared: Some(declared) }, REQUEST_TIMEOUT)
            .await
    }

    async fn end_offsets(&self, topic: &Topic) -> Result<BTreeMap<u32, u64>, GridError> {
        let read = |partition| PartitionRead { partition, start: Start::End, bytes_max: 0 };
        let (reads, deadline) =
            (topic.all_partitions().map(read).collect(), Instant::now() + REQUEST_TIMEOUT);
        let results = self.here.router.read_partitions(reads, ReadLimits::default(), deadline).await;
        (0_u32..).zip(results).map(|(index, result)| result.map(|data| (index, data.end_offset))).collect()
    }
}

fn definition(change: &DefinitionChange) -> Result<Declared, GridError> {
    change
        .encode()
        .map(Declared::Definition)
        .map_err(|error| GridError::new(Reason::Internal, error.to_string()))
}

pub fn topic_to_wire(topic: &DeclaredTopic) -> admin::Topic {
    let compacted = admin::TopicOptions { cleanup: Cleanup::Compact.into(), ..Default::default() };
    admin::Topic {
        name: topic.name.clone(),
        partitions: topic.partitions,
        limits: Some(admin::TopicLimits { retain_ms: topic.retain_ms, ..Default::default() }),
        options: topic.compact.then_some(compacted),
        ..Default::default()
    }
}
