//! Checks an administrator's action and records it in the audit log, with the actor and the reason.
//!
//! The action is carried out only after the record is committed. So every action has a record, but a record
//! does not prove that its action was carried out.

use crate::{
    AuditRecord, CatalogState, Refusal, Reply,
    limits::{ACTION_PART_BYTES_MAX, ACTOR_BYTES_MAX, REASON_BYTES_MAX},
};
use afdg_types::{NodeId, RegionId};
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordAction {
    pub actor: String,
    pub reason: String,
    pub action: AdminAction,
    pub at_ms: u64,
}

/// An action that an administrator can request. Variants are stored by position: add new ones at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AdminAction {
    /// Carried out by the region's leader. The catalog learns of the result from heartbeats.
    TransferLeader { region: RegionId, to: NodeId },
    /// Carried out by the leaders of the regions to which the things belong. `first` names one of them. `filter`
    /// describes how they were selected, and is empty if they were selected by name.
    Many { kind: ManyAction, count: u32, first: String, filter: String },
}

/// An action on any number of things. Variants are stored by position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ManyAction {
    RetryDeadLetters,
    DropDeadLetters,
    /// Runs the turns again.
    RetryStuckTurns,
    /// Ends the turns with an error.
    AbandonStuckTurns,
    CancelSchedules,
    /// Stops turns, or removes messages that wait for their turn.
    CancelMessages,
    DeleteAgents,
    ImportAgents,
    RestoreBackup,
    SeekGroup,
    PauseGroup,
    ResumeGroup,
    DeleteGroup,
    DeleteRecords,
    RetryMessages,
    CompletePromises,
    RejectPromises,
    SetLimit,
    DeleteLimit,
    PurgeNodes,
}

impl ManyAction {
    /// Returns the verb, and the noun in singular and plural.
    fn words(self) -> [&'static str; 3] {
        match self {
            Self::RetryDeadLetters => ["retry", "dead letter", "dead letters"],
            Self::DropDeadLetters => ["drop", "dead letter", "dead letters"],
            Self::RetryStuckTurns => ["retry", "stuck turn", "stuck turns"],
            Self::AbandonStuckTurns => ["abandon", "stuck turn", "stuck turns"],
            Self::CancelSchedules => ["cancel", "schedule", "schedules"],
            Self::CancelMessages => ["cancel", "message", "messages"],
            Self::DeleteAgents => ["delete", "agent", "agents"],
            Self::ImportAgents => ["import", "agent", "agents"],
            Self::RestoreBackup => ["restore", "backup", "backups"],
            Self::SeekGroup => ["seek", "group", "groups"],
            Self::PauseGroup => ["pause", "group", "groups"],
            Self::ResumeGroup => ["resume", "group", "groups"],
            Self::DeleteGroup => ["delete", "group", "groups"],
            Self::DeleteRecords => ["delete records of", "partition", "partitions"],
            Self::RetryMessages => ["retry", "message", "messages"],
            Self::CompletePromises => ["complete", "promise", "promises"],
            Self::RejectPromises => ["reject", "promise", "promises"],
            Self::SetLimit => ["set", "limit", "limits"],
            Self::DeleteLimit => ["delete", "limit", "limits"],
            Self::PurgeNodes => ["purge deleted data from", "node", "nodes"],
        }
    }
}

impl fmt::Display for AdminAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AdminAction::TransferLeader { region, to } => {
                write!(f, "transfer the lead of region {region} to node {to}")
            }
            AdminAction::Many { kind, count, first, filter } => {
                let [verb, one, many] = kind.words();
                let (noun, others) = if *count == 1 { (one, "") } else { (many, " and others") };
                write!(f, "{verb} {count} {noun}: {first}{others}")?;
                if filter.is_empty() { Ok(()) } else { write!(f, " ({filter})") }
            }
        }
    }
}

impl RecordAction {
    pub(crate) fn apply(self, state: &mut CatalogState, index: u64) -> Result<Reply, Refusal> {
        state.formed()?;
        check_who_and_why(&self.actor, &self.reason)?;
        match &self.action {
            AdminAction::TransferLeader { region, to } => {
                if !state.region(*region)?.replicas.contains(to) {
                    return Err(Refusal::NotAReplica { node: *to, region: *region });
                }
            }
            AdminAction::Many { first, filter, .. } => {
                check_text("names", first, ACTION_PART_BYTES_MAX)?;
                check_length("filter", filter, ACTION_PART_BYTES_MAX)?;
            }
        }
        let (actor, reason, action) = (self.actor, self.reason, self.action.to_string());
        state.audit(AuditRecord { index, at_ms: self.at_ms, actor, reason, action });
        Ok(Reply::Recorded { index })
    }
}

/// Checks that an admin action has an actor and a reason, and that neither is too long.
pub(super) fn check_who_and_why(actor: &str, reason: &str) -> Result<(), Refusal> {
    check_text("actor", actor, ACTOR_BYTES_MAX)?;
    check_text("reason", reason, REASON_BYTES_MAX)
}

fn check_text(field: &'static str, text: &str, max: usize) -> Result<(), Refusal> {
    if text.trim().is_empty() {
        let problem = "is missing: every admin action says who asks for it and why".to_owned();
        return Err(Refusal::Invalid { field, problem });
    }
    check_length(field, text, max)
}

fn check_length(field: &'static str, text: &str, max: usize) -> Result<(), Refusal> {
    if text.len() <= max {
        return Ok(());
    }
    let problem = format!("must have at most {max} bytes; got {}", text.len());
    Err(Refusal::Invalid { field, problem })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, command::assert_frozen};

    #[test]
    fn stored_bytes_never_change() {
        assert_frozen(
            Command::RecordAction(RecordAction {
                actor: "ann".to_owned(),
                reason: "why".to_owned(),
                action: AdminAction::TransferLeader { region: RegionId(4), to: NodeId(2) },
                at_ms: 1_700_000_000_000,
            }),
            "010503616e6e0377687900040280d095ffbc31",
        );
        assert_frozen(
            Command::RecordAction(RecordAction {
                actor: "ann".to_owned(),
                reason: "why".to_owned(),
                action: AdminAction::Many {
                    kind: ManyAction::CancelSchedules,
                    count: 300,
                    first: "rent of t.T/a".to_owned(),
                    filter: "type t.T".to_owned(),
                },
                at_ms: 1_700_000_000_000,
            }),
            "010503616e6e037768790104ac020d72656e74206f6620742e542f61087479706520742e5480d095ffbc31",
        );
        let (first, filter) = ("t".to_owned(), String::new());
        let action = AdminAction::Many { kind: ManyAction::DeleteRecords, count: 1, first, filter };
        let command = RecordAction { actor: "ann".to_owned(), reason: "why".to_owned(), action, at_ms: 8 };
        assert_frozen(Command::RecordAction(command), "010503616e6e03776879010d0101740008");
    }

    #[test]
    fn an_action_is_described_in_words() {
        let text = |kind, count, filter: &str| {
            let (first, filter) = ("t.T/a".to_owned(), filter.to_owned());
            AdminAction::Many { kind, count, first, filter }.to_string()
        };
        assert_eq!(text(ManyAction::DeleteAgents, 1, ""), "delete 1 agent: t.T/a");
        assert_eq!(
            text(ManyAction::RetryStuckTurns, 2, "type t.T"),
            "retry 2 stuck turns: t.T/a and others (type t.T)"
        );
    }
}
