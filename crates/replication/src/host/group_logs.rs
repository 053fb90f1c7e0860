//! The write-ahead log of a server, and the logs of its groups while no replica uses them.

use super::StartError;
use crate::{
    codec,
    log_store::{LogStore, promised_by},
    raft_types::{LogId, Membership, StoredMembership},
    substitutes::Witness,
    wal::{RecoveredGroup, Wal},
};
use afdg_types::planted::{Bug, planted};
use openraft::EntryPayload;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio::sync::oneshot;

/// Hands each group's log to one replica. Questions about a group refer to its log before that.
pub(crate) struct GroupLogs {
    wal: Wal,
    witness: Arc<dyn Witness>,
    /// Logs that no replica has taken.
    recovered: Mutex<BTreeMap<u64, RecoveredGroup>>,
    /// Groups that were opened, successfully or not.
    opened: Mutex<BTreeSet<u64>>,
}

/// The log of a group, and what the group's rows must include to match it.
pub(super) struct OpenedLog {
    pub log: LogStore,
    /// The write-ahead log contained the group.
    pub is_known: bool,
    /// See [`GroupLogs::purged`].
    pub purged: Option<u64>,
    /// See [`GroupLogs::promised`].
    pub promised: Option<LogId>,
}

impl GroupLogs {
    pub(super) fn new(wal: Wal, recovered: BTreeMap<u64, RecoveredGroup>, witness: Arc<dyn Witness>) -> Self {
        Self { wal, witness, recovered: Mutex::new(recovered), opened: Mutex::default() }
    }

    pub(super) fn wal(&self) -> &Wal {
        &self.wal
    }

    /// Returns the groups that were found in the log and have not been opened yet.
    pub(super) fn recovered_groups(&self) -> Vec<u64> {
        self.recovered.lock().keys().copied().collect()
    }

    /// Returns the groups of which this server has a log or a replica.
    pub(super) fn stored_groups(&self) -> BTreeSet<u64> {
        // In this order: a group is among the opened ones before it leaves the recovered ones.
        let mut groups: BTreeSet<u64> =
            self.recovered_groups().into_iter().filter(|group| !self.keeps_promise_only(*group)).collect();
        groups.extend(self.opened.lock().iter());
        groups
    }

    /// Takes the log of a group for its replica. A group that the write-ahead log lacks gets an empty one.
    pub(super) fn open(&self, group: u64) -> Result<OpenedLog, StartError> {
        if !self.opened.lock().insert(group) {
            // The first call has consumed the recovered state. A second one would open the group as a new
            // one, without its vote.
            return Err(StartError::Group { group, why: "it was opened before".to_owned() });
        }
        let recovered = self.recovered.lock().remove(&group);
        Ok(OpenedLog {
            is_known: recovered.is_some(),
            purged: recovered.as_ref().and_then(purged_by),
            promised: recovered
                .as_ref()
                .map_or(Ok(None), promised_by)
                .map_err(StartError::of_group(group))?,
            log: self.log_store(group, recovered)?,
        })
    }

    /// Takes the log of a group that was not opened, in order to delete it.
    pub fn take(&self, group: u64) -> Result<Option<LogStore>, StartError> {
        let recovered = self.recovered.lock().remove(&group);
        recovered.map(|recovered| self.log_store(group, Some(recovered))).transpose()
    }

    /// Stores the [promise](crate::leave) that remains of a deleted group. The group may be opened again.
    pub fn keep_promise(&self, group: u64, promise: RecoveredGroup) {
        self.recovered.lock().insert(group, promise);
        self.opened.lock().remove(&group);
    }

    /// Returns `true` if the write-ahead log contains only the promise of the group. Reads no rows: if some are left, they
    /// are replaced before a replica starts.
    ///
    /// The promise of a replica that has never had an entry is a plain vote.
    pub fn keeps_promise_only(&self, group: u64) -> bool {
        let recovered = self.recovered.lock();
        let kept = recovered.get(&group).filter(|recovered| recovered.entries.is_empty());
        let is_blank = |kept: &RecoveredGroup| kept.purged.is_none() && !planted(Bug::EmptyPromiseReported);
        kept.is_some_and(|kept| promised_by(kept).is_ok_and(|last| last.is_some() || is_blank(kept)))
    }

