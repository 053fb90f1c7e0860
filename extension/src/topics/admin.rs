//! `afdg.admin.v1.Topics`.

use super::TopicDirectory;
use crate::{
    access::Who,
    admin::{
        cluster::{reply, time_for},
        region_questions::region_deadline,
    },
};
use afdg_proto::{
    pb::admin::{
        CreateTopicRequest, CreateTopicResponse, DeleteTopicRequest, DeleteTopicResponse,
        DescribeTopicRequest, DescribeTopicResponse, ListTopicsRequest, ListTopicsResponse, PartitionState,
        UpdateTopicRequest, UpdateTopicResponse, topics_server::Topics,
    },
    topics::topic_to_wire,
};
use afdg_router::{PartitionRead, ReadLimits, Start};
use afdg_types::{GridError, access::TopicUse};
use std::time::Duration;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

/// Timeout for asking the catalog, before the topics in the last routes are shown.
const CATALOG_WITHIN: Duration = Duration::from_secs(2);

#[tonic::async_trait]
impl Topics for TopicDirectory {
    async fn create_topic(
        &self,
        request: Request<CreateTopicRequest>,
    ) -> Result<Response<CreateTopicResponse>, Status> {
        let (who, request, until) = parts(request)?;
        let topic = self.create(&who, request, until).await;
        reply(topic.map(|topic| CreateTopicResponse { topic: Some(topic_to_wire(&topic)) }))
    }

    async fn update_topic(
        &self,
        request: Request<UpdateTopicRequest>,
    ) -> Result<Response<UpdateTopicResponse>, Status> {
        let (who, request, until) = parts(request)?;
        let topic = self.update(&who, request, until).await;
        reply(topic.map(|topic| UpdateTopicResponse { topic: Some(topic_to_wire(&topic)) }))
    }

    async fn delete_topic(
        &self,
        request: Request<DeleteTopicRequest>,
    ) -> Result<Response<DeleteTopicResponse>, Status> {
        let (who, request, until) = parts(request)?;
        let topic = self.delete(&who, request, until).await;
        reply(topic.map(|topic| DeleteTopicResponse { topic: Some(topic_to_wire(&topic)) }))
    }

    async fn list_topics(
        &self,
        request: Request<ListTopicsRequest>,
    ) -> Result<Response<ListTopicsResponse>, Status> {
        let (who, _, until) = parts(request)?;
        self.try_catch_up(until).await;
        let routes = self.router.routes();
        let known =
            routes.topics.by_name.values().filter(|topic| self.access.may_know_topic(&who, &topic.name));
        reply(Ok(ListTopicsResponse { topics: known.map(topic_to_wire).collect() }))
    }

    async fn describe_topic(
        &self,
        request: Request<DescribeTopicRequest>,
    ) -> Result<Response<DescribeTopicResponse>, Status> {
        let (who, request, until) = parts(request)?;
        reply(self.describe(&who, &request.name, until).await)
    }
}

impl TopicDirectory {
    /// Like [`TopicDirectory::catch_up`], but leaves the routes as they are if the catalog does not answer soon.
    pub(crate) async fn try_catch_up(&self, until: Instant) {
        let _ = self.catch_up(until.min(Instant::now() + CATALOG_WITHIN)).await;
    }

    async fn describe(
        &self,
        who: &Who,
        name: &str,
        until: Instant,
    ) -> Result<DescribeTopicResponse, GridError> {
        if !self.access.may_know_topic(who, name) {
            self.access.check_topic(who, name, TopicUse::Read)?;
        }
        self.try_catch_up(until).await;
        let (topic, routes) = (self.find(name, until).await?, self.router.routes());
        let reads = topic
            .all_partitions()
            .map(|partition| PartitionRead { partition, start: Start::End, bytes_max: 0 })
            .collect();
        let results = self.router.read_partitions(reads, ReadLimits::default(), region_deadline(until)).await;
        let partitions = topic.all_partitions().zip(results).map(|(partition, result)| {
            let problem = result.as_ref().err().map(|error| error.message.clone()).unwrap_or_default();
            let data = result.unwrap_or_default();
            PartitionState {
                partition: partition.index,
                region: routes.region_of(partition.slot).map_or(0, |region| region.id.0),
                first_offset: data.first_offset,
                end_offset: data.end_offset,
                stored_bytes: data.stored_bytes,
                problem,
                skipped_offsets: data.skipped.count(data.first_offset..data.end_offset),
            }
        });
        Ok(DescribeTopicResponse { topic: Some(topic_to_wire(&topic)), partitions: partitions.collect() })
    }
}

/// Returns the caller, the message and the deadline of a request.
fn parts<T>(request: Request<T>) -> Result<(Who, T, Instant), Status> {
    let until = Instant::now() + time_for(request.metadata())?;
    Ok((Who::of_request(request.extensions()), request.into_inner(), until))
}
