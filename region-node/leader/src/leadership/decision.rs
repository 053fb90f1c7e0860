//! The decision about an ended turn. Nothing here changes the leader's state: `turns` carries the decision out.

use super::{Leadership, output::Output, topics::deletes_records};
use crate::{
    agents::RunningTurn,
    entries::schedule_bytes,
    input::{CallSummary, TurnEnd},
    message::Message,
    transactions::Hold,
};
use afdg_agent::host::{Suspension, TurnSchedule};
use afdg_region_machine::{op::ScheduleChange, table::replies::TurnReply};
use afdg_types::{
    AgentRef, CHANGED_OTHERS, GridError, MessageKind, Origin, Reason, TraceContext, limits,
    transactions::check_size,
};

/// Maximum size of a turn's effects, whatever its host allows. An entry with them must fit into a frame.
const EFFECT_BYTES_MAX: usize = limits::TURN_EFFECT_BYTES_MAX + limits::MESSAGE_BYTES_MAX;
const _: () = assert!(EFFECT_BYTES_MAX + limits::ENTRY_BYTES_TARGET + 64 * 1024 < limits::FRAME_BYTES_MAX);

const OTHERS_REMAIN: &str = ". The message has had other effects before, which remain; with a new idempotency key, it would have them again";

/// The next step for the message of an ended turn.
pub(super) enum Decision {
    /// The turn could not read its agent's rows, so this node must stop.
    StorageFailed { why: String },
    /// The message ends with an error that is not recorded.
    Reject(GridError),
    /// The turn has called other agents and can't finish, so it blocks its agent.
    Stuck { reason: Reason, error: String },
    /// The send gets another attempt, or becomes a dead letter.
    Retry(TurnReply),
    /// The changes are committed, and the message waits in the inbox.
    Suspend(Changes, Box<Suspension>),
    /// The changes are committed with the reply, which may be an error.
    Commit(Changes),
}

/// The effects of a turn that have passed all checks.
pub(super) struct Changes {
    pub output: Output,
    pub schedules: Vec<ScheduleChange>,
    /// The turn deletes its agent, which also ends the agent's timers and suspended messages.
    pub is_deletion: bool,
}

impl Changes {
    pub fn has_effects(&self) -> bool {
        self.is_deletion || self.effect_bytes() > 0
    }

    /// Returns the size of everything but the reply.
    pub fn effect_bytes(&self) -> usize {
        effect_bytes(&self.output, &self.schedules)
    }

    /// Returns the origin of the messages that follow from the turn, whose span is `trace`.
    pub fn origin(&self, turn: &RunningTurn, trace: Option<TraceContext>) -> Origin {
        let Output { sends, postponed, .. } = &self.output;
        match sends.is_empty() && postponed.is_empty() && self.schedules.is_empty() {
            true => Origin::EMPTY,
            false => turn.message.origin.with_trace(trace),
        }
    }
}

impl<R> Leadership<R> {
    /// Checks the effects of an ended turn, and decides what happens to its message.
    pub(super) fn decide(
        &self,
        agent: &AgentRef,
        turn: &RunningTurn,
        end: TurnEnd,
        calls: Option<&CallSummary>,
    ) -> Decision {
        // Turns that have called other agents are finished even if the disk is nearly full.
        let may_reject = end.needs_space
            && !deletes_records(agent, &turn.message.method)
            && !turn.is_recorded
            && turn.message.send.is_none();
        if let Some(error) = self.admission.disk_full().filter(|_| may_reject) {
            return Decision::Reject(error.clone());
        }
        let output = match (Output::of(end.result), end.conflict) {
            (Err(why), _) => return Decision::StorageFailed { why },
            (Ok(_), Some(entity)) => Output::failed(conflict(agent, &entity)),
            (Ok(output), None) => self.place_records(agent, turn, output).unwrap_or_else(Output::failed),
        };
        let is_cancelled = output.is_unfinished() && self.callers.is_being_cancelled(turn.message.id);
        let has_effects = turn.is_recorded || turn.message.suspended.is_some() || output.suspension.is_some();
        let output = if is_cancelled && has_effects { Output::failed(abandoned()) } else { output };
        decide_by_reply(turn, self.check_changes(agent, turn, output), is_cancelled, calls)
    }

