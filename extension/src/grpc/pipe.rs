//! `afdg.v1.Grid/Pipe`: many calls in flight on one stream.
//!
//! A task reads requests, runs their calls, and queues the results as they arrive. Each request holds a
//! permit from when it is read until the transport takes its result. While all permits are in use, the task
//! reads no requests, so HTTP/2 flow control stops the client. Calls in flight continue. A client that does
//! not read its results therefore blocks only itself.
//!
//! Each call that is refused as an overload delays the next read slightly, which limits the rate of
//! refusals per stream. Otherwise, a client that keeps sending in spite of refusals would take processing
//! time from others.

use crate::{
    caller::Caller,
    grpc::{gateway::Closing, grid::result_of},
    memory::{Account, Purpose, Reservation},
};
use afdg_proto::{
    pb::v1::{CallResponse, PipeRequest, PipeResponse, pipe_request},
    status::{of_grid_error, to_call_error},
};
use afdg_runtime::{OnEnd, Tasks, next_of};
use afdg_types::{CallError, GridError, Reason, limits::PIPE_IN_FLIGHT_CALLS_MAX};
use futures::{FutureExt, Stream, stream::FuturesUnordered};
use prost::Message;
use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    time::Instant,
};
use tonic::{Code, Status, Streaming};

const UNREAD_RETRY_AFTER_MS: u64 = 1_000;
/// Delay of the next read after a refused call. Limits a stream to 4,000 refusals per second.
const REFUSAL_PAUSE: Duration = Duration::from_micros(250);
/// Reads are paused only once the accumulated delays exceed this value.
const REFUSAL_PAUSES_MIN: Duration = Duration::from_millis(4);
/// Estimated memory of a call or a result in addition to its encoded size. For a stream that has stopped reading, the
/// sum also covers the requests in its flow-control window.
const CALL_OVERHEAD_BYTES: usize = 1024;

/// Results in the order in which the calls end.
pub(crate) struct PipeStream {
    results: mpsc::Receiver<Queued>,
}

struct Queued {
    result: Result<PipeResponse, Status>,
    /// The call was refused as an overload.
    refused: bool,
    /// The call's permit and the memory of its result. Released when the transport takes the result.
    _held: Option<(OwnedSemaphorePermit, Reservation)>,
}

/// Returns `true` for an overload of the grid, but not for an agent's refusal with the same code.
fn is_overload(status: &Status) -> bool {
    status.code() == Code::ResourceExhausted
        && matches!(to_call_error(status), CallError::Grid(error) if error.reason == Reason::Overloaded)
}

fn is_far(reads_from: Instant) -> bool {
    reads_from.saturating_duration_since(Instant::now()) > REFUSAL_PAUSES_MIN
}

impl Stream for PipeStream {
    type Item = Result<PipeResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.results.poll_recv(cx).map(|queued| queued.map(|queued| queued.result))
    }
}

pub(crate) fn start(
    tasks: &Tasks,
    caller: Caller,
    requests: Streaming<PipeRequest>,
    deadline: Option<Instant>,
    account: Arc<Account>,
    closing: Closing,
) -> PipeStream {
    // One more than there can be calls, for the status that ends the stream.
    let (sender, results) = mpsc::channel(PIPE_IN_FLIGHT_CALLS_MAX + 1);
    let pipe = Pipe { caller, deadline, results: sender, account, closing };
    tasks.spawn_until_done("pipe", OnEnd::Finish, pipe.run(requests));
    PipeStream { results }
}

struct Pipe {
    caller: Caller,
    deadline: Option<Instant>,
    results: mpsc::Sender<Queued>,
    account: Arc<Account>,
    closing: Closing,
}

