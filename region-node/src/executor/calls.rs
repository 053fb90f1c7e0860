//! The calls of a turn to other agents.
//!
//! A turn that runs again makes the same calls, and each call gets the response that it got before. If that is not possible,
//! the turn is stopped, and its handler gets no response at all: a decision based on another response would not fit what
//! the turn has already done.

mod actions;
mod cancel;
mod new_program;
mod notes;
mod overlap;
mod permits;
mod promises;
mod reruns;
mod steps;
mod transaction;
mod waits;

pub use cancel::cancel_call;

use super::{RunFailure, RunResult, action_services::ActionServices, turn_handle::TurnHandle};
use crate::fail_points::{FailPoints, Moment, Step};
use afdg_agent::host::TurnFailure;
use afdg_region_leader::{CYCLE_BROKEN, CallSummary, Program};
use afdg_region_machine::{
    CallEnd, CallsMade, Earlier, MadeCall,
    table::replies::{self, TurnReply},
};
use afdg_router::{Found, OutgoingMessage, Router, Whereabouts};
use afdg_runtime::{Hop, Tracer};
use afdg_types::{
    AgentRef, Backoff, CallError, GridError, MessageId, Origin, Purpose, Reason, RegionId, Retry,
    planted::{Bug, planted},
    transactions::Attempt,
};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::{
    sync::{Notify, OnceCell},
    time::Instant,
};

/// Timeout for asking all regions whether an earlier run of the turn has called another agent.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of consecutive runs of a turn whose handler panics after it has called other agents.
const RUNS_MAX: u32 = 5;
/// Pause before another run.
const RUN_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

/// Makes a turn's calls, and remembers them. Cheap to clone.
#[derive(Clone)]
pub struct Calls {
    inner: Arc<Inner>,
}

/// The turn that makes the calls.
pub struct Caller {
    pub agent: AgentRef,
    /// Id of the turn's message.
    pub message_id: MessageId,
    /// The id from which the ids of the calls are derived.
    pub parent: MessageId,
    /// Seed of the turn's random numbers.
    pub seed: u64,
    /// The message's digest.
    pub digest: u128,
    /// The ordinal of the turn's first call or send.
    pub first_ordinal: u32,
    /// See [`afdg_region_leader::StartTurn`].
    pub suspensions: u32,
    pub overlaps: bool,
    /// The agents that wait for the turn, outermost first.
    pub chain: Vec<AgentRef>,
    /// Those calls of the chain during which messages of the chain may enter the waiting agent, outermost first.
    pub reentries: Vec<MessageId>,
    /// Present if the turn is that of a call in a transaction.
    pub attempt: Option<Arc<Attempt>>,
    /// The turn is recorded already.
    pub is_recorded: bool,
    /// The time from which the age of the calls counts, milliseconds since the Unix epoch.
    pub turn_ms: u64,
    /// Another version of the agent type has begun the turn.
    pub lacks_version: bool,
    /// The calls of earlier runs.
    pub past: CallsMade,
    /// The turn has entered while another turn of its agent waits. It can't make calls.
    pub is_inner: bool,
    pub fail_points: FailPoints,
    /// The origin of the calls, with the turn's span.
    pub origin: Origin,
    pub tracer: Tracer,
    /// With the agent's region. `None` for a turn without a handler.
    pub services: Option<(Arc<ActionServices>, RegionId)>,
}

struct Inner {
    services: Option<(Arc<ActionServices>, RegionId)>,
    origin: Origin,
    tracer: Tracer,
    message_id: MessageId,
    is_recorded: bool,
    turn_ms: u64,
    lacks_version: bool,
    fail_points: FailPoints,
    parent: MessageId,
    /// The agents that wait for this turn, outermost first, and the turn's own agent at the end.
    chain: Vec<AgentRef>,
    reentries: Vec<MessageId>,
    /// Messages of the chain may enter while the turn waits.
    is_reentrant: bool,
    is_inner: bool,
    program: Arc<Program>,
    router: Arc<Router>,
    /// `None` for a read-only turn. It has no effects, so it is never recorded and never runs again.
    turn: Option<TurnHandle>,
    recorded: OnceCell<()>,
    transaction: OnceLock<Box<transaction::Transaction>>,
    runs: Mutex<Runs>,
    stops: Notify,
    seed: u64,
    digest: u128,
    first_ordinal: u32,
    suspensions: u32,
    overlaps: bool,
    /// Notified when a promise of the turn is completed.
    completions: Notify,
}

