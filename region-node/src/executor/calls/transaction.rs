//! The calls of a turn in a transaction.
//!
//! Such a turn is never recorded. If a call meets a conflict or a transient error, the turn is stopped, and its handler sees
//! nothing of that. Each call that the handler has begun belongs to the transaction, so the turn also waits for dropped ones.

use super::{Calls, Inner, cancel::cancel_from};
use crate::{executor::turn_handle::TurnHandle, fail_points::Moment};
use afdg_region_leader::CalledParts;
use afdg_region_machine::table::replies;
use afdg_router::OutgoingMessage;
use afdg_runtime::Hop;
use afdg_types::{
    AgentRef, CallError, GridError, MessageId, Purpose, Reason, Retry,
    limits::TRANSACTION_ATTEMPT_MS_MAX,
    transactions::{self, Attempt, CAUSE, PartAnswer, check_chain, check_size, conflict},
};
use bytes::Bytes;
use futures::{
    FutureExt, StreamExt,
    future::{BoxFuture, Shared},
    stream::FuturesUnordered,
};
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{sync::OnceCell, time::Instant};

/// The answer to a call, or the conflict that ends the attempt.
type Answer = Shared<BoxFuture<'static, Result<Arc<PartAnswer>, GridError>>>;

pub(super) struct Transaction {
    /// A root gets it from the leader before its first call.
    attempt: OnceCell<Arc<Attempt>>,
    /// The ids of the calls derive from it. Random, because a repeated call has a turn of its own.
    parent: MessageId,
    made: Mutex<Made>,
}

#[derive(Default)]
struct Made {
    by_ordinal: BTreeMap<u32, MadeCall>,
    /// See [`CalledParts::fatal`].
    fatal: Option<CallError>,
}

struct MadeCall {
    digest: u128,
    answer: Answer,
    /// The current run of the handler has made the call.
    is_reached: bool,
}

impl Transaction {
    /// `attempt` is `None` for a root.
    pub fn new(attempt: Option<Arc<Attempt>>, parent: MessageId) -> Box<Self> {
        Box::new(Self { attempt: OnceCell::new_with(attempt), parent, made: Mutex::default() })
    }

    /// The handler begins again, because its worker is lost. It gets the same answers.
    pub fn restart(&self) {
        self.made.lock().by_ordinal.values_mut().for_each(|call| call.is_reached = false);
    }

    /// Returns what the calls have answered so far.
    pub fn called(&self) -> CalledParts {
        let made = self.made.lock();
        let answers = || made.by_ordinal.values().filter_map(|call| call.answer.peek()?.as_ref().ok());
        let fatal = || answers().find(|answer| answer.ends_transaction)?.result.clone().err();
        CalledParts {
            parts: answers().flat_map(|answer| answer.parts.iter().cloned()).collect(),
            fatal: made.fatal.clone().or_else(fatal),
        }
    }
}

impl Calls {
    /// Makes the turn the root of a transaction, unless it is in one, or has begun as an ordinary turn.
    pub fn begin_transaction(&self) {
        let inner = &self.inner;
        if !inner.is_recorded && !inner.is_inner && inner.suspensions == 0 && inner.runs().made.is_empty() {
            inner.transaction.get_or_init(|| Transaction::new(None, inner.router.new_message_id()));
        }
    }

    pub fn is_in_transaction(&self) -> bool {
        self.inner.transaction.get().is_some()
    }

    pub(super) async fn call_in(
        &self,
        (transaction, turn): (&Transaction, &TurnHandle),
        ordinal: u32,
        (agent, method, request): (AgentRef, &str, Bytes),
        until_ms: Option<u64>,
    ) -> Result<Bytes, CallError> {
        let inner = &self.inner;
        check_chain(&inner.chain, &agent)?;
        inner.program.check_chain(&inner.chain, &agent)?;
        let _in_progress = inner.start_waiting();
        let attempt = transaction.attempt.get_or_init(|| turn.begin_attempt()).await;
        let id = MessageId::derived(transaction.parent, ordinal);
        let digest = replies::digest_of(
            &agent,
            method,
            inner.router.request_digest(agent.agent_type(), method, &request),
        );
        inner.begin_call_event(id, &agent, method);
        let message = || OutgoingMessage {
            chain: inner.chain.clone(),
            purpose: Purpose::Join(Arc::clone(attempt)),
            ..OutgoingMessage::call(
                agent,
                method,
                request,
                id,
                Instant::now() + Duration::from_millis(TRANSACTION_ATTEMPT_MS_MAX),
            )
        };
        let answer = match transaction
            .enter(ordinal, digest, || inner.send_joining(turn, ordinal, message(), until_ms))
        {
            Ok(Some(answer)) => answer,
            Ok(None) => return self.end_transaction().await,
            Err(error) => return self.stop_for_good(error).await,
        };
        inner.reach(Moment::Before);
        let answer = match answer.await {
            Ok(answer) => answer,
            Err(error) => return self.stop_for_good(error).await,
        };
        inner.reach(Moment::After);
        inner.end_call_event(id, &answer.result, false);
        if let (Err(error), true) = (&answer.result, answer.ends_transaction) {
            transaction.made.lock().fatal.get_or_insert_with(|| error.clone());
            return self.end_transaction().await;
        }
        answer.result.clone()
    }

