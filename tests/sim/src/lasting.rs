//! Faults that stay. The grid has to make [progress](crate::invariants::progress) in spite of them.

use crate::{
    cluster::{CATALOGS, FIRST_NODES, NODES},
    events::Events,
    host::Host,
    net::Network,
};
use afdg_catalog_machine::CatalogState;
use afdg_replication::DiskSpace;
use afdg_types::{NodeId, RegionId};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

const SECOND: u64 = 1_000_000_000;
/// Time for which a fault waits for the move or shift that it is aimed at.
const AIM_NS: u64 = 12 * SECOND;
/// Time for which a fault waits for a refused shift. It is longer, because most shifts are adopted.
const REFUSAL_AIM_NS: u64 = 60 * SECOND;
/// The mark that a source reaches when it learns of a refusal and has not sealed its slots.
const REFUSED: &str = "shift: is refused before its seal";
/// Longer than a move may make no progress.
const INTERRUPTION_NS: u64 = 8 * SECOND;
/// Time after which the catalog knows that disks have shrunk. Until then, it would plan with their former space.
const REPORT_NS: u64 = 3 * SECOND;
/// Too small for a third of the probes' ballast.
const SMALL_DISK_BYTES: u64 = 300 * 1024;
/// Free space of a nearly full disk beside its reserve. Enough for the log and the probes, but not for a shift.
const SPARE_BYTES: u64 = 300 * 1024;
const FIRST_SPARE: usize = CATALOGS + FIRST_NODES;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Lasting {
    None,
    DeadNode,
    /// Two nodes die, if possible so that one region loses its majority and another one keeps it.
    LostMajority,
    /// The same at the start of a shift, for its target and its source.
    LostTarget,
    /// Like `LostTarget`, just after the target has refused a shift whose slots are not sealed.
    LostRefusal,
    /// One of three nodes loses its disk, and its first copies fail until they are given up.
    InterruptedCopy,
    /// A new node reaches the catalog, but no other node. While a replica moves there, a node dies and a spare one joins.
    DeafReceiver,
    /// The same with a new node whose disk is too small.
    SmallReceiver,
    /// A node joins a cluster whose disks are nearly full.
    FullCluster,
}

impl Lasting {
    pub const FAULTS: [Self; 8] = [
        Self::DeadNode,
        Self::LostMajority,
        Self::LostTarget,
        Self::LostRefusal,
        Self::InterruptedCopy,
        Self::DeafReceiver,
        Self::SmallReceiver,
        Self::FullCluster,
    ];

    /// Returns `true` if the spare nodes join only with the fault.
    pub fn has_late_nodes(self) -> bool {
        self == Self::DeafReceiver || self.has_small_disks()
    }

    pub fn has_small_disks(self) -> bool {
        matches!(self, Self::SmallReceiver | Self::FullCluster)
    }
}

/// A lasting fault, from its first step until it has its final form.
pub struct Onset {
    fault: Lasting,
    random: StdRng,
    began_ns: u64,
    /// When the interruption of a copy ends.
    interrupted_until_ns: Option<u64>,
    /// Number of times that [`REFUSED`] had been reached at the last step.
    refusals: u64,
    /// The hosts that are dead, or cut from their peers.
    pub failed: BTreeSet<usize>,
    /// The hosts that may be unable to take replicas.
    pub full: BTreeSet<usize>,
}

impl Onset {
    pub fn begin(
        fault: Lasting,
        seed: u64,
        now_ns: u64,
        hosts: &mut [Host],
        network: &Network,
        events: &Events,
    ) -> Self {
        events.note("faults", format_args!("{fault:?} begins"));
        events.count("lasting faults");
        let (random, (failed, full)) = (StdRng::seed_from_u64(seed ^ 0x1a57), Default::default());
        let refusals = events.count_of(REFUSED);
        let mut onset =
            Self { fault, random, began_ns: now_ns, interrupted_until_ns: None, refusals, failed, full };
        match fault {
            Lasting::None
            | Lasting::DeadNode
            | Lasting::LostMajority
            | Lasting::LostTarget
            | Lasting::LostRefusal => {}
            Lasting::InterruptedCopy => {
                let victim = onset.random.random_range(CATALOGS..FIRST_SPARE);
                hosts[victim].kill(now_ns, true);
                hosts[victim].disk.lose();
                hosts[victim].store.lose();
                hosts[victim].start_at = Some(now_ns);
                onset.cut(victim, now_ns, network);
            }
            Lasting::DeafReceiver => onset.cut(FIRST_SPARE, now_ns, network),
            Lasting::SmallReceiver => {
                hosts[FIRST_SPARE].disk.set_capacity(SMALL_DISK_BYTES);
                onset.full.insert(FIRST_SPARE);
            }
            Lasting::FullCluster => {
                onset.full.extend(CATALOGS..FIRST_SPARE);
                hosts[CATALOGS..FIRST_SPARE].iter().for_each(shrink_disk);
            }
        }
        if fault.has_late_nodes() {
            let delay_ns = if fault == Lasting::FullCluster { REPORT_NS } else { 0 };
            join(&mut hosts[FIRST_SPARE], now_ns + delay_ns);
        }
        onset
    }

