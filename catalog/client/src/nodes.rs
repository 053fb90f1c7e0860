//! Registration and heartbeats of region nodes.

use crate::{
    CatalogClient, TypeInfo,
    client::{PeerChannel, Repeat},
};
use afdg_proto::{
    pb::internal::{self, catalog_client::CatalogClient as Stub},
    shifts::ownership_to_wire,
    versions::versions_to_wire,
};
use afdg_types::{
    ClusterId, Epoch, GridError, NodeId, ProgramVersions, Reason, RegionId, Term, limits::FRAME_BYTES_MAX,
    shift::Ownership,
};
use futures::{FutureExt, future::BoxFuture};
use std::{sync::Arc, time::Duration};

const REGISTER_LIMIT: Duration = Duration::from_secs(5);
const HEARTBEAT_LIMIT: Duration = Duration::from_secs(1);

/// The registration of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    /// Chosen by the operator, unique in the cluster.
    pub name: String,
    /// Identifies the node's data. Created by the node together with its data folder.
    pub incarnation: String,
    /// `host:port` to which peers and extensions connect.
    pub address: String,
    pub zone: String,
    pub types: Vec<TypeInfo>,
    /// The newest format version that the node can read.
    pub format_version: u32,
    /// Result of an earlier registration, read from the data folder. `None` for a new node.
    pub known_as: Option<Registered>,
}

/// The identity of a registered node, which is stored with its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registered {
    pub cluster: ClusterId,
    pub node: NodeId,
}

/// The answer to a registration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Accepted {
    pub identity: Registered,
    /// Distinguishes this registration from the node's other ones.
    pub registered_ms: u64,
}

/// A heartbeat.
#[derive(Clone, Debug, PartialEq)]
pub struct NodeReport {
    pub node: NodeId,
    /// From the last registration of this process.
    pub registered_ms: u64,
    pub replicas: Vec<ReplicaReport>,
    /// Bytes in the write-ahead log that wait for a checkpoint.
    pub wal_bytes: u64,
    /// The regions that keep the log from becoming shorter, if it is so long that the node refuses writes.
    pub regions_filling_log: Vec<RegionId>,
    /// Resident memory of the node's process. 0 if unknown.
    pub memory_bytes: u64,
    /// How far the node's wall clock is ahead of cluster time.
    pub clock_ahead_ms: i64,
    pub disk: DiskReport,
    /// Number of durable records in the node's write-ahead log, counted since its data folder was made.
    pub log_records: u64,
    /// Accept a log with fewer records than the catalog knows of.
    pub accept_older_data: bool,
    pub versions: Arc<ProgramVersions>,
    pub process: internal::ProcessReport,
}

/// The answer to a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// How long the node's lease lasts from the time of the request.
    pub lease: Duration,
    /// Highest number of records that the catalog knows of in the node's write-ahead log.
    pub log_records: u64,
    /// The node has to register again. The other values are 0.
    pub register_again: bool,
    /// Regions of which the node has reported a replica although it should have none, as of `epoch`. Includes
    /// regions that the catalog has removed, but never one that it does not know.
    pub removed_regions: Vec<RegionId>,
    pub epoch: Epoch,
    /// This node has replaced one that has lost its data, and the replicas of that node are not all replaced yet.
    pub replaces_lost: bool,
    /// Why a node that wants to stop has to wait. Empty if it may stop.
    pub obstacle_to_stop: String,
    /// A handler is broken or suspected on this node, but on no node with another revision. `None` if that is not known.
    pub holds_rollout: Option<bool>,
}

/// Space on the disk with the node's data. The sizes are 0 if the disk does not report them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskReport {
    pub free_bytes: u64,
    pub total_bytes: u64,
    pub reserved_bytes: u64,
    /// Space is short: the node refuses messages that need more of it.
    pub is_short: bool,
}

/// A node's report on one of its replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaReport {
    pub region: RegionId,
    pub term: Term,
    /// The replica leads, and a quorum has confirmed it recently.
    pub leads: bool,
    pub applied_index: u64,
    pub agents_active: u64,
    /// The region's other replicas, if this replica leads.
    pub followers: Vec<FollowerReport>,
    /// The nodes whose replicas vote, if this replica leads and the membership of the group is committed. Empty
    /// otherwise.
    pub voters: Vec<NodeId>,
    /// A backup is being restored into the replica.
    pub is_restoring: bool,
    /// `None` until the replica's rows list its slots.
    pub ownership: Option<Ownership>,
    /// Size of the replica's rows on disk, without the segments of topics.
    pub stored_bytes: u64,
    /// Size of the rows that wait for a checkpoint.
    pub dirty_bytes: u64,
    pub segment_bytes: u64,
    /// Share of the last second in which the region's owner was working.
    pub busy_percent: u32,
    /// Term and index of the last entry in the log. `None` if the replica does not run.
    pub log_end: Option<(Term, u64)>,
    /// The replica leads, but serves nothing, because its slots contradict the routes of this epoch.
    pub waiting_epoch: Option<Epoch>,
}

/// A leader's report on one of its followers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FollowerReport {
    pub node: NodeId,
    /// Number of entries that the follower lacks.
    pub lag_entries: u64,
    /// Time since the last response. `None` if the follower has not responded to this leader yet.
    pub silent: Option<Duration>,
    /// Error of the last request to the follower, or empty if the request succeeded.
    pub problem: String,
    /// The follower copies the region's data before it starts its replica. Until then, it refuses other requests.
    pub is_copying: bool,
    /// Why the follower can't copy the leader's rows, if that fails again and again. Otherwise empty.
    pub copy_problem: String,
}

