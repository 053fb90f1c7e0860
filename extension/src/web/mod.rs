//! The HTTP port: the methods of agents for browsers, webhooks and `curl`, in the
//! [Connect protocol](https://connectrpc.com/docs/protocol).
//!
//! | request | response |
//! | --- | --- |
//! | `POST /TYPE/METHOD` | the response of a call, or a Connect stream |
//! | `GET /TYPE/METHOD` | a stream as server-sent events |
//! | `POST /send/TYPE/METHOD` | the id of the sent message |
//! | `POST /attach/TYPE/METHOD` | the response to an earlier message |
//! | `POST /find/TYPE` | a page of the keys whose agents meet conditions |
//! | `POST /promises/ID`, `POST /promises/ID/reject` | `{}`, once the promise has its result |
//! | `GET /openapi.json` | a description of all this |
//!
//! A request's query and headers are first translated to the metadata of the gRPC port, whose rules then apply. The
//! built-in services are not served. A query can contain a token, so it is never logged or repeated in an error.

mod admission;
mod body;
mod calls;
mod converter;
mod failure;
mod find;
mod framing;
mod guard;
mod media;
mod metadata;
mod methods;
mod openapi;
mod origin;
mod promises;
mod query;
mod route;
mod streaming;

pub(crate) use admission::Admission;
pub use origin::HttpOrigin;

use crate::{
    caller::Caller,
    config::HttpConfig,
    grpc::{gateway::Gateway, headers},
    memory::{Account, Purpose, REQUEST_OVERHEAD_BYTES, pool_is_full, response_dropped},
    metrics::Metrics,
};
use afdg_plain_json::Dialect;
use afdg_router::Router;
use afdg_runtime::Blocking;
use afdg_types::GridError;
use body::RequestBody;
use bytes::Bytes;
use converter::Converter;
use failure::Failure;
use framing::Framing;
use guard::Guard;
use http::{HeaderMap, HeaderValue, Method, Request, Response, Version, header, request::Parts};
use http_body_util::Full;
use methods::Methods;
use query::Query;
use route::Route;
use std::{net::SocketAddr, sync::Arc};
use tokio::time::Instant;
use tonic::{Status, body::Body};

const JSON: &str = "application/json";

/// The state that the port's connections share.
pub(crate) struct Web {
    guard: Guard,
    methods: Methods,
    converter: Converter,
}

/// What the requests of one connection share.
pub(crate) struct Connection {
    pub(crate) gateway: Gateway,
    pub(crate) admission: Arc<Admission>,
}

/// A request of an identified client.
struct Exchange<'a> {
    web: &'a Arc<Web>,
    caller: Caller,
    account: &'a Arc<Account>,
    /// With the names of the gRPC port.
    headers: &'a HeaderMap,
    dialect: Dialect,
    deadline: Instant,
}

impl Web {
    /// `address` is the address of the listener.
    pub(crate) fn new(
        config: HttpConfig,
        address: SocketAddr,
        router: Router,
        threads: Arc<dyn Blocking>,
        metrics: Metrics,
    ) -> Self {
        Self {
            guard: Guard::new(config, address, metrics),
            methods: Methods::new(router),
            converter: Converter::new(threads),
        }
    }

    /// Responds to a request.
    pub(crate) async fn respond(
        self: Arc<Self>,
        connection: Connection,
        request: Request<Body>,
    ) -> Response<Body> {
        let (mut head, body) = request.into_parts();
        if head.version == Version::HTTP_2 && media::is_grpc(&head.headers) {
            let text =
                "this port serves JSON and the Connect protocol: for gRPC, use the port 7400 by default";
            return Status::unimplemented(text).into_http();
        }
        let mut body = RequestBody::new(body);
        let (result, cors) = match self.guard.admit(&head) {
            Ok(cors) if guard::is_preflight(&head) => (Ok(guard::preflight(&head.headers)), cors),
            Ok(cors) => (self.route(&connection, &mut head, &mut body).await, cors),
            Err(error) => (Err(error.into()), guard::Cors::NoOrigin),
        };
        body.discard();
        let mut response = result.unwrap_or_else(Failure::into_response);
        cors.add_headers(response.headers_mut());
        response
    }

    /// Serves a request. Reports the failure of a stream inside the stream, if its client expects that.
    async fn route(
        self: &Arc<Self>,
        connection: &Connection,
        head: &mut Parts,
        body: &mut RequestBody,
    ) -> Result<Response<Body>, Failure> {
        let Parts { method, uri, headers, .. } = head;
        let route = Route::of(method, uri.path())?;
        let framing = if matches!(route, Route::Method(_)) { Framing::of(method, headers) } else { None };
        if framing == Some(Framing::Events) && framing::is_after_last_event(headers) {
            return Ok(framing::stop_reconnecting());
        }
        if framing.is_some() {
            metadata::copy_token(headers);
        }
        let result = match metadata::translate(route, method, uri.query(), headers) {
            Ok(query) => self.serve(connection, route, method, query, headers, body).await,
            Err(error) => Err(error.into()),
        };
        match (result, framing) {
            (Err(failure), Some(framing)) if framing.carries(&failure, headers) => {
                Ok(framing.refusal(&failure))
            }
            (result, _) => result,
        }
    }

    async fn serve(
        self: &Arc<Self>,
        connection: &Connection,
        route: Route<'_>,
        verb: &Method,
        query: Query,
        headers: &HeaderMap,
        body: &mut RequestBody,
    ) -> Result<Response<Body>, Failure> {
        let deadline = headers::deadline_after(headers::timeout(headers)?);
        // Before the body is read, so that strangers can't fill the pool.
        let caller = connection.gateway.caller_for(headers).await?;
        connection.admission.admit().inspect_err(|error| caller.access.metrics.refused(error.reason))?;
        let caller = caller.with_origin(headers)?;
        let account = connection.gateway.account();
        let _running = account.reserve(Purpose::Running, REQUEST_OVERHEAD_BYTES).ok_or_else(pool_is_full)?;
        let exchange =
            Exchange { web: self, caller, account, headers, dialect: media::dialect(headers), deadline };
        // The rarer routes are boxed, so that the future of a call stays small.
        let (Route::Method(name) | Route::Send(name) | Route::Attach(name)) = route else {
            return match route {
                Route::Promise { id, is_rejection } => {
                    Box::pin(promises::complete(&exchange, id, is_rejection, body)).await
                }
                Route::Find { agent_type } => Box::pin(find::respond(&exchange, agent_type, body)).await,
                _ => Box::pin(openapi::respond(&exchange)).await,
            };
        };
        let method = self.methods.find(&exchange.caller, name, deadline).await?;
        route.check_fits(verb, &method)?;
        match route {
            Route::Attach(_) => Box::pin(calls::attach(&exchange, &method, body)).await,
            _ if method.is_streaming => Box::pin(streaming::open(&exchange, method, verb, query, body)).await,
            _ => calls::call(&exchange, &method, body).await,
        }
    }
}

impl Exchange<'_> {
    /// Returns a response that counts against the pool until the client has read it.
    fn response(&self, media_type: &'static str, content: Bytes) -> Result<Response<Body>, GridError> {
        let content = self.account.hold(content).ok_or_else(response_dropped)?;
        Ok(response(media_type, content))
    }
}

fn response(media_type: &'static str, content: Bytes) -> Response<Body> {
    let mut response = Response::new(Body::new(Full::new(content)));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
    response
}
