//! A stream of an agent's encoded messages, which is opened again when it breaks.

use super::{BytesCodec, Endpoints, Failure, Identified, Retries, retries::pause_after};
use afdg_types::{AgentRef, CallError, GridError, limits::FRAME_BYTES_MAX, streams::check_cursor};
use bytes::Bytes;
use futures::future::BoxFuture;
use http::uri::PathAndQuery;
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep_until};
use tonic::{
    Request, Response, Status, Streaming,
    client::Grpc,
    metadata::{AsciiMetadataValue, MetadataMap},
};

const KEY_HEADER: &str = "afdg-key";
const CURSOR_HEADER: &str = "afdg-cursor";
/// A stream that has been open for this long resets the backoff.
const STABLE_TIME_MIN: Duration = Duration::from_secs(10);

/// The stream of one agent's method. The caller keeps the cursor, because only the caller can decode the messages.
#[derive(Debug)]
pub struct RawStream {
    endpoints: Arc<Endpoints>,
    retries: Retries,
    agent: AgentRef,
    method: String,
    request: Bytes,
    state: State,
    /// Interruptions since the stream was last stable.
    interruptions: u32,
}

/// The next thing that has happened to a [`RawStream`].
#[derive(Debug)]
pub enum StreamEvent {
    Message(Bytes),
    /// The stream has broken with an error that may pass. The next call of [`RawStream::next`] opens it again.
    Interrupted(CallError),
    /// The handler has ended the stream.
    End,
}

#[derive(Debug)]
enum State {
    Closed { until: Instant },
    Open { messages: Box<Streaming<Bytes>>, extension: usize, since: Instant },
    Ended,
}

impl RawStream {
    /// Creates a stream without opening it. `retries` limits each opening, and not the time for which the stream is open.
    pub fn new(
        endpoints: Arc<Endpoints>,
        retries: Retries,
        agent: AgentRef,
        method: String,
        request: Bytes,
    ) -> Self {
        let state = State::Closed { until: Instant::now() };
        Self { endpoints, retries, agent, method, request, state, interruptions: 0 }
    }

    /// Waits for the next event. A stream that is not open, also after a failure, is opened at `cursor` first.
    ///
    /// A dropped future loses no message.
    pub async fn next(&mut self, cursor: Option<&str>) -> Result<StreamEvent, Failure> {
        loop {
            match &mut self.state {
                State::Closed { until } => {
                    sleep_until(*until).await;
                    let messages = Box::new(self.open(cursor)?.await?);
                    self.state =
                        State::Open { messages, extension: self.endpoints.current(), since: Instant::now() };
                }
                State::Open { messages, extension, since } => {
                    let (extension, since) = (*extension, *since);
                    let received = messages.message().await;
                    return match received {
                        Ok(Some(message)) => Ok(StreamEvent::Message(message)),
                        Ok(None) => {
                            self.state = State::Ended;
                            Ok(StreamEvent::End)
                        }
                        Err(status) => self.interrupt(Failure::of_status(&status), extension, since),
                    };
                }
                State::Ended => return Ok(StreamEvent::End),
            }
        }
    }

    /// Closes the stream, and discards the messages that have arrived.
    pub fn close(&mut self) {
        self.state = State::Closed { until: Instant::now() };
    }

    fn interrupt(
        &mut self,
        failure: Failure,
        extension: usize,
        since: Instant,
    ) -> Result<StreamEvent, Failure> {
        let is_stable = since.elapsed() >= STABLE_TIME_MIN;
        self.interruptions = if is_stable { 1 } else { self.interruptions.saturating_add(1) };
        let Some(pause) = pause_after(&failure.error, self.interruptions) else {
            self.close();
            return Err(failure);
        };
        self.endpoints.leave(extension);
        self.state = State::Closed { until: Instant::now() + pause.min(self.retries.timeout) };
        Ok(StreamEvent::Interrupted(failure.error))
    }

    /// Returns a future that opens the stream with retries. Fails if the method or the cursor is invalid.
    fn open(&self, cursor: Option<&str>) -> Result<Opening, GridError> {
        let path = PathAndQuery::try_from(format!("/{}/{}", self.agent.agent_type(), self.method));
        let path =
            path.map_err(|_| GridError::malformed("method", "the method's name has invalid characters"))?;
        let metadata = metadata(self.agent.key(), cursor)?;
        let send = move |channel: Identified, mut request: Request<Bytes>| {
            // This also removes the attempt's timeout, at which a server or a proxy would end the stream.
            *request.metadata_mut() = metadata.clone();
            open_once(channel, request, path.clone())
        };
        let (endpoints, retries, request) = (Arc::clone(&self.endpoints), self.retries, self.request.clone());
        Ok(Box::pin(async move { endpoints.request(retries, request, send, |_, _| {}).await }))
    }
}

type Opening = BoxFuture<'static, Result<Streaming<Bytes>, Failure>>;

async fn open_once(
    channel: Identified,
    request: Request<Bytes>,
    path: PathAndQuery,
) -> Result<Response<Streaming<Bytes>>, Status> {
    let mut grpc = Grpc::new(channel).max_decoding_message_size(FRAME_BYTES_MAX);
    grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
    grpc.server_streaming(request, path, BytesCodec).await
}

fn metadata(key: &str, cursor: Option<&str>) -> Result<MetadataMap, GridError> {
    cursor.map(check_cursor).transpose()?;
    let key = percent_encoded(key);
    let mut metadata = MetadataMap::new();
    for (name, text) in [(KEY_HEADER, Some(key.as_str())), (CURSOR_HEADER, cursor)] {
        if let Some(text) = text {
            let value =
                text.parse::<AsciiMetadataValue>().map_err(|error| GridError::malformed(name, error))?;
            metadata.insert(name, value);
        }
    }
    Ok(metadata)
}

fn percent_encoded(key: &str) -> String {
    let encode = |byte: u8| match byte.is_ascii_graphic() && byte != b'%' {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    key.bytes().map(encode).collect()
}
