//! Requests about the definitions of topics. Each is retried for up to `within`.

use crate::{
    CatalogClient,
    admin::{READ_LIMIT, WRITE_LIMIT},
    client::Repeat,
    nodes::stub,
};
use afdg_proto::pb::{
    admin::TopicList,
    internal::{
        BackedUpDefinitions, ChangeTopicsRequest, ChangeTopicsResponse, ReadTopicsRequest,
        ReadTopicsResponse, change_topics_request::Change,
    },
};
use afdg_types::{Epoch, GridError};
use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use std::time::Duration;

impl CatalogClient {
    /// Changes a topic. The catalog recognizes repeats by the request's id.
    pub fn change_topics(
        &self,
        request: ChangeTopicsRequest,
        within: Duration,
    ) -> BoxFuture<'_, Result<ChangeTopicsResponse, GridError>> {
        self.ask_leader(within, WRITE_LIMIT, Repeat::Recognized, move |channel| {
            let request = request.clone();
            async move { stub(channel).change_topics(request).await }
        })
        .boxed()
    }

    /// Restores the topics, subscriptions and indexes of a backup. Returns the epoch of the routes with them.
    pub async fn restore_definitions(
        &self,
        backup: BackedUpDefinitions,
        actor: String,
        reason: String,
        within: Duration,
    ) -> Result<Epoch, GridError> {
        let request =
            ChangeTopicsRequest { actor, reason, request_id: 0, change: Some(Change::RestoreAll(backup)) };
        Ok(Epoch(self.change_topics(request, within).await?.epoch))
    }

    /// Returns all topics, and the encoded subscriptions and indexes of the same moment. Linearizable.
    pub async fn read_for_backup(&self, within: Duration) -> Result<(TopicList, Bytes), GridError> {
        let response = self.ask_for_topics(ReadTopicsRequest { epoch_only: false }, within).await?;
        Ok((response.topics.unwrap_or_default(), response.definitions))
    }

    /// Returns all topics. Linearizable, unlike the routes.
    pub async fn read_topics(&self, within: Duration) -> Result<TopicList, GridError> {
        Ok(self
            .ask_for_topics(ReadTopicsRequest { epoch_only: false }, within)
            .await?
            .topics
            .unwrap_or_default())
    }

    /// Returns an epoch whose routes contain all changes of topics so far.
    pub async fn read_topics_epoch(&self, within: Duration) -> Result<Epoch, GridError> {
        Ok(Epoch(self.ask_for_topics(ReadTopicsRequest { epoch_only: true }, within).await?.epoch))
    }

    pub(crate) fn ask_for_topics(
        &self,
        request: ReadTopicsRequest,
        within: Duration,
    ) -> BoxFuture<'_, Result<ReadTopicsResponse, GridError>> {
        let ask = move |channel| async move { stub(channel).read_topics(request).await };
        self.ask_leader(within, READ_LIMIT, Repeat::Always, ask).boxed()
    }
}
