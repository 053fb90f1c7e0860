//! The interface between a handler and the grid.

mod actions;
mod batches;
mod encoded;
mod entities;
mod events;
mod named_promises;
mod named_sends;
mod outputs;
mod outside;
mod overlapping;
mod patches;
mod publish;
mod record_info;
mod signals;
mod steps;
mod waits;

pub use entities::{ENTITIES_LISTED_MAX, EntityPage};
pub use outside::Promise;
pub use overlapping::Ended;
pub use record_info::RecordInfo;
pub use signals::check_signal_position;

use crate::{
    call::{Call, Target},
    declared::Declared,
    due_times::DueTimes,
    entity::Entity,
    error::{CallError, refusal_of, truncated},
    host::{Turn, TurnFailure, TurnOutput, TurnRecord, TurnSchedule, TurnSend, TurnView},
    labels::Labels,
    list,
    random::Random,
    schedule::{Schedule, ScheduleError, check_name},
    store::Store,
};
use afdg_types::{
    AgentError, AgentRef, GridError, MessageId, Origin, Reason,
    limits::{
        MESSAGE_BYTES_MAX, SCHEDULE_REQUEST_BYTES_MAX, SEND_DELAY_MS_MAX, TURN_CALLS_MAX,
        TURN_CALLS_PARALLEL_MAX, TURN_SCHEDULE_CHANGES_MAX,
    },
};
use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream};
use prost::Message;
use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, SystemTime},
};

/// Access to the agent's data and to the grid during one turn.
///
/// A handler must take time and random numbers from its context only. A turn that runs again, for example on
/// the region's next leader, then makes the same decisions.
///
/// Methods with an effect take `&mut self`, so a handler runs them one at a time and in the same order on
/// every run. That order determines the ids of its calls. To call several agents in parallel, use
/// [`Context::call_all`] or [`Tasks`](crate::Tasks).
///
/// The turn's changes take effect together when the handler returns `Ok`. They are discarded if the
/// handler returns `Err`, or if any method of the context failed for a reason of the grid (storage, a
/// limit, a write in a read-only method), even if the handler ignored that error. Called agents keep their
/// changes in either case, unless the method has the option `(afdg.transaction)`.
pub struct Context {
    agent: AgentRef,
    method: String,
    message_id: MessageId,
    parent: MessageId,
    origin: Origin,
    /// See [`Context::is_personal`].
    is_personal: AtomicBool,
    now_ms: u64,
    random: Random,
    read_only: bool,
    /// Number of calls and sends so far.
    messages: u32,
    sends: Vec<TurnSend>,
    schedules: Vec<TurnSchedule>,
    records: Vec<TurnRecord>,
    /// Bytes of sends, schedule changes and records so far.
    send_bytes: usize,
    failure: Option<TurnFailure>,
    /// Failures that the handler may handle, each with the error that the handler got for it. Only the last
    /// [`TURN_CALLS_MAX`] are kept, which is enough for those of all calls.
    recoverable: VecDeque<(AgentError, TurnFailure)>,
    steps: steps::Steps,
    /// The outputs that the handler has read, each with the cursor at its end.
    followed: Vec<(String, Option<crate::Cursor>)>,
    pub(crate) store: Store,
    pub(crate) declared: Declared,
    pub(crate) labels: Labels,
}

impl Context {
    /// Creates the context of one turn. Called by hosts.
    pub fn new(turn: &Turn, view: Arc<dyn TurnView>) -> Self {
        Self {
            agent: turn.agent.clone(),
            method: turn.method.clone(),
            message_id: turn.message_id,
            parent: turn.parent,
            origin: turn.origin.clone(),
            is_personal: AtomicBool::new(false),
            now_ms: turn.now_ms,
            random: Random::new(turn.seed),
            read_only: turn.read_only,
            messages: 0,
            sends: Vec::new(),
            schedules: Vec::new(),
            records: Vec::new(),
            send_bytes: 0,
            failure: None,
            recoverable: VecDeque::new(),
            steps: steps::Steps::default(),
            followed: Vec::new(),
            store: Store::new(view, turn.bounds).for_turn(turn.seed, turn.now_ms),
            declared: Declared::default(),
            labels: Labels::default(),
        }
    }

