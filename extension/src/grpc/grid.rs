//! `afdg.v1.Grid`: the generic service, for clients without generated stubs.

use crate::{
    admin::region_questions::bounded,
    caller::{Caller, deadline_of},
    config::{CALL_MANY_PARALLEL_DEFAULT, CALL_MANY_PARALLEL_MAX},
    grpc::{
        complete::complete,
        find::check_conditions,
        gateway::{Closing, account_of},
        headers,
        pipe::{self, PipeStream},
    },
    scatter::{ScatterStream, Scatters},
};
use afdg_proto::{
    pb::v1::{
        AttachRequest, AttachResponse, CallManyRequest, CallManyResponse, CallRequest, CallResponse,
        CallResult, CompleteRequest, CompleteResponse, FindRequest, FindResponse, PipeRequest,
        ScatterRequest, ScatterWhereRequest, SendRequest, SendResponse, call_result, grid_server,
    },
    status::{in_short, of_call_error, of_grid_error},
};
use afdg_runtime::Tasks;
use afdg_types::{
    GridError, Reason,
    limits::{CALL_MANY_CALLS_MAX, GRPC_MESSAGE_BYTES_MAX},
};
use futures::StreamExt;
use prost::Message;
use tokio::time::Instant;
use tonic::{Code, Request, Response, Status, Streaming, metadata::MetadataMap};
use tonic_types::pb::Status as StatusMessage;

pub(crate) struct Grid {
    caller: Caller,
    tasks: Tasks,
    scatters: Scatters,
}

impl Grid {
    pub(crate) fn new(caller: Caller, tasks: Tasks) -> Self {
        Self { caller, tasks, scatters: Scatters::new() }
    }

    fn caller_of<T>(&self, request: &Request<T>) -> Result<Caller, Status> {
        let caller = self.caller.of(request.extensions());
        caller.with_origin(request.metadata().as_ref()).map_err(|error| of_grid_error(&error))
    }

    /// Refuses a scatter of a server-streaming method. The scatter itself reports all other errors.
    fn check_scattered(caller: &Caller, request: &ScatterRequest) -> Result<(), Status> {
        let routes = caller.router.routes();
        let info = routes.types.get(&request.r#type);
        let info = info.filter(|info| caller.access.may_know(&caller.who, &info.name));
        let checked = info.map_or(Ok(()), |info| caller.check_unary(info, &request.method));
        checked.map_err(|error| of_grid_error(&error))
    }

    /// Makes one call of a `CallMany`. If the deadline for all calls has passed, the call is not sent.
    async fn call_before(
        caller: &Caller,
        call: CallRequest,
        deadline: Option<Instant>,
    ) -> Result<CallResponse, Status> {
        if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            let text = format!(
                "the time for all calls passed before the one of {} began; it has had no effect",
                call.agent.escape_debug()
            );
            return Err(of_grid_error(&GridError::new(Reason::DeadlineExceeded, text)));
        }
        caller.access.check_token(&caller.who).map_err(|error| of_grid_error(&error))?;
        caller.grid_call(call, deadline).await
    }
}

#[tonic::async_trait]
impl grid_server::Grid for Grid {
    async fn call(&self, request: Request<CallRequest>) -> Result<Response<CallResponse>, Status> {
        let deadline = transport_deadline(request.metadata())?;
        let caller = self.caller_of(&request)?;
        let response = caller.grid_call(request.into_inner(), deadline).await?;
        Ok(Response::new(response))
    }

    async fn call_many(
        &self,
        request: Request<CallManyRequest>,
    ) -> Result<Response<CallManyResponse>, Status> {
        let transport = transport_deadline(request.metadata())?;
        let caller = self.caller_of(&request)?;
        let CallManyRequest { calls, parallel_max, timeout_ms } = request.into_inner();
        if calls.len() > CALL_MANY_CALLS_MAX {
            let message =
                format!("{} calls are more than {CALL_MANY_CALLS_MAX}; use Pipe for them", calls.len());
            return Err(of_grid_error(
                &GridError::new(Reason::InvalidRequest, message).with("field", "calls"),
            ));
        }
        let parallel =
            bounded("parallel_max", parallel_max, CALL_MANY_PARALLEL_DEFAULT, CALL_MANY_PARALLEL_MAX);
        let parallel = parallel.map_err(|error| of_grid_error(&error))? as usize;
        let deadline = match timeout_ms {
            0 => transport,
            ms => Some(deadline_of(ms, transport)),
        };
        let mut answer = Answer::to(calls.len());
        let results = futures::stream::iter(calls)
            .map(|call| Self::call_before(&caller, call, deadline))
            .buffered(parallel)
            .map(|result| answer.fit(result.map_err(|status| caller.who.screen(status))))
            .collect()
            .await;
        Ok(Response::new(CallManyResponse { results }))
    }

