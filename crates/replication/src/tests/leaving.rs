//! Replicas that leave their groups, and are deleted.

use super::group::{
    DOWN, GROUP, Group, Keeping, LIMIT, Nobody, Server, config, config_alone, large_command, write_to,
};
use crate::{
    Observer, Position, Removal, Replica, ReplicaHost, codec,
    row_store::{CheckpointStore, MemoryStore},
    wal::{Wal, WalOptions},
};
use afdg_runtime::{Tasks, World};
use openraft::{EntryPayload, RaftLogReader};
use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::Instant;

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_may_leave_during_its_checkpoint() {
    const ROUNDS: u64 = 30;
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start_alone(folder.path()).await;
    for group in GROUP + 1..=GROUP + ROUNDS {
        let replica = Replica::start(&server.host, group, Keeping, Box::new(Nobody)).await.unwrap();
        replica.initialize([1].into()).await.unwrap();
        for _ in 0..5 {
            write_to([&replica].into_iter(), large_command(8_000)).await;
        }
        replica.leave().await.unwrap();
        assert!(!server.tasks.is_failing(), "{}", server.tasks.failed().await);
    }
}

/// Blocks the machine during its first entry, like a slow disk.
struct SlowObserver {
    has_begun: Arc<AtomicBool>,
}

impl Observer<()> for SlowObserver {
    fn applied(&mut self, _: Position, _: Option<()>) {
        if !self.has_begun.swap(true, Ordering::Relaxed) {
            tokio::task::block_in_place(|| std::thread::sleep(Duration::from_millis(500)));
        }
    }

