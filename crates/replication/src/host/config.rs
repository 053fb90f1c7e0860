//! The configuration of a host, and the options of the log and of Raft that follow from it.

use crate::{disk_space::DiskSpace, substitutes::Substitutes, wal::WalOptions};
use afdg_proto::peer_auth::PeerToken;
use afdg_runtime::Timing;
use afdg_types::Role;
use openraft::{Config, SnapshotPolicy};
use std::{collections::BTreeMap, path::PathBuf};

/// Configuration of a [`ReplicaHost`](super::ReplicaHost).
#[derive(Clone, Debug)]
pub struct HostConfig {
    /// Data folder. Contains `wal/`, `rows/`, `topics/` and the file of [`Addresses`](crate::Addresses).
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
    /// Longest time between two [purges](super::ReplicaHost::purge) of a region node, in milliseconds.
    pub purge_every_ms: u64,
}

impl Default for CheckpointPolicy {
    fn default() -> Self {
        Self {
            group_dirty_bytes: 32 * 1024 * 1024,
            wal_bytes: 256 * 1024 * 1024,
            memory_bytes: 64 * 1024 * 1024,
            idle_ms: 60_000,
            look_every_ms: 500,
            time_max_ms: 10 * 60 * 1_000,
            purge_every_ms: 5 * 24 * 60 * 60 * 1_000,
        }
    }
}

/// Derives the size of segments from the maximum size of the log, because only whole segments can be deleted.
pub(super) fn wal_options(config: &HostConfig) -> WalOptions {
    const SEGMENT_BYTES_MIN: u64 = 4 << 20;
    let options = WalOptions::default();
    let segment_bytes = (config.checkpoints.wal_bytes / 4).clamp(SEGMENT_BYTES_MIN, options.segment_bytes);
    WalOptions { segment_bytes: config.substitutes.log_segment_bytes.unwrap_or(segment_bytes), ..options }
}

pub(super) fn raft_config(timing: Timing) -> Result<Config, String> {
    let config = Config {
        cluster_name: "afdg".to_owned(),
        heartbeat_interval: timing.heartbeat_ms,
        election_timeout_min: timing.election_min_ms,
        election_timeout_max: timing.election_max_ms,
        max_payload_entries: 256,
        replication_lag_threshold: 100_000,
        // `CheckpointScheduler` schedules checkpoints and purges the log.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        // `HeartbeatTimer` sends the heartbeats.
        enable_tick: false,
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
        backoff: Some("20ms 40ms 80ms ...200ms".to_owned()),
        ..Config::default()
    };
    config.validate().map_err(|error| error.to_string())
}