    async fn send(&self, request: Request<SendRequest>) -> Result<Response<SendResponse>, Status> {
        let deadline = transport_deadline(request.metadata())?;
        let caller = self.caller_of(&request)?;
        let id = caller.grid_send(request.into_inner(), deadline).await?;
        Ok(Response::new(SendResponse { message_id: id.to_string() }))
    }

    async fn attach(&self, request: Request<AttachRequest>) -> Result<Response<AttachResponse>, Status> {
        let deadline = transport_deadline(request.metadata())?;
        let caller = self.caller_of(&request)?;
        caller.grid_attach(request.into_inner(), deadline).await.map(Response::new)
    }

    async fn complete(
        &self,
        request: Request<CompleteRequest>,
    ) -> Result<Response<CompleteResponse>, Status> {
        let deadline = deadline_of(0, transport_deadline(request.metadata())?);
        let caller = self.caller.of(request.extensions());
        complete(&caller, request.into_inner(), deadline).await.map_err(|error| of_call_error(&error, ""))?;
        Ok(Response::new(CompleteResponse {}))
    }

    type ScatterStream = ScatterStream;

    async fn scatter(
        &self,
        request: Request<ScatterRequest>,
    ) -> Result<Response<Self::ScatterStream>, Status> {
        let deadline = transport_deadline(request.metadata())?;
        let caller = self.caller_of(&request)?;
        let (account, request) = (account_of(&request)?, request.into_inner());
        Self::check_scattered(&caller, &request)?;
        let started = self.scatters.start(&caller, &self.tasks, account, request, Vec::new(), deadline).await;
        started.map(Response::new).map_err(|error| of_call_error(&error, ""))
    }

    type ScatterWhereStream = ScatterStream;

    async fn scatter_where(
        &self,
        request: Request<ScatterWhereRequest>,
    ) -> Result<Response<Self::ScatterWhereStream>, Status> {
        let deadline = transport_deadline(request.metadata())?;
        let caller = self.caller_of(&request)?;
        let account = account_of(&request)?;
        let ScatterWhereRequest { scatter, conditions } = request.into_inner();
        check_conditions(&conditions).map_err(|error| of_grid_error(&error))?;
        let request = scatter.unwrap_or_default();
        Self::check_scattered(&caller, &request)?;
        let started = self.scatters.start(&caller, &self.tasks, account, request, conditions, deadline).await;
        started.map(Response::new).map_err(|error| of_call_error(&error, ""))
    }

    async fn find(&self, request: Request<FindRequest>) -> Result<Response<FindResponse>, Status> {
        let deadline = deadline_of(0, transport_deadline(request.metadata())?);
        let caller = self.caller_of(&request)?;
        let found = caller.finds.page(&caller, request.into_inner(), deadline).await;
        found.map(Response::new).map_err(|error| of_call_error(&error, ""))
    }

    type PipeStream = PipeStream;

    async fn pipe(&self, request: Request<Streaming<PipeRequest>>) -> Result<Response<PipeStream>, Status> {
        let deadline = transport_deadline(request.metadata())?;
        let caller = self.caller_of(&request)?.with_separate_traces();
        let closing = request.extensions().get::<Closing>().cloned().unwrap_or_default();
        let account = account_of(&request)?;
        let results = pipe::start(&self.tasks, caller, request.into_inner(), deadline, account, closing);
        Ok(Response::new(results))
    }
}

/// Returns the deadline of the surrounding gRPC request, or `None` if it has no deadline.
pub(crate) fn transport_deadline(metadata: &MetadataMap) -> Result<Option<Instant>, Status> {
    headers::refuse_messaging(metadata.as_ref()).map_err(|error| of_grid_error(&error))?;
    let timeout = headers::timeout(metadata.as_ref()).map_err(|error| of_grid_error(&error))?;
    Ok(timeout.map(|timeout| headers::deadline_after(Some(timeout))))
}

pub(crate) fn result_of(result: Result<CallResponse, Status>) -> CallResult {
    let result = match result {
        Ok(response) => call_result::Result::Response(response),
        Err(status) => call_result::Result::Error(message_of(&status)),
    };
    CallResult { result: Some(result) }
}

/// Converts a status to a message. The status contains the same message in its details, in encoded form.
pub(crate) fn message_of(status: &Status) -> StatusMessage {
    prost::Message::decode(status.details()).ok().filter(|_| !status.details().is_empty()).unwrap_or_else(
        || StatusMessage {
            code: status.code() as i32,
            message: status.message().to_owned(),
            details: Vec::new(),
        },
    )
}

