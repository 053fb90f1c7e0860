//! The task that owns a region: it receives inputs, hands them to the region's leader, and has the leader's effects carried
//! out. It handles one input at a time, so the leader's state needs no locks.

mod leadership;

use super::{
    NodeContext, RegionHandle, ReplyTo,
    arrivals::Arrivals,
    busy::BusyTime,
    effects::{After, EffectRunner},
    event::{Event, Hold, Question, RegionStatus},
    handle::{caller, not_leader},
    retention::RetentionTime,
    stale_reads::StaleReads,
    starting::{Starting, refuse},
};
use crate::{
    apps::code::Code,
    executor::turn_handle::TurnEvent,
    store::{
        disk_space,
        replica::{IsRestoring, Published, PublishedOwnership, RegionReplica},
    },
    transfer::restore,
};
use afdg_region_leader::{Arrival, Cluster, Condition, Effect, Input, Leadership, Now};
use afdg_region_machine::Outcome;
use afdg_replication::{Lead, WriteError};
use afdg_runtime::{OnEnd, gather};
use afdg_types::{GridError, NodeId, Reason, RegionId, Slot, TypeLimits};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::{mpsc, watch},
    time::{MissedTickBehavior, interval},
};

/// Maximum number of inputs before their effects are proposed.
const INPUTS_AT_ONCE: usize = 256;
const HOUSEKEEPING_INTERVAL: Duration = Duration::from_secs(1);
const CHECK_WAITS_INTERVAL: Duration = Duration::from_millis(250);

struct Owner {
    region: RegionId,
    replica: RegionReplica,
    here: NodeContext,
    code: watch::Receiver<Arc<Code>>,
    events: mpsc::UnboundedSender<Event>,
    turn_events: mpsc::UnboundedSender<TurnEvent>,
    status: watch::Sender<RegionStatus>,
    role: Role,
    stale_reads: StaleReads,
    /// Number of the last leadership. Distinguishes events of this leadership from late ones.
    last_leadership: u64,
    /// Time of the current inputs.
    now: Now,
    cluster: Cluster,
    condition: Condition,
    is_draining: bool,
    /// See [`Condition::is_repairing`].
    is_repairing: bool,
    is_restoring: IsRestoring,
    ownership: PublishedOwnership,
    /// See [`RegionStatus::waiting_epoch`].
    waiting_epoch: Option<afdg_types::Epoch>,
    busy: BusyTime,
    /// One item for each [`HoldGuard`](super::HoldGuard).
    holds: Vec<Hold>,
    /// `None` until the cluster's time is known.
    retention: Option<RetentionTime>,
    /// Empty lists for effects, so that an input allocates none. Freed by each housekeeping.
    spare: Vec<Vec<Effect<ReplyTo>>>,
}

enum Role {
    /// Another replica leads, or none.
    Following,
    /// This replica leads. Messages wait until it has taken over what earlier leaders have left.
    Starting(Starting),
    Leading(Box<Leading>),
    /// This replica leads, and refuses messages until a backup is restored.
    Restoring {
        term: u64,
    },
}

struct Leading {
    term: u64,
    leadership: u64,
    leader: Leadership<ReplyTo>,
    runner: EffectRunner,
}

enum Happened {
    Lead,
    Entry(Result<Outcome, WriteError>),
    KeepHouse,
    CheckWaits,
    Due,
    Turn(TurnEvent),
    Event(Event),
    Arrived,
    Closed,
}

/// Starts the owner of a replica's region.
pub fn start(
    region: RegionId,
    replica: RegionReplica,
    published: Published,
    here: NodeContext,
) -> RegionHandle {
    let (arrival_sender, arrivals) = Arrivals::new();
    let (events, event_receiver) = mpsc::unbounded_channel();
    let (turn_events, turn_receiver) = mpsc::unbounded_channel();
    let (status, status_receiver) = watch::channel(RegionStatus::default());
    let handle = RegionHandle::new(
        replica.clone(),
        published.clone(),
        arrival_sender,
        events.clone(),
        status_receiver,
        here.routes.clone(),
        here.started,
    );
    let tasks = here.tasks.clone();
    let stale_reads =
        StaleReads::new(region, (replica.clone(), published.ownership.clone()), here.clone(), events.clone());
    let owner = Owner {
        region,
        replica,
        now: here.now(),
        code: here.hosted.watch_code(),
        here,
        events,
        turn_events,
        status,
        role: Role::Following,
        stale_reads,
        last_leadership: 0,
        cluster: Cluster::default(),
        condition: Condition::default(),
        is_draining: false,
        is_repairing: false,
        is_restoring: published.is_restoring,
        ownership: published.ownership,
        waiting_epoch: None,
        busy: BusyTime::default(),
        holds: Vec::new(),
        retention: None,
        spare: Vec::new(),
    };
    tasks.spawn("region-owner", OnEnd::PanicStopsServer, owner.run(arrivals, event_receiver, turn_receiver));
    handle
}

