//! Random faults, drawn from the seed.

use crate::{
    cluster::{CATALOGS, EXTENSIONS, NODES},
    events::Events,
    host::{Ended, Host, Phase},
    invariants::slot_owners::Step,
    net::{Network, Weather},
    plan::{Aim, Plan, Span},
    referee::Referee,
};
use afdg_types::limits::FORMAT_VERSION;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde::{Deserialize, Serialize};
use std::{io, ops::Range, sync::Arc, time::Duration};

/// Name in the statistics.
pub const CLOCK_JUMPS: &str = "clock jumps";

const MS: u64 = 1_000_000;
/// An aim rests this long after each fault, so that the server gets beyond its event.
const AIM_REST_NS: u64 = 1_500 * MS;
const SERVERS: usize = CATALOGS + NODES + EXTENSIONS;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    KillOne,
    Drain,
    KillInWrite,
    KillAtNewSegment,
    KillSome,
    KillAll,
    PowerFailure,
    Freeze,
    FreezeCatalog,
    Isolate,
    CutFromPeers,
    CutFromCatalog,
    CutOneWay,
    CutBridge,
    Weather,
    Reset,
    DiskErrors,
    SlowDisk,
    FillDisk,
    LoseRows,
    LoseRowsWhilePeerLags,
    LoseDisk,
    ClockJump,
    CatalogClocksAhead,
    MoveCatalog,
    MoveNodes,
    RollBack,
}

/// All faults, each with its weight in the random choice and its name in the statistics.
const FAULTS: [(Fault, u32, &str); 27] = [
    (Fault::KillOne, 6, "kills of one"),
    (Fault::Drain, 3, "drains"),
    (Fault::KillInWrite, 5, "kills in the middle of a write"),
    (Fault::KillAtNewSegment, 4, "kills aimed at a new segment"),
    (Fault::KillSome, 2, "kills of several"),
    (Fault::KillAll, 1, "kills of all"),
    (Fault::PowerFailure, 3, "power failures with slow disks"),
    (Fault::Freeze, 4, "frozen processes"),
    (Fault::FreezeCatalog, 1, "frozen catalogs"),
    (Fault::Isolate, 4, "isolations"),
    (Fault::CutFromPeers, 4, "nodes cut from their peers only"),
    (Fault::CutFromCatalog, 2, "nodes cut from the catalog only"),
    (Fault::CutOneWay, 3, "one-way cuts"),
    (Fault::CutBridge, 2, "bridges"),
    (Fault::Weather, 3, "delay and loss"),
    (Fault::Reset, 2, "resets"),
    (Fault::DiskErrors, 2, "disks that fail"),
    (Fault::SlowDisk, 2, "slow disks"),
    (Fault::FillDisk, 1, "full disks"),
    (Fault::LoseRows, 2, "rows lost"),
    // Comes as soon as a peer lags, and never at random.
    (Fault::LoseRowsWhilePeerLags, 0, "rows lost while a peer lags"),
    (Fault::LoseDisk, 2, "disks lost"),
    (Fault::ClockJump, 3, CLOCK_JUMPS),
    (Fault::CatalogClocksAhead, 1, CLOCK_JUMPS),
    (Fault::MoveCatalog, 1, "catalog servers that listen elsewhere"),
    (Fault::MoveNodes, 2, "region nodes that listen elsewhere"),
    (Fault::RollBack, 2, "rollbacks that the catalog does not see"),
];

impl Fault {
    /// The faults that can come right after a step of a shift. Most hit the leader of one of its regions.
    pub const AT_SHIFTS: [Self; 6] =
        [Self::Freeze, Self::FreezeCatalog, Self::KillOne, Self::Drain, Self::CutFromPeers, Self::CutOneWay];

    pub fn all() -> [Self; FAULTS.len()] {
        FAULTS.map(|(fault, ..)| fault)
    }

    pub fn loses_data(self) -> bool {
        matches!(self, Self::LoseRows | Self::LoseRowsWhilePeerLags | Self::LoseDisk)
    }

