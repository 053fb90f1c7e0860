//! Actions with a retry policy, a time limit and a named limit.

use crate::{
    Context,
    error::truncated,
    host::{Permit, TimedAction, TurnFailure, TurnView, WantedPermit},
    output::{CHUNK_INVALID, Emitter, Output},
};
use afdg_types::{
    AgentError, Backoff, Code,
    limits::{ACTION_MS_MAX, STEP_RESULT_BYTES_MAX},
    named_limits,
    steps::StepResult,
};
use bytes::Bytes;
use futures::future::BoxFuture;
use serde::{Serialize, de::DeserializeOwned};
use std::{
    marker::PhantomData,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};
use tokio::time::Instant;

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(60);
const BACKOFF_DEFAULT: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(10));
/// With the limit of the total time, this bounds the number of attempts.
const PAUSE_MIN: Duration = Duration::from_millis(1);
/// Allowance for the late timers of one attempt and its pause.
const TIMER_DELAY: Duration = Duration::from_millis(100);
const TIME_MAX: Duration = Duration::from_millis(ACTION_MS_MAX);

/// A request to a service outside of the grid, for [`Context::run_action`](crate::Context::run_action) and
/// [`Context::run_all`](crate::Context::run_all).
///
/// ```text
/// let charge = Action::new("charge", |attempt| async move {
///     self.provider.charge(attempt.idempotency_key(), cents).await
/// });
/// let receipt = ctx.run_action(charge.retry(RetryPolicy::attempts(5)).timeout(2 * MINUTE)).await?;
/// ```
///
/// By default, an action has one attempt of at most 60 s. All attempts and pauses together end after [`ACTION_MS_MAX`] ms
/// (an hour), whatever the policy allows. The wait for a [named limit](Action::limit) does not count.
#[must_use = "an action does nothing until it is given to Context::run_action"]
pub struct Action<'a, T> {
    encoded: EncodedAction<'a>,
    value: PhantomData<fn() -> T>,
}

impl<'a, T: Serialize + DeserializeOwned + 'a> Action<'a, T> {
    /// Creates an action that calls `run` for each attempt. `name` must be unique among the handler's actions.
    pub fn new<F>(name: impl Into<String>, run: impl FnMut(Attempt) -> F + Send + 'a) -> Self
    where
        F: Future<Output = Result<T, AgentError>> + Send + 'a,
    {
        Self::with_code(name.into(), Box::new(Closure::<_, F, T>(run, PhantomData)))
    }
}

impl Action<'static, Bytes> {
    /// Creates an action whose attempts return encoded values.
    #[doc(hidden)] // For workers.
    pub fn encoded(name: String, code: impl ActionCode + 'static) -> Self {
        Self::with_code(name, Box::new(code))
    }
}

impl<'a, T> Action<'a, T> {
    fn with_code(name: String, code: Box<dyn ActionCode + 'a>) -> Self {
        let retry = RetryPolicy::attempts(1);
        let encoded = EncodedAction { name, code, retry, timeout: TIMEOUT_DEFAULT, limit: None };
        Self { encoded, value: PhantomData }
    }

    /// Repeats an attempt that fails or times out, unless its error is [final](AgentError::into_final).
    pub fn retry(mut self, policy: RetryPolicy) -> Self {
        self.encoded.retry = policy;
        self
    }

    /// Sets the time limit of each attempt. At the limit, the attempt's future is dropped, and the attempt fails with
    /// `ACTION_TIMED_OUT`. Its request may still take effect.
    pub fn timeout(mut self, per_attempt: Duration) -> Self {
        self.encoded.timeout = per_attempt;
        self
    }

    /// Lets each attempt wait for a permit of the limit with this name, such as `openai/acme`.
    ///
    /// An operator sets how many attempts a limit allows at once and per second in the whole cluster, with `afdg limit set`.
    /// Until then, attempts fail with `LIMIT_NOT_SET`. Actions get their permits in the order of their arrival, also after a
    /// failover, and hold their agents meanwhile.
    pub fn limit(mut self, name: impl Into<String>) -> Self {
        self.encoded.limit = Some(name.into());
        self
    }

