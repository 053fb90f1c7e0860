//! The actions of a round. The node keeps their retries, time limits and records, and the worker executes each attempt.

use crate::{
    errors::{Stop, lossy_text, read_error},
    handler::{Runs, exception},
    items::{first_value, storable},
    link::{AttemptId, Link},
    losses::Interruption,
    worker::Run,
};
use afdg_agent::{
    Action, AgentError, Attempt, Context, RetryPolicy,
    encoded::{ActionCode, Attempted, checked_result},
    host::TurnFailure,
};
use afdg_types::steps::StepResult;
use afdg_worker_api::wire::{Reader, WireError, Writer};
use bytes::Bytes;
use futures::future::{BoxFuture, join, join_all};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

const STALL_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The operation `run`.
pub(crate) struct Wanted {
    /// The position among the run's actions.
    index: u64,
    name: String,
    retry: RetryPolicy,
    timeout: Duration,
    is_recorded: bool,
    limit: Option<String>,
}

/// Tells whether the actions of a run have lost their worker.
#[derive(Default)]
pub(crate) struct WorkerLoss {
    during_attempt: AtomicBool,
    while_queued: AtomicBool,
}

impl WorkerLoss {
    pub fn check(&self, run: &Run) -> Result<(), Interruption> {
        if self.during_attempt.load(Ordering::Relaxed) {
            return Err(run.loss());
        }
        // An action that waits for its limit has not ended the worker.
        if self.while_queued.load(Ordering::Relaxed) { Err(Interruption::Unavailable) } else { Ok(()) }
    }
}

impl Wanted {
    pub fn read(index: u64, input: &mut Reader<'_>) -> Result<Self, WireError> {
        let (name, attempts) = (input.text()?.to_owned(), RetryPolicy::attempts(input.number()?));
        let mut time = || input.number().map(Duration::from_millis);
        let (retry, timeout) = (attempts.backoff(time()?, time()?), time()?);
        let is_recorded = input.bool()?;
        let limit = input.optional(Reader::text)?.map(str::to_owned);
        Ok(Self { index, name, retry, timeout, is_recorded, limit })
    }

    /// Returns the action that the run's worker executes, and whether it is recorded.
    pub fn into_action(self, run: &Run, loss: &Arc<WorkerLoss>) -> (Action<'static, Bytes>, bool) {
        let Self { index, name, retry, timeout, is_recorded, limit } = self;
        let (link, loss) = (Arc::clone(&run.worker.link), Arc::clone(loss));
        let remote = Remote { link, run: run.number, index, is_recorded, loss };
        let action = Action::encoded(name, remote).retry(retry).timeout(timeout);
        (limit.into_iter().fold(action, Action::limit), is_recorded)
    }
}

/// Runs actions in parallel, and returns their results in the same order.
pub(crate) async fn run_all(
    context: &mut Context,
    runs: &mut Runs,
    wanted: Vec<Wanted>,
) -> Result<Vec<StepResult>, Stop> {
    let run = &mut runs.run;
    run.begin_actions(&*context.live_view()).await?;
    let loss = Arc::<WorkerLoss>::default();
    let kinds: Vec<bool> = wanted.iter().map(|wanted| wanted.is_recorded).collect();
    let (mut recorded, mut unrecorded) = (Vec::new(), Vec::new());
    for wanted in wanted {
        match wanted.into_action(run, &loss) {
            (action, true) => recorded.push(action),
            (action, false) => unrecorded.push(context.run_unrecorded(action)),
        }
    }
    let (recorded, unrecorded) = tokio::select! {
        biased;
        never = run.log_lines() => match never {},
        results = join(context.run_all_encoded(recorded), join_all(unrecorded)) => results,
    };
    loss.check(run)?;
    let (mut recorded, mut unrecorded) = (recorded.into_iter().map(Ok), unrecorded.into_iter());
    let results = kinds
        .into_iter()
        .filter_map(|is_recorded| if is_recorded { recorded.next() } else { unrecorded.next() });
    let plain = |result: StepResult| result.map(|value| value.slice_ref(first_value(&value)));
    Ok(results.map(|result| result.map(plain)).collect::<Result<_, _>>()?)
}

/// An action whose code is in a worker.
struct Remote {
    link: Arc<Link>,
    run: u64,
    index: u64,
    is_recorded: bool,
    loss: Arc<WorkerLoss>,
}

impl ActionCode for Remote {
    fn begin<'s>(&'s mut self, name: &'s str, attempt: Attempt) -> BoxFuture<'s, Attempted> {
        Box::pin(self.execute(name, attempt))
    }

    fn lost(&self) -> BoxFuture<'static, TurnFailure> {
        let (link, loss) = (Arc::clone(&self.link), Arc::clone(&self.loss));
        Box::pin(async move {
            link.ended().await;
            loss.while_queued.store(true, Ordering::Relaxed);
            TurnFailure::Abandoned
        })
    }

    fn blocked(&self) -> Option<BoxFuture<'static, ()>> {
        let link = Arc::clone(&self.link);
        link.is_stalled().then(|| -> BoxFuture<'static, ()> {
            Box::pin(async move {
                while link.is_stalled() && link.cause().is_none() {
                    tokio::time::sleep(STALL_POLL_INTERVAL).await;
                }
            })
        })
    }
}

impl Remote {
    async fn execute(&self, name: &str, attempt: Attempt) -> Attempted {
        let id = (self.run, self.index, attempt.number());
        let (outcome, _cancel) = (self.link.open_attempt(id, attempt.clone()), Cancel(&self.link, id));
        self.link.send(|out| {
            out.list(6).text("execute").unsigned(self.run).unsigned(self.index);
            out.unsigned(attempt.number().into()).text(attempt.idempotency_key());
            out.optional(attempt.traceparent(), Writer::text);
        });
        let Ok(outcome) = outcome.await else {
            // A failure of the turn, unlike an error of the action, is not recorded.
            self.loss.during_attempt.store(true, Ordering::Relaxed);
            return Ok(Err(TurnFailure::Abandoned));
        };
        let outcome = outcome?;
        if let Some((summary, trace)) = read_exception(&outcome) {
            return Ok(Err(exception(summary, trace)));
        }
        let value = read_outcome(&outcome).unwrap_or_else(|error| Ok(Err(error.to_string())))?;
        Ok(match value {
            Ok(value) if !self.is_recorded => Ok(Ok(value)),
            value => checked_result(name, value),
        })
    }
}

/// Returns the summary and the trace of an exception that shows a mistake in the code.
fn read_exception(outcome: &[u8]) -> Option<(String, String)> {
    let mut input = Reader::new(outcome);
    input.list().and_then(|_| input.text()).ok().filter(|name| *name == "exception")?;
    lossy_text(&mut input).ok().zip(lossy_text(&mut input).ok())
}

/// Returns the error of an attempt, its value, or the reason why the value can't be stored.
fn read_outcome(outcome: &[u8]) -> Result<Result<Result<Bytes, String>, AgentError>, WireError> {
    let mut input = Reader::new(outcome);
    input.list()?;
    Ok(match input.text()? {
        "ok" => Ok(storable(input.bytes()?).map_err(|failure| failure.to_string())),
        "refused" => Err(read_error(input)?),
        _ => Ok(Err(lossy_text(&mut input)?)),
    })
}

/// Cancels an attempt that is dropped, as at its time limit.
struct Cancel<'a>(&'a Link, AttemptId);

impl Drop for Cancel<'_> {
    fn drop(&mut self) {
        self.0.close_attempt(self.1);
    }
}
