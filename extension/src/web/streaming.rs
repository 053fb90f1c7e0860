//! Opens the stream of a server-streaming method, and passes its messages to one client.

use super::{
    Exchange, Web,
    body::{self, RequestBody},
    converter::{from_json, not_json, to_json},
    failure::Failure,
    framing::{COMPRESSED, Framing, PREFIX_BYTES},
    media::{self, Format},
    metadata,
    methods::AgentMethod,
    query::Query,
};
use crate::{
    access::Who,
    config::{HTTP_HEARTBEAT_EVERY, HTTP_INLINE_BYTES_MAX, HTTP_JSON_BYTES_MAX},
    grpc::headers,
    memory::Account,
    streams::{Pushed, StreamRequest, Subscription},
};
use afdg_plain_json::Dialect;
use afdg_types::{GridError, Reason};
use bytes::Bytes;
use futures::{StreamExt, stream};
use http::{HeaderName, Method, Response};
use http_body::Frame;
use http_body_util::StreamBody;
use std::{convert::Infallible, ops::ControlFlow, sync::Arc};
use tokio::time::{Instant, timeout_at};
use tonic::body::Body;

const ENCODING: HeaderName = HeaderName::from_static("connect-content-encoding");

/// The state of one client's stream. It is small, because an extension holds thousands.
struct Watcher {
    web: Arc<Web>,
    account: Arc<Account>,
    who: Who,
    method: Arc<AgentMethod>,
    framing: Framing,
    is_event_source: bool,
    dialect: Dialect,
    subscription: Subscription,
    /// `None` unless the client has set a timeout.
    deadline: Option<Instant>,
}

pub(super) async fn open(
    exchange: &Exchange<'_>,
    method: Arc<AgentMethod>,
    verb: &Method,
    query: Query,
    body: &mut RequestBody,
) -> Result<Response<Body>, Failure> {
    let Exchange { web, caller, account, headers, .. } = exchange;
    let framing = Framing::of(verb, headers).ok_or_else(media::not_a_stream)?;
    let deadline = headers::timeout(headers)?.map(|timeout| Instant::now() + timeout);
    let cursor = metadata::cursor(headers)?;
    let request = match framing {
        Framing::Events => {
            from_json(&method.request, exchange.dialect, &query.into_json(method.request.descriptor())?)?
        }
        Framing::Connect(format) => receive(exchange, &method, format, body).await?,
    };
    let agent = method.agent(&request, headers)?;
    let opening = caller.open_stream(StreamRequest { agent, method: method.name.clone(), request, cursor });
    let subscription = timeout_at(exchange.deadline, opening).await.map_err(|_| timed_out())??;
    let watcher = Watcher {
        web: Arc::clone(web),
        account: Arc::clone(account),
        who: caller.who.clone(),
        framing,
        is_event_source: super::framing::is_event_source(exchange.headers),
        // Watchers share the JSON of a message, if they can.
        dialect: if method.response.has_plain_parts() { exchange.dialect } else { Dialect::Protobuf },
        method,
        subscription,
        deadline,
    };
    Ok(framing.response(watcher.into_body()))
}

/// Returns the one message of a Connect request.
async fn receive(
    exchange: &Exchange<'_>,
    method: &AgentMethod,
    format: Format,
    body: &mut RequestBody,
) -> Result<Bytes, Failure> {
    let is_gzip = body::is_gzip(exchange.headers, ENCODING)?;
    let mut content = body.receive(exchange, HTTP_JSON_BYTES_MAX).await?;
    let flags = match content.bytes.split_first_chunk::<PREFIX_BYTES>() {
        Some((&[flags, a, b, c, d], message))
            if u32::from_be_bytes([a, b, c, d]) as usize == message.len()
                && (flags == 0 || flags == COMPRESSED && is_gzip) =>
        {
            flags
        }
        _ => {
            let text = "the body must be one envelope of the Connect protocol: a byte of flags, the length in four \
                        bytes, and the message";
            return Err(GridError::malformed("request", text).into());
        }
    };
    content.bytes.drain(..PREFIX_BYTES);
    if flags == COMPRESSED {
        content = content.decompress(exchange, HTTP_JSON_BYTES_MAX).await?;
    }
    let request =
        exchange.web.converter.request(&method.request, (format, exchange.dialect), content).await?;
    // The copy releases the reservation. The pool of streams counts the request from now on.
    Ok(Bytes::copy_from_slice(&request))
}