    /// Checks the size of a turn's effects, and its schedules. If a check fails, the turn fails.
    fn check_changes(&self, agent: &AgentRef, turn: &RunningTurn, mut output: Output) -> Changes {
        let schedules = std::mem::take(&mut output.schedules);
        // An import keeps the agent's timers, because exports don't contain them.
        let is_deletion =
            schedules.contains(&TurnSchedule::CancelAll) && turn.message.kind != MessageKind::Import;
        let hold = turn.message.attempt().and_then(|_| self.transactions.holds.get(agent));
        let checked = match output.bytes() <= EFFECT_BYTES_MAX {
            true => self.schedules.check(
                agent,
                hold.into_iter().flat_map(Hold::schedule_changes),
                schedules,
                turn.now_ms,
            ),
            false => Err(format!("the turn's effects are too large; at most {EFFECT_BYTES_MAX} bytes fit")),
        };
        match checked.and_then(|schedules| check_transaction(turn, hold, &output, schedules)) {
            Ok(schedules) => Changes { output, schedules, is_deletion },
            Err(text) => {
                let output = Output::failed(GridError::new(Reason::TurnTooLarge, text));
                Changes { output, schedules: Vec::new(), is_deletion: false }
            }
        }
    }
}

/// Checks the size of what a turn in a transaction has done with its calls, and of its agent's parts.
fn check_transaction(
    turn: &RunningTurn,
    hold: Option<&Hold>,
    output: &Output,
    schedules: Vec<ScheduleChange>,
) -> Result<Vec<ScheduleChange>, String> {
    if turn.transaction.is_some() {
        let (called, held) =
            (turn.listed().iter().map(|part| part.bytes).sum::<usize>(), hold.map_or(0, Hold::bytes));
        check_size(turn.listed().len(), effect_bytes(output, &schedules) + called.max(held))
            .map_err(|error| error.message)?;
    }
    Ok(schedules)
}

fn effect_bytes(output: &Output, schedules: &[ScheduleChange]) -> usize {
    output.bytes() - output.reply.bytes() + schedules.iter().map(schedule_bytes).sum::<usize>()
}

fn decide_by_reply(
    turn: &RunningTurn,
    mut changes: Changes,
    is_cancelled: bool,
    calls: Option<&CallSummary>,
) -> Decision {
    changes.output.reply = match changes.output.reply {
        TurnReply::Failed { reason, message, .. } if !is_cancelled && gets_stuck(turn, reason, calls) => {
            return Decision::Stuck { reason, error: message };
        }
        TurnReply::Refused(mut error) if may_have_changed_others(turn, calls) => {
            // The handler has passed on the grid's error for one call, whose text knows nothing of the others.
            if Reason::from_text(&error.reason).is_some() && !error.metadata.contains_key(CHANGED_OTHERS) {
                error.message += OTHERS_REMAIN;
            }
            TurnReply::Refused(error.with(CHANGED_OTHERS, true))
        }
        reply => reply,
    };
    if is_retried(&turn.message, &changes.output.reply) {
        return Decision::Retry(changes.output.reply);
    }
    match changes.output.suspension.take() {
        Some(suspension) => Decision::Suspend(changes, suspension),
        None => Decision::Commit(changes),
    }
}

/// Returns `true` if the failure must not end the turn, because it has called other agents. A send is retried instead,
/// unless only this node's program can't run it.
fn gets_stuck(turn: &RunningTurn, failure: Reason, calls: Option<&CallSummary>) -> bool {
    let lacks_code = matches!(failure, Reason::UnknownType | Reason::UnknownMethod);
    turn.is_recorded && (turn.message.send.is_none() || lacks_code) && calls.is_some()
}

/// Returns `true` if the message may have had effects that a refusal does not undo.
fn may_have_changed_others(turn: &RunningTurn, calls: Option<&CallSummary>) -> bool {
    turn.message.suspended.is_some() || calls.is_some_and(|calls| calls.may_have_effect)
}

/// Returns `true` if the message gets another attempt, or becomes a dead letter, after a turn with this reply.
fn is_retried(message: &Message, reply: &TurnReply) -> bool {
    match reply {
        TurnReply::Response(_) => false,
        TurnReply::Refused(error) => !message.is_call() && !error.is_final(),
        TurnReply::Failed { .. } => message.send.is_some(),
    }
}

fn conflict(agent: &AgentRef, entity: &str) -> GridError {
    let text = format!(
        "the message has entered {agent} while a turn of it waits for this call chain, and would have changed the \
         entity '{entity}', which that turn has read: nothing of it was done. Let it change other entities, have \
         the waiting turn read after its call, or send instead of calling"
    );
    GridError::new(Reason::ReentrantConflict, text)
}

fn abandoned() -> GridError {
    let text = "an administrator has cancelled the turn; the effects of its calls and actions remain";
    GridError::new(Reason::TurnAbandoned, text)
}
