//! Runs turns on the executor.

use super::{NodeContext, ReplyTo};
use crate::{
    apps::{code::Runner, hosted_release::Loaded},
    executor::{
        self,
        calls::{Caller, Calls},
        handler_log,
        hosted::Hosted,
        reentry::Reentry,
        tenure::Tenure,
        turn_handle::{TurnHandle, TurnProgress},
        view::{AgentRows, View},
    },
    store::disk_space::needs_space,
};
use afdg_agent::host::{Turn, TurnSchedule};
use afdg_region_leader::{
    Arrival, Overlay, Role, RunFailure, RunningHandler, RunningHandlers, StartRead, StartTurn, TurnEnd,
    TurnNumber,
};
use afdg_region_machine::{CallsMade, table::parts};
use afdg_runtime::{Hop, Span, handler_log::HandlerScope};
use afdg_types::{
    AgentRef, CallError, GridError, MessageId, MessageKind, Origin, Reason, Rows, Slot,
    planted::{Bug, planted},
    steps::Resumed,
    timeline::Timeline,
    topics::PARTITION_TYPE,
    transactions::Attempt,
};
use bytes::Bytes;
use parking_lot::Mutex;
use std::{
    collections::VecDeque,
    pin::pin,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::{sync::oneshot, task::AbortHandle, time::Instant};

/// A handler that exceeds its time limit without ever waiting is given up after this additional time. Normally, the executor
/// ends it before.
const OVERTIME: Duration = Duration::from_secs(1);
/// A read-only turn whose reads do not fit together, because turns of its agent were committed meanwhile, runs again this
/// often. Then it gets a turn like other messages.
const READ_ATTEMPTS: u32 = 4;

/// A turn on the executor. Aborted when it is dropped.
pub struct RunningTask {
    pub agent: AgentRef,
    calls: Calls,
    started: Instant,
    limit_ms: u64,
    /// When an operator has stopped the handler.
    stopped: Option<Instant>,
    task: AbortHandle,
    span: Span,
    /// One item for each record of the turn or of a step that is not applied yet, in the order of the log.
    recorded: VecDeque<oneshot::Sender<()>>,
    /// Present while the turn waits for its attempt.
    attempt: Option<oneshot::Sender<Arc<Attempt>>>,
    /// What the turn has read, if messages of its call chain may enter its agent.
    reentry: Option<Arc<Reentry>>,
    /// The same of the outer turn, for an inner turn.
    outer: Option<Arc<Reentry>>,
}

impl Drop for RunningTask {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Measures how long a handler waits for a thread.
#[derive(Clone)]
struct ThreadWait {
    since: Instant,
    waited: Arc<OnceLock<Duration>>,
    handlers: RunningHandlers,
}

impl ThreadWait {
    fn new(handlers: RunningHandlers) -> Self {
        Self { since: Instant::now(), waited: Arc::default(), handlers }
    }

    /// The handler has a thread.
    fn end(&self) -> RunningHandler {
        self.stop_measuring();
        self.handlers.start()
    }

    /// Further time does not count, because it says nothing about the node's load.
    fn stop_measuring(&self) {
        self.waited.get_or_init(|| self.since.elapsed());
    }

    fn waited(&self) -> Duration {
        self.waited.get().copied().unwrap_or_else(|| self.since.elapsed())
    }
}

impl RunningTask {
    /// Starts a turn. `outer` is the outer turn of an inner one.
    pub fn start(
        here: &Arc<NodeContext>,
        handle: TurnHandle,
        rows: AgentRows,
        start: StartTurn,
        outer: Option<&Self>,
    ) -> Self {
        let StartTurn {
            turn,
            role,
            chain,
            reentries,
            past_calls,
            is_send,
            overlay,
            turn_ms_max,
            handlers,
            program,
            attempt,
            ..
        } = start;
        let agent = turn.agent.clone();
        let is_inner = matches!(role, Role::Inner { .. });
        let span = start_span(here, &turn);
        let is_reentrant = !is_inner && attempt.is_none() && program.is_reentrant(agent.agent_type());
        let caller = Caller {
            attempt,
            agent: agent.clone(),
            message_id: turn.message_id,
            parent: turn.parent,
            seed: turn.seed.number(),
            digest: start.digest,
            first_ordinal: start.first_ordinal,
            services: Some((Arc::clone(&here.actions), rows.region)),
            suspensions: start.suspensions,
            overlaps: start.overlaps,
            chain,
            reentries,
            is_recorded: role == Role::Recorded,
            turn_ms: start.age_from_ms,
            lacks_version: start.lacks_version,
            past: past_calls,
            is_inner,
            fail_points: here.fail_points,
            origin: turn.origin.with_trace(span.context()),
            tracer: here.world.tracer.clone(),
        };
        let calls = Calls::new(caller, Arc::clone(&here.router), program, Some(handle.clone()));
        let reentry = is_reentrant.then(|| Arc::new(Reentry::default()));
        // Boxed, because the runtime would copy the large future several times.
        let run = Box::pin(run_turn(TurnTask {
            here: Arc::clone(here),
            handle,
            turn,
            view: Arc::new(View::of_turn(rows, overlay, calls.clone()).with_reentry(reentry.clone())),
            limit_ms: turn_ms_max,
            is_send,
            must_finish: is_send || role == Role::Recorded,
            digest: start.digest,
            thread_wait: ThreadWait::new(handlers),
        }));
        Self {
            agent,
            calls,
            started: Instant::now(),
            limit_ms: turn_ms_max,
            stopped: None,
            span,
            task: tokio::spawn(run).abort_handle(),
            recorded: VecDeque::new(),
            attempt: None,
            reentry,
            outer: outer.and_then(|outer| outer.reentry.clone()),
        }
    }

    pub fn wait_for_record(&mut self, recorded: oneshot::Sender<()>) {
        self.recorded.push_back(recorded);
    }

    /// The oldest record for which the turn waits is applied.
    pub fn recorded(&mut self) {
        if let Some(recorded) = self.recorded.pop_front() {
            let _ = recorded.send(());
        }
    }

    pub fn wait_for_attempt(&mut self, begun: oneshot::Sender<Arc<Attempt>>) {
        self.attempt = Some(begun);
    }

    pub fn attempt_begun(&mut self, attempt: Arc<Attempt>) {
        if let Some(begun) = self.attempt.take() {
            let _ = begun.send(attempt);
        }
    }

    /// See [`Calls::timeline`].
    pub fn timeline(&self) -> Timeline {
        self.calls.timeline()
    }

    /// A promise of the turn has its result.
    pub fn promise_completed(&self) {
        self.calls.promise_completed();
    }

    /// Inner turns up to `number` are committed.
    pub fn inner_turns_committed(&self, number: TurnNumber) {
        if let Some(reentry) = &self.reentry {
            reentry.settle(number);
        }
    }

    /// Asks the handler to stop. The turn ends with `error`, unless its result is on its way already.
    pub fn stop(&mut self, error: GridError) {
        self.stopped.get_or_insert_with(Instant::now);
        self.calls.stop(error);
    }

    /// Returns the result of the turn for the leader. `rows` are given if the disk is nearly full.
    pub fn end(
        mut self,
        here: &NodeContext,
        number: TurnNumber,
        result: executor::RunResult,
        (waited, ended): (Duration, Duration),
        rows: Option<&dyn Rows>,
    ) -> TurnEnd {
        let output = result.as_ref().ok();
        let needs_space =
            rows.zip(output).is_some_and(|(rows, output)| needs_space(rows, &self.agent, output));
        let outer = self.outer.as_ref().zip(output);
        let conflict = outer.and_then(|(outer, output)| outer.enter(number, &output.writes).err());
        here.hops.record_turn(ended.saturating_sub(here.elapsed_at(self.started)));
        let trace = self.span.context();
        end_span(here, std::mem::take(&mut self.span), &result);
        let (calls, notes) = self.calls.end();
        TurnEnd { result, waited, ended, calls, needs_space, conflict, trace, notes }
    }

    /// Returns the result of a handler that still occupies a thread although it was stopped, or has exceeded its time limit
    /// without waiting for a call.
    pub fn overdue(&self) -> Option<executor::RunResult> {
        let is_stopped = self.stopped.is_some_and(|stopped| stopped.elapsed() > OVERTIME);
        let limit = Duration::from_millis(self.limit_ms) + OVERTIME;
        let is_exceeded =
            self.calls.computes_since(self.started).is_some_and(|since| since.elapsed() > limit);
        let limit_ms = self.limit_ms;
        (is_stopped || is_exceeded).then(|| self.calls.check(Err(RunFailure::TimedOut { limit_ms })))
    }
}

/// Everything that the task of a turn owns.
struct TurnTask {
    here: Arc<NodeContext>,
    handle: TurnHandle,
    turn: Turn,
    view: Arc<View>,
    /// The handler's time limit.
    limit_ms: u64,
    is_send: bool,
    /// No caller would repeat the message if the turn could not run.
    must_finish: bool,
    /// The message's digest.
    digest: u128,
    thread_wait: ThreadWait,
}

/// Runs a turn's handler, and reports its end. A call's turn runs again if its handler panics after it has called others.
async fn run_turn(task: TurnTask) {
    let TurnTask {
        ref here, ref handle, ref turn, ref view, ref thread_wait, limit_ms, is_send, digest, ..
    } = task;
    let (hosted, calls) = (&here.hosted, view.calls());
    let result = loop {
        let while_waiting = || {
            thread_wait.stop_measuring();
            calls.pause_limit()
        };
        let passed = tokio::select! {
            biased;
            passed = here.gate.pass(turn, digest, while_waiting) => passed,
            error = calls.stopped() => Err(error),
        };
        let watch = match passed {
            Ok(watch) => watch,
            Err(error) => break Err(RunFailure::Stopped(error)),
        };
        let release = match release_of(&task).await {
            Ok(release) => release,
            Err(failure) => break Err(failure),
        };
        if hosted.is_transaction(release.as_deref(), turn) {
            calls.begin_transaction();
        }
        let started = Instant::now();
        let is_limited = || {
            let since = calls.computes_since(started);
            since.is_some_and(|since| since.elapsed() >= Duration::from_millis(limit_ms))
        };
        let wait = thread_wait.clone();
        let result = {
            // Pinned here, because `select!` would copy the large future.
            let run = pin!(executor::run(
                &hosted.handler_threads,
                (hosted.host_of(release.as_deref()), watch, scope_of(hosted, turn, release.as_deref())),
                turn.clone(),
                Arc::clone(view),
                limit_ms,
                move || wait.end(),
                is_limited,
            ));
            tokio::select! {
                result = run => result,
                error = calls.stopped() => Err(RunFailure::Stopped(error)),
                error = lost(release.as_deref()) => break Err(RunFailure::NoCode(error)),
            }
        };
        if calls.is_in_transaction() {
            Box::pin(calls.await_answers_unless_stopped()).await;
        } else if result.is_ok() {
            calls.check_unlisted().await;
        }
        if turn.agent.agent_type() == PARTITION_TYPE
            || result.as_ref().is_ok_and(|output| !output.records.is_empty())
        {
            calls.wait_for_topics().await;
        }
        let result = result.and_then(|output| view.check_steps().map(|()| output).map_err(RunFailure::Turn));
        // The handler may have ended without a response that it can't get.
        let result = calls.check(result);
        hosted.broken_handlers.note(turn, &result);
        match calls.pause_after(&result).filter(|_| !is_send) {
            Some(pause) => tokio::time::sleep(pause).await,
            None => break result,
        }
    };
    handle.report(TurnProgress::Ended {
        result,
        waited: thread_wait.waited() + calls.queued(),
        ended: Instant::now(),
    });
}

/// Returns the release that runs the turn, or `None` if the node's own program does.
async fn release_of(task: &TurnTask) -> Result<Option<Arc<Loaded>>, RunFailure> {
    let TurnTask { here, turn, view, thread_wait, must_finish, .. } = task;
    let kind = || MessageKind::of(&turn.agent, &turn.method);
    let of_turn = (turn.agent.agent_type(), turn.version);
    match here.hosted.runner(of_turn.0, of_turn.1) {
        Runner::Own => Ok(None),
        _ if matches!(kind(), MessageKind::Delete | MessageKind::Expire | MessageKind::Record) => Ok(None),
        Runner::Release(loaded) => Ok(Some(loaded)),
        Runner::Missing => {
            thread_wait.stop_measuring();
            let _paused = view.calls().pause_limit();
            tokio::select! {
                biased;
                error = view.calls().stopped() => Err(RunFailure::Stopped(error)),
                release = here.hosted.release_for(of_turn, *must_finish) => release.map_err(RunFailure::NoCode),
            }
        }
    }
}

fn scope_of(hosted: &Hosted, turn: &Turn, release: Option<&Loaded>) -> HandlerScope {
    handler_log::scope(&hosted.handler_log, turn).of_release(release.map(|loaded| loaded.name.clone()))
}

/// Waits until the turn's release has stopped. The node's own program never does.
async fn lost(release: Option<&Loaded>) -> GridError {
    match release {
        Some(loaded) => loaded.lost().await,
        None => std::future::pending().await,
    }
}

type ReadCall = Box<Arrival<ReplyTo>>;

/// A read-only turn. The leader does not know its caller any more: whoever takes the message replies.
#[derive(Clone)]
pub struct RunningRead {
    /// The message until somebody replies, and the time at which its handler started.
    message: Arc<Mutex<(Option<ReadCall>, Instant)>>,
    limit_ms: u64,
    is_overtaking_trial: bool,
}

impl RunningRead {
    /// Starts a read-only turn. `on_end` receives the time that it waited for a thread, the message if its reads never fit
    /// together, and the error that the caller got.
    pub fn start(
        here: &Arc<NodeContext>,
        rows: (AgentRows, Arc<Tenure>),
        start: StartRead<ReplyTo>,
        on_end: impl FnOnce(Duration, Option<ReadCall>, Option<Box<CallError>>) + Send + 'static,
    ) -> Self {
        let StartRead { message, turn, turn_ms_max, handlers, overlay, is_overtaking_trial, .. } = start;
        let (chain, reentries, digest) = (message.chain.clone(), message.reentries.clone(), message.digest);
        let read = Self {
            message: Arc::new(Mutex::new((Some(message), Instant::now()))),
            limit_ms: turn_ms_max,
            is_overtaking_trial,
        };
        let (running, here, thread_wait) = (read.clone(), Arc::clone(here), ThreadWait::new(handlers));
        // Boxed for the same reason as a turn.
        tokio::spawn(Box::pin(async move {
            let mut queued = Duration::ZERO;
            let waits = (&thread_wait, &mut queued);
            let (again, error) =
                running.run(&here, rows, turn, (chain, reentries, digest), overlay, waits).await;
            on_end(thread_wait.waited() + queued, again, error);
        }));
        read
    }

    /// Runs the handler and replies. Returns the message if it needs a normal turn, and the error if it has failed.
    async fn run(
        &self,
        here: &NodeContext,
        (rows, tenure): (AgentRows, Arc<Tenure>),
        turn: Turn,
        (chain, reentries, digest): (Vec<AgentRef>, Vec<MessageId>, u128),
        overlay: Overlay,
        (thread_wait, queued): (&ThreadWait, &mut Duration),
    ) -> (Option<ReadCall>, Option<Box<CallError>>) {
        let watch = match here.gate.pass(&turn, digest, || thread_wait.stop_measuring()).await {
            Ok(watch) => watch,
            Err(error) => return (None, self.reply(Err(error.into()))),
        };
        let release = match here.hosted.release_for((turn.agent.agent_type(), turn.version), false).await {
            Ok(release) => release,
            Err(error) => return (None, self.reply(Err(error.into()))),
        };
        let (release, program) = (release.as_deref(), Arc::clone(&here.hosted.code().program));
        if here.hosted.is_transaction(release, &turn) || self.may_miss_parts(&rows) {
            return (self.message.lock().0.take(), None);
        }
        for _ in 0..READ_ATTEMPTS {
            // Another attempt may make other calls, so its calls get new ids.
            let parent = MessageId::from_router(turn.now_ms, here.world.entropy.random_u128());
            let span = start_span(here, &turn);
            let caller = Caller {
                attempt: None,
                agent: turn.agent.clone(),
                message_id: turn.message_id,
                parent,
                chain: chain.clone(),
                reentries: reentries.clone(),
                is_recorded: false,
                turn_ms: 0,
                seed: 0,
                digest: 0,
                first_ordinal: 0,
                services: Some((Arc::clone(&here.actions), rows.region)),
                suspensions: 0,
                // It never runs again, so the order of its results needs no record.
                overlaps: true,
                past: CallsMade::default(),
                is_inner: false,
                fail_points: here.fail_points,
                origin: turn.origin.with_trace(span.context()),
                tracer: here.world.tracer.clone(),
                lacks_version: false,
            };
            self.message.lock().1 = Instant::now();
            let calls = Calls::new(caller, Arc::clone(&here.router), Arc::clone(&program), None);
            let view = Arc::new(match overlay.is_empty() {
                true => View::of_read(rows.clone(), calls.clone()),
                // Only if a bug is planted.
                false => View::of_turn(rows.clone(), overlay.clone(), calls.clone()),
            });
            let wait = thread_wait.clone();
            let result = {
                let run = pin!(executor::run(
                    &here.hosted.handler_threads,
                    (here.hosted.host_of(release), watch.clone(), scope_of(&here.hosted, &turn, release)),
                    turn.clone(),
                    Arc::clone(&view),
                    self.limit_ms,
                    move || wait.end(),
                    || true,
                ));
                tokio::select! {
                    biased;
                    result = run => result,
                    error = lost(release) => return (None, self.reply(Err(error.into()))),
                }
            };
            *queued += calls.queued();
            end_span(here, span, &result);
            if let Err(error) = tenure.confirm(Slot::of(&turn.agent)) {
                return (None, self.reply(Err(error.into())));
            }
            let result = match view.is_consistent() {
                Ok(true) => result,
                Ok(false) => continue,
                Err(failure) => Err(RunFailure::Turn(failure)),
            };
            here.hosted.broken_handlers.note(&turn, &result);
            let response = response_of(result).map(|response| match self.is_overtaking_trial {
                true => [afdg_types::http::HAS_OVERTAKEN, &response].concat().into(),
                false => response,
            });
            return (None, self.reply(response));
        }
        (self.message.lock().0.take(), None)
    }

    /// Returns `true` for a stale read of an agent that a transaction holds. That may have responded long ago. For other reads,
    /// the leader has checked this.
    fn may_miss_parts(&self, rows: &AgentRows) -> bool {
        let is_stale = self.message.lock().0.as_ref().is_some_and(|call| call.max_staleness.is_some());
        is_stale
            && !planted(Bug::ReadIgnoresParts)
            && parts::any(rows.rows.as_ref(), &rows.agent) != Ok(false)
    }

    /// Returns the error of the response.
    fn reply(&self, response: Result<Bytes, CallError>) -> Option<Box<CallError>> {
        let error = response.as_ref().err().cloned().map(Box::new);
        // If the message is gone, the handler was given up and its caller has an error.
        if let Some(message) = self.message.lock().0.take() {
            message.caller.reply_to.reply(response, None);
        }
        error
    }

    /// Returns `false` if somebody has replied.
    pub fn is_running(&self) -> bool {
        self.message.lock().0.is_some()
    }

    /// Replies with an error if the handler has exceeded its time limit and still occupies a thread. Returns `true` if so.
    pub fn give_up_if_exceeded(&self) -> bool {
        let limit_ms = self.limit_ms;
        let message = {
            let mut message = self.message.lock();
            let is_exceeded = message.1.elapsed() > Duration::from_millis(limit_ms) + OVERTIME;
            message.0.take_if(|_| is_exceeded)
        };
        let Some(message) = message else { return false };
        tracing::warn!(agent = %message.agent, limit_ms, "a handler computes without waiting and keeps a thread");
        message.caller.reply_to.reply(self.timed_out(), None);
        true
    }

    /// Returns the reply to a read that is given up.
    pub fn timed_out(&self) -> Result<Bytes, CallError> {
        response_of(Err(RunFailure::TimedOut { limit_ms: self.limit_ms }))
    }
}

fn start_span(here: &NodeContext, turn: &Turn) -> Span {
    here.world
        .tracer
        .start(Hop::Turn, &turn.origin, &turn.agent, Resumed::original(&turn.method))
        .with_message_id(turn.message_id)
}

/// Ends a turn's span, and adds a span for each schedule that the turn sets.
fn end_span(here: &NodeContext, span: Span, result: &executor::RunResult) {
    let Some(context) = span.context() else { return };
    let output = match result {
        Ok(output) => output,
        Err(failure) => return span.end(&response_of(Err(failure.clone()))),
    };
    let origin = Origin::EMPTY.with_trace(Some(context));
    for schedule in &output.schedules {
        if let TurnSchedule::Set { name, agent, method, .. } = schedule {
            let set = here.world.tracer.start(Hop::Schedule, &origin, agent, method);
            set.with("afdg.schedule", || name.clone()).end_with(None);
        }
    }
    span.end_with(output.reply.as_ref().err().map(|refusal| refusal.reason.as_str()));
}

fn response_of(result: executor::RunResult) -> Result<Bytes, CallError> {
    match result {
        Ok(output) => output.reply.map_err(CallError::Agent),
        Err(failure) => {
            let error = failure.into_error().unwrap_or_else(|why| {
                GridError::new(Reason::OutcomeUnknown, format!("this node's storage failed: {why}"))
            });
            Err(error.into())
        }
    }
}