impl Owner {
    async fn run(
        mut self,
        mut arrivals: Arrivals,
        mut events: mpsc::UnboundedReceiver<Event>,
        mut turns: mpsc::UnboundedReceiver<TurnEvent>,
    ) {
        let mut lead = self.replica.lead();
        lead.mark_changed();
        let (mut house, mut waits) = (interval(HOUSEKEEPING_INTERVAL), interval(CHECK_WAITS_INTERVAL));
        house.set_missed_tick_behavior(MissedTickBehavior::Delay);
        waits.set_missed_tick_behavior(MissedTickBehavior::Delay);
        self.follow_routes();
        loop {
            let idle = self.idle_for();
            let has_turns =
                matches!(&self.role, Role::Leading(leading) if leading.leader.active_agents() > 0);
            let happened = tokio::select! {
                biased;
                changed = lead.changed() => if changed.is_ok() { Happened::Lead } else { Happened::Closed },
                outcome = next_entry(&mut self.role) => Happened::Entry(outcome),
                // Before the messages, which may never end.
                _ = house.tick() => Happened::KeepHouse,
                _ = waits.tick(), if has_turns => Happened::CheckWaits,
                () = sleep_for(idle) => Happened::Due,
                Some(event) = turns.recv() => Happened::Turn(event),
                Some(event) = events.recv() => Happened::Event(event),
                arrived = arrivals.arrived() => if arrived { Happened::Arrived } else { Happened::Closed },
            };
            self.now = self.here.now();
            arrivals.gather();
            self.busy.start(self.now.elapsed());
            self.follow_changed_routes();
            self.follow_changed_ownership();
            let gathers = matches!(happened, Happened::Turn(_) | Happened::Arrived);
            match happened {
                Happened::Lead => {
                    let lead = *lead.borrow_and_update();
                    self.follow_lead(lead);
                }
                Happened::Entry(outcome) => self.entry_ended(outcome),
                Happened::KeepHouse => {
                    arrivals.set_scale(self.cluster.limit_scale());
                    self.keep_house();
                }
                Happened::CheckWaits => self.handle(Input::CheckWaits),
                Happened::Due | Happened::Arrived => {}
                Happened::Turn(event) => self.turn_event(event),
                Happened::Event(event) => self.event(event),
                // All handles are gone: the region has left the node.
                Happened::Closed => return,
            }
            // Whatever has happened, nothing waits for longer than one round.
            for _ in 0..INPUTS_AT_ONCE {
                let Ok(event) = events.try_recv() else { break };
                self.event(event);
            }
            // Control messages ask about running turns, whose state must be up to date.
            self.drain_turns(&mut turns);
            for _ in 0..INPUTS_AT_ONCE {
                let Some(input) = arrivals.next() else { break };
                self.handle(input);
            }
            if gathers {
                self.gather_turns(&mut turns).await;
            }
            self.advance();
            self.busy.stop(self.here.started.elapsed());
            self.report(*lead.borrow());
        }
    }

    /// Yields once, so that turns that are about to end can add their effects to the next entry.
    async fn gather_turns(&mut self, turns: &mut mpsc::UnboundedReceiver<TurnEvent>) {
        if let Role::Leading(leading) = &self.role
            && leading.leader.should_yield_before_propose()
        {
            self.busy.stop(self.here.started.elapsed());
            gather().await;
            self.now = self.here.now();
            self.busy.start(self.now.elapsed());
        }
        self.drain_turns(turns);
    }

    fn drain_turns(&mut self, turns: &mut mpsc::UnboundedReceiver<TurnEvent>) {
        // Only events that were sent before, so that this ends.
        for _ in 0..turns.len() {
            let Ok(event) = turns.try_recv() else { return };
            self.turn_event(event);
        }
    }

    // --- inputs ---

