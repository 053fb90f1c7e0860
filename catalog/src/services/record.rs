//! Records an administrator's action in the audit log, for the extension that carries it out.

use super::Core;
use afdg_catalog_machine::{AdminAction, Command, ManyAction, RecordAction, Reply};
use afdg_proto::pb::internal::{RecordActionRequest, record_action_request::Action};
use afdg_types::{GridError, Reason};

impl Core {
    /// Records the action. Returns the index of the record once it is committed.
    pub(super) async fn record_action(&self, request: RecordActionRequest) -> Result<u64, GridError> {
        self.confirm_lead().await?;
        let kind = match request.action() {
            Action::RetryDeadLetters => ManyAction::RetryDeadLetters,
            Action::DropDeadLetters => ManyAction::DropDeadLetters,
            Action::RetryStuckTurns => ManyAction::RetryStuckTurns,
            Action::AbandonStuckTurns => ManyAction::AbandonStuckTurns,
            Action::CancelSchedules => ManyAction::CancelSchedules,
            Action::CancelMessages => ManyAction::CancelMessages,
            Action::DeleteAgents => ManyAction::DeleteAgents,
            Action::ImportAgents => ManyAction::ImportAgents,
            Action::RestoreBackup => ManyAction::RestoreBackup,
            Action::SeekGroup => ManyAction::SeekGroup,
            Action::PauseGroup => ManyAction::PauseGroup,
            Action::ResumeGroup => ManyAction::ResumeGroup,
            Action::DeleteGroup => ManyAction::DeleteGroup,
            Action::Unspecified => {
                let text = "the action to be recorded is missing, or this catalog is too old to know it";
                return Err(GridError::new(Reason::InvalidRequest, text).with("field", "action"));
            }
        };
        let RecordActionRequest { actor, reason, count, first, filter, .. } = request;
        let action = AdminAction::Many { kind, count, first, filter };
        let at_ms = self.world.clock.now_ms();
        match self.propose(&Command::RecordAction(RecordAction { actor, reason, action, at_ms })).await? {
            Reply::Recorded { index } => Ok(index),
            reply => Err(GridError::new(Reason::Internal, format!("a record ended as {reply:?}"))),
        }
    }
}
