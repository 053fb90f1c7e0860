//! The web console's port: static files, and the gateway's API as JSON. See docs/internals/adr/0028-console.md.
//!
//! | request | response |
//! | --- | --- |
//! | `GET /FILE` | a file of the folder `console` |
//! | `POST /api/SERVICE/METHOD` | the gateway's response |
//! | `POST /types/TYPE/OPERATION` | the type's messages: described, encoded or decoded |
//!
//! The console has no permissions of its own. The gateway sees the browser's certificate and token.

mod agent_messages;
mod api;
mod files;
mod guard;
mod json;

use crate::{
    grpc::gateway::Gateway,
    memory::{Account, Purpose, REQUEST_OVERHEAD_BYTES, holding, pool_is_full},
    request_rest,
};
use afdg_proto::status::{of_grid_error, to_call_error};
use afdg_runtime::{Blocking, blocking};
use afdg_types::{CallError, GridError, Reason, Retry};
use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, header, request::Parts};
use http_body_util::{BodyExt, Full};
use std::{sync::Arc, time::Duration};
use tokio::sync::Semaphore;
use tonic::{Code, Status, body::Body};

/// Maximum size of a request's body.
const REQUEST_BYTES_MAX: usize = 512 * 1024;
/// Time limit for receiving a request's body.
const RECEIVE_TIME_MAX: Duration = Duration::from_secs(10);
/// Maximum number of conversions from or to JSON at the same time. Leaves the other cores to clients.
const CONVERSIONS_MAX: usize = 1;
const JSON: &str = "application/json";

/// The state that the console's connections share.
pub(crate) struct Console {
    /// See [`crate::ConsoleConfig::hosts`].
    hosts: Vec<String>,
    conversions: Arc<Semaphore>,
    threads: Arc<dyn Blocking>,
}

impl Console {
    pub(crate) fn new(hosts: Vec<String>, threads: Arc<dyn Blocking>) -> Self {
        let conversions = Arc::new(Semaphore::new(CONVERSIONS_MAX));
        Self { hosts, conversions, threads }
    }

    /// Responds to a browser. `gateway` belongs to the request's connection.
    pub(crate) async fn respond(self: Arc<Self>, gateway: Gateway, request: Request<Body>) -> Response<Body> {
        let media_type = request.headers().get(header::CONTENT_TYPE);
        if media_type.is_some_and(|media_type| media_type.as_bytes().starts_with(b"application/grpc")) {
            let text = "this port serves the web console: use the port for clients, 7400 by default";
            return Status::unimplemented(text).into_http();
        }
        let (head, mut body) = request.into_parts();
        let mut response =
            self.route(gateway, head, &mut body).await.unwrap_or_else(|status| failure(&status));
        request_rest::discard(body);
        guard::add_policies(response.headers_mut());
        response
    }

    async fn route(&self, gateway: Gateway, head: Parts, body: &mut Body) -> Result<Response<Body>, Status> {
        guard::check_host(&head, &self.hosts)?;
        let not_found = || error(Reason::NotFound, "the console has nothing at this path");
        if matches!(head.method, Method::GET | Method::HEAD) {
            let (media_type, text) = files::find(head.uri.path()).ok_or_else(not_found)?;
            return Ok(response(media_type, Bytes::from_static(text.as_bytes())));
        }
        guard::check_sender(&head)?;
        // Before the body is read, so that strangers can't fill the pool.
        let who = gateway.check_console(&head.headers).await.map_err(|error| of_grid_error(&error))?;
        let account = &gateway.account().of(who.holder());
        let body = tokio::time::timeout(RECEIVE_TIME_MAX, receive(account, body)).await;
        let body =
            body.map_err(|_| error(Reason::DeadlineExceeded, "the request was not received in time"))??;
        let json = match head.uri.path().split('/').collect::<Vec<_>>()[..] {
            ["", "api", service, method] => {
                let method = api::find_method(service, method).ok_or_else(not_found)?;
                let (input, output) = (method.input(), method.output());
                let request = self.convert(account, move || json::encode(input, &body)).await?;
                let response = api::call(gateway, &method, &head.headers, request).await?;
                // The response keeps the reservation that the gateway has made for it.
                let converted = self.convert(account, move || json::decode(output, response));
                // The gateway has carried out the request, so the error must not invite a new one.
                converted.await.map_err(|status| error(Reason::OutcomeUnknown, status.message()))?
            }
            ["", "types", name, operation] => {
                let operation = agent_messages::find_operation(operation).ok_or_else(not_found)?;
                let info = gateway.agent_type(&head.headers, name).await?;
                self.convert(account, move || operation(&info, &body)).await?
            }
            _ => return Err(not_found()),
        };
        Ok(response(JSON, json))
    }

    /// Runs a conversion outside the threads that serve clients.
    async fn convert(
        &self,
        account: &Arc<Account>,
        work: impl FnOnce() -> Result<Vec<u8>, Status> + Send + 'static,
    ) -> Result<Bytes, Status> {
        let permit = Arc::clone(&self.conversions).acquire_owned().await.map_err(internal)?;
        let converted = blocking(&self.threads, move || {
            // The work continues if the request is cancelled, and so must the permit.
            let _permit = permit;
            work()
        });
        account.hold(converted.await.map_err(internal)??.into()).ok_or_else(full)
    }
}

async fn receive(account: &Arc<Account>, body: &mut Body) -> Result<Bytes, Status> {
    let mut reservation = account.reserve(Purpose::Receiving, REQUEST_OVERHEAD_BYTES).ok_or_else(full)?;
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let Ok(chunk) = frame?.into_data() else { continue };
        if bytes.len() + chunk.len() > REQUEST_BYTES_MAX {
            let text =
                format!("the console accepts at most {REQUEST_BYTES_MAX} bytes: use the program 'afdg'");
            return Err(error(Reason::MessageTooLarge, text));
        }
        if !reservation.grow(chunk.len()) {
            return Err(full());
        }
        bytes.extend_from_slice(&chunk);
    }
    reservation.start_running();
    Ok(holding(bytes.into(), reservation))
}

fn full() -> Status {
    of_grid_error(&pool_is_full())
}

fn error(reason: Reason, text: impl Into<String>) -> Status {
    of_grid_error(&GridError::new(reason, text.into()))
}

fn internal(cause: impl std::fmt::Display) -> Status {
    error(Reason::Internal, format!("the console has failed: {cause}"))
}

fn response(media_type: &'static str, content: Bytes) -> Response<Body> {
    let mut response = Response::new(Body::new(Full::new(content)));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
    response
}

fn failure(status: &Status) -> Response<Body> {
    // After a final error, repeating the request with the same idempotency key can't have another result.
    let (reason, is_final, metadata) = match to_call_error(status) {
        CallError::Agent(error) => (error.reason, true, error.metadata),
        CallError::Grid(error) => {
            (error.reason.as_str().to_owned(), error.retry() == Retry::Never, error.metadata)
        }
    };
    let json = serde_json::json!({
        "reason": reason, "message": status.message(), "metadata": metadata, "is_final": is_final,
    });
    let mut response = response(JSON, json.to_string().into());
    *response.status_mut() = match status.code() {
        Code::Unauthenticated | Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        _ if is_final => StatusCode::BAD_REQUEST,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    response
}
