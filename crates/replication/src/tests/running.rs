//! Faults of a running server: panics, unreadable entries, slow or full disks, and scarce memory.

use super::group::{
    DOWN, GROUP, Group, Keeping, LIMIT, Nobody, PANIC, Server, config, config_alone, large_command, write_to,
};
use crate::{
    CheckpointPolicy, HostConfig, Position, Replica, ReplicaHost, RowStore, Substitutes, Witness,
    row_store::{CheckpointStore, CheckpointTree, MemoryStore, StoreError},
};
use afdg_runtime::{DiskUse, Tasks, World};
use bytes::Bytes;
use futures::StreamExt;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::time::Instant;

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_in_openraft_stops_the_server() {
    let folder = tempfile::tempdir().unwrap();
    let server = Server::start_alone(folder.path()).await;
    server.replica.initialize([1].into()).await.unwrap();
    write_to([&server.replica].into_iter(), Bytes::from_static(b"key=value")).await;
    assert!(server.replica.write(Bytes::from_static(PANIC)).await.is_err());
    let why = tokio::time::timeout(LIMIT, server.tasks.failed()).await.unwrap();
    assert!(why.contains("group 7 died: openraft panicked"), "{why}");
}

/// A store whose writes never become durable while `hangs` is set.
struct Hanging {
    store: MemoryStore,
    hangs: Arc<AtomicBool>,
}

impl CheckpointStore for Hanging {
    fn tree(&self, group: u64) -> Result<Arc<dyn CheckpointTree>, StoreError> {
        self.store.tree(group)
    }

    fn drop_tree(&self, group: u64) -> Result<(), StoreError> {
        self.store.drop_tree(group)
    }

