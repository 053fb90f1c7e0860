//! Resources shared by all replicas of one server: the write-ahead log, the checkpoint store, the links to
//! peers, and the checkpoint schedule.

use crate::{
    addresses::Addresses,
    any_replica::Scheduled,
    checkpoint::Checkpointer,
    disk_space::DiskSpace,
    log_store::{LogStore, promised_by},
    measurements::Measurements,
    peers::{
        Acknowledged, CopiesOut, GroupHandler, Links, PeerEndpoint, PeerNetworks, PeerService, Receiving,
        RequestError,
    },
    problems::Problems,
    row_store::{CheckpointStore, RowStore, SledOptions, SledStore},
    segments::SegmentStore,
    substitutes::{Substitutes, Witness},
    wal::{RecoveredGroup, Wal, WalError, WalOptions},
};
use afdg_proto::{pb::internal::PeerKind, peer_auth::PeerToken};
use afdg_runtime::{Blocking, OnEnd, Refusals, Tasks, World, blocking, put_gauge, put_gauges};
use afdg_types::Role;
use bytes::Bytes;
use futures::{FutureExt, future::BoxFuture};
use openraft::{Config, SnapshotPolicy};
use prometheus_client::registry::Registry;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::time::Instant;

/// Configuration of a [`ReplicaHost`].
#[derive(Clone, Debug)]
pub struct HostConfig {
    /// Data folder. Contains `wal/`, `rows/`, `topics/` and the file of [`Addresses`].
    pub folder: PathBuf,
    /// This server's id among its peers.
    pub server_id: u64,
    /// Name of this server's data, returned to callers that verify whether an address leads to this server.
    pub data_name: String,
    /// Further addresses of peers by server id, tried besides those from the catalog. May be empty.
    pub configured_addresses: BTreeMap<u64, String>,
    pub peer_token: PeerToken,
    /// Role of this server and its peers.
    pub role: Role,
    pub timing: Timing,
    pub checkpoints: CheckpointPolicy,
    /// Free space of the disk. The caller must run [`DiskSpace::watch`] to keep it up to date.
    pub disk_space: DiskSpace,
    pub substitutes: Substitutes,
}

/// Intervals of heartbeats and election timeouts, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    pub heartbeat_ms: u64,
    pub election_min_ms: u64,
    pub election_max_ms: u64,
}

impl Default for Timing {
    fn default() -> Self {
        Self { heartbeat_ms: 250, election_min_ms: 500, election_max_ms: 900 }
    }
}

/// Conditions for making checkpoints. Each of them is sufficient.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckpointPolicy {
    /// Size of a group's rows in memory at which the group is checkpointed.
    pub group_dirty_bytes: usize,
    /// Size of the log at which the groups with entries in its oldest segment are checkpointed.
    pub wal_bytes: u64,
    /// Memory used by the rows that wait for a checkpoint and by the log entries, over all groups. Above it,
    /// the group that uses most is checkpointed.
    pub memory_bytes: usize,
    /// Time after which a group is checkpointed that has hardly changed any more, in milliseconds. So an idle group leaves
    /// memory, and a restart has less of the log to apply again.
    pub idle_ms: u64,
    /// Interval between checks of these conditions, in milliseconds.
    pub look_every_ms: u64,
    /// Time limit of one checkpoint, in milliseconds. After that, the disk counts as failed, and the server stops.
    pub time_max_ms: u64,
}

/// Memory of an idle group below which it is not checkpointed.
const IDLE_BYTES_MIN: usize = 256 * 1024;
/// A group is idle while its memory grows by at most this much.
const IDLE_GROWTH_MAX: usize = 32 * 1024;

impl Default for CheckpointPolicy {
    fn default() -> Self {
        Self {
            group_dirty_bytes: 32 * 1024 * 1024,
            wal_bytes: 256 * 1024 * 1024,
            memory_bytes: 96 * 1024 * 1024,
            idle_ms: 60_000,
            look_every_ms: 500,
            time_max_ms: 10 * 60 * 1_000,
        }
    }
}

