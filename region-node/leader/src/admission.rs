//! The checks that a new message has to pass, in order.
//!
//! | check | limit set by | the sender gets |
//! | --- | --- | --- |
//! | **when the message arrives** | | |
//! | the node is stopping | | `DRAINING` |
//! | the region does not serve the agent's slot | its ownership | `STALE_ROUTE`, `NOT_READY` |
//! | the method is that of undecodable records | | `UNKNOWN_METHOD` |
//! | the leader hands over to a node with another program ¹ | | `NO_LEADER` |
//! | messages and bytes in flight in the region and the node | constants | `OVERLOADED` |
//! | messages and bytes in flight of the agent type | `in_flight_messages_max`, `in_flight_bytes_max` | `OVERLOADED` |
//! | checkpoints are behind ¹ | the disk's speed | `OVERLOADED` |
//! | the type's part of the outbox is full ¹ ² | constants | `OVERLOADED` |
//! | disks are nearly full (clients' sends) | the free space | `DISK_FULL` |
//! | the call chain has a cycle, or too many agents | constant | `CALL_CYCLE`, `CALL_CHAIN_TOO_LONG` |
//! | the send's delay is too long | constant | `REQUEST_MALFORMED` |
//! | messages of the type wait too long for the region ¹ | `wait_ms_max` | `OVERLOADED` |
//! | the type's rate ¹ | `turns_per_second_max` | `OVERLOADED` |
//! | **once the message's id is known to be new** | | |
//! | the id is so old that it may have been forgotten | `router_ids_kept_s` | `ID_EXPIRED` |
//! | the id was created in the future | constant | `CLOCKS_APART` |
//! | the program lacks the type or the method | the node's program | `UNKNOWN_TYPE`, `UNKNOWN_METHOD` |
//! | the send's predecessor is unknown | | `OUT_OF_ORDER` |
//! | the topic of a partition's agent is unknown, or too full for a send | the catalog | `UNKNOWN_TOPIC`, `NOT_READY`, `OVERLOADED` |
//! | the handler of a call is paused | an operator | `PAUSED` |
//! | messages and bytes that wait for the agent | `mailbox_messages_max`, `mailbox_bytes_max` | `OVERLOADED` |
//! | earlier sends to the agent have no room, or are retried | constant | `OVERLOADED` |
//! | the type's part of the inbox is full | constants | `OVERLOADED` |
//!
//! ¹ Not checked for calls from agents and completions of promises, because a waiting agent has already used up resources.
//! ² Not checked for read-only calls, nor for sends from agents, because the outbox may be this region's own.
//!
//! Once there are access rules, a client also gets only its share of these limits: see `leadership::shares`.
//!
//! Limits of the region, and those of a type in the region, grow with the region's slots: see [`LimitScale`]. A region that is
//! above one of them after a shift refuses only what would add to the excess.
//!
//! For calls from agents, the limits on messages in flight and on the agent's queue are multiplied by the length of the
//! call chain. Repeated messages get the original's reply even if a later check would refuse them.

use crate::{
    agents::Agents,
    inbox::Inbox,
    input::{Arrival, Cluster, Condition},
    load::{Load, overloaded},
    now::Now,
    outbox::Outbox,
    program::Program,
};
use afdg_types::{
    AgentRef, ClusterSettings, GridError, MessageId, MessageIdKind, MessageKind, NodeId, Reason, RegionId,
    Slot,
    apps::LAYER_TYPE,
    limits::{self, LimitScale},
    named_limits::LIMIT_TYPE,
    planted::{Bug, planted},
    shares::Amount,
};
use std::sync::Arc;

/// Seconds by which the expiry of an id must change before it is written again. So a flood of repeated messages does not
/// write one operation each. Ids are kept longer by this time from the beginning.
const fn expiry_step_s(kept_ms: u64) -> u64 {
    kept_ms / 24 / 1_000
}

pub(crate) struct Admission {
    region: RegionId,
    node: NodeId,
    program: Arc<Program>,
    cluster: Cluster,
    scale: LimitScale,
    condition: Condition,
    /// The time by which ids expire, milliseconds since the Unix epoch. `None` until the cluster's time is known.
    retained_ms: Option<u64>,
    /// Ids that routers created before this time may be forgotten, milliseconds since the Unix epoch.
    forgotten_until_ms: u64,
}

