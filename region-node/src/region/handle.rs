//! How the node's services talk to a region's owner.

use super::{
    ReplyTo,
    arrivals::ArrivalSender,
    begin::FirstOp,
    event::{Event, Hold, Question, RegionStatus},
    offer,
};
use crate::{
    store::replica::{IsRestoring, Published, PublishedOwnership, RegionReplica},
    transfer::shift::Changes,
};
use afdg_catalog_client::Routes;
use afdg_proto::pb::internal::{AcceptRecordsRequest, Outcome};
use afdg_region_leader::{
    Activity, AgentHistory, BlockedAgent, Caller, Handled, Input, Interval, Known, LiveMessages, Measures,
    OperatorCommand, Traffic, Wanted,
};
use afdg_region_machine::{
    Op,
    op::{Restore, SavePositions, ShiftStep, StepEffect},
    table::positions::Position,
};
use afdg_types::{AgentRef, GridError, MessageId, Reason, SlotSet, SubscriptionId, topics::PartitionId};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    sync::{Semaphore, mpsc, oneshot, watch},
    time::Instant,
};

/// Cheap to clone. Methods that return an `Option` return `None` if this replica does not lead.
#[derive(Clone)]
pub struct RegionHandle {
    pub replica: RegionReplica,
    pub is_restoring: IsRestoring,
    pub changes: Changes,
    ownership: PublishedOwnership,
    arrivals: ArrivalSender,
    events: mpsc::UnboundedSender<Event>,
    status: watch::Receiver<RegionStatus>,
    routes: watch::Receiver<Arc<Routes>>,
    /// Origin of the leader's monotonic time.
    started: Instant,
}

/// Ends a [`Hold`] when it is dropped.
pub struct HoldGuard {
    hold: Hold,
    events: mpsc::UnboundedSender<Event>,
}

impl Drop for HoldGuard {
    fn drop(&mut self) {
        let _ = self.events.send(Event::Release(self.hold));
    }
}

impl RegionHandle {
    pub(super) fn new(
        replica: RegionReplica,
        Published { is_restoring, ownership, changes }: Published,
        arrivals: ArrivalSender,
        events: mpsc::UnboundedSender<Event>,
        status: watch::Receiver<RegionStatus>,
        routes: watch::Receiver<Arc<Routes>>,
        started: Instant,
    ) -> Self {
        Self { replica, is_restoring, changes, ownership, arrivals, events, status, routes, started }
    }

    pub fn ownership(&self) -> PublishedOwnership {
        self.ownership.clone()
    }

    /// Returns an instant as the leader's monotonic time.
    pub fn elapsed_at(&self, instant: Instant) -> Duration {
        instant.saturating_duration_since(self.started)
    }

    /// Hands over a message, or a request about one. The reply goes where the input says.
    pub fn send(&self, input: Input<ReplyTo>) {
        self.arrivals.send(input);
    }

    pub fn status(&self) -> RegionStatus {
        *self.status.borrow()
    }

    /// Confirms that this replica leads, and waits until its rows include everything that was acknowledged before.
    pub async fn confirm_leadership(&self) -> Result<(), GridError> {
        self.replica.linearize().await.map_err(|_| not_leader())
    }

    /// Refuses messages from now on. Admitted messages are finished.
    pub fn drain(&self) {
        let _ = self.events.send(Event::Drain);
    }

    /// Makes the leader stop doing something until the result is dropped.
    pub fn hold(&self, hold: Hold) -> HoldGuard {
        let _ = self.events.send(Event::Hold(hold));
        HoldGuard { hold, events: self.events.clone() }
    }

    pub async fn has_entries_in_flight(&self) -> Option<bool> {
        self.ask(|answer| Question::HasEntriesInFlight { answer }).await
    }

    /// Carries out a step of a restore. Returns `false` if the region refuses the step, and `None` if its outcome is unknown.
    pub async fn restore(&self, step: Restore) -> Option<bool> {
        self.begin_with(Op::Restore(step)).await
    }

    /// Carries out a step of a shift, in a new leadership if the step changes the served slots. Returns `false` if the
    /// region refuses the step, and `None` if its outcome is unknown.
    pub async fn shift(&self, step: ShiftStep) -> Option<bool> {
        let now = self.ownership.borrow().clone();
        match (step.effect_on(now.as_deref()), now) {
            (StepEffect::Changes(next), Some(now)) if next.slots() != now.slots() => {
                self.begin_with(Op::Shift(step)).await
            }
            _ => self.command(OperatorCommand::Shift(step)).await,
        }
    }

    /// Begins a new leadership, which first compares the region's slots with the routes.
    pub async fn begin_again(&self) {
        self.begin_with(Op::Shift(ShiftStep::Follow { slots: SlotSet::default(), settled: 0 })).await;
    }

    async fn begin_with(&self, op: Op) -> Option<bool> {
        let (answer, is_done) = oneshot::channel();
        let _ = self.events.send(Event::BeginWith(FirstOp { op, answer }));
        is_done.await.ok()
    }

    async fn ask<T>(&self, question: impl FnOnce(oneshot::Sender<T>) -> Question) -> Option<T> {
        let (sender, answer) = oneshot::channel();
        let _ = self.events.send(Event::Question(question(sender)));
        answer.await.ok()
    }

