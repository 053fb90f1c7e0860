//! Records an administrator's action in the audit log, for the extension that carries it out.

use super::Core;
use crate::{audit_lines::AUDIT, bulk_commands::Coverage};
use afdg_catalog_machine::{AdminAction, Command, ManyAction, RecordAction, Reply};
use afdg_proto::pb::internal::{RecordActionRequest, record_action_request::Action};
use afdg_types::{GridError, Reason};

impl Core {
    /// Records the action. Returns the index of the record once it is committed.
    ///
    /// A command of several requests gets one record with its total, and a second one if it exceeds that. The server's log
    /// gets a line for each request.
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
            Action::DeleteRecords => ManyAction::DeleteRecords,
            Action::RetryMessages => ManyAction::RetryMessages,
            Action::CompletePromises => ManyAction::CompletePromises,
            Action::RejectPromises => ManyAction::RejectPromises,
            Action::SetLimit => ManyAction::SetLimit,
            Action::DeleteLimit => ManyAction::DeleteLimit,
            Action::PurgeNodes => ManyAction::PurgeNodes,
            Action::Unspecified => {
                let text = "the action to be recorded is missing, or this catalog is too old to know it";
                return Err(GridError::new(Reason::InvalidRequest, text).with("field", "action"));
            }
        };
        let Some(command) = request.command else { return self.write_record(kind, request).await };
        let count = u64::from(request.count);
        let index = match self.bulk_commands.count(&request) {
            Coverage::Recorded(index) => index,
            Coverage::None => {
                let total = u32::try_from(command.total.max(count)).unwrap_or(u32::MAX);
                let index =
                    self.write_record(kind, RecordActionRequest { count: total, ..request.clone() }).await?;
                self.bulk_commands.remember(&request, index, Some(u64::from(total) - count));
                index
            }
            Coverage::Exceeded => {
                let filter =
                    format!("a command exceeds its {}; the catalog's log has the rest", command.total);
                let index =
                    self.write_record(kind, RecordActionRequest { filter, ..request.clone() }).await?;
                self.bulk_commands.remember(&request, index, None);
                index
            }
        };
        let RecordActionRequest { actor, first, .. } = request;
        tracing::info!(target: AUDIT, index, actor, count, first, "part of an audited command");
        Ok(index)
    }

    async fn write_record(&self, kind: ManyAction, request: RecordActionRequest) -> Result<u64, GridError> {
        let RecordActionRequest { actor, reason, count, first, filter, .. } = request;
        let action = AdminAction::Many { kind, count, first, filter };
        let at_ms = self.world.clock.now_ms();
        match self.propose(&Command::RecordAction(RecordAction { actor, reason, action, at_ms })).await? {
            Reply::Recorded { index } => Ok(index),
            reply => Err(GridError::new(Reason::Internal, format!("a record ended as {reply:?}"))),
        }
    }
}