impl Admission {
    pub fn new(region: RegionId, node: NodeId, program: Arc<Program>, forgotten_until_ms: u64) -> Self {
        Self {
            region,
            node,
            program,
            cluster: Default::default(),
            scale: Default::default(),
            condition: Default::default(),
            retained_ms: None,
            forgotten_until_ms,
        }
    }

    pub fn program(&self) -> &Arc<Program> {
        &self.program
    }

    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    pub fn scale(&self) -> LimitScale {
        self.scale
    }

    /// Returns `true` if the region serves the slot.
    pub fn serves(&self, slot: Slot) -> bool {
        self.cluster.ownership.tenure_of(slot).is_some()
    }

    pub fn settings(&self) -> ClusterSettings {
        self.cluster.settings
    }

    /// See [`Condition::is_paused`].
    pub fn is_paused(&self) -> bool {
        self.condition.is_paused
    }

    /// See [`Condition::is_repairing`].
    pub fn is_repairing(&self) -> bool {
        self.condition.is_repairing
    }

    /// See [`Condition::is_storage_behind`].
    pub fn is_storage_behind(&self) -> bool {
        self.condition.is_storage_behind
    }

    /// Returns `true` unless checkpoints are behind, or the leader is about to be replaced.
    pub fn may_compact(&self) -> bool {
        let Condition { is_draining, is_handing_over, is_storage_behind, .. } = self.condition;
        !(is_draining || is_handing_over || is_storage_behind)
    }

    pub fn set_cluster(&mut self, cluster: Cluster) {
        if cluster.apps.revision != self.cluster.apps.revision {
            self.program = Arc::new(self.program.with_apps(&cluster.apps));
        }
        self.program = Arc::new(self.program.with_current(&cluster.versions));
        self.scale = cluster.limit_scale();
        self.cluster = cluster;
    }

    pub fn set_condition(&mut self, condition: Condition) {
        self.condition = condition;
    }

    pub fn set_retained_ms(&mut self, retained_ms: Option<u64>) {
        self.retained_ms = retained_ms;
    }

    /// Returns the error for messages that add data, if disks are nearly full.
    pub fn disk_full(&self) -> Option<&GridError> {
        self.condition.disk_full.as_ref()
    }

    /// From now on, refuses messages with ids that routers created before this time.
    pub fn forget_ids_until(&mut self, created_ms: u64) {
        self.forgotten_until_ms = self.forgotten_until_ms.max(created_ms);
    }

    /// Returns `true` if the message is a call of a read-only method that can run beside others. Calls of turns are recorded
    /// even then, because a turn that runs again must get the same reply.
    pub fn is_read<R>(&self, arrival: &Arrival<R>) -> bool {
        arrival.send.is_none()
            && arrival.message_id.kind() != MessageIdKind::Derived
            && self.program.is_read_only(arrival.agent.agent_type(), &arrival.method) == Ok(true)
    }

    /// See [`check_region`].
    pub fn check_region(&self, agent: &AgentRef) -> Result<(), GridError> {
        check_region(self.region, &self.cluster, &self.condition, agent)
    }

    /// Checks that the node's condition allows for new records of subscriptions.
    pub fn check_intake(&self) -> Result<(), GridError> {
        if self.condition.is_draining {
            return Err(draining());
        }
        if self.condition.is_handing_over {
            return Err(handing_over());
        }
        self.disk_full().cloned().map_or(Ok(()), Err)
    }

    /// Returns the time, but none before that of the ids which the region has forgotten. This bounds a clock that is behind.
    pub fn latest_ms(&self, now: Now) -> u64 {
        now.wall_ms().max(self.forgotten_until_ms)
    }

