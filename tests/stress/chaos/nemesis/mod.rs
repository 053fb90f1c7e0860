//! The nemesis, the part of the test that injects faults. This file defines the kinds of faults, and draws
//! the details of each fault at random.

mod lone_catalog;
mod poison;
mod programs;
mod schedule;
mod testbed;
mod workers;

pub use schedule::{Event, LeaderDeath, Schedule};
pub use testbed::{Testbed, TestbedOptions, forget_earlier_runs};

use afdg_tests::hazard::v1::Ending;
use clap::ValueEnum;
use rand::{RngExt, rngs::StdRng, seq::IndexedRandom};
use std::{collections::BTreeMap, fmt, time::Duration};

/// Maximum change of a clock. Changes of more than 15 min would shorten the time for which message ids are
/// stored, because servers measure it with their clocks.
const JUMP_MS_MAX: i64 = 5 * 60 * 1_000;
const FSYNC_MS: std::ops::Range<u64> = 20..250;
const LOSS_PERCENT: std::ops::Range<u8> = 5..35;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Kind {
    /// SIGKILL of any process
    Kill,
    /// SIGKILL of the region node that leads a region
    KillLeader,
    /// SIGKILL of a majority of the region nodes at once
    KillMajority,
    /// SIGKILL of all processes at once
    KillAll,
    /// SIGKILL of the catalog's leader
    KillCatalogLeader,
    /// A message whose handler crashes its region node
    Poison,
    /// SIGSTOP of any process, then SIGCONT
    Freeze,
    /// SIGKILL of the Python workers of region nodes
    KillWorkers,
    /// SIGSTOP of the Python workers of region nodes, then SIGCONT
    FreezeWorkers,
    /// Two groups of servers can't reach each other
    Partition,
    /// A group of servers can't send to the others, but receives from them
    OneWay,
    /// Each catalog server in turn can't reach its peers, while an access rule is revoked
    LoneCatalog,
    /// Packets to servers are lost
    Loss,
    /// Packets from servers are delayed
    Delay,
    /// A server's wall clock jumps, and later jumps back
    Clock,
    /// fsync is slow
    SlowFsync,
    /// fsync fails on a region node, which must exit with code 3
    FsyncError,
    /// The disk of a region node is full. The node must exit with code 3 or accept no entries
    FullDisk,
    /// A region node is killed, loses all its data and starts again
    LoseDisk,
    /// A region node is drained, and later takes replicas again
    Drain,
    /// A region's replica moves to another node
    Move,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.to_possible_value();
        f.write_str(value.as_ref().map_or("?", |value| value.get_name()))
    }
}

/// One fault with its details. Leaders are determined when the fault begins.
#[derive(Clone, Debug, PartialEq)]
pub enum Fault {
    Kill(Vec<String>),
    /// Selects a region by its index, modulo the number of regions.
    KillLeader(usize),
    KillCatalogLeader,
    /// The key of the agent, and how its handler ends the process.
    Poison(u32, Ending),
    Freeze(String),
    /// The nodes whose workers are killed.
    KillWorkers(Vec<String>),
    FreezeWorkers(Vec<String>),
    /// Senders, each with the receivers that its packets don't reach.
    Cut(Vec<(String, Vec<String>)>),
    /// The catalog servers, in the order in which they are cut off.
    LoneCatalog(Vec<String>),
    Loss {
        servers: Vec<String>,
        percent: u8,
    },
    Delay(Vec<String>),
    Clock {
        server: String,
        ms: i64,
    },
    SlowFsync {
        servers: Vec<String>,
        by: Duration,
    },
    FsyncError(String),
    FullDisk,
    LoseDisk(String),
    Drain(String),
    /// Selects a region by its index, modulo the number of regions.
    Move(usize),
}

/// The names of the servers.
#[derive(Clone, Debug)]
pub struct Servers {
    pub all: Vec<String>,
    pub nodes: Vec<String>,
    pub catalogs: Vec<String>,
}

impl Servers {
    fn with_data(&self) -> Vec<String> {
        [&self.nodes[..], &self.catalogs[..]].concat()
    }

    /// Splits the servers into a small random part and the rest.
    fn parts(&self, random: &mut StdRng) -> (Vec<String>, Vec<String>) {
        let alone = one(&self.with_data(), random);
        let mut part = vec![alone.clone()];
        // In half of the cases, the part has a second server, of another role.
        if random.random_bool(0.5) {
            let others: Vec<String> =
                self.all.iter().filter(|name| !same_kind(name, &alone)).cloned().collect();
            part.push(one(&others, random));
        }
        let rest = self.all.iter().filter(|name| !part.contains(name)).cloned().collect();
        (part, rest)
    }
}

fn same_kind(one: &str, other: &str) -> bool {
    one.split('-').next() == other.split('-').next()
}

fn one(of: &[String], random: &mut StdRng) -> String {
    of.choose(random).cloned().unwrap_or_default()
}