impl CatalogClient {
    /// Registers a node. Called at each start of the node, and when the answer to a heartbeat asks for it. Idempotent.
    ///
    /// # Errors
    /// - `WRONG_CLUSTER`: the data belongs to another cluster or another node. The node must not start.
    /// - `INVALID_REQUEST`: the registration contains an invalid value.
    /// - Other errors are returned after retries for `within`.
    pub fn register(
        &self,
        registration: Registration,
        within: Duration,
    ) -> BoxFuture<'_, Result<Accepted, GridError>> {
        async move {
            let (cluster_id, node_id) =
                registration.known_as.map_or_else(Default::default, |known| (known.cluster.0, known.node.0));
            let request = internal::RegisterNodeRequest {
                name: registration.name,
                incarnation: registration.incarnation,
                address: registration.address,
                zone: registration.zone,
                types: registration.types.into_iter().map(Into::into).collect(),
                format_version: registration.format_version,
                cluster_id,
                node_id,
            };
            let response = self
                .ask_leader(within, REGISTER_LIMIT, Repeat::Always, |channel| {
                    let request = request.clone();
                    async move { stub(channel).register_node(request).await }
                })
                .await?;
            if response.node_id == 0 || response.cluster_id.is_empty() {
                let message = "the catalog has answered a registration without a node or a cluster";
                return Err(GridError::new(Reason::Internal, message));
            }
            let identity =
                Registered { cluster: ClusterId(response.cluster_id), node: NodeId(response.node_id) };
            Ok(Accepted { identity, registered_ms: response.registered_ms })
        }
        .boxed()
    }

    /// Renews the node's lease.
    ///
    /// # Errors
    /// `WRONG_CLUSTER` if the catalog does not know the node, or if another node has taken over its name.
    pub fn heartbeat(
        &self,
        report: NodeReport,
        within: Duration,
    ) -> BoxFuture<'_, Result<Heartbeat, GridError>> {
        async move {
            let replicas = report.replicas.into_iter().map(|replica| internal::ReplicaReport {
                region: replica.region.0,
                term: replica.term.0,
                leads: replica.leads,
                applied_index: replica.applied_index,
                agents_active: replica.agents_active,
                followers: replica.followers.into_iter().map(follower).collect(),
                voters: replica.voters.into_iter().map(|node| node.0).collect(),
                is_restoring: replica.is_restoring,
                // Encoding numbers into memory can't fail.
                ownership: ownership_to_wire(replica.ownership.as_ref()).unwrap_or_default(),
                stored_bytes: replica.stored_bytes,
                dirty_bytes: replica.dirty_bytes,
                segment_bytes: replica.segment_bytes,
                busy_percent: replica.busy_percent,
                is_started: replica.log_end.is_some(),
                log_term: replica.log_end.map_or(0, |(term, _)| term.0),
                log_index: replica.log_end.map_or(0, |(_, index)| index),
                waiting_epoch: replica.waiting_epoch.map_or(0, |epoch| epoch.0),
            });
            let request = internal::HeartbeatRequest {
                node_id: report.node.0,
                registered_ms: report.registered_ms,
                replicas: replicas.collect(),
                wal_bytes: report.wal_bytes,
                regions_filling_log: report.regions_filling_log.iter().map(|region| region.0).collect(),
                memory_bytes: report.memory_bytes,
                disk: Some(internal::DiskReport {
                    free_bytes: report.disk.free_bytes,
                    total_bytes: report.disk.total_bytes,
                    is_short: report.disk.is_short,
                    reserved_bytes: Some(report.disk.reserved_bytes),
                }),
                clock_ahead_ms: report.clock_ahead_ms,
                log_records: report.log_records,
                accept_older_data: report.accept_older_data,
                versions: versions_to_wire(&report.versions),
                process: Some(report.process),
            };
            let response = self
                .ask_leader(within, HEARTBEAT_LIMIT, Repeat::Always, |channel| {
                    let request = request.clone();
                    async move { stub(channel).heartbeat(request).await }
                })
                .await?;
            Ok(Heartbeat {
                lease: Duration::from_millis(response.lease_ms),
                log_records: response.log_records,
                register_again: response.register_again,
                removed_regions: response.removed_regions.into_iter().map(RegionId).collect(),
                epoch: Epoch(response.epoch),
                replaces_lost: response.replaces_lost,
                obstacle_to_stop: response.obstacle_to_stop,
                holds_rollout: response.holds_rollout,
            })
        }
        .boxed()
    }
}

fn follower(report: FollowerReport) -> internal::FollowerReport {
    internal::FollowerReport {
        node: report.node.0,
        lag_entries: report.lag_entries,
        silent_ms: report.silent.map(|silent| u64::try_from(silent.as_millis()).unwrap_or(u64::MAX)),
        problem: report.problem,
        is_copying: report.is_copying,
        copy_problem: report.copy_problem,
    }
}

pub(crate) fn stub(channel: PeerChannel) -> Stub<PeerChannel> {
    Stub::new(channel).max_decoding_message_size(FRAME_BYTES_MAX).max_encoding_message_size(FRAME_BYTES_MAX)
}