    fn weight_and_name(self) -> (u32, &'static str) {
        let (_, weight, name) = FAULTS.into_iter().find(|(fault, ..)| *fault == self).expect("it is listed");
        (weight, name)
    }
}

pub struct Faults {
    plan: Arc<Plan>,
    random: StdRng,
    /// For the faults of shifts, so that they don't change which other faults a seed has.
    shift_random: StdRng,
    referee: Referee,
    /// Time of the next fault. All times are simulated, in nanoseconds.
    next_at: u64,
    /// For each aim of the plan: the time of its next or last fault, and the victim of the next one.
    aimed: Vec<(u64, Option<usize>)>,
    /// Time at which all links are healed.
    heal_at: Option<u64>,
    /// Time at which all region nodes lose power.
    power_fails_at: Option<u64>,
    /// Only one host may lose its rows or its disk. Its peers must have kept theirs.
    has_lost_data: bool,
    /// A host that dies again soon after its restart, and whether it has died yet. The second start reads what the first
    /// one has left.
    dies_twice: Option<(usize, bool)>,
}

/// The hosts that a fault may hit.
struct Victims {
    one: usize,
    /// The leader of some region.
    leader: usize,
    /// For a fault between two hosts. `None`: any.
    other: Option<usize>,
}

impl Faults {
    pub fn new(seed: u64, plan: Arc<Plan>, referee: Referee) -> Self {
        let (random, shift_random) = (StdRng::seed_from_u64(seed), StdRng::seed_from_u64(!seed));
        Self {
            aimed: vec![(0, None); plan.aims.len()],
            plan,
            random,
            shift_random,
            referee,
            next_at: 0,
            heal_at: None,
            power_fails_at: None,
            has_lost_data: false,
            dies_twice: None,
        }
    }

    /// Returns a random duration from a range in milliseconds.
    fn ms(&mut self, range: Range<u64>) -> u64 {
        self.random.random_range(range) * MS
    }

    fn within(&mut self, span_ms: Span) -> u64 {
        span_ms.draw(&mut self.random) * MS
    }

    /// Injects the faults that are due, and heals the links when it is time.
    pub fn step(&mut self, now_ns: u64, hosts: &mut [Host], network: &Network, events: &Events) {
        if self.heal_at.is_some_and(|at| at <= now_ns) {
            self.heal_at = None;
            events.note("network", format_args!("heals"));
            network.with_links(now_ns, |links| {
                links.heal_all();
                links.set_weather(Weather::FAIR);
            });
        }
        self.lose_rows_if_peer_lags(now_ns, hosts, network, events);
        self.prepare_second_death(now_ns, hosts);
        for number in 0..self.aimed.len() {
            let (at_ns, victim) = &mut self.aimed[number];
            if let Some(one) = victim.take_if(|_| *at_ns <= now_ns) {
                events.count("faults aimed at an event");
                let leader =
                    if (CATALOGS..CATALOGS + NODES).contains(&one) { one } else { self.a_leader(hosts) };
                self.inject(
                    self.plan.aims[number].1,
                    Victims { one, leader, other: None },
                    now_ns,
                    hosts,
                    network,
                    events,
                );
            }
        }
        if self.power_fails_at.take_if(|at| *at <= now_ns).is_some() {
            for host in hosts[CATALOGS..CATALOGS + NODES].iter_mut().filter(|host| host.is_up()) {
                host.kill(now_ns, true);
                host.disk.heal();
                host.start_at = Some(now_ns + self.ms(20..300));
            }
        }
        if let Some((step, leaders)) = self.referee.take_shift_step() {
            std::mem::swap(&mut self.random, &mut self.shift_random);
            self.disturb_shift(step, leaders, now_ns, hosts, network, events);
            std::mem::swap(&mut self.random, &mut self.shift_random);
        }
        if now_ns < self.next_at {
            return;
        }
        let first = self.next_at == 0;
        self.next_at = now_ns + self.within(self.plan.between_faults_ms);
        if first {
            return;
        }
        let chosen = self.plan.faults.choose_weighted(&mut self.random, |fault| fault.weight_and_name().0);
        let Ok(fault) = chosen.copied() else { return };
        events.count(fault.weight_and_name().1);
        let victims = self.choose_victims(hosts);
        self.inject(fault, victims, now_ns, hosts, network, events);
    }