/// The calls of all runs of the turn, and the state of the current run.
struct Runs {
    made: CallsMade,
    /// Number of calls in `made` that earlier runs have made.
    known: usize,
    /// Calls of an earlier, refused attempt that this run has repeated.
    repeated: BTreeSet<MessageId>,
    /// The highest ordinal of this run's calls.
    last_ordinal: Option<u32>,
    /// Names of the steps that this run has reached.
    steps: BTreeSet<String>,
    /// This run has reached all steps of earlier ones, and has begun another.
    has_caught_up: bool,
    /// The turn can be recorded without a listed call or step: for a note, or for an operation that was cancelled.
    may_lack_calls: bool,
    /// Number of steps that the leader has been shown.
    shown_steps: u32,
    panics: u32,
    /// Why the turn can't continue.
    stopped: Option<GridError>,
    /// Number of calls in progress, including the wait for the record, and when the last one ended.
    waiting: u32,
    waited: Option<Instant>,
    /// See [`CallSummary::cycles`].
    cycles: String,
    actions: actions::TimedActions,
    notes: notes::Notes,
    queueing: reruns::Queueing,
}

/// A call from the moment at which the handler makes it until it has ended in any way.
struct InProgress<'a>(&'a Inner);

impl Drop for InProgress<'_> {
    fn drop(&mut self) {
        let mut runs = self.0.runs();
        runs.waiting = runs.waiting.saturating_sub(1);
        runs.waited = Some(Instant::now());
    }
}

/// Why a call is not sent.
enum NotSent {
    /// The id of an earlier run's call, and its response.
    Response(MessageId, Result<Bytes, CallError>),
    Stop(GridError),
}

impl Calls {
    /// Waits for this node's first routes. Without them, it knows neither the topics nor the cluster time, by which
    /// records expire.
    pub async fn wait_for_topics(&self) {
        if self.inner.router.routes().cluster_id.is_none() {
            let _in_progress = self.inner.start_waiting();
            let _ = self.inner.router.watch_routes().wait_for(|routes| routes.cluster_id.is_some()).await;
        }
    }

