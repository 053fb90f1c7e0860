//! `afdg.admin.v1.Subscriptions`. The gateway has checked the caller's permission.

use super::{
    progress::Progress,
    report::{self, Existing},
};
use crate::{
    access::signed,
    admin::{
        cluster::{reply, time_for},
        region_questions::region_deadline,
    },
    topics::TopicDirectory,
};
use afdg_proto::pb::admin::{
    DeleteSubscriptionRequest, DeleteSubscriptionResponse, ListSubscriptionsRequest,
    ListSubscriptionsResponse, PauseSubscriptionsRequest, PauseSubscriptionsResponse,
    RebuildSubscriptionsRequest, RebuildSubscriptionsResponse, SeekSubscriptionRequest,
    SeekSubscriptionResponse, subscriptions_server::Subscriptions,
};
use afdg_router::{PartitionData, PartitionRead, ReadLimits, Router, Start};
use afdg_types::{
    GridError, Reason,
    definitions::DefinitionChange,
    topics::{PartitionId, Topic, check_topic_name},
};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

/// An error repeats at most this many characters of a type's name.
const NAME_CHARS_MAX: usize = 256;

pub(crate) struct SubscriptionsService {
    pub(super) router: Router,
    pub(super) directory: TopicDirectory,
}

#[tonic::async_trait]
impl Subscriptions for SubscriptionsService {
    async fn list_subscriptions(
        &self,
        request: Request<ListSubscriptionsRequest>,
    ) -> Result<Response<ListSubscriptionsResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        Ok(Response::new(self.list(request.into_inner(), until).await))
    }

    async fn pause_subscriptions(
        &self,
        request: Request<PauseSubscriptionsRequest>,
    ) -> Result<Response<PauseSubscriptionsResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        reply(self.pause(signed(request, |request| &mut request.actor), until).await)
    }

    async fn seek_subscription(
        &self,
        request: Request<SeekSubscriptionRequest>,
    ) -> Result<Response<SeekSubscriptionResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        reply(self.seek(signed(request, |request| &mut request.actor), until).await)
    }

    async fn rebuild_subscriptions(
        &self,
        request: Request<RebuildSubscriptionsRequest>,
    ) -> Result<Response<RebuildSubscriptionsResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        reply(self.rebuild(signed(request, |request| &mut request.actor), until).await)
    }

    async fn delete_subscription(
        &self,
        request: Request<DeleteSubscriptionRequest>,
    ) -> Result<Response<DeleteSubscriptionResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        reply(self.delete(signed(request, |request| &mut request.actor), until).await)
    }
}

impl SubscriptionsService {
    pub(crate) fn new(router: Router, directory: TopicDirectory) -> Self {
        Self { router, directory }
    }

    async fn list(&self, request: ListSubscriptionsRequest, until: Instant) -> ListSubscriptionsResponse {
        let ListSubscriptionsRequest { r#type: agent_type, topic, with_partitions } = request;
        self.directory.try_catch_up(until).await;
        let routes = self.router.routes();
        let existing = report::existing(&routes, &agent_type, &topic);
        let progress = match existing.is_empty() {
            true => Progress::default(),
            false => Progress::collect(&self.router, until).await,
        };
        let (mut declared, mut subscriptions) = (report::declared(&routes, &agent_type, &topic), Vec::new());
        for one in &existing {
            let methods = declared.remove(&(one.subscription.agent_type.clone(), one.topic.name.clone()));
            let mut subscription = report::of_existing(one, methods, &progress);
            if !with_partitions {
                subscription.partitions = Vec::new();
            }
            subscriptions.push(subscription);
        }
        for (names, methods) in declared {
            subscriptions.push(report::of_waiting(&routes, names, methods));
        }
        subscriptions.sort_by(|a, b| (&a.r#type, &a.topic).cmp(&(&b.r#type, &b.topic)));
        ListSubscriptionsResponse { subscriptions }
    }

    async fn delete(
        &self,
        request: DeleteSubscriptionRequest,
        until: Instant,
    ) -> Result<DeleteSubscriptionResponse, GridError> {
        let DeleteSubscriptionRequest { r#type: agent_type, topic, actor, reason } = request;
        check_topic_name(&topic)?;
        let id = self.select_one(&agent_type, &topic, until).await?.id;
        if !report::declared(&self.router.routes(), &agent_type, &topic).is_empty() {
            return Err(invalid(format!(
                "{agent_type} declares this subscription, so its nodes would create it again; deploy a version without \
                 it, or run `afdg subscription pause`"
            )));
        }
        self.directory.change_definitions(DefinitionChange::Unsubscribe { id }, actor, reason, until).await?;
        Ok(DeleteSubscriptionResponse {})
    }

    /// Returns the current subscriptions of a type: the one to `topic`, or all if that is empty. Fails if there is none.
    pub(super) async fn select(
        &self,
        agent_type: &str,
        topic: &str,
        until: Instant,
    ) -> Result<Vec<Existing>, GridError> {
        if agent_type.is_empty() {
            return Err(GridError::malformed("type", "the agent type is missing"));
        }
        if !topic.is_empty() {
            check_topic_name(topic)?;
        }
        self.directory.catch_up(until).await.map_err(|_| {
            GridError::new(Reason::NotReady, "this extension can't reach the catalog; try again")
        })?;
        let routes = self.router.routes();
        let selected = report::existing(&routes, agent_type, topic);
        if selected.is_empty() {
            let shown: String = agent_type.escape_debug().take(NAME_CHARS_MAX).collect();
            let to = if topic.is_empty() { String::new() } else { format!(" to '{topic}'") };
            return Err(invalid(format!("'{shown}' has no subscription{to}; see `afdg subscription list`")));
        }
        Ok(selected)
    }

    /// Like [`Self::select`], but fails if there are several.
    pub(super) async fn select_one(
        &self,
        agent_type: &str,
        topic: &str,
        until: Instant,
    ) -> Result<Existing, GridError> {
        match <[Existing; 1]>::try_from(self.select(agent_type, topic, until).await?) {
            Ok([only]) => Ok(only),
            Err(several) => {
                let topics: Vec<_> = several.iter().map(|existing| existing.topic.name.as_str()).collect();
                Err(invalid(format!(
                    "{agent_type} has several subscriptions; name a topic: {}",
                    topics.join(", ")
                )))
            }
        }
    }
}

/// Returns the offsets of each partition, in their order. Fails if any is unknown, or `start` is outside of a partition.
pub(super) async fn read_offsets(
    router: &Router,
    topic: &Topic,
    partitions: &[PartitionId],
    start: Start,
    until: Instant,
) -> Result<Vec<PartitionData>, GridError> {
    let reads =
        partitions.iter().map(|&partition| PartitionRead { partition, start, bytes_max: 0 }).collect();
    let results = router.read_partitions(reads, ReadLimits::default(), region_deadline(until)).await;
    let mut found = Vec::new();
    for (PartitionId { index, .. }, result) in partitions.iter().zip(results) {
        found.push(result.map_err(|error| {
            let message = format!("partition {index} of {}: {}", topic.name, error.message);
            GridError { message, ..error }
        })?);
    }
    Ok(found)
}

pub(super) fn invalid(text: impl Into<String>) -> GridError {
    GridError::new(Reason::InvalidRequest, text)
}
