//! `afdg.admin.v1.Groups`. The gateway has checked that the caller of a change may administer the cluster.

use super::{
    Groups,
    client::GROUPS_AT_ONCE,
    report::{report, shorten, state_of},
};
use crate::{
    access::{Access, Who, signed},
    admin::{
        cluster::{reply, time_for},
        region_questions::bounded,
    },
    topics::TopicDirectory,
};
use afdg_groups::{Committed, GroupError};
use afdg_proto::pb::{
    admin::{
        DeleteGroupRequest, DeleteGroupResponse, DescribeGroupRequest, DescribeGroupResponse,
        ListGroupsRequest, ListGroupsResponse, MovedOffset, PauseGroupRequest, PauseGroupResponse,
        SeekGroupRequest, SeekGroupResponse, groups_server, seek_group_request::To,
    },
    internal::{RecordActionRequest, record_action_request::Action},
};
use afdg_router::{PartitionRead, ReadLimits, Start};
use afdg_types::GridError;
use futures::{StreamExt, stream};
use std::sync::Arc;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

const PAGE_SIZE_MAX: u32 = 100;
/// Maximum number of topics of one group in a listing, so that a page fits into a response.
const LISTED_TOPICS_MAX: usize = 64;

#[derive(Clone)]
pub(crate) struct GroupsAdmin {
    groups: Groups,
    directory: TopicDirectory,
    access: Arc<Access>,
}

#[tonic::async_trait]
impl groups_server::Groups for GroupsAdmin {
    async fn list_groups(
        &self,
        request: Request<ListGroupsRequest>,
    ) -> Result<Response<ListGroupsResponse>, Status> {
        let who = Who::of_request(request.extensions());
        respond(self.for_request(&request)?.list(&who, request.into_inner()).await)
    }

    async fn describe_group(
        &self,
        request: Request<DescribeGroupRequest>,
    ) -> Result<Response<DescribeGroupResponse>, Status> {
        let who = Who::of_request(request.extensions());
        let DescribeGroupRequest { name, after_topic } = request.get_ref();
        let mut report =
            self.for_request(&request)?.describe(&who, name, |topic| topic > after_topic.as_str()).await;
        report.iter_mut().for_each(shorten);
        respond(report)
    }

    async fn seek_group(
        &self,
        request: Request<SeekGroupRequest>,
    ) -> Result<Response<SeekGroupResponse>, Status> {
        respond(self.for_request(&request)?.seek(signed(request, |request| &mut request.actor)).await)
    }

    async fn pause_group(
        &self,
        request: Request<PauseGroupRequest>,
    ) -> Result<Response<PauseGroupResponse>, Status> {
        respond(self.for_request(&request)?.pause(signed(request, |request| &mut request.actor)).await)
    }

    async fn delete_group(
        &self,
        request: Request<DeleteGroupRequest>,
    ) -> Result<Response<DeleteGroupResponse>, Status> {
        respond(self.for_request(&request)?.delete(signed(request, |request| &mut request.actor)).await)
    }
}

impl GroupsAdmin {
    pub(crate) fn new(groups: Groups, directory: TopicDirectory, access: Arc<Access>) -> Self {
        Self { groups, directory, access }
    }

    /// Returns this service with the request's deadline.
    fn for_request<T>(&self, request: &Request<T>) -> Result<Self, Status> {
        let groups = self.groups.until(Instant::now() + time_for(request.metadata())?);
        Ok(Self { groups, ..self.clone() })
    }

    async fn list(&self, who: &Who, request: ListGroupsRequest) -> Result<ListGroupsResponse, GroupError> {
        let wanted = bounded("page_size", request.page_size, PAGE_SIZE_MAX, PAGE_SIZE_MAX)?;
        let topic = &request.topic;
        if !topic.is_empty() && self.shows_topic(who, topic) {
            self.directory.find(topic, self.groups.deadline()).await?;
        }
        let token = self.access.page_tokens.open(&request.page_token)?;
        let (mut names, token) = self.groups.page_of_names(&token, wanted).await?;
        names.retain(|name| self.access.may_observe(who) || self.access.may_use_group(who, name));
        names.sort_unstable();
        let reports = stream::iter(names).map(|name| async move {
            self.describe(who, &name, |other| topic.is_empty() || other == topic)
                .await
                .map(|report| report.group)
        });
        let (mut reports, mut groups) = (reports.buffered(GROUPS_AT_ONCE), Vec::new());
        while let Some(report) = reports.next().await {
            match report {
                Err(GroupError::NotFound) => {}
                report => groups.extend(report?.filter(|group| topic.is_empty() || !group.topics.is_empty())),
            }
        }
        for group in &mut groups {
            group.more_topics = group.topics.len().saturating_sub(LISTED_TOPICS_MAX) as u32;
            group.topics.truncate(LISTED_TOPICS_MAX);
        }
        Ok(ListGroupsResponse { groups, next_page_token: self.access.page_tokens.seal(token)? })
    }