impl Pipe {
    async fn run(self, mut requests: Streaming<PipeRequest>) {
        let permits = Arc::new(Semaphore::new(PIPE_IN_FLIGHT_CALLS_MAX));
        let mut permit = None;
        let mut calls = FuturesUnordered::new();
        // How the stream ends once all calls have ended.
        let mut end: Option<Result<(), Status>> = None;
        // No request is read before this time.
        let mut reads_from = Instant::now();
        loop {
            if let (Some(end), true) = (&end, calls.is_empty()) {
                if let Err(status) = end {
                    let _ = self.results.try_send(Queued {
                        result: Err(status.clone()),
                        refused: false,
                        _held: None,
                    });
                }
                return;
            }
            tokio::select! {
                // Results have priority, since they release permits. New requests come last.
                biased;
                Some(queued) = next_of(&mut calls) => {
                    let queued: Queued = queued;
                    let failed = queued.result.is_err();
                    if queued.refused {
                        reads_from = reads_from.max(Instant::now()) + REFUSAL_PAUSE;
                    }
                    // The queue has room for every call, so an error means that the client has disconnected.
                    if self.results.try_send(queued).is_err() || failed {
                        return;
                    }
                }
                () = self.results.closed() => return,
                () = self.closing.0.cancelled(), if end.is_none() => end = Some(Err(draining())),
                () = tokio::time::sleep_until(reads_from), if end.is_none() && is_far(reads_from) => {}
                taken = Arc::clone(&permits).acquire_owned(), if end.is_none() && permit.is_none() => {
                    permit = taken.ok();
                }
                request = requests.message(), if end.is_none() && permit.is_some() && !is_far(reads_from) => {
                    match (request, permit.take()) {
                        // The client can send a new token only with a new stream.
                        (Ok(Some(_)), _) if self.has_invalid_token(&mut end) => {}
                        (Ok(Some(request)), Some(permit)) => calls.push(self.call(request, permit).boxed()),
                        (Ok(_), _) => end = Some(Ok(())),
                        (Err(status), _) => end = Some(Err(crate::grpc::gateway::explain(status))),
                    }
                }
            }
        }
    }

    /// Returns `true` if the client's token is no longer valid, and sets how the stream ends.
    fn has_invalid_token(&self, end: &mut Option<Result<(), Status>>) -> bool {
        let checked = self.caller.access.check_token(&self.caller.who);
        checked.map_err(|error| *end = Some(Err(of_grid_error(&error)))).is_err()
    }

    fn call(
        &self,
        request: PipeRequest,
        permit: OwnedSemaphorePermit,
    ) -> impl Future<Output = Queued> + Send + 'static {
        // A pipe can outlast the rules with which it has begun.
        let caller = self.caller.for_client(self.caller.who.clone().judged_by(&self.caller.access.rules()));
        let (deadline, account) = (self.deadline, Arc::clone(&self.account));
        let running = account.reserve(Purpose::Running, request.encoded_len() + CALL_OVERHEAD_BYTES);
        async move {
            let result = match request.message {
                _ if running.is_none() => Err(of_grid_error(&account.full())),
                Some(pipe_request::Message::Call(call)) => caller.grid_call(call, deadline).await,
                Some(pipe_request::Message::Send(send)) => {
                    let sent = caller.grid_send(send, deadline).await;
                    sent.map(|id| CallResponse { message_id: id.to_string(), ..CallResponse::default() })
                }
                None => Err(of_grid_error(
                    &GridError::new(Reason::RequestMalformed, "the request holds no call and no send")
                        .with("field", "call"),
                )),
            };
            drop(running);
            let refused = result.as_ref().is_err_and(is_overload);
            let result = result_of(result.map_err(|status| caller.who.screen(status)));
            let Some(held) = account.reserve(Purpose::Unread, result.encoded_len() + CALL_OVERHEAD_BYTES)
            else {
                return Queued { result: Err(unread()), refused: false, _held: None };
            };
            let response = PipeResponse { id: request.id, result: Some(result) };
            Queued { result: Ok(response), refused, _held: Some((permit, held)) }
        }
    }
}

fn draining() -> Status {
    let what = "this server is stopping, your certificate is no longer valid, or your connection is too slow; all calls \
                that it took are answered, send further ones on a new stream";
    of_grid_error(&GridError::new(Reason::Draining, what))
}

/// The status that ends the stream. A result that does not fit into the buffer can't be
/// delivered later either.
fn unread() -> Status {
    let error = GridError::new(
        Reason::OutcomeUnknown,
        "the results that clients have not read yet fill this server; calls without a result may have \
         taken effect. Read results while sending, and repeat under the same idempotency keys",
    );
    of_grid_error(&error.retry_after_ms(UNREAD_RETRY_AFTER_MS))
}