    /// Checks a message that has arrived.
    pub fn check_arrival<R>(
        &self,
        now: Now,
        arrival: &Arrival<R>,
        kind: MessageKind,
        load: &mut Load,
        outbox: &Outbox,
    ) -> Result<(), GridError> {
        self.check_region(&arrival.agent)?;
        if kind == MessageKind::Record {
            let text = format!("only subscriptions can send {}", arrival.method);
            return Err(GridError::new(Reason::UnknownMethod, text));
        }
        let agent_type = arrival.agent.agent_type();
        let waiting = arrival.chain.len() + usize::from(kind == MessageKind::Complete);
        let (is_nested, send) = (waiting > 0, arrival.send.as_ref());
        // Waiting actions can use up any budget or hold up a handover, and only these messages let them go on. A node sends one at a time per limit.
        if agent_type == LIMIT_TYPE && !is_nested && send.is_none() {
            return Ok(());
        }
        // So can turns that wait for their code. A node reads one piece at a time for each release.
        if agent_type == LAYER_TYPE && self.is_read(arrival) {
            return Ok(());
        }
        if !is_nested && self.condition.is_handing_over && !self.is_read(arrival) {
            return Err(handing_over());
        }
        load.check_in_flight(agent_type, arrival.request.len(), waiting)?;
        if !is_nested && self.condition.is_storage_behind {
            return Err(overloaded("the node's checkpoints are behind"));
        }
        let is_from_agent = send.is_some_and(|send| send.sender.is_some());
        if !is_nested
            && !is_from_agent
            && !outbox.quota().has_room(agent_type, Amount::new(1, 1))
            && !self.is_read(arrival)
        {
            return Err(overloaded(&format!("the outbox has no room for more sends of {agent_type}")));
        }
        if let Some(error) = self.disk_full().filter(|_| send.is_some() && !is_from_agent) {
            return Err(error.clone());
        }
        self.program.check_chain(&arrival.chain, &arrival.agent)?;
        let latest_ms = now.wall_ms() + limits::SEND_DELAY_MS_MAX + limits::CLOCK_SKEW_MS_MAX;
        if send.is_some_and(|send| send.due_ms > latest_ms) {
            let text = format!("a message can be delayed by {} ms at most", limits::SEND_DELAY_MS_MAX);
            return Err(GridError::new(Reason::RequestMalformed, text).with("field", "due_ms"));
        }
        if !is_nested {
            load.check_pace(agent_type)?;
        }
        // The rate is for the type's handlers.
        if !is_nested && kind != MessageKind::Expire {
            load.take_rate(agent_type, now)?;
        }
        Ok(())
    }

    /// Checks a message whose id is new.
    pub fn check_new<R>(
        &self,
        now: Now,
        arrival: &Arrival<R>,
        is_previous_known: bool,
    ) -> Result<(), GridError> {
        self.check_age(now, arrival.message_id)?;
        self.program.is_read_only(arrival.agent.agent_type(), &arrival.method)?;
        match arrival.send.as_ref().and_then(|send| send.after) {
            Some(after) if !is_previous_known => {
                let text = format!("the message {after}, which was sent before this one, is not known here");
                Err(GridError::new(Reason::OutOfOrder, text))
            }
            _ => Ok(()),
        }
    }

    /// An id that was created before the oldest remembered one may have taken effect.
    fn check_age(&self, now: Now, id: MessageId) -> Result<(), GridError> {
        let Some(created_ms) = id.made_at_ms() else { return Ok(()) };
        let now_ms = now.wall_ms();
        let kept_ms = self.cluster.settings.id_kept_ms(MessageIdKind::Router);
        let oldest_ms = self.retained_ms.unwrap_or(now_ms).saturating_sub(kept_ms);
        // Ids may have been kept for a shorter time before.
        if created_ms < oldest_ms.max(self.forgotten_until_ms) {
            let text = "the message is so old that whether it took effect is not known any more";
            return Err(GridError::new(Reason::IdExpired, text));
        }
        if created_ms > now_ms + limits::CLOCK_SKEW_MS_MAX {
            let text = format!(
                "the message's id was made {} ms in the future: the clock of the server that made it, or of the region's \
                 leader (node id:{}), is wrong",
                created_ms - now_ms,
                self.node
            );
            return Err(GridError::new(Reason::ClocksApart, text));
        }
        Ok(())
    }

