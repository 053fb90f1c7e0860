//! The HTTP port: the methods of agents for browsers, webhooks and `curl`, in the
//! [Connect protocol](https://connectrpc.com/docs/protocol).
//!
//! | request | response |
//! | --- | --- |
//! | `POST /TYPE/METHOD` | the response of a call, or a Connect stream |
//! | `GET /TYPE/METHOD` | the response of a read-only call, or a stream as server-sent events |
//! | `POST /send/TYPE/METHOD` | the id of the sent message |
//! | `POST /attach/TYPE/METHOD` | the response to an earlier message |
//! | `POST /find/TYPE` | a page of the keys whose agents meet conditions |
//! | `POST /promises/ID`, `POST /promises/ID/reject` | `{}`, once the promise has its result |
//! | `/http/TYPE/METHOD/KEY` | whatever the handler of an HTTP method returns |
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
mod get;
mod guard;
mod media;
mod metadata;
mod methods;
mod openapi;
mod origin;
mod promises;
mod query;
mod raw;
mod route;
mod streaming;

pub(crate) use admission::Admission;
pub use origin::HttpOrigin;

use crate::{
    caller::Caller,
    config::HttpConfig,
    grpc::{gateway::Gateway, headers},
    memory::{Account, Purpose, REQUEST_OVERHEAD_BYTES, Reservation, response_dropped},
    metrics::Metrics,
};
use afdg_plain_json::Dialect;
use afdg_router::Router;
use afdg_runtime::{Blocking, LogLimiter};
use afdg_types::GridError;
use body::RequestBody;
use bytes::Bytes;
use converter::Converter;
use failure::Failure;
use framing::Framing;
use guard::Guard;
use http::{HeaderMap, HeaderValue, Method, Request, Response, Uri, Version, header, request::Parts};
use http_body_util::Full;
use methods::Methods;
use query::Query;
use route::{RawName, Route};
use std::{net::SocketAddr, sync::Arc};
use tokio::time::Instant;
use tonic::{Status, body::Body};

const JSON: &str = "application/json";

/// The state that the port's connections share.
pub(crate) struct Web {
    guard: Guard,
    methods: Methods,
    converter: Converter,
    /// See [`HttpConfig::is_development`].
    is_development: bool,
    invalid_responses: LogLimiter,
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
    account: Arc<Account>,
    _running: Reservation,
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
            is_development: config.is_development,
            invalid_responses: LogLimiter::default(),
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
        let mut response = result.unwrap_or_else(|failure| failure.into_response(&head.headers));
        if head.method == Method::HEAD {
            response = without_body(response);
        }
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
        if let Route::Raw(name) = route {
            return Box::pin(self.serve_raw(connection, name, method, uri, headers, body)).await;
        }
        let framing = if matches!(route, Route::Method(_)) { Framing::of(method, headers) } else { None };
        if framing == Some(Framing::Events) && framing::is_after_last_event(headers) {
            return Ok(framing::stop_reconnecting());
        }
        if framing.is_some() {
            metadata::copy_token(headers);
        }
        let served = async {
            let query = metadata::translate(route, method, uri.query(), headers)?;
            let exchange = self.begin(connection, headers).await?;
            let result = exchange.serve(route, method, query, body).await;
            result.map_err(|failure| failure.screened_for(&exchange.caller.who))
        };
        match (served.await, framing) {
            (Err(failure), Some(framing)) if framing.carries(&failure, headers) => {
                Ok(framing.refusal(&failure))
            }
            (result, _) => result,
        }
    }

    async fn serve_raw(
        self: &Arc<Self>,
        connection: &Connection,
        name: RawName<'_>,
        verb: &Method,
        uri: &Uri,
        headers: &mut HeaderMap,
        body: &mut RequestBody,
    ) -> Result<Response<Body>, Failure> {
        let method = self.methods.current(name.of);
        let mut received =
            raw::take_headers(method.as_ref().and_then(|known| known.route.as_ref()), verb, uri, headers);
        metadata::put_token(received.token.take(), headers)?;
        let exchange = self.begin(connection, headers).await?;
        let result = raw::respond(&exchange, name, method, received, body).await;
        result.map_err(|failure| failure.screened_for(&exchange.caller.who))
    }

    /// Identifies and admits the client. This precedes reading the body, so that strangers can't fill the pool.
    async fn begin<'a>(
        self: &'a Arc<Self>,
        connection: &Connection,
        headers: &'a HeaderMap,
    ) -> Result<Exchange<'a>, Failure> {
        let deadline = headers::deadline_after(headers::timeout(headers)?);
        let caller = connection.gateway.caller_for(headers).await?;
        connection.admission.admit().inspect_err(|error| caller.access.metrics.refused(error.reason))?;
        let caller = caller.with_origin(headers)?;
        let account = connection.gateway.account().of(caller.who.holder());
        let _running =
            account.reserve(Purpose::Running, REQUEST_OVERHEAD_BYTES).ok_or_else(|| account.full())?;
        Ok(Exchange {
            web: self,
            caller,
            account,
            _running,
            headers,
            dialect: media::dialect(headers),
            deadline,
        })
    }
}

impl Exchange<'_> {
    async fn serve(
        &self,
        route: Route<'_>,
        verb: &Method,
        query: Query,
        body: &mut RequestBody,
    ) -> Result<Response<Body>, Failure> {
        // The rarer routes are boxed, so that the future of a call stays small.
        let (Route::Method(name) | Route::Send(name) | Route::Attach(name)) = route else {
            return match route {
                Route::Promise { id, is_rejection } => {
                    Box::pin(promises::complete(self, id, is_rejection, body)).await
                }
                Route::Find { agent_type } => Box::pin(find::respond(self, agent_type, body)).await,
                _ => Box::pin(openapi::respond(self)).await,
            };
        };
        let method = self.web.methods.find(&self.caller, name, self.deadline).await?;
        route.check_fits(verb, &method)?;
        match route {
            Route::Attach(_) => Box::pin(calls::attach(self, &method, body)).await,
            _ if method.is_streaming => Box::pin(streaming::open(self, method, verb, query, body)).await,
            _ if verb != Method::POST => Box::pin(get::call(self, &method, query)).await,
            _ => calls::call(self, &method, body).await,
        }
    }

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

/// Returns the response to a HEAD. Dropping the body closes a stream.
fn without_body(response: Response<Body>) -> Response<Body> {
    let (mut head, body) = response.into_parts();
    if let Some(length) = http_body::Body::size_hint(&body).exact().filter(|length| *length > 0) {
        head.headers.insert(header::CONTENT_LENGTH, length.into());
    }
    Response::from_parts(head, Body::empty())
}
