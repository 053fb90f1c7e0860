//! Maps operations to the steps of messages at which tests let the process fail.

use crate::fail_points::{FailPoints, Moment, Step};
use afdg_region_machine::{
    Op, OpOutcome,
    op::{CommitTurn, LetterVerdict, Next},
};
use afdg_types::AgentRef;

/// Aborts the process if a fail point for the operation's step is armed.
pub fn reach(fail_points: FailPoints, moment: Moment, op: &Op) {
    if let Some((step, agent)) = step_of(op) {
        fail_points.reach(moment, step, agent);
    }
}

/// Returns the step and its agent. Housekeeping, and operations for several agents, have no step.
fn step_of(op: &Op) -> Option<(Step, &AgentRef)> {
    Some(match op {
        Op::CommitTurn(turn) => (step_of_turn(turn), &turn.agent),
        Op::CommitTransaction(op) => (step_of_turn(&op.turn), &op.turn.agent),
        Op::PrepareTurn(op) => (Step::RecordTurn, &op.agent),
        Op::ResolveTurns(op) => (Step::RecordedTurn, &op.agent),
        Op::RecordTurn(op) => (Step::RecordTurn, &op.agent),
        Op::RecordStep(op) => (Step::RecordStep, &op.key.agent),
        Op::SuspendTurn(op) => (Step::Suspend, &op.turn.agent),
        Op::CompletePromise(op) => (Step::Complete, &op.key.agent),
        Op::WakeMessages(op) => (Step::Complete, &op.agent),
        Op::KeepResult(op) => (Step::Complete, &op.agent),
        // Each shares its entry with an operation that has a step, or changes no message.
        Op::RecordFinished(_)
        | Op::ForgetFinished(_)
        | Op::EraseAgent(_)
        | Op::PurgeReplies(_)
        | Op::NoteCompletion(_) => return None,
        Op::AcceptSend(op) if op.send.due_ms > op.send.accepted_ms => (Step::AcceptHeld, &op.agent),
        Op::AcceptSend(op) => (Step::Accept, &op.agent),
        Op::FailAttempt(op) => match op.next {
            Next::TryAgain { .. } => (Step::FailAttempt, &op.agent),
            Next::GiveUp { .. } => (Step::GiveUp, &op.agent),
        },
        Op::SettleSends(op) => match op.given_up {
            Some(_) => (Step::GiveUpDelivery, &op.sender),
            None => (Step::SettleSends, &op.sender),
        },
        Op::SettleDeadLetter(op) => match op.verdict {
            LetterVerdict::TryAgain => (Step::RetryDeadLetter, &op.agent),
            LetterVerdict::Drop => (Step::DropDeadLetter, &op.agent),
        },
        Op::FireSchedule(op) => (Step::FireSchedule, &op.agent),
        Op::CancelSchedule(op) => (Step::CancelSchedule, &op.agent),
        Op::MarkStuck(_)
        | Op::KeepId(_)
        | Op::ForgetIds(_)
        | Op::CollectGarbage(_)
        | Op::Recover(_)
        | Op::Restore(_)
        | Op::Shift(_)
        | Op::TrimPartition(_)
        | Op::CompactRecords(_)
        | Op::RemoveTombstones(_)
        | Op::RemoveChosenTombstones(_)
        | Op::ReplayRecords(_)
        | Op::FollowDefinitions(_)
        | Op::Upkeep(_)
        | Op::AcceptRecords(_)
        | Op::SavePositions(_)
        | Op::MarkIdle(_)
        | Op::ForgetDecisions(_)
        | Op::ReleaseVersion(_) => {
            return None;
        }
    })
}

/// Returns the first step that applies.
fn step_of_turn(turn: &CommitTurn) -> Step {
    if turn.recorded {
        Step::RecordedTurn
    } else if !turn.schedules.is_empty() {
        Step::SchedulingTurn
    } else if !turn.sends.is_empty() {
        Step::SendingTurn
    } else if turn.accepted {
        Step::InboxTurn
    } else {
        Step::Turn
    }
}

/// Returns `true` if the operation has had its effect.
pub fn is_done(outcome: &OpOutcome) -> bool {
    match outcome {
        OpOutcome::Duplicate { .. }
        | OpOutcome::RefusedBase
        | OpOutcome::RefusedOccupied
        | OpOutcome::RefusedGone
        | OpOutcome::NotFired
        | OpOutcome::NotCompleted
        | OpOutcome::NotShifted
        | OpOutcome::NotOwned
        | OpOutcome::OtherGeneration
        | OpOutcome::NotRestored => false,
        OpOutcome::Committed { .. }
        | OpOutcome::Appended { .. }
        | OpOutcome::Recorded
        | OpOutcome::Resolved { .. }
        | OpOutcome::TransactionCommitted { .. }
        | OpOutcome::Suspended { .. }
        | OpOutcome::Completed { .. }
        | OpOutcome::Woken { .. }
        | OpOutcome::Accepted
        | OpOutcome::RecordsAccepted { .. }
        | OpOutcome::AcceptedAgain { .. }
        | OpOutcome::SentAgain { .. }
        | OpOutcome::LetterIsOver { .. }
        | OpOutcome::Fired { .. }
        | OpOutcome::Cancelled { .. }
        | OpOutcome::Erased { .. }
        | OpOutcome::Done { .. } => true,
    }
}