    /// Checks whether the agent's queue has room for a message.
    pub fn check_queue(
        &self,
        agent: &AgentRef,
        bytes: usize,
        chain_agents: usize,
        agents: &Agents,
        load: &Load,
    ) -> Result<(), GridError> {
        let limits = || load.limits_of(agent.agent_type());
        agents.check_queue(agent, bytes, chain_agents, limits).map_err(|(limit, value)| {
            let text = format!("{agent} has as many waiting messages as it may ({limit} = {value})");
            overloaded(&text).with("limit", limit)
        })
    }

    /// Checks whether there is room for a send. Only its agent's queue does not matter if it is delayed.
    pub fn check_send<R>(
        &self,
        arrival: &Arrival<R>,
        is_delayed: bool,
        agents: &Agents,
        inbox: &Inbox,
        load: &Load,
    ) -> Result<(), GridError> {
        let (agent, bytes) = (&arrival.agent, arrival.request.len());
        let sender = arrival.send.as_ref().and_then(|send| send.sender.as_ref());
        if !is_delayed {
            self.check_queue(agent, bytes, 0, agents, load)?;
            if inbox.is_parked(agent) {
                return Err(overloaded(&format!("earlier messages to {agent} wait for room")));
            }
            if agents.is_blocked_full(agent, sender) {
                return Err(overloaded(&format!("too many of the sender's messages wait for {agent}")));
            }
        }
        if !inbox.quota().has_room(agent.agent_type(), Amount::new(1, bytes)) {
            let text = format!("the inbox has no room for more sends to agents of {}", agent.agent_type());
            return Err(overloaded(&text));
        }
        Ok(())
    }

    /// Returns the time until which an id is kept that is used now, in seconds since the Unix epoch.
    pub fn kept_until_s(&self, now: Now, id: MessageId) -> u64 {
        self.kind_kept_until_s(now, id.kind())
    }

    /// [`Admission::kept_until_s`] for any id of a kind.
    pub fn kind_kept_until_s(&self, now: Now, kind: MessageIdKind) -> u64 {
        let kept_ms = self.cluster.settings.id_kept_ms(kind);
        let until_s = (now.wall_ms() + kept_ms + 2 * limits::CLOCK_SKEW_MS_MAX) / 1_000;
        match kind {
            MessageIdKind::Router => until_s,
            MessageIdKind::Keyed | MessageIdKind::Derived => until_s + expiry_step_s(kept_ms),
        }
    }

    /// Returns the new expiry of a repeated id, or `None` if it would change too little.
    pub fn extended_expiry_s(&self, now: Now, id: MessageId, expires_at_s: u64) -> Option<u64> {
        // A simulation lasts only seconds.
        let kept_ms =
            if afdg_types::planted::simulating() { 0 } else { self.cluster.settings.id_kept_ms(id.kind()) };
        let step_s = expiry_step_s(kept_ms).max(1);
        let until_s = self.kept_until_s(now, id);
        (id.kind() != MessageIdKind::Router && until_s >= expires_at_s + step_s).then_some(until_s)
    }

    /// Returns the time before which the receiver of a send may have accepted and forgotten it, in milliseconds since the
    /// Unix epoch. Receivers remember it for longer than that, by twice the maximum difference between clocks.
    pub fn oldest_send_ms(&self, now: Now) -> u64 {
        now.wall_ms().saturating_sub(self.cluster.settings.repeats_ms())
    }
}

/// Checks that this region is responsible for the agent, and that its node is not stopping.
pub fn check_region(
    region: RegionId,
    cluster: &Cluster,
    condition: &Condition,
    agent: &AgentRef,
) -> Result<(), GridError> {
    if condition.is_draining {
        return Err(draining());
    }
    let slot = Slot::of(agent);
    if planted(Bug::TurnAfterSeal) && cluster.ownership.held_slots().contains(slot) {
        return Ok(());
    }
    cluster.ownership.check(region, slot)
}

fn draining() -> GridError {
    GridError::new(Reason::Draining, "this node is stopping; another one takes over")
}

fn handing_over() -> GridError {
    GridError::new(Reason::NoLeader, "the region's leader hands over to a node with another program")
}

impl Cluster {
    /// Returns the factor of the region's limits.
    pub fn limit_scale(&self) -> LimitScale {
        LimitScale::new(self.ownership.slots().len(), self.limit_units)
    }
}