    /// Hands an input to the leader, if this replica leads. Stale reads need no leader.
    fn handle(&mut self, input: Input<ReplyTo>) {
        let input = match input {
            Input::Message(call) if call.max_staleness.is_some() => return self.read_stale(call),
            input => input,
        };
        match &mut self.role {
            Role::Leading(leading) => {
                let mut effects = self.spare.pop().unwrap_or_default();
                leading.leader.handle(input, self.now, &mut effects);
                self.carry_out(effects);
            }
            Role::Starting(starting) => {
                // Inputs without an agent ask about turns, of which there are none.
                match input.agent() {
                    None => {}
                    Some(_) if self.is_draining => refuse(input, draining(), None),
                    Some(_) => starting.keep(input, self.cluster.limit_scale()),
                }
            }
            Role::Restoring { .. } => refuse(input, restore::in_progress(), None),
            Role::Following => {
                let error = GridError::new(Reason::NotLeader, "another replica of the region leads");
                refuse(input, error, self.leader_elsewhere());
            }
        }
    }

    fn read_stale(&mut self, call: Box<Arrival<ReplyTo>>) {
        match (self.is_draining, self.is_restoring.get()) {
            (true, _) => call.caller.reply_to.refuse(draining()),
            (false, true) => call.caller.reply_to.refuse(restore::in_progress()),
            (false, false) => self.stale_reads.call(call, self.now, &self.cluster),
        }
    }

    /// Does what is due, and proposes what has accumulated.
    fn advance(&mut self) {
        for step in [Leadership::do_due, Leadership::propose] {
            if let Role::Leading(leading) = &mut self.role {
                let mut effects = self.spare.pop().unwrap_or_default();
                step(&mut leading.leader, self.now, &mut effects);
                self.carry_out(effects);
            }
        }
    }

    /// Carries out `effects`, and then those that follow from their results.
    fn carry_out(&mut self, mut effects: Vec<Effect<ReplyTo>>) {
        let leader = if effects.is_empty() { None } else { self.leader_elsewhere() };
        let (mut more, mut start_over) = (self.spare.pop().unwrap_or_default(), None);
        while !effects.is_empty() {
            for effect in effects.drain(..) {
                let Role::Leading(leading) = &mut self.role else {
                    // The storage has failed. Callers still get their replies.
                    if let Effect::Reply { to, result } = effect {
                        to.reply(result, leader);
                    }
                    continue;
                };
                match leading.runner.carry_out(effect, leader) {
                    After::Nothing => {}
                    After::Handle(input) => leading.leader.handle(input, self.now, &mut more),
                    // The remaining effects contain replies.
                    After::StartOver(why) => start_over = Some(why),
                    After::StorageFailed(why) => self.storage_failed(&why),
                }
            }
            std::mem::swap(&mut effects, &mut more);
        }
        self.spare.extend([more, effects]);
        if let Some(why) = start_over {
            self.start_over(why);
        }
    }

    fn turn_event(&mut self, event: TurnEvent) {
        // The turn may have waited for the routes.
        self.follow_changed_routes();
        let Role::Leading(leading) = &mut self.role else { return };
        if event.leadership == leading.leadership {
            let input = leading.runner.turn_event(event, self.condition.disk_full.is_some());
            if let Some(input) = input {
                self.handle(input);
            }
        }
    }

    fn event(&mut self, event: Event) {
        match event {
            Event::Input { leadership, input } => self.input_of(leadership, input),
            Event::RowsRead { leadership, batch } => {
                let Role::Leading(leading) = &mut self.role else { return };
                if leading.leadership != leadership {
                    return;
                }
                match leading.runner.batch_read(batch) {
                    Ok(rows) => rows.into_iter().for_each(|rows| self.handle(Input::RowsRead(rows))),
                    Err(why) => self.storage_failed(&why),
                }
            }
            Event::Begun { leadership, result } => self.begun(leadership, result),
            Event::Question(question) => self.question(question),
            Event::CaughtUp(caught_up) => {
                let leader = self.leader_elsewhere();
                self.stale_reads.caught_up(caught_up, self.now, &self.cluster, leader);
            }
            Event::StorageFailed { why } => self.storage_failed(&why),
            Event::Hold(hold) => {
                self.holds.push(hold);
                self.update_condition();
            }
            Event::Release(hold) => {
                if let Some(index) = self.holds.iter().position(|held| *held == hold) {
                    self.holds.swap_remove(index);
                }
                self.update_condition();
            }
            Event::BeginWith(first) => self.begin_with(first),
            Event::Drain => {
                self.is_draining = true;
                self.update_condition();
            }
        }
    }

