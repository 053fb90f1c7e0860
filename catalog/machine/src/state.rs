//! The state that the catalog servers replicate.

use crate::{AuditLog, AuditRecord, CATALOG_ACTOR, Refusal, Reply, Reshaping, TopicChanged};
use afdg_types::{
    ClusterId, ClusterSetting, Epoch, Feature, NodeId, ProgramVersions, RegionId, Slot, SlotRange, TypeLimit,
    access::AccessRules,
    apps::Apps,
    definitions::Definitions,
    holds::Holds,
    limits::FORMAT_VERSION_MIN,
    shift::{Provenance, Shift},
    topics::Topics,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt,
    sync::Arc,
};

/// The whole replicated state. Fields with `serde(skip)` have separate rows; the others share one row.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogState {
    /// None until the catalog's first leader has formed the cluster.
    pub cluster: Option<Cluster>,
    /// Version of the routing table. Increases whenever data changes that the table contains.
    pub epoch: Epoch,
    /// The epoch of the last change of `types`, `versions` or `limits`. Never decreases, so a watcher can tell from this
    /// value alone whether it has the current types.
    pub types_epoch: Epoch,
    pub nodes: BTreeMap<NodeId, Node>,
    /// Highest node id assigned so far. Ids are never reused.
    pub node_id_last: u64,
    /// Empty until regions are placed. From then on, every slot belongs to a region.
    pub regions: BTreeMap<RegionId, Region>,
    /// Addresses of the catalog servers, by id.
    #[serde(skip)]
    pub servers: BTreeMap<u64, String>,
    /// Catalog servers that an administrator has removed, with the time of the removal.
    #[serde(skip)]
    pub removed_servers: BTreeMap<u64, u64>,
    #[serde(skip)]
    pub progress: Progress,
    /// The replicas that are being moved or added. At most one per region.
    #[serde(skip)]
    pub moves: BTreeMap<RegionId, Move>,
    /// Regions that are being rebuilt from one surviving replica, with its node.
    #[serde(skip)]
    pub recoveries: BTreeMap<RegionId, NodeId>,
    /// The shifts in progress, oldest first. Until a shift ends, its slots are listed with its source.
    #[serde(skip)]
    pub shifts: Vec<Shift>,
    /// The numbers of those `shifts` that their regions have to end as soon as they can.
    #[serde(skip)]
    pub interrupted: BTreeSet<u64>,
    #[serde(skip)]
    pub reshaping: Reshaping,
    /// A region without an entry has the default.
    #[serde(skip)]
    pub provenance: BTreeMap<RegionId, Provenance>,
    /// Nodes that must not hold replicas, with the time when their drain began.
    #[serde(skip)]
    pub drains: BTreeMap<NodeId, u64>,
    #[serde(skip)]
    pub types: BTreeMap<String, Arc<AgentType>>,
    /// The versions of agent types that each node has reported last.
    #[serde(skip)]
    pub versions: BTreeMap<NodeId, Arc<ProgramVersions>>,
    /// Limits that an administrator has set, by agent type. A type with default limits has no entry.
    #[serde(skip)]
    pub limits: BTreeMap<String, BTreeMap<TypeLimit, u64>>,
    /// Settings that an administrator has set. All others have their defaults.
    #[serde(skip)]
    pub settings: BTreeMap<ClusterSetting, u64>,
    #[serde(skip)]
    pub rules: AccessRules,
    #[serde(skip)]
    pub topics: Arc<Topics>,
    /// Newest first.
    #[serde(skip)]
    pub topic_changes: Arc<VecDeque<TopicChanged>>,
    /// The subscriptions and indexes.
    #[serde(skip)]
    pub definitions: Arc<Definitions>,
    /// Id of the last backup whose definitions were restored.
    #[serde(skip)]
    pub restored_backup: Option<String>,
    #[serde(skip)]
    pub holds: Arc<Holds>,
    #[serde(skip)]
    pub apps: Arc<Apps>,
    #[serde(skip)]
    pub audit: AuditLog,
}

