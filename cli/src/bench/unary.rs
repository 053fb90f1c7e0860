//! Load over ordinary gRPC: unary calls to the agent type's own service.

use super::{
    recorder::{Recorder, Window},
    workload::Targets,
};
use crate::client::{CallFailure, Client, Identified};
use afdg_client::internal::BytesCodec;
use bytes::Bytes;
use futures::future::try_join_all;
use http::uri::PathAndQuery;
use std::time::{Duration, Instant};
use tonic::{Request, Status, client::Grpc, metadata::MetadataValue};

/// Timeout of each call.
pub const CALL_MS_MAX: u64 = 30_000;

/// Runs `in_flight` callers on one connection until the window's end.
pub async fn load(
    client: &Client,
    targets: Targets,
    in_flight: usize,
    window: Window,
) -> anyhow::Result<Recorder> {
    let path = targets.path()?;
    let callers = (0..in_flight).map(|worker| {
        let caller = caller(client.identified(), targets.for_worker(worker), path.clone(), window);
        tokio::spawn(caller)
    });
    let mut all = Recorder::new(window);
    for recorder in try_join_all(callers).await? {
        all.merge(recorder);
    }
    Ok(all)
}

async fn caller(channel: Identified, mut targets: Targets, path: PathAndQuery, window: Window) -> Recorder {
    let mut recorder = Recorder::new(window);
    let mut grpc = Grpc::new(channel);
    let mut sent = Instant::now();
    while sent < window.end {
        let result = one_call(&mut grpc, targets.next_message(), &path, targets.is_send()).await;
        let now = Instant::now();
        match result {
            Ok(_) => recorder.answered(sent, now),
            Err(status) => recorder.failed(1, || CallFailure::of_status(&status).to_string()),
        }
        sent = now;
    }
    recorder
}

/// Returns the encoded response.
pub async fn one_call(
    grpc: &mut Grpc<Identified>,
    message: Bytes,
    path: &PathAndQuery,
    is_send: bool,
) -> Result<Bytes, Status> {
    grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
    let mut request = Request::new(message);
    request.set_timeout(Duration::from_millis(CALL_MS_MAX));
    if is_send {
        request.metadata_mut().insert("afdg-mode", MetadataValue::from_static("send"));
    }
    Ok(grpc.unary(request, path.clone(), BytesCodec).await?.into_inner())
}
