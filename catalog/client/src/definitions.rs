//! Requests about subscriptions and indexes. Each is retried for up to `within`.

use crate::{CatalogClient, admin::WRITE_LIMIT, client::Repeat, nodes::stub};
use afdg_proto::pb::internal::{ChangeDefinitionsRequest, DeclareRequest, ReadTopicsRequest};
use afdg_types::{
    Epoch, GridError, Reason,
    definitions::{DefinitionChange, Definitions},
};
use futures::{FutureExt, future::BoxFuture};
use std::time::Duration;

impl CatalogClient {
    /// Changes subscriptions or indexes. Returns the definitions after the change, and the epoch of the routes with them.
    pub fn change_definitions(
        &self,
        change: DefinitionChange,
        actor: String,
        reason: String,
        within: Duration,
    ) -> BoxFuture<'_, Result<(Definitions, Epoch), GridError>> {
        async move {
            let change =
                change.encode().map_err(|error| GridError::new(Reason::Internal, error.to_string()))?;
            let request = ChangeDefinitionsRequest { actor, reason, change };
            let changed = self.ask_leader(within, WRITE_LIMIT, Repeat::Recognized, move |channel| {
                let request = request.clone();
                async move { stub(channel).change_definitions(request).await }
            });
            let response = changed.await?;
            Ok((decode(&response.definitions)?, Epoch(response.epoch)))
        }
        .boxed()
    }

    /// Creates a topic, subscription or index for a region node.
    pub fn declare(&self, request: DeclareRequest, within: Duration) -> BoxFuture<'_, Result<(), GridError>> {
        self.ask_leader(within, WRITE_LIMIT, Repeat::Recognized, move |channel| {
            let request = request.clone();
            async move { stub(channel).declare(request).await }
        })
        .map(|declared| declared.map(drop))
        .boxed()
    }

    /// Returns all subscriptions and indexes, and the epoch of the routes with them. Linearizable, unlike the routes.
    pub async fn read_definitions(&self, within: Duration) -> Result<(Definitions, Epoch), GridError> {
        let response = self.ask_for_topics(ReadTopicsRequest { epoch_only: false }, within).await?;
        Ok((decode(&response.definitions)?, Epoch(response.epoch)))
    }
}

fn decode(bytes: &[u8]) -> Result<Definitions, GridError> {
    Definitions::decode(bytes).map_err(|error| GridError::new(Reason::Internal, error.to_string()))
}
