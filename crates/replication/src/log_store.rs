//! openraft's log storage for one group, on top of the server's write-ahead log.
//!
//! All entries that are not purged are also kept in memory. Replication and apply read them there, and the
//! log on disk is read only at start. Checkpoints purge entries, which bounds both memory and disk use.

use crate::{
    codec,
    machine::Position,
    raft_types::{Entry, LogId, Membership, Types, Vote},
    substitutes::Witness,
    wal::{RecoveredGroup, Wal},
};
use afdg_types::{
    encoding::DecodeError,
    planted::{Bug, planted},
};
use openraft::{
    EntryPayload, OptionalSend, RaftLogReader,
    entry::RaftEntry,
    impls::EmptyNode,
    storage::{IOFlushed, LogState, RaftLogStorage},
    type_config::TypeConfigExt,
};
use parking_lot::RwLock;
use std::{
    collections::{BTreeMap, VecDeque},
    fmt::Debug,
    io,
    ops::{Bound, RangeBounds},
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;

/// Size at which a read for one replication request takes no further entries.
const READ_BYTES_TARGET: usize = 1024 * 1024;

#[derive(Debug, Default)]
struct GroupLog {
    /// Id of the last purged entry.
    purged: Option<LogId>,
    /// All entries after `purged`, without gaps.
    entries: VecDeque<Entry>,
    vote: Option<Vote>,
    /// The last entry that this server had when it left the group. See [`crate::leave`].
    promised: Option<LogId>,
    /// The server has left the group since this log was opened.
    is_deleted: bool,
    committed: Option<LogId>,
    /// `committed` has changed since it was last passed to the write-ahead log.
    is_committed_new: bool,
    /// Memory used by `entries`.
    bytes: usize,
    late_purge: Option<LatePurge>,
}

/// A purge that the leader of `term` has requested and that has not happened yet. openraft purges no entries that a follower
/// still needs.
#[derive(Debug)]
struct LatePurge {
    term: u64,
    upto: u64,
    requested: Instant,
}

/// Time for which a follower may prevent a purge. A follower that is slower than the load would prevent it for ever.
const PURGE_LATE_MAX: Duration =
    if cfg!(test) { Duration::from_millis(500) } else { Duration::from_secs(10) };

/// Number of terms that a group skips if its only surviving member continues. The others may have elected leaders in terms
/// that the survivor does not know, and must accept its term when they come back.
pub const TERMS_SKIPPED: u64 = 1 << 20;

impl GroupLog {
    /// Index of the first entry in [`Self::entries`], or of the next one if there are none. A log that was
    /// never purged may begin at any index.
    fn first_index(&self) -> u64 {
        let next = || self.purged.as_ref().map_or(0, |purged| purged.index() + 1);
        self.entries.front().map_or_else(next, RaftEntry::index)
    }

    /// Index of the last entry, which may be purged.
    fn last_index(&self) -> Option<u64> {
        self.entries.back().map(RaftEntry::index).or(self.purged.as_ref().map(|purged| purged.index()))
    }

    fn push(&mut self, entry: Entry) {
        self.bytes += bytes_of(&entry);
        self.entries.push_back(entry);
    }

    /// Removes a range of entries and returns them. Freeing them takes time, so drop them after unlocking the
    /// log.
    fn remove(&mut self, range: impl RangeBounds<usize>) -> Vec<Entry> {
        let removed: Vec<Entry> = self.entries.drain(range).collect();
        self.bytes -= removed.iter().map(bytes_of).sum::<usize>();
        removed
    }

    fn slice(&self, start: u64, end: u64) -> impl Iterator<Item = &Entry> {
        let first = self.first_index();
        let from = (start.max(first) - first) as usize;
        let to = (end.max(first) - first).min(self.entries.len() as u64) as usize;
        self.entries.range(from.min(to)..to)
    }
}

/// Returns the memory used by an entry.
fn bytes_of(entry: &Entry) -> usize {
    /// Size of an entry without its command.
    const ENTRY_BYTES: usize = 96;
    match &entry.payload {
        openraft::EntryPayload::Normal(command) => ENTRY_BYTES + command.0.len(),
        openraft::EntryPayload::Blank | openraft::EntryPayload::Membership(_) => ENTRY_BYTES,
    }
}

/// Index of a log's last entry, which may be purged. `None` if the log never had one.
#[derive(Clone, Copy, Debug)]
pub struct LogEnd(pub Option<u64>);

/// Handle to a group's log. Cheap to clone.
#[derive(Clone)]
pub struct LogStore {
    group: u64,
    wal: Wal,
    log: Arc<RwLock<GroupLog>>,
    witness: Arc<dyn Witness>,
}

impl LogStore {
    /// Creates the log of `group` from the state that the write-ahead log has recovered.
    pub fn new(
        group: u64,
        wal: Wal,
        recovered: Option<RecoveredGroup>,
        witness: Arc<dyn Witness>,
    ) -> Result<Self, DecodeError> {
        let mut log = GroupLog::default();
        let mut known = Vec::new();
        if let Some(recovered) = recovered {
            let promise = recovered.vote.as_deref().map(codec::decode_promise).transpose()?;
            log.promised = promise.as_ref().and_then(|(_, last)| *last);
            log.vote = promise.map(|(vote, _)| vote);
            log.committed = recovered.committed.as_deref().map(codec::decode_log_id).transpose()?.flatten();
            log.purged =
                recovered.purged.as_ref().map(|(_, mark)| codec::decode_log_id(mark)).transpose()?.flatten();
            for (_, bytes) in &recovered.entries {
                let entry = codec::decode_entry(bytes)?;
                known.push((position(&entry.log_id), bytes.clone()));
                log.push(entry);
            }
        }
        witness.opened(group, log.purged.as_ref().map_or_else(Position::default, position), &known);
        Ok(Self { group, wal, witness, log: Arc::new(RwLock::new(log)) })
    }

    fn read(&self) -> parking_lot::RwLockReadGuard<'_, GroupLog> {
        self.log.read()
    }

    fn write(&self) -> parking_lot::RwLockWriteGuard<'_, GroupLog> {
        self.log.write()
    }

    /// Returns the memory used by the entries.
    pub fn bytes(&self) -> usize {
        self.read().bytes
    }

    /// Returns the index of the last entry, which may be purged.
    pub fn last_index(&self) -> Option<u64> {
        self.read().last_index()
    }

    /// Returns the id of the last entry, which may be purged.
    pub fn last_id(&self) -> Option<LogId> {
        let log = self.read();
        log.entries.back().map(|entry| entry.log_id).or(log.purged)
    }

    /// Returns the last vote, or one of term 0 if there is none.
    pub fn vote(&self) -> Vote {
        self.read().vote.unwrap_or_else(|| Vote::new(0, 0))
    }

    /// Records that the leader of `term`, which is this server, has requested a purge up to the entry `upto`.
    pub fn purge_requested(&self, term: u64, upto: u64) {
        let mut log = self.write();
        let is_waiting = |late: &LatePurge| late.term == term && log.first_index() <= late.upto;
        if !log.late_purge.as_ref().is_some_and(is_waiting) {
            log.late_purge = Some(LatePurge { term, upto, requested: Instant::now() });
        }
    }

    /// Returns `true` if the leader of `term` should no longer send the entry, because it should have been purged long ago. A
    /// follower that needs the entry gets a copy of the rows instead.
    pub fn is_overdue(&self, term: u64, index: u64) -> bool {
        let log = self.read();
        let is_overdue = |late: &LatePurge| {
            late.term == term && index <= late.upto && late.requested.elapsed() > PURGE_LATE_MAX
        };
        log.late_purge.as_ref().is_some_and(is_overdue)
    }

    /// Returns the end of the log if it lies before the entry `acknowledged`, which this server has
    /// acknowledged to the leader of `term`.
    ///
    /// Returns `None` if this server knows a later term, since the leader of that term may have truncated the
    /// entry. Also returns `None` for a deleted log, because a queued request may be handled after the deletion.
    pub fn ends_before(&self, acknowledged: u64, term: u64) -> Option<LogEnd> {
        let log = self.read();
        if log.is_deleted || log.vote.as_ref().is_some_and(|vote| vote.leader_id.term > term) {
            return None;
        }
        let last = log.last_index();
        last.is_none_or(|last| last < acknowledged).then_some(LogEnd(last))
    }

    /// Waits until everything that was written to the log before is durable.
    pub async fn sync(&self) -> io::Result<()> {
        let (done, synced) = tokio::sync::oneshot::channel();
        // Changes nothing, because no entry has this index.
        self.wal.truncate_from(self.group, u64::MAX, Box::new(move |result| drop(done.send(result))));
        synced.await.map_err(io::Error::other)?
    }

    /// Appends a membership in which `server`, this server, is the only member. The replica must have stopped.
    ///
    /// The entry has a term of its own, which is later than any term that the others have reached without this server.
    pub async fn append_only_member(&self, server: u64, known_term: u64) -> io::Result<()> {
        let (vote, entry) = {
            let log = self.read();
            let last = log.entries.back().map(|entry| entry.log_id).or(log.purged);
            let term = log.vote.map_or(0, |vote| vote.leader_id.term).max(known_term) + TERMS_SKIPPED;
            let id = LogId::new_term_index(term, last.map_or(0, |last| last.index() + 1));
            let nodes: BTreeMap<u64, EmptyNode> = [(server, EmptyNode {})].into();
            let alone = Membership::new(vec![[server].into()], nodes).map_err(io::Error::other)?;
            (Vote::new(term, server), Entry::new(id, EntryPayload::Membership(alone)))
        };
        let mut log = self.clone();
        log.save_vote(&vote).await?;
        let (done, appended) = Types::oneshot();
        log.append([entry], IOFlushed::signal(done)).await?;
        appended.await.map_err(io::Error::other)?
    }

    /// Deletes all entries after the group has removed this server. Returns the remaining state of the group, which
    /// contains the promise: see [`crate::leave`].
    pub async fn delete_entries(&self) -> io::Result<RecoveredGroup> {
        let (vote, last, purged, removed) = {
            let mut log = self.write();
            let last = log.entries.back().map(|entry| entry.log_id).or(log.purged);
            // The server may leave again before it has all entries that it had when it left before.
            let last = last.max(log.promised);
            log.is_deleted = true;
            (log.vote.unwrap_or_else(|| Vote::new(0, 0)), last, log.purged, log.remove(..))
        };
        drop(removed);
        let promise = if planted(Bug::PromiseForgotten) {
            codec::encode_vote(&Vote::new(0, 0))
        } else {
            codec::encode_promise(&vote, last.as_ref())
        };
        let (done, saved) = tokio::sync::oneshot::channel();
        self.wal.save_vote(self.group, promise.clone(), Box::new(move |result| drop(done.send(result))));
        saved.await.map_err(io::Error::other)??;
        let from = purged.as_ref().map_or(0, |purged| purged.index() + 1);
        self.witness.truncated(self.group, from);
        self.wal.truncate_from(self.group, from, Box::new(|_| {}));
        let purged = purged.map(|purged| (purged.index(), codec::encode_log_id(Some(&purged))));
        Ok(RecoveredGroup { vote: Some(promise), purged, ..RecoveredGroup::default() })
    }

    fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(end) => end + 1,
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        (start, end)
    }
}

