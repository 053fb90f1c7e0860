//! The loss of more disks than replication allows for, during or after splits and merges.

use crate::{
    cluster::{CATALOGS, EXTENSIONS, FIRST_NODES, NODES},
    disk::DiskCopy,
    events::Events,
    host::Host,
    invariants::slot_owners::ADOPTED,
    net::Network,
    plan::Plan,
    referee::Referee,
    store::StoreCopy,
    survivors::{Counts, Holdings},
};
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

const MS: u64 = 1_000_000;
/// Longest time for which the disaster waits for shifts.
const SHIFTS_MS_MAX: u64 = 15_000;

/// The settings that the operator gives the servers after a disaster. Cheap to clone.
#[derive(Clone, Default)]
pub struct RepairSettings(Arc<Mutex<Settings>>);

#[derive(Default)]
struct Settings {
    accepts_older_data: bool,
    lost_nodes: Option<Vec<String>>,
}

impl RepairSettings {
    pub fn accepts_older_data(&self) -> bool {
        self.0.lock().accepts_older_data
    }

    /// Returns the nodes without which the catalog is rebuilt, or `None` if it has kept its data.
    pub fn lost_nodes(&self) -> Option<Vec<String>> {
        self.0.lock().lost_nodes.clone()
    }
}

/// Which disks of the region nodes survive the disaster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Left {
    All,
    /// Of each node, a copy from its own time.
    OldCopies,
    /// One node, which has been down for some time.
    Survivor,
    /// An old copy of one node.
    CopyOfOne,
}

/// The data that must survive a disaster, and the state of the nodes after it.
#[derive(Clone, Debug)]
pub struct Aftermath {
    /// The highest value of each counter in the newest remaining replicas of all regions.
    pub counts: Counts,
    pub has_lost_majority: bool,
    /// The lost nodes start again with empty disks.
    pub has_all_nodes: bool,
}

struct Remains {
    disk: DiskCopy,
    store: StoreCopy,
    holdings: Holdings,
}

/// The progress of a node's copy. The node is drained for it, so that its disk has all that it has applied.
enum Copying {
    Never,
    At(u64),
    Draining,
    Done(Remains),
}

pub struct Disaster {
    random: StdRng,
    events: Events,
    plan: Arc<Plan>,
    copies: [Copying; FIRST_NODES],
    at_ns: u64,
    /// The node that was copied last, and the number of shifts before that.
    newest: (usize, u64),
    kills: u32,
}

impl Disaster {
    pub fn new(seed: u64, plan: Arc<Plan>, now_ns: u64, events: &Events) -> Self {
        let mut random = StdRng::seed_from_u64(!seed);
        let (span_ms, survivor) = (plan.disaster_ms.draw(&mut random), random.random_range(0..FIRST_NODES));
        let at_ns = now_ns + span_ms * MS;
        let copies = std::array::from_fn(|node| match plan.disaster_leaves {
            Left::All => Copying::At(at_ns),
            Left::Survivor | Left::CopyOfOne if node != survivor => Copying::Never,
            _ => Copying::At(now_ns + random.random_range(0..=span_ms) * MS),
        });
        let kills = random.random_range(0..3);
        Self { random, events: events.clone(), plan, copies, at_ns, newest: (0, 0), kills }
    }

    /// Cuts the link between a node that will be copied and a peer, if the plan says so.
    pub fn let_one_lag(&self, now_ns: u64, network: &Network) {
        let copied = self.copies.iter().position(|copying| matches!(copying, Copying::At(_)));
        let Some(node) = copied.filter(|_| self.plan.has_lagging_copy) else { return };
        let (one, peer) = (CATALOGS + node, CATALOGS + (node + 1) % FIRST_NODES);
        network.with_links(now_ns, |links| {
            links.cut(one, peer);
            links.cut(peer, one);
        });
    }