    /// Prepares the faults that are aimed at an event, which has just occurred on a host.
    pub fn notice(&mut self, event: &str, host: usize, now_ns: u64) {
        let has_begun = self.next_at > 0;
        for number in (0..self.aimed.len()).filter(|_| has_begun && host < SERVERS) {
            let Aim(aimed_at, _, after_ms) = &self.plan.aims[number];
            let (last_ns, victim) = self.aimed[number];
            if aimed_at == event && victim.is_none() && now_ns >= last_ns + AIM_REST_NS {
                self.aimed[number] = (now_ns + self.within(*after_ms), Some(host));
            }
        }
    }

    fn prepare_second_death(&mut self, now_ns: u64, hosts: &mut [Host]) {
        let Some((one, has_died)) = &mut self.dies_twice else { return };
        let host = &mut hosts[*one];
        if !host.is_up() && !std::mem::replace(has_died, true) {
            host.start_at = Some(now_ns + 20 * MS);
        } else if *has_died && host.phase() == Some(Phase::Running) {
            host.disk.set_fuse(self.random.random_range(2..30));
            self.dies_twice = None;
        }
    }

    /// Sometimes injects a fault into a shift that has just made a step. Random faults rarely hit these few milliseconds.
    fn disturb_shift(
        &mut self,
        step: Step,
        leaders: [String; 2],
        now_ns: u64,
        hosts: &mut [Host],
        network: &Network,
        events: &Events,
    ) {
        let percent = match step {
            Step::Expected | Step::Adopted => self.plan.shift_fault_percent * 2 / 5,
            Step::Sealed => self.plan.shift_fault_percent,
        };
        if self.random.random_range(0..100) < percent
            && let [Some(source), Some(target)] =
                leaders.map(|name| hosts.iter().position(|host| host.name == name))
            && let Some(&fault) = self.plan.shift_faults.choose(&mut self.random)
        {
            events.count("faults at a step of a shift");
            let hits_source = self.random.random_ratio(5, 8);
            let (one, other) = if hits_source { (source, target) } else { (target, source) };
            let victims = Victims { one, leader: one, other: (other != one).then_some(other) };
            self.inject(fault, victims, now_ns, hosts, network, events);
        }
    }

    fn choose_victims(&mut self, hosts: &[Host]) -> Victims {
        // Prefer leaders, because most operations in progress depend on them.
        let leader = self.a_leader(hosts);
        let one = match self.random.random_range(0..10) {
            0..=4 => leader,
            5..=7 => self.any_of(CATALOGS..CATALOGS + NODES, hosts),
            _ => self.any_of(0..SERVERS, hosts),
        };
        Victims { one, leader, other: None }
    }

    fn any_of(&mut self, numbers: impl Iterator<Item = usize>, hosts: &[Host]) -> usize {
        let present: Vec<_> = numbers.filter(|number| !hosts[*number].is_absent).collect();
        *present.choose(&mut self.random).expect("each role has a host")
    }