    /// Waits for all answers, because a part that is not listed would end the attempt if another turn has read it.
    pub async fn await_answers_unless_stopped(&self) {
        tokio::select! {
            biased;
            _ = self.stopped() => {}
            () = self.await_answers() => {}
        }
    }

    async fn await_answers(&self) {
        let Some(transaction) = self.inner.transaction.get() else { return };
        let (mut answers, is_repeated): (FuturesUnordered<_>, _) = {
            let calls = &transaction.made.lock().by_ordinal;
            (
                calls.values().map(|call| call.answer.clone()).collect(),
                calls.values().all(|call| call.is_reached),
            )
        };
        if !is_repeated && transaction.made.lock().fatal.is_none() {
            return self.stop(took_another_course());
        }
        let _in_progress = self.inner.start_waiting();
        while let Some(answer) = answers.next().await {
            if let Err(error) = answer {
                return self.stop(error);
            }
        }
    }

    /// Stops the handler after a fatal error, which becomes the turn's result.
    async fn end_transaction<T>(&self) -> T {
        self.await_answers().await;
        self.stop_for_good(GridError::new(Reason::CallCancelled, "a call has ended the transaction")).await
    }

    async fn stop_for_good<T>(&self, error: GridError) -> T {
        self.stop(error);
        std::future::pending().await
    }
}

impl Transaction {
    /// Returns the answer to a call, which `send` makes unless an earlier run has. Returns `None` after a fatal error.
    fn enter(
        &self,
        ordinal: u32,
        digest: u128,
        send: impl FnOnce() -> Answer,
    ) -> Result<Option<Answer>, GridError> {
        let made = &mut *self.made.lock();
        if let Some(earlier) = made.by_ordinal.get_mut(&ordinal) {
            earlier.is_reached = true;
            return (earlier.digest == digest)
                .then(|| Some(earlier.answer.clone()))
                .ok_or_else(took_another_course);
        }
        if let Err(error) = check_size(made.by_ordinal.len() + 1, 0) {
            made.fatal.get_or_insert(error.into());
        }
        let answer = made.fatal.is_none().then(send);
        made.by_ordinal
            .extend(answer.clone().map(|answer| (ordinal, MadeCall { digest, answer, is_reached: true })));
        Ok(answer)
    }
}

impl Inner {
    /// The result must not refer to this turn's state, which stores it.
    fn send_joining(
        &self,
        turn: &TurnHandle,
        ordinal: u32,
        mut message: OutgoingMessage,
        until_ms: Option<u64>,
    ) -> Answer {
        let (router, turn, agent, id) =
            (Arc::clone(&self.router), turn.clone(), message.agent.clone(), message.id);
        let span = self.tracer.start(Hop::Call, &self.origin, &agent, &message.method).with_message_id(id);
        message.origin = self.origin.with_trace(span.context());
        let answer = async move {
            let _waits = turn.start_call(ordinal, id, agent.clone(), &message.method);
            let result = tokio::select! {
                result = router.call(message) => result,
                never = cancel_from(&router, until_ms, agent.clone(), id) => match never {},
            };
            let answer = answer_of(&agent, result);
            span.end_with(answer.as_ref().map_or_else(
                |error| Some(error.reason.as_str()),
                |answer| answer.result.as_ref().err().map(CallError::reason),
            ));
            answer.map(Arc::new)
        };
        answer.boxed().shared()
    }
}

fn answer_of(callee: &AgentRef, result: Result<Bytes, CallError>) -> Result<PartAnswer, GridError> {
    match result {
        Ok(answer) => transactions::decode(&answer),
        Err(CallError::Grid(error)) if error.reason == Reason::TransactionConflict => Err(error),
        Err(CallError::Grid(error)) if error.retry() != Retry::Never => {
            Err(conflict(format!("the call to {callee} has failed: {error}")).with(CAUSE, error.reason))
        }
        // The call has had no turn.
        Err(error) => {
            let ends_transaction = error.reason() == Reason::TurnTooLarge.as_str();
            Ok(PartAnswer { result: Err(error), parts: Vec::new(), ends_transaction })
        }
    }
}

fn took_another_course() -> GridError {
    conflict("a handler has lost its worker, and has made other calls when it ran again")
}