    /// Returns this agent.
    pub fn agent(&self) -> &AgentRef {
        &self.agent
    }

    /// Returns this agent's key.
    pub fn key(&self) -> &str {
        self.agent.key()
    }

    /// Returns the id of the message that this turn handles. A message that is delivered again keeps its id.
    pub fn message_id(&self) -> MessageId {
        self.message_id
    }

    /// Returns the verified identity of the client whose request has caused this turn, such as `cert:alice`,
    /// `token:report` or `jwt:SUBJECT`. Returns `None` if the client is anonymous.
    ///
    /// Calls, sends and schedules pass the identity on. So the client may have called another agent, and its
    /// certificate or token may have expired since.
    pub fn caller(&self) -> Option<&str> {
        self.mark_personal();
        self.origin.caller()
    }

    /// Returns the value of the client's gRPC metadata `afdg-meta-NAME`. `name` is case-insensitive.
    ///
    /// Metadata is passed on like [`Context::caller`]. The client chooses the values, and nothing verifies them.
    pub fn metadata(&self, name: &str) -> Option<&str> {
        self.mark_personal();
        let mut entries = self.origin.metadata().iter();
        entries.find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, value)| value.as_str())
    }

    /// Returns the values of a claim of the client's JSON web token, such as its roles. The result is empty unless the token
    /// has the claim and the extension's setting `jwt.claims` lists it.
    ///
    /// Claims are verified, and are passed on like [`Context::caller`].
    pub fn claims(&self, name: &str) -> Vec<&str> {
        self.mark_personal();
        self.origin.claims().filter(|(known, _)| *known == name).flat_map(|(_, values)| values).collect()
    }

    /// Returns `true` if the handler's result may depend on the client: the handler has read the identity or the
    /// metadata, or has passed them on with a call.
    pub(crate) fn is_personal(&self) -> bool {
        self.is_personal.load(Ordering::Relaxed)
    }

    fn mark_personal(&self) {
        self.is_personal.store(true, Ordering::Relaxed);
    }

    /// Returns the time of the turn. It is constant during the turn, and the same if the turn runs again, so
    /// it can lag behind the wall clock.
    pub fn now(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(self.now_ms)
    }

    /// Returns [`Context::now`] in milliseconds since the Unix epoch.
    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Returns the turn's next random number. A turn that runs again gets the same numbers.
    ///
    /// The generator is cryptographic, so the numbers can serve for secret links and codes.
    pub fn random_u64(&mut self) -> u64 {
        self.random.next_u64()
    }

    /// Returns the agent's entity with this key, which must have 1 to 255 bytes. An entity exists
    /// once it has an item.
    pub fn entity<'a>(&'a mut self, key: &'a str) -> Entity<'a> {
        Entity::new(self, key)
    }

    /// Calls another agent and waits for its response.
    ///
    /// The call takes effect at most once, however often this turn runs, and exactly once if it returns a
    /// response. A turn that has called another agent is finished even if its own caller disconnects or the
    /// region's leader dies. Read-only methods are the exception: they can call read-only methods only, and
    /// are not resumed.
    ///
    /// For a timeout, use [`Context::call_all_within`], not `tokio::time::timeout` or `select!`. A dropped call may still
    /// take effect, and fails the turn at a later [wait](Context::wait) that releases the agent.
    pub async fn call<R: Message + Default>(&mut self, call: Call<R>) -> Result<R, CallError> {
        match self.call_all(vec![call]).await.pop() {
            Some(result) => result,
            None => Err(CallError::grid(Reason::Internal, "a call has no result")),
        }
    }

    /// Calls agents in parallel, at most [`TURN_CALLS_PARALLEL_MAX`] at a time, and waits for all of them.
    ///
    /// Returns one result for each call, in the order of `calls`. A turn can make at most [`TURN_CALLS_MAX`]
    /// calls and sends; exceeding this limit fails the turn.
    pub async fn call_all<R: Message + Default>(&mut self, calls: Vec<Call<R>>) -> Vec<Result<R, CallError>> {
        self.call_all_limited(TURN_CALLS_PARALLEL_MAX, calls).await
    }

    /// [`Context::call_all`] with a timeout, which starts at [`Context::now`].
    ///
    /// When the timeout expires, each call that still waits for its agent's turn ends with the error
    /// `CALL_CANCELLED`. Such a call has had no effect and never will. A call whose handler already runs is
    /// finished, with all the calls that this handler makes.
    ///
    /// This method waits for the final result of every call, so it can return later than `within`. A
    /// turn that runs again gets the same results. In a [`TestGrid`](crate::testing::TestGrid) the
    /// timeout has no effect.
    pub async fn call_all_within<R: Message + Default>(
        &mut self,
        within: Duration,
        calls: Vec<Call<R>>,
    ) -> Vec<Result<R, CallError>> {
        let within_ms = u64::try_from(within.as_millis()).unwrap_or(u64::MAX);
        let until_ms = self.now_ms.saturating_add(within_ms);
        self.call_parallel(TURN_CALLS_PARALLEL_MAX, &|_| Some(until_ms), calls).await
    }

    /// [`Context::call_all`] with at most `parallel_max` calls in flight, for calls that are expensive for
    /// the called agents. Values outside of 1 to [`TURN_CALLS_PARALLEL_MAX`] are clamped.
    pub async fn call_all_limited<R: Message + Default>(
        &mut self,
        parallel_max: usize,
        calls: Vec<Call<R>>,
    ) -> Vec<Result<R, CallError>> {
        self.call_parallel(parallel_max, &|_| None, calls).await
    }

    /// Calls agents in parallel, with at most `parallel_max` calls in flight. `until_ms` returns the deadline of the call
    /// at an index.
    async fn call_parallel<R: Message + Default>(
        &mut self,
        parallel_max: usize,
        until_ms: &(dyn Fn(usize) -> Option<u64> + Sync),
        calls: Vec<Call<R>>,
    ) -> Vec<Result<R, CallError>> {
        self.mark_personal();
        if self.read_only {
            self.check_reads(calls.iter().filter_map(|call| call.target().ok()));
        }
        let Some(first) = self.number_messages(calls.len()) else {
            // A failed turn can't commit, so it must not cause further changes in other agents.
            return calls.into_iter().map(|_| Err(self.failure_error())).collect();
        };
        let (view, count) = (Arc::clone(self.store.view()), calls.len());
        let answers = (first..).zip(calls).map(|(ordinal, call)| {
            let view = view.clone();
            async move {
                let Target { agent, method, request } = call.target()?;
                let answer = match until_ms((ordinal - first) as usize) {
                    None => view.call(ordinal, agent, &method, request).await?,
                    Some(until_ms) => view.call_until(ordinal, agent, &method, request, until_ms).await?,
                };
                Ok((method, answer))
            }
        });
        let answers = stream::iter(answers).buffered(parallel_max.clamp(1, TURN_CALLS_PARALLEL_MAX));
        let answers: Vec<Result<(String, Bytes), CallError>> =
            match self.outside(true, answers.collect().map(Ok)).await {
                Ok(answers) => answers,
                Err(failure) => vec![Err(CallError::Agent(self.fail(failure))); count],
            };
        let given = answers.iter().flatten().map(|(_, answer)| answer.len()).sum();
        if let Err(failure) = self.store.count_given(given) {
            self.fail(failure);
        }
        let decode =
            |answer: Result<_, _>| answer.and_then(|(method, answer)| self.decode_response(method, answer));
        answers.into_iter().map(decode).collect()
    }

    pub(crate) fn decode_response<R: Message + Default>(
        &mut self,
        method: String,
        response: Bytes,
    ) -> Result<R, CallError> {
        R::decode(response).map_err(|error| {
            let failure = TurnFailure::ResponseMalformed { method, error: error.to_string() };
            CallError::Agent(self.fail_unless_handled(failure))
        })
    }

    /// Sends a message to another agent, or to this one, and returns without waiting for a response.
    ///
    /// The message leaves when this turn is committed, and takes effect exactly once. Messages from this
    /// agent to the same receiver take effect in the order in which they were sent. If the receiver's turn
    /// fails or refuses, the message is retried with backoff, and becomes a dead letter after the last
    /// attempt. A [final](AgentError::into_final) refusal ends it at once. The response is recorded under the returned
    /// message id.
    ///
    /// Each send counts towards the turn's limit of [`TURN_CALLS_MAX`] calls and sends. The total size of a
    /// turn's sends and schedules is limited by `turn_effect_bytes_max` of the agent type.
    pub fn send<R: Message + Default>(&mut self, call: Call<R>) -> Result<MessageId, CallError> {
        self.send_after(Duration::ZERO, call)
    }

    /// [`Context::send`] with a delay, which starts at [`Context::now`].
    ///
    /// Delayed messages take effect in the order of their due times. A delay of more than
    /// [`SEND_DELAY_MS_MAX`] ms (366 days) is an error. To cancel the message later, use [`Context::send_named`].
    pub fn send_after<R: Message + Default>(
        &mut self,
        delay: Duration,
        call: Call<R>,
    ) -> Result<MessageId, CallError> {
        let (target, delay_ms) = (call.target()?, checked_delay_ms(delay)?);
        self.check_writable().map_err(CallError::Agent)?;
        let Some(ordinal) = self.number_messages(1) else { return Err(self.failure_error()) };
        let Target { agent, method, request } = target;
        let send = TurnSend { ordinal, agent, method, request, delay_ms };
        self.count_bytes(send.bytes())?;
        self.sends.push(send);
        Ok(MessageId::of_send(self.parent, ordinal))
    }

    fn count_bytes(&mut self, bytes: usize) -> Result<(), CallError> {
        self.send_bytes += bytes;
        let max = self.store.bounds().effect_bytes_max;
        if self.send_bytes > max {
            let text = format!("the turn sends more than {max} bytes of messages and records");
            return Err(CallError::Agent(self.fail(TurnFailure::TooLarge(text))));
        }
        Ok(())
    }

    /// Sets a schedule: whenever it is due, the message is sent as with [`Context::send`], to this
    /// agent or to another.
    ///
    /// The schedule starts when this turn is committed, and survives restarts of all servers. It ends when it
    /// is cancelled or when its end time has passed.
    ///
    /// A schedule replaces an earlier one with the same name. If both have the same timing, start and end,
    /// the next due time is kept, so a handler can set its schedules on every turn. Otherwise the new
    /// schedule starts from the beginning.
    ///
    /// An agent can have at most [`AGENT_SCHEDULES_MAX`](afdg_types::limits::AGENT_SCHEDULES_MAX) schedules.
    /// A turn that would exceed this limit fails.
    pub fn schedule<R: Message + Default>(
        &mut self,
        name: impl Into<String>,
        schedule: Schedule,
        call: Call<R>,
    ) -> Result<(), ScheduleError> {
        self.set_schedule(name.into(), schedule, call.target()?)
    }

    pub(crate) fn set_schedule(
        &mut self,
        name: String,
        schedule: Schedule,
        target: Target,
    ) -> Result<(), ScheduleError> {
        let set = self.checked_schedule(name, schedule, target)?;
        Ok(self.change_schedules(set)?)
    }

    /// Returns the change that sets a schedule, if the schedule is valid.
    fn checked_schedule(
        &self,
        name: String,
        schedule: Schedule,
        target: Target,
    ) -> Result<TurnSchedule, ScheduleError> {
        check_name(&name)?;
        let Schedule { when, missed } = schedule;
        if DueTimes::of_new_schedule(&when)?.first(self.now_ms).is_none() {
            return Err(ScheduleError::NeverDue);
        }
        let Target { agent, method, request } = target;
        if request.len() > SCHEDULE_REQUEST_BYTES_MAX {
            return Err(ScheduleError::RequestTooLarge { bytes: request.len() });
        }
        Ok(TurnSchedule::Set { name, when, missed, agent, method, request })
    }

    /// Cancels the schedule with this name when the turn is committed. Does nothing if there is none.
    ///
    /// The schedule's messages that wait for a turn of this agent are cancelled too. Messages to another agent are still
    /// delivered.
    pub fn cancel_schedule(&mut self, name: impl Into<String>) -> Result<(), ScheduleError> {
        let name = name.into();
        check_name(&name)?;
        Ok(self.change_schedules(TurnSchedule::Cancel { name })?)
    }

    /// Deletes all entities and schedules of this agent when the turn is committed, and erases its earlier messages, replies,
    /// histories and log lines.
    ///
    /// An agent is never gone for good: the next message finds it without data. What the handler writes after this
    /// call is kept. Messages that the agent has sent are still delivered.
    pub async fn delete_self(&mut self) -> Result<(), AgentError> {
        self.change_schedules(TurnSchedule::CancelAll).map_err(AgentError::from)?;
        let cleared = list::clear_all(&mut self.store).await;
        cleared.map_err(|failure| self.fail(failure))
    }

    fn change_schedules(&mut self, change: TurnSchedule) -> Result<(), CallError> {
        self.check_writable().map_err(CallError::Agent)?;
        if self.failure.is_some() {
            return Err(self.failure_error());
        }
        self.count_bytes(change.bytes())?;
        self.schedules.push(change);
        if self.schedules.len() > TURN_SCHEDULE_CHANGES_MAX {
            let text = format!("a turn sets and cancels at most {TURN_SCHEDULE_CHANGES_MAX} schedules");
            return Err(CallError::Agent(self.fail_hopeless(TurnFailure::TooLarge(text))));
        }
        Ok(())
    }

    /// Reserves `count` consecutive ordinals for calls or sends and returns the first one, or `None` if the
    /// turn has failed. The ordinals are assigned before any call starts, so they do not depend on timing.
    fn number_messages(&mut self, count: usize) -> Option<u32> {
        if self.failure.is_some() {
            return None;
        }
        let first = self.messages;
        match u32::try_from(count).ok().and_then(|count| first.checked_add(count)) {
            Some(messages) if messages <= TURN_CALLS_MAX => {
                self.messages = messages;
                Some(first)
            }
            _ => {
                self.fail_hopeless(TurnFailure::TooLarge(format!(
                    "a turn can make at most {TURN_CALLS_MAX} calls and sends; this one tried {}",
                    count.saturating_add(first as usize)
                )));
                None
            }
        }
    }

    /// Fails a read-only turn that calls a writing method. Read-only turns leave no record, so repeating the
    /// message would write again.
    fn check_reads(&mut self, mut targets: impl Iterator<Item = Target>) {
        let view = self.store.view();
        let writing = targets.find(|to| view.may_write(to.agent.agent_type(), &to.method));
        if let Some(Target { agent, method, .. }) = writing {
            let (method, called) = (self.method.clone(), format!("{}/{method}", agent.agent_type()));
            self.fail(TurnFailure::ReadOnlyCalls { method, called });
        }
    }

    /// Returns the error for calls and sends after the turn has failed.
    fn failure_error(&self) -> CallError {
        if let Some(error) = self.exhaustion() {
            return CallError::Agent(error);
        }
        match &self.failure {
            Some(failure) => CallError::Grid(GridError::from(failure)),
            None => CallError::grid(Reason::Internal, "the turn has failed"),
        }
    }

    /// Fails the turn and returns the error for the handler. If the turn has failed before, the first
    /// failure is kept.
    pub(crate) fn fail(&mut self, failure: TurnFailure) -> AgentError {
        let refusal = refusal_of(GridError::from(&failure));
        self.failure.get_or_insert(failure);
        refusal
    }

    /// [`Context::fail`] for a defect of the handler that another attempt would repeat.
    fn fail_hopeless(&mut self, failure: TurnFailure) -> AgentError {
        // After an earlier failure, this one may be a mere consequence.
        if self.failure.is_none() {
            self.store.view().report_hopeless();
        }
        self.fail(failure)
    }

    /// Returns an error that the handler may handle. If the handler returns the same error instead, the turn
    /// fails with `failure`: the cause is a defect, not a decision of the handler to refuse the message.
    pub(crate) fn fail_unless_handled(&mut self, failure: TurnFailure) -> AgentError {
        let error = refusal_of(GridError::from(&failure));
        if self.recoverable.len() >= TURN_CALLS_MAX as usize {
            self.recoverable.pop_front();
        }
        self.recoverable.push_back((error.clone(), failure));
        error
    }

    /// Returns `true` if the turn has failed because it is read-only.
    #[doc(hidden)] // For workers.
    pub fn has_tried_change(&self) -> bool {
        matches!(self.failure, Some(TurnFailure::ReadOnly(_) | TurnFailure::ReadOnlyCalls { .. }))
    }

    /// Fails the turn if it is read-only.
    #[doc(hidden)] // For workers.
    pub fn check_writable(&mut self) -> Result<(), AgentError> {
        match self.read_only {
            true => Err(self.fail(TurnFailure::ReadOnly(self.method.clone()))),
            false => Ok(()),
        }
    }

    /// Ends the turn. `reply` is the handler's result. Called by hosts.
    ///
    /// Returns the reply and the turn's effects, or the failure if the turn has failed. If the reply is a
    /// refusal, the effects are discarded and the output contains none.
    pub fn finish(mut self, mut reply: Result<Bytes, AgentError>) -> Result<TurnOutput, TurnFailure> {
        // A failure would leave the turn stuck, although no other program could finish it.
        if let Some(error) = self.exhaustion() {
            (self.failure, reply) = (None, Err(error));
        }
        if let Some(failure) = self.failure {
            return Err(failure);
        }
        // A handler that returns the error of a recoverable failure has not handled it.
        if let Err(refusal) = &reply
            && let Some((_, failure)) = self.recoverable.into_iter().find(|(error, _)| error == refusal)
        {
            return Err(failure);
        }
        match reply {
            Ok(response) if response.len() > MESSAGE_BYTES_MAX => Err(TurnFailure::TooLarge(format!(
                "the response of {} has {} bytes; at most {MESSAGE_BYTES_MAX}",
                self.method,
                response.len()
            ))),
            Ok(response) => {
                let (writes, sends, schedules) = (self.store.into_writes(), self.sends, self.schedules);
                Ok(TurnOutput {
                    reply: Ok(response),
                    writes,
                    sends,
                    schedules,
                    records: self.records,
                    suspension: None,
                })
            }
            Err(refusal) => {
                let (writes, sends, schedules) = (Vec::new(), Vec::new(), Vec::new());
                Ok(TurnOutput {
                    reply: Err(truncated(refusal)),
                    writes,
                    sends,
                    schedules,
                    records: Vec::new(),
                    suspension: None,
                })
            }
        }
    }
}

/// Returns the delay of a send in milliseconds, unless it is too long.
fn checked_delay_ms(delay: Duration) -> Result<u64, CallError> {
    let delay_ms = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
    if delay_ms > SEND_DELAY_MS_MAX {
        let text = format!("a send can be delayed by at most {SEND_DELAY_MS_MAX} ms; got {delay_ms}");
        return Err(CallError::grid(Reason::RequestMalformed, text));
    }
    Ok(delay_ms)
}