    fn inject(
        &mut self,
        fault: Fault,
        Victims { one, leader, other }: Victims,
        now_ns: u64,
        hosts: &mut [Host],
        network: &Network,
        events: &Events,
    ) {
        match fault {
            Fault::KillOne => self.kill(&mut hosts[one], now_ns),
            Fault::Drain => {
                events.note(&hosts[one].name, format_args!("is asked to stop"));
                hosts[one].ask_to_stop();
            }
            Fault::KillInWrite => {
                let calls = self.random.random_range(1..12);
                events.note(&hosts[one].name, format_args!("will die in write {calls} from now"));
                hosts[one].disk.set_fuse(calls);
            }
            Fault::KillAtNewSegment => {
                events.note(&hosts[leader].name, format_args!("will die at its next segment, and once more"));
                hosts[leader].disk.set_fuse_in_new_file();
                self.dies_twice = Some((leader, false));
            }
            Fault::KillSome => {
                for host in hosts.iter_mut().take(SERVERS) {
                    if self.random.random_ratio(2, 5) {
                        self.kill(host, now_ns);
                    }
                }
            }
            Fault::KillAll => {
                for host in hosts.iter_mut().take(SERVERS) {
                    self.kill(host, now_ns);
                }
            }
            Fault::PowerFailure => {
                // On slow disks, many writes are under way at any moment.
                events.note("nodes", format_args!("get slow disks, and will lose power"));
                for host in &hosts[CATALOGS..CATALOGS + NODES] {
                    host.disk.set_latency(Duration::from_nanos(self.ms(20..100)));
                }
                self.power_fails_at = Some(now_ns + self.ms(50..300));
            }
            Fault::Freeze | Fault::FreezeCatalog => {
                let until = now_ns + self.within(self.plan.down_ms);
                let frozen = if fault == Fault::Freeze { one..one + 1 } else { 0..CATALOGS };
                for host in hosts[frozen].iter_mut().filter(|host| host.is_up()) {
                    events.note(&host.name, format_args!("is frozen until {:.3}", until as f64 / 1e6));
                    host.frozen_until = Some(until);
                }
            }
            Fault::Isolate => {
                events.note(&hosts[one].name, format_args!("is isolated"));
                let others: Vec<_> = (0..hosts.len()).filter(|other| *other != one).collect();
                network.with_links(now_ns, |links| {
                    for other in others {
                        links.cut(one, other);
                        links.cut(other, one);
                    }
                });
                self.heal_later(now_ns);
            }
            Fault::CutFromPeers => {
                // Clients still reach the node, so it continues as if it were the leader.
                let node = leader;
                events.note(&hosts[node].name, format_args!("is cut from its peers"));
                network.with_links(now_ns, |links| {
                    for other in (CATALOGS..CATALOGS + NODES).filter(|other| *other != node) {
                        links.cut(node, other);
                        links.cut(other, node);
                    }
                });
                self.heal_later(now_ns);
            }
            Fault::CutFromCatalog => {
                // The node can still be elected, and then leads with old routes.
                let node = CATALOGS + self.random.random_range(0..self.plan.nodes);
                events.note(&hosts[node].name, format_args!("is cut from the catalog"));
                let pairs = (0..CATALOGS).flat_map(|catalog| [(node, catalog), (catalog, node)]);
                network.with_links(now_ns, |links| pairs.for_each(|(from, to)| links.cut(from, to)));
                self.heal_later(now_ns);
            }
            Fault::CutOneWay => {
                let others = (0..SERVERS).filter(|other| *other != one);
                let other = other.unwrap_or_else(|| self.any_of(others, hosts));
                events.note(&hosts[one].name, format_args!("is not heard by {}", hosts[other].name));
                network.with_links(now_ns, |links| links.cut(one, other));
                self.heal_later(now_ns);
            }
            Fault::CutBridge => {
                // The other nodes can't reach each other, but all reach this one.
                let bridge = self.random.random_range(0..self.plan.nodes);
                let ends: Vec<_> =
                    (0..NODES).filter(|node| *node != bridge).map(|node| CATALOGS + node).collect();
                events.note(&hosts[CATALOGS + bridge].name, format_args!("is a bridge"));
                network.with_links(now_ns, |links| {
                    for from in &ends {
                        ends.iter().filter(|to| *to != from).for_each(|to| links.cut(*from, *to));
                    }
                });
                self.heal_later(now_ns);
            }
            Fault::Weather => {
                let weather =
                    Weather { jitter_ns: self.ms(1..120), loss_per_mille: self.random.random_range(0..150) };
                events.note("network", format_args!("{weather:?}"));
                network.with_links(now_ns, |links| links.set_weather(weather));
                self.heal_later(now_ns);
            }
            Fault::Reset => network.reset_one(now_ns),
            Fault::DiskErrors => {
                let kind = if self.random.random_ratio(1, 2) {
                    io::ErrorKind::StorageFull
                } else {
                    io::ErrorKind::Other
                };
                let calls = self.random.random_range(1..6);
                events.note(&hosts[one].name, format_args!("the disk fails {calls} times with {kind:?}"));
                hosts[one].disk.fail(calls, kind);
            }
            Fault::SlowDisk => {
                let latency = Duration::from_nanos(self.ms(5..150));
                events.note(&hosts[one].name, format_args!("the disk takes {latency:?}"));
                hosts[one].disk.set_latency(latency);
            }
            Fault::FillDisk => {
                let free_bytes = 1 << self.random.random_range(12..30);
                events.note(&hosts[one].name, format_args!("the disk has {free_bytes} free bytes"));
                hosts[one].disk.fill(free_bytes);
                self.referee.disk_filled(&hosts[one].name);
            }
            Fault::LoseRows | Fault::LoseRowsWhilePeerLags => {
                let has_peers = one >= CATALOGS || self.plan.catalogs > 1;
                if one < CATALOGS + NODES && has_peers && !self.has_lost_data {
                    self.lose_rows(&mut hosts[one], now_ns, events);
                }
            }
            Fault::LoseDisk => {
                if (CATALOGS..CATALOGS + NODES).contains(&one)
                    && !std::mem::replace(&mut self.has_lost_data, true)
                {
                    self.kill(&mut hosts[one], now_ns);
                    events.note(&hosts[one].name, format_args!("loses its disk"));
                    hosts[one].disk.lose();
                    hosts[one].store.lose();
                }
            }
            Fault::ClockJump => {
                // A majority of the catalog's clocks may be wrong at the same time and then determine cluster
                // time. Their errors are therefore small.
                let most = if one < CATALOGS { 20_000 } else { 3_600_000 };
                let offset = self.random.random_range(-most..most);
                events.note(&hosts[one].name, format_args!("the wall clock is {offset} ms off"));
                hosts[one].clock.set_wall_offset_ms(offset);
            }
            Fault::CatalogClocksAhead => {
                let offset = self.random.random_range(2_000..20_000);
                events.note("catalog", format_args!("all wall clocks are {offset} ms ahead"));
                hosts[..CATALOGS].iter().for_each(|host| host.clock.set_wall_offset_ms(offset));
            }
            Fault::MoveCatalog => {
                // One catalog server keeps its address. A server that was isolated during the moves can still
                // find the catalog through it.
                if self.plan.catalogs > 1 {
                    let moved = self.random.random_range(0..self.plan.catalogs - 1);
                    self.move_one(&mut hosts[moved], now_ns, events);
                }
            }
            Fault::RollBack => {
                // The catalog would refuse the node if the cluster is upgraded. So the node itself has to stop at an entry that
                // it can't read.
                events.note(&hosts[leader].name, format_args!("is rolled back and cut from the catalog"));
                hosts[leader].kill(now_ns, false);
                (hosts[leader].is_rolled_back, hosts[leader].start_at) = (true, Some(now_ns));
                network
                    .with_links(now_ns, |links| (0..CATALOGS).for_each(|catalog| links.cut(leader, catalog)));
                self.heal_at = self.heal_at.max(Some(now_ns + 7_000 * MS));
            }
            Fault::MoveNodes => {
                for host in &mut hosts[CATALOGS..CATALOGS + NODES] {
                    if self.random.random_ratio(2, 3) {
                        self.move_one(host, now_ns, events);
                    }
                }
            }
        }
    }

