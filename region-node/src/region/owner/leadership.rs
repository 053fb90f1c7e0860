//! Begins and ends the leaderships of a region's owner.

use super::{Leading, Owner, Role};
use crate::region::{
    ReplyTo,
    begin::{BeginError, Begun, FirstOp, begin},
    effects::EffectRunner,
    event::Event,
    starting::{Starting, refuse},
};
use afdg_region_leader::{Effect, Input, Leadership, Start};
use afdg_region_machine::Op;
use afdg_replication::{Lead, WriteError};
use afdg_runtime::OnEnd;
use afdg_types::{GridError, Reason, SlotSet};
use std::{sync::Arc, time::Duration};

/// Pause before a leadership begins again that could not begin.
const BEGIN_AGAIN: Duration = Duration::from_millis(20);
/// Pause before a region whose slots contradict the routes compares them again.
const COMPARE_AGAIN: Duration = Duration::from_millis(200);

impl Owner {
    /// Returns the term in which this replica leads.
    pub(super) fn term_led(&self) -> Option<u64> {
        match &self.role {
            Role::Following => None,
            Role::Starting(starting) => Some(starting.term),
            Role::Leading(leading) => Some(leading.term),
            Role::Restoring { term } => Some(*term),
        }
    }

    pub(super) fn follow_lead(&mut self, lead: Lead) {
        if lead.is_mine && self.term_led() == Some(lead.term) {
            return;
        }
        self.here.actions.outputs.keep_only(self.region, &SlotSet::default());
        self.stop_leading("another node now leads the region");
        if lead.is_mine {
            self.begin(lead.term, Vec::new(), None);
        }
    }

    /// Begins a leadership in `term`. `early` are messages that wait for it.
    pub(super) fn begin(&mut self, term: u64, early: Vec<Input<ReplyTo>>, first: Option<FirstOp>) {
        self.last_leadership += 1;
        self.here.actions.running.reopen(self.region);
        let leadership = self.last_leadership;
        tracing::debug!(region = %self.region, term, leadership, "this node begins to lead");
        self.role = Role::Starting(Starting::new(term, leadership, early));
        let (here, replica, events) = (self.here.clone(), self.replica.clone(), self.events.clone());
        let ownership = self.ownership.clone();
        self.here.tasks.spawn("begin-lead", OnEnd::PanicStopsServer, async move {
            let result = tokio::select! {
                biased;
                result = begin(&here, (&replica, ownership), (term, leadership), first) => result,
                // The replica was deleted while it waited for its routes.
                () = events.closed() => return,
            };
            match result {
                Err(_) => tokio::time::sleep(BEGIN_AGAIN).await,
                Ok(Begun::Waiting(_)) => tokio::time::sleep(COMPARE_AGAIN).await,
                Ok(Begun::Ready(..) | Begun::Restoring) => {}
            }
            let _ = events.send(Event::Begun { leadership, result });
        });
    }

