//! Messages that have ended leave only their replies and their agents' data behind.

use afdg_region_machine::table::backup_row::BackupRow;
use afdg_tests::{
    checkout::{HOLDING, RELEASING},
    meter,
};
use afdg_types::{Rows, segments::CHUNKS, topics::GROUP_TYPE};
use anyhow::{Result, ensure};

/// Checks that a region has no rows of unfinished messages, no dead letters and no schedules. Only the meters keep dead
/// letters, of the records that they refuse, and consumer groups the schedule of their expiry.
///
/// A restored grid also keeps the purchases that were waiting, because their clients are gone.
pub fn check(rows: &dyn Rows, is_restored: bool) -> Result<()> {
    for (key, value) in rows.scan(b"", Some(&[CHUNKS]), usize::MAX)? {
        let (what, agent) = match BackupRow::decode(&key, &value) {
            Ok(BackupRow::Step { key, .. }) => ("a step", key.agent),
            Ok(BackupRow::RecordedTurn { agent, .. }) => ("a recorded turn", agent),
            Ok(BackupRow::Part { agent, .. }) => ("a part", agent),
            Ok(BackupRow::Decision { root, .. }) => ("a decision", root),
            Ok(BackupRow::Inbox { agent, .. } | BackupRow::Outbox { agent, .. }) => ("a send", agent),
            Ok(BackupRow::DeadLetter { agent, .. }) if agent.agent_type() == meter::TYPE => continue,
            Ok(BackupRow::DeadLetter { agent, .. }) => ("a dead letter", agent),
            Ok(BackupRow::Schedule { agent, .. } | BackupRow::Progress { agent, .. }) => {
                if agent.agent_type() == GROUP_TYPE {
                    continue;
                }
                ("a schedule", agent)
            }
            _ => continue,
        };
        let is_purchase = [HOLDING, RELEASING].contains(&agent.agent_type());
        ensure!(is_restored && is_purchase, "{what} of {agent} remains");
    }
    Ok(())
}
