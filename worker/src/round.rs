//! Executes the operations of a run on its turn's [`Context`], in the order that the protocol defines.

mod effects;
mod overlap;
mod questions;

pub(crate) use questions::decode_event;

use crate::{
    actions::{self, Wanted},
    errors::{Stop, write_error},
    handler::Runs,
};
use afdg_agent::{
    Call, CallError, Context, Cursor, GridError, MessageId, Reason,
    encoded::{Encoded, Source},
    host::TurnFailure,
};
use afdg_worker_api::{
    Api, BoundMethod,
    hello::{EventsShape, TypeShape},
    wire::{Reader, Writer},
};

/// The encoded value of a question, or its error.
type Answered = Result<Writer, CallError>;

/// The state of a run between its rounds.
pub(crate) struct Rounds<'a> {
    api: &'a Api,
    shape: &'a TypeShape,
    cursor: Option<Cursor>,
    /// For each list that the handler has followed: the indexes of its items, and the suffix of their cursors.
    followed: Vec<(std::ops::Range<u64>, String)>,
    sends: Vec<MessageId>,
    /// By handle.
    promises: Vec<Source>,
    actions: u64,
    /// Present if the run's calls, actions and waits overlap.
    overlap: Option<overlap::Operations<'a>>,
}

/// A call, an action or a wait. It comes after the data operations of its round.
struct Deferred<'r> {
    name: &'r str,
    input: Reader<'r>,
    /// Its position among the round's questions.
    position: usize,
}

impl<'a> Rounds<'a> {
    pub fn new(api: &'a Api, shape: &'a TypeShape, cursor: Option<Cursor>, overlaps: bool) -> Self {
        let overlap = overlaps.then(Default::default);
        let (followed, sends, promises) = Default::default();
        Self { api, shape, cursor, followed, sends, promises, actions: 0, overlap }
    }

    /// Returns a handler's cursor as clients get it: the index of a followed item has the generation of its list.
    pub fn whole_cursor(&self, cursor: &str) -> String {
        let suffix = match (&self.followed[..], cursor.parse()) {
            ([(indexes, suffix)], Ok(index)) if indexes.contains(&index) => suffix,
            _ => "",
        };
        [cursor, suffix].concat()
    }

    /// Executes a round, and returns the elements of `results` after the run's number.
    pub async fn answer(
        &mut self,
        context: &mut Context,
        runs: &mut Runs,
        round: &[u8],
    ) -> Result<Writer, Stop> {
        let (mut operations, mut deferred) = (Reader::new(round), Vec::new());
        let mut results: Vec<Answered> = Vec::new();
        for index in 0..operations.list()? {
            pause_at(index).await;
            let (name, mut input) = next(&mut operations)?;
            if self.apply(context, name, &mut input).await? {
                continue;
            }
            if !matches!(name, "call" | "run" | "wait" | "wait_first") {
                results.push(answered(self.ask(context, name, input).await)?);
                continue;
            }
            deferred.push(Deferred { name, input, position: results.len() });
            if self.overlap.is_none() {
                results.push(Ok(Writer::default()));
            }
        }
        let (clock, mut ended) = ((context.now_ms(), context.seed()), Vec::new());
        match self.overlap {
            Some(_) => ended = self.overlap(context, runs, deferred, results.is_empty()).await?,
            None => self.finish_all(context, runs, deferred, &mut results).await?,
        }
        let mut out = Writer::default();
        results.iter().fold(out.list(results.len()), write_result);
        let new_clock = Some((context.now_ms(), context.seed())).filter(|new| *new != clock);
        out.optional(new_clock, |out, (now_ms, seed)| out.list(2).unsigned(now_ms).bytes(&seed.to_bytes()));
        out.list(ended.len());
        for (number, result) in &ended {
            write_result(out.list(2).unsigned(*number), result);
        }
        Ok(out)
    }

    /// Executes all calls in parallel, then all actions in parallel, and then the waits.
    async fn finish_all(
        &mut self,
        context: &mut Context,
        runs: &mut Runs,
        deferred: Vec<Deferred<'_>>,
        results: &mut [Answered],
    ) -> Result<(), Stop> {
        let (calls, others): (Vec<_>, Vec<_>) = deferred.into_iter().partition(|one| one.name == "call");
        let (actions, waits): (Vec<_>, Vec<_>) = others.into_iter().partition(|one| one.name == "run");
        if !calls.is_empty() {
            runs.run.begin_wait();
        }
        self.call_all(context, calls, results).await?;
        self.run_all(context, runs, actions, results).await?;
        for Deferred { name, input, position } in waits {
            runs.run.begin_wait();
            results[position] = answered(self.ask(context, name, input).await)?;
        }
        Ok(())
    }

