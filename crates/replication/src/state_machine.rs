//! openraft's state machine for a [`Machine`] and its [`RowStore`].
//!
//! A snapshot that openraft builds stands for the last checkpoint: the stored rows are durable up to it, and the log may
//! be purged. A snapshot for a peer consists only of a position. The peer copies the rows itself.

use crate::{
    checkpoint::Checkpointer,
    codec,
    erased::{AnyMachine, Outcome},
    machine::Position,
    measurements::Measurements,
    raft_types::{Answer, Entry, LogId, SnapshotMeta, StoredMembership, Types},
    row_store::{Replacement, RowStore, RowWriter},
    substitutes::Witness,
};
use afdg_types::planted::{Bug, planted};
use futures::{Stream, TryStreamExt};
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder,
    storage::{EntryResponder, RaftStateMachine, Snapshot},
};
use std::{io, sync::Arc};
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

/// The rows of a snapshot.
pub enum SnapshotRows {
    /// This replica's rows. A peer copies them later, and they may be newer by then.
    Own(Arc<RowStore>),
    /// A peer's rows, which are to replace the rows of this replica.
    Received(Replacement),
}

pub struct StateMachine {
    machine: Box<dyn AnyMachine>,
    rows: Arc<RowStore>,
    applied: Option<LogId>,
    membership: StoredMembership,
    checkpointer: Checkpointer,
    witness: (u64, Arc<dyn Witness>),
    measurements: Measurements,
    /// See [`Self::watch_end`].
    end: Option<DropGuard>,
}

impl StateMachine {
    pub fn open(
        mut machine: Box<dyn AnyMachine>,
        rows: Arc<RowStore>,
        checkpointer: Checkpointer,
        witness: (u64, Arc<dyn Witness>),
        measurements: Measurements,
    ) -> Result<Self, io::Error> {
        let (applied, membership) = read_mark(&rows)?;
        machine.restore(rows.as_ref()).map_err(io::Error::other)?;
        witness.1.restored(witness.0, position(applied.as_ref()), &rows);
        Ok(Self { machine, rows, applied, membership, checkpointer, witness, measurements, end: None })
    }

    /// Returns a token that is cancelled when this machine is dropped, and so changes no more rows.
    pub fn watch_end(&mut self) -> CancellationToken {
        let ended = CancellationToken::new();
        self.end = Some(ended.clone().drop_guard());
        ended
    }

    #[cfg(test)]
    pub fn rows(&self) -> &Arc<RowStore> {
        &self.rows
    }

    pub fn applied(&self) -> Position {
        position(self.applied.as_ref())
    }

    /// Implements the planted bug [`Bug::ApplyOutOfOrder`]: applies the command of the next entry before that
    /// of `first`. Returns `false` if nothing was applied.
    async fn swap_with_next<S>(&mut self, first: &Entry, entries: &mut S) -> Result<bool, io::Error>
    where
        S: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        let EntryPayload::Normal(command) = &first.payload else { return Ok(false) };
        let Some((second, _)) = entries.try_next().await? else { return Ok(false) };
        if let EntryPayload::Normal(later) = &second.payload {
            let (command, later) =
                (EntryPayload::Normal(command.clone()), EntryPayload::Normal(later.clone()));
            self.apply_one(Entry { log_id: first.log_id, payload: later })?;
            self.apply_one(Entry { log_id: second.log_id, payload: command })?;
        } else {
            self.apply_one(first.clone())?;
            self.apply_one(second)?;
        }
        Ok(true)
    }

    fn apply_one(&mut self, entry: Entry) -> Result<Option<Outcome>, io::Error> {
        let at = Position { term: entry.log_id.committed_leader_id().term, index: entry.log_id.index() };
        let mut writer = RowWriter::new(&self.rows);
        let mut applied = None;
        let outcome = match entry.payload {
            EntryPayload::Blank => None,
            EntryPayload::Normal(command) => {
                applied = Some(command.0.clone());
                Some(self.machine.apply(at, command.0, &mut writer).map_err(io::Error::other)?)
            }
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
                None
            }
        };
        self.applied = Some(entry.log_id);
        writer.commit(codec::encode_mark(self.applied.as_ref(), &self.membership));
        self.machine.visible();
        let (group, witness) = &self.witness;
        let said = outcome.as_ref().map(|outcome| &**outcome as &dyn std::fmt::Debug);
        witness.applied(*group, at, applied.as_ref(), said, &self.rows);
        Ok(outcome)
    }
}