    /// Describes a group with the wanted topics.
    async fn describe(
        &self,
        who: &Who,
        name: &str,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<DescribeGroupResponse, GroupError> {
        if !self.access.may_observe(who) {
            self.access.check_group(who, name)?;
        }
        report(&self.groups, name, |topic| is_wanted(topic) && self.shows_topic(who, topic)).await
    }

    fn shows_topic(&self, who: &Who, topic: &str) -> bool {
        self.access.may_observe(who) || self.access.may_know_topic(who, topic)
    }

    async fn seek(&self, request: SeekGroupRequest) -> Result<SeekGroupResponse, GroupError> {
        let SeekGroupRequest { name, topic, partition, to, dry_run, actor, reason } = request;
        let (start, target) = start_of(to)?;
        let deadline = self.groups.deadline();
        let topic = self.directory.find(&topic, deadline).await?;
        let (partitions, which) = match partition {
            Some(index) => (vec![topic.partition(index)?], format!("partition {index} of {}", topic.name)),
            None => (topic.all_partitions().collect(), topic.name.clone()),
        };
        if !dry_run {
            // The group checks this again. A seek that can't succeed should not be in the audit log.
            match self.groups.describe_settled(&name).await {
                Err(GroupError::NotFound) => {}
                description => description?.seek?,
            }
        }
        let old = self.groups.offsets(&name, Some(vec![topic.id])).await?;
        let reads =
            partitions.iter().map(|&partition| PartitionRead { partition, start, bytes_max: 0 }).collect();
        let results = self.groups.router().read_partitions(reads, ReadLimits::default(), deadline).await;
        let mut offsets = Vec::new();
        for (partition, result) in partitions.iter().map(|partition| partition.index).zip(results) {
            let data = result
                .map_err(|error| GridError { message: format!("partition {partition}: {error}"), ..error })?;
            offsets.push(MovedOffset {
                partition,
                old_offset: old
                    .get(&(topic.id, partition))
                    .and_then(|committed| committed.resolve(data.first_offset)),
                new_offset: data.offset,
                lag: data.records_from(data.offset),
            });
        }
        if !dry_run {
            self.record(Action::SeekGroup, &name, format!("{which} to {target}"), actor, reason).await?;
            let new =
                offsets.iter().map(|moved| ((topic.id, moved.partition), Committed::at(moved.new_offset)));
            self.groups.seek(&name, new.collect()).await?;
        }
        Ok(SeekGroupResponse { offsets })
    }

    async fn pause(&self, request: PauseGroupRequest) -> Result<PauseGroupResponse, GroupError> {
        let PauseGroupRequest { name, resume, actor, reason } = request;
        self.groups.describe(&name).await?;
        let action = if resume { Action::ResumeGroup } else { Action::PauseGroup };
        self.record(action, &name, String::new(), actor, reason).await?;
        self.groups.set_paused(&name, !resume).await?;
        Ok(PauseGroupResponse { state: state_of(&self.groups.describe_settled(&name).await?).to_owned() })
    }

    /// Deletes a group, also for the Kafka port. The caller has checked the access rules and signed the request.
    pub(crate) async fn delete(
        &self,
        request: DeleteGroupRequest,
    ) -> Result<DeleteGroupResponse, GroupError> {
        let DeleteGroupRequest { name, actor, reason } = request;
        if !self.groups.describe(&name).await?.members.is_empty() {
            return Err(GroupError::NotEmpty);
        }
        self.record(Action::DeleteGroup, &name, String::new(), actor, reason).await?;
        self.groups.delete(&name).await?;
        Ok(DeleteGroupResponse {})
    }

    /// Adds an entry to the audit log. Precedes the change, so that there is none without an entry.
    async fn record(
        &self,
        action: Action,
        group: &str,
        filter: String,
        actor: String,
        reason: String,
    ) -> Result<(), GridError> {
        let record = RecordActionRequest {
            actor,
            reason,
            action: action.into(),
            count: 1,
            first: group.to_owned(),
            filter,
            command: None,
        };
        let within = self.groups.deadline().saturating_duration_since(Instant::now());
        self.directory.catalog.record_action(record, within).await.map(drop)
    }
}

/// Returns the target of a seek, also in words.
fn start_of(to: Option<To>) -> Result<(Start, String), GridError> {
    match to {
        Some(To::Beginning(true)) => Ok((Start::Beginning, "the beginning".to_owned())),
        Some(To::End(true)) => Ok((Start::End, "the end".to_owned())),
        Some(To::Offset(offset)) => Ok((Start::Offset(offset), format!("offset {offset}"))),
        Some(To::TimeMs(ms)) => {
            Ok((Start::Time(ms.try_into().unwrap_or(i64::MAX)), format!("Unix time {ms} ms")))
        }
        _ => Err(GridError::malformed(
            "to",
            "a seek needs a target: the beginning, the end, an offset or a time",
        )),
    }
}

fn respond<T>(result: Result<T, GroupError>) -> Result<Response<T>, Status> {
    reply(result.map_err(GridError::from))
}
