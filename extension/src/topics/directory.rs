//! Finds, creates, updates and deletes topics, for all protocols.

use crate::{
    access::{Access, Who},
    region_questions::region_deadline,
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
    Epoch, GridError, Reason,
    access::TopicUse,
    topics::{Topic, check_format_version, check_topic_name},
};
use futures::future::join_all;
use std::sync::Arc;
use tokio::{
    sync::Mutex,
    time::{Instant, timeout_at},
};

/// The definitions of topics. Cheap to clone.
#[derive(Clone)]
pub(crate) struct TopicDirectory {
    catalog: CatalogClient,
    pub(super) router: Router,
    pub(super) access: Arc<Access>,
    /// The routes contain all changes before this time. Locked while the catalog is asked.
    current_at: Arc<Mutex<Option<Instant>>>,
}

impl TopicDirectory {
    pub(crate) fn new(catalog: CatalogClient, router: Router, access: Arc<Access>) -> Self {
        Self { catalog, router, access, current_at: Arc::default() }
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
            self.explain(GridError::new(Reason::NotReady, text))
        })
    }

    pub(crate) async fn create(
        &self,
        who: &Who,
        request: CreateTopicRequest,
        until: Instant,
    ) -> Result<Topic, GridError> {
        let CreateTopicRequest { name, partitions, limits, actor, reason, request_id } = request;
        check_topic_name(&name)?;
        let change = Some(Change::Create(admin::Topic { id: 0, name, partitions, limits }));
        self.change(who, ChangeTopicsRequest { actor, reason, request_id, change }, until).await
    }

    pub(crate) async fn update(
        &self,
        who: &Who,
        request: UpdateTopicRequest,
        until: Instant,
    ) -> Result<Topic, GridError> {
        let UpdateTopicRequest { name, limits, actor, reason } = request;
        check_topic_name(&name)?;
        let change = Some(Change::Update(admin::Topic { name, limits, ..admin::Topic::default() }));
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
        let change = Some(Change::Delete(name));
        self.change(who, ChangeTopicsRequest { actor, reason, request_id, change }, until).await
    }

    async fn change(
        &self,
        who: &Who,
        mut request: ChangeTopicsRequest,
        until: Instant,
    ) -> Result<Topic, GridError> {
        self.access.check_administer(who)?;
        who.sign(&mut request.actor);
        if request.request_id == 0 {
            request.request_id = self.router.random_u64();
        }
        let changed = self.catalog.change_topics(request, until - Instant::now()).await;
        let changed = changed.map_err(|error| self.explain(error))?;
        await_routes(&self.router, Epoch(changed.epoch), until).await;
        Ok(topic_from_wire(changed.topic.unwrap_or_default()))
    }

    /// Replaces the error of a catalog that may be too old to know the request.
    fn explain(&self, error: GridError) -> GridError {
        let routes = self.router.routes();
        check_format_version(routes.format_version).err().filter(|_| routes.ready).unwrap_or(error)
    }
}

/// Waits until this extension and all live nodes have the routes of `epoch`. The change is committed already, so a
/// silent node delays it by a few seconds and causes no error.
pub(crate) async fn await_routes(router: &Router, epoch: Epoch, until: Instant) {
    let (routes, until) = (router.routes(), region_deadline(until));
    let live = routes.nodes.iter().filter(|(_, node)| node.live).filter_map(|(id, _)| router.node(*id).ok());
    let request = AwaitRoutesRequest { epoch: epoch.0 };
    let nodes =
        join_all(live.map(|node| async move { node.await_routes(request, until - Instant::now()).await }));
    let _ = timeout_at(until, futures::future::join(nodes, await_own_routes(router, epoch))).await;
}

async fn await_own_routes(router: &Router, epoch: Epoch) {
    // An error means that the server stops.
    let _ = router.watch_routes().wait_for(|routes| routes.epoch >= epoch).await;
}