    /// Returns `true` once the fault has its final form.
    pub fn step(
        &mut self,
        now_ns: u64,
        catalog: &CatalogState,
        hosts: &mut [Host],
        network: &Network,
        events: &Events,
    ) -> bool {
        let aim_ns = if self.fault == Lasting::LostRefusal { REFUSAL_AIM_NS } else { AIM_NS };
        let is_late = now_ns >= self.began_ns + aim_ns;
        let refusals_before = std::mem::replace(&mut self.refusals, events.count_of(REFUSED));
        let receiver = |planned_to: NodeId| host_of(catalog, hosts, planned_to);
        let moved_to =
            |host: usize| catalog.moves.iter().find(|(_, planned)| receiver(planned.to) == Some(host));
        let victims = match self.fault {
            Lasting::None | Lasting::FullCluster => Vec::new(),
            Lasting::DeadNode => self.choose(catalog, hosts, None, 1),
            Lasting::LostRefusal if self.refusals == refusals_before && !is_late => return false,
            Lasting::LostMajority | Lasting::LostTarget | Lasting::LostRefusal => {
                match self.aim_at_majority(catalog, hosts) {
                    Some(victims) => victims,
                    None if is_late => self.choose(catalog, hosts, None, 2),
                    None => return false,
                }
            }
            Lasting::InterruptedCopy => {
                if is_late || self.failed.iter().any(|victim| moved_to(*victim).is_some()) {
                    self.interrupted_until_ns.get_or_insert(now_ns + INTERRUPTION_NS);
                }
                if self.interrupted_until_ns.is_none_or(|until_ns| now_ns < until_ns) {
                    return false;
                }
                self.failed.clear();
                network.with_links(now_ns, |links| links.heal_all());
                Vec::new()
            }
            Lasting::DeafReceiver | Lasting::SmallReceiver => {
                let moved = moved_to(FIRST_SPARE).map(|(region, planned)| (*region, planned.from));
                if moved.is_none() && !is_late {
                    return false;
                }
                let victims = self.choose(catalog, hosts, moved, 1);
                join(&mut hosts[FIRST_SPARE + 1], now_ns);
                victims
            }
        };
        for victim in victims {
            hosts[victim].kill(now_ns, self.random.random_ratio(1, 2));
            hosts[victim].start_at = None;
            self.failed.insert(victim);
        }
        true
    }

    /// Restarts the dead nodes.
    pub fn end(self, now_ns: u64, hosts: &mut [Host]) {
        for victim in self.failed {
            hosts[victim].start_at = (!hosts[victim].is_up()).then_some(now_ns);
        }
    }

    /// Returns random hosts with replicas. With a move, they have replicas of its region that stay.
    fn choose(
        &mut self,
        catalog: &CatalogState,
        hosts: &[Host],
        moved: Option<(RegionId, Option<NodeId>)>,
        count: usize,
    ) -> Vec<usize> {
        let regions = catalog.regions.iter().filter(|(id, _)| moved.is_none_or(|(region, _)| region == **id));
        let nodes = regions.flat_map(|(_, region)| &region.replicas);
        let nodes = nodes.filter(|node| moved.is_none_or(|(_, from)| from != Some(**node)));
        let candidates: BTreeSet<usize> = nodes.filter_map(|node| host_of(catalog, hosts, *node)).collect();
        Vec::from_iter(candidates).sample(&mut self.random, count).copied().collect()
    }

    /// Returns all nodes of a region but one, which shares another region that can do without them. If the preferred leader
    /// survives, it keeps an entry that it can't commit.
    fn aim_at_majority(&mut self, catalog: &CatalogState, hosts: &[Host]) -> Option<Vec<usize>> {
        let ids = || catalog.regions.keys().copied();
        let aims_at_shift = self.fault != Lasting::LostMajority;
        let pairs: Vec<(RegionId, RegionId)> = if aims_at_shift {
            catalog.shifts.iter().map(|shift| (shift.to, shift.from)).collect()
        } else {
            ids().flat_map(|lost| ids().map(move |kept| (lost, kept))).collect()
        };
        let victims = pairs.into_iter().filter_map(|(lost, kept)| {
            let (lost, kept) = (&catalog.regions[&lost].replicas, &catalog.regions[&kept].replicas);
            // The source of a shift often lacks the node that was least busy, which leads its target.
            let candidates = if aims_at_shift { lost.len() } else { 1 };
            let survivor = lost.iter().take(candidates).find(|node| kept.contains(node))?;
            let victims = || lost.iter().filter(move |node| *node != survivor);
            let is_kept =
                catalog.moves.is_empty() && victims().filter(|node| kept.contains(node)).count() <= 1;
            is_kept.then(|| victims().filter_map(|node| host_of(catalog, hosts, *node)).collect())
        });
        victims.collect::<Vec<Vec<usize>>>().choose(&mut self.random).cloned()
    }

    fn cut(&mut self, host: usize, now_ns: u64, network: &Network) {
        self.failed.insert(host);
        network.with_links(now_ns, |links| {
            for other in (CATALOGS..CATALOGS + NODES).filter(|other| *other != host) {
                links.cut(host, other);
                links.cut(other, host);
            }
        });
    }
}

/// Returns the host of a node, unless the node has lost its data.
pub fn host_of(catalog: &CatalogState, hosts: &[Host], node: NodeId) -> Option<usize> {
    let node = catalog.nodes.get(&node).filter(|node| node.replaced_by.is_none())?;
    hosts.iter().position(|host| host.name == node.name)
}

fn join(host: &mut Host, at_ns: u64) {
    (host.is_absent, host.start_at) = (false, Some(at_ns));
}

/// Leaves the default reserve and [`SPARE_BYTES`].
fn shrink_disk(host: &Host) {
    let space = host.disk.space();
    let needed = space.total_bytes - space.free_bytes + SPARE_BYTES;
    let capacity =
        (needed..).step_by(1024).find(|bytes| bytes - DiskSpace::default_reserve(*bytes) >= needed);
    host.disk.set_capacity(capacity.expect("the reserve is a part of the disk"));
}