/// Returns the last entry that the server had when it left the group. `None` if it has never left. See [`crate::leave`].
pub fn promised_by(recovered: &RecoveredGroup) -> Result<Option<LogId>, DecodeError> {
    Ok(recovered.vote.as_deref().map(codec::decode_promise).transpose()?.and_then(|(_, last)| last))
}

fn position(id: &LogId) -> Position {
    Position { term: id.committed_leader_id().term, index: id.index() }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let (start, end) = Self::bounds(&range);
        Ok(self.read().slice(start, end).cloned().collect())
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        let mut bytes = 0;
        let log = self.read();
        let taken = log.slice(start, end).take_while(|entry| {
            // The first entry is always included, however large it is.
            let fits = bytes < READ_BYTES_TARGET;
            bytes += bytes_of(entry);
            fits
        });
        Ok(taken.cloned().collect())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.read().vote)
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        let log = self.read();
        let last = log.entries.back().map(|entry| entry.log_id).or(log.purged);
        Ok(LogState { last_purged_log_id: log.purged, last_log_id: last })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let (done, saved) = tokio::sync::oneshot::channel();
        self.write().vote = Some(*vote);
        if planted(Bug::VoteNotWritten) {
            return Ok(());
        }
        self.wal.save_vote(
            self.group,
            codec::encode_vote(vote),
            Box::new(move |result| {
                let _ = done.send(result);
            }),
        );
        saved.await.map_err(io::Error::other)?
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        // Written with the next entries. openraft accepts an older position after a restart.
        let mut log = self.write();
        log.committed = committed;
        log.is_committed_new = true;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.read().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let encode = |entry: &Entry| {
            let encoded = codec::encode_entry(entry);
            self.witness.appended(self.group, position(&entry.log_id), &encoded);
            (entry.index(), encoded)
        };
        let encoded = entries.iter().map(encode).collect();
        let mut log = self.write();
        entries.into_iter().for_each(|entry| log.push(entry));
        let committed = std::mem::take(&mut log.is_committed_new).then_some(log.committed);
        drop(log);
        if let Some(committed) = committed {
            self.wal.save_committed(self.group, codec::encode_log_id(committed.as_ref()));
        }
        self.wal.append(self.group, encoded, Box::new(move |result| callback.io_completed(result)));
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let from = last_log_id.map_or(0, |last| last.index() + 1);
        let mut log = self.write();
        let keep = from.saturating_sub(log.first_index()) as usize;
        let keep = keep.min(log.entries.len());
        let removed = log.remove(keep..);
        self.witness.truncated(self.group, from);
        // No need to wait: later appends follow the truncation in the same log file.
        if !planted(Bug::TruncateNotWritten) {
            self.wal.truncate_from(self.group, from, Box::new(|_| {}));
        }
        drop(log);
        drop(removed);
        Ok(())
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        let mut log = self.write();
        let last = log.entries.back().map(|entry| entry.log_id);
        let gone = (log_id.index() + 1).saturating_sub(log.first_index()) as usize;
        let gone = gone.min(log.entries.len());
        let removed = log.remove(..gone);
        if log.purged.as_ref().is_none_or(|purged| purged.index() < log_id.index()) {
            log.purged = Some(log_id);
        }
        let upto = last.filter(|_| planted(Bug::PurgePastCheckpoint)).unwrap_or(log_id);
        self.wal.purge(self.group, upto.index(), codec::encode_log_id(Some(&upto)));
        drop(log);
        drop(removed);
        Ok(())
    }
}
