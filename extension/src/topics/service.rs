//! `afdg.v1.Topics`.

use super::{TopicDirectory, Unread, publish::publish, read::Readers};
use crate::{
    access::Who,
    admin::cluster::reply,
    caller::deadline_of,
    grpc::{gateway::account_of, grid::transport_deadline, headers::IDEMPOTENCY_KEY},
};
use afdg_groups::{Committed, Offsets, limits::OFFSETS_MAX};
use afdg_proto::{
    pb::v1::{
        CommitRequest, CommitResponse, PublishRequest, PublishResponse, ReadRequest, ReadResponse,
        topics_server::Topics,
    },
    status::of_grid_error,
};
use afdg_runtime::Blocking;
use afdg_types::GridError;
use std::sync::Arc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

pub(crate) struct TopicsService {
    pub(crate) directory: TopicDirectory,
    readers: Readers,
}

#[tonic::async_trait]
impl Topics for TopicsService {
    async fn publish(&self, request: Request<PublishRequest>) -> Result<Response<PublishResponse>, Status> {
        if request.metadata().contains_key(IDEMPOTENCY_KEY) {
            return reply(Err(GridError::malformed(
                "producer",
                "Publish takes no idempotency key; set 'producer' instead",
            )));
        }
        let (who, deadline) =
            (Who::of_request(request.extensions()), transport_deadline(request.metadata())?);
        reply(publish(&self.directory, &who, request.into_inner(), deadline_of(0, deadline)).await)
    }

    async fn read(&self, mut request: Request<ReadRequest>) -> Result<Response<ReadResponse>, Status> {
        let (who, deadline) =
            (Who::of_request(request.extensions()), transport_deadline(request.metadata())?);
        let account = account_of(&request)?;
        let unread = request.extensions_mut().remove().unwrap_or_else(Unread::new);
        let response = self.readers.read(&who, request.into_inner(), deadline).await;
        // The token may have been revoked during a wait.
        let response =
            response.and_then(|response| self.directory.access.check_token(&who).map(|()| response));
        response.and_then(|response| unread.admit(response, &account)).map_err(|error| of_grid_error(&error))
    }

    async fn commit(&self, request: Request<CommitRequest>) -> Result<Response<CommitResponse>, Status> {
        let (who, deadline) =
            (Who::of_request(request.extensions()), transport_deadline(request.metadata())?);
        reply(self.store_positions(&who, request.into_inner(), deadline_of(0, deadline)).await)
    }
}

impl TopicsService {
    pub(crate) fn new(
        directory: TopicDirectory,
        threads: Arc<dyn Blocking>,
        draining: CancellationToken,
    ) -> Self {
        Self { readers: Readers::new(directory.clone(), threads, draining), directory }
    }

    async fn store_positions(
        &self,
        who: &Who,
        request: CommitRequest,
        deadline: Instant,
    ) -> Result<CommitResponse, GridError> {
        let TopicDirectory { access, .. } = &self.directory;
        access.check_group(who, &request.group)?;
        if !(1..=OFFSETS_MAX).contains(&request.positions.len()) {
            return Err(GridError::malformed(
                "positions",
                format!("a commit needs 1 to {OFFSETS_MAX} positions"),
            ));
        }
        let mut offsets = Offsets::new();
        for position in request.positions {
            let mut topic =
                self.directory.find_readable(who, &position.topic, position.topic_id, deadline).await?;
            let id = self.directory.find_partition(&mut topic, position.partition, deadline).await?;
            // Kafka's clients read the same positions as signed numbers.
            i64::try_from(position.offset)
                .map_err(|_| GridError::malformed("offset", "an offset must be below 2^63"))?;
            offsets.insert((id.topic, id.index), Committed::at(position.offset));
        }
        let commit = afdg_groups::CommitRequest::without_membership(offsets);
        let committed = self.directory.groups_for(who).until(deadline).commit(&request.group, commit).await;
        committed.inspect_err(|error| access.metrics.refused_commits.report(&request.group, error))?;
        Ok(CommitResponse {})
    }
}
