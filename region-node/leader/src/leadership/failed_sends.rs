//! A send that has failed is retried, or becomes a dead letter.

use super::Leadership;
use crate::{agents::RunningTurn, input::CallSummary, message::Message};
use afdg_region_machine::{
    op::{FailAttempt, Next},
    table::replies::TurnReply,
};
use afdg_types::{AgentRef, GridError, MessageId, MessageKind, Reason, TypeLimit, limits};

impl<R> Leadership<R> {
    /// A send's turn has failed: retries it later, or turns it into a dead letter. Until then, its sender's later sends to
    /// the agent wait.
    pub(super) fn fail_attempt(
        &mut self,
        agent: &AgentRef,
        turn: &RunningTurn,
        failure: TurnReply,
        is_hopeless: bool,
        calls: Option<&CallSummary>,
    ) {
        let Some(send) = &turn.message.send else { return };
        let retry = self.admission.program().send_retry(agent.agent_type());
        let (attempts, now_ms) = (send.attempts + 1, self.now.wall_ms());
        let is_cancelled = self.callers.is_being_cancelled(turn.message.id);
        let next = if attempts < retry.attempts_max && !is_cancelled && !is_hopeless {
            Next::TryAgain { due_ms: now_ms + retry.pause_ms(attempts) }
        } else if self.inbox.may_give_up() {
            Next::GiveUp { expires_at_s: self.admission.kept_until_s(self.now, turn.message.id) }
        } else {
            // The send must not be lost, although there is no room for another dead letter.
            Next::TryAgain { due_ms: now_ms + limits::SEND_RETRY_MS_MAX }
        };
        match (next, turn.message.sender_to_block()) {
            (Next::GiveUp { .. }, sender) => self.unblock(agent, sender, turn.message.id),
            (Next::TryAgain { .. }, Some(sender)) => self.agents.block(agent, sender, turn.message.id),
            (Next::TryAgain { .. }, None) => {}
        }
        self.accept_now(turn.message.id);
        let run = turn.past_run(&failure, calls);
        let fail = FailAttempt {
            agent: agent.clone(),
            message_id: turn.message.id,
            failure,
            had_turn: true,
            next,
            now_ms,
            run,
        };
        self.commit_failure(fail, &turn.message, Some(turn));
    }

    /// Turns a send that has no turn into a dead letter.
    pub(super) fn give_up(&mut self, agent: &AgentRef, message: &Message, error: GridError) {
        self.unblock(agent, message.sender(), message.id);
        self.accept_now(message.id);
        let text = match &message.send {
            Some(send) => send.with_last_error(error.message),
            None => error.message,
        };
        let fail = FailAttempt {
            agent: agent.clone(),
            message_id: message.id,
            failure: TurnReply::failed(error.reason, text),
            had_turn: false,
            next: Next::GiveUp { expires_at_s: self.admission.kept_until_s(self.now, message.id) },
            now_ms: self.now.wall_ms(),
            run: message.send.as_ref().and_then(|send| send.run.clone()),
        };
        self.commit_failure(fail, message, None);
    }

    /// Returns the error for a send that is older than its type allows. A suspended message has no such limit, because its
    /// handler has had effects, and has to finish.
    pub(super) fn check_age(&self, agent: &AgentRef, message: &Message) -> Result<(), GridError> {
        let (Some(send), limit) = (&message.send, TypeLimit::SendAgeS) else { return Ok(()) };
        let max_s = self.load.limits_of(agent.agent_type()).get(limit);
        if max_s == 0 || message.suspended.is_some() || !self.inbox.may_give_up() {
            return Ok(());
        }
        let age_ms = self.now.wall_ms().saturating_sub(send.ready_ms);
        if age_ms <= max_s * 1_000 {
            return Ok(());
        }
        let text = format!("the message had no successful turn within {max_s} s ({limit} of its type)");
        Err(GridError::new(Reason::SendExpired, text).with("limit", limit))
    }

    /// Lets the sends continue that have waited for the message `id`, because it has ended.
    pub(super) fn unblock(&mut self, agent: &AgentRef, sender: Option<&AgentRef>, id: MessageId) {
        for bytes in self.agents.unblock(agent, sender, id) {
            self.load.add(agent.agent_type(), bytes);
        }
    }
}

/// Returns `true` if a failed send needs another program, not another attempt. `is_reported` is the host's opinion.
pub(super) fn is_hopeless(turn: &RunningTurn, failure: &TurnReply, is_reported: bool) -> bool {
    // An undecodable record.
    if turn.message.kind == MessageKind::Record {
        return true;
    }
    match failure {
        TurnReply::Failed { reason: Reason::HandlerCrashed, .. } => true,
        // During a deployment, the next attempt may get the version that has begun the handler.
        TurnReply::Failed { reason, .. } => {
            (is_reported || *reason == Reason::RequestMalformed) && !turn.has_other_version()
        }
        // The host has ended a handler that is too long.
        TurnReply::Refused(_) => is_reported,
        TurnReply::Response(_) => false,
    }
}
