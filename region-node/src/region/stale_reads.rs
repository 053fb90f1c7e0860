//! Stale reads: read-only calls that any replica of the region handles.
//!
//! The caller says how old the data may be. The replica asks the leader for the index of the last acknowledged entry, and
//! applies its log up to there. Then its rows are at most as old as the time since it asked. So the bound does not depend on
//! clocks, and many calls share one request. Section 6.4 of Ongaro's dissertation, "Consensus: Bridging Theory and
//! Practice", describes the method for current reads.

use super::{NodeContext, ReplyTo, event::Event, turns::RunningRead};
use crate::{
    executor::{tenure::Tenure, view::AgentRows},
    store::{
        owned,
        replica::{PublishedOwnership, RegionReplica},
    },
};
use afdg_region_leader::{
    Arrival, Cluster, Input, Now, Overlay, Program, RunningHandlers, StartRead, turn_of_read,
};
use afdg_region_machine::table::ownership;
use afdg_types::{
    GridError, NodeId, Reason, RegionId, Slot, TypeLimit,
    planted::{Bug, planted},
};
use std::{sync::Arc, time::Duration};
use tokio::sync::mpsc;

/// Calls of one region that wait or run.
const READS_MAX: usize = 4_096;
/// Leaderships are numbered from 1.
const NO_LEADERSHIP: u64 = 0;
/// The leader is tried instead if this replica has not caught up within this time.
const CATCH_UP_MAX: Duration = Duration::from_millis(300);

/// The stale reads of one replica.
pub struct StaleReads {
    region: RegionId,
    replica: RegionReplica,
    ownership: PublishedOwnership,
    here: Arc<NodeContext>,
    events: mpsc::UnboundedSender<Event>,
    /// The node's program with the region's current versions.
    program: Program,
    handlers: RunningHandlers,
    /// The rows contain everything that was acknowledged before this time.
    current_at: Option<Duration>,
    is_catching_up: bool,
    #[allow(clippy::vec_box)] // calls come and go in their boxes
    waiting: Vec<Box<Arrival<ReplyTo>>>,
    running: Vec<RunningRead>,
}

/// The result of an attempt to catch up that began at `asked_at`.
pub struct CaughtUp {
    asked_at: Duration,
    has_succeeded: bool,
}

impl StaleReads {
    pub fn new(
        region: RegionId,
        (replica, ownership): (RegionReplica, PublishedOwnership),
        here: NodeContext,
        events: mpsc::UnboundedSender<Event>,
    ) -> Self {
        let (handlers, current_at, is_catching_up) = Default::default();
        let (waiting, running) = Default::default();
        let program = Program::clone(&here.hosted.program);
        Self {
            region,
            replica,
            ownership,
            here: Arc::new(here),
            events,
            program,
            handlers,
            current_at,
            is_catching_up,
            waiting,
            running,
        }
    }

    pub fn set_program(&mut self, program: Program) {
        self.program = program;
    }

    /// Starts the call as soon as the rows are recent enough.
    pub fn call(&mut self, call: Box<Arrival<ReplyTo>>, now: Now, cluster: &Cluster) {
        match self.program.is_read_only(call.agent.agent_type(), &call.method) {
            Ok(true) => {}
            Ok(false) => {
                let text = "the method is not read-only on this node";
                return call.caller.reply_to.refuse(GridError::new(Reason::NotLeader, text));
            }
            Err(error) => return call.caller.reply_to.refuse(error),
        }
        if self.waiting.len() + self.running.len() >= READS_MAX {
            self.running.retain(RunningRead::is_running);
        }
        if self.waiting.len() + self.running.len() >= READS_MAX {
            let text = format!("{READS_MAX} stale reads of the region wait or run on this node");
            return call.caller.reply_to.refuse(GridError::new(Reason::Overloaded, text).retry_after_ms(50));
        }
        if self.is_recent_enough(&call, now) {
            return self.start(call, now, cluster);
        }
        self.waiting.push(call);
        self.catch_up(now);
    }

    fn is_recent_enough(&self, call: &Arrival<ReplyTo>, now: Now) -> bool {
        let max_staleness = call.max_staleness.unwrap_or_default();
        self.current_at
            .is_some_and(|at| at >= call.arrived || now.elapsed().saturating_sub(at) <= max_staleness)
    }

