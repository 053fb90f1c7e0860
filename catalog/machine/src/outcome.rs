//! The results of commands.

use crate::{NodeState, PlannedShift};
use afdg_types::{
    ClusterId, NodeId, RegionId, apps::Apps, definitions::Definitions, shift::Shift, topics::Topic,
};
use std::sync::Arc;

/// The result of a committed command. A refused command has changed nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Done(Reply),
    Refused(Refusal),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    Formed { cluster: ClusterId },
    Registered { node: NodeId, cluster: ClusterId },
    NodeStateSet { node: NodeId, state: NodeState },
    Placed { regions: u16, replicas: u8 },
    RegionReady { region: RegionId },
    Recorded { index: u64 },
    ServerPut { server: u64, address: String },
    ProgressNoted,
    FormatRaised { version: u32 },
    LeadersPreferred,
    VersionsSet,
    TopicChanged(Topic),
    TopicsRestored,
    DefinitionsChanged(Arc<Definitions>),
    AppsChanged(Arc<Apps>),
    CrashNoted,
    SlotsVerified,
    Planned(PlannedShift),
    ShiftStarted(Shift),
    ShiftEnded { number: u64, is_adopted: bool },
    RegionRemoved { region: RegionId },
}

/// The reason for which a command was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the cluster is not formed yet; try again in a moment")]
    NotFormed,
    #[error("the cluster is formed already; its id is {cluster}")]
    AlreadyFormed { cluster: ClusterId },
    #[error("the data is of cluster {claimed}, and this is cluster {own}")]
    WrongCluster { claimed: ClusterId, own: ClusterId },
    #[error(
        "the data is of node {node}, whose name is '{name}', and it was given as that of '{given}'; start it under its own name, or give '{given}' an empty data folder"
    )]
    DataOfAnotherNode { node: NodeId, name: String, given: String },
    #[error(
        "the data says it is of node {node}, and the catalog knows no such data; start with an empty data folder to join as a new node"
    )]
    UnknownData { node: NodeId },
    #[error("the catalog knows no node {node}")]
    UnknownNode { node: NodeId },
    #[error("the catalog knows no region {region}")]
    UnknownRegion { region: RegionId },
    #[error("the catalog knows no agent type '{name}'; a region node that has it has to register first")]
    UnknownType { name: String },
    #[error("node {node} is {state}, not {expected}")]
    NodeStateChanged { node: NodeId, state: NodeState, expected: NodeState },
    #[error("node {node} was replaced by node {by}, which registered under the same name with another disk")]
    NodeReplaced { node: NodeId, by: NodeId },
    #[error(
        "the name '{name}' is that of node {node}, which is live at {address}: give this node a name of its own. If that node has lost its disk, wait until it is no longer live"
    )]
    NameInUse { name: String, node: NodeId, address: String },
    #[error("regions are placed when {wanted} nodes are live; {live} are")]
    NodesMissing { live: usize, wanted: usize },
    #[error("the regions are placed already")]
    AlreadyPlaced,
    #[error("node {node} holds no replica of region {region}")]
    NotAReplica { node: NodeId, region: RegionId },
    #[error("the catalog has no server {server}")]
    UnknownServer { server: u64 },
    #[error("server {server} is the catalog's only server")]
    LastServer { server: u64 },
    #[error("node {node} has a replica of region {region} already")]
    HasReplica { node: NodeId, region: RegionId },
    #[error(
        "a replica of region {region} is being moved to node {to}; try again when that is done, or run 'afdg region cancel {region}'"
    )]
    MoveInProgress { region: RegionId, to: NodeId },
    #[error("region {region} is being recovered; try again when that is done")]
    Recovering { region: RegionId },
    #[error("region {region} has a leader, node {leader}, so there is nothing to recover")]
    HasLeader { region: RegionId, leader: NodeId },
    #[error("node {node} does not report a replica of region {region}; the node has to run")]
    NoSurvivor { region: RegionId, node: NodeId },
    #[error("no replica of region {region} is being moved to node {to}")]
    NoMove { region: RegionId, to: NodeId },
    #[error("region {region} is not being moved, split or merged, so there is nothing to cancel")]
    NothingToCancel { region: RegionId },
    #[error("node {node} takes no replicas, because it is not live or is drained")]
    TakesNoReplicas { node: NodeId },
    #[error(
        "node {node} has replicas, and without it only {left} nodes are left for them; {needed} are needed. Add a node first"
    )]
    TooFewNodes { node: NodeId, left: usize, needed: usize },
    #[error("node {node} is {state}; drain it and stop it first")]
    NodeRuns { node: NodeId, state: NodeState },
    #[error("node {node} still has replicas; drain it first, or wait until they are replaced")]
    NodeHasReplicas { node: NodeId },
    #[error("{field} {problem}")]
    Invalid { field: &'static str, problem: String },
    #[error(
        "the node's program reads the cluster's formats up to version {given}, and the cluster uses version {needed}: start the node with a newer program"
    )]
    ProgramTooOld { given: u32, needed: u32 },
    #[error("the cluster's format version is {version}: update all servers, then run 'afdg cluster upgrade'")]
    FormatNotReady { version: u32 },
    #[error("node {node} hosts the agent type '{name}'; a type can be removed once no node has it")]
    TypeInUse { name: String, node: NodeId },
    #[error("the agent type '{name}' {problem}")]
    InvalidType { name: String, problem: String },
    #[error("{problem}")]
    InvalidRule { problem: String },
    #[error("there is no rule {number}")]
    UnknownRule { number: u64 },
    #[error(
        "this would lock you out: you are '{identity}', and no rule would allow you to administer the cluster. First add a rule that does"
    )]
    LocksOut { identity: String },
    #[error("the topic '{name}' exists already")]
    TopicExists { name: String },
    #[error("there is no topic '{name}'")]
    UnknownTopic { name: String },
    #[error("the topic was deleted or replaced; see `afdg topic list`")]
    TopicDeleted,
    #[error("the subscription was deleted or replaced; see `afdg subscription list`")]
    SubscriptionDeleted,
    #[error("{problem}")]
    InvalidDefinition { problem: String },
    #[error("region {region} takes part in another split or merge; try again when that is done")]
    Reshaping { region: RegionId },
    #[error("region {region} has fewer than two slots, so it can't be split")]
    TooFewSlots { region: RegionId },
    #[error("there is no other region that could take the slots of region {region}")]
    LastRegion { region: RegionId },
    #[error("region {region} has slots, or is about to get some")]
    RegionInUse { region: RegionId },
    #[error("a new region needs {needed} nodes that are live and not drained; there are {usable}")]
    NoPlace { usable: usize, needed: usize },
    #[error("the catalog was rebuilt, and not all regions have reported their slots yet; see 'afdg status'")]
    Unverified,
    #[error("the catalog's state has changed since this step was planned")]
    Outdated,
    #[error("the catalog holds at most {max} {what}")]
    Full { what: &'static str, max: usize },
}
