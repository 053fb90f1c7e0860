//! Decodes the commands of a test, and runs those for calls, time, items, sends and promises.

use super::{events, streams::Streams, topics};
use crate::{errors::write_error, items::first_value};
use afdg_agent::{
    AgentRef, Call, CallError, GridError, Reason,
    encoded::Encoded,
    testing::{FailedSend, Started, TestGrid},
};
use afdg_types::steps::PromiseId;
use afdg_worker_api::{
    Api, BoundMethod, Protos,
    hello::TypeShape,
    wire::{Reader, Token, WireError, Writer},
};
use std::{fmt::Display, time::Duration};

/// The grid of one test, and the handles that the test has got.
pub(super) struct Session {
    grid: TestGrid,
    api: Api,
    /// Each call with the index of its method.
    started: Vec<(usize, Started<Encoded>)>,
    streams: Streams,
}

/// Why a command has no value.
#[derive(Debug, thiserror::Error)]
pub(super) enum CommandError {
    #[error("{0}")]
    Malformed(#[from] WireError),
    #[error("{0}")]
    Failed(#[from] CallError),
}

impl From<GridError> for CommandError {
    fn from(error: GridError) -> Self {
        Self::Failed(CallError::Grid(error))
    }
}

impl CommandError {
    pub(super) fn new(reason: Reason, text: impl Display) -> Self {
        GridError::new(reason, text.to_string()).into()
    }

    pub(super) fn malformed(text: impl Display) -> Self {
        WireError(text.to_string()).into()
    }
}

impl Session {
    pub(super) fn new(grid: TestGrid, api: Api, protos: Protos) -> Self {
        Self { grid, api, started: Vec::new(), streams: Streams::new(protos) }
    }

    /// Runs a message `["command", name, ...]`, and returns the encoded value.
    pub(super) async fn run(&mut self, command: &[u8]) -> Result<Writer, CallError> {
        let (mut arguments, mut out) = (Reader::new(command), Writer::default());
        let name = arguments.list().and_then(|_| arguments.text()).and_then(|_| arguments.text());
        let name = name.unwrap_or_default();
        match self.dispatch(name, &mut arguments, &mut out).await {
            Ok(()) if out.0.is_empty() => Ok(std::mem::take(out.nil())),
            Ok(()) => Ok(out),
            Err(CommandError::Failed(error)) => Err(error),
            Err(CommandError::Malformed(error)) => {
                let text = format!("the test grid's command {name:?} is invalid: {error}");
                Err(CallError::Grid(GridError::new(Reason::RequestMalformed, text)))
            }
        }
    }

    /// Writes the command's value to `out`, or nothing for nil.
    async fn dispatch(
        &mut self,
        name: &str,
        input: &mut Reader<'_>,
        out: &mut Writer,
    ) -> Result<(), CommandError> {
        let Self { grid, api, started, streams } = self;
        match name {
            "call" => {
                let (method, call) = read_call(api, input)?;
                let response = grid.call(call).await?;
                out.bytes(&response_payload(bound(api, method)?, &response.0)?);
            }
            "start" => {
                let (method, call) = read_call(api, input)?;
                out.unsigned(started.len() as u64);
                started.push((method, grid.start(call).await));
            }
            "result" => {
                let (method, call) = started.get(input.number::<usize>()?).ok_or_else(unknown_handle)?;
                if !call.is_waiting() {
                    out.bytes(&response_payload(bound(api, *method)?, &call.result()?.0)?);
                }
            }
            "now" => _ = out.unsigned(grid.now_ms()),
            "set_now" => grid.set_now_ms(input.number()?),
            "advance" => grid.advance(Duration::from_millis(input.number()?)).await,
            "deliver_due" => grid.deliver_due().await,
            "set_seed" => grid.set_seed(read_seed(input)?),
            "set_caller" => set_caller(grid, input)?,
            "set_claims" => set_claims(grid, input)?,
            "set_limit" => grid.set_limit(input.text()?, input.number()?),
            "items" => items(grid, api, input, out).await?,
            "sends_waiting" => _ = out.unsigned(grid.sends_waiting() as u64),
            "schedules" => write_schedules(out, &grid.schedules(&read_agent(api, input)?.1)),
            "take_failed_sends" => write_sends(out, &grid.take_failed_sends()),
            "take_refused_sends" => write_sends(out, &grid.take_refused_sends()),
            "open_promises" => open_promises(grid, api, input, out)?,
            "complete" => grid.complete_json(input.text()?, input.bytes()?).await?,
            "reject" => grid.reject(input.text()?, input.text()?).await?,
            "replay" => grid.replay(input.text()?).await?,
            "create_topic" => grid.create_topic(input.text()?),
            "publish" => topics::publish(grid, api, input).await?,
            "records" => topics::records(grid, api, input, out)?,
            "follow" => streams.follow(grid, api, input, out)?,
            "fetch" => streams.fetch(api, input, out).await?,
            "given" => events::given(grid, api, input).await?,
            "events" => events::events(grid, api, input, out).await?,
            _ => return Err(CommandError::malformed("it is unknown; use the SDK of this program's release")),
        }
        Ok(())
    }
}

/// Reads `method, key, request`, and returns the call with the index of its method.
pub(super) fn read_call(api: &Api, input: &mut Reader) -> Result<(usize, Call<Encoded>), CommandError> {
    let (index, key, payload) = (input.number()?, input.text()?, input.bytes()?);
    let method = bound(api, index)?;
    let request = method.request.to_protobuf(payload, Some(key)).map_err(|error| {
        let text = format!("the request is no {}: {error}", method.request.full_name());
        CommandError::new(Reason::RequestMalformed, text)
    })?;
    Ok((index, Call::new(&method.agent_type, key, &method.name, &Encoded(request.into()))))
}

/// Reads `type, key`.
pub(super) fn read_agent<'a>(
    api: &'a Api,
    input: &mut Reader,
) -> Result<(&'a TypeShape, AgentRef), CommandError> {
    let index: usize = input.number()?;
    let shape = api.hello().types.get(index);
    let shape = shape.ok_or_else(|| CommandError::malformed(format_args!("there is no type {index}")))?;
    let agent = AgentRef::new(&shape.name, input.text()?);
    Ok((shape, agent.map_err(|error| CommandError::new(Reason::KeyMalformed, error))?))
}

pub(super) fn bound(api: &Api, method: usize) -> Result<&BoundMethod, CommandError> {
    api.method(method).map_err(|advice| CommandError::new(Reason::UnknownType, advice))
}

pub(super) fn response_payload(method: &BoundMethod, response: &[u8]) -> Result<Vec<u8>, CommandError> {
    method.response.to_payload(response).map_err(|error| {
        let text = format!("the response of {} can't be read: {error}", method.name);
        CommandError::new(Reason::Internal, text)
    })
}

pub(super) fn unknown_handle() -> CommandError {
    CommandError::malformed("the handle belongs to no call or stream of this grid")
}

/// Accepts a number, or 8 big-endian bytes as in `start`.
fn read_seed(input: &mut Reader) -> Result<u64, WireError> {
    if let Token::Bytes(bytes) = input.clone().token()? {
        return bytes.try_into().map(u64::from_be_bytes).map_err(|_| WireError("a seed has 8 bytes".into()));
    }
    input.number()
}

fn set_caller(grid: &TestGrid, input: &mut Reader) -> Result<(), CommandError> {
    let caller = input.optional(Reader::text)?;
    let entries = input.optional(Reader::map)?.unwrap_or(0);
    let metadata: Result<Vec<_>, WireError> =
        (0..entries).map(|_| Ok((input.text()?, input.text()?))).collect();
    Ok(grid.set_caller(caller, &metadata?)?)
}

fn set_claims(grid: &TestGrid, input: &mut Reader) -> Result<(), CommandError> {
    let mut claims = Vec::new();
    for _ in 0..input.list()? {
        input.list()?;
        claims.push((input.text()?, input.text()?));
    }
    Ok(grid.set_claims(&claims)?)
}

async fn items(
    grid: &TestGrid,
    api: &Api,
    input: &mut Reader<'_>,
    out: &mut Writer,
) -> Result<(), CommandError> {
    let (_, agent) = read_agent(api, input)?;
    let items = grid.stored_items(&agent, input.text()?).await.map_err(CommandError::malformed)?;
    out.list(items.len());
    for item in &items {
        out.bytes(first_value(item));
    }
    Ok(())
}

fn open_promises(
    grid: &TestGrid,
    api: &Api,
    input: &mut Reader,
    out: &mut Writer,
) -> Result<(), CommandError> {
    let label = input.optional(Reader::text)?;
    let mut ids = label.map_or_else(|| grid.open_promises(), |label| grid.open_promises_labelled(label));
    if input.clone().token()? != Token::Nil {
        let (_, agent) = read_agent(api, input)?;
        ids.retain(|id| id.parse::<PromiseId>().is_ok_and(|id| id.agent == agent));
    }
    out.list(ids.len());
    for id in &ids {
        out.text(id);
    }
    Ok(())
}

fn write_schedules(out: &mut Writer, schedules: &[(String, u64)]) {
    out.list(schedules.len());
    for (name, due_ms) in schedules {
        out.list(2).text(name).unsigned(*due_ms);
    }
}

fn write_sends(out: &mut Writer, sends: &[FailedSend]) {
    out.list(sends.len());
    for send in sends {
        out.list(3).text(send.agent.as_str()).text(&send.method);
        write_error(out, &send.error);
    }
}