    fn catch_up(&mut self, now: Now) {
        if std::mem::replace(&mut self.is_catching_up, true) {
            return;
        }
        let (replica, events, asked_at) = (self.replica.clone(), self.events.clone(), now.elapsed());
        tokio::spawn(async move {
            let caught_up = tokio::time::timeout(CATCH_UP_MAX, replica.catch_up()).await;
            let has_succeeded = matches!(caught_up, Ok(Ok(())));
            let _ = events.send(Event::CaughtUp(CaughtUp { asked_at, has_succeeded }));
        });
    }

    /// Starts the calls that have waited for this, or refers them to the leader.
    pub fn caught_up(&mut self, caught_up: CaughtUp, now: Now, cluster: &Cluster, leader: Option<NodeId>) {
        self.is_catching_up = false;
        if caught_up.has_succeeded {
            self.current_at = self.current_at.max(Some(caught_up.asked_at));
        }
        for call in std::mem::take(&mut self.waiting) {
            if self.is_recent_enough(&call, now) {
                self.start(call, now, cluster);
            } else if caught_up.has_succeeded {
                // It has arrived after the request.
                self.waiting.push(call);
            } else {
                let text = "this replica could not make sure that its data is recent enough";
                let error = GridError::new(Reason::NotLeader, text);
                call.caller.reply_to.reply(Err(error.into()), leader);
            }
        }
        if !self.waiting.is_empty() {
            self.catch_up(now);
        }
    }

    /// Fails if the replica's own rows don't serve the slot. The routes may be ahead of them.
    fn tenure_of(&self, slot: Slot) -> Result<Tenure, GridError> {
        let rows = self.replica.rows();
        let tenure = Tenure::begin(rows, self.ownership.clone(), || {
            let stored = ownership::get(rows.as_ref()).map_err(crate::store::unreadable)?;
            stored.map_or_else(|| owned::by_routes(&self.here, self.region), Ok)
        })?;
        let is_routed =
            || self.here.routes.borrow().region_of(slot).is_some_and(|route| route.id == self.region);
        let own = tenure.ownership();
        match own
            .check(self.region, slot)
            .and_then(|()| owned::check_against_routes(&self.here, self.region, own))
        {
            Err(_) if planted(Bug::StaleReadByRoutes) && is_routed() => Ok(tenure),
            // The leader may serve the slot by now.
            Err(error) if !self.replica.current_lead().is_mine => {
                Err(GridError::new(Reason::NotLeader, error.message))
            }
            checked => checked.map(|()| tenure),
        }
    }

    fn start(&mut self, call: Box<Arrival<ReplyTo>>, now: Now, cluster: &Cluster) {
        let tenure = match self.tenure_of(Slot::of(&call.agent)) {
            Ok(tenure) => Arc::new(tenure),
            Err(error) => return call.caller.reply_to.refuse(error),
        };
        let limits = cluster.limits.get(call.agent.agent_type()).copied().unwrap_or_default();
        let rows = AgentRows {
            region: self.region,
            agent: call.agent.clone(),
            rows: Arc::clone(self.replica.rows()),
            cache: Arc::clone(&self.here.storage.cache),
        };
        let start = StartRead {
            number: Default::default(),
            turn: turn_of_read(&call, &self.program, now, self.here.world.entropy.random_seed(), &limits),
            message: call,
            turn_ms_max: limits.get(TypeLimit::TurnMs),
            handlers: self.handlers.clone(),
            overlay: Overlay::default(),
            is_overtaking_trial: false,
        };
        let events = self.events.clone();
        self.running.push(RunningRead::start(
            &self.here,
            (rows, tenure),
            start,
            move |waited, again, error| {
                // The agent changes too often. Only the leader can run the call while nothing else changes the agent.
                if let Some(call) = again {
                    let again = Some(Box::new(Arrival { max_staleness: None, ..*call }));
                    let input = Input::ReadEnded { read: Default::default(), waited, again, error };
                    let _ = events.send(Event::Input { leadership: NO_LEADERSHIP, input });
                }
            },
        ));
    }

    /// Forgets calls that have ended, and gives up those whose handlers have exceeded their time limit.
    pub fn keep_house(&mut self) {
        self.running.retain(|read| read.is_running() && !read.give_up_if_exceeded());
    }
}
