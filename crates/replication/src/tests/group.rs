//! Servers and groups on real files and sockets, with a machine that only stores rows.

use crate::{
    CheckpointPolicy, DiskSpace, HostConfig, Machine, Observer, Position, Replica, ReplicaHost, StartError,
    Substitutes, Timing, Witness,
};
use afdg_proto::peer_auth::PeerToken;
use afdg_runtime::{Audience, Http2Limits, Net, Tasks, TcpNet, World, serve};
use afdg_test_waiting::reserved_address;
use afdg_types::{ApplyError, Role, Rows, RowsError, RowsMut, encoding};
use bytes::Bytes;
use futures::StreamExt;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    sync::Arc,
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

pub struct Nobody;

impl Observer<()> for Nobody {
    fn applied(&mut self, _: Position, _: Option<()>) {}
    fn restored(&mut self, _: Position) {}
}

/// Panics within openraft's main task when this command is appended to a log.
struct Panicking;
pub const PANIC: &[u8] = b"panic=now";

impl Witness for Panicking {
    fn appended(&self, _: u64, _: Position, entry: &Bytes) {
        assert!(!entry.ends_with(PANIC), "the test wants a panic");
    }
}

pub struct Server {
    pub disk_space: DiskSpace,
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
pub fn config_alone(folder: &Path) -> HostConfig {
    let addresses = [(1, reserved_address().unwrap())].into();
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
        Self::start_prepared(config, |_| {}).await
    }

    /// Calls `prepare` before the replica starts.
    pub async fn start_prepared(config: HostConfig, prepare: fn(&ReplicaHost)) -> Result<Server, StartError> {
        let tasks = Tasks::new();
        let started = Self::start_in(&tasks, config, prepare).await;
        if started.is_err() {
            tasks.drain(LIMIT).await;
        }
        started
    }

    /// Starts a server without peers.
    pub async fn start_alone(folder: &Path) -> Server {
        Self::start_with(config_alone(folder)).await.unwrap()
    }

    async fn start_in(
        tasks: &Tasks,
        config: HostConfig,
        prepare: fn(&ReplicaHost),
    ) -> Result<Server, StartError> {
        let (id, addresses) = (config.server_id, config.configured_addresses.clone());
        let disk_space = config.disk_space.clone();
        let host = ReplicaHost::open(&World::real(), tasks, config).await?;
        prepare(&host);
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

    pub fn rows(&self) -> Vec<(Bytes, Bytes)> {
        self.replica.rows().scan(b"", None, usize::MAX).unwrap()
    }

    /// Waits until all entries that `with` has applied are applied here. Returns `None` if this server fails.
    pub async fn caught_up(&self, with: &Server) -> Option<()> {
        self.applied(with.replica.applied()).await
    }

    /// Waits until all entries up to `upto` are applied. Returns `None` if this server fails.
    pub async fn applied(&self, upto: Position) -> Option<()> {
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
pub fn large_command(bytes: usize) -> Bytes {
    [&b"key="[..], &vec![b'x'; bytes]].concat().into()
}

/// A group of three servers, one of which is down.
pub struct Group {
    pub folder: tempfile::TempDir,
    pub addresses: BTreeMap<u64, String>,
    pub up: Vec<Server>,
}

pub const DOWN: u64 = 3;

impl Group {
    /// Starts a group and writes until all logs have been purged. Then stops one server and writes a few more
    /// entries.
    pub async fn start() -> Group {
        Self::start_after(2_000).await
    }

    /// Like [`Self::start`], with this number of writes before the server stops.
    pub async fn start_after(writes: u64) -> Group {
        let folder = tempfile::tempdir().unwrap();
        let addresses = BTreeMap::from([1, 2, 3].map(|id| (id, reserved_address().unwrap())));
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
    pub async fn bring_back(&self, folder: &Path) -> Result<(), String> {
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
    pub async fn acknowledged(&self) {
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
