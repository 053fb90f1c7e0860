//! Accepts and closes the connections of clients. [`afdg_runtime::OpenFiles`] limits their number.
//!
//! Uses hyper directly instead of tonic's server, because a public port needs a time limit for the HTTP/2
//! preface, and a drain that always ends.

use crate::{
    config::{DRAIN_TIME_MAX, GREETING_TIME_MAX},
    greeting::Greeted,
    grpc::gathered_writes::GatheredWrites,
    kafka::{self, KafkaPort},
    memory::Pool,
    port::Port,
};
use afdg_runtime::{BoxIo, Http2Limits, Incoming, Listener};
use futures::{FutureExt, StreamExt, future::select};
use hyper::server::conn::http1;
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto,
    service::TowerToHyperService,
};
use std::{
    fmt::Display,
    pin::{Pin, pin},
    sync::Arc,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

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
    pub(crate) async fn serve(
        self,
        listener: Box<dyn Listener>,
        port: Port,
        pool: Arc<Pool>,
        draining: CancellationToken,
    ) {
        let serve = |connection: BoxIo, closing: CancellationToken| {
            let cut = self.cut.child_token();
            let account = pool.open_account(closing.clone(), cut.clone());
            let port = port.clone().of_connection(connection.remote(), &closing, account);
            serve_one(connection, port, closing, cut)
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

async fn serve_one(mut connection: BoxIo, port: Port, closing: CancellationToken, cut: CancellationToken) {
    let (remote, invalidated) = (connection.remote().clone(), connection.take_invalidated());
    let invalidated = invalidated
        .map(move |()| tracing::info!(%remote, "closing a connection whose certificate is no longer valid"));
    let expiry = pin!(port.expiry());
    let ends = Ends { closing, cut, expiry: select(invalidated, expiry).map(drop) };
    let greeting = tokio::time::timeout(GREETING_TIME_MAX, Greeted::read(connection));
    let Some(Ok(Ok(io))) = Box::pin(ends.closing.run_until_cancelled(greeting)).await else {
        tracing::debug!("a connection was closed: it has not said what it wants");
        return;
    };
    // The connections are boxed, so that each of thousands of streams on HTTP/1 needs no room for HTTP/2.
    if io.is_http2() {
        ends.drive(http2(io, port), auto::Connection::graceful_shutdown).await;
    } else {
        ends.drive(http1(io, port), http1::Connection::graceful_shutdown).await;
    }
}

type Service = TowerToHyperService<Port>;
type Http2Connection = auto::Connection<'static, TokioIo<GatheredWrites<Greeted>>, Service, TokioExecutor>;

fn http2(io: Greeted, port: Port) -> Pin<Box<Http2Connection>> {
    let mut builder = auto::Builder::new(TokioExecutor::new()).http2_only();
    // gRPC has no use for a date.
    Http2Limits::CLIENTS
        .apply(builder.http2().timer(TokioTimer::new()).auto_date_header(port.serves_http1()));
    Box::pin(builder.serve_connection(TokioIo::new(GatheredWrites::new(io)), Service::new(port)).into_owned())
}

fn http1(io: Greeted, port: Port) -> Pin<Box<http1::Connection<TokioIo<Greeted>, Service>>> {
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(port.http1_idle_time_max())
        .max_buf_size(HTTP1_BUFFER_BYTES_MAX)
        // On the gRPC port, an HTTP/1 request gets one response, which explains that gRPC is required.
        .keep_alive(port.serves_http1())
        .serve_connection(TokioIo::new(io), Service::new(port));
    Box::pin(connection)
}

/// The events that make the server close a connection.
struct Ends<F> {
    closing: CancellationToken,
    cut: CancellationToken,
    /// Completes when the connection is too old, is refused, or has lost its certificate.
    expiry: F,
}

impl<F: Future<Output = ()> + Unpin> Ends<F> {
    /// Serves a connection until it ends. `stop` makes it refuse new requests.
    async fn drive<C, E>(mut self, mut connection: Pin<Box<C>>, stop: fn(Pin<&mut C>))
    where
        C: Future<Output = Result<(), E>>,
        E: Display,
    {
        let mut stopping = false;
        loop {
            tokio::select! {
                ended = &mut connection => {
                    if let Err(error) = ended {
                        tracing::debug!(%error, "a connection ended");
                    }
                    return;
                }
                () = self.cut.cancelled() => return,
                () = self.closing.cancelled(), if !stopping => {
                    stopping = true;
                    stop(connection.as_mut());
                }
                () = &mut self.expiry, if !stopping => break,
            }
        }
        // Calls in flight may finish, so that a client that connects again loses none.
        self.closing.cancel();
        stop(connection.as_mut());
        let finishing = tokio::time::timeout(DRAIN_TIME_MAX, connection);
        self.cut.run_until_cancelled(finishing).await;
    }
}
