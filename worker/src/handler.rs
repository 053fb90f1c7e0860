//! One run of a handler on a worker: its start, its rounds and its outcome.

use crate::{
    errors::{Stop, lossy_text, read_error, shortened},
    items::first_value,
    log,
    losses::Interruption,
    round::Rounds,
    twin,
    worker::{Answer, Run},
};
use afdg_agent::{
    AgentType, Context, Cursor, RecordInfo, StreamRun, Updates,
    encoded::Encoded,
    host::{Reentrancy, Turn, TurnFailure, TurnOutput, TurnView, TypeDescription},
    native::{Handlers, Reply},
};
use afdg_types::{Origin, access::CLAIM_PREFIX, http::REQUEST_MESSAGE};
use afdg_worker_api::{
    Api, BoundMethod, HostedType,
    wire::{Reader, Writer},
};
use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use std::sync::Arc;

/// Maximum total size of the values that a run gets in advance.
const VALUES_BYTES_MAX: usize = 16 << 10;
/// Maximum sizes of the summary and the trace in the error of an exception, which travels in response headers. The log has
/// the whole texts.
const SUMMARY_BYTES_MAX: usize = 400;
const TRACE_BYTES_MAX: usize = 1_000;

/// A version of an agent type whose handlers are in workers.
pub(crate) struct RemoteType {
    /// The position in the hello's types.
    pub index: usize,
    /// As the worker knows it. The grid knows the type of a release by that release's number.
    version: u32,
    agent_type: AgentType,
    releases: bool,
}

impl RemoteType {
    pub fn new(api: &Api, hosted: &HostedType) -> Self {
        Self::with_version(api, hosted, hosted.description.version)
    }

    pub fn with_version(api: &Api, hosted: &HostedType, version: u32) -> Self {
        let mut description = hosted.description.clone();
        description.version = version;
        let &HostedType { index, releases, .. } = hosted;
        let plain = AgentType::new(description, Absent).with_release_while_waiting(releases);
        // The workers check the values, so their type does not matter here.
        let labels = api.hello().types[index].promises.iter();
        let agent_type = labels.fold(plain, |agent_type, label| agent_type.with_promise::<()>(label));
        Self { index, version: hosted.description.version, agent_type, releases }
    }

    pub fn description(&self) -> &TypeDescription {
        self.agent_type.description()
    }

    /// Runs a turn of a handler that has stayed in its worker since its last one. Returns `None` if there is no such handler,
    /// or if its worker is lost. The turn then needs a new run.
    pub async fn continue_kept(
        &self,
        turn: &Turn,
        view: &Arc<dyn TurnView>,
    ) -> Option<Result<TurnOutput, TurnFailure>> {
        let result = self.agent_type.continue_kept(turn, view)?.await;
        if matches!(result, Err(TurnFailure::Abandoned)) {
            view.report_restart();
            return None;
        }
        Some(result)
    }

    /// Runs a turn. A `twin` gets the same messages as `run`, and has to give the same answers.
    pub async fn run(
        &self,
        run: Run,
        twin: Option<Run>,
        turn: Turn,
        view: &Arc<dyn TurnView>,
    ) -> Result<Result<TurnOutput, TurnFailure>, Interruption> {
        let (version, reentrancy) = (self.version, self.description().reentrancy);
        let handler = Arc::new(Handler {
            is_alone: run.worker.is_spare,
            runs: Mutex::new(Some(Runs { run, twin })),
            version,
            // Read sets and journals would record values that the handler never asks for.
            prefetches: !self.releases && reentrancy == Reentrancy::None,
            interruption: Mutex::default(),
        });
        let handlers: Arc<dyn Handlers> = handler.clone();
        let result = self.agent_type.run_with(&handlers, turn, Arc::clone(view)).await;
        handler.interruption.lock().take().map_or(Ok(result), Err)
    }
}

/// The handlers of a [`RemoteType`] without a worker.
struct Absent;

#[async_trait]
impl Handlers for Absent {
    async fn handle(&self, _: &mut Context, method: &str, _: Bytes) -> Result<Reply, TurnFailure> {
        Err(TurnFailure::UnknownMethod(method.to_owned()))
    }
}