    /// Handles an input of a leadership's own task.
    fn input_of(&mut self, leadership: u64, input: Input<ReplyTo>) {
        match &mut self.role {
            Role::Leading(leading) if leading.leadership == leadership => {
                if let Input::ReadEnded { read, .. } = &input {
                    leading.runner.read_ended(*read);
                }
                self.handle(input);
            }
            // A read-only call that has to run again can be handled in any leadership.
            _ => {
                if let Input::ReadEnded { again: Some(message), .. } = input {
                    self.handle(Input::Message(message));
                }
            }
        }
    }

    fn question(&mut self, question: Question) {
        // A reader's request may rest on routes that have arrived during this round.
        self.follow_changed_routes();
        let Role::Leading(leading) = &mut self.role else { return self.refuse_question(question) };
        let (leader, now) = (&leading.leader, self.now.elapsed());
        // If nobody waits for the answer any more, sending it fails, which is fine.
        match question {
            Question::Activity { agent, messages_max, answer } => {
                let _ = answer.send(leader.activity(&agent, now, messages_max));
            }
            Question::Blocked { agent_type, limit, answer } => {
                let _ = answer.send(leader.blocked_agents(&agent_type, limit, now));
            }
            Question::History { agent, answer } => {
                let _ = answer.send(leader.history().of_agent(&agent));
            }
            Question::Traffic { agent_type, limit, answer } => {
                let _ = answer.send(leader.history().traffic(&agent_type, limit, self.now));
            }
            Question::Series { agent_type, answer } => {
                let _ = answer.send(leader.history().series(&agent_type, self.now));
            }
            Question::Live { wanted, answer } => {
                let timeline_of = |turn| leading.runner.timeline(turn);
                let _ = answer.send(leader.live_messages(&wanted, self.now, &timeline_of));
            }
            Question::Turns { agent, message_id, answer } => {
                let _ = answer.send(leader.history().of_message(agent.as_ref(), message_id));
            }
            Question::HasEntriesInFlight { answer } => {
                let _ = answer.send(leading.runner.has_entries_in_flight());
            }
            Question::Versions { answer } => {
                let _ = answer.send(leader.versions_in_progress());
            }
            Question::Measures { answer } => {
                let _ = answer.send(leader.measures());
            }
            // Without an answer, the sender tries again at the slot's new region.
            Question::Command { command, .. }
                if command
                    .agent()
                    .is_some_and(|agent| self.cluster.ownership.tenure_of(Slot::of(agent)).is_none()) => {}
            Question::Command { command, answer } => {
                let ticket = leading.runner.command(answer);
                self.handle(Input::Operator { ticket, command });
            }
            Question::Offer { offer, answer } => {
                let ticket = leading.runner.offer(answer);
                self.handle(Input::Offer { ticket, offer });
            }
            Question::PendingRecords { answer } => {
                let _ = answer.send(leader.pending_records());
            }
            Question::Find { message_id, method, caller: waiting, answer } => {
                let ticket = leading.runner.find(answer);
                let caller = waiting.map(|(to, deadline)| caller(to, self.here.elapsed_at(deadline)));
                self.handle(Input::Find { ticket, message_id, method, caller });
            }
        }
    }

    /// Drops a question, because this replica does not lead. A reader learns that its offer has had no effect.
    fn refuse_question(&self, question: Question) {
        if let Question::Offer { answer, .. } = question {
            let is_restoring = matches!(self.role, Role::Restoring { .. });
            let _ = answer.send(Err(if is_restoring { restore::in_progress() } else { not_leader() }));
        }
    }

    fn entry_ended(&mut self, outcome: Result<Outcome, WriteError>) {
        match outcome {
            Ok(Outcome::Applied(outcomes)) => {
                if let Role::Leading(leading) = &mut self.role {
                    leading.runner.entry_applied(&outcomes);
                }
                self.handle(Input::EntryApplied(outcomes));
            }
            Ok(refused @ Outcome::Fenced { .. }) => {
                tracing::warn!(region = %self.region, ?refused, "an entry was fenced off");
                self.start_over("an entry of this leadership was not let in");
            }
            Err(error) => {
                tracing::debug!(region = %self.region, %error, "an entry's outcome is not known");
                self.start_over("the outcome of an entry is not known");
            }
        }
    }

