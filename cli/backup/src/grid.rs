//! Requests to the grid, with retries.

use crate::Error;
use afdg_client::internal::Retries;
use afdg_proto::{
    pb::admin::{
        CreateSnapshotRequest, ReadSnapshotRequest, ReadSnapshotResponse, Snapshot, UpdateSnapshotRequest,
        apps_client::AppsClient, backups_client::BackupsClient, cluster_client::ClusterClient,
    },
    status::to_call_error,
};
use afdg_types::{
    AgentRef,
    limits::{FORMAT_VERSION, FRAME_BYTES_MAX},
};
use bytes::Bytes;
use futures::future::{Either, select};
use std::{collections::HashMap, pin::pin, time::Duration};
use tokio::time::sleep;
use tonic::{Request, Response, Status, metadata::AsciiMetadataValue, transport::Channel};

const RETRIES: Retries =
    Retries { attempt_timeout: Duration::from_secs(20), ..Retries::within(Duration::from_secs(60)) };
/// A quarter of the time for which nodes keep an unused snapshot.
const KEEP_INTERVAL: Duration = Duration::from_secs(15);

/// The operator's name and reason, which the audit log records.
#[derive(Clone, Debug, Default)]
pub struct Actor {
    pub actor: String,
    pub reason: String,
}

/// A connection to an extension.
pub struct Grid {
    channel: Channel,
    authorization: Option<AsciiMetadataValue>,
}

impl Grid {
    /// `authorization` is sent as the metadata of that name.
    pub fn new(channel: Channel, authorization: Option<AsciiMetadataValue>) -> Self {
        Self { channel, authorization }
    }

    pub(crate) fn backups(&self) -> BackupsClient<Channel> {
        BackupsClient::new(self.channel.clone()).max_decoding_message_size(FRAME_BYTES_MAX)
    }

    pub(crate) fn apps(&self) -> AppsClient<Channel> {
        AppsClient::new(self.channel.clone())
    }

    pub(crate) fn cluster(&self) -> ClusterClient<Channel> {
        ClusterClient::new(self.channel.clone())
    }

    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.set_timeout(RETRIES.attempt_timeout);
        if let Some(value) = &self.authorization {
            request.metadata_mut().insert("authorization", value.clone());
        }
        request
    }

    /// Sends a request until its result is final or the time is over. The request must be idempotent.
    pub(crate) async fn ask<Q: Clone, T, F>(
        &self,
        message: Q,
        send: impl Fn(Request<Q>) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let attempt = |timeout| {
            let mut request = self.request(message.clone());
            request.set_timeout(timeout);
            let response = send(request);
            async { response.await.map_err(|status| to_call_error(&status).into()) }
        };
        Ok(RETRIES.run(attempt, |_, _| {}).await.map_err(|failure| failure.error)?.into_inner())
    }

    /// Takes a snapshot of the regions of `agents`. Without agents, takes one of all regions. Leaves out the
    /// regions `without`.
    pub(crate) async fn take_snapshot(
        &self,
        agents: &[AgentRef],
        without: &[u64],
    ) -> Result<Snapshot, Error> {
        let request = CreateSnapshotRequest {
            agents: agents.iter().map(ToString::to_string).collect(),
            format_version: FORMAT_VERSION,
            without_regions: without.to_vec(),
        };
        let taken =
            self.ask(request, |request| async { self.backups().create_snapshot(request).await }).await?;
        taken.snapshot.ok_or_else(|| Error::Invalid("the grid has returned no snapshot".to_owned()))
    }

    /// Keeps a snapshot until `work` has ended, then deletes it.
    pub(crate) async fn keep_snapshot<T>(&self, snapshot: &Snapshot, work: impl Future<Output = T>) -> T {
        let (nodes, mut work) = (|| snapshot.nodes.clone().into_iter().collect(), pin!(work));
        loop {
            let keep = async {
                sleep(KEEP_INTERVAL).await;
                self.update_snapshot(snapshot, nodes(), false).await;
            };
            if let Either::Left((result, _)) = select(&mut work, pin!(keep)).await {
                self.update_snapshot(snapshot, nodes(), true).await;
                return result;
            }
        }
    }

    /// Returns the first rows of the range `from..to`. A range without an end must be the last one that is read from the
    /// region, because the node frees the rows before it.
    pub(crate) async fn read_snapshot(
        &self,
        snapshot: &Snapshot,
        region: u64,
        from: Bytes,
        to: Option<Bytes>,
    ) -> Result<ReadSnapshotResponse, Error> {
        let (node, release_earlier) = (snapshot.nodes[&region], to.is_none());
        let request = ReadSnapshotRequest { snapshot: snapshot.id, region, node, from, to, release_earlier };
        self.ask(request, |request| async { self.backups().read_snapshot(request).await }).await
    }

    /// Deletes the snapshot of a region that has been read, to free its node's memory.
    pub(crate) async fn release_region(&self, snapshot: &Snapshot, region: u64) {
        self.update_snapshot(snapshot, [(region, snapshot.nodes[&region])].into(), true).await;
    }

    async fn update_snapshot(&self, snapshot: &Snapshot, nodes: HashMap<u64, u64>, delete: bool) {
        let request = UpdateSnapshotRequest { snapshot: snapshot.id, nodes, delete };
        // A node deletes an unused snapshot by itself, and the next read reports a lost one.
        let _ = self.backups().update_snapshot(self.request(request)).await;
    }
}
