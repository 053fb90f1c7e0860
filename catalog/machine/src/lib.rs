//! The catalog's state machine: pure, synchronous, total.
//!
//! It owns the data on which all catalog servers agree: the cluster's id, its nodes, its regions with their
//! slots, replicas and shifts, agent types, topics, subscriptions, indexes, apps, settings, the addresses of the catalog
//! servers, and the audit log.
//! Data that changes many times a second, such as the leader of a region or the time of a node's last heartbeat,
//! is deliberately left out. The catalog's leader keeps it in memory, without replication.
//!
//! [`CatalogMachine::apply`] is the only function that changes the state. It takes a [`Command`] and returns
//! an [`Outcome`]. Times, ids and hashes are part of the command, so that every server computes the same
//! state.

mod apps;
mod audit_log;
mod command;
mod copy;
#[doc(hidden)]
pub mod decoders;
mod definitions;
mod earlier;
mod invariants;
pub mod limits;
mod machine;
mod outcome;
mod placement;
mod planning;
mod reshaping;
mod room;
mod rows;
mod state;
mod topic_additions;

pub use audit_log::{AuditLog, AuditRecord, CATALOG_ACTOR};
pub use command::{
    AddRegions, AdminAction, AssignSlots, BackedUp, CancelChanges, ChangeApp, ChangeDefinitions, ChangePause,
    ChangeProperties, ChangeRules, ChangeTopics, Command, DissolveRegions, DrainNode, EndMove, EndRecovery,
    EndShift, FIRST_FORMAT_VERSION, FindRegions, ForgetNode, FormCluster, InterruptShift, KeepRegions,
    ManyAction, MergeRegion, NoteCrash, NoteProgress, OptionsChange, PauseChange, PlacePerNode, PlaceRegions,
    PreferLeaders, PutServer, RaiseFormat, Rebuild, RecordAction, RecoverRegion, RegionReady, RegisterNode,
    RemoveRegion, RemoveServer, RemoveType, RepairSlots, RequestedBy, RestoreApps, RestoreDefinitions,
    Revival, RuleChange, SetClusterSettings, SetNodeState, SetNodeVersions, SetTypeLimits, SplitRegion,
    StartMove, StartShift, TopicChange, TopicChanged, UpgradeCluster,
};
pub use invariants::InvariantBroken;
pub use machine::CatalogMachine;
pub use outcome::{Outcome, Refusal, Reply};
pub use placement::place;
pub use planning::{Conditions, PlannedMove, RegionReport, Setback};
pub use reshaping::{Copies, Goal, Intent, Obstacle, PlannedShift, Refusals, Reshaping};
pub use room::{DataSize, Fit, Space};
pub use state::{
    AgentType, CatalogState, Cluster, MUST_REGISTER, Method, Move, MoveCause, Node, NodeState, Progress,
    Region, RegionPhase,
};
pub use topic_additions::TopicAdditions;