    fn keep_house(&mut self) {
        self.spare.clear();
        self.update_condition();
        self.stale_reads.keep_house();
        let (now_ms, now) = (self.now.wall_ms(), self.now.elapsed());
        // Before the first routes, this node's clock can be wrong by any amount.
        if self.here.routes.borrow().cluster_id.is_some() {
            self.retention.get_or_insert_with(|| RetentionTime::new(now_ms, now)).follow(now_ms, now);
        }
        if let Role::Leading(leading) = &mut self.role {
            let retained_ms = self.retention.map(|retention| retention.ms());
            let exceeded = leading.runner.give_up_exceeded();
            exceeded.into_iter().for_each(|input| self.handle(input));
            self.handle(Input::KeepHouse { retained_ms });
        }
    }

    fn update_condition(&mut self) {
        let is_short = self.here.storage.disk_space.is_short() || !self.replica.majority_has_disk_space();
        let condition = Condition {
            is_draining: self.is_draining,
            is_handing_over: self.holds.contains(&Hold::Admission),
            is_paused: self.holds.contains(&Hold::Proposals),
            is_storage_behind: self.replica.storage_is_behind(),
            is_repairing: self.is_repairing,
            disk_full: is_short.then(|| disk_space::refusal(&self.here.storage.disk_space)),
        };
        if condition != self.condition {
            self.condition = condition.clone();
            if let Role::Leading(_) = self.role {
                self.handle(Input::ConditionChanged(condition));
            }
        }
    }

    fn follow_changed_routes(&mut self) {
        // If the catalog client is gone, the routes remain as they are.
        if self.here.routes.has_changed().unwrap_or(false) || self.code.has_changed().unwrap_or(false) {
            self.follow_routes();
        }
    }

    /// Reads the parts of the routing table on which the leader depends.
    fn follow_routes(&mut self) {
        {
            let routes = self.here.routes.borrow_and_update();
            self.cluster.settings = routes.settings;
            self.cluster.format_version = routes.format_version;
            self.cluster.topics = Arc::clone(&routes.topics);
            self.cluster.definitions = Arc::clone(&routes.definitions);
            self.cluster.holds = Arc::clone(&routes.holds);
            self.cluster.rules = Arc::clone(&routes.rules);
            self.cluster.limit_units = routes.limit_units;
            self.is_repairing = routes.region_in_repair().is_some();
            let limited = routes.types.iter().filter(|(_, known)| known.limits != TypeLimits::default());
            self.cluster.limits = limited.map(|(name, known)| (name.clone(), known.limits)).collect();
        }
        self.cluster.versions = self.here.programs(self.region).current();
        let code = Arc::clone(&self.code.borrow_and_update());
        self.cluster.apps = Arc::clone(&code.apps);
        self.stale_reads.set_program(code.program.with_current(&self.cluster.versions));
        if let Role::Leading(_) = self.role {
            self.handle(Input::ClusterChanged(self.cluster.clone()));
        }
    }

    fn idle_for(&self) -> Option<Duration> {
        match &self.role {
            Role::Leading(leading) => leading.leader.time_until_due(self.here.now()),
            Role::Following | Role::Starting(_) | Role::Restoring { .. } => None,
        }
    }

    fn report(&self, lead: Lead) {
        let (ready, agents) = match &self.role {
            Role::Leading(leading) => (true, leading.leader.active_agents()),
            Role::Following | Role::Starting(_) | Role::Restoring { .. } => (false, 0),
        };
        let status = RegionStatus {
            lead,
            ready,
            agents_active: agents as u64,
            busy_percent: self.busy.percent(),
            waiting_epoch: self.waiting_epoch,
        };
        // Nobody waits for changes, and notifying costs time.
        self.status.send_if_modified(|known| {
            *known = status;
            false
        });
    }

    /// Returns the region's leader if it is known and another node.
    fn leader_elsewhere(&self) -> Option<NodeId> {
        self.replica.current_lead().leader.map(NodeId).filter(|leader| *leader != self.here.node)
    }
}

fn draining() -> GridError {
    GridError::new(Reason::Draining, "this node is stopping; another one takes over")
}

/// Waits for `duration`, or forever.
async fn sleep_for(duration: Option<Duration>) {
    match duration {
        Some(duration) => tokio::time::sleep(duration).await,
        None => std::future::pending().await,
    }
}

async fn next_entry(role: &mut Role) -> Result<Outcome, WriteError> {
    match role {
        Role::Leading(leading) => leading.runner.next_entry().await,
        Role::Following | Role::Starting(_) | Role::Restoring { .. } => std::future::pending().await,
    }
}