    /// Returns the size of the entries of a group that was not opened.
    pub(super) fn unopened_bytes(&self, group: u64) -> usize {
        self.recovered
            .lock()
            .get(&group)
            .map_or(0, |kept| kept.entries.iter().map(|(_, entry)| entry.len()).sum())
    }

    /// Returns the last entry that this server had when it left the group. See [`crate::leave`].
    pub fn promised(&self, group: u64) -> Result<Option<LogId>, StartError> {
        self.recovered.lock().get(&group).map_or(Ok(None), promised_by).map_err(StartError::of_group(group))
    }

    /// Returns the index of the last entry that the group's log has purged.
    pub fn purged(&self, group: u64) -> Option<u64> {
        self.recovered.lock().get(&group).and_then(purged_by)
    }

    /// Returns the last entry of the group's log, which may be purged.
    pub fn last_entry(&self, group: u64) -> Result<Option<LogId>, StartError> {
        let recovered = self.recovered.lock();
        let Some(recovered) = recovered.get(&group) else { return Ok(None) };
        let last = match (recovered.entries.last(), &recovered.purged) {
            (Some((_, entry)), _) => codec::decode_entry(entry).map(|entry| Some(entry.log_id)),
            (None, Some((_, mark))) => codec::decode_log_id(mark),
            (None, None) => Ok(None),
        };
        last.map_err(StartError::of_group(group))
    }

    /// Returns the last change of the members that the server knows. If that is purged, returns a later entry without members.
    pub fn last_change(&self, group: u64) -> StoredMembership {
        let recovered = self.recovered.lock();
        let Some(recovered) = recovered.get(&group) else { return StoredMembership::default() };
        let change = recovered.entries.iter().rev().find_map(|(_, entry)| {
            let entry = codec::decode_entry(entry).ok()?;
            let EntryPayload::Membership(members) = entry.payload else { return None };
            Some(StoredMembership::new(Some(entry.log_id), members))
        });
        let purged = recovered.purged.as_ref().and_then(|(_, mark)| codec::decode_log_id(mark).ok()?);
        let change = change.filter(|change| *change.log_id() >= purged);
        change.unwrap_or_else(|| StoredMembership::new(purged, Membership::default()))
    }

    /// Truncates the log from the index of `committed` on if it contains another entry there.
    ///
    /// Must be called before a peer's rows are stored. A crash in between then loses only entries that were never
    /// committed. In the opposite order, it would leave rows that contradict the log.
    pub async fn cut_contradiction(&self, group: u64, committed: &LogId) -> Result<(), String> {
        let from = committed.index();
        let (done, cut) = oneshot::channel();
        {
            let mut recovered = self.recovered.lock();
            let Some(recovered) = recovered.get_mut(&group) else { return Ok(()) };
            let Some((_, entry)) = recovered.entries.iter().find(|(index, _)| *index == from) else {
                return Ok(());
            };
            let entry = codec::decode_entry(entry).map_err(|error| error.to_string())?;
            if entry.log_id == *committed {
                return Ok(());
            }
            recovered.entries.retain(|(index, _)| *index < from);
            self.witness.truncated(group, from);
            self.wal.truncate_from(group, from, Box::new(move |result| drop(done.send(result))));
        }
        cut.await.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
    }

    fn log_store(&self, group: u64, recovered: Option<RecoveredGroup>) -> Result<LogStore, StartError> {
        LogStore::new(group, self.wal.clone(), recovered, Arc::clone(&self.witness))
            .map_err(StartError::of_group(group))
    }
}

fn purged_by(recovered: &RecoveredGroup) -> Option<u64> {
    recovered.purged.as_ref().map(|(index, _)| *index)
}
