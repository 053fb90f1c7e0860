//! A recorded turn that can't finish is stuck, and blocks its agent. See `agents::stuck`.

use super::Leadership;
use crate::{
    agents::{RunningTurn, StuckTurn},
    entries::Then,
    input::CallSummary,
};
use afdg_region_machine::{
    Op,
    op::{MarkStuck, ReleaseVersion},
    table::{recorded_turns::Stuck, replies::TurnReply},
};
use afdg_types::{AgentRef, MessageIdKind, Reason};

impl<R> Leadership<R> {
    pub(super) fn set_stuck(
        &mut self,
        agent: &AgentRef,
        turn: &RunningTurn,
        reason: Reason,
        error: String,
        calls: Option<&CallSummary>,
    ) {
        let message = &turn.message;
        let calls = calls.map(|calls| calls.made.clone()).unwrap_or_default();
        let stuck = Stuck { reason, error, since_ms: self.now.wall_ms(), calls }.bounded();
        tracing::error!(
            %agent, id = %message.id, method = message.method, %reason, error = stuck.error,
            "a turn is stuck"
        );
        let failure = TurnReply::failed(Reason::TurnStuck, stuck.error.clone());
        let handled = self.describe(message, Some(turn), false);
        self.history.add_turn(agent, handled, &failure, self.now);
        self.agents.set_stuck(agent, StuckTurn::new(agent, message, &stuck));
        self.load.remove(agent.agent_type(), message.bytes());
        // Otherwise, a faulty version would keep the turn, and with it the leadership, during its rollback.
        if message.version.is_some() && !turn.lacks_version {
            let release = ReleaseVersion { agent: agent.clone(), message_id: message.id };
            self.entries.push(Op::ReleaseVersion(release), Then::Nothing);
        }
        let mark = MarkStuck { agent: agent.clone(), message_id: message.id, stuck };
        let then = Then::StuckMarked { agent: agent.clone(), message_id: message.id };
        self.entries.push(Op::MarkStuck(mark), then);
    }

    /// Refuses calls to a stuck agent. Sends wait behind the stuck turn.
    pub(super) fn clear_queue_of_stuck(&mut self, agent: &AgentRef) {
        let (sends, calls) = self.agents.clear_queue_of_stuck(agent);
        let Some(stuck) = self.agents.stuck(agent) else { return };
        let (outcome, refusal) = (stuck.outcome().clone(), stuck.refusal().clone());
        sends.into_iter().for_each(|bytes| self.load.remove(agent.agent_type(), bytes));
        for call in calls {
            let is_own_chain = call.chain.contains(agent);
            if call.id.kind() == MessageIdKind::Derived && !is_own_chain {
                self.commit_refusal(agent, &call, refusal.clone());
                continue;
            }
            let error = if is_own_chain { &outcome } else { &refusal };
            self.reject(agent, &call, error.clone());
        }
    }
}