/// Why replication can't start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("the write-ahead log: {0}")]
    Wal(#[from] WalError),
    #[error("the folder {folder}: {why}")]
    Folder { folder: String, why: String },
    #[error("the stored rows: {0}")]
    Store(String),
    #[error("the timing is impossible: {0}")]
    Timing(String),
    #[error("group {group}: {why}")]
    Group { group: u64, why: String },
}

/// Handle to the server's shared replication resources. Cheap to clone.
#[derive(Clone)]
pub struct ReplicaHost {
    shared: Arc<Shared>,
}

struct Shared {
    config: HostConfig,
    raft_config: Arc<Config>,
    wal: Wal,
    threads: Arc<dyn Blocking>,
    store: Arc<dyn CheckpointStore>,
    /// New location of a damaged store. `None` if the store was intact.
    aside: Option<PathBuf>,
    checkpointer: Checkpointer,
    segments: SegmentStore,
    addresses: Addresses,
    links: Links,
    problems: Problems,
    service: PeerService,
    refusals: Refusals,
    copies: CopiesOut,
    tasks: Tasks,
    recovered: Mutex<BTreeMap<u64, RecoveredGroup>>,
    /// Groups that were opened, successfully or not.
    opened: Mutex<BTreeSet<u64>>,
    groups: Mutex<BTreeMap<u64, ScheduledGroup>>,
    measurements: Measurements,
}

/// Number of heartbeat intervals after which a leader counts as silent. A follower stands for election only later, after the
/// leader's lease and the election timeout.
const SILENT_BEATS: u32 = 2;

#[derive(Clone)]
struct ScheduledGroup {
    replica: Arc<dyn Scheduled>,
    /// Index of the last checkpoint. After the next checkpoint, the log is purged up to this index.
    last_checkpoint: Option<u64>,
    /// When the last checkpoint was made, or else when the group was opened.
    checkpointed_at: Instant,
    /// Since when the group has been idle, and the memory that it used then.
    idle_since: (Instant, usize),
}

impl ScheduledGroup {
    /// Returns the memory that checkpoints free.
    fn bytes(&self) -> usize {
        self.replica.dirty_bytes() + self.replica.log_bytes()
    }

    /// Restarts the idle time if the group's memory has grown, or if a checkpoint has freed some.
    fn note_growth(&mut self) {
        let (bytes, (_, then)) = (self.bytes(), self.idle_since);
        if bytes < then || bytes > then + IDLE_GROWTH_MAX {
            self.idle_since = (Instant::now(), bytes);
        }
    }