/// Cluster time and log lengths, as last recorded. Recorded about once a minute.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// Cluster time, milliseconds since the Unix epoch. 0 if it was never recorded.
    pub time_ms: u64,
    /// Number of records in the write-ahead log of each region node, counted since its data folder was made.
    pub log_records: BTreeMap<NodeId, u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    pub id: ClusterId,
    /// Version of the replicated formats that all servers can read. Never decreases.
    pub format_version: u32,
    /// The number of regions at the start, or 64 if that follows the nodes. Limits per region apply to this many parts.
    pub regions_wanted: u16,
    pub replicas_wanted: u8,
    pub formed_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    pub name: String,
    /// Identifies the node's data. Created by the node together with its data folder; another incarnation is
    /// another node.
    pub incarnation: String,
    pub address: String,
    pub zone: String,
    pub state: NodeState,
    pub registered_ms: u64,
    /// When `state` last changed.
    pub changed_ms: u64,
    /// The agent types that the node hosted when it last registered.
    pub types: BTreeSet<String>,
    /// Newest version of the replicated formats that the node can read, or [`MUST_REGISTER`].
    pub format_version: u32,
    /// The node that has taken over this node's name. This node stays dead until it registers again.
    pub replaced_by: Option<NodeId>,
}

/// The `format_version` of a dead node that has to register again before it can be live.
pub const MUST_REGISTER: u32 = 0;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeState {
    /// The node holds its lease.
    Live,
    /// The node has missed its lease. It may come back at any moment.
    Suspect,
    /// The node has sent no heartbeat for a long time, or another node has taken over its name.
    Dead,
    /// The node sends heartbeats, but the catalog can't or could not yet connect to its announced address.
    Joining,
}

impl fmt::Display for NodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            NodeState::Live => "live",
            NodeState::Suspect => "suspect",
            NodeState::Dead => "dead",
            NodeState::Joining => "joining",
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Region {
    /// Empty at the beginning of a split, and at the end of a merge.
    pub slots: Vec<SlotRange>,
    /// The first is the preferred leader.
    pub replicas: Vec<NodeId>,
    pub phase: RegionPhase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegionPhase {
    /// The replicas have not formed their Raft group yet.
    Creating,
    /// The region has had a leader.
    Ready,
}

impl fmt::Display for RegionPhase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RegionPhase::Creating => "creating",
            RegionPhase::Ready => "ready",
        })
    }
}

/// A new replica of a region, and the replica that it takes the place of.
///
/// The region's leader copies the data to the new replica, then changes the voters of the region's Raft group.
/// [`Region::replicas`] changes when that is done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    pub to: NodeId,
    /// `None` if the region had too few replicas.
    pub from: Option<NodeId>,
    pub cause: MoveCause,
    pub started_ms: u64,
}

/// Why a replica is moved. Variants are stored by position: add new ones at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveCause {
    /// The region has too few replicas.
    Missing,
    /// The replica's node is dead.
    Lost,
    /// The replica's node is drained.
    Drained,
    /// The region's replicas are in fewer zones than possible.
    Zones,
    /// The replica's node has more replicas than others.
    Balance,
    /// An administrator has asked for it.
    Requested,
}

/// An agent type, as described by the current release of its app, or else by the node that has registered it last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentType {
    /// Full name of the protobuf service.
    pub name: String,
    /// Hash of `descriptors`, hexadecimal. Computed by the proposer, because this crate has no hash function.
    pub version: String,
    /// Serialized `google.protobuf.FileDescriptorSet`.
    pub descriptors: Bytes,
    pub methods: Vec<Method>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Method {
    pub name: String,
    pub read_only: bool,
    /// Number of the request's field that holds the agent's key; 0 if none.
    pub key_field: u32,
    pub request: String,
    pub response: String,
}

impl AgentType {
    /// Returns the number of bytes that count towards `limits::TYPES_BYTES_MAX`.
    pub fn size_bytes(&self) -> usize {
        let of_method = |method: &Method| method.name.len() + method.request.len() + method.response.len();
        let methods: usize = self.methods.iter().map(of_method).sum();
        self.name.len() + self.version.len() + self.descriptors.len() + methods
    }
}

impl CatalogState {
    /// Returns `true` once the regions are placed.
    pub fn is_placed(&self) -> bool {
        !self.regions.is_empty()
    }

    /// Returns `true` once calls can succeed: regions are placed, and each one with slots has had a leader.
    pub fn is_ready(&self) -> bool {
        self.is_placed()
            && self
                .regions
                .values()
                .all(|region| region.phase == RegionPhase::Ready || region.slots.is_empty())
    }

    pub fn nodes_live(&self) -> impl Iterator<Item = (NodeId, &Node)> {
        self.nodes.iter().filter(|(_, node)| node.state == NodeState::Live).map(|(id, node)| (*id, node))
    }

