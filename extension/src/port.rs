//! The service behind a connection: the gateway, or the console or the HTTP port in front of the gateway.

use crate::{
    config::{CONSOLE_CONNECTION_AGE_MAX, GREETING_TIME_MAX, HTTP_IDLE_TIME_MAX},
    console::Console,
    grpc::gateway::Gateway,
    memory::Account,
    web::{Admission, Connection, Web},
};
use afdg_types::Remote;
use bytes::Bytes;
use futures::{
    FutureExt,
    future::{BoxFuture, Either},
};
use std::{
    convert::Infallible,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tower::Service;

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Port {
    gateway: Gateway,
    front: Front,
}

/// The receiver of a port's requests.
#[derive(Clone)]
enum Front {
    Gateway,
    Console(Arc<Console>),
    Web(Arc<Web>, Arc<Admission>),
}

impl Port {
    pub(crate) fn for_clients(gateway: Gateway) -> Self {
        Self { gateway, front: Front::Gateway }
    }

    pub(crate) fn for_console(gateway: Gateway, console: Console) -> Self {
        Self { gateway, front: Front::Console(Arc::new(console)) }
    }

    pub(crate) fn for_http(gateway: Gateway, web: Web, admission: Admission) -> Self {
        Self { gateway, front: Front::Web(Arc::new(web), Arc::new(admission)) }
    }

    /// Returns the service for one connection.
    pub(crate) fn of_connection(
        self,
        remote: &Remote,
        closing: &CancellationToken,
        account: Arc<Account>,
    ) -> Self {
        let front = match self.front {
            Front::Web(web, admission) => {
                Front::Web(web, Arc::new(admission.of_connection(&remote.standing)))
            }
            front @ (Front::Gateway | Front::Console(_)) => front,
        };
        Self { gateway: self.gateway.of_connection(remote, closing, account), front }
    }

    pub(crate) fn serves_http1(&self) -> bool {
        !matches!(self.front, Front::Gateway)
    }

    /// Returns how long an HTTP/1 connection waits for the headers of its next request.
    pub(crate) fn http1_idle_time_max(&self) -> Duration {
        match self.front {
            Front::Gateway | Front::Console(_) => GREETING_TIME_MAX,
            Front::Web(..) => HTTP_IDLE_TIME_MAX,
        }
    }

    /// Returns a future that completes when a connection that starts now has to be closed.
    pub(crate) fn expiry(&self) -> impl Future<Output = ()> + use<> {
        match &self.front {
            Front::Console(_) => Either::Left(tokio::time::sleep(CONSOLE_CONNECTION_AGE_MAX)),
            Front::Web(_, admission) => Either::Right(Either::Left(admission.refused())),
            Front::Gateway => Either::Right(Either::Right(std::future::pending())),
        }
    }
}

impl<B> Service<http::Request<B>> for Port
where
    B: http_body::Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<tonic::codegen::StdError>,
{
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Either<
        <Gateway as Service<http::Request<Body>>>::Future,
        BoxFuture<'static, Result<Self::Response, Infallible>>,
    >;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<B>) -> Self::Future {
        match self.front.clone() {
            Front::Gateway => Either::Left(self.gateway.call(request)),
            Front::Console(console) => {
                Either::Right(console.respond(self.gateway.clone(), request.map(Body::new)).map(Ok).boxed())
            }
            Front::Web(web, admission) => {
                let connection = Connection { gateway: self.gateway.clone(), admission };
                Either::Right(web.respond(connection, request.map(Body::new)).map(Ok).boxed())
            }
        }
    }
}