    /// Returns `true` if the group has been idle for long enough to be checkpointed.
    fn is_idle(&self, policy: CheckpointPolicy) -> bool {
        let is_long = self.idle_since.0.elapsed() >= Duration::from_millis(policy.idle_ms);
        is_long && self.bytes() >= IDLE_BYTES_MIN
    }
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
            let (wal, recovered) =
                Wal::open(Arc::clone(&world.disk), wal_folder, wal_options(config.checkpoints)).await?;
            let store = match &config.substitutes.store {
                Some(store) => (Arc::clone(store), None),
                None => open_sled(&world.threads, rows_folder).await?,
            };
            let look_every = Duration::from_millis(config.checkpoints.look_every_ms);
            let host = Self::new(world, tasks, config, addresses, (wal, recovered), store)?;
            host.start_segment_upkeep(look_every).await?;
            Ok(host)
        }
        .boxed()
    }

    fn new(
        world: &World,
        tasks: &Tasks,
        config: HostConfig,
        addresses: Addresses,
        (wal, recovered): (Wal, BTreeMap<u64, RecoveredGroup>),
        (store, aside): (Arc<dyn CheckpointStore>, Option<PathBuf>),
    ) -> Result<Self, StartError> {
        let raft_config = raft_config(config.timing).map_err(StartError::Timing)?;
        let copies = CopiesOut::new(Arc::clone(&world.threads));
        let measurements = wal.measurements();
        let host = Self {
            shared: Arc::new(Shared {
                raft_config: Arc::new(raft_config),
                wal,
                threads: Arc::clone(&world.threads),
                checkpointer: Checkpointer::new(Arc::clone(&store), Arc::clone(&world.threads)),
                store,
                aside,
                segments: SegmentStore::new(Arc::clone(&world.disk), config.folder.clone()),
                links: Links::new(
                    Arc::clone(&world.net),
                    config.role,
                    config.peer_token.clone(),
                    addresses.clone(),
                    config.server_id,
                ),
                addresses,
                problems: Problems::default(),
                refusals: world.refusals.clone(),
                service: PeerService::new(config.disk_space.clone(), copies.clone()),
                copies,
                tasks: tasks.clone(),
                recovered: Mutex::new(recovered),
                opened: Mutex::default(),
                groups: Mutex::default(),
                measurements,
                config,
            }),
        };
        let schedule = host.clone();
        tasks.spawn("checkpoints", OnEnd::StopServer, async move { schedule.run_checkpoints().await });
        let heartbeats = host.clone();
        tasks.spawn("heartbeats", OnEnd::StopServer, async move { heartbeats.run_heartbeats().await });
        let watch = host.clone();
        tasks.spawn("watch-wal", OnEnd::Finish, async move {
            let why = watch.shared.wal.failed().await;
            watch.shared.tasks.fail(format!("the write-ahead log can't be written: {why}"));
        });
        Ok(host)
    }

    pub fn server_id(&self) -> u64 {
        self.shared.config.server_id
    }

    pub fn tasks(&self) -> &Tasks {
        &self.shared.tasks
    }

    /// Returns the gRPC service for this server's peers, to be added to the server.
    pub fn peer_endpoint(&self) -> PeerEndpoint {
        let config = &self.shared.config;
        self.shared.service.endpoint(
            &self.shared.refusals,
            config.server_id,
            &config.data_name,
            config.role,
            config.peer_token.clone(),
        )
    }

    /// Returns the addresses of this server's peers. The caller must pass changes to [`Addresses::follow`].
    pub fn addresses(&self) -> &Addresses {
        &self.shared.addresses
    }

    /// Returns the groups that were found in the log and have not been opened yet.
    pub fn recovered_groups(&self) -> Vec<u64> {
        lock(&self.shared.recovered).keys().copied().collect()
    }

    /// Returns the groups of which this server has a log or a replica.
    pub fn stored_groups(&self) -> BTreeSet<u64> {
        // In this order: a group is among the opened ones before it leaves the recovered ones.
        let mut groups: BTreeSet<u64> =
            self.recovered_groups().into_iter().filter(|group| !self.keeps_promise_only(*group)).collect();
        groups.extend(lock(&self.shared.opened).iter());
        groups
    }

    /// Writes the log's queued operations and releases the folder. Call this after all replicas have shut
    /// down.
    pub fn close(&self) -> BoxFuture<'_, ()> {
        self.shared.wal.close().boxed()
    }

    /// Returns the size of the write-ahead log in bytes.
    pub fn wal_bytes(&self) -> u64 {
        self.shared.wal.status().bytes
    }

    /// Returns the number of durable records ever written to the write-ahead log.
    ///
    /// The number never decreases while the folder exists, so a smaller number than before reveals an old
    /// copy of the folder.
    pub fn log_records(&self) -> u64 {
        self.shared.wal.durable_records()
    }

    pub fn disk_space(&self) -> &DiskSpace {
        &self.shared.config.disk_space
    }

    pub(crate) fn measurements(&self) -> Measurements {
        self.shared.measurements.clone()
    }

    /// Adds the metrics of all replicas of this server.
    pub fn put_metrics(&self, registry: &mut Registry) {
        self.shared.measurements.put(registry);
        let (rows, log) = self.memory_use();
        let help = "Memory for rows that wait for a checkpoint, and for log entries";
        let of = [("rows", rows as u64), ("log", log as u64)];
        put_gauges(registry, "afdg_replica_memory_bytes", help, "of", of);
        let help = "Size of the write-ahead log";
        put_gauge(registry, "afdg_log_bytes", help, self.wal_bytes());
        let help = "Segment files of topics that wait for a repair from another replica";
        put_gauge(registry, "afdg_damaged_segments", help, self.shared.segments.damaged_count() as u64);
        let groups = lock(&self.shared.groups);
        let changed = groups.values().filter(|group| group.replica.dirty_bytes() > 0);
        let age = changed.map(|group| group.checkpointed_at.elapsed()).max().unwrap_or_default();
        let help = "Longest time since the last checkpoint of a replica with changed rows in memory";
        put_gauge(registry, "afdg_checkpoint_age_seconds", help, age.as_secs());
    }

    /// Returns `true` if `dirty_bytes` of one group, or the log, are so far above the checkpoint thresholds
    /// that no more work should be admitted.
    pub(crate) fn is_behind(&self, dirty_bytes: usize) -> bool {
        /// Multiple of the sizes that start a checkpoint.
        const BEHIND_FACTOR: usize = 6;
        let policy = self.shared.config.checkpoints;
        dirty_bytes > BEHIND_FACTOR * policy.group_dirty_bytes
            || self.wal_bytes() > BEHIND_FACTOR as u64 * policy.wal_bytes
    }

    /// Returns `true` if `server`, which may be this one, has disk space for more entries, as last reported.
    pub(crate) fn has_disk_space(&self, server: u64) -> bool {
        if server == self.server_id() {
            !self.disk_space().is_short()
        } else {
            !self.shared.links.is_short_of_disk(server)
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

    pub(crate) fn checkpointer(&self) -> Checkpointer {
        self.shared.checkpointer.clone()
    }

    pub(crate) fn segment_store(&self) -> &SegmentStore {
        &self.shared.segments
    }

    pub(crate) fn wal(&self) -> &Wal {
        &self.shared.wal
    }

    pub(crate) fn recovered(&self) -> &Mutex<BTreeMap<u64, RecoveredGroup>> {
        &self.shared.recovered
    }

    pub(crate) fn threads(&self) -> &Arc<dyn Blocking> {
        &self.shared.threads
    }

    pub(crate) fn peer_service(&self) -> &PeerService {
        &self.shared.service
    }

    /// Returns the parts of this server with which it fetches copies of peers' rows.
    pub(crate) fn receiving(&self) -> Receiving {
        Receiving {
            links: self.shared.links.clone(),
            threads: Arc::clone(&self.shared.threads),
            store: Arc::clone(&self.shared.store),
            disk_space: self.disk_space().clone(),
            server_id: self.server_id(),
        }
    }

    /// Limits the rate at which this server sends copies of its rows to others.
    pub fn set_copy_rate(&self, bytes_per_s: u64) {
        self.shared.copies.set_rate(bytes_per_s);
    }

    /// Returns `true` if a peer has copied the group's rows and needs the log entries that follow them.
    pub(crate) fn is_log_needed(&self, group: u64) -> bool {
        self.shared.copies.need_log(group)
    }

    /// Sends a request to the replica of a group on another server, and waits for the response.
    pub(crate) async fn request(
        &self,
        server: u64,
        group: u64,
        kind: PeerKind,
        body: Bytes,
    ) -> Result<Bytes, RequestError> {
        self.shared.links.request(server, group, kind, body).await
    }

    /// Lets a group be opened again whose data was deleted.
    pub(crate) fn forget_opened(&self, group: u64) {
        lock(&self.shared.opened).remove(&group);
    }

    pub(crate) fn store(&self) -> &Arc<dyn CheckpointStore> {
        &self.shared.store
    }

    pub(crate) fn networks(&self, group: u64, log: LogStore) -> PeerNetworks {
        PeerNetworks {
            group,
            links: self.shared.links.clone(),
            log,
            problems: self.shared.problems.clone(),
            acknowledged: Acknowledged::default(),
        }
    }

    pub(crate) fn problems(&self) -> &Problems {
        &self.shared.problems
    }

    /// Returns the group's log and rows, and `true` if the log already contained the group.
    pub(crate) fn open_group(&self, group: u64) -> Result<(LogStore, Arc<RowStore>, bool), StartError> {
        let failed = |why: String| StartError::Group { group, why };
        if !lock(&self.shared.opened).insert(group) {
            // The first call has consumed the recovered state. A second one would open the group as a new
            // one, without its vote.
            return Err(failed("it was opened before".to_owned()));
        }
        let recovered = lock(&self.shared.recovered).remove(&group);
        let known = recovered.is_some();
        let purged =
            recovered.as_ref().and_then(|recovered| recovered.purged.as_ref().map(|(index, _)| *index));
        let promised = recovered.as_ref().map_or(Ok(None), promised_by);
        let promised = promised.map_err(|error| failed(error.to_string()))?;
        let log = LogStore::new(group, self.shared.wal.clone(), recovered, self.witness())
            .map_err(|error| failed(error.to_string()))?;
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
        if !known && applied.is_some() {
            return Err(failed(format!(
                "the stored rows reach up to {applied:?}, but the log does not know the group: it was removed. \
                 What this server promised to its peers is lost with it. Put the folder 'wal' back, or move the \
                 server's whole folder away and start it as a new server; its peers have the data",
            )));
        }
        Ok((log, rows, known))
    }

    /// Returns the location of damaged rows as the end of an error message.
    fn aside(&self) -> String {
        let aside = self.shared.aside.as_ref();
        aside
            .map_or_else(String::new, |aside| format!("; the damaged rows were moved to {}", aside.display()))
    }

    pub(crate) fn register(&self, group: u64, handler: Arc<dyn GroupHandler>, replica: Arc<dyn Scheduled>) {
        self.shared.service.add(group, handler);
        lock(&self.shared.groups).insert(
            group,
            ScheduledGroup {
                replica,
                last_checkpoint: None,
                checkpointed_at: Instant::now(),
                idle_since: (Instant::now(), 0),
            },
        );
    }

    pub(crate) fn unregister(&self, group: u64) {
        self.shared.service.remove(group);
        lock(&self.shared.groups).remove(&group);
    }

    async fn run_checkpoints(&self) {
        let policy = self.shared.config.checkpoints;
        let mut look = tokio::time::interval(Duration::from_millis(policy.look_every_ms));
        look.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            look.tick().await;
            self.shared.copies.discard_idle();
            for group in self.due(policy) {
                let time_max = Duration::from_millis(policy.time_max_ms);
                if tokio::time::timeout(time_max, self.checkpoint(group)).await.is_err() {
                    // Memory and log would grow without limit.
                    let why = format!("a checkpoint of group {group} has taken more than {time_max:?}");
                    self.shared.tasks.fail(why);
                }
            }
        }
    }

    /// Drives the heartbeats and election timers of all groups with one timer.
    ///
    /// openraft has a timer per group. With many groups, these timers alone would keep an idle server busy.
    async fn run_heartbeats(&self) {
        let every = Duration::from_millis(self.shared.config.timing.heartbeat_ms);
        let mut beat = tokio::time::interval(every);
        beat.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            beat.tick().await;
            let groups = lock(&self.shared.groups);
            groups.values().for_each(|group| group.replica.beat(SILENT_BEATS * every));
        }
    }

    fn due(&self, policy: CheckpointPolicy) -> Vec<u64> {
        let mut due: Vec<u64> = self.largest(policy.memory_bytes).into_iter().collect();
        let mut idle = None;
        for (id, group) in lock(&self.shared.groups).iter_mut() {
            if group.replica.dirty_bytes() >= policy.group_dirty_bytes {
                due.push(*id);
            }
            group.note_growth();
            if group.is_idle(policy) {
                idle.get_or_insert(*id);
            }
        }
        // One at a time, because each checkpoint syncs files, which delays the log.
        if due.is_empty() {
            due.extend(idle);
        }
        if self.shared.wal.status().bytes >= policy.wal_bytes {
            due.extend(self.shared.wal.oldest_groups());
        }
        due.sort_unstable();
        due.dedup();
        due
    }

    /// Returns the memory used by all groups in bytes: by rows that wait for a checkpoint, and by log
    /// entries. [`CheckpointPolicy::memory_bytes`] limits the sum of both.
    pub fn memory_use(&self) -> (usize, usize) {
        let groups = lock(&self.shared.groups);
        let replicas = groups.values().map(|group| &group.replica);
        replicas
            .fold((0, 0), |(rows, log), replica| (rows + replica.dirty_bytes(), log + replica.log_bytes()))
    }

    /// Returns the group that uses most memory if all groups together use more than `bytes_max`.
    fn largest(&self, bytes_max: usize) -> Option<u64> {
        let groups = lock(&self.shared.groups);
        let sizes: Vec<(usize, u64)> = groups.iter().map(|(id, group)| (group.bytes(), *id)).collect();
        let all: usize = sizes.iter().map(|(bytes, _)| bytes).sum();
        sizes.into_iter().max().filter(|_| all > bytes_max).map(|(_, group)| group)
    }

    /// Returns `true` if the replica has not been stopped or replaced since.
    fn is_scheduled(&self, group: u64, scheduled: &ScheduledGroup) -> bool {
        let groups = lock(&self.shared.groups);
        groups.get(&group).is_some_and(|now| Arc::ptr_eq(&now.replica, &scheduled.replica))
    }

    async fn checkpoint(&self, group: u64) {
        let Some(scheduled) = lock(&self.shared.groups).get(&group).cloned() else { return };
        match scheduled.replica.checkpoint(scheduled.last_checkpoint).await {
            Ok(made) => {
                if let Some(scheduled) = lock(&self.shared.groups).get_mut(&group) {
                    scheduled.last_checkpoint = made.or(scheduled.last_checkpoint);
                    scheduled.checkpointed_at = Instant::now();
                    // Otherwise, a group whose log can't be purged yet would be checkpointed at every look.
                    scheduled.idle_since.0 = Instant::now();
                }
            }
            Err(why) if !self.is_scheduled(group, &scheduled) => {
                tracing::debug!(group, why, "the replica has stopped during its checkpoint");
            }
            // Nothing is lost: the rows are in memory, and the log keeps their entries. But both would grow
            // without limit, so the server stops.
            Err(why) => {
                tracing::error!(group, why, "a checkpoint failed");
                self.shared.tasks.fail(format!("a checkpoint of group {group} failed: {why}"));
            }
        }
    }
}