impl Watcher {
    /// The body takes the next message only when the client has room for it.
    fn into_body(self) -> Body {
        let start = stream::iter(self.framing.start());
        let chunks = stream::unfold(Some(self), |watcher| async move {
            let mut watcher = watcher?;
            let next = watcher.next_chunks().await;
            Some(match next {
                ControlFlow::Continue(chunks) => (chunks, Some(watcher)),
                ControlFlow::Break(failure) => {
                    let failure = failure.map(|failure| failure.screened_for(&watcher.who));
                    (vec![watcher.framing.end(failure.as_ref(), watcher.is_event_source)], None)
                }
            })
        });
        let frames =
            start.chain(chunks.flat_map(stream::iter)).map(|chunk| Ok::<_, Infallible>(Frame::data(chunk)));
        Body::new(StreamBody::new(frames))
    }

    /// Waits for the next message, for the time of a heartbeat, or for the end.
    async fn next_chunks(&mut self) -> ControlFlow<Option<Failure>, Vec<Bytes>> {
        let now = Instant::now();
        if self.deadline.is_some_and(|deadline| deadline <= now) {
            return ControlFlow::Break(Some(timed_out().into()));
        }
        let heartbeat = now + HTTP_HEARTBEAT_EVERY;
        let until = self.deadline.map_or(heartbeat, |deadline| deadline.min(heartbeat));
        let pushed = match timeout_at(until, self.subscription.next()).await {
            Err(_) => return ControlFlow::Continue(self.framing.heartbeat().into_iter().collect()),
            Ok(None) => return ControlFlow::Break(None),
            Ok(Some(Err(status))) => return ControlFlow::Break(Some(status.into())),
            Ok(Some(Ok(pushed))) => pushed,
        };
        let content = match self.framing.format() {
            Format::Proto => Ok(pushed.response.clone()),
            Format::Json => shared_json(&self.web, &self.account, &self.method, self.dialect, &pushed).await,
        };
        let held = content.and_then(|content| {
            let chunks = self.framing.message(&pushed.cursor, content).into_iter();
            chunks.map(|chunk| self.account.hold_shared(chunk).ok_or_else(|| self.account.full())).collect()
        });
        match held {
            Ok(chunks) => ControlFlow::Continue(chunks),
            Err(error) => ControlFlow::Break(Some(error.into())),
        }
    }
}

fn timed_out() -> GridError {
    GridError::new(
        Reason::DeadlineExceeded,
        "the deadline of the stream has passed; open it again with the last cursor",
    )
}

/// Returns a message as JSON. Only the first of its watchers converts it.
async fn shared_json(
    web: &Web,
    account: &Arc<Account>,
    method: &AgentMethod,
    dialect: Dialect,
    pushed: &Arc<Pushed>,
) -> Result<Bytes, GridError> {
    if pushed.json(dialect).get().is_none() && pushed.response.len() > HTTP_INLINE_BYTES_MAX {
        // The message can outlive its page while it queues for the conversion.
        let _queued = account.hold_shared(pushed.response.clone()).ok_or_else(|| account.full())?;
        Box::pin(convert_on_thread(web, method, dialect, Arc::clone(pushed))).await?;
    }
    let json = pushed
        .json(dialect)
        .get_or_init(|| to_json(&web.methods.current_response(method), dialect, pushed.response.clone()));
    json.clone().map_err(|problem| not_json(&problem))
}

async fn convert_on_thread(
    web: &Web,
    method: &AgentMethod,
    dialect: Dialect,
    pushed: Arc<Pushed>,
) -> Result<(), GridError> {
    let permit = web.converter.permit().await?;
    if pushed.json(dialect).get().is_some() {
        return Ok(());
    }
    let form = web.methods.current_response(method);
    let work = move || {
        pushed.json(dialect).get_or_init(|| to_json(&form, dialect, pushed.response.clone()));
    };
    web.converter.with_permit(permit, work).await
}
