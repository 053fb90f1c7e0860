//! What a region's owner is told by its own tasks and by the services of the node.

use super::{
    ReplyTo,
    begin::{BeginError, Begun, FirstOp},
    rows::Batch,
    stale_reads::CaughtUp,
};
use afdg_region_leader::{
    Activity, AgentHistory, BlockedAgent, Handled, Input, Interval, Known, LiveMessages, Measures, Offer,
    OperatorCommand, Traffic, Wanted,
};
use afdg_replication::Lead;
use afdg_types::{AgentRef, GridError, MessageId, SubscriptionId};
use std::collections::BTreeMap;
use tokio::{sync::oneshot, time::Instant};

/// An event from a task of the region or a service of the node. The queue has no limit of its own: each event belongs to a
/// turn, a read or a request that is limited elsewhere.
#[allow(clippy::large_enum_variant)] // most events are inputs
pub enum Event {
    Input {
        leadership: u64,
        input: Input<ReplyTo>,
    },
    RowsRead {
        leadership: u64,
        batch: Batch,
    },
    Begun {
        leadership: u64,
        result: Result<Begun, BeginError>,
    },
    Question(Question),
    /// A replica that does not lead has asked the leader for the newest entries.
    CaughtUp(CaughtUp),
    StorageFailed {
        why: String,
    },
    Drain,
    Hold(Hold),
    Release(Hold),
    BeginWith(FirstOp),
}

/// An activity that a leader suspends briefly, for a snapshot or a handover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hold {
    /// See [`Condition::is_paused`](afdg_region_leader::Condition::is_paused).
    Proposals,
    /// See [`Condition::is_handing_over`](afdg_region_leader::Condition::is_handing_over).
    Admission,
}

/// A request of the node's services. If this replica does not lead, it is dropped without an answer,
/// except for an offer.
pub enum Question {
    Activity {
        agent: AgentRef,
        messages_max: usize,
        answer: oneshot::Sender<Activity>,
    },
    Blocked {
        agent_type: String,
        limit: usize,
        answer: oneshot::Sender<(Vec<BlockedAgent>, bool)>,
    },
    History {
        agent: AgentRef,
        answer: oneshot::Sender<AgentHistory>,
    },
    Traffic {
        agent_type: String,
        limit: usize,
        answer: oneshot::Sender<Traffic>,
    },
    Series {
        agent_type: String,
        answer: oneshot::Sender<Vec<Interval>>,
    },
    Live {
        wanted: Wanted,
        answer: oneshot::Sender<LiveMessages>,
    },
    Turns {
        agent: Option<AgentRef>,
        message_id: MessageId,
        answer: oneshot::Sender<Option<(AgentRef, Vec<Handled>)>>,
    },
    HasEntriesInFlight {
        answer: oneshot::Sender<bool>,
    },
    Versions {
        answer: oneshot::Sender<Vec<(AgentRef, MessageId, u32)>>,
    },
    Measures {
        answer: oneshot::Sender<Measures>,
    },
    Command {
        command: OperatorCommand,
        answer: oneshot::Sender<bool>,
    },
    Offer {
        offer: Offer,
        answer: oneshot::Sender<Result<u32, GridError>>,
    },
    PendingRecords {
        answer: oneshot::Sender<BTreeMap<SubscriptionId, u64>>,
    },
    Find {
        message_id: MessageId,
        method: String,
        caller: Option<(ReplyTo, Instant)>,
        answer: oneshot::Sender<Option<Known>>,
    },
}

/// What the node reports of a region.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RegionStatus {
    pub lead: Lead,
    /// The leader has taken over what earlier leaders have left.
    pub ready: bool,
    pub agents_active: u64,
    /// Share of the last second in which the owner was working.
    pub busy_percent: u32,
    /// The leader serves nothing, because the region's slots contradict the routes of this epoch.
    pub waiting_epoch: Option<afdg_types::Epoch>,
}