    /// Returns a host that was the last known leader of some region.
    fn a_leader(&mut self, hosts: &[Host]) -> usize {
        let leaders = self.referee.leaders();
        let leader = leaders.choose(&mut self.random);
        let host = leader.and_then(|name| hosts.iter().position(|host| host.name == *name));
        host.unwrap_or(CATALOGS)
    }

    fn heal_later(&mut self, now_ns: u64) {
        let at = now_ns + self.within(self.plan.cut_ms);
        self.heal_at = Some(self.heal_at.map_or(at, |before| before.max(at)));
    }

    /// Kills a server and makes it listen on another port after its restart.
    fn move_one(&mut self, host: &mut Host, now_ns: u64, events: &Events) {
        events.note(&host.name, format_args!("will listen elsewhere"));
        host.port.change();
        self.kill(host, now_ns);
    }

    /// Deletes a node's rows while those of a reachable peer are too old to replace them. Random faults rarely lead to this.
    fn lose_rows_if_peer_lags(
        &mut self,
        now_ns: u64,
        hosts: &mut [Host],
        network: &Network,
        events: &Events,
    ) {
        if !self.has_lost_data
            && self.plan.faults.contains(&Fault::LoseRowsWhilePeerLags)
            && let Some(names) = self.referee.ahead_and_behind()
            && let [Some(ahead), Some(behind)] =
                names.map(|name| hosts.iter().position(|host| host.name == name))
        {
            events.count(Fault::LoseRowsWhilePeerLags.weight_and_name().1);
            self.lose_rows(&mut hosts[ahead], now_ns, events);
            hosts[ahead].start_at = Some(now_ns + 20 * MS);
            network.with_links(now_ns, |links| {
                links.heal_all();
                for other in (CATALOGS..CATALOGS + NODES).filter(|other| ![ahead, behind].contains(other)) {
                    links.cut(other, behind);
                    links.cut(other, ahead);
                }
            });
            self.heal_later(now_ns);
        }
    }

