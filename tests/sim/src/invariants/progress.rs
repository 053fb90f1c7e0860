//! Checks that a grid accepts writes, limits its logs and replaces lost replicas while a [fault lasts](crate::lasting).
//! The idea is from TigerBeetle's liveness mode.

use crate::{
    cluster::{self, CATALOGS, NODES},
    events::Events,
    host::Host,
    lasting::{Onset, host_of},
    plan::Plan,
};
use afdg_catalog_machine::CatalogState;
use afdg_types::{NodeId, RegionId, Slot};
use anyhow::{Result, ensure};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

const SECOND: u64 = 1_000_000_000;
/// Time for which a region with a majority may refuse the writes to a slot.
const REFUSING_NS_MAX: u64 = 15 * SECOND;
/// Multiple of the thresholds of checkpoints at which a node refuses writes.
const BEHIND_FACTOR: u64 = 6;
/// Excess over that. One round of the probes, or one purge of rows, adds up to 256 KiB. A log can hold one and a half of
/// them for a stalled group, and another one that has arrived since the last checkpoints.
const BURST_BYTES: u64 = 640 * 1024;
const REPLICAS: usize = 3;
const SHORT_OF_SPACE: &str = "disk: only the reserve is left";

pub struct Progress {
    began_ns: u64,
    /// The regions that have lacked a majority. Their voters may differ from the catalog's list ever since.
    doomed: BTreeSet<RegionId>,
    /// The moves, by their region and start, and the number of the last shift, when the fault had begun.
    moves: BTreeSet<(RegionId, u64)>,
    last_shift: u64,
    /// Number of times that a node had run short of disk space before the fault.
    shortages: u64,
}

/// The grid at one moment.
pub struct Scene<'a> {
    pub catalog: &'a CatalogState,
    pub hosts: &'a [Host],
    pub onset: &'a Onset,
    pub events: &'a Events,
    pub now_ns: u64,
}

impl Scene<'_> {
    fn is_healthy(&self, node: NodeId) -> bool {
        host_of(self.catalog, self.hosts, node).is_some_and(|host| !self.onset.failed.contains(&host))
    }

    /// Returns `true` if the region has a majority before and after its move.
    fn has_majority(&self, region: RegionId) -> bool {
        let is_enough = |nodes: Vec<NodeId>| {
            2 * nodes.iter().filter(|node| self.is_healthy(**node)).count() > nodes.len()
        };
        let listed = &self.catalog.regions[&region].replicas;
        let wanted = self.catalog.moves.get(&region).map(|planned| {
            listed.iter().copied().filter(|node| Some(*node) != planned.from).chain([planned.to]).collect()
        });
        let is_receiver_deaf = |to| {
            host_of(self.catalog, self.hosts, to).is_some_and(|host| self.hosts[host].is_up())
                && !self.is_healthy(to)
        };
        // A node that reaches no peer has never become a voter.
        let is_learner = self.catalog.moves.get(&region).is_some_and(|planned| is_receiver_deaf(planned.to));
        is_enough(listed.clone()) && (is_learner || wanted.is_none_or(is_enough))
    }
}

impl Progress {
    pub fn new(scene: &Scene<'_>) -> Self {
        let moves =
            scene.catalog.moves.iter().map(|(region, planned)| (*region, planned.started_ms)).collect();
        let last_shift = scene.catalog.reshaping.last_shift;
        let mut progress = Self {
            began_ns: scene.now_ns,
            doomed: BTreeSet::new(),
            moves,
            last_shift,
            shortages: scene.events.count_of(SHORT_OF_SPACE),
        };
        progress.note_doomed(scene);
        progress
    }

    pub fn note_doomed(&mut self, scene: &Scene<'_>) {
        self.doomed.extend(scene.catalog.regions.keys().filter(|region| !scene.has_majority(**region)));
    }

    /// Checks that each region with a majority accepts writes. Slots that shift to a region without one may be sealed.
    pub fn check_writes(&self, scene: &Scene<'_>, last_writes: &BTreeMap<Slot, u64>) -> Result<()> {
        for (slot, written_ns) in last_writes {
            let mut shifts = scene.catalog.shifts.iter().filter(|shift| shift.slots.contains(*slot));
            let Some(region) = scene.catalog.region_of(*slot) else { continue };
            if self.doomed.contains(&region) || shifts.any(|shift| self.doomed.contains(&shift.to)) {
                continue;
            }
            let refusing_ns = scene.now_ns - self.began_ns.max(*written_ns);
            ensure!(
                refusing_ns <= REFUSING_NS_MAX,
                "region {region} has a majority, and has taken no write to slot {slot} for {} s",
                refusing_ns / SECOND
            );
        }
        Ok(())
    }

    /// Checks the logs, the rows in memory, and that no move or shift has made a node refuse writes for lack of space.
    pub fn check_limits(&self, scene: &Scene<'_>, plan: &Plan, dirty_bytes: usize) -> Result<()> {
        ensure!(scene.events.count_of(SHORT_OF_SPACE) == self.shortages, "a node has only its reserve left");
        let dirty_bytes_max = BEHIND_FACTOR * plan.checkpoint_bytes as u64 + BURST_BYTES;
        ensure!(
            dirty_bytes as u64 <= dirty_bytes_max,
            "a replica has {dirty_bytes} bytes of changed rows in memory"
        );
        for host in scene.hosts[CATALOGS..CATALOGS + NODES].iter().filter(|host| host.is_up()) {
            let bytes = host.disk.bytes_in(&Path::new("/").join(&host.name).join("wal"));
            let bytes_max = BEHIND_FACTOR * cluster::log_bytes(plan) + BURST_BYTES;
            ensure!(bytes <= bytes_max, "the log of {} has {bytes} bytes", host.name);
        }
        Ok(())
    }

    /// Fails while a move or shift from the beginning goes on, or a region lacks a replica for which a node has room.
    pub fn check_healed(&self, scene: &Scene<'_>, is_sealed: impl Fn(RegionId) -> bool) -> Result<()> {
        let Scene { catalog, .. } = scene;
        for (region, planned) in &catalog.moves {
            ensure!(
                !self.moves.contains(&(*region, planned.started_ms)),
                "region {region}'s {planned:?} does not end"
            );
        }
        for shift in catalog.shifts.iter().filter(|shift| shift.number <= self.last_shift) {
            let is_undecidable = self.doomed.contains(&shift.to)
                && (is_sealed(shift.from) || self.doomed.contains(&shift.from));
            ensure!(is_undecidable, "{shift:?} does not end");
        }
        let has_room = |id: NodeId| {
            host_of(catalog, scene.hosts, id).is_some_and(|host| !scene.onset.full.contains(&host))
        };
        // A region without slots has nothing to lose.
        let at_risk = catalog.regions.iter().filter(|(_, region)| !region.slots.is_empty());
        for (id, region) in at_risk.filter(|(id, _)| !self.doomed.contains(id)) {
            let healthy = region.replicas.iter().filter(|node| scene.is_healthy(**node)).count();
            let mut spare = catalog
                .nodes
                .keys()
                .filter(|node| !region.replicas.contains(node) && !catalog.drains.contains_key(node));
            if let Some(node) = spare.find(|node| scene.is_healthy(**node) && has_room(**node)) {
                ensure!(
                    healthy >= REPLICAS,
                    "region {id} has {healthy} replicas, although node {node} stands by"
                );
            }
        }
        Ok(())
    }
}