    pub(crate) fn into_encoded(self) -> EncodedAction<'a> {
        self.encoded
    }
}

/// One attempt of an [`Action`].
#[derive(Clone, Debug)]
pub struct Attempt {
    number: u32,
    idempotency_key: String,
    traceparent: Option<String>,
    /// `None` until the attempt begins.
    emitter: Option<Arc<Emitter>>,
}

impl Attempt {
    /// Returns the number of the attempt, from 1. Only the action's result is recorded, so the numbers start again if the
    /// node fails before that.
    pub fn number(&self) -> u32 {
        self.number
    }

    /// Returns [`Context::idempotency_key`](crate::Context::idempotency_key) of the action, which is the same in all
    /// attempts.
    pub fn idempotency_key(&self) -> &str {
        &self.idempotency_key
    }

    /// Returns the header `traceparent` that continues the message's trace in the called service, if the message is traced.
    pub fn traceparent(&self) -> Option<&str> {
        self.traceparent.as_deref()
    }

    /// Passes a chunk to the streams that [follow the output](crate::Updates::follow_output). Does nothing once the attempt
    /// has ended.
    ///
    /// # Errors
    ///
    /// The final error `CHUNK_INVALID` if the value can't be encoded or exceeds
    /// [`CHUNK_BYTES_MAX`](afdg_types::limits::CHUNK_BYTES_MAX).
    pub fn emit<T: Serialize>(&self, output: &Output<T>, value: &T) -> Result<(), AgentError> {
        let encoded = crate::item::encode(value).map(|bytes| Bytes::copy_from_slice(&bytes));
        self.emit_encoded(output.name(), encoded.map_err(|error| error.to_string()))
    }

    /// [`Attempt::emit`] with the encoded value, or the reason why there is none.
    #[doc(hidden)] // For workers.
    pub fn emit_encoded(&self, output: &str, encoded: Result<Bytes, String>) -> Result<(), AgentError> {
        self.emitter.as_ref().map_or(Ok(()), |emitter| emitter.emit(output, encoded))
    }

    /// Returns the first attempt of the action with this name.
    pub(crate) fn first(context: &Context, name: &str) -> Self {
        let traceparent = context.origin().trace().map(|trace| trace.traceparent());
        Self { number: 1, idempotency_key: context.idempotency_key(name), traceparent, emitter: None }
    }
}

/// The number of attempts of an [`Action`], and the pauses between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "a policy does nothing until it is given to Action::retry"]
pub struct RetryPolicy {
    attempts_max: u32,
    backoff: Backoff,
}

impl RetryPolicy {
    /// Allows this many attempts, including the first one. 0 counts as 1. The backoff doubles from 100 ms to 10 s.
    pub const fn attempts(attempts_max: u32) -> Self {
        Self { attempts_max: if attempts_max == 0 { 1 } else { attempts_max }, backoff: BACKOFF_DEFAULT }
    }

    /// Sets the pause after the first failed attempt. It doubles after each further one, up to `max`.
    pub const fn backoff(mut self, first: Duration, max: Duration) -> Self {
        self.backoff = Backoff::new(first, max);
        self
    }

    fn pause(&self, failures: u32) -> Duration {
        self.backoff.pause(failures).max(PAUSE_MIN)
    }
}

/// The error of an attempt, or its encoded value. An attempt whose value can't be stored has still succeeded, and must
/// not be repeated.
pub type Attempted = Result<Result<StepResult, TurnFailure>, AgentError>;

/// The author's code. A boxed `FnMut` would name the lifetime in its output, and actions with different lifetimes would then
/// not fit into one list.
pub trait ActionCode: Send {
    /// Begins an attempt of the action with this name.
    fn begin<'s>(&'s mut self, name: &'s str, attempt: Attempt) -> BoxFuture<'s, Attempted>;