    fn lose_rows(&mut self, host: &mut Host, now_ns: u64, events: &Events) {
        self.has_lost_data = true;
        self.kill(host, now_ns);
        events.note(&host.name, format_args!("loses its rows"));
        self.referee.rows_lost(&host.name);
        host.store.lose();
    }

    fn kill(&mut self, host: &mut Host, now_ns: u64) {
        if host.is_up() {
            host.kill(now_ns, self.random.random_ratio(1, 2));
            host.start_at = Some(now_ns + self.within(self.plan.down_ms));
        }
    }

    /// Restarts processes that ended by themselves or died during a write, as a process supervisor would.
    pub fn supervise(&mut self, now_ns: u64, hosts: &mut [Host], events: &Events) {
        for host in hosts {
            if host.disk.is_blown() {
                self.kill(host, now_ns);
            }
            if let Some(Phase::Ended(ended)) = host.phase() {
                events.note(&host.name, format_args!("ended: {ended:?}"));
                if let Some(why) = unexpected(&ended, self.referee.format_version() == FORMAT_VERSION) {
                    events.violation("servers start and go on", format_args!("{}: {why}", host.name));
                }
                if ended != Ended::Drained {
                    events.count("processes that ended by themselves");
                }
                self.kill(host, now_ns);
            }
        }
    }

    /// Ends the faults: heals links, disks and clocks, and restarts dead processes within 100 ms. Frozen
    /// processes continue later. A host that [`Fault::KillInWrite`] has selected still dies when it reaches
    /// that write.
    pub fn end(&mut self, now_ns: u64, hosts: &mut [Host], network: &Network, events: &Events) {
        events.note("faults", format_args!("end"));
        network.with_links(now_ns, |links| {
            links.heal_all();
            links.set_weather(Weather::FAIR);
        });
        for host in hosts {
            host.disk.heal();
            host.clock.set_wall_offset_ms(0);
            if let Some(at) = &mut host.start_at {
                *at = (*at).min(now_ns + 100 * MS);
            }
        }
    }
}

/// Returns the error of a process that ended for a reason other than the injected faults.
fn unexpected(ended: &Ended, is_upgraded: bool) -> Option<&str> {
    let (Ended::NotStarted(why) | Ended::Failed(why)) = ended else { return None };
    // Errors that injected disk and network faults cause.
    let expected = [
        "storage full",
        "no storage space",
        "other error",
        "the catalog does not take this node",
        "broken pipe",
    ];
    if is_upgraded && why.contains("an entry needs format version") {
        return None;
    }
    (!expected.iter().any(|cause| why.contains(cause))).then_some(why)
}