    /// Executes the effects that come with a handler's response.
    pub async fn apply_last(&mut self, context: &mut Context, operations: &[u8]) -> Result<(), Stop> {
        let mut operations = Reader::new(operations);
        for index in 0..operations.list()? {
            pause_at(index).await;
            let (name, mut input) = next(&mut operations)?;
            if !self.apply(context, name, &mut input).await? {
                let text = format!("it has ended without awaiting its operation '{name}'");
                return Err(TurnFailure::Panicked(text).into());
            }
        }
        Ok(())
    }

    async fn call_all(
        &self,
        context: &mut Context,
        wanted: Vec<Deferred<'_>>,
        results: &mut [Answered],
    ) -> Result<(), Stop> {
        if wanted.is_empty() {
            return Ok(());
        }
        let (mut calls, mut timeouts_ms, mut methods) = (Vec::new(), Vec::new(), Vec::new());
        for Deferred { mut input, position, .. } in wanted {
            let (method, call) = self.read_call(&mut input)?;
            calls.push(call);
            timeouts_ms.push(input.optional(Reader::number)?);
            methods.push((position, method));
        }
        for ((position, method), response) in
            methods.into_iter().zip(context.call_each(calls, &timeouts_ms).await)
        {
            results[position] = response.and_then(|Encoded(response)| payload_of(context, method, &response));
        }
        Ok(())
    }

    async fn run_all(
        &mut self,
        context: &mut Context,
        runs: &mut Runs,
        actions: Vec<Deferred<'_>>,
        results: &mut [Answered],
    ) -> Result<(), Stop> {
        if actions.is_empty() {
            return Ok(());
        }
        let (mut positions, mut wanted) = (Vec::new(), Vec::new());
        for Deferred { mut input, position, .. } in actions {
            positions.push(position);
            wanted.push(Wanted::read(self.actions, &mut input)?);
            self.actions += 1;
        }
        for (position, result) in positions.into_iter().zip(actions::run_all(context, runs, wanted).await?) {
            results[position] =
                result.map(|value| written(|out| out.bytes(&value))).map_err(CallError::Agent);
        }
        Ok(())
    }

    /// Reads a method, a key and a request. As in Rust, an invalid call fails only when it is sent.
    fn read_call(&self, input: &mut Reader<'_>) -> Result<(Option<&'a BoundMethod>, Call<Encoded>), Stop> {
        let (method, key, request) = (self.api.method(input.number()?), input.text()?, input.bytes()?);
        let method = match method {
            Ok(method) => method,
            Err(advice) => return Ok((None, Call::invalid(grid_error(Reason::UnknownType, advice)))),
        };
        let call = match method.request.to_protobuf(request, Some(key)) {
            Ok(request) => Call::new(&method.agent_type, key, &method.name, &Encoded(request.into())),
            Err(error) => {
                let text = format!("the request is no {}: {error}", method.request.full_name());
                Call::invalid(grid_error(Reason::RequestMalformed, text))
            }
        };
        Ok((Some(method), call))
    }

    fn events(&self) -> Result<&'a EventsShape, Stop> {
        self.shape.events.as_ref().ok_or_else(|| Stop::unexpected("its type declares no events"))
    }
}

/// Lets the thread's other tasks run now and then. A round can have many thousands of operations, and a delay of Raft's
/// tasks would cost the leadership, after which the turn would begin again.
async fn pause_at(operation: usize) {
    if (operation + 1).is_multiple_of(256) {
        tokio::task::yield_now().await;
    }
}

/// Returns the name of the next operation, and its arguments.
fn next<'a>(operations: &mut Reader<'a>) -> Result<(&'a str, Reader<'a>), Stop> {
    let mut input = Reader::new(operations.value()?);
    input.list()?;
    Ok((input.text()?, input))
}

/// Converts the response of a call.
fn payload_of(context: &mut Context, method: Option<&BoundMethod>, response: &[u8]) -> Answered {
    let method = method.ok_or_else(|| grid_error(Reason::Internal, "a call has no method"))?;
    let payload = method.response.to_payload(response).map_err(|error| {
        let failure = TurnFailure::ResponseMalformed { method: method.name.clone(), error };
        CallError::Agent(context.recoverable_error(failure))
    })?;
    Ok(written(|out| out.bytes(&payload)))
}

fn write_result<'a>(out: &'a mut Writer, result: &Answered) -> &'a mut Writer {
    match result {
        Ok(value) => _ = out.list(2).bool(true).raw(&value.0),
        Err(error) => write_error(out.list(2).bool(false), error),
    }
    out
}

/// Separates the errors that the handler gets from those that end its run.
fn answered(result: Result<Writer, Stop>) -> Result<Answered, Stop> {
    match result {
        Err(Stop::Refused(error)) => Ok(Err(CallError::Agent(error))),
        other => other.map(Ok),
    }
}

fn written(write: impl FnOnce(&mut Writer) -> &mut Writer) -> Writer {
    let mut out = Writer::default();
    write(&mut out);
    out
}

fn grid_error(reason: Reason, text: impl Into<String>) -> CallError {
    CallError::Grid(GridError::new(reason, text))
}
