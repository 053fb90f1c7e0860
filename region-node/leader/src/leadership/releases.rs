//! Turns of apps: they wait for their release, and keep it from being retired.

use super::{Leadership, operators::cancelled, turns::Run};
use crate::{
    agents::RunningTurn,
    effect::Role,
    entries::Then,
    input::{RunFailure, TurnEnd},
    overlay::TurnNumber,
};
use afdg_types::{AgentRef, MessageId};

impl<R> Leadership<R> {
    /// Returns the messages whose versions the rows may not name yet: those with a running turn, or with a suspension that is
    /// not committed.
    pub fn versions_in_progress(&self) -> Vec<(AgentRef, MessageId, u32)> {
        let running = self.agents.views().flat_map(|(agent, view)| {
            view.turns().filter_map(|turn| Some((agent.clone(), turn.message.id, turn.message.version?)))
        });
        let suspending = self.entries.follow_ups().filter_map(|then| {
            let Then::TurnSuspended(turn) = then else { return None };
            Some((turn.effects.agent.clone(), turn.handled.id, self.suspensions.version(turn.handled.id)?))
        });
        running.chain(suspending).collect()
    }

    /// Handles a turn that has ended with [`RunFailure::NoCode`]. The router repeats a call that has had no effect. Any other
    /// turn begins again, with the version that is right by now. The executor has waited, so this is no busy loop.
    pub(super) fn end_without_code(
        &mut self,
        agent: &AgentRef,
        number: TurnNumber,
        turn: RunningTurn,
        end: TurnEnd,
    ) {
        let is_being_recorded =
            |then: &Then| matches!(then, Then::TurnRecorded { turn: of } if *of == number);
        if turn.is_recorded && self.entries.follow_ups().any(is_being_recorded) {
            return self.start_over("a turn has lost its code while it was being recorded");
        }
        if self.callers.is_being_cancelled(turn.message.id) {
            return self.finish(
                agent,
                turn,
                TurnEnd { result: Err(RunFailure::Stopped(cancelled())), ..end },
            );
        }
        let RunningTurn { mut message, now_ms, seed, overlaps, is_recorded, has_chosen_version, .. } = turn;
        if let Err(RunFailure::NoCode(error)) = end.result
            && !is_recorded
            && message.send.is_none()
        {
            return self.reject(agent, &message, error);
        }
        afdg_types::sometimes!("turn: begins again for lack of its release");
        if has_chosen_version && !is_recorded {
            message.version = None;
        }
        let past_calls = end.calls.map(|calls| calls.made).unwrap_or_default();
        // Without earlier calls, nothing depends on the time of the first attempt, which may be long ago.
        let now_ms = if is_recorded || !past_calls.is_empty() { now_ms } else { self.now.wall_ms() };
        let run = Run { number: self.agents.next_turn(), now_ms, seed, overlaps, past_calls };
        self.start_turn(agent, message, run, if is_recorded { Role::Recorded } else { Role::New });
    }
}

pub(super) fn lacks_code(end: &TurnEnd) -> bool {
    matches!(end.result, Err(RunFailure::NoCode(_)))
}