/// The runs of one turn.
pub(crate) struct Runs {
    pub run: Run,
    twin: Option<Run>,
}

impl Runs {
    async fn ask(
        &mut self,
        context: &Context,
        write: &(dyn Fn(&mut Writer, u64) + Sync),
    ) -> Result<Answer, Stop> {
        let answer = self.run.ask(Some(&*context.live_view()), write).await?;
        if let Some(twin) = &mut self.twin {
            Box::pin(twin::compare(twin, context, write, &answer)).await?;
        }
        Ok(answer)
    }
}

struct Handler {
    runs: Mutex<Option<Runs>>,
    version: u32,
    prefetches: bool,
    /// The run has a spare worker, which other suspects need.
    is_alone: bool,
    interruption: Mutex<Option<Interruption>>,
}

#[async_trait]
impl Handlers for Handler {
    async fn handle(
        &self,
        context: &mut Context,
        method: &str,
        request: Bytes,
    ) -> Result<Reply, TurnFailure> {
        let runs = self.runs.lock().take();
        let mut runs = runs.ok_or(TurnFailure::Abandoned)?;
        match self.converse(&mut runs, context, method, request).await {
            Ok(reply) => Ok(reply),
            Err(Stop::Refused(error)) => Ok(Err(error)),
            Err(Stop::Failed(failure)) => Err(failure),
            Err(Stop::Interrupted(interruption)) => {
                *self.interruption.lock() = Some(interruption);
                // Nobody sees this failure: `RemoteType::run` returns the interruption instead.
                Err(TurnFailure::Abandoned)
            }
        }
    }

    fn may_stay_in_memory(&self) -> bool {
        !self.is_alone
    }
}

impl Handler {
    async fn converse(
        &self,
        runs: &mut Runs,
        context: &mut Context,
        name: &str,
        request: Bytes,
    ) -> Result<Reply, Stop> {
        let api = Arc::clone(&runs.run.worker.api);
        let id = api.method_id(context.agent().agent_type(), self.version, name);
        let id = id.ok_or_else(|| TurnFailure::UnknownMethod(name.to_owned()))?;
        let method = api.method(id).map_err(Stop::unexpected)?;
        let shape = &api.hello().types[method.type_index];
        let (stream, request) = match method.streams {
            true => StreamRun::begin(name, &request).map(|(stream, request)| (Some(stream), request))?,
            false => (None, request),
        };
        let cursor = stream.as_ref().and_then(StreamRun::cursor);
        let request = method.request.to_payload(&request).map_err(|error| malformed(method, error))?;
        let values = if self.prefetches { &shape.values[..] } else { &[] };
        let overlaps = context.overlaps();
        let mut start = write_start(context, &request, values, cursor.as_ref()).await?;
        start.bool(overlaps);
        let mut answer = runs
            .ask(context, &|out, run| {
                _ = out.list(12).text("start").unsigned(run).unsigned(id as u64).raw(&start.0)
            })
            .await?;
        let mut rounds = Rounds::new(&api, shape, cursor.clone(), overlaps);
        while !answer.is_end {
            // Boxed, because most turns have no such round.
            let results = Box::pin(rounds.answer(context, runs, &answer.bytes)).await?;
            if let Some(error) = context.exhaustion() {
                return Ok(Err(error));
            }
            // The turn is over. In the trial of an HTTP method, the handler must not take that for a failure of its action.
            if context.has_tried_change() {
                return Ok(Ok(Bytes::new()));
            }
            answer = runs
                .ask(context, &|out, run| _ = out.list(5).text("results").unsigned(run).raw(&results.0))
                .await?;
        }
        let mut input = Reader::new(&answer.bytes);
        let operations = input.value()?;
        input.list()?;
        let outcome = input.text()?;
        if matches!(outcome, "ok" | "updates") || method.request.full_name() == REQUEST_MESSAGE {
            rounds.apply_last(context, operations).await?;
        }
        Ok(match (outcome, stream) {
            ("ok", None) => Ok(response(method, input.bytes()?)?),
            ("updates", Some(stream)) => {
                stream.finish(context, Ok(updates(method, input, &rounds, cursor.as_ref())?))?
            }
            ("refused", _) => Err(read_error(input)?),
            ("exception", _) => {
                return Err(exception(lossy_text(&mut input)?, lossy_text(&mut input)?).into());
            }
            ("malformed", _) => return Err(malformed(method, lossy_text(&mut input)?).into()),
            ("unreadable", _) => return Err(TurnFailure::ItemUnreadable(summary(&mut input)?).into()),
            ("unwritable", _) => return Err(TurnFailure::ItemUnwritable(summary(&mut input)?).into()),
            (other, _) => return Err(Stop::unexpected(format_args!("the outcome '{other}'"))),
        })
    }
}

