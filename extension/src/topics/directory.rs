//! Finds, creates, updates and deletes topics, for all protocols.

use crate::{
    access::{Access, Who},
    admin::region_questions::region_deadline,
    groups::Groups,
};
use afdg_catalog_client::CatalogClient;
use afdg_proto::{
    pb::{
        admin::{self, CreateTopicRequest, DeleteTopicRequest, UpdateTopicRequest},
        internal::{AwaitRoutesRequest, ChangeTopicsRequest, change_topics_request::Change},
    },
    topics::topic_from_wire,
};
use afdg_router::Router;
use afdg_types::{
    Epoch, GridError, NodeId, Reason,
    access::TopicUse,
    definitions::{DefinitionChange, Definitions},
    topics::{PartitionId, TOPIC_PARTITIONS_MAX, Topic, check_topic_name},
};
use futures::future::join_all;
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep_until, timeout_at},
};

/// Interval at which a silent leader, or its successor, is asked whether it knows of a change.
const LEADER_ATTEMPT_TIME: Duration = Duration::from_millis(500);

/// The definitions of topics. Cheap to clone.
#[derive(Clone)]
pub(crate) struct TopicDirectory {
    pub(crate) catalog: CatalogClient,
    pub(super) router: Router,
    pub(super) access: Arc<Access>,
    /// The routes contain all changes before this time. Locked while the catalog is asked.
    current_at: Arc<Mutex<Option<Instant>>>,
}

impl TopicDirectory {
    pub(crate) fn new(catalog: CatalogClient, router: Router, access: Arc<Access>) -> Self {
        Self { catalog, router, access, current_at: Arc::default() }
    }

    /// Returns the client of the consumer groups.
    pub(crate) fn groups(&self) -> Groups {
        Groups::new(self.router.clone(), self.catalog.clone())
    }

    /// Like [`TopicDirectory::groups`], with messages that count against the shares of `who`.
    pub(super) fn groups_for(&self, who: &Who) -> Groups {
        Groups::new(self.router.for_holder(who.holder()), self.catalog.clone())
    }

    /// Returns a topic, even one that was just created through another extension. Does not check access.
    pub(crate) async fn find(&self, name: &str, until: Instant) -> Result<Topic, GridError> {
        if let Some(topic) = self.router.routes().topics.by_name.get(name) {
            return Ok(topic.clone());
        }
        check_topic_name(name)?;
        self.catch_up(until).await?;
        self.router.routes().topics.get(name).cloned()
    }

    /// Returns a topic that the caller may read. Unless `id` is 0, the topic must have this id.
    pub(super) async fn find_readable(
        &self,
        who: &Who,
        name: &str,
        id: u64,
        until: Instant,
    ) -> Result<Topic, GridError> {
        self.access.check_topic(who, name, TopicUse::Read)?;
        if id > self.router.routes().topics.last_id.0 {
            self.catch_up(until).await?;
        }
        let topic = self.find(name, until).await?;
        if id != 0 && id != topic.id.0 {
            let text = format!(
                "the topic '{name}' was deleted and created again; read the new one from its beginning"
            );
            return Err(GridError::new(Reason::UnknownTopic, text));
        }
        Ok(topic)
    }

    /// Returns a partition of `topic`, even one that was just added through another extension. Updates `topic` then.
    pub(crate) async fn find_partition(
        &self,
        topic: &mut Topic,
        index: u32,
        until: Instant,
    ) -> Result<PartitionId, GridError> {
        if (topic.partitions..TOPIC_PARTITIONS_MAX).contains(&index) {
            self.catch_up(until).await?;
            *topic = self.router.routes().topics.with_id(topic.id)?.clone();
        }
        topic.partition(index)
    }

    /// Waits until the routes contain all changes of topics so far. Concurrent callers share one request to the catalog.
    pub(crate) async fn catch_up(&self, until: Instant) -> Result<(), GridError> {
        let (called_at, until) = (Instant::now(), region_deadline(until));
        let caught_up = async {
            let mut current_at = self.current_at.lock().await;
            if *current_at <= Some(called_at) {
                let asked_at = Instant::now();
                await_own_routes(&self.router, self.catalog.read_topics_epoch(until - asked_at).await.ok()?)
                    .await;
                *current_at = Some(asked_at);
            }
            Some(())
        };
        timeout_at(until, caught_up).await.ok().flatten().ok_or_else(|| {
            let text = "this extension does not know the topic, and can't reach the catalog; try again";
            GridError::new(Reason::NotReady, text)
        })
    }

    pub(crate) async fn create(
        &self,
        who: &Who,
        request: CreateTopicRequest,
        until: Instant,
    ) -> Result<Topic, GridError> {
        let CreateTopicRequest { name, partitions, limits, actor, reason, request_id, options } = request;
        check_topic_name(&name)?;
        self.access.check_administer(who)?;
        let options = check_options(options)?;
        let change =
            Some(Change::Create(admin::Topic { name, partitions, limits, options, ..Default::default() }));
        self.change(who, ChangeTopicsRequest { actor, reason, request_id, change }, until).await
    }

