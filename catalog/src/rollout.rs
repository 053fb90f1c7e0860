//! Decides whether a region node may stop, and whether its broken handlers must hold a rollout. See ADR 0069.

use crate::{
    moves::{follows_closely, is_new_leader},
    node_names::label,
    services::problems::trouble,
    soft::{Seen, View},
};
use afdg_catalog_machine::{CatalogState, NodeState};
use afdg_proto::pb::{
    admin::{Trouble, trouble::Kind},
    internal::BrokenHandler,
};
use afdg_types::{NodeId, RegionId};
use std::time::Duration;
use tokio::time::Instant;

/// The inputs of these decisions: the replicated state, the nodes' last heartbeats, and the current time.
#[derive(Clone, Copy)]
pub(crate) struct Known<'a> {
    pub(crate) state: &'a CatalogState,
    pub(crate) view: &'a View,
    pub(crate) now: Instant,
    pub(crate) lease: Duration,
}

impl<'a> Known<'a> {
    /// Returns why a region could lose its majority if `node` stopped now. A region that has lost it already, or that has only
    /// one replica, gains nothing from a wait, and is no obstacle.
    pub(crate) fn obstacle_to_stop(self, node: NodeId) -> Option<String> {
        let mut regions =
            self.state.regions.keys().filter(|id| self.state.has_replica(**id, node)).peekable();
        if regions.peek().is_some() && is_new_leader(self.view, self.now, self.lease) {
            return Some("the catalog's new leader has not heard from all nodes yet".to_owned());
        }
        regions.find_map(|region| self.obstacle_in(*region, node))
    }

    fn obstacle_in(self, region: RegionId, node: NodeId) -> Option<String> {
        let Some((leader, report)) = self.view.recent_leader_of(region, self.now, self.lease) else {
            let replicas = &self.state.regions.get(&region)?.replicas;
            let running = replicas.iter().filter(|id| self.runs(**id, region)).count();
            let may_elect = replicas.len() > 1 && running > replicas.len() / 2;
            return may_elect.then(|| format!("region {region} is electing a leader"));
        };
        if report.voters.is_empty() {
            return Some(format!("region {region} is changing its members"));
        }
        if report.voters.len() == 1 || !report.voters.contains(&node) {
            return None;
        }
        let follows =
            |id: NodeId| report.followers.iter().any(|one| one.node == id.0 && follows_closely(one));
        let counts = |id: &NodeId| self.runs(*id, region) && (*id == leader || follows(*id));
        let (staying, missing): (Vec<NodeId>, Vec<NodeId>) =
            report.voters.iter().copied().filter(|id| *id != node).partition(counts);
        // A node that is down itself takes nothing away.
        if staying.len() > report.voters.len() / 2 || !self.runs(node, region) {
            return None;
        }
        let missing: Vec<_> = missing.into_iter().map(|id| self.describe_missing(id)).collect();
        Some(match missing.is_empty() {
            true => format!("region {region} has only two replicas"),
            false => format!("region {region} would lose its majority, because {}", missing.join(" and ")),
        })
    }

    fn describe_missing(self, node: NodeId) -> String {
        let why = match self.recent(node) {
            None => "is down",
            Some(_) if self.view.stopping.contains(&node) => "is stopping",
            Some(seen) if seen.disk.is_short => "is short of disk space",
            Some(_) => "is catching up",
        };
        format!("{} {why}", label(self.state, node))
    }

    /// Returns `true` if the node has started its replica of the region, and is not about to stop.
    fn runs(self, node: NodeId, region: RegionId) -> bool {
        let replica = self.recent(node).and_then(|seen| seen.replicas.get(&region));
        replica.is_some_and(|replica| replica.log_end.is_some()) && !self.view.stopping.contains(&node)
    }

    fn recent(self, node: NodeId) -> Option<&'a Seen> {
        self.view.nodes.get(&node).filter(|seen| self.now.saturating_duration_since(seen.at) <= self.lease)
    }

    /// Returns `true` if a handler is broken or suspected on `node`, but on no node with another revision. `None` if that is
    /// not known yet.
    pub(crate) fn holds_rollout(self, node: NodeId) -> Option<bool> {
        if is_new_leader(self.view, self.now, self.lease) {
            return None;
        }
        let own = &self.view.nodes.get(&node)?.process;
        // A node that restarts still counts, or its restart would let the rollout continue.
        let is_present =
            |id: &NodeId| self.state.nodes.get(id).is_some_and(|one| one.state != NodeState::Dead);
        let others = self.view.nodes.iter().filter(|(id, _)| is_present(id)).map(|(_, seen)| &seen.process);
        let others: Vec<_> = others.filter(|other| other.revision != own.revision).collect();
        let is_new = |broken: &BrokenHandler| {
            let mut elsewhere = others.iter().flat_map(|other| &other.broken_handlers);
            !elsewhere.any(|other| {
                (&other.agent_type, &other.method) == (&broken.agent_type, &broken.method)
                    && (broken.is_only_suspected || !other.is_only_suspected)
            })
        };
        Some(!own.revision.is_empty() && !others.is_empty() && own.broken_handlers.iter().any(is_new))
    }

    /// Describes the broken handlers and failed releases of all nodes.
    pub(crate) fn handler_problems(self) -> Vec<Trouble> {
        let mut problems = Vec::new();
        for (node, seen) in self.view.nodes.keys().filter_map(|node| Some((*node, self.recent(*node)?))) {
            let holds = !seen.process.broken_handlers.is_empty() && self.holds_rollout(node) == Some(true);
            let effect = if holds { ", which stops the rollout" } else { "" };
            let name = label(self.state, node);
            let shown =
                seen.process.broken_handlers.iter().filter(|broken| holds || !broken.is_only_suspected);
            problems.extend(shown.map(|BrokenHandler { agent_type, method, failures, error, .. }| {
                let times =
                    if *failures == 1 { "once".to_owned() } else { format!("{failures} times in a row") };
                let text = format!(
                    "the handler of {agent_type}/{method} has failed {times} on {name}{effect}: {error}"
                );
                trouble(Kind::BrokenHandler, text)
            }));
            let releases = seen.process.release_problems.iter();
            problems.extend(
                releases.map(|problem| trouble(Kind::Unspecified, format!("{name} can't run {problem}"))),
            );
        }
        problems
    }
}

#[cfg(test)]
mod tests;
