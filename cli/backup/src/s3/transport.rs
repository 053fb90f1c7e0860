//! Sends one HTTP request for `object_store`, which signs and retries it.
//!
//! The library's own limit is 30 s for a whole request, which is too short for a part on a slow link. Here a download
//! may take any time while data arrives. The progress of an upload can't be observed, so its limit grows with its size.
//! On Linux, the socket also fails once the store has accepted no data for 30 s.

use super::failure::{Cause, Failure, Refusal};
use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use http::{Method, StatusCode};
use http_body::{Body, Frame};
use object_store::{
    ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
        HttpService, ReqwestConnector,
    },
};
use std::{
    error::Error,
    fmt, io,
    iter::successors,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::time::{Instant, Sleep, sleep, timeout};

/// Longest wait for a response, or for more of it.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// Slowest upload that succeeds: 0.5 Mbit/s, shared by the regions that are stored at the same time.
const UPLOAD_BYTES_PER_S_MIN: usize = 500_000 / 8 / crate::REGIONS_AT_ONCE;
/// Longest part of an error's body that is read.
const ERROR_BYTES_MAX: usize = 64 * 1024;

/// The settings of all connections of a bucket, also those that fetch credentials.
#[derive(Clone, Default)]
pub(super) struct Connector {
    /// The user's time limits replace those of this module.
    pub has_own_timeout: bool,
    /// Names the variables that decide where requests go.
    pub route: String,
    /// Advice for a certificate that is not trusted.
    pub trust: String,
    /// Credentials come from the machine's role, so unsigned requests ask for them.
    pub uses_role: bool,
    pub secrets: Vec<String>,
}

impl Connector {
    pub fn around(&self, client: HttpClient) -> HttpClient {
        HttpClient::new(Transport { client, settings: Arc::new(self.clone()) })
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connector").finish_non_exhaustive()
    }
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(self.around(ReqwestConnector::default().connect(options)?))
    }
}

#[derive(Debug)]
struct Transport {
    client: HttpClient,
    settings: Arc<Connector>,
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let uri = request.uri();
        let address = uri.authority().map_or("", |authority| authority.as_str());
        let name =
            format!("{} {}://{address}{}", request.method(), uri.scheme_str().unwrap_or("http"), uri.path());
        let is_for_role = self.settings.uses_role && !request.headers().contains_key("authorization");
        let may_be_missing = request.method() != Method::PUT && uri.query().is_none();
        let fail = |kind, cause| {
            let advice = self.advice(&cause, is_for_role);
            Err(HttpError::new(kind, Failure { request: name.clone(), cause, advice }))
        };
        let (head, body) = match self.send(request).await {
            Ok(response) if response.status().is_success() => return Ok(response),
            Ok(response) => response.into_parts(),
            Err(error) => return fail(error.kind(), Cause::NoResponse(root_cause(&error))),
        };
        let refusal =
            Refusal::new(head.status, &head.headers, &beginning(body).await, &self.settings.secrets);
        // The library acts on two statuses: a missing object, and a metadata service without sessions.
        let is_expected = match head.status {
            StatusCode::NOT_FOUND => may_be_missing && !is_for_role && refusal.code != "NoSuchBucket",
            StatusCode::FORBIDDEN => is_for_role && refusal.code.is_empty(),
            _ => false,
        };
        if is_expected {
            return Ok(HttpResponse::from_parts(head, refusal.code.into()));
        }
        // The library retries the first kind. Unlike the library, this does not repeat what is not implemented.
        let is_temporary = matches!(head.status.as_u16(), 408 | 429 | 500 | 502..)
            || matches!(refusal.code.as_str(), "RequestTimeout" | "ConditionalRequestConflict");
        fail(
            if is_temporary { HttpErrorKind::Request } else { HttpErrorKind::Unknown },
            Cause::Refused(refusal),
        )
    }
}

impl Transport {
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if self.settings.has_own_timeout {
            return self.client.execute(request).await;
        }
        let upload_s = request.body().content_length() / UPLOAD_BYTES_PER_S_MIN;
        let limit = SILENCE_MAX + Duration::from_secs(upload_s as u64);
        let response = timeout(limit, self.client.execute(request)).await.map_err(|_| timed_out(limit))??;
        Ok(response
            .map(|body| HttpResponseBody::new(Download { body, silence: Box::pin(sleep(SILENCE_MAX)) })))
    }

    fn advice(&self, cause: &Cause, is_for_role: bool) -> String {
        match cause {
            _ if is_for_role => "the machine's role gave no credentials, and AWS_PROFILE is not read: \
                set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
                .to_owned(),
            Cause::Refused(refusal) => refusal.advice(&self.settings.route),
            Cause::NoResponse(why) if why.contains("UnknownIssuer") => self.settings.trust.clone(),
            Cause::NoResponse(_) => format!("check {}", self.settings.route),
        }
    }
}

/// A response's body that fails if no data arrives for [`SILENCE_MAX`].
struct Download {
    body: HttpResponseBody,
    silence: Pin<Box<Sleep>>,
}

impl Body for Download {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) {
            self.silence.as_mut().reset(Instant::now() + SILENCE_MAX);
            return Poll::Ready(frame);
        }
        ready!(self.silence.as_mut().poll(context));
        Poll::Ready(Some(Err(timed_out(SILENCE_MAX))))
    }
}

fn timed_out(limit: Duration) -> HttpError {
    let why = format!("the store did not respond for {} s", limit.as_secs());
    HttpError::new(HttpErrorKind::Timeout, io::Error::new(io::ErrorKind::TimedOut, why))
}

fn root_cause(error: &HttpError) -> String {
    let causes = successors(error.source(), |&cause| cause.source());
    causes.last().map_or_else(|| error.to_string(), ToString::to_string)
}

/// Returns as much of an error's body as arrives, up to a limit.
async fn beginning(body: HttpResponseBody) -> String {
    let (mut chunks, mut bytes) = (body.bytes_stream(), Vec::new());
    while bytes.len() < ERROR_BYTES_MAX
        && let Some(Ok(chunk)) = chunks.next().await
    {
        bytes.extend_from_slice(&chunk);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}