    /// Waits until no attempt can begin any more, because the code's process has ended.
    fn lost(&self) -> BoxFuture<'static, TurnFailure> {
        Box::pin(std::future::pending())
    }

    /// If the code's process does not respond, returns a future that waits until it does, or has ended.
    fn blocked(&self) -> Option<BoxFuture<'static, ()>> {
        None
    }
}

struct Closure<R, F, T>(R, PhantomData<fn() -> (F, T)>);

impl<R, F, T> ActionCode for Closure<R, F, T>
where
    R: FnMut(Attempt) -> F + Send,
    F: Future<Output = Result<T, AgentError>> + Send,
    T: Serialize + DeserializeOwned,
{
    fn begin<'s>(&'s mut self, name: &'s str, attempt: Attempt) -> BoxFuture<'s, Attempted> {
        let running = (self.0)(attempt);
        Box::pin(async move { running.await.map(|value| encode_result(name, Ok(value))) })
    }
}

/// Ends the output of an attempt when it is dropped.
struct Emitting(Arc<Emitter>);

impl Drop for Emitting {
    fn drop(&mut self) {
        self.0.end();
    }
}

/// An action whose attempts return encoded values.
pub(crate) struct EncodedAction<'a> {
    name: String,
    code: Box<dyn ActionCode + 'a>,
    retry: RetryPolicy,
    timeout: Duration,
    limit: Option<String>,
}

impl EncodedAction<'_> {
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Returns the action as a view runs it. `name` is a copy of its name.
    pub(crate) fn timed<'b>(
        &'b mut self,
        name: &'b str,
        first: Attempt,
        view: &'b dyn TurnView,
    ) -> TimedAction<'b> {
        let (time_max, attempts) = (self.time_max(), Arc::new(AtomicU32::new(0)));
        let run = Box::pin(self.run(first, view, Arc::clone(&attempts)));
        TimedAction { name, run, time_max, attempts }
    }

    /// Returns an upper bound for the time of all attempts and pauses.
    fn time_max(&self) -> Duration {
        let attempts = self.retry.attempts_max;
        let pauses = self.retry.pause(attempts).saturating_mul(attempts - 1);
        let running = self.timeout.saturating_add(TIMER_DELAY).saturating_mul(attempts);
        running.saturating_add(pauses).min(TIME_MAX)
    }

    async fn run(
        &mut self,
        first: Attempt,
        view: &dyn TurnView,
        attempts: Arc<AtomicU32>,
    ) -> Result<StepResult, TurnFailure> {
        let mut left = TIME_MAX;
        loop {
            let number = attempts.fetch_add(1, Ordering::Relaxed) + 1;
            let permit = self.acquire_permit(view, number).await?;
            let (began, attempt) = (Instant::now(), Attempt { number, ..first.clone() });
            let attempted = match permit {
                Ok(permit) => self.attempt(attempt, view, self.timeout.min(left), permit).await,
                Err(error) => Err(error),
            };
            let error = match attempted {
                Ok(result) => return result,
                Err(error) => error,
            };
            left = left.saturating_sub(began.elapsed());
            let pause = self.retry.pause(number);
            if error.is_final() || number >= self.retry.attempts_max || pause >= left {
                return Ok(Err(truncated(error)));
            }
            let paused = Instant::now();
            view.workflows().inspect(|workflows| workflows.report_retry(&self.name, number, &error, pause));
            view.pause_action(pause).await;
            view.workflows().inspect(|workflows| workflows.report_attempt(&self.name));
            // A pause counts in full even if a test's view has skipped it.
            left = left.saturating_sub(paused.elapsed().max(pause));
        }
    }

    /// Waits until the action's limit allows this attempt. The inner error is the attempt's.
    async fn acquire_permit(
        &mut self,
        view: &dyn TurnView,
        attempt: u32,
    ) -> Result<Result<Option<Box<dyn Permit>>, AgentError>, TurnFailure> {
        let Some(limit) = self.limit.as_deref() else { return Ok(Ok(None)) };
        if let Err(error) = named_limits::check_name(limit) {
            return Ok(Err(AgentError::invalid("LIMIT_INVALID", error.message).into_final()));
        }
        let mut lost = self.code.lost();
        loop {
            let permit = tokio::select! {
                biased;
                failure = &mut lost => return Err(failure),
                permit = view.acquire_permit(WantedPermit { limit, action: &self.name, attempt }) => permit?,
            };
            // Attempts that pile up in a blocked process would all begin at once.
            let Some(unblocked) = self.code.blocked() else { return Ok(permit) };
            permit.into_iter().flatten().for_each(Permit::release);
            unblocked.await;
        }
    }

    async fn attempt(
        &mut self,
        attempt: Attempt,
        view: &dyn TurnView,
        time_max: Duration,
        permit: Option<Box<dyn Permit>>,
    ) -> Attempted {
        let (number, emitting) =
            (attempt.number, Emitting(Arc::new(Emitter::new(view.outputs(), &self.name))));
        let attempt = Attempt { emitter: Some(Arc::clone(&emitting.0)), ..attempt };
        let attempted = within(time_max, self.code.begin(&self.name, attempt)).await;
        // The request of an attempt that has timed out, has lost its worker or was cancelled there may still be in progress.
        let has_returned = match &attempted {
            None | Some(Ok(Err(TurnFailure::Abandoned))) => false,
            Some(Err(error)) => error.reason != CHUNK_INVALID,
            Some(Ok(_)) => true,
        };
        if let Some(permit) = permit.filter(|_| has_returned) {
            permit.release();
        }
        attempted.unwrap_or_else(|| Err(timed_out(&self.name, number, time_max)))
    }
}

