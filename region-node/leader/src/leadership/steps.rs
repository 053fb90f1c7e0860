//! Actions, promises and waits are recorded, and messages are suspended. See
//! docs/internals/adr/0026-actions-and-promises.md.

use super::{Leadership, operators::CANCELLED};
use crate::{
    agents::RunningTurn,
    entries::Then,
    input::{CallSummary, TurnNotes},
    overlay::TurnNumber,
    suspensions::Outline,
};
use afdg_agent::host::Suspension;
use afdg_region_machine::{
    MadeCall, Op, Suspended,
    op::{CommitTurn, RecordStep, SuspendTurn},
    table::{inbox::PastRun, replies::TurnReply, steps::StepState},
};
use afdg_types::{MessageId, Reason, steps::Resumed};

impl<R> Leadership<R> {
    /// See [`crate::Input::TurnWantsStep`].
    pub(super) fn record_step(&mut self, turn: TurnNumber, mut op: RecordStep, suspends: bool) {
        let Some(running) = self.agents.running(&op.key.agent, turn) else { return };
        // A suspension can't be refused, because the handler has passed on the promise by then. So the room is checked now.
        let is_new_promise =
            matches!(op.step.state, StepState::Open { until_ms: None } | StepState::Labelled { .. });
        let needs_room = is_new_promise || suspends && running.message.suspended.is_none();
        let (agent_type, bytes) = (op.key.agent.agent_type(), running.message.bytes());
        if needs_room {
            let holder = self.holdings.holder(&running.message.origin, &self.admission.cluster().rules);
            let holder = holder.map(|holder| holder.without(bytes));
            if let Err(error) = self.suspensions.check_room(agent_type, bytes, holder, &self.holdings) {
                op.step.state = StepState::Failed(error);
            }
        }
        self.entries.push(Op::RecordStep(op), Then::TurnRecorded { turn });
    }

    /// Queues the operation that commits a turn's effects, and lets its message wait in the inbox.
    pub(super) fn suspend(
        &mut self,
        commit: CommitTurn,
        turn: &RunningTurn,
        Suspension { wait, next_ordinal, journal }: Suspension,
        calls: Option<&CallSummary>,
        notes: Option<&TurnNotes>,
    ) {
        let message = &turn.message;
        let inherited = calls.map(|calls| calls.unrepeated.clone()).filter(|calls| !calls.is_empty());
        let awaiting = notes.and_then(|notes| notes.awaiting_for(wait)).cloned();
        let suspended = Suspended {
            count: message.suspended.as_ref().map_or(1, |earlier| earlier.count.saturating_add(1)),
            version: message.version,
            chain: message.chain.clone(),
            reentries: message.reentries.clone(),
            next_ordinal,
            inherited: inherited.map(|calls| (calls, message.calls_since_ms(turn.now_ms))),
            journal,
            awaiting,
            timeline: turn.timeline.as_deref().cloned().unwrap_or_default(),
        };
        // Fails only because of a defect.
        let Ok(request) = suspended.encode() else {
            return self.start_over("a suspended message could not be encoded");
        };
        self.callers.set_bytes(message.id, request.len());
        self.suspensions.insert(&commit.agent, message.id, request.len(), Outline::of(&suspended));
        let handled = self.describe(message, Some(turn), true);
        let then = Then::TurnSuspended(self.expect_commit(&commit, message, turn.number, handled));
        let op = SuspendTurn {
            turn: commit,
            method: Resumed { method: Resumed::original(&message.method), is_call: message.is_call() }
                .to_string(),
            request,
            promise: wait.promise,
            timeout_ms: wait.timeout_ms,
            now_ms: self.now.wall_ms(),
        };
        self.entries.push(Op::SuspendTurn(Box::new(op)), then);
    }

    /// Returns the last result of a failed message. Callers must not conclude from it that the message had no effect, if it
    /// was suspended or if its attempts have made the calls of `run`.
    pub(super) fn final_failure(
        &self,
        id: MessageId,
        failure: TurnReply,
        run: Option<&PastRun>,
    ) -> TurnReply {
        let TurnReply::Failed { reason, ref message, effects_remain } = failure else { return failure };
        let why = || message.replace(CANCELLED, "the message was cancelled");
        if self.suspensions.contains(id) {
            let message = format!(
                "the handler has not finished, and its changes before its last wait remain: {}",
                why()
            );
            return TurnReply::failed(Reason::TurnAbandoned, message);
        }
        let only_reads = |call: &MadeCall| {
            self.admission.program().is_read_only(call.callee.agent_type(), &call.method) == Ok(true)
        };
        let has_effects =
            run.is_some_and(|run| run.calls.is_partial || run.calls.may_have_effect(only_reads));
        match has_effects && !effects_remain && reason != Reason::TurnAbandoned {
            true => TurnReply::failed_after_effects(reason, &why()),
            false => failure,
        }
    }
}