    pub(crate) async fn update(
        &self,
        who: &Who,
        request: UpdateTopicRequest,
        until: Instant,
    ) -> Result<Topic, GridError> {
        let UpdateTopicRequest { name, limits, actor, reason, options, partitions } = request;
        check_topic_name(&name)?;
        self.access.check_administer(who)?;
        let options = check_options(options)?;
        let change =
            Some(Change::Update(admin::Topic { name, partitions, limits, options, ..Default::default() }));
        self.change(who, ChangeTopicsRequest { actor, reason, request_id: 0, change }, until).await
    }

    pub(crate) async fn delete(
        &self,
        who: &Who,
        request: DeleteTopicRequest,
        until: Instant,
    ) -> Result<Topic, GridError> {
        let DeleteTopicRequest { name, actor, reason, request_id } = request;
        check_topic_name(&name)?;
        self.access.check_administer(who)?;
        let change = Some(Change::Delete(name));
        self.change(who, ChangeTopicsRequest { actor, reason, request_id, change }, until).await
    }

    /// Changes subscriptions or indexes, and waits until the leaders of all regions know of it. Does not check access.
    pub(crate) async fn change_definitions(
        &self,
        change: DefinitionChange,
        actor: String,
        reason: String,
        until: Instant,
    ) -> Result<Definitions, GridError> {
        let (definitions, epoch) =
            self.catalog.change_definitions(change, actor, reason, until - Instant::now()).await?;
        let informed = await_routes(&self.router, epoch, until).await;
        self.await_leaders(epoch, informed, until).await?;
        Ok(definitions)
    }

    /// Does not check access.
    pub(crate) async fn change(
        &self,
        who: &Who,
        mut request: ChangeTopicsRequest,
        until: Instant,
    ) -> Result<Topic, GridError> {
        who.sign(&mut request.actor);
        if request.request_id == 0 {
            request.request_id = self.router.random_u64();
        }
        let changed = self.catalog.change_topics(request, until - Instant::now()).await?;
        let informed = await_routes(&self.router, Epoch(changed.epoch), until).await;
        self.await_leaders(Epoch(changed.epoch), informed, until).await?;
        Ok(topic_from_wire(changed.topic.unwrap_or_default()))
    }

    /// Waits until the leader of each region has the routes of `epoch`. Until then, it uses the old topics and limits.
    async fn await_leaders(
        &self,
        epoch: Epoch,
        mut informed: BTreeSet<NodeId>,
        until: Instant,
    ) -> Result<(), GridError> {
        loop {
            let routes = self.router.routes();
            let mut leaders = routes.regions.values().filter_map(|region| Some((region.id, region.leader?)));
            let Some((region, leader)) = leaders.find(|(_, leader)| !informed.contains(leader)) else {
                return Ok(());
            };
            let attempt_end = until.min(Instant::now() + LEADER_ATTEMPT_TIME);
            if has_routes(&self.router, leader, epoch, attempt_end).await {
                informed.insert(leader);
            } else if attempt_end < until {
                sleep_until(attempt_end).await;
            } else {
                let text = format!(
                    "the change is stored, but does not apply in region {region} yet; see `afdg status`"
                );
                return Err(GridError::new(Reason::DeadlineOutcomeUnknown, text));
            }
        }
    }
}

/// Returns the options to pass to the catalog, or `None` if they change nothing.
fn check_options(options: Option<admin::TopicOptions>) -> Result<Option<admin::TopicOptions>, GridError> {
    match options.filter(|given| *given != admin::TopicOptions::default()) {
        Some(given) if admin::Cleanup::try_from(given.cleanup).is_err() => {
            Err(GridError::malformed("cleanup", format!("there is no cleanup {}", given.cleanup)))
        }
        options => Ok(options),
    }
}

/// Waits up to a few seconds until this extension and all live nodes have the routes of `epoch`. Returns the nodes that do.
pub(crate) async fn await_routes(router: &Router, epoch: Epoch, until: Instant) -> BTreeSet<NodeId> {
    let (routes, until) = (router.routes(), region_deadline(until));
    let live = routes.nodes.iter().filter(|(_, node)| node.live).map(|(id, _)| *id);
    let informed =
        join_all(live.map(|id| async move { has_routes(router, id, epoch, until).await.then_some(id) }))
            .await;
    let _ = timeout_at(until, await_own_routes(router, epoch)).await;
    informed.into_iter().flatten().collect()
}

/// Returns `true` once the node has the routes of `epoch`.
async fn has_routes(router: &Router, node: NodeId, epoch: Epoch, until: Instant) -> bool {
    let Ok(node) = router.node(node) else { return false };
    node.await_routes(AwaitRoutesRequest { epoch: epoch.0 }, until - Instant::now()).await.is_ok()
}

async fn await_own_routes(router: &Router, epoch: Epoch) {
    // An error means that the server stops.
    let _ = router.watch_routes().wait_for(|routes| routes.epoch >= epoch).await;
}