    /// Returns what an agent is doing, with at most `messages_max` waiting messages.
    pub async fn activity(&self, agent: AgentRef, messages_max: usize) -> Option<Activity> {
        self.ask(|answer| Question::Activity { agent, messages_max, answer }).await
    }

    /// Returns the agents whose turns have waited for a call for longest, and whether there are more than `limit`. Agents of
    /// `agent_type` come first.
    pub async fn blocked_agents(
        &self,
        agent_type: String,
        limit: usize,
    ) -> Option<(Vec<BlockedAgent>, bool)> {
        self.ask(|answer| Question::Blocked { agent_type, limit, answer }).await
    }

    pub async fn history(&self, agent: AgentRef) -> Option<AgentHistory> {
        self.ask(|answer| Question::History { agent, answer }).await
    }

    /// Returns the region's rates, with at most `limit` agents and errors. An empty type means all types.
    pub async fn traffic(&self, agent_type: String, limit: usize) -> Option<Traffic> {
        self.ask(|answer| Question::Traffic { agent_type, limit, answer }).await
    }

    /// Returns the recent intervals that have messages. An empty type means all types.
    pub async fn series(&self, agent_type: String) -> Option<Vec<Interval>> {
        self.ask(|answer| Question::Series { agent_type, answer }).await
    }

    /// Returns queued calls, and running and stuck turns.
    pub async fn live_messages(&self, wanted: Wanted) -> Option<LiveMessages> {
        self.ask(|answer| Question::Live { wanted, answer }).await
    }

    /// Returns a message's agent and its entries in the history, newest first, if there are any.
    pub async fn turns_of(
        &self,
        agent: Option<AgentRef>,
        message_id: MessageId,
    ) -> Result<Option<(AgentRef, Vec<Handled>)>, GridError> {
        self.ask(|answer| Question::Turns { agent, message_id, answer }).await.ok_or_else(not_leader)
    }

    /// See [`afdg_region_leader::Leadership::versions_in_progress`].
    pub async fn versions_in_progress(&self) -> Option<Vec<(AgentRef, MessageId, u32)>> {
        self.ask(|answer| Question::Versions { answer }).await
    }

    pub async fn measures(&self) -> Option<Measures> {
        self.ask(|answer| Question::Measures { answer }).await
    }

    /// Carries out an operator's command. Returns `false` if it has changed nothing.
    pub async fn command(&self, command: OperatorCommand) -> Option<bool> {
        self.ask(|answer| Question::Command { command, answer }).await
    }

    /// Adds records of a subscription to the inbox, and returns how many of the first ones are committed. Waits for room for
    /// up to a second. After an error other than [`Reason::OutcomeUnknown`], the request has had no effect.
    pub async fn accept_records(&self, request: AcceptRecordsRequest) -> Result<u32, GridError> {
        let definitions = Arc::clone(&self.routes.borrow().definitions);
        let offer = offer::decode(&definitions, request)?;
        self.ask(|answer| Question::Offer { offer, answer }).await.unwrap_or_else(|| {
            let text = "the leadership ended before the records were known to be committed";
            Err(GridError::new(Reason::OutcomeUnknown, text))
        })
    }

    /// Commits the positions of subscriptions' readers.
    pub async fn save_positions(
        &self,
        positions: Vec<(PartitionId, SubscriptionId, Position)>,
    ) -> Result<(), GridError> {
        match self.command(OperatorCommand::SavePositions(SavePositions { positions })).await {
            Some(true) => Ok(()),
            Some(false) => Err(GridError::new(Reason::NotReady, "the region knows no subscriptions yet")),
            None => Err(not_leader()),
        }
    }

    /// Returns the number of records that are in the inbox or proposed, for each subscription that has any.
    pub async fn pending_records(&self) -> Result<BTreeMap<SubscriptionId, u64>, GridError> {
        self.ask(|answer| Question::PendingRecords { answer }).await.ok_or_else(not_leader)
    }

    /// Returns what the region knows of a message, and its outcome if that is known within `wait`. If `method` is not empty,
    /// returns the outcome only if the message was for that method.
    pub async fn find(
        &self,
        message_id: MessageId,
        method: &str,
        wait: Duration,
    ) -> Option<(Option<Known>, Option<Outcome>)> {
        let (outcomes, mut outcome) = mpsc::unbounded_channel();
        let permit = Arc::new(Semaphore::new(1)).try_acquire_owned().ok().filter(|_| !wait.is_zero());
        let deadline = Instant::now() + wait;
        // The owner forgets the caller when this call ends, because the channel is closed then.
        let caller = permit.map(|permit| (ReplyTo::new(0, outcomes, permit), deadline));
        let method = method.to_owned();
        let known = self.ask(|answer| Question::Find { message_id, method, caller, answer }).await?;
        let outcome = match known {
            // Returns at once if nobody will send an outcome.
            Some(_) => tokio::time::timeout_at(deadline, outcome.recv()).await.ok().flatten(),
            None => None,
        };
        Some((known, outcome.map(|outgoing| outgoing.outcome)))
    }
}

/// Returns the error of a request that only a confirmed leader can handle.
pub fn not_leader() -> GridError {
    GridError::new(Reason::NotLeader, "this replica could not make sure that it leads")
}

/// Returns a caller that can't be cancelled.
pub(super) fn caller(reply_to: ReplyTo, deadline: Duration) -> Caller<ReplyTo> {
    Caller { reply_to, deadline: Some(deadline), number: 0 }
}