impl Fault {
    pub fn draw(kind: Kind, servers: &Servers, random: &mut StdRng) -> Self {
        // One server or all of them.
        let some = |random: &mut StdRng, of: &[String]| match random.random_bool(0.5) {
            true => vec![one(of, random)],
            false => of.to_vec(),
        };
        match kind {
            Kind::Kill => Self::Kill(vec![one(&servers.all, random)]),
            Kind::KillLeader => Self::KillLeader(random.random_range(0..1_000)),
            Kind::KillMajority => {
                let most = servers.nodes.len() / 2 + 1;
                Self::Kill(servers.nodes.sample(random, most).cloned().collect())
            }
            Kind::KillAll => Self::Kill(servers.all.clone()),
            Kind::KillCatalogLeader => Self::KillCatalogLeader,
            Kind::Poison => {
                Self::Poison(random.random(), poison::ENDINGS[random.random_range(0..poison::ENDINGS.len())])
            }
            Kind::Freeze => Self::Freeze(one(&servers.all, random)),
            Kind::KillWorkers => Self::KillWorkers(some(random, &servers.nodes)),
            Kind::FreezeWorkers => Self::FreezeWorkers(some(random, &servers.nodes)),
            Kind::Partition => {
                let (part, rest) = servers.parts(random);
                let out = part.iter().map(|server| (server.clone(), rest.clone()));
                let back = rest.iter().map(|server| (server.clone(), part.clone()));
                Self::Cut(out.chain(back).collect())
            }
            Kind::OneWay => {
                let (part, rest) = servers.parts(random);
                let (from, to) = if random.random_bool(0.5) { (part, rest) } else { (rest, part) };
                Self::Cut(from.into_iter().map(|server| (server, to.clone())).collect())
            }
            Kind::LoneCatalog => {
                Self::LoneCatalog(servers.catalogs.sample(random, servers.catalogs.len()).cloned().collect())
            }
            Kind::Loss => {
                let percent = random.random_range(LOSS_PERCENT);
                Self::Loss { servers: some(random, &servers.all), percent }
            }
            Kind::Delay => Self::Delay(some(random, &servers.all)),
            Kind::Clock => {
                let ms = random.random_range(1_000..JUMP_MS_MAX);
                let ms = if random.random_bool(0.5) { ms } else { -ms };
                Self::Clock { server: one(&servers.all, random), ms }
            }
            Kind::SlowFsync => {
                let by = Duration::from_millis(random.random_range(FSYNC_MS));
                Self::SlowFsync { servers: some(random, &servers.nodes), by }
            }
            // Only region nodes: a catalog server may write nothing for long, and so not notice the failure.
            Kind::FsyncError => Self::FsyncError(one(&servers.nodes, random)),
            Kind::FullDisk => Self::FullDisk,
            Kind::LoseDisk => Self::LoseDisk(one(&servers.nodes, random)),
            Kind::Drain => Self::Drain(one(&servers.nodes, random)),
            Kind::Move => Self::Move(random.random_range(0..1_000)),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kill(names) => write!(f, "{} killed", names.join(", ")),
            Self::KillLeader(_) => write!(f, "a region's leader killed"),
            Self::KillCatalogLeader => write!(f, "the catalog's leader killed"),
            Self::Poison(_, ending) => write!(f, "a handler crashes its node: {ending:?}"),
            Self::Freeze(name) => write!(f, "{name} frozen"),
            Self::KillWorkers(nodes) => write!(f, "the workers of {} killed", nodes.join(", ")),
            Self::FreezeWorkers(nodes) => write!(f, "the workers of {} frozen", nodes.join(", ")),
            Self::Cut(cuts) => {
                let mut senders: BTreeMap<String, Vec<&str>> = BTreeMap::new();
                for (from, to) in cuts {
                    senders.entry(to.join(" ")).or_default().push(from);
                }
                let told = senders.iter().map(|(to, from)| format!("{} -> {to}", from.join(" ")));
                write!(f, "cut: {}", told.collect::<Vec<_>>().join(", "))
            }
            Self::LoneCatalog(names) => write!(f, "{} cut from their peers in turn", names.join(", ")),
            Self::Loss { servers, percent } => {
                write!(f, "{percent} % lost on the way to {}", servers.join(", "))
            }
            Self::Delay(servers) => write!(f, "{} send late", servers.join(", ")),
            Self::Clock { server, ms } => write!(f, "the clock of {server} is {ms} ms off"),
            Self::SlowFsync { servers, by } => {
                write!(f, "fsync takes {by:?} longer on {}", servers.join(", "))
            }
            Self::FsyncError(name) => write!(f, "fsync fails on {name}"),
            Self::FullDisk => write!(f, "a region node's disk is full"),
            Self::LoseDisk(name) => write!(f, "{name} loses its disk"),
            Self::Drain(name) => write!(f, "{name} drained"),
            Self::Move(_) => write!(f, "a replica moves"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng;

    fn servers() -> Servers {
        let names = |kind: &str| (1..=3).map(|number| format!("{kind}-{number}")).collect::<Vec<_>>();
        let (nodes, catalogs) = (names("node"), names("catalog"));
        Servers { all: [&nodes[..], &catalogs[..], &names("extension")[..2]].concat(), nodes, catalogs }
    }

    #[test]
    fn a_seed_draws_the_same_faults_again_and_another_seed_others() {
        let draw = |seed| -> Vec<Fault> {
            let mut random = StdRng::seed_from_u64(seed);
            let kinds = Kind::value_variants().iter().cycle().take(100);
            kinds.map(|kind| Fault::draw(*kind, &servers(), &mut random)).collect()
        };
        assert_eq!(draw(1), draw(1));
        assert_ne!(draw(1), draw(2));
    }

    #[test]
    fn a_partition_cuts_both_ways_and_leaves_each_part_whole() {
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..50 {
            let Fault::Cut(cuts) = Fault::draw(Kind::Partition, &servers(), &mut random) else {
                panic!("a partition is a cut");
            };
            for (from, to) in &cuts {
                assert!(!to.is_empty() && !to.contains(from));
                for other in to {
                    let back = cuts.iter().find(|(name, _)| name == other).unwrap();
                    assert!(back.1.contains(from), "{other} still reaches {from}");
                }
            }
            assert_eq!(cuts.len(), servers().all.len());
        }
    }
}
