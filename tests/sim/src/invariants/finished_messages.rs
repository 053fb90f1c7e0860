//! Messages that have ended leave only their replies and their agents' data behind.

use afdg_region_machine::table::backup_row::BackupRow;
use afdg_types::{Rows, segments::CHUNKS};
use anyhow::{Result, bail};

/// Checks that a region has no rows of unfinished messages, no dead letters and no schedules.
pub fn check(rows: &dyn Rows) -> Result<()> {
    for (key, value) in rows.scan(b"", Some(&[CHUNKS]), usize::MAX)? {
        let (what, agent) = match BackupRow::decode(&key, &value) {
            Ok(BackupRow::Step { key, .. }) => ("a step", key.agent),
            Ok(BackupRow::RecordedTurn { agent, .. }) => ("a recorded turn", agent),
            Ok(BackupRow::Inbox { agent, .. } | BackupRow::Outbox { agent, .. }) => ("a send", agent),
            Ok(BackupRow::DeadLetter { agent, .. }) => ("a dead letter", agent),
            Ok(BackupRow::Schedule { agent, .. } | BackupRow::Progress { agent, .. }) => {
                ("a schedule", agent)
            }
            _ => continue,
        };
        bail!("{what} of {agent} remains");
    }
    Ok(())
}