fn read_mark(rows: &RowStore) -> Result<(Option<LogId>, StoredMembership), io::Error> {
    match rows.mark() {
        Some(mark) => Ok(codec::decode_mark(&mark)?),
        None => Ok((None, StoredMembership::default())),
    }
}

fn position(id: Option<&LogId>) -> Position {
    id.map_or_else(Position::default, |id| Position {
        term: id.committed_leader_id().term,
        index: id.index(),
    })
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = SnapshotRows;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            if planted(Bug::ApplyOutOfOrder)
                && responder.is_none()
                && self.swap_with_next(&entry, &mut entries).await?
            {
                continue;
            }
            if let Some(files) = self.rows.segments() {
                files.make_room().await?;
            }
            let (at, began) = (position(Some(&entry.log_id)), Instant::now());
            let outcome = self.apply_one(entry)?;
            self.measurements.applied(began.elapsed());
            match responder {
                Some(responder) => {
                    responder.send(Answer(outcome));
                    self.machine.applied(at, None);
                }
                None => self.machine.applied(at, outcome),
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder { rows: Arc::clone(&self.rows), checkpointer: Some(self.checkpointer.clone()) }
    }

    /// openraft calls this without `force` only after a checkpoint was made.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        let checkpointer = force.then(|| self.checkpointer.clone());
        Some(SnapshotBuilder { rows: Arc::clone(&self.rows), checkpointer })
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotRows,
    ) -> Result<(), io::Error> {
        let SnapshotRows::Received(replacement) = snapshot else {
            return Err(io::Error::other("a replica's own rows can't be installed over themselves"));
        };
        // openraft may apply entries that overtake a snapshot which it has accepted. Installing it then would undo them.
        if self.applied > meta.last_log_id {
            let (applied, snapshot) = (self.applied().index, position(meta.last_log_id.as_ref()).index);
            return Err(io::Error::other(format!(
                "entry {applied} was applied before the snapshot up to entry {snapshot}; nothing is lost, restart the server"
            )));
        }
        let mark = codec::encode_snapshot_meta(meta);
        self.checkpointer.install(replacement, mark).await?;
        let (applied, membership) = read_mark(&self.rows)?;
        self.applied = applied;
        self.membership = membership;
        self.machine.restore(self.rows.as_ref()).map_err(io::Error::other)?;
        let at = self.applied();
        self.witness.1.restored(self.witness.0, at, &self.rows);
        afdg_types::sometimes!("rows: a snapshot replaces them");
        tracing::info!(index = at.index, "a peer's snapshot took the place of a replica's rows");
        self.machine.restored(at);
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<openraft::type_config::alias::SnapshotOf<Types, SnapshotRows>>, io::Error> {
        let Some(mark) = self.rows.mark() else { return Ok(None) };
        let meta = codec::decode_snapshot_meta(&mark)?;
        Ok(Some(Snapshot { meta, snapshot: SnapshotRows::Own(Arc::clone(&self.rows)) }))
    }
}

/// Returns the current rows as a snapshot.
pub struct SnapshotBuilder {
    rows: Arc<RowStore>,
    /// Makes a checkpoint first. `None` if the last one is used.
    checkpointer: Option<Checkpointer>,
}

impl RaftSnapshotBuilder<Types> for SnapshotBuilder {
    type SnapshotData = SnapshotRows;

    async fn build_snapshot(
        &mut self,
    ) -> Result<openraft::type_config::alias::SnapshotOf<Types, SnapshotRows>, io::Error> {
        let mark = match &self.checkpointer {
            Some(checkpointer) => checkpointer.checkpoint(&self.rows).await?,
            None => self.rows.checkpoint_mark(),
        };
        let Some(mark) = mark else {
            return Err(io::Error::other("nothing was applied yet: there is no snapshot to make"));
        };
        // The position of the checkpoint, although the returned rows may be newer: the log may be purged only
        // up to the durable rows.
        let meta = codec::decode_snapshot_meta(&mark)?;
        Ok(Snapshot { meta, snapshot: SnapshotRows::Own(Arc::clone(&self.rows)) })
    }
}