    fn make_durable(&self) -> Result<(), StoreError> {
        while self.hangs.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_millis(5));
        }
        Ok(())
    }

    fn trees(&self) -> Result<Vec<u64>, StoreError> {
        self.store.trees()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_hangs_stops_the_server() {
    let (folder, tasks) = (tempfile::tempdir().unwrap(), Tasks::new());
    let hangs = Arc::new(AtomicBool::new(true));
    let mut config = config(folder.path(), 1, &[(1, "127.0.0.1:1".to_owned())].into());
    config.checkpoints.time_max_ms = 100;
    config.substitutes.store =
        Some(Arc::new(Hanging { store: MemoryStore::default(), hangs: Arc::clone(&hangs) }));
    let host = ReplicaHost::open(&World::real(), &tasks, config).await.unwrap();
    let replica = Replica::start(&host, GROUP, Keeping, Box::new(Nobody)).await.unwrap();
    replica.initialize([1].into()).await.unwrap();
    write_to([&replica].into_iter(), large_command(8_000)).await;
    let why = tokio::time::timeout(LIMIT, tasks.failed()).await.unwrap();
    hangs.store(false, Ordering::Relaxed);
    assert!(why.contains("a checkpoint of group 7 has taken more than 100ms"), "{why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_whose_disk_is_full_takes_no_entries_until_there_is_space() {
    let free = |free_bytes| DiskUse { free_bytes, total_bytes: 10_000 };
    let group = Group::start().await;
    let full = Server::start(&group.folder_of(DOWN), DOWN, &group.addresses).await.unwrap();
    full.caught_up(&group.up[0]).await.unwrap();
    group.acknowledged().await;
    full.disk_space.measured(free(10));
    let before = full.replica.applied();
    group.write(3_000..3_100).await;
    assert_eq!(full.replica.applied(), before);

    let (leader, follower) = match &group.up[..] {
        [one, two] if one.replica.lead().borrow().is_mine => (one, two),
        [one, two] => (two, one),
        _ => panic!("two servers are up"),
    };
    assert!(leader.replica.majority_has_disk_space());
    let leader_hears = async |has_space: bool| {
        let give_up = Instant::now() + LIMIT;
        while leader.replica.majority_has_disk_space() != has_space {
            assert!(Instant::now() < give_up, "the leader does not hear of its followers' disks");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    follower.disk_space.measured(free(90));
    leader_hears(false).await;
    // Raft itself continues and uses the reserve.
    group.write(3_100..3_110).await;
    full.disk_space.measured(free(1_000));
    full.caught_up(leader).await.unwrap();
    leader_hears(true).await;
    full.stop().await;
}

/// Takes long to append an entry, while `is_slow` is set.
#[derive(Default)]
struct Slow {
    is_slow: AtomicBool,
    /// Number of times that the rows were read from disk or copied from a peer.
    restored: AtomicUsize,
}

impl Witness for Slow {
    fn appended(&self, _: u64, _: Position, _: &Bytes) {
        if self.is_slow.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_millis(60));
        }
    }

    fn restored(&self, _: u64, _: Position, _: &RowStore) {
        self.restored.fetch_add(1, Ordering::Relaxed);
    }
}

// The slow follower blocks a thread, which the other servers must not need.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_follower_that_is_too_slow_for_the_log_gets_a_copy_of_the_rows() {
    let group = Group::start().await;
    let witness = Arc::new(Slow::default());
    let slow = HostConfig {
        substitutes: Substitutes { witness: witness.clone(), ..Substitutes::default() },
        ..config(&group.folder_of(DOWN), DOWN, &group.addresses)
    };
    let slow = Server::start_with(slow).await.unwrap();
    slow.caught_up(&group.up[0]).await.unwrap();
    let before = witness.restored.load(Ordering::Relaxed);
    witness.is_slow.store(true, Ordering::Relaxed);
    let is_given_up = || {
        let mut followers = group.up.iter().flat_map(|server| server.replica.followers());
        followers.any(|follower| follower.problem.contains("too slow for the log"))
    };
    // The leader waits for 10 s, and a slow machine needs about as long to write enough.
    let give_up = Instant::now() + 2 * LIMIT;
    while !is_given_up() {
        assert!(Instant::now() < give_up, "the leader keeps all entries for a slow follower");
        // Large, so that an append has few entries and the follower responds in time. Several at once, so that even on a busy
        // machine they are written faster than the follower appends them.
        let write = |_| write_to(group.up.iter().map(|server| &server.replica), large_command(100_000));
        futures::stream::iter(0..8).for_each_concurrent(8, write).await;
    }
    witness.is_slow.store(false, Ordering::Relaxed);
    let newest = group.up.iter().max_by_key(|server| server.replica.applied()).unwrap();
    slow.caught_up(newest).await.unwrap();
    assert!(witness.restored.load(Ordering::Relaxed) > before, "the rows were not copied");
    assert_eq!(slow.rows(), newest.rows());
    slow.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_can_not_read_an_entry_stops_its_server_and_does_not_go_on_without_the_entry() {
    let folder = tempfile::tempdir().unwrap();
    let addresses = BTreeMap::from([(1, afdg_test_waiting::reserved_address().unwrap())]);
    for is_first in [true, false] {
        let server = Server::start(folder.path(), 1, &addresses).await;
        if is_first {
            let server = server.as_ref().unwrap();
            server.replica.initialize([1].into()).await.unwrap();
            while server.replica.write(Bytes::from_static(b"known=1")).await.is_err() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            let _ = server.replica.write(Bytes::from_static(b"\x09unknown")).await;
        }
        // The second start fails too, or the server stops as soon as it applies the entry.
        let Ok(server) = server else { continue };
        let why = tokio::time::timeout(LIMIT, server.tasks.failed()).await.unwrap();
        assert!(why.contains("a command of a newer program"), "{why}");
        server.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn memory_is_freed_if_it_is_short_and_once_a_group_is_idle() {
    let never = CheckpointPolicy {
        group_dirty_bytes: usize::MAX,
        memory_bytes: usize::MAX,
        look_every_ms: 5,
        ..CheckpointPolicy::default()
    };
    let short = CheckpointPolicy { memory_bytes: 1 << 20, ..never };
    let idle = CheckpointPolicy { idle_ms: 50, ..never };
    for (checkpoints, bytes_max) in [(short, 1 << 20), (idle, 1 << 18)] {
        let folder = tempfile::tempdir().unwrap();
        let config = HostConfig { checkpoints, ..config_alone(folder.path()) };
        let server = Server::start_with(config).await.unwrap();
        server.replica.initialize([1].into()).await.unwrap();
        for _ in 0..4 {
            write_to([&server.replica].into_iter(), large_command(1 << 19)).await;
        }
        let give_up = Instant::now() + LIMIT;
        loop {
            let (rows, log) = server.host.memory_use();
            if rows + log <= bytes_max {
                break;
            }
            assert!(Instant::now() < give_up, "{checkpoints:?}: {rows} bytes of rows, {log} of the log");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        server.stop().await;
    }
}