    pub(super) fn begun(&mut self, leadership: u64, result: Result<Begun, BeginError>) {
        let Role::Starting(starting) = &mut self.role else { return };
        if starting.leadership != leadership {
            return;
        }
        let (term, early) = (starting.term, std::mem::take(&mut starting.early));
        let was_waiting = self.waiting_epoch.take().is_some();
        let (backlog, tenure) = match result {
            Ok(Begun::Waiting(epoch)) => {
                let region = self.region;
                let text = format!(
                    "region {region} serves nothing, because its data lacks a split or merge; see 'afdg status'"
                );
                if !was_waiting {
                    tracing::warn!("{text}");
                }
                early
                    .into_iter()
                    .for_each(|input| refuse(input, GridError::new(Reason::NotReady, &text), None));
                self.waiting_epoch = Some(epoch);
                return self.begin(term, Vec::new(), None);
            }
            Ok(Begun::Ready(backlog, tenure)) => (*backlog, tenure),
            Ok(Begun::Restoring) => {
                self.role = Role::Restoring { term };
                return early.into_iter().for_each(|input| self.handle(input));
            }
            Err(BeginError::Rows(error)) => {
                starting.early = early;
                return self.storage_failed(&error.to_string());
            }
            Err(BeginError::Write(error)) => {
                // A quorum did not respond in time. Ask again while this replica is considered the leader.
                let lead = self.replica.current_lead();
                if !matches!(error, WriteError::Stopped(_)) && lead.is_mine && lead.term == term {
                    return self.begin(term, early, None);
                }
                starting.early = early;
                return self.stop_leading("another node now leads the region");
            }
        };
        self.cluster.ownership = Arc::clone(tenure.ownership());
        self.here.actions.outputs.keep_only(self.region, &self.cluster.ownership.slots());
        // It may have changed since it was read.
        self.ownership.mark_changed();
        let start = Start {
            region: self.region,
            node: self.here.node,
            term,
            leadership,
            seed: self.here.world.entropy.random_seed(),
            program: Arc::clone(&self.here.hosted.program),
            node_load: self.here.load.clone(),
            cluster: self.cluster.clone(),
            condition: self.condition.clone(),
            backlog,
        };
        let mut effects = Vec::new();
        let leader = Leadership::start(start, self.now, &mut effects);
        let runner = EffectRunner::new(
            self.region,
            (term, leadership),
            (self.replica.clone(), tenure),
            self.here.clone(),
            self.events.clone(),
            self.turn_events.clone(),
            self.cluster.limit_scale(),
        );
        self.role = Role::Leading(Box::new(Leading { term, leadership, leader, runner }));
        self.carry_out(effects);
        early.into_iter().for_each(|input| self.handle(input));
    }

    /// Begins a new leadership with a step of a restore or of a shift, if this replica leads.
    pub(super) fn begin_with(&mut self, first: FirstOp) {
        let Some(term) = self.term_led() else { return };
        let early = match &mut self.role {
            Role::Starting(starting) => std::mem::take(&mut starting.early),
            Role::Following | Role::Leading(_) | Role::Restoring { .. } => Vec::new(),
        };
        self.stop_leading(match first.op {
            Op::Shift(_) => "the region's slots are changing",
            _ => "a backup is being restored",
        });
        self.begin(term, early, Some(first));
    }

    /// Tells the leader about the progress of a shift, from which it derives its refusals.
    pub(super) fn follow_changed_ownership(&mut self) {
        if !self.ownership.has_changed().unwrap_or(false) {
            return;
        }
        let now = self.ownership.borrow_and_update().clone();
        let (Some(now), Role::Leading(_)) = (now, &self.role) else { return };
        if now.slots() != self.cluster.ownership.slots() {
            return self.start_over("the region's slots have changed");
        }
        self.cluster.ownership = now;
        self.handle(Input::ClusterChanged(self.cluster.clone()));
    }

    /// Ends the leadership. Its uncommitted state is lost.
    pub(super) fn stop_leading(&mut self, why: &str) {
        let leader = self.leader_elsewhere();
        self.waiting_epoch = None;
        match std::mem::replace(&mut self.role, Role::Following) {
            Role::Following | Role::Restoring { .. } => {}
            Role::Starting(starting) => {
                for input in starting.early {
                    refuse(input, GridError::new(Reason::NotLeader, why), leader);
                }
            }
            Role::Leading(leading) => {
                tracing::debug!(region = %self.region, term = leading.term, why, "this node stops leading");
                let mut effects = Vec::new();
                leading.leader.end(why, &mut effects);
                for effect in effects {
                    if let Effect::Reply { to, result } = effect {
                        to.reply(result, leader);
                    }
                }
            }
        }
    }

    /// Begins a new leadership in the same term, because the state of this one can't be relied on.
    pub(super) fn start_over(&mut self, why: &str) {
        let Role::Leading(leading) = &self.role else { return };
        let term = leading.term;
        self.stop_leading(why);
        let lead = self.replica.current_lead();
        if lead.is_mine && lead.term == term {
            self.begin(term, Vec::new(), None);
        }
    }

    /// The replica's rows can't be read, so this node must stop.
    pub(super) fn storage_failed(&mut self, why: &str) {
        tracing::error!(region = %self.region, why, "stored rows can't be read");
        self.here.tasks.fail(format!("region {}: {why}", self.region));
        self.stop_leading("this node's storage failed");
    }
}
