//! Concurrent calls on one `Grid/Pipe` stream.
//!
//! If the stream breaks, the calls in flight fail with an unknown outcome, and the next call opens a new
//! stream. Calls are not retried here, because only the caller knows whether they have idempotency keys.

use super::{Client, status_of};
use afdg_proto::{
    pb::v1::{CallRequest, CallResponse, PipeRequest, PipeResponse, call_result, pipe_request},
    status::to_call_error,
};
use afdg_types::{CallError, GridError, Reason, Retry, limits::PIPE_IN_FLIGHT_CALLS_MAX};
use parking_lot::Mutex;
use std::{collections::HashMap, sync::Arc};
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

type Outcome = Result<CallResponse, CallError>;

/// A client of `Grid/Pipe`. Cheap to clone: all clones share one stream.
#[derive(Clone)]
pub struct Pipe {
    client: Client,
    stream: Arc<tokio::sync::Mutex<Option<Stream>>>,
}

/// An open stream: the channel for requests, and the calls that wait for responses.
#[derive(Clone)]
struct Stream {
    requests: mpsc::Sender<PipeRequest>,
    pending: Arc<Mutex<PendingCalls>>,
}

/// The calls of one stream that have no response yet.
#[derive(Default)]
struct PendingCalls {
    /// The channel to each caller, by the id of the call on the stream.
    callers: HashMap<u64, oneshot::Sender<Outcome>>,
    last_id: u64,
    /// Why the stream has ended. Once set, no more calls are added.
    broken: Option<Status>,
}

impl Pipe {
    pub fn new(client: &Client) -> Self {
        Self { client: client.clone(), stream: Arc::default() }
    }

    /// Makes a call and waits for its response.
    pub async fn call(&self, call: CallRequest) -> Outcome {
        let stream = self.open().await?;
        let (caller, outcome) = oneshot::channel();
        let id = {
            let mut pending = stream.pending.lock();
            if let Some(status) = &pending.broken {
                return Err(not_sent(status));
            }
            pending.last_id += 1;
            let id = pending.last_id;
            pending.callers.insert(id, caller);
            id
        };
        let message = Some(pipe_request::Message::Call(call));
        if stream.requests.send(PipeRequest { id, message }).await.is_err() {
            stream.pending.lock().callers.remove(&id);
            return Err(not_sent(&Status::unavailable("the pipe ended")));
        }
        match outcome.await {
            Ok(outcome) => outcome,
            Err(_) => Err(outcome_unknown(&Status::unavailable("the pipe ended"))),
        }
    }

    /// Returns the open stream. Opens a new one if there is none or if it is broken.
    async fn open(&self) -> Result<Stream, CallError> {
        let mut current = self.stream.lock().await;
        if let Some(stream) = &*current
            && stream.pending.lock().broken.is_none()
        {
            return Ok(stream.clone());
        }
        let (requests, queue) = mpsc::channel(PIPE_IN_FLIGHT_CALLS_MAX);
        let pending = Arc::<Mutex<PendingCalls>>::default();
        // No call has been sent yet, so an error here means that nothing took effect.
        let responses = self.client.grid().pipe(ReceiverStream::new(queue)).await.map_err(|status| {
            // The grid itself has refused the stream, for example because of the token.
            if !status.details().is_empty()
                && let CallError::Grid(error) = to_call_error(&status)
                && error.retry() != Retry::Unknown
            {
                return error.into();
            }
            let message = format!("can't open a pipe to {}: {}", self.client.endpoint(), status.message());
            CallError::Grid(GridError::new(Reason::Unreachable, message))
        })?;
        tokio::spawn(read(responses.into_inner(), pending.clone()));
        let stream = Stream { requests, pending };
        *current = Some(stream.clone());
        Ok(stream)
    }
}

/// Passes each response to the call that waits for it, until the stream ends. All calls that still wait then
/// fail with an unknown outcome.
async fn read(mut responses: Streaming<PipeResponse>, pending: Arc<Mutex<PendingCalls>>) {
    let cause = loop {
        match responses.message().await {
            Ok(Some(response)) => {
                let caller = pending.lock().callers.remove(&response.id);
                if let Some(caller) = caller {
                    // Fails if the caller has stopped waiting.
                    let _ = caller.send(outcome_of(response));
                }
            }
            Ok(None) => break Status::unavailable("the server ended the pipe"),
            Err(status) => break status,
        }
    };
    let mut pending = pending.lock();
    for (_, caller) in pending.callers.drain() {
        let _ = caller.send(Err(outcome_unknown(&cause)));
    }
    pending.broken = Some(cause);
}

/// Returns the response or the error in a message of a pipe.
pub fn outcome_of(response: PipeResponse) -> Outcome {
    match response.result.and_then(|result| result.result) {
        Some(call_result::Result::Response(response)) => Ok(response),
        Some(call_result::Result::Error(error)) => Err(to_call_error(&status_of(&error))),
        None => {
            let empty = GridError::new(Reason::Internal, "the grid returned neither a response nor an error");
            Err(empty.into())
        }
    }
}

/// Returns the error of a call whose stream ended with `cause` before the response arrived.
fn outcome_unknown(cause: &Status) -> CallError {
    let message = format!("the pipe broke while the call was in flight: {}", cause.message());
    GridError::new(Reason::OutcomeUnknown, message).into()
}

/// Returns the error of a call whose stream ended with `cause` before the call was sent.
fn not_sent(cause: &Status) -> CallError {
    let message = format!("the pipe broke before the call was sent: {}", cause.message());
    GridError::new(Reason::Unreachable, message).into()
}
