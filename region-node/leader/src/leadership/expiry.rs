//! Agents that have not changed for a long time are marked, and later deleted by a turn. A task of the node finds them.

use super::Leadership;
use crate::{Ticket, effect::Effect, entries::Then, message::Message};
use afdg_region_machine::{Op, op::MarkIdle};
use afdg_types::{AgentRef, GridError, MessageKind, Reason};

impl<R> Leadership<R> {
    pub(super) fn mark_idle(&mut self, ticket: Ticket, agents: Vec<AgentRef>) {
        if self.admission.disk_full().is_some() {
            return self.effects.push(Effect::OperatorDone { ticket, is_done: false });
        }
        let op = MarkIdle { agents, now_ms: self.admission.latest_ms(self.now) };
        self.entries.push(Op::MarkIdle(op), Then::MarkedIdle { ticket });
    }

    /// Refuses an expiry behind uncommitted turns. Its turn decides by the committed rows, which lack their effects.
    pub(super) fn check_expiry(&self, agent: &AgentRef, message: &Message) -> Result<(), GridError> {
        match message.kind == MessageKind::Expire && self.agents.has_uncommitted(agent) {
            true => {
                Err(GridError::new(Reason::NotReady, "the agent has just had a turn, and may not expire"))
            }
            false => Ok(()),
        }
    }
}
