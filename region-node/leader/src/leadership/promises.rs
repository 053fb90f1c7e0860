//! Promises are completed from outside, which needs no turn.
//!
//! The host checks the value of a promise with a label before it is proposed. The leader reads the label from its own rows,
//! which contain all entries of earlier leaders. A value that fails the check leaves no trace, so the promise remains open.

use super::Leadership;
use crate::{
    callers::Acceptance,
    effect::{CheckPromise, Effect, ReadRows},
    entries::Then,
    input::Arrival,
    promise_checks::{Check, PendingCompletion},
};
use afdg_region_machine::{
    Op, OpOutcome,
    op::CompletePromise,
    table::steps::{StepKey, StepState},
};
use afdg_types::{
    GridError, MessageId, MessageKind, Reason, TypeLimit,
    steps::{Completion, PromiseId, StepResult, promise_step},
};
use bytes::Bytes;

/// What the check of a completion has found.
enum Verdict {
    Valid,
    NotOpen,
    Refused(GridError),
}

impl<R> Leadership<R> {
    /// Checks or proposes the completion of a promise. Returns `true` if the message is in flight now.
    pub(super) fn complete_promise(&mut self, arrival: Box<Arrival<R>>) -> bool {
        let (promise, result) = match self.read_completion(&arrival) {
            Ok(completion) => completion,
            Err(error) => {
                self.refuse(arrival, error);
                return false;
            }
        };
        let (agent, name) = (promise.agent.clone(), promise_step(promise.number));
        let op = CompletePromise {
            key: StepKey { agent, message_id: promise.message_id, name },
            result,
            now_ms: self.now.wall_ms(),
            message_id: arrival.message_id,
            digest: arrival.digest,
            expires_at_s: self.admission.kept_until_s(self.now, arrival.message_id),
        };
        if op.result.is_err() {
            self.propose_completion(PendingCompletion { arrival, promise, op });
            return true;
        }
        self.effects
            .push(Effect::ReadRows(ReadRows::Promise { completion: op.message_id, key: op.key.clone() }));
        self.promise_checks.start(PendingCompletion { arrival, promise, op });
        true
    }

    fn read_completion(&self, arrival: &Arrival<R>) -> Result<(PromiseId, StepResult), GridError> {
        let Completion { message_id, number, result } =
            Completion::decode(&arrival.request).map_err(|error| GridError::malformed("request", error))?;
        let promise = PromiseId { agent: arrival.agent.clone(), message_id, number };
        if arrival.message_id != promise.completion_id() {
            return Err(GridError::malformed("message_id", "the id does not belong to the promise"));
        }
        Ok((promise, result))
    }

    /// The state of the promise for the message `completion` has been read.
    pub(super) fn promise_read(&mut self, completion: MessageId, state: Option<StepState>) {
        match state {
            Some(StepState::Labelled { label }) => self.check_value(completion, label),
            Some(StepState::Open { .. }) => self.end_check(completion, Verdict::Valid),
            Some(StepState::Done(_) | StepState::Failed(_)) | None => {
                self.end_check(completion, Verdict::NotOpen)
            }
        }
    }

    /// Asks the version that will continue the promise's handler whether it can decode the value.
    fn check_value(&mut self, completion: MessageId, label: String) {
        let Some(PendingCompletion { promise, op, .. }) = self.promise_checks.get(completion) else { return };
        let (agent, id) = (promise.agent.clone(), promise.message_id);
        let value = op.result.clone().unwrap_or_default();
        let running = self.agents.running_of(&agent, id).and_then(|turn| turn.message.version);
        let begun_by = running.or_else(|| self.suspensions.version(id));
        let version = self.admission.program().version_for(agent.agent_type(), begun_by);
        let time_ms_max = self.load.limits_of(agent.agent_type()).get(TypeLimit::TurnMs);
        let check = CheckPromise { completion, agent, version, label, value, time_ms_max };
        self.effects.push(Effect::CheckPromise(check));
    }

    /// The host has checked the value of the message `completion`.
    pub(super) fn promise_checked(&mut self, completion: MessageId, result: Result<(), GridError>) {
        self.end_check(completion, result.map_or_else(Verdict::Refused, |()| Verdict::Valid));
    }

    fn end_check(&mut self, id: MessageId, verdict: Verdict) {
        let Some(Check { mut completion, later }) = self.promise_checks.take(id) else { return };
        match verdict {
            Verdict::Valid => self.propose_completion(completion),
            // The log has to confirm that this replica leads. The operation names no step, because the promise may be
            // created before it is applied, and would get an unchecked value.
            Verdict::NotOpen => {
                completion.op.key.name.clear();
                self.propose_completion(completion);
            }
            Verdict::Refused(error) => {
                let arrival = completion.arrival;
                self.load.discard(arrival.agent.agent_type(), arrival.request.len());
                self.refuse(arrival, error);
            }
        }
        for arrival in later {
            let kind = MessageKind::of(&arrival.agent, &arrival.method);
            self.look_up(arrival, kind);
        }
    }

    fn propose_completion(&mut self, PendingCompletion { arrival, promise, op }: PendingCompletion<R>) {
        // See `end_check` for the empty name.
        let late = GridError::new(Reason::NotFound, "the promise was closed, or its message had ended");
        let note = self.note_of(&arrival, op.key.name.is_empty().then_some(&late));
        let Arrival { agent, message_id, request, digest, caller, origin, .. } = *arrival;
        let held = self.holdings.add(&origin, request.len());
        self.callers.insert(message_id, &agent, digest, Acceptance::None, held);
        self.callers.add_caller(message_id, caller);
        let op = CompletePromise { now_ms: self.now.wall_ms(), ..op };
        self.entries.push_after(
            note,
            Op::CompletePromise(op),
            Then::PromiseCompleted { promise, bytes: request.len() },
        );
    }

    /// The completion of a promise is applied. `bytes` is the size of its request.
    pub(super) fn promise_completed(&mut self, promise: &PromiseId, bytes: usize, outcome: &OpOutcome) {
        let &PromiseId { ref agent, message_id, .. } = promise;
        self.load.remove(agent.agent_type(), bytes);
        let OpOutcome::Completed { was_due_ms } = outcome else {
            return self.answer(promise.completion_id(), &Err(promise.not_open().into()));
        };
        self.answer(promise.completion_id(), &Ok(Bytes::new()));
        if let Some(running) = self.agents.running_of(agent, message_id) {
            self.effects.push(Effect::PromiseCompleted { turn: running.number });
        }
        if let Some(due_ms) = was_due_ms {
            self.wake(agent, message_id, *due_ms);
        }
    }
}
