//! openraft's test suite for storage, run on this crate's log and state machine.

use super::server::{Applying, append, blank, command, id, open_log};
use crate::{
    codec,
    log_store::LogStore,
    raft_types::{Answer, LogId, SnapshotMeta, StoredMembership, Types},
    row_store::RowStore,
    state_machine::{SnapshotBuilder, SnapshotRows, StateMachine},
};
use futures::Stream;
use openraft::{
    OptionalSend, RaftSnapshotBuilder, StorageError,
    storage::{EntryResponder, RaftLogStorage, RaftStateMachine, Snapshot, StorageHelper},
    testing::log::{StoreBuilder, Suite},
    type_config::alias::SnapshotOf,
};
use std::{fmt, io, sync::Arc};

/// The suite prints the responses of failed assertions.
impl fmt::Debug for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "an outcome" } else { "no outcome" })
    }
}

struct Folders;

impl StoreBuilder<Types, LogStore, Linked, tempfile::TempDir> for Folders {
    async fn build(&self) -> Result<(tempfile::TempDir, LogStore, Linked), StorageError<Types>> {
        let folder = tempfile::tempdir().unwrap();
        let (_, log) = open_log(folder.path()).await;
        Ok((folder, log, Linked(Applying::in_memory().machine)))
    }
}

/// Simulates the network between two state machines: a snapshot is copied in parts.
struct Linked(StateMachine);

/// Copies the rows of a snapshot for the replica with the rows `to`.
pub fn received(snapshot: SnapshotRows, to: &Arc<RowStore>, bytes_target: usize) -> SnapshotRows {
    let SnapshotRows::Own(rows) = snapshot else { return snapshot };
    let (mut copy, mut replacement) = (rows.begin_copy(), to.begin_replacement().unwrap());
    for is_last in [false, true] {
        if is_last {
            copy.begin_last().unwrap();
        }
        while let Some(range) = copy.next_range(bytes_target).unwrap() {
            let range = codec::decode_range(&codec::encode_range(&range)).unwrap();
            replacement.put_range(range).unwrap();
        }
    }
    SnapshotRows::Received(replacement)
}

/// The suite starts with a log that was purged although nothing was applied. The real builder refuses this:
/// see `a_purged_log_without_its_rows_stops_the_start`. This one returns an empty snapshot instead.
struct Builder {
    real: SnapshotBuilder,
    any_applied: bool,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = SnapshotRows;

    async fn build_snapshot(&mut self) -> Result<SnapshotOf<Types, SnapshotRows>, io::Error> {
        if self.any_applied {
            return self.real.build_snapshot().await;
        }
        let nothing = SnapshotRows::Own(Arc::clone(&Applying::in_memory().rows));
        Ok(Snapshot { meta: SnapshotMeta::default(), snapshot: nothing })
    }
}

impl RaftStateMachine<Types> for Linked {
    type SnapshotData = SnapshotRows;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        self.0.applied_state().await
    }

    async fn apply<S>(&mut self, entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<Types>, io::Error>> + Unpin + OptionalSend,
    {
        self.0.apply(entries).await
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let (applied, _) = self.0.applied_state().await.unwrap();
        Builder { real: self.0.get_snapshot_builder().await, any_applied: applied.is_some() }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotRows,
    ) -> Result<(), io::Error> {
        let snapshot = received(snapshot, self.0.rows(), 64);
        self.0.install_snapshot(meta, snapshot).await
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<SnapshotOf<Types, SnapshotRows>>, io::Error> {
        self.0.get_current_snapshot().await
    }
}

/// Time is paused, so that the suite does not really wait for purges in the background.
#[tokio::test(start_paused = true)]
async fn the_storage_keeps_what_openraft_asks_of_it() {
    Suite::test_all(Folders).await.unwrap();
}

#[tokio::test]
async fn a_purged_log_without_its_rows_stops_the_start() {
    let folder = tempfile::tempdir().unwrap();
    let (_wal, mut log) = open_log(folder.path()).await;
    let mut applying = Applying::in_memory();
    let entries = vec![blank(1, 0), command(1, 1, "a+1"), command(1, 2, "a+1"), command(1, 3, "a+1")];
    append(&mut log, entries.clone()).await.unwrap();
    log.save_committed(Some(id(1, 3))).await.unwrap();
    applying.apply(entries[..3].to_vec()).await.unwrap();
    applying.checkpointer.checkpoint(&applying.rows).await.unwrap();
    log.purge(id(1, 1)).await.unwrap();

    // If the rows exist, the log is applied up to the last entry that it knows to be committed.
    StorageHelper::new(&mut log, &mut applying.machine).with_id(1).get_initial_state().await.unwrap();
    assert_eq!(applying.all(), "a=3");
    let mut lost = Applying::in_memory();
    let started = StorageHelper::new(&mut log, &mut lost.machine).with_id(1).get_initial_state().await;
    assert!(started.is_err(), "entries whose effects are lost must not be skipped");
    assert_eq!(lost.all(), "");
}
