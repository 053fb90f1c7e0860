//! Whole groups on real files, with a server whose files are damaged or lost while it is down. The server
//! then starts with the same rows as its peers, or does not start.

use super::server::{command, id, peer_service};
use crate::{
    CheckpointPolicy, DiskSpace, HostConfig, Machine, Observer, Position, Replica, ReplicaHost, RowStore,
    StartError, Substitutes, Timing, Witness, codec,
    peers::GroupHandler,
    raft_types::StoredMembership,
    row_store::{CheckpointStore, CheckpointTree, MemoryStore, StoreError},
    wal::{Wal, WalOptions},
};
use afdg_proto::{
    pb::internal::{InstallSnapshotRequest, PeerKind},
    peer_auth::PeerToken,
};
use afdg_runtime::{Audience, DiskUse, Http2Limits, Net, RealDisk, Tasks, TcpNet, World, serve};
use afdg_types::{ApplyError, Role, Rows, RowsError, RowsMut, encoding};
use bytes::Bytes;
use futures::{FutureExt, StreamExt, future::BoxFuture};
use rand::{Rng, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::time::Instant;

pub const GROUP: u64 = 7;
pub const LIMIT: Duration = Duration::from_secs(30);

/// A machine with these commands: `key=value` puts a row, `key=` deletes it, and `#` changes a segment.
pub struct Keeping;

impl Machine for Keeping {
    type Outcome = ();

    fn restore(&mut self, _: &dyn Rows) -> Result<(), RowsError> {
        Ok(())
    }

    fn apply(&mut self, _: Position, command: Bytes, rows: &mut dyn RowsMut) -> Result<(), ApplyError> {
        if let [b'#', number, ..] = command[..] {
            return Ok(super::segment_copies::apply(number, command.slice(2..), rows)?);
        }
        let Some(at) = command.iter().position(|&byte| byte == b'=') else {
            return Err(encoding::decode::<u8>(1, "a command of a newer program", &command)
                .unwrap_err()
                .into());
        };
        let (key, value) = (command.slice(..at), command.slice(at + 1..));
        if value.is_empty() {
            rows.delete(key)
        } else {
            rows.put(key, value)
        }
        Ok(())
    }
}

struct Nobody;

impl Observer<()> for Nobody {
    fn applied(&mut self, _: Position, _: Option<()>) {}
    fn restored(&mut self, _: Position) {}
}

/// Panics within openraft's main task when this command is appended to a log.
struct Panicking;
const PANIC: &[u8] = b"panic=now";

impl Witness for Panicking {
    fn appended(&self, _: u64, _: Position, entry: &Bytes) {
        assert!(!entry.ends_with(PANIC), "the test wants a panic");
    }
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

pub struct Server {
    disk_space: DiskSpace,
    pub host: ReplicaHost,
    pub replica: Replica<Keeping>,
    pub tasks: Tasks,
}

/// Returns the configuration of a server that makes many checkpoints.
pub fn config(folder: &Path, id: u64, addresses: &BTreeMap<u64, String>) -> HostConfig {
    HostConfig {
        folder: folder.to_owned(),
        server_id: id,
        data_name: format!("test {id}"),
        configured_addresses: addresses.clone(),
        peer_token: PeerToken::new("secret").unwrap(),
        role: Role::RegionNode,
        timing: Timing::default(),
        checkpoints: CheckpointPolicy {
            group_dirty_bytes: 4_096,
            wal_bytes: 1 << 30,
            memory_bytes: usize::MAX,
            look_every_ms: 5,
            ..CheckpointPolicy::default()
        },
        disk_space: DiskSpace::new(Some(100)),
        substitutes: Substitutes { witness: Arc::new(Panicking), ..Substitutes::default() },
    }
}

/// Returns the configuration of a server without peers.
pub async fn config_alone(folder: &Path) -> HostConfig {
    let listener = TcpNet.bind("127.0.0.1:0", Audience::Servers).await.unwrap();
    let addresses = [(1, listener.local_address().unwrap().to_string())].into();
    config(folder, 1, &addresses)
}

impl Server {
    pub async fn start(
        folder: &Path,
        id: u64,
        addresses: &BTreeMap<u64, String>,
    ) -> Result<Server, StartError> {
        Self::start_with(config(folder, id, addresses)).await
    }

    pub async fn start_with(config: HostConfig) -> Result<Server, StartError> {
        let tasks = Tasks::new();
        let started = Self::start_in(&tasks, config).await;
        if started.is_err() {
            tasks.drain(LIMIT).await;
        }
        started
    }

    /// Starts a server without peers.
    async fn start_alone(folder: &Path) -> Server {
        Self::start_with(config_alone(folder).await).await.unwrap()
    }

    async fn start_in(tasks: &Tasks, config: HostConfig) -> Result<Server, StartError> {
        let (id, addresses) = (config.server_id, config.configured_addresses.clone());
        let disk_space = config.disk_space.clone();
        let host = ReplicaHost::open(&World::real(), tasks, config).await?;
        let mut peers: BTreeSet<u64> = addresses.keys().copied().collect();
        peers.remove(&id);
        if !peers.is_empty() && host.lacks_rows(GROUP)? {
            host.fetch_rows(GROUP, || peers.clone()).await?;
        }
        let replica = Replica::start(&host, GROUP, Keeping, Box::new(Nobody)).await?;
        let listener = TcpNet.bind(&addresses[&id], Audience::Servers).await.unwrap();
        let router = Http2Limits::PEERS.server().add_service(host.peer_endpoint());
        let draining = tasks.draining();
        tokio::spawn(async move { serve(router, listener, draining).await.unwrap() });
        Ok(Server { disk_space, host, replica, tasks: tasks.clone() })
    }

    pub async fn stop(self) {
        self.replica.shutdown().await;
        self.tasks.drain(LIMIT).await;
        self.host.close().await;
    }

    fn rows(&self) -> Vec<(Bytes, Bytes)> {
        self.replica.rows().scan(b"", None, usize::MAX).unwrap()
    }

    /// Waits until all entries that `with` has applied are applied here. Returns `None` if this server fails.
    pub async fn caught_up(&self, with: &Server) -> Option<()> {
        self.applied(with.replica.applied()).await
    }

    /// Waits until all entries up to `upto` are applied. Returns `None` if this server fails.
    async fn applied(&self, upto: Position) -> Option<()> {
        let give_up = Instant::now() + LIMIT;
        while self.replica.applied() < upto {
            if self.tasks.is_failing() {
                return None;
            }
            assert!(Instant::now() < give_up, "{:?} of {upto:?}", self.replica.applied());
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Some(())
    }
}

/// Writes a command to the replica that leads. Waits until one of them does.
pub async fn write_to(replicas: impl Iterator<Item = &Replica<Keeping>> + Clone, command: Bytes) {
    let give_up = Instant::now() + LIMIT;
    for replica in replicas.cycle() {
        match replica.write(command.clone()).await {
            Ok(()) => return,
            Err(error) => assert!(Instant::now() < give_up, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Returns a command that changes enough bytes for a checkpoint.
fn large_command(bytes: usize) -> Bytes {
    [&b"key="[..], &vec![b'x'; bytes]].concat().into()
}

/// A group of three servers, one of which is down.
pub struct Group {
    folder: tempfile::TempDir,
    pub addresses: BTreeMap<u64, String>,
    pub up: Vec<Server>,
}

pub const DOWN: u64 = 3;

impl Group {
    /// Starts a group and writes until all logs have been purged. Then stops one server and writes a few more
    /// entries.
    async fn start() -> Group {
        Self::start_after(2_000).await
    }

    /// Like [`Self::start`], with this number of writes before the server stops.
    pub async fn start_after(writes: u64) -> Group {
        let folder = tempfile::tempdir().unwrap();
        let mut addresses = BTreeMap::new();
        for id in 1..=3 {
            let listener = TcpNet.bind("127.0.0.1:0", Audience::Servers).await.unwrap();
            addresses.insert(id, listener.local_address().unwrap().to_string());
        }
        let mut up = Vec::new();
        for id in 1..=3 {
            up.push(Server::start(&folder.path().join(id.to_string()), id, &addresses).await.unwrap());
        }
        up[0].replica.initialize(addresses.keys().copied().collect()).await.unwrap();
        let mut group = Group { folder, addresses, up };
        group.write(0..writes).await;
        let down = group.up.pop().unwrap();
        down.caught_up(&group.up[0]).await.unwrap();
        down.stop().await;
        group.write(2_000..2_050).await;
        group
    }

    pub async fn write(&self, numbers: std::ops::Range<u64>) {
        let write = async |number: u64| {
            let value = if number % 7 == 3 { String::new() } else { format!("{number:0>40}") };
            let command = Bytes::from(format!("key-{:03}={value}", number * 31 % 500));
            write_to(self.up.iter().map(|server| &server.replica), command).await;
        };
        futures::stream::iter(numbers).for_each_concurrent(64, write).await;
    }

    /// Starts the stopped server on `folder` and checks that it gets the same rows as its peers. Returns the
    /// error if the server fails.
    async fn bring_back(&self, folder: &Path) -> Result<(), String> {
        let server = Server::start(folder, DOWN, &self.addresses).await.map_err(|error| error.to_string())?;
        // The leader. The other server may not know yet that the last entries are committed.
        let newest = self.up.iter().max_by_key(|server| server.replica.applied()).unwrap();
        let end = match server.caught_up(newest).await {
            Some(()) => {
                assert_eq!(server.rows(), newest.rows());
                self.acknowledged().await;
                Ok(())
            }
            None => Err(server.tasks.failed().await),
        };
        server.stop().await;
        end
    }

    /// Waits until the restarted server has acknowledged all entries to the leader. That it has received a copy of the rows
    /// does not count: only the response to a later append does.
    async fn acknowledged(&self) {
        let (give_up, mut complete_since) = (Instant::now() + LIMIT, None);
        loop {
            let followers = self.up.iter().flat_map(|server| server.replica.followers());
            let follower = followers.into_iter().find(|follower| follower.server == DOWN);
            if let Some(silent) =
                follower.filter(|follower| follower.lag_entries == 0).and_then(|it| it.silent)
            {
                let since: Instant = *complete_since.get_or_insert_with(Instant::now);
                if silent < since.elapsed() {
                    return;
                }
            }
            assert!(Instant::now() < give_up, "the restarted server does not acknowledge all entries");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    pub fn folder_of(&self, id: u64) -> PathBuf {
        self.folder.path().join(id.to_string())
    }
}

pub fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &to);
        } else {
            fs::copy(entry.path(), to).unwrap();
        }
    }
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { found.extend(files(&path)) } else { found.push(path) }
    }
    found.sort();
    found
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_that_are_lost_are_a_peers_and_a_log_that_is_lost_is_not() {
    let group = Group::start().await;
    let without_rows = group.folder_of(DOWN);
    fs::remove_dir_all(without_rows.join("rows")).unwrap();
    group.bring_back(&without_rows).await.unwrap();
    group.bring_back(&without_rows).await.unwrap();

    // The log contained the server's vote.
    let without_log = group.folder.path().join("without-log");
    copy(&without_rows, &without_log);
    fs::remove_dir_all(without_log.join("wal")).unwrap();
    let why = group.bring_back(&without_log).await.unwrap_err();
    assert!(why.contains("the log does not know the group"), "{why}");
}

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
        let mut config = config_alone(folder.path()).await;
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
    let server = Server::start_with(config_alone(folder.path()).await).await.unwrap();
    let replica = Replica::start(&server.host, GROUP + 1, Keeping, Box::new(Nobody)).await.unwrap();
    replica.leave().await.unwrap();
    drop(replica);
    assert_eq!(server.host.stored_groups(), [GROUP].into());
    server.stop().await;

    let server = Server::start_with(config_alone(folder.path()).await).await.unwrap();
    assert_eq!(server.host.stored_groups(), [GROUP].into());
    assert!(server.host.has_left(GROUP + 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_copy_of_a_folder_is_refused_and_an_empty_one_is_filled() {
    let group = Group::start().await;
    let (folder, old_copy) = (group.folder_of(DOWN), group.folder.path().join("old-copy"));
    copy(&folder, &old_copy);
    let leader = || group.up[0].replica.lead().borrow().term;
    for number in 0.. {
        let term = leader();
        group.bring_back(&folder).await.unwrap();
        let copied = group.folder.path().join(format!("old-copy-{number}"));
        copy(&old_copy, &copied);
        match group.bring_back(&copied).await {
            Err(why) => {
                assert!(why.contains("its data folder is an old copy"), "{why}");
                break;
            }
            // Only the leader that has received the acknowledgements can recognize the old copy.
            Ok(()) => {
                let now = leader();
                assert!(number < 10 && now != term, "old copy {number} was taken in term {now} after {term}");
            }
        }
    }
    group.bring_back(&folder).await.unwrap();
    // A server with an empty folder starts as a new replica and receives everything from its peers.
    group.bring_back(&group.folder.path().join("empty")).await.unwrap();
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

/// The log contains entries that were never committed, because another leader wrote others in their place.
/// The fetched rows are the result of those others.
#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_contradicts_the_fetched_rows_is_cut() {
    let folder = tempfile::tempdir().unwrap();
    let wal_folder = folder.path().join("wal");
    let (wal, _) = Wal::open(Arc::new(RealDisk), wal_folder.clone(), WalOptions::default()).await.unwrap();
    let entry = |term, index| (index, codec::encode_entry(&command(term, index, "old=1")));
    let (done, appended) = tokio::sync::oneshot::channel();
    wal.append(
        GROUP,
        (0..=9).map(|index| entry(1, index)).collect(),
        Box::new(|result| done.send(result).unwrap()),
    );
    appended.await.unwrap().unwrap();
    wal.purge(GROUP, 5, codec::encode_log_id(Some(&id(1, 5))));
    wal.close().await;

    let rows = Arc::new(RowStore::open(MemoryStore::default().tree(GROUP).unwrap()).unwrap());
    let mark = codec::encode_mark(Some(&id(2, 7)), &StoredMembership::default());
    rows.write(vec![("new".into(), Some("2".into()))], mark);
    let peers = peer_service();
    peers.add(GROUP, Arc::new(OnlyRows(rows)));
    let listener = TcpNet.bind("127.0.0.1:0", Audience::Servers).await.unwrap();
    let addresses =
        BTreeMap::from([(1, listener.local_address().unwrap().to_string()), (2, "127.0.0.1:0".to_owned())]);
    let token = PeerToken::new("secret").unwrap();
    let router = Http2Limits::PEERS.server().add_service(peers.endpoint(
        &Default::default(),
        1,
        "test 1",
        Role::RegionNode,
        token,
    ));
    let tasks = Tasks::new();
    let draining = tasks.draining();
    tokio::spawn(async move { serve(router, listener, draining).await.unwrap() });

    let server = Server::start(folder.path(), 2, &addresses).await.unwrap();
    assert_eq!(server.rows(), [("new".into(), "2".into())]);
    // Published a moment after the start.
    server.applied(Position { term: 2, index: 7 }).await.unwrap();
    server.stop().await;
    tasks.drain(LIMIT).await;
    let (wal, found) = Wal::open(Arc::new(RealDisk), wal_folder, WalOptions::default()).await.unwrap();
    let found = &found[&GROUP];
    assert!(found.entries.iter().all(|(index, _)| *index < 7), "{found:?}");
    wal.close().await;
}

/// A peer that returns its rows and refuses everything else.
struct OnlyRows(Arc<RowStore>);

impl GroupHandler for OnlyRows {
    fn handle(&self, _: PeerKind, _: Bytes, _: Option<u64>) -> BoxFuture<'static, Result<Bytes, String>> {
        futures::future::ready(Err("only rows".to_owned())).boxed()
    }

    fn install_snapshot(&self, _: InstallSnapshotRequest) -> BoxFuture<'static, Result<Bytes, String>> {
        futures::future::ready(Err("only rows".to_owned())).boxed()
    }

    fn rows(&self) -> Arc<RowStore> {
        Arc::clone(&self.0)
    }
}

/// No other server has the rows, so nothing may be deleted.
#[tokio::test(flavor = "multi_thread")]
async fn the_only_replica_does_not_start_without_its_rows() {
    let folder = tempfile::tempdir().unwrap();
    let listener = TcpNet.bind("127.0.0.1:0", Audience::Servers).await.unwrap();
    let addresses = BTreeMap::from([(1, listener.local_address().unwrap().to_string())]);
    drop(listener);
    let server = Server::start(folder.path(), 1, &addresses).await.unwrap();
    server.replica.initialize(addresses.keys().copied().collect()).await.unwrap();
    let group = Group { folder, addresses, up: vec![server] };
    group.write(0..2_000).await;
    let Group { folder, addresses, mut up } = group;
    up.pop().unwrap().stop().await;

    let file = folder.path().join("rows/db");
    // sled writes until it releases its lock.
    rustix::fs::flock(fs::File::open(&file).unwrap(), rustix::fs::FlockOperation::LockExclusive).unwrap();
    let mut content = fs::read(&file).unwrap();
    content.iter_mut().for_each(|byte| *byte ^= 0x55);
    fs::write(&file, &content).unwrap();
    let Err(error) = Server::start(folder.path(), 1, &addresses).await else { panic!("it has started") };
    let why = error.to_string();
    assert!(why.contains("no peer to get them from; the damaged rows were moved to"), "{why}");
    assert!(fs::read(folder.path().join("rows.damaged-0/db")).unwrap() == content);
}

/// More than the size of the log's last append, whose damage looks like the end of the log.
const LAST_APPEND_BYTES: usize = 400;

/// Returns a random file and its kind. Each kind has its turn.
fn some_file(folder: &Path, turn: usize, chance: &mut StdRng) -> (String, PathBuf) {
    let mut kinds: BTreeMap<String, Vec<PathBuf>> = BTreeMap::new();
    for file in files(folder).into_iter().filter(|file| fs::metadata(file).unwrap().len() > 0) {
        let name = file.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let kind = name.split(['-', '.']).next().unwrap_or_default().to_owned();
        kinds.entry(kind).or_default().push(file);
    }
    let (kind, files) = kinds.iter().nth(turn % kinds.len()).unwrap();
    (kind.clone(), files.choose(chance).unwrap().clone())
}

/// `AFDG_FLIPS` sets the number of flipped bits, and `AFDG_SEED` the seed.
#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_bit_in_any_file_is_refused_or_mended() {
    let number = |name: &str, otherwise: u64| {
        std::env::var(name).map_or(otherwise, |text| text.parse().unwrap_or_else(|_| panic!("{name}={text}")))
    };
    let (flips, seed) = (number("AFDG_FLIPS", 30), number("AFDG_SEED", 1));
    let group = Group::start().await;
    let folder = group.folder_of(DOWN);
    let mut chance = StdRng::seed_from_u64(seed);
    let mut ends: BTreeMap<String, [u32; 3]> = BTreeMap::new();
    for flip in 0..flips {
        let (kind, file) = some_file(&folder, flip as usize, &mut chance);
        let whole = fs::read(&file).unwrap();
        // Reserved space is not checked, and a damaged last append looks like a torn one: see
        // wal/recovery.rs.
        let used = whole.iter().rposition(|&byte| byte != 0).map_or(1, |last| last + 1);
        let bits = if kind == "wal" { used - LAST_APPEND_BYTES } else { used } * 8;
        let bit = chance.random_range(0..bits);
        let mut damaged = whole.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        fs::write(&file, damaged).unwrap();

        let mut end = group.bring_back(&folder).await;
        if kind != "wal" && end.is_err() {
            // The server found the damage only when it read the damaged part, after the start.
            end = group.bring_back(&folder).await;
        }
        let rebuilt = fs::remove_dir_all(folder.join("rows.damaged-0")).is_ok();
        eprintln!("seed {seed}, flip {flip}: {}, bit {bit}: {end:?}, rebuilt: {rebuilt}", file.display());
        let counts = ends.entry(kind).or_default();
        match (&end, rebuilt) {
            (Err(why), _) => {
                assert!(why.contains("damaged at byte"), "{why}");
                fs::write(&file, whole).unwrap();
                group.bring_back(&folder).await.unwrap();
                counts[0] += 1;
            }
            (Ok(()), true) => counts[1] += 1,
            (Ok(()), false) => counts[2] += 1,
        }
        let from = 3_000 + 100 * flip;
        group.write(from..from + chance.random_range(0..50)).await;
    }
    eprintln!("refused, rebuilt, without harm: {ends:?}");
    let all = |which: usize| ends.values().map(|counts| counts[which]).sum::<u32>();
    assert!(all(0) > 0 && all(1) > 0, "{ends:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_can_not_read_an_entry_stops_its_server_and_does_not_go_on_without_the_entry() {
    let folder = tempfile::tempdir().unwrap();
    let listener = TcpNet.bind("127.0.0.1:0", Audience::Servers).await.unwrap();
    let addresses = BTreeMap::from([(1, listener.local_address().unwrap().to_string())]);
    drop(listener);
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
async fn a_server_is_removed_once_a_peer_has_applied_the_change() {
    let group = Group::start().await;
    let (folder, others) = (group.folder_of(DOWN), [1, 2].into());
    let removed = Server::start(&folder, DOWN, &group.addresses).await.unwrap();
    assert!(!removed.replica.was_removed(&others).await);
    let give_up = Instant::now() + LIMIT;
    while !removed.replica.was_removed(&others).await {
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
    assert!(not_started.was_removed(GROUP, &others).await);
    assert!(!not_started.was_removed(GROUP, &BTreeSet::new()).await, "nobody confirms it");
    for server in &group.up {
        assert!(!server.replica.was_removed(&others).await);
    }
    tasks.drain(LIMIT).await;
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
        let config = HostConfig { checkpoints, ..config_alone(folder.path()).await };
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
