//! Accepts and closes the connections of clients. [`afdg_runtime::OpenFiles`] limits their number.
//!
//! Uses hyper directly instead of tonic's server, because a public port needs a time limit for the HTTP/2
//! preface, and a drain that always ends.

use crate::{
    config::{DRAIN_TIME_MAX, GREETING_TIME_MAX},
    greeting::Greeted,
    grpc::gathered_writes::GatheredWrites,
    kafka::{self, KafkaPort},
    port::Port,
};
use afdg_runtime::{BoxIo, Http2Limits, Incoming, Listener};
use futures::{FutureExt, StreamExt};
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto::Builder,
    service::TowerToHyperService,
};
use std::{pin::pin, sync::Arc};
use tokio_util::{either::Either, sync::CancellationToken, task::TaskTracker};

/// Limits the headers of an HTTP/1 request, and the part of a stream that waits for a slow client.
const HTTP1_BUFFER_BYTES_MAX: usize = 64 * 1024;

/// The connections of one server. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Connections {
    tracker: TaskTracker,
    /// Closes connections regardless of calls in flight.
    cut: CancellationToken,
}

impl Connections {
    pub(crate) fn new() -> Self {
        Self { tracker: TaskTracker::new(), cut: CancellationToken::new() }
    }

    /// Accepts connections until the drain begins. Then connections accept no new requests, and close after
    /// the last response.
    pub(crate) async fn serve(self, listener: Box<dyn Listener>, port: Port, draining: CancellationToken) {
        let serve = |connection: BoxIo, closing| {
            let port = port.clone().of_connection(connection.remote(), &closing);
            serve_one(connection, port, closing, self.cut.clone())
        };
        self.accept(listener, draining, serve).await;
    }

    /// Like [`Connections::serve`], for Kafka clients.
    pub(crate) async fn serve_kafka(
        self,
        listener: Box<dyn Listener>,
        port: Arc<KafkaPort>,
        draining: CancellationToken,
    ) {
        let serve = |connection, closing| {
            let served = kafka::serve(Arc::clone(&port), connection, closing);
            self.cut.clone().run_until_cancelled_owned(served).map(drop)
        };
        self.accept(listener, draining, serve).await;
    }

    async fn accept<F: Future<Output = ()> + Send + 'static>(
        &self,
        listener: Box<dyn Listener>,
        draining: CancellationToken,
        serve: impl Fn(BoxIo, CancellationToken) -> F,
    ) {
        let mut incoming = Incoming::new(listener);
        loop {
            let accepted = tokio::select! {
                () = draining.cancelled() => return,
                accepted = incoming.next() => accepted,
            };
            match accepted {
                None => return,
                Some(Err(error)) => tracing::debug!(%error, "a connection could not be accepted"),
                Some(Ok(connection)) => {
                    self.tracker.spawn(serve(connection, draining.child_token()));
                }
            }
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.tracker.len()
    }

    /// Waits until all connections have ended.
    pub(crate) async fn ended(&self) {
        self.tracker.close();
        self.tracker.wait().await;
    }

    pub(crate) fn cut(&self) {
        self.cut.cancel();
    }
}

fn builder(port: &Port, is_http2: bool) -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    if is_http2 {
        Http2Limits::CLIENTS.apply(builder.http2().timer(TokioTimer::new()));
        return builder.http2_only();
    }
    // On the gRPC port, an HTTP/1 request gets one response, which explains that gRPC is required.
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(port.http1_idle_time_max())
        .max_buf_size(HTTP1_BUFFER_BYTES_MAX)
        .keep_alive(port.serves_http1());
    builder.http1_only()
}

async fn serve_one(mut connection: BoxIo, port: Port, closing: CancellationToken, cut: CancellationToken) {
    let (remote, mut invalidated) = (connection.remote().clone(), connection.take_invalidated());
    let mut expiry = pin!(port.expiry());
    let greeting = tokio::time::timeout(GREETING_TIME_MAX, Greeted::read(connection));
    let Some(Ok(Ok(io))) = closing.run_until_cancelled(greeting).await else {
        tracing::debug!("a connection was closed: it has not said what it wants");
        return;
    };
    let builder = builder(&port, io.is_http2());
    // HTTP/1 has one response at a time, so there is nothing to gather.
    let io = if io.is_http2() { Either::Left(GatheredWrites::new(io)) } else { Either::Right(io) };
    let mut connection = pin!(builder.serve_connection(TokioIo::new(io), TowerToHyperService::new(port)));
    let mut stopping = false;
    loop {
        tokio::select! {
            ended = &mut connection => {
                if let Err(error) = ended {
                    tracing::debug!(error, "a connection ended");
                }
                return;
            }
            () = cut.cancelled() => return,
            () = closing.cancelled(), if !stopping => {
                stopping = true;
                connection.as_mut().graceful_shutdown();
            }
            () = &mut invalidated, if !stopping => {
                tracing::info!(%remote, "closing a connection whose certificate is no longer valid");
                break;
            }
            () = &mut expiry, if !stopping => break,
        }
    }
    // Calls in flight may finish, so that a client that connects again loses none.
    closing.cancel();
    connection.as_mut().graceful_shutdown();
    cut.run_until_cancelled(tokio::time::timeout(DRAIN_TIME_MAX, connection)).await;
}