/// Writes the elements of `start` after the method.
async fn write_start(
    context: &Context,
    request: &[u8],
    values: &[String],
    cursor: Option<&Cursor>,
) -> Result<Writer, TurnFailure> {
    let mut out = Writer(Vec::with_capacity(256 + request.len()));
    out.text(context.key()).text(&context.message_id().to_string());
    out.unsigned(context.now_ms()).bytes(&context.seed().to_bytes()).bytes(request).list(values.len());
    let mut room = VALUES_BYTES_MAX;
    for key in values {
        match context.prefetch(key).await? {
            None => out.nil(),
            Some(item) if item.len() > room => out.bool(false),
            Some(item) => {
                room -= item.len();
                out.bytes(first_value(&item))
            }
        };
    }
    write_origin(&mut out, context.origin());
    out.optional(cursor.map(Cursor::as_str), Writer::text);
    Ok(out)
}

fn write_origin(out: &mut Writer, origin: &Origin) {
    let metadata = origin.metadata();
    if origin.caller().is_none() && metadata.is_empty() {
        out.nil();
        return;
    }
    let given = || metadata.iter().filter(|(name, _)| !name.starts_with(CLAIM_PREFIX));
    out.list(4).optional(origin.caller(), Writer::text).map(given().count());
    for (name, value) in given() {
        out.text(&name.to_ascii_lowercase()).text(value);
    }
    out.optional(RecordInfo::of(origin), |out, record| {
        out.list(4)
            .text(&record.topic)
            .unsigned(record.partition.into())
            .unsigned(record.offset)
            .signed(record.time_ms)
    });
    out.map(origin.claims().count());
    for (name, values) in origin.claims() {
        let values: Vec<_> = values.collect();
        values.iter().fold(out.text(name).list(values.len()), |out, value| out.text(value));
    }
}

fn response(method: &BoundMethod, payload: &[u8]) -> Result<Bytes, TurnFailure> {
    method.response.to_protobuf(payload, None).map(Bytes::from).map_err(|error| {
        exception(format!("its response is no {}: {error}", method.response.full_name()), String::new())
    })
}

fn updates(
    method: &BoundMethod,
    mut input: Reader<'_>,
    rounds: &Rounds<'_>,
    after: Option<&Cursor>,
) -> Result<Updates<Encoded>, Stop> {
    let mut updates = Updates::new();
    for _ in 0..input.list()? {
        let mut entry = Reader::new(input.value()?);
        entry.list()?;
        let (cursor, message) = (entry.optional(Reader::text)?, Encoded(response(method, entry.bytes()?)?));
        match cursor {
            Some(cursor) => updates.push(rounds.whole_cursor(cursor), &message),
            None => updates.push_latest(after, &message),
        }
    }
    Ok(if input.bool()? { updates.end() } else { updates })
}

fn malformed(method: &BoundMethod, error: String) -> TurnFailure {
    let message = method.request.full_name().to_owned();
    TurnFailure::RequestMalformed { message, error: shortened(error, SUMMARY_BYTES_MAX) }
}

/// Logs an exception, and returns the turn's failure.
pub(crate) fn exception(summary: String, trace: String) -> TurnFailure {
    log::with_trace("error", &summary, &trace);
    let (summary, trace) = (shortened(summary, SUMMARY_BYTES_MAX), shortened(trace, TRACE_BYTES_MAX));
    TurnFailure::Panicked(format!("{summary}\n{trace}").trim_end().to_owned())
}

fn summary(input: &mut Reader<'_>) -> Result<String, Stop> {
    Ok(shortened(lossy_text(input)?, TRACE_BYTES_MAX))
}
