//! The connections to a grid's extensions, and the choice among them.

use super::{
    CONNECT_TIMEOUT, Failure, Identified, InvalidSetting, Retries, ShowToken, failure::is_connect_error,
    is_transient, retries::no_response,
};
use afdg_types::CallError;
use hyper_util::client::legacy::connect::HttpConnector;
use parking_lot::Mutex;
use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
};
use tokio::time::Instant;
use tonic::{
    Code, Request, Response, Status,
    transport::{Channel, Endpoint, Uri},
};
use tower::{BoxError, ServiceExt, service_fn};

/// The extensions of one grid. All requests use one extension until an attempt fails there, and then the next one.
pub struct Endpoints {
    /// Not empty.
    extensions: Vec<Extension>,
    current: AtomicUsize,
    token: ShowToken,
}

struct Extension {
    transport: Endpoint,
    /// Created by the first request, because a channel needs a runtime.
    connection: Mutex<Option<Connection>>,
}

/// A channel that reconnects until it has once failed to connect.
///
/// tonic queues the requests that wait for a connection, and tries to connect for each of them in turn. If a host does
/// not respond, the tenth request would wait for ten timeouts before it could try another endpoint. A retired channel
/// fails its queue immediately, and lets the requests finish that it has already sent.
#[derive(Clone)]
struct Connection {
    channel: Channel,
    is_retired: Arc<AtomicBool>,
}

impl Endpoints {
    pub fn new(transports: Vec<Endpoint>, token: ShowToken) -> Result<Self, InvalidSetting> {
        if transports.is_empty() {
            return Err(InvalidSetting::Value("a client needs at least one endpoint".to_owned()));
        }
        let extensions =
            transports.into_iter().map(|transport| Extension { transport, connection: Mutex::default() });
        Ok(Self { extensions: extensions.collect(), current: AtomicUsize::new(0), token })
    }

    /// Sends an idempotent request with retries. For `on_failure`, see [`Retries::run`].
    pub async fn request<Q: Clone, T, F>(
        &self,
        retries: Retries,
        message: Q,
        send: impl Fn(Identified, Request<Q>) -> F,
        mut on_failure: impl FnMut(&CallError, bool),
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let used = AtomicUsize::new(0);
        let attempt = |limit| {
            let (index, start) = (self.current(), Instant::now());
            used.store(index, Relaxed);
            let Connection { channel, is_retired } = self.extensions[index].connection();
            let mut request = Request::new(message.clone());
            request.set_timeout(limit);
            let response = send(Identified::new(channel, self.token.clone()), request);
            async move {
                response.await.map(Response::into_inner).map_err(|status| {
                    is_retired.fetch_or(is_connect_error(&status), Relaxed);
                    // tonic reports its own timeout as a cancellation.
                    if status.code() == Code::Cancelled
                        && status.details().is_empty()
                        && start.elapsed() >= limit
                    {
                        return no_response(limit).into();
                    }
                    Failure::of_status(&status)
                })
            }
        };
        let on_failure = |error: &CallError, is_retried| {
            if is_transient(error) {
                self.leave(used.load(Relaxed));
            }
            on_failure(error, is_retried);
        };
        retries.run(attempt, on_failure).await
    }

    /// Returns the index of the extension that requests use.
    pub(super) fn current(&self) -> usize {
        self.current.load(Relaxed)
    }

    /// Moves on to the extension after `failed`, unless another request has already left it.
    pub(super) fn leave(&self, failed: usize) {
        let _ = self.current.compare_exchange(failed, (failed + 1) % self.extensions.len(), Relaxed, Relaxed);
    }
}

impl fmt::Debug for Endpoints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.extensions.iter().map(|extension| extension.transport.uri())).finish()
    }
}

impl Extension {
    fn connection(&self) -> Connection {
        let mut connection = self.connection.lock();
        connection.take_if(|connection| connection.is_retired.load(Relaxed));
        connection.get_or_insert_with(|| Connection::lazy(&self.transport)).clone()
    }
}

impl Connection {
    fn lazy(transport: &Endpoint) -> Self {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let is_retired = Arc::<AtomicBool>::default();
        let retired = is_retired.clone();
        let connector = service_fn(move |uri: Uri| {
            let (tcp, is_retired) = (tcp.clone(), retired.load(Relaxed));
            async move {
                if is_retired {
                    return Err(BoxError::from(format!(
                        "another request has just failed to connect to {uri}"
                    )));
                }
                Ok(tcp.oneshot(uri).await?)
            }
        });
        Self { channel: transport.connect_with_connector_lazy(connector), is_retired }
    }
}