/// Bytes reserved for each result of a `CallMany`, enough for a shortened error.
const RESULT_BYTES_MIN: usize = 1024;
/// Maximum length of a shortened error's text.
const SHORT_TEXT_BYTES: usize = 128;

/// Keeps the response to a `CallMany` within the size of one gRPC message, regardless of what
/// the agents return.
struct Answer {
    /// Bytes left for results that need more than `RESULT_BYTES_MIN`.
    room: usize,
}

impl Answer {
    fn to(calls: usize) -> Self {
        Self { room: GRPC_MESSAGE_BYTES_MAX - calls.min(CALL_MANY_CALLS_MAX) * RESULT_BYTES_MIN }
    }

    /// Returns the result if it fits, or else a short error in its place. A call whose response is replaced
    /// has taken effect nevertheless.
    fn fit(&mut self, result: Result<CallResponse, Status>) -> CallResult {
        let message_id = result.as_ref().ok().map(|response| response.message_id.clone());
        let result = result_of(result);
        // Includes the tag and the length that precede the result in the response.
        let more = (result.encoded_len() + 6).saturating_sub(RESULT_BYTES_MIN);
        if let Some(room) = self.room.checked_sub(more) {
            self.room = room;
            return result;
        }
        match (message_id, &result.result) {
            (Some(id), _) => result_of(Err(of_grid_error(&left_out(&id)))),
            (None, Some(call_result::Result::Error(error))) => {
                result_of(Err(in_short(&status_of(error), SHORT_TEXT_BYTES)))
            }
            (None, _) => result,
        }
    }
}

fn left_out(message_id: &str) -> GridError {
    let text = "the call was made, but its result does not fit into this answer beside the others: fetch it by its \
                message_id with Attach, or if the method only reads, call it again";
    GridError::new(Reason::MessageTooLarge, text).with("message_id", message_id)
}

fn status_of(message: &StatusMessage) -> Status {
    let details = message.encode_to_vec().into();
    Status::with_details(Code::from_i32(message.code), message.message.clone(), details)
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_proto::status::to_call_error;
    use afdg_types::{AgentError, CallError};

    #[test]
    fn a_result_carries_the_status_with_its_details() {
        let error = GridError::new(Reason::Overloaded, "full").retry_after_ms(5);
        let Some(call_result::Result::Error(message)) = result_of(Err(of_grid_error(&error))).result else {
            panic!()
        };
        let details = prost::Message::encode_to_vec(&message);
        let code = tonic::Code::from_i32(message.code);
        let status = Status::with_details(code, message.message, details.into());
        assert_eq!(to_call_error(&status), CallError::Grid(error));
        let Some(call_result::Result::Error(message)) = result_of(Err(Status::internal("x"))).result else {
            panic!()
        };
        assert_eq!((message.code, message.message.as_str()), (13, "x"));
    }

    #[test]
    fn an_answer_fits_one_message_and_loses_neither_an_id_nor_a_reason() {
        let large = |length: usize| {
            Ok(CallResponse { response: vec![0; length].into(), message_id: "1f".repeat(16) })
        };
        let refused = || {
            let refusal =
                AgentError::refused("BALANCE_SHORT", "ж".repeat(1_024)).with("fact", "x".repeat(900));
            Err(of_call_error(&refusal.into(), "bank.v1.Account"))
        };
        for (calls, kept) in [(4, 2), (CALL_MANY_CALLS_MAX, 2)] {
            let mut answer = Answer::to(calls);
            let results = (0..calls).map(|n| answer.fit(if n < 4 { large(1_500_000) } else { refused() }));
            let results: Vec<_> = results.collect();
            let mut responses = 0;
            for (n, result) in results.iter().enumerate() {
                let error = match result.result.as_ref().unwrap() {
                    call_result::Result::Response(_) => {
                        responses += 1;
                        continue;
                    }
                    call_result::Result::Error(error) => to_call_error(&status_of(error)),
                };
                match error {
                    CallError::Grid(error) => {
                        assert_eq!(
                            (error.reason, error.metadata["message_id"].len()),
                            (Reason::MessageTooLarge, 32)
                        );
                    }
                    CallError::Agent(error) => assert_eq!((n >= 4, &*error.reason), (true, "BALANCE_SHORT")),
                }
            }
            assert_eq!(responses, kept);
            let bytes = CallManyResponse { results }.encoded_len();
            assert!(bytes <= GRPC_MESSAGE_BYTES_MAX, "{bytes}");
        }
    }
}