/// Returns `None` at the time limit. Unlike `tokio::time::timeout`, needs no timer for an attempt that is ready at once,
/// so tests can use any executor.
async fn within(limit: Duration, attempt: BoxFuture<'_, Attempted>) -> Option<Attempted> {
    let expired = async move { tokio::time::sleep(limit).await };
    tokio::select! {
        biased;
        attempted = attempt => Some(attempted),
        () = expired => None,
    }
}

fn timed_out(name: &str, number: u32, limit: Duration) -> AgentError {
    let text = format!(
        "attempt {number} of the action '{name}' has not ended within {} ms; it may still take effect",
        limit.as_millis()
    );
    // `DEADLINE_EXCEEDED` would tell clients that the outcome of their own call is unknown.
    AgentError::new(Code::Aborted, "ACTION_TIMED_OUT", text)
}

/// Returns the result that is recorded for the action with this name.
pub(crate) fn encode_result<T: Serialize + DeserializeOwned>(
    name: &str,
    result: Result<T, AgentError>,
) -> Result<StepResult, TurnFailure> {
    match result {
        Err(error) => Ok(Err(truncated(error))),
        Ok(value) => {
            checked_result(name, crate::item::encode_checked(&value, STEP_RESULT_BYTES_MAX).map(Bytes::from))
        }
    }
}

/// Returns the result that is recorded for an action that has succeeded. `encoded` is its value, or why that can't be stored.
pub fn checked_result(name: &str, encoded: Result<Bytes, String>) -> Result<StepResult, TurnFailure> {
    match encoded {
        Ok(bytes) if bytes.len() <= STEP_RESULT_BYTES_MAX => Ok(Ok(bytes)),
        Ok(bytes) => Err(TurnFailure::TooLarge(format!(
            "the result of '{name}' has {} bytes; at most {STEP_RESULT_BYTES_MAX}",
            bytes.len()
        ))),
        // As an error of the action, it would make the handler believe that the action has had no effect.
        Err(error) => Err(TurnFailure::ItemUnwritable(format!(
            "the action '{name}' has run, but its result can't be stored: {error}"
        ))),
    }
}
