//! The service behind a connection: the gateway, or the console in front of the gateway.

use crate::{config::CONSOLE_CONNECTION_AGE_MAX, console::Console, grpc::gateway::Gateway};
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
};
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tower::Service;

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Port {
    gateway: Gateway,
    console: Option<Arc<Console>>,
}

impl Port {
    pub(crate) fn for_clients(gateway: Gateway) -> Self {
        Self { gateway, console: None }
    }

    pub(crate) fn for_browsers(gateway: Gateway, console: Console) -> Self {
        Self { gateway, console: Some(Arc::new(console)) }
    }

    /// Returns the service for one connection.
    pub(crate) fn of_connection(self, remote: &Remote, closing: &CancellationToken) -> Self {
        Self { gateway: self.gateway.of_connection(remote, closing), ..self }
    }

    pub(crate) fn is_for_browsers(&self) -> bool {
        self.console.is_some()
    }

    /// Returns a future that completes when a connection that starts now has to be closed.
    pub(crate) fn expiry(&self) -> impl Future<Output = ()> + use<> {
        match self.console {
            Some(_) => Either::Left(tokio::time::sleep(CONSOLE_CONNECTION_AGE_MAX)),
            None => Either::Right(std::future::pending()),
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
        match self.console.clone() {
            None => Either::Left(self.gateway.call(request)),
            Some(console) => {
                Either::Right(console.respond(self.gateway.clone(), request.map(Body::new)).map(Ok).boxed())
            }
        }
    }
}
