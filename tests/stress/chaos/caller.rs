//! One call with its retries, and its outcome as far as the client knows it.

use afdg_proto::status::to_call_error;
use afdg_tests::client::{Client, with_key};
use afdg_types::{AgentError, CallError, GridError, Reason, Retry};
use anyhow::{Context, bail};
use parking_lot::Mutex;
use prost::Message;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;
use tonic::{Request, Status};

/// Deadline of one attempt. Until then, the grid retries by itself.
const ATTEMPT_LIMIT: Duration = Duration::from_secs(5);
/// Additional time that the client waits for a response after the deadline.
const ANSWER_GRACE: Duration = Duration::from_millis(500);
/// How long a call is repeated before the client abandons it.
pub const CALL_LIMIT: Duration = Duration::from_secs(90);
/// Pause after a failed attempt.
pub const PAUSE: Duration = Duration::from_millis(100);

#[derive(Clone, Debug, PartialEq)]
pub enum Outcome<A> {
    Answered(A),
    /// The grid reports that the call had no effect.
    NoEffect,
    Unknown,
}

/// The outcome of a call, with its start and end in nanoseconds since the run began.
#[derive(Clone, Debug)]
pub struct Called<A> {
    pub called: u64,
    pub ended: u64,
    pub outcome: Outcome<A>,
}

/// Statistics of all calls. An operation is a call with all its repetitions, and an attempt is one request.
#[derive(Clone, Debug, Default)]
pub struct Counts {
    pub operations: u64,
    pub answered: u64,
    pub no_effect: u64,
    pub unknown: u64,
    pub attempts: u64,
    /// Attempts beyond the first of their operation.
    pub repeats: u64,
    /// Attempts without an answer, by reason.
    pub reasons: BTreeMap<&'static str, u64>,
    /// Attempts with an internal error, by its text. That reason has many causes.
    pub internal: BTreeMap<String, u64>,
}

/// Calls the extensions of a grid.
pub struct Caller {
    extensions: Vec<Client>,
    began: Instant,
    counts: Mutex<Counts>,
    /// Responses that no client should ever receive.
    wrong: Mutex<Vec<String>>,
}

impl Caller {
    pub fn new(endpoints: &[String], began: Instant) -> anyhow::Result<Self> {
        let extensions = endpoints.iter().map(|endpoint| Client::lazy(endpoint)).collect::<Result<_, _>>()?;
        Ok(Self { extensions, began, counts: Mutex::default(), wrong: Mutex::default() })
    }

    pub fn counts(&self) -> Counts {
        self.counts.lock().clone()
    }

    pub fn wrong(&self) -> Vec<String> {
        self.wrong.lock().clone()
    }

    /// Records a response that breaks a promise regardless of the call's history.
    pub fn tell_wrong(&self, what: String) {
        eprintln!("WRONG: {what}");
        self.wrong.lock().push(what);
    }

    /// Nanoseconds since the run began.
    pub fn now(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }

    /// Makes one attempt without an idempotency key. `first` selects the extension, modulo their number.
    pub async fn once<Q, A>(&self, first: usize, path: &str, request: Q) -> Called<A>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        let called = self.now();
        let outcome = self.attempt(first, path, request, None).await;
        self.called(called, 1, outcome)
    }

    /// Repeats a call that only reads until it is answered, for at most [`CALL_LIMIT`].
    pub async fn read<Q, A>(&self, first: usize, path: &str, request: Q) -> Called<A>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        self.repeat(first, path, request, None).await
    }

    /// Repeats a request that is safe to repeat. Fails if it is not answered within [`CALL_LIMIT`].
    pub async fn surely<Q, A>(&self, first: usize, path: &str, request: Q) -> anyhow::Result<A>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        self.surely_unless(&[], first, path, request).await?.context("no reason is a refusal")
    }

    /// Like [`Self::surely`], but returns `None` as soon as the grid gives one of these reasons.
    pub async fn surely_unless<Q, A>(
        &self,
        refusals: &[Reason],
        first: usize,
        path: &str,
        request: Q,
    ) -> anyhow::Result<Option<A>>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        let (called, begin, mut attempts) = (self.now(), Instant::now(), 0);
        loop {
            let result = self.try_once(first + attempts, path, request.clone(), None).await;
            attempts += 1;
            let count = |outcome| self.called::<()>(called, attempts as u64, outcome);
            match result {
                Err(CallError::Grid(error)) if refusals.contains(&error.reason) => {
                    count(Outcome::NoEffect);
                    return Ok(None);
                }
                Err(error) if begin.elapsed() > CALL_LIMIT => {
                    count(Outcome::Unknown);
                    bail!("{path} was not answered within {CALL_LIMIT:?}: {error}");
                }
                Err(_) => tokio::time::sleep(PAUSE).await,
                Ok(answer) => {
                    count(Outcome::Answered(()));
                    return Ok(Some(answer));
                }
            }
        }
    }

    /// Repeats a call under an idempotency key until it is answered, for at most [`CALL_LIMIT`].
    pub async fn with_key<Q, A>(&self, first: usize, path: &str, request: Q, key: &str) -> Called<A>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        self.repeat(first, path, request, Some(key)).await
    }

    /// Like [`Self::with_key`], but the first attempt is abandoned after `patience`. With `has_deadline` the grid knows that
    /// time, and otherwise the client disconnects.
    pub async fn impatiently<Q, A>(
        &self,
        first: usize,
        path: &str,
        request: Q,
        key: &str,
        (patience, has_deadline): (Duration, bool),
    ) -> Called<A>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        let called = self.now();
        if let Ok(mut abandoned) = with_key(request.clone(), key) {
            abandoned.set_timeout(if has_deadline { patience } else { ATTEMPT_LIMIT });
            let attempt = self.extensions[first % self.extensions.len()].request::<Q, A>(path, abandoned);
            // The repeated call has the same result.
            let _ = tokio::time::timeout(patience, attempt).await;
        }
        // An earlier repeat would keep the message from being abandoned.
        tokio::time::sleep(PAUSE).await;
        let outcome = match self.with_key(first, path, request, key).await.outcome {
            Outcome::NoEffect => Outcome::Unknown,
            outcome => outcome,
        };
        Called { called, ended: self.now(), outcome }
    }

    /// Makes one attempt of a call that the agent may refuse. Each attempt counts as an operation.
    pub async fn refusable<Q, A>(
        &self,
        extension: usize,
        path: &str,
        request: Q,
        key: Option<&str>,
    ) -> Called<Result<A, AgentError>>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let called = self.now();
        let outcome = match self.try_refusable(extension, path, request, key).await {
            Ok(answer) => Outcome::Answered(Ok(answer)),
            Err(CallError::Agent(refusal)) => Outcome::Answered(Err(refusal)),
            Err(CallError::Grid(error)) if !may_have_happened(&error) => Outcome::NoEffect,
            Err(CallError::Grid(_)) => Outcome::Unknown,
        };
        self.called(called, 1, outcome)
    }

    async fn repeat<Q, A>(&self, first: usize, path: &str, request: Q, key: Option<&str>) -> Called<A>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        let (called, begin) = (self.now(), Instant::now());
        let mut may_have_happened = false;
        for attempt in 0.. {
            match self.attempt(first + attempt, path, request.clone(), key).await {
                Outcome::Answered(answer) => {
                    return self.called(called, attempt as u64 + 1, Outcome::Answered(answer));
                }
                Outcome::NoEffect => {}
                Outcome::Unknown => may_have_happened = true,
            }
            if begin.elapsed() > CALL_LIMIT {
                let outcome = if may_have_happened { Outcome::Unknown } else { Outcome::NoEffect };
                return self.called(called, attempt as u64 + 1, outcome);
            }
            tokio::time::sleep(PAUSE).await;
        }
        self.called(called, 0, Outcome::Unknown)
    }

    fn called<A>(&self, called: u64, attempts: u64, outcome: Outcome<A>) -> Called<A> {
        let mut counts = self.counts.lock();
        counts.operations += 1;
        counts.attempts += attempts;
        counts.repeats += attempts.saturating_sub(1);
        match outcome {
            Outcome::Answered(_) => counts.answered += 1,
            Outcome::NoEffect => counts.no_effect += 1,
            Outcome::Unknown => counts.unknown += 1,
        }
        drop(counts);
        Called { called, ended: self.now(), outcome }
    }

    async fn attempt<Q, A>(&self, extension: usize, path: &str, request: Q, key: Option<&str>) -> Outcome<A>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        match self.try_once(extension, path, request, key).await {
            Ok(answer) => Outcome::Answered(answer),
            Err(CallError::Grid(error)) if !may_have_happened(&error) => Outcome::NoEffect,
            Err(_) => Outcome::Unknown,
        }
    }

    /// Makes one attempt of a call that the agent must not refuse.
    async fn try_once<Q, A>(
        &self,
        extension: usize,
        path: &str,
        request: Q,
        key: Option<&str>,
    ) -> Result<A, CallError>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let result = self.try_refusable(extension, path, request, key).await;
        if let Err(CallError::Agent(refusal)) = &result {
            self.tell_wrong(format!("{path} was refused by the agent: {refusal:?}"));
        }
        result
    }

    /// Makes one attempt. Counts its error, and records one of the grid that no client may get.
    async fn try_refusable<Q, A>(
        &self,
        extension: usize,
        path: &str,
        request: Q,
        key: Option<&str>,
    ) -> Result<A, CallError>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let request = match key {
            Some(key) => with_key(request, key),
            None => Ok(Request::new(request)),
        };
        let error = match async { self.ask(extension, path, request?).await }.await {
            Ok(answer) => return Ok(answer),
            Err(status) => to_call_error(&status),
        };
        match &error {
            CallError::Agent(_) => {}
            CallError::Grid(error) => {
                *self.counts.lock().reasons.entry(error.reason.as_str()).or_default() += 1;
                match error.reason {
                    Reason::IdReused => {
                        self.tell_wrong(format!(
                            "{path}, key {key:?}: told to be another request's: {error:?}"
                        ));
                    }
                    // No fault may be blamed on a handler of the workloads.
                    Reason::HandlerPanicked => self.tell_wrong(format!("{path}, key {key:?}: {error:?}")),
                    Reason::Internal => {
                        *self.counts.lock().internal.entry(error.message.clone()).or_default() += 1;
                    }
                    _ => {}
                }
            }
        }
        Err(error)
    }

    async fn ask<Q, A>(&self, extension: usize, path: &str, mut request: Request<Q>) -> Result<A, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let extension = &self.extensions[extension % self.extensions.len()];
        request.set_timeout(ATTEMPT_LIMIT);
        tokio::time::timeout(ATTEMPT_LIMIT + ANSWER_GRACE, extension.request(path, request))
            .await
            .unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer long after the call's own limit")))
    }
}

/// Returns `false` if the grid reports that the call had no effect. If this is wrong, the history shows it.
fn may_have_happened(error: &GridError) -> bool {
    match error.retry() {
        Retry::Unknown => true,
        Retry::Same | Retry::Elsewhere => false,
        // An expired message id may have taken effect long ago. An internal error says nothing about effects.
        Retry::Never => matches!(error.reason, Reason::IdExpired | Reason::Internal),
    }
}