async fn open_sled(
    threads: &Arc<dyn Blocking>,
    folder: PathBuf,
) -> Result<(Arc<dyn CheckpointStore>, Option<PathBuf>), StartError> {
    let failed = |error: &dyn std::fmt::Display| StartError::Store(error.to_string());
    let opened = blocking(threads, move || SledStore::open_or_reset(&SledOptions::new(folder))).await;
    let (store, aside) = opened.map_err(|error| failed(&error))?.map_err(|error| failed(&error))?;
    Ok((Arc::new(store), aside))
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Derives the size of segments from the maximum size of the log, because only whole segments can be deleted.
fn wal_options(policy: CheckpointPolicy) -> WalOptions {
    const SEGMENT_BYTES_MIN: u64 = 4 << 20;
    let options = WalOptions::default();
    let segment_bytes = (policy.wal_bytes / 4).clamp(SEGMENT_BYTES_MIN, options.segment_bytes);
    WalOptions { segment_bytes, ..options }
}

fn raft_config(timing: Timing) -> Result<Config, String> {
    let config = Config {
        cluster_name: "afdg".to_owned(),
        heartbeat_interval: timing.heartbeat_ms,
        election_timeout_min: timing.election_min_ms,
        election_timeout_max: timing.election_max_ms,
        max_payload_entries: 256,
        replication_lag_threshold: 100_000,
        // `run_checkpoints` schedules checkpoints and purges the log.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        enable_pre_vote: Some(true),
        // Enabled some time after the start: see `vote_pause`.
        enable_elect: false,
        // A leader that restarts must be elected again, because its rows may be older than before.
        enable_leader_restore: Some(false),
        // A catalog server that restarts without data receives all of it again. One that restarts with old
        // data is refused by `check_log` before openraft sees the request.
        allow_log_reversion: Some(true),
        // Otherwise, a leader that has lost the majority could keep the remaining servers from electing another one.
        quorum_loss_probe_interval: Some(2 * timing.election_max_ms),
        backoff: "20ms 40ms 80ms ...200ms".to_owned(),
        ..Config::default()
    };
    config.validate().map_err(|error| error.to_string())
}