    /// Pauses the handler's time limit until the result is dropped.
    pub fn pause_limit(&self) -> impl Drop + Send + '_ {
        self.inner.start_waiting()
    }

    pub fn new(caller: Caller, router: Arc<Router>, program: Arc<Program>, turn: Option<TurnHandle>) -> Self {
        let Caller { agent, message_id, parent, mut chain, reentries, is_inner, fail_points, .. } = caller;
        let Caller { is_recorded, turn_ms, past, origin, tracer, .. } = caller;
        let is_reentrant = program.is_reentrant(agent.agent_type());
        chain.push(agent);
        let runs = Runs {
            known: past.calls().len(),
            made: past,
            repeated: BTreeSet::new(),
            last_ordinal: None,
            steps: BTreeSet::new(),
            has_caught_up: false,
            may_lack_calls: false,
            shown_steps: 0,
            panics: 0,
            stopped: None,
            waiting: 0,
            waited: None,
            cycles: String::new(),
            actions: Default::default(),
            notes: Default::default(),
            queueing: Default::default(),
        };
        let joined = caller
            .attempt
            .map(|attempt| transaction::Transaction::new(Some(attempt), router.new_message_id()));
        let inner = Inner {
            transaction: joined.map_or_else(OnceLock::new, OnceLock::from),
            lacks_version: caller.lacks_version,
            services: caller.services,
            origin,
            tracer,
            message_id,
            is_recorded,
            turn_ms,
            fail_points,
            parent,
            chain,
            reentries,
            is_reentrant,
            is_inner,
            program,
            router,
            turn,
            recorded: OnceCell::new(),
            runs: Mutex::new(runs),
            stops: Notify::new(),
            seed: caller.seed,
            digest: caller.digest,
            first_ordinal: caller.first_ordinal,
            suspensions: caller.suspensions,
            overlaps: caller.overlaps,
            completions: Notify::new(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Returns whether the method is read-only, or `None` if no known node has it.
    pub fn is_read_only(&self, agent_type: &str, method: &str) -> Option<bool> {
        let routes = self.inner.router.routes();
        Some(routes.types.get(agent_type)?.methods.get(method)?.read_only)
    }

    fn is_read(&self, call: &MadeCall) -> bool {
        self.is_read_only(call.callee.agent_type(), &call.method) == Some(true)
    }

    /// Returns the calls of all runs, or `None` if there are none.
    pub fn summary(&self) -> Option<Box<CallSummary>> {
        let (made, unrepeated, cycles) = {
            let runs = self.inner.runs();
            if runs.made.is_empty() {
                return None;
            }
            (runs.made.clone(), runs.made.unrepeated(&runs.repeated), runs.cycles.clone())
        };
        let may_have_effect = made.may_have_effect(|call| self.is_read(call));
        let after_refusal = made.after_refusal(|call| self.is_read(call));
        Some(Box::new(CallSummary { made, may_have_effect, after_refusal, unrepeated, cycles }))
    }

    /// Returns the result of a run, or an error if the turn was stopped or its handler has omitted a call of an earlier run.
    pub fn check(&self, result: RunResult) -> RunResult {
        let error = self.why_stopped().or_else(|| if result.is_ok() { self.omitted() } else { None });
        error.map_or(result, |error| Err(RunFailure::Stopped(error)))
    }

    fn omitted(&self) -> Option<GridError> {
        let runs = self.inner.runs();
        let call = runs.made.left_out(runs.known, &runs.repeated, |call| self.is_read(call))?;
        Some(self.omission(&format!("call {}/{}", call.callee, call.method)))
    }

    fn omission(&self, what: &str) -> GridError {
        let turn = self.inner.message_id;
        let text = format!(
            "the turn of message {turn} on {}: run again, the handler did not {what}, as it did before. A \
             handler may take time, chance and facts from its Context only",
            self.inner.agent()
        );
        GridError::new(Reason::IdReused, text).with("turn", turn)
    }

    /// Returns the time since which the handler has run without waiting for a call, or `None` while it waits for one. `started`
    /// is the start of the current run. While actions limit their own time, this is their deadline.
    pub fn computes_since(&self, started: Instant) -> Option<Instant> {
        let runs = self.inner.runs();
        let since = (runs.waiting == 0).then(|| runs.waited.map_or(started, |waited| waited.max(started)));
        since.or(runs.actions.until())
    }

    /// Lets the turn end with this error.
    pub fn stop(&self, error: GridError) {
        self.inner.runs().stopped.get_or_insert(error);
        self.inner.stops.notify_one();
    }

    /// Waits until the turn can't continue, and returns the reason.
    pub async fn stopped(&self) -> GridError {
        loop {
            if let Some(error) = self.why_stopped() {
                return error;
            }
            self.inner.stops.notified().await;
        }
    }

    fn why_stopped(&self) -> Option<GridError> {
        self.inner.runs().stopped.clone()
    }

    /// Returns the pause before the turn runs again. Returns `None` if the turn may end with its result: if the handler did not
    /// panic, has called nobody, is hopeless, or has panicked too often.
    pub fn pause_after(&self, result: &RunResult) -> Option<Duration> {
        let mut runs = self.inner.runs();
        let has_panicked = matches!(result, Err(RunFailure::Turn(TurnFailure::Panicked(_))));
        if !has_panicked || runs.made.is_empty() || runs.notes.is_hopeless() || runs.panics + 1 >= RUNS_MAX {
            return None;
        }
        runs.panics += 1;
        let pause = RUN_BACKOFF.pause(runs.panics);
        runs.begin_next(pause);
        Some(pause)
    }

    /// Calls `agent` and waits for its final response. If the call has no turn by `until_ms`, it is cancelled.
    pub async fn call(
        &self,
        ordinal: u32,
        agent: AgentRef,
        method: &str,
        request: Bytes,
        until_ms: Option<u64>,
    ) -> Result<Bytes, CallError> {
        let inner = &self.inner;
        if inner.is_inner {
            return Err(inner.refuse_inner(&agent).into());
        }
        if let Some((transaction, turn)) = inner.transaction.get().zip(inner.turn.as_ref()) {
            // Boxed, so that the future of an ordinary call stays small.
            return Box::pin(self.call_in((transaction, turn), ordinal, (agent, method, request), until_ms))
                .await;
        }
        inner.program.check_chain(&inner.chain, &agent)?;
        let _in_progress = inner.start_waiting();
        if !planted(Bug::CallBeforeRecord) {
            inner.record_turn().await;
        }
        self.send(ordinal, agent, method, request, until_ms).await
    }

    async fn send(
        &self,
        ordinal: u32,
        agent: AgentRef,
        method: &str,
        request: Bytes,
        until_ms: Option<u64>,
    ) -> Result<Bytes, CallError> {
        let inner = &self.inner;
        let numbered = if planted(Bug::CallIdFromTime) { ordinal ^ milliseconds() } else { ordinal };
        let mut id = MessageId::derived(inner.parent, numbered);
        if inner.turn.is_some() {
            id = match inner.look_back(ordinal, id, &agent, method, &request).await {
                Ok(id) => id,
                Err(NotSent::Response(id, response)) => {
                    inner.begin_call_event(id, &agent, method);
                    inner.end_call_event(id, &response, true);
                    return response;
                }
                Err(NotSent::Stop(error)) => {
                    self.stop(error);
                    return std::future::pending().await;
                }
            };
        }
        inner.begin_call_event(id, &agent, method);
        let _waits = inner.turn.as_ref().map(|turn| turn.start_call(ordinal, id, agent.clone(), method));
        let cancel = cancel::cancel_from(&inner.router, until_ms, agent.clone(), id);
        let span = inner.tracer.start(Hop::Call, &inner.origin, &agent, method).with_message_id(id);
        let message = OutgoingMessage {
            agent,
            method: method.to_owned(),
            request,
            id,
            deadline: None,
            chain: inner.chain.clone(),
            reentries: inner.reentries_with(id),
            purpose: Purpose::Call,
            origin: inner.origin.with_trace(span.context()),
        };
        inner.reach(Moment::Before);
        let result = tokio::select! {
            result = inner.router.call(message) => result,
            never = cancel => match never {},
        };
        let result = inner.reply_of_removed_method(id, method, result).await;
        span.end(&result);
        inner.reach(Moment::After);
        inner.record_cycle(&result);
        let result = result.map_err(|error| inner.explain(ordinal, error));
        if inner.turn.is_some() {
            inner.end_call_event(id, &result, false);
            if let Err(CallError::Grid(error)) = &result
                // A purge has removed the answer that an earlier run has got, and the handler must not take that for a failure.
                && (matches!(error.reason, Reason::IdReused | Reason::ReplyErased) || error.retry() != Retry::Never)
            {
                if error.reason == Reason::IdReused {
                    let runs = &mut *inner.runs();
                    runs.made.take_back(runs.known, id);
                }
                self.stop(error.clone());
                return std::future::pending().await;
            }
            inner.runs().made.end(id, TurnReply::of(result.clone()));
        }
        result
    }
}

impl Inner {
    fn runs(&self) -> MutexGuard<'_, Runs> {
        // Locked only for a few steps that can't panic.
        self.runs.lock()
    }

    /// Pauses the handler's time limit until the result is dropped.
    fn start_waiting(&self) -> InProgress<'_> {
        self.runs().waiting += 1;
        InProgress(self)
    }

    /// Records the turn, so that it is always finished. This also commits everything on which the turn is based.
    async fn record_turn(&self) {
        if let Some(turn) = self.turn.as_ref().filter(|_| !self.is_recorded) {
            self.recorded.get_or_init(|| turn.record(None)).await;
        }
    }

    /// Returns the turn's own agent.
    fn agent(&self) -> &str {
        self.chain.last().map(AgentRef::as_str).unwrap_or_default()
    }

    /// Compares a call with those of earlier runs, and records it. Returns the id with which it is sent.
    async fn look_back(
        &self,
        ordinal: u32,
        id: MessageId,
        agent: &AgentRef,
        method: &str,
        request: &[u8],
    ) -> Result<MessageId, NotSent> {
        let request = self.router.request_digest(agent.agent_type(), method, request);
        let digest = replies::digest_of(agent, method, request);
        let (earlier, is_partial) = {
            let runs = &mut *self.runs();
            runs.last_ordinal = runs.last_ordinal.max(Some(ordinal));
            (runs.made.earlier(runs.known, id, digest, &mut runs.repeated), runs.made.is_partial)
        };
        let (id, may_be_old) = match earlier {
            Earlier::Same(MadeCall {
                id,
                end: CallEnd::Answered(Some(reply)) | CallEnd::Refused(Some(reply)),
                ..
            }) => return Err(NotSent::Response(id, reply.into_result())),
            Earlier::Same(call) => (call.id, true),
            Earlier::Other(MadeCall { callee, method: called, digest: before, .. }) => {
                let differs = replies::differences(before, digest).join(", ");
                let text = format!("{differs}; it called {callee}/{called} before, now {agent}/{method}");
                let error = GridError::new(Reason::IdReused, "").with("differs", differs);
                return Err(NotSent::Stop(self.made_another_call(ordinal, &text, error)));
            }
            Earlier::Unknown => {
                let other = match is_partial {
                    true => self.called_another(ordinal, id, agent, digest).await,
                    false => None,
                };
                if let Some(error) = other.or_else(|| self.changed_request(ordinal, agent, method)) {
                    return Err(NotSent::Stop(error));
                }
                (id, is_partial)
            }
        };
        let age_ms = self.router.now_ms().saturating_sub(self.turn_ms);
        if may_be_old && age_ms > self.router.routes().settings.repeats_ms() {
            return Err(NotSent::Stop(too_old(ordinal, agent)));
        }
        let (callee, method) = (agent.clone(), method.to_owned());
        let call = MadeCall { id, callee, method, digest, end: CallEnd::Open, is_inherited: false };
        self.runs().made.add(call);
        Ok(id)
    }

    /// Records the cycle for which a call was refused. A called handler may have returned the refusal as its own.
    fn record_cycle(&self, result: &Result<Bytes, CallError>) {
        let (reason, message) = match result {
            Err(CallError::Grid(error)) => (error.reason.as_str(), &error.message),
            Err(CallError::Agent(error)) => (&*error.reason, &error.message),
            Ok(_) => return,
        };
        if reason == Reason::CallCycle.as_str() && message.contains(CYCLE_BROKEN) {
            self.runs().cycles += message;
        }
    }

    fn reach(&self, moment: Moment) {
        if let Some(caller) = self.chain.last() {
            self.fail_points.reach(moment, Step::Call, caller);
        }
    }

    fn reentries_with(&self, call: MessageId) -> Vec<MessageId> {
        let own = self.is_reentrant.then_some(call);
        self.reentries.iter().copied().chain(own).collect()
    }

    fn refuse_inner(&self, agent: &AgentRef) -> GridError {
        let text = format!(
            "the message has entered {} while a turn of it waits for this call chain; until that turn has ended, such a \
             message calls nobody, and not {agent}: send instead, or answer and let the waiting turn call",
            self.agent()
        );
        GridError::new(Reason::ReentrantCall, text)
    }

    /// Describes a call whose id was used before by its number in the turn, because the handler's author does not know the id.
    fn explain(&self, ordinal: u32, error: CallError) -> CallError {
        match error {
            CallError::Grid(error) if error.reason == Reason::IdReused => {
                let differs = error.metadata.get("differs").cloned().unwrap_or_default();
                self.made_another_call(ordinal, &differs, error).into()
            }
            error => error,
        }
    }

    /// Returns an error if an earlier run has called another agent with the same id. The region of the agent that is called now
    /// does not know the id, so it would not notice.
    ///
    /// Regions that do not respond in time are not considered: one without a leader must not block the turn.
    async fn called_another(
        &self,
        ordinal: u32,
        id: MessageId,
        agent: &AgentRef,
        digest: u128,
    ) -> Option<GridError> {
        let found = self.router.find_message(id, Instant::now() + SEARCH_TIMEOUT).await;
        let Ok(Found::At(Whereabouts { region, slot, digest: before })) = found else { return None };
        // The agent's own region finds all other differences.
        if replies::is_for(before, agent) {
            return None;
        }
        let differs = replies::differences(before, digest).join(", ");
        let text =
            format!("{differs}; it called an agent of slot {slot} in region {region} before, now {agent}");
        let error = GridError::new(Reason::IdReused, "").with("differs", differs);
        Some(self.made_another_call(ordinal, &text, error).with("slot", slot).with("region", region))
    }

    fn made_another_call(&self, ordinal: u32, differs: &str, mut error: GridError) -> GridError {
        let (number, turn) = (u64::from(ordinal) + 1, self.message_id);
        error.message = format!(
            "call or send number {number} of the turn of message {turn} on {}: run again, the handler made another call than \
             before (what differs: {differs}). A handler may take time, chance and facts from its Context only",
            self.agent()
        );
        error.with("turn", turn).with("ordinal", number)
    }
}

fn too_old(ordinal: u32, agent: &AgentRef) -> GridError {
    let number = u64::from(ordinal) + 1;
    let text = format!(
        "call or send number {number} may have been made more than a day ago, and its answer is not kept: {agent} may have \
         forgotten it, and would do it once more. Look there, and abandon the turn"
    );
    GridError::new(Reason::IdExpired, text).with("ordinal", number)
}

fn milliseconds() -> u32 {
    std::time::UNIX_EPOCH.elapsed().map_or(0, |time| time.as_millis() as u32)
}

#[cfg(test)]
mod step_tests;
#[cfg(test)]
mod tests;
