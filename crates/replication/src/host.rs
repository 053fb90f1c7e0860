//! Resources shared by all replicas of one server. [`ReplicaHost`] opens and connects these parts:
//!
//! | file | owns |
//! | --- | --- |
//! | `config` | the configuration |
//! | `group_logs` | the write-ahead log, and the logs of groups whose replicas don't run |
//! | `row_storage` | the checkpoint store |
//! | `peers` | the links to peers, and the service for them |
//! | `checkpoint_scheduler` | when each group is checkpointed |
//! | `compaction_plan`, `compactor` | when and how the checkpoint store gives disk space back |
//! | `log_cleaner` | when entries that can't be purged leave the log's oldest segment |
//! | `purge` | how deleted bytes leave the files |
//! | `heartbeat_timer` | one timer for the heartbeats of all groups |

mod checkpoint_scheduler;
mod compaction_plan;
mod compactor;
mod config;
mod group_logs;
mod heartbeat_timer;
mod log_cleaner;
mod peers;
mod purge;
mod row_storage;

pub(crate) use checkpoint_scheduler::Checkpointed;
pub use config::{CheckpointPolicy, HostConfig};
pub use purge::PurgeError;

use crate::{
    AnyReplica,
    addresses::Addresses,
    codec,
    disk_space::DiskSpace,
    format_0::NeedsMigration,
    log_store::LogStore,
    measurements::Measurements,
    peers::{GroupHandler, PeerEndpoint, Receiving},
    raft_types::LogId,
    row_store::RowStore,
    segments::SegmentStore,
    substitutes::Witness,
    wal::{Wal, WalError},
};
use afdg_runtime::{OnEnd, Tasks, World, put_gauge, put_gauges};
use checkpoint_scheduler::CheckpointScheduler;
use compactor::{CompactionStatus, Compactor};
use config::{raft_config, wal_options};
use futures::{FutureExt, future::BoxFuture};
use group_logs::{GroupLogs, OpenedLog};
use heartbeat_timer::HeartbeatTimer;
use log_cleaner::LogCleaner;
use openraft::Config;
use peers::Peers;
use prometheus_client::registry::Registry;
use row_storage::RowStorage;
use std::{
    collections::BTreeSet,
    fmt::Display,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

/// Why replication can't start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("the write-ahead log: {0}")]
    Wal(#[from] WalError),
    #[error("the folder {folder}: {why}")]
    Folder { folder: String, why: String },
    #[error("the stored rows: {0}")]
    Store(String),
    #[error(transparent)]
    NeedsMigration(#[from] NeedsMigration),
    #[error("the timing is impossible: {0}")]
    Timing(String),
    #[error("group {group}: {why}")]
    Group { group: u64, why: String },
}

impl StartError {
    /// Returns a function that converts an error into one of `group`.
    pub(crate) fn of_group<E: Display>(group: u64) -> impl FnOnce(E) -> Self {
        move |error| Self::Group { group, why: error.to_string() }
    }
}

/// Handle to the server's shared replication resources. Cheap to clone.
#[derive(Clone)]
pub struct ReplicaHost {
    shared: Arc<Shared>,
}

struct Shared {
    config: HostConfig,
    raft_config: Arc<Config>,
    tasks: Tasks,
    logs: GroupLogs,
    storage: RowStorage,
    segments: SegmentStore,
    peers: Peers,
    checkpoints: CheckpointScheduler,
    compaction: Arc<CompactionStatus>,
    heartbeats: HeartbeatTimer,
    expects_old_copies: AtomicBool,
}

impl ReplicaHost {
    /// Opens the server's data folder and spawns background tasks in `tasks`. A failure of the log or of a
    /// replica is reported to `tasks`, which stops the server.
    pub fn open<'a>(
        world: &'a World,
        tasks: &'a Tasks,
        config: HostConfig,
    ) -> BoxFuture<'a, Result<Self, StartError>> {
        async move {
            let folder_error = |folder: &PathBuf, error: std::io::Error| StartError::Folder {
                folder: folder.display().to_string(),
                why: error.to_string(),
            };
            let wal_folder = config.folder.join("wal");
            let rows_folder = config.folder.join("rows");
            for folder in [&wal_folder, &rows_folder] {
                world.disk.create_folder(folder).await.map_err(|error| folder_error(folder, error))?;
            }
            let addresses =
                Addresses::open(Arc::clone(&world.disk), &config.folder, config.configured_addresses.clone());
            let addresses = addresses.await.map_err(|error| folder_error(&config.folder, error))?;
            let wal = Wal::open(Arc::clone(&world.disk), wal_folder, wal_options(&config));
            let (wal, recovered) = reporting_delay("the log", wal).await?;
            let storage = RowStorage::open(&world.threads, rows_folder, config.substitutes.store.clone());
            let storage = reporting_delay("the rows", storage).await?;
            let look_every = Duration::from_millis(config.checkpoints.look_every_ms);
            let shared = Shared {
                raft_config: Arc::new(raft_config(config.timing).map_err(StartError::Timing)?),
                tasks: tasks.clone(),
                logs: GroupLogs::new(wal, recovered, Arc::clone(&config.substitutes.witness)),
                storage,
                segments: SegmentStore::new(Arc::clone(&world.disk), config.folder.clone()),
                peers: Peers::new(world, &config, addresses),
                checkpoints: CheckpointScheduler::new(config.checkpoints, config.disk_space.clone()),
                compaction: Arc::default(),
                heartbeats: HeartbeatTimer::default(),
                expects_old_copies: AtomicBool::new(false),
                config,
            };
            let host = Self { shared: Arc::new(shared) };
            let shared = Arc::downgrade(&host.shared);
            let dirty_bytes =
                move || shared.upgrade().map_or(0, |shared| shared.checkpoints.memory_use().0 as u64);
            host.shared.config.disk_space.count_dirty_rows(dirty_bytes);
            host.spawn_tasks();
            host.start_segment_upkeep(look_every).await?;
            Ok(host)
        }
        .boxed()
    }

    fn spawn_tasks(&self) {
        let shared = Arc::clone(&self.shared);
        self.tasks().spawn("checkpoints", OnEnd::StopServer, async move {
            // An abandoned copy would keep the log of its group from being purged.
            let discard_copies = || shared.peers.copies.discard_idle();
            let (disk, status) = (shared.config.disk_space.clone(), Arc::clone(&shared.compaction));
            let cleaner = LogCleaner::new(&shared.logs, shared.storage.store().1, disk.clone());
            let compactor = Compactor::new(shared.storage.store(), disk, status);
            shared
                .checkpoints
                .run(shared.logs.wal(), &shared.tasks, (cleaner, compactor), discard_copies)
                .await;
        });
        // Not in the rounds of checkpoints, because the log grows most while one of them takes long.
        let shared = Arc::clone(&self.shared);
        self.tasks().spawn("measure-wal", OnEnd::StopServer, async move {
            loop {
                tokio::time::sleep(Duration::from_millis(shared.config.checkpoints.look_every_ms)).await;
                shared
                    .peers
                    .service
                    .set_log_full(shared.checkpoints.is_log_full(shared.logs.wal().status().bytes));
            }
        });
        let shared = Arc::clone(&self.shared);
        self.tasks().spawn("heartbeats", OnEnd::StopServer, async move {
            shared.heartbeats.run(Duration::from_millis(shared.config.timing.heartbeat_ms)).await;
        });
        let shared = Arc::clone(&self.shared);
        self.tasks().spawn("watch-wal", OnEnd::Finish, async move {
            let why = shared.logs.wal().failed().await;
            shared.tasks.fail(format!("the write-ahead log can't be written: {why}"));
        });
    }

    pub fn server_id(&self) -> u64 {
        self.shared.config.server_id
    }

    pub fn tasks(&self) -> &Tasks {
        &self.shared.tasks
    }

    /// Returns the gRPC service for this server's peers, to be added to the server.
    pub fn peer_endpoint(&self) -> PeerEndpoint {
        self.shared.peers.endpoint(&self.shared.config)
    }

    /// Returns the addresses of this server's peers. The caller must pass changes to [`Addresses::follow`].
    pub fn addresses(&self) -> &Addresses {
        &self.shared.peers.addresses
    }

    /// Returns the groups that were found in the log and have not been opened yet.
    pub fn recovered_groups(&self) -> Vec<u64> {
        self.shared.logs.recovered_groups()
    }

    /// Returns the groups of which this server has a log or a replica.
    pub fn stored_groups(&self) -> BTreeSet<u64> {
        self.shared.logs.stored_groups()
    }

    /// Writes the log's queued operations and releases the folder. Call this after all replicas have shut
    /// down.
    pub fn close(&self) -> BoxFuture<'_, ()> {
        self.shared.logs.wal().close().boxed()
    }

    /// Returns the size of the write-ahead log in bytes.
    pub fn wal_bytes(&self) -> u64 {
        self.shared.logs.wal().status().bytes
    }

    /// Returns the number of durable records ever written to the write-ahead log.
    ///
    /// The number never decreases while the folder exists, so a smaller number than before reveals an old
    /// copy of the folder.
    pub fn log_records(&self) -> u64 {
        self.shared.logs.wal().durable_records()
    }

    pub fn disk_space(&self) -> &DiskSpace {
        &self.shared.config.disk_space
    }

    /// Lets replicas that start from now on stand for election only if no voter has a newer log, and only in a new term.
    pub fn expect_old_copies(&self) {
        self.shared.expects_old_copies.store(true, Relaxed);
    }

    pub(crate) fn expects_old_copies(&self) -> bool {
        self.shared.expects_old_copies.load(Relaxed)
    }

    /// Limits the rate at which this server sends copies of its rows to others.
    pub fn set_copy_rate(&self, bytes_per_s: u64) {
        self.shared.peers.copies.set_rate(bytes_per_s);
    }

    /// Returns `true` if the log is so long that the groups which this server leads take no writes.
    pub fn is_log_full(&self) -> bool {
        self.shared.checkpoints.is_log_full(self.wal_bytes())
    }

    /// Returns the groups that keep a [full](Self::is_log_full) log from becoming shorter.
    pub fn groups_filling_log(&self) -> Vec<u64> {
        if self.is_log_full() { self.shared.logs.wal().oldest_groups() } else { Vec::new() }
    }

    /// Returns the memory used by all groups in bytes: by rows that wait for a checkpoint, and by log
    /// entries. [`CheckpointPolicy::memory_bytes`] limits the sum of both.
    pub fn memory_use(&self) -> (usize, usize) {
        self.shared.checkpoints.memory_use()
    }

    /// Adds the metrics of all replicas of this server.
    pub fn put_metrics(&self, registry: &mut Registry) {
        self.measurements().put(registry);
        let (rows, log) = self.memory_use();
        let help = "Memory for rows that wait for a checkpoint, and for log entries";
        let of = [("rows", rows as u64), ("log", log as u64)];
        put_gauges(registry, "afdg_replica_memory_bytes", help, "of", of);
        let help = "Size of the write-ahead log";
        put_gauge(registry, "afdg_log_bytes", help, self.wal_bytes());
        let help = "Size of the checkpointed rows, and of the file that contains them";
        let CompactionStatus { live_bytes, file_bytes, .. } = &*self.shared.compaction;
        let of = [("rows", live_bytes.load(Relaxed)), ("file", file_bytes.load(Relaxed))];
        put_gauges(registry, "afdg_stored_bytes", help, "of", of);
        let help = "Segment files of topics that wait for a repair from another replica";
        put_gauge(registry, "afdg_damaged_segments", help, self.shared.segments.damaged_count() as u64);
        let age = self.shared.checkpoints.checkpoint_age();
        let help = "Longest time since the last checkpoint of a replica with changed rows in memory";
        put_gauge(registry, "afdg_checkpoint_age_seconds", help, age.as_secs());
    }

    /// Returns `true` if the changed rows or the entries of one group, or the log, are so far above the checkpoint
    /// thresholds that no more work should be admitted.
    pub(crate) fn is_behind(&self, dirty_bytes: usize, log_bytes: usize) -> bool {
        self.shared.checkpoints.is_behind(dirty_bytes, log_bytes) || self.is_log_full()
    }

    /// Returns `true` if the changed rows of all groups together exceed the limit of memory.
    pub(crate) fn is_memory_full(&self) -> bool {
        self.shared.checkpoints.is_memory_full()
    }

    /// Returns `true` if `server`, which may be this one, has disk space for more entries, as last reported.
    pub(crate) fn has_disk_space(&self, server: u64) -> bool {
        if server == self.server_id() {
            !self.disk_space().is_short()
        } else {
            !self.shared.peers.links.is_short_of_disk(server)
        }
    }

    /// Returns the time after a restart during which a replica neither votes nor stands for election.
    ///
    /// Before it stopped, the replica may have promised a leader not to vote for others for up to this time.
    pub(crate) fn vote_pause(&self) -> Duration {
        Duration::from_millis(self.shared.config.timing.election_max_ms)
    }

    pub(crate) fn witness(&self) -> Arc<dyn Witness> {
        Arc::clone(&self.shared.config.substitutes.witness)
    }

    pub(crate) fn raft_config(&self) -> Arc<Config> {
        Arc::clone(&self.shared.raft_config)
    }

    pub(crate) fn measurements(&self) -> Measurements {
        self.shared.logs.wal().measurements()
    }

    pub(crate) fn logs(&self) -> &GroupLogs {
        &self.shared.logs
    }

    pub(crate) fn storage(&self) -> &RowStorage {
        &self.shared.storage
    }

    pub(crate) fn segment_store(&self) -> &SegmentStore {
        &self.shared.segments
    }

    pub(crate) fn peers(&self) -> &Peers {
        &self.shared.peers
    }

    /// Returns the parts of this server with which it fetches copies of peers' rows.
    pub(crate) fn receiving(&self) -> Receiving {
        let (store, threads) = self.shared.storage.store();
        Receiving {
            links: self.shared.peers.links.clone(),
            threads,
            store,
            disk_space: self.disk_space().clone(),
            server_id: self.server_id(),
        }
    }

    /// Returns the group's log and rows, and `true` if the log already contained the group.
    pub(crate) fn open_group(&self, group: u64) -> Result<(LogStore, Arc<RowStore>, bool), StartError> {
        let failed = |why: String| StartError::Group { group, why };
        let OpenedLog { log, is_known, purged, promised } = self.shared.logs.open(group)?;
        let (rows, applied) = self.stored_rows(group)?;
        if promised > applied {
            return Err(failed(format!(
                "the rows lack entries up to {promised:?}, which this server had before"
            )));
        }
        let applied = applied.map(|id| id.index());
        // The log lacks the entries that follow the stored rows, so it can't bring them up to date.
        if purged > applied {
            return Err(failed(format!(
                "the stored rows reach up to {applied:?}, but the log begins after {purged:?}, and there is no \
                 peer to get them from{}",
                self.aside(),
            )));
        }
        if !is_known && applied.is_some() {
            return Err(failed(format!(
                "the stored rows reach up to {applied:?}, but the log does not know the group: it was removed. \
                 What this server promised to its peers is lost with it. Put the folder 'wal' back, or move the \
                 server's whole folder away and start it as a new server; its peers have the data",
            )));
        }
        Ok((log, rows, is_known))
    }

    /// Returns the location of damaged rows as the end of an error message.
    fn aside(&self) -> String {
        let aside = self.shared.storage.aside();
        aside
            .map_or_else(String::new, |aside| format!("; the damaged rows were moved to {}", aside.display()))
    }

    /// Returns the group's rows, and the last entry that they include.
    pub(crate) fn stored_rows(&self, group: u64) -> Result<(Arc<RowStore>, Option<LogId>), StartError> {
        let rows = self.shared.storage.rows(group)?.with_segments(self.segments(group));
        let applied = match rows.mark() {
            Some(mark) if codec::mark_has_addresses(&mark) => {
                let folder = self.shared.config.folder.clone();
                return Err(NeedsMigration { folder, is_interrupted: false }.into());
            }
            Some(mark) => codec::decode_mark(&mark).map_err(StartError::of_group(group))?.0,
            None => None,
        };
        Ok((Arc::new(rows), applied))
    }

    /// Connects a replica that has started to its peers, the checkpoints and the heartbeats.
    pub(crate) fn register(&self, group: u64, handler: Arc<dyn GroupHandler>, replica: &AnyReplica) {
        self.shared.peers.service.add(group, handler);
        self.shared.checkpoints.add(group, Arc::new(replica.clone()));
        self.shared.heartbeats.add(group, replica.clone());
    }

    pub(crate) fn unregister(&self, group: u64) {
        self.shared.peers.service.remove(group);
        self.shared.checkpoints.remove(group);
        self.shared.heartbeats.remove(group);
    }
}

/// Awaits the opening of `what`, and logs regularly that it continues.
async fn reporting_delay<T>(what: &str, opening: impl Future<Output = T>) -> T {
    const REPORT_EVERY: Duration = Duration::from_secs(15);
    let (mut opening, began) = (std::pin::pin!(opening), tokio::time::Instant::now());
    loop {
        match tokio::time::timeout(REPORT_EVERY, &mut opening).await {
            Ok(opened) => return opened,
            Err(_) => tracing::warn!(seconds = began.elapsed().as_secs(), "still opening {what}"),
        }
    }
}