    fn restored(&mut self, _: Position) {}
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_is_deleted_only_after_its_machine_has_ended() {
    let (folder, has_begun) = (tempfile::tempdir().unwrap(), Arc::new(AtomicBool::new(false)));
    let server = Server::start_alone(folder.path()).await;
    let slow = Box::new(SlowObserver { has_begun: Arc::clone(&has_begun) });
    let replica = Replica::start(&server.host, GROUP + 1, Keeping, slow).await.unwrap();
    replica.initialize([1].into()).await.unwrap();
    let is_applying = async || Ok(has_begun.load(Ordering::Relaxed));
    afdg_test_waiting::until("the machine applies an entry", is_applying).await.unwrap();
    replica.leave().await.unwrap();
    assert_eq!(Arc::strong_count(&has_begun), 1, "the machine still has its observer");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_leaves_no_tree_for_a_group_that_the_server_has_left() {
    let folder = tempfile::tempdir().unwrap();
    let store: Arc<dyn CheckpointStore> = Arc::new(MemoryStore::default());
    let start = async || {
        let mut config = config_alone(folder.path());
        config.substitutes.store = Some(Arc::clone(&store));
        Server::start_with(config).await.unwrap()
    };
    let server = start().await;
    for group in [GROUP + 1, GROUP + 2] {
        let replica = Replica::start(&server.host, group, Keeping, Box::new(Nobody)).await.unwrap();
        replica.initialize([1].into()).await.unwrap();
        write_to([&replica].into_iter(), large_command(10)).await;
        replica.leave().await.unwrap();
    }
    server.stop().await;
    // As an earlier program has left it.
    store.tree(GROUP + 2).unwrap();

    let server = start().await;
    assert!(server.host.has_left(GROUP + 1) && server.host.has_left(GROUP + 2));
    assert_eq!(store.trees().unwrap(), [GROUP]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_is_deleted_before_its_first_entry_is_gone_also_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start_with(config_alone(folder.path())).await.unwrap();
    let replica = Replica::start(&server.host, GROUP + 1, Keeping, Box::new(Nobody)).await.unwrap();
    replica.leave().await.unwrap();
    drop(replica);
    assert_eq!(server.host.stored_groups(), [GROUP].into());
    server.stop().await;

    let server = Server::start_with(config_alone(folder.path())).await.unwrap();
    assert_eq!(server.host.stored_groups(), [GROUP].into());
    assert!(server.host.has_left(GROUP + 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_that_has_stopped_after_the_promise_is_finished() {
    let (interrupted, added_again, member) = (GROUP + 1, GROUP + 2, GROUP + 3);
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start_alone(folder.path()).await;
    for group in [interrupted, added_again, member] {
        let replica = Replica::start(&server.host, group, Keeping, Box::new(Nobody)).await.unwrap();
        replica.initialize([1].into()).await.unwrap();
        // Too small for a checkpoint, so the rows end before the log does.
        write_to([&replica].into_iter(), large_command(10)).await;
        replica.shutdown().await;
    }
    server.stop().await;

    let wal = Wal::open(World::real().disk, folder.path().join("wal"), WalOptions::default());
    let (wal, logs) = wal.await.unwrap();
    for (group, later_entries) in [(interrupted, 0), (added_again, 1)] {
        let vote = codec::decode_vote(logs[&group].vote.as_ref().unwrap()).unwrap();
        let (_, entry) = logs[&group].entries.iter().nth_back(later_entries).unwrap();
        let last = codec::decode_entry(entry).unwrap().log_id;
        wal.save_vote(group, codec::encode_promise(&vote, Some(&last)), Box::new(|_| {}));
    }
    wal.close().await;
    drop(wal);

    let server = Server::start_alone(folder.path()).await;
    let host = &server.host;
    let promised = host.logs().promised(interrupted).unwrap();
    assert!(host.lacks_rows(interrupted).unwrap() && !host.has_left(interrupted));
    for group in [interrupted, added_again, member] {
        assert_eq!(host.finish_leaving(group).await.unwrap(), group == interrupted, "group {group}");
    }
    assert!(host.has_left(interrupted));
    assert_eq!(host.logs().promised(interrupted).unwrap(), promised);
    assert_eq!(host.stored_groups(), [GROUP, added_again, member].into());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_is_removed_once_a_peer_has_applied_the_change() {
    let group = Group::start().await;
    let (folder, others) = (group.folder_of(DOWN), [1, 2].into());
    let removed = Server::start(&folder, DOWN, &group.addresses).await.unwrap();
    assert_eq!(removed.replica.removal(&others).await, None);
    let give_up = Instant::now() + LIMIT;
    while removed.replica.removal(&others).await.is_none() {
        for server in &group.up {
            // Refused while another change is in progress.
            let _ = server.replica.approach_members(&others).await;
        }
        assert!(Instant::now() < give_up);
    }
    removed.stop().await;

    let tasks = Tasks::new();
    let not_started = config(&folder, DOWN, &group.addresses);
    let not_started = ReplicaHost::open(&World::real(), &tasks, not_started).await.unwrap();
    assert_eq!(not_started.removal(GROUP, &others).await, Some(Removal { follows_recovery: false }));
    assert_eq!(not_started.removal(GROUP, &BTreeSet::new()).await, None, "nobody confirms it");
    for server in &group.up {
        assert_eq!(server.replica.removal(&others).await, None);
    }
    tasks.drain(LIMIT).await;
}

/// A removed server tells from the joint entry that it has not voted before.
#[tokio::test(flavor = "multi_thread")]
async fn even_a_single_voter_is_added_with_a_joint_entry() {
    let folder = tempfile::tempdir().unwrap();
    let addresses = [1, 2].map(|id| (id, afdg_test_waiting::reserved_address().unwrap())).into();
    let first = Server::start(&folder.path().join("1"), 1, &addresses).await.unwrap();
    let second = Server::start(&folder.path().join("2"), 2, &addresses).await.unwrap();
    first.replica.initialize([1].into()).await.unwrap();
    let wanted = [1, 2].into();
    let is_reached = async || {
        // Refused while another change is in progress.
        let _ = first.replica.approach_members(&wanted).await;
        Ok(first.replica.membership().are(&wanted))
    };
    afdg_test_waiting::until("both servers vote", is_reached).await.unwrap();
    let entries = first.replica.log().clone().try_get_log_entries(..).await.unwrap();
    let joint = [[1].into(), wanted];
    assert!(entries.iter().any(|entry| {
        matches!(&entry.payload, EntryPayload::Membership(members) if *members.get_joint_config() == joint)
    }));
    first.stop().await;
    second.stop().await;
}