    /// Drains and copies the nodes whose time has come.
    pub fn take_copies(&mut self, now_ns: u64, hosts: &mut [Host], referee: &Referee) {
        for (node, (copying, host)) in self.copies.iter_mut().zip(&mut hosts[CATALOGS..]).enumerate() {
            match copying {
                Copying::At(at_ns) if *at_ns <= now_ns && host.is_up() => {
                    host.ask_to_stop();
                    *copying = Copying::Draining;
                }
                Copying::Draining if !host.is_up() => {
                    self.newest = (node, self.events.count_of(ADOPTED));
                    let holdings = referee.holdings(&host.name);
                    self.events.note(&host.name, format_args!("is copied with {holdings:?}"));
                    *copying =
                        Copying::Done(Remains { disk: host.disk.copy(), store: host.store.copy(), holdings });
                    host.start_at = matches!(self.plan.disaster_leaves, Left::OldCopies | Left::CopyOfOne)
                        .then_some(now_ns);
                }
                _ => {}
            }
        }
    }

    /// Returns `true` if the disaster's time has come, and all copies are taken.
    pub fn is_due(&self, now_ns: u64) -> bool {
        let has_shifted = || {
            let goes_on = matches!(self.plan.disaster_leaves, Left::OldCopies | Left::CopyOfOne);
            !goes_on || self.events.count_of(ADOPTED) >= self.newest.1 + self.plan.shifts_after_copies
        };
        now_ns >= self.at_ns
            && (has_shifted() || now_ns >= self.at_ns + SHIFTS_MS_MAX * MS)
            && self.copies.iter().all(|copying| matches!(copying, Copying::Never | Copying::Done(_)))
    }

    /// Kills all servers, and restarts them with what is left.
    pub fn strike(
        &mut self,
        now_ns: u64,
        hosts: &mut [Host],
        referee: &Referee,
        settings: &RepairSettings,
    ) -> Aftermath {
        referee.retire();
        for (number, host) in hosts.iter_mut().enumerate().take(CATALOGS + NODES + EXTENSIONS) {
            host.kill(now_ns, true);
            let late_ms = if number == CATALOGS + self.newest.0 { self.plan.newest_down_ms } else { 0 };
            host.start_at = Some(now_ns + (self.random.random_range(20..2_000) + late_ms) * MS);
            if number < CATALOGS && self.plan.loses_catalog {
                host.disk.lose();
                host.store.lose();
            }
        }
        let (replaces_lost, mut lost_nodes, mut newest) = (self.random.random(), Vec::new(), Holdings::new());
        for (copying, host) in self.copies.iter_mut().zip(&mut hosts[CATALOGS..]) {
            let Copying::Done(Remains { disk, store, holdings }) = std::mem::replace(copying, Copying::Never)
            else {
                host.disk.lose();
                host.store.lose();
                host.start_at = host.start_at.filter(|_| replaces_lost);
                lost_nodes.push(host.name.clone());
                continue;
            };
            host.disk.restore(disk);
            host.store.restore(store);
            for (group, holding) in holdings {
                let known = newest.entry(group).or_default();
                *known = holding.max(std::mem::take(known));
            }
        }
        let mut counts = Counts::new();
        for (number, value) in newest.into_values().flat_map(|(_, counts)| counts) {
            counts.insert(number, value.max(counts.get(&number).copied().unwrap_or(0)));
        }
        let has_lost_majority = !lost_nodes.is_empty();
        let aftermath =
            Aftermath { counts, has_lost_majority, has_all_nodes: replaces_lost || !has_lost_majority };
        self.events.note("disaster", format_args!("strikes: {aftermath:?}"));
        *settings.0.lock() = Settings {
            accepts_older_data: matches!(self.plan.disaster_leaves, Left::OldCopies | Left::CopyOfOne),
            lost_nodes: self.plan.loses_catalog.then_some(lost_nodes),
        };
        aftermath
    }

    /// Returns the time until the next kill during the repair, and its victim.
    pub fn next_kill(&mut self) -> Option<(u64, usize)> {
        self.kills = self.kills.checked_sub(1)?;
        Some((self.random.random_range(500..5_000) * MS, self.random.random_range(0..CATALOGS + FIRST_NODES)))
    }
}