    /// Returns the configured number of replicas per region, or 0 if the cluster is not formed yet.
    pub fn replicas_wanted(&self) -> u8 {
        self.cluster.as_ref().map_or(0, |cluster| cluster.replicas_wanted)
    }

    /// Returns the version of the replicated formats that all servers can read, or 0 if the cluster is not formed yet.
    pub fn format_version(&self) -> u32 {
        self.cluster.as_ref().map_or(0, |cluster| cluster.format_version)
    }

    /// Returns `true` until the cluster has [`FORMAT_VERSION_MIN`]. Meanwhile, it serves nothing.
    pub fn is_below_floor(&self) -> bool {
        self.format_version() < FORMAT_VERSION_MIN
    }

    /// Returns `true` if the cluster's format version has `feature`.
    pub fn has(&self, feature: Feature) -> bool {
        feature.is_in(self.format_version())
    }

    /// Returns the newest format version that all nodes can read, or `None` without nodes. Dead nodes don't count: with an
    /// older program, they can't register again.
    pub fn nodes_format_version(&self) -> Option<u32> {
        let nodes = self.nodes.values().filter(|node| node.state != NodeState::Dead);
        nodes.map(|node| node.format_version).min()
    }

    /// Returns `true` if the node has to register again, because its program may be too old or have an unknown type.
    pub fn has_to_register(&self, node: &Node) -> bool {
        node.format_version < self.format_version()
    }

    /// Returns `true` if the node has a replica of some region, or is about to get one.
    pub fn has_replicas(&self, node: NodeId) -> bool {
        self.regions.values().any(|region| region.replicas.contains(&node))
            || self.moves.values().any(|planned| planned.to == node)
    }

    /// Returns `true` if `node` has a replica of `region`, or is about to get one.
    pub fn has_replica(&self, region: RegionId, node: NodeId) -> bool {
        self.regions.get(&region).is_some_and(|region| region.replicas.contains(&node))
            || self.moves.get(&region).is_some_and(|planned| planned.to == node)
    }

    /// Returns `true` if new replicas may be placed on the node.
    pub fn takes_replicas(&self, id: NodeId, node: &Node) -> bool {
        node.state.takes_replicas() && !self.drains.contains_key(&id)
    }

    /// Returns `true` if the node has left the cluster: it is dead and has no replicas, because it was drained or
    /// because another node has replaced it.
    pub fn has_left(&self, id: NodeId, node: &Node) -> bool {
        let is_expected = node.replaced_by.is_some() || self.drains.contains_key(&id);
        node.state == NodeState::Dead && is_expected && !self.has_replicas(id)
    }

    /// Ends the drain of a node that starts again after it has left, so that it takes replicas like a new node.
    pub(crate) fn welcome_back(&mut self, id: NodeId) {
        if self.nodes.get(&id).is_some_and(|node| self.has_left(id, node)) {
            self.drains.remove(&id);
        }
    }

    pub fn region_of(&self, slot: Slot) -> Option<RegionId> {
        let holds = |region: &Region| region.slots.iter().any(|range| range.contains(slot));
        self.regions.iter().find(|(_, region)| holds(region)).map(|(id, _)| *id)
    }

    pub(crate) fn formed(&self) -> Result<&Cluster, Refusal> {
        self.cluster.as_ref().ok_or(Refusal::NotFormed)
    }

    pub(crate) fn region(&self, region: RegionId) -> Result<&Region, Refusal> {
        self.regions.get(&region).ok_or(Refusal::UnknownRegion { region })
    }

    pub(crate) fn node_mut(&mut self, node: NodeId) -> Result<&mut Node, Refusal> {
        self.nodes.get_mut(&node).ok_or(Refusal::UnknownNode { node })
    }

    /// Records an action that the catalog has decided itself.
    pub(crate) fn audit_own(&mut self, index: u64, at_ms: u64, action: String, reason: String) -> Reply {
        self.audit(AuditRecord { index, at_ms, actor: CATALOG_ACTOR.to_owned(), reason, action });
        Reply::Recorded { index }
    }

    /// Adds a record to the audit log.
    pub(crate) fn audit(&mut self, record: AuditRecord) {
        // One wrong clock must not let all records expire.
        let now_ms = record.at_ms.min(self.progress.time_ms);
        match self.has(Feature::AuditByAge) {
            true => self.audit.add_by_age(record, now_ms),
            false => self.audit.add_by_number(record),
        }
    }
}
