//! Serves the server-streaming methods of agent types over gRPC.

use crate::{
    caller::Caller,
    grpc::{gateway::Closing, headers, one_message},
    streams::{StreamRequest, Subscription},
};
use afdg_proto::status::of_grid_error;
use afdg_types::{AgentRef, GridError, Reason};
use bytes::{Bytes, BytesMut};
use futures::{FutureExt, Stream, StreamExt, future::BoxFuture};
use http::{HeaderMap, header::CONTENT_TYPE};
use http_body::Frame;
use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};
use tonic::{Status, body::Body, metadata::GRPC_CONTENT_TYPE};

/// Messages that are ready share a chunk, until it has this size.
const CHUNK_BYTES_TARGET: usize = 16 * 1024;

/// The encoded responses of one stream. Must not be polled after an error.
pub(super) struct Responses {
    subscription: Subscription,
    interrupted: BoxFuture<'static, Status>,
}

/// Opens a stream. It has no time limit unless the client has set one.
pub(super) async fn open(
    caller: Caller,
    agent: AgentRef,
    method: &str,
    request: Bytes,
    headers: &HeaderMap,
    closing: Closing,
) -> Result<Box<Responses>, Status> {
    let refused = |error: GridError| of_grid_error(&error);
    let cursor = headers::stream_cursor(headers).map_err(refused)?;
    let mut interrupted = interruption(closing, headers::timeout(headers).map_err(refused)?).boxed();
    let caller = caller.with_origin(headers).map_err(refused)?;
    let request = StreamRequest { agent, method: method.to_owned(), request, cursor };
    let subscription = tokio::select! {
        biased;
        status = &mut interrupted => return Err(status),
        opened = caller.open_stream(request) => opened?,
    };
    Ok(Box::new(Responses { subscription, interrupted }))
}

/// Waits until the connection is about to be closed, or until the timeout.
async fn interruption(closing: Closing, timeout: Option<Duration>) -> Status {
    let is_closing = match timeout {
        Some(timeout) => tokio::time::timeout(timeout, closing.0.cancelled()).await.is_ok(),
        None => {
            closing.0.cancelled().await;
            true
        }
    };
    let (reason, why) = match is_closing {
        true => (Reason::Draining, "this extension is closing the connection"),
        false => (Reason::DeadlineExceeded, "the deadline of the stream has passed"),
    };
    of_grid_error(&GridError::new(reason, format!("{why}; open the stream again with the last cursor")))
}

impl Stream for Responses {
    type Item = Result<Bytes, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Poll::Ready(status) = self.interrupted.poll_unpin(cx) {
            return Poll::Ready(Some(Err(status)));
        }
        self.subscription.poll_next_unpin(cx).map_ok(|pushed| pushed.response.clone())
    }
}

/// Returns the response to a request without an encoding.
pub(super) fn respond_uncompressed(responses: Box<Responses>) -> http::Response<Body> {
    let mut response = http::Response::new(Body::new(Framed { responses: Some(responses), end: None }));
    response.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    response
}

/// The messages, and then the status. Unlike tonic's body, it keeps no buffer while the stream is idle.
struct Framed {
    /// `None` after the last message.
    responses: Option<Box<Responses>>,
    /// The status, until it is sent.
    end: Option<Status>,
}

impl http_body::Body for Framed {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let mut chunk = BytesMut::new();
        while chunk.len() < CHUNK_BYTES_TARGET {
            let Some(responses) = &mut self.responses else { break };
            let Poll::Ready(next) = responses.poll_next_unpin(cx) else { break };
            let next = next.unwrap_or_else(|| Err(Status::ok("")));
            if let Err(status) = next.and_then(|message| one_message::put_uncompressed(&mut chunk, &message))
            {
                self.responses = None;
                self.end = Some(status);
            }
        }
        if !chunk.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(chunk.freeze()))));
        }
        if self.responses.is_some() {
            return Poll::Pending;
        }
        Poll::Ready(self.end.take().map(|status| {
            let mut trailers = HeaderMap::new();
            status.add_header(&mut trailers).map(|()| Frame::trailers(trailers))
        }))
    }
}
