//! The choices of one seed: its clients, faults, operator's actions and sizes.
//!
//! Each seed switches a random part of them off. Two rare faults meet far more often among five than among twenty.

use crate::{disaster::Left, faults::Fault, lasting::Lasting};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde::{Deserialize, Serialize};
use std::fmt;

const LASTING_CLIENTS_MAX: usize = 2;
const LASTING_CHECKPOINT_BYTES_MIN: usize = 40_000;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    pub clients: Vec<Kind>,
    /// Number of clients that take turns with counters, transfers, letters and alarms.
    pub callers: usize,
    /// Share of their calls without an idempotency key.
    pub keyless_percent: u64,
    /// Longest pause between two steps of the other clients. Callers are eight times as fast.
    pub pause_ms: u64,
    /// Number of agents that transactions use. With fewer, they have more conflicts.
    pub lists: u64,

    /// A fault that is listed twice is twice as frequent.
    pub faults: Vec<Fault>,
    /// Duration of the load before the faults. Without it, few requests succeed during shifts.
    pub calm_ms: u64,
    /// Duration of the faults.
    pub faults_ms: u64,
    pub between_faults_ms: Span,
    /// Time for which a killed or frozen process does not run.
    pub down_ms: Span,
    /// Time for which the network stays cut or slow.
    pub cut_ms: Span,
    pub aims: Vec<Aim>,
    /// Faults that hit a leader right after it has sealed slots, and less often after other steps of a shift.
    pub shift_faults: Vec<Fault>,
    pub shift_fault_percent: u32,

    /// The fault that follows the others, and stays while the grid has to make progress.
    pub lasting: Lasting,

    /// The load ends in a [disaster](crate::disaster) instead of faults.
    pub has_disaster: bool,
    /// Its time. The nodes are copied at any time before.
    pub disaster_ms: Span,
    pub disaster_leaves: Left,
    pub loses_catalog: bool,
    /// Number of shifts between the last copy of a node and the disaster, if they don't take too long.
    pub shifts_after_copies: u64,
    /// Additional time for which the node with the newest copy stays down.
    pub newest_down_ms: u64,
    /// Until the disaster, a node that is copied can't reach one of its peers. So it lags in only some regions.
    pub has_lagging_copy: bool,

    pub actions: Vec<Action>,
    /// Longest pause between two actions.
    pub between_actions_ms: u64,
    pub shifts: Shifts,
    pub change: Change,
    /// All servers get the current program once the load has begun, so that the operator's upgrade succeeds.
    pub finishes_update: bool,
    /// Backups are taken, and the last one is restored into another cluster.
    pub has_backups: bool,
    /// The nodes' own program has the type that is deployed.
    pub adopts: bool,

    /// 1 or 3.
    pub catalogs: usize,
    /// 3, or up to 5 with spare ones.
    pub nodes: usize,
    /// 1 or 2.
    pub extensions: usize,
    /// Number of regions at the start, unless the catalog plans them.
    pub regions: u16,
    /// Changed rows of a group in memory that trigger a checkpoint.
    pub checkpoint_bytes: usize,
    pub log_segment_bytes: u64,
    /// Number of sizes through which the segments double, one for each start. The log then continues in a full one.
    pub segment_sizes: u64,
}

/// The shortest and the longest value of a random duration.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Span(u64, u64);

impl Span {
    pub fn draw(self, random: &mut StdRng) -> u64 {
        random.random_range(self.0..=self.1.max(self.0))
    }
}

/// A fault that hits a server shortly after an event on it. Random faults rarely come at such moments.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Aim(pub String, pub Fault, pub Span);

/// The events at which faults are aimed, by their names in the statistics.
pub const AIMED_AT: [&str; 12] = [
    "checkpoints",
    "handlers returned after a wait",
    "leader changes",
    "log truncations",
    "log: a torn end is cut off",
    "log: an old segment is deleted",
    "replicas deleted",
    "rows rebuilt from a peer",
    "rows: a snapshot replaces them",
    "shift: is interrupted",
    "transaction: a part is stored",
    "transaction: is decided",
];

/// A kind of clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// Calls and reads of counters and customers.
    Counters,
    /// Counters that are read while they change.
    Readers,
    /// Accounts that call each other.
    Transfers,
    /// Sends.
    Letters,
    /// Schedules.
    Alarms,
    /// Actions and promises.
    Checkouts,
    /// Agents and producers that publish, readers and a group.
    Topics,
    /// A compacted topic. Needs [`Self::Topics`].
    Compaction,
    /// Scatters, listings, stale reads and snapshots.
    Census,
    /// A subscription, records with their own key, and indexes.
    Subscriptions,
    /// The same subscription to a compacted topic, with seeks. Replaces [`Self::Subscriptions`].
    Mirrors,
    /// Waits, retried actions, named sends, final refusals and streams.
    Waits,
    /// Named limits, outputs and expiry.
    Drafts,
    /// Releases of an app, with rollbacks and waiting workflows.
    Deployments,
    /// Transactions over lists, among ordinary turns and reads.
    Transactions,
}

impl Kind {
    const ALL: [Self; 15] = [
        Self::Counters,
        Self::Readers,
        Self::Transfers,
        Self::Letters,
        Self::Alarms,
        Self::Checkouts,
        Self::Topics,
        Self::Compaction,
        Self::Census,
        Self::Subscriptions,
        Self::Mirrors,
        Self::Waits,
        Self::Drafts,
        Self::Deployments,
        Self::Transactions,
    ];
}

/// An operator's command that changes nodes or replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    /// Drains a node, or ends its drain.
    Drain,
    Forget,
    Move,
    /// Cancels the changes of a region.
    Cancel,
}

/// The cause of splits and merges in a seed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Shifts {
    None,
    /// The operator splits and merges regions.
    Requested,
    /// The cluster has default settings, so the catalog adds and removes regions as nodes join or are drained.
    Planned,
}

/// The part of a server's program that may change when the server restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Change {
    Nothing,
    /// The versions of an agent type, at random.
    Versions,
    /// The nodes begin with one version, and have the next one too when they restart.
    Rollout,
    /// The program may lack the type that receives letters.
    Types,
    /// The format version. The operator upgrades the cluster when no server has the previous one.
    Format,
}

impl Plan {
    /// Draws all choices independently of each other. [`Self::fit`] must follow.
    pub fn draw(seed: u64) -> Self {
        let mut dice = Dice(StdRng::seed_from_u64(seed ^ 0x91a4));
        let client_percent = dice.one_of(&[15, 15, 30, 30, 30, 70]);
        let fault_percent = dice.one_of(&[15, 40, 40, 100]);
        Self {
            clients: dice.some_of(&Kind::ALL, client_percent),
            callers: dice.one_of(&[2, 3, 6]),
            keyless_percent: dice.one_of(&[10, 10, 40]),
            pause_ms: dice.one_of(&[400, 400, 800]),
            faults: dice.some_of(&Fault::all(), fault_percent),
            calm_ms: dice.one_of(&[0, 0, 0, 3_000]),
            faults_ms: 8_000,
            between_faults_ms: dice.one_of(&[Span(100, 1_400), Span(100, 1_400), Span(20, 500)]),
            down_ms: dice.one_of(&[Span(20, 3_000), Span(20, 3_000), Span(20, 300)]),
            cut_ms: dice.one_of(&[Span(100, 5_000), Span(100, 2_000)]),
            aims: (0..dice.one_of(&[0, 1, 2])).map(|_| dice.aim()).collect(),
            shift_faults: dice.some_of(&Fault::AT_SHIFTS, 60),
            shift_fault_percent: dice.one_of(&[0, 30, 30, 60]),
            lasting: if dice.one_in(10) { dice.one_of(&Lasting::FAULTS) } else { Lasting::None },
            has_disaster: dice.one_in(10),
            disaster_ms: Span(1_000, 7_000),
            disaster_leaves: dice.one_of(&[
                Left::All,
                Left::OldCopies,
                Left::OldCopies,
                Left::Survivor,
                Left::CopyOfOne,
            ]),
            loses_catalog: dice.one_in(4),
            shifts_after_copies: dice.one_of(&[0, 0, 1, 3]),
            newest_down_ms: dice.one_of(&[0, 0, 4_000, 15_000]),
            has_lagging_copy: dice.one_in(3),
            actions: dice.some_of(&[Action::Drain, Action::Forget, Action::Move, Action::Cancel], 60),
            between_actions_ms: dice.one_of(&[200, 1_500, 1_500, 5_000]),
            shifts: dice.one_of(&[Shifts::None, Shifts::Requested, Shifts::Requested, Shifts::Planned]),
            change: dice.one_of(&[
                Change::Nothing,
                Change::Nothing,
                Change::Versions,
                Change::Rollout,
                Change::Types,
                Change::Format,
                Change::Format,
            ]),
            finishes_update: dice.one_in(2),
            has_backups: dice.one_in(3),
            catalogs: dice.one_of(&[1, 3]),
            nodes: dice.one_of(&[3, 3, 4, 4, 4, 5]),
            extensions: dice.one_of(&[1, 2]),
            regions: dice.one_of(&[1, 2, 3]),
            checkpoint_bytes: dice.one_of(&[2_000, 8_000, 40_000]),
            log_segment_bytes: 2_048 << dice.one_of(&[0, 1, 2, 3, 4, 5]),
            segment_sizes: dice.one_of(&[1, 1, 5]),
            adopts: dice.one_in(2),
            lists: dice.one_of(&[4, 8, 16, 32]),
        }
    }

    /// Changes the choices that contradict others.
    pub fn fit(mut self) -> Self {
        self.fit_lasting();
        if self.has(Kind::Compaction) && !self.has(Kind::Topics) {
            self.clients.push(Kind::Topics);
        }
        if self.has(Kind::Mirrors) {
            self.clients.retain(|kind| *kind != Kind::Subscriptions);
        }
        if self.has_disaster {
            // With a spare node, a disaster could leave no replica at all of a region.
            self.nodes = 3;
            self.shifts = Shifts::Requested;
            self.has_backups = false;
            self.loses_catalog |= self.disaster_leaves == Left::All;
        }
        // A census expects every node to answer.
        if self.change == Change::Types && self.has(Kind::Census) {
            self.change = Change::Nothing;
        }
        // The catalog plans no shifts while the nodes have different programs.
        if self.shifts == Shifts::Planned || self.has_disaster {
            self.change = Change::Nothing;
        }
        self
    }

    fn fit_lasting(&mut self) {
        if self.has_disaster {
            self.lasting = Lasting::None;
        }
        match self.lasting {
            Lasting::None => return,
            Lasting::DeadNode => {}
            Lasting::LostMajority => self.nodes = self.nodes.max(4),
            Lasting::LostTarget | Lasting::LostRefusal => {
                (self.nodes, self.shifts) = (self.nodes.max(4), Shifts::Requested);
            }
            Lasting::InterruptedCopy => {
                self.nodes = 3;
                self.faults.retain(|fault| !fault.loses_data());
            }
            Lasting::DeafReceiver => self.nodes = 5,
            Lasting::SmallReceiver => (self.nodes, self.shifts) = (5, Shifts::None),
            Lasting::FullCluster => (self.nodes, self.shifts) = (4, Shifts::Planned),
        }
        // Before the upgrade, a log can't free the segments of a region without a majority.
        self.change = Change::Nothing;
        // Such a seed runs three times as long, so it keeps only a few of its clients, beginning with any.
        let first = self.faults.len() % self.clients.len().max(1);
        self.clients.rotate_left(first);
        self.clients.truncate(LASTING_CLIENTS_MAX);
        self.callers = self.callers.min(LASTING_CLIENTS_MAX);
        // A shift copies about this much per round of checkpoints, and has to outrun the probes.
        self.checkpoint_bytes = self.checkpoint_bytes.max(LASTING_CHECKPOINT_BYTES_MIN);
        if self.lasting.has_small_disks() {
            // Other clients would fill the disks by themselves, and so would a long log.
            self.clients.clear();
            (self.log_segment_bytes, self.segment_sizes, self.has_backups) = (2_048, 1, false);
        }
    }

    /// Returns the plan of the grid into which a backup is restored. It has other regions.
    pub fn for_restore(&self, seed: u64) -> Self {
        let Self { regions, shifts, .. } = Self::draw(seed);
        Self { regions, shifts, change: Change::Nothing, lasting: Lasting::None, ..self.clone() }
    }

    pub fn has(&self, kind: Kind) -> bool {
        self.clients.contains(&kind)
    }

    pub fn has_subscriber(&self) -> bool {
        self.has(Kind::Subscriptions) || self.has(Kind::Mirrors)
    }
}

/// One line for each choice, as `--set` takes it.
impl fmt::Display for Plan {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&toml::to_string(self).map_err(|_| fmt::Error)?)
    }
}

struct Dice(StdRng);

impl Dice {
    fn one_in(&mut self, count: u32) -> bool {
        self.0.random_ratio(1, count)
    }

    fn one_of<T: Copy>(&mut self, all: &[T]) -> T {
        *all.choose(&mut self.0).expect("there is a choice")
    }

    fn aim(&mut self) -> Aim {
        let fault = self.one_of(&[
            Fault::KillOne,
            Fault::KillInWrite,
            Fault::Freeze,
            Fault::Isolate,
            Fault::DiskErrors,
        ]);
        Aim(self.one_of(&AIMED_AT).to_owned(), fault, Span(0, self.one_of(&[2, 20, 200])))
    }

    /// Keeps each item with a probability, and one in any case.
    fn some_of<T: Copy + PartialEq>(&mut self, all: &[T], percent: u32) -> Vec<T> {
        let certain = self.one_of(all);
        all.iter().copied().filter(|item| self.0.random_ratio(percent, 100) || *item == certain).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_clients_meet_each_other_each_fault_backups_and_disasters() {
        let plans: Vec<_> = (0..1_000).map(|seed| Plan::draw(seed).fit()).collect();
        for kind in Kind::ALL {
            let with: Vec<_> = plans.iter().filter(|plan| plan.has(kind)).collect();
            for other in Kind::ALL {
                let excluded = [[Kind::Subscriptions, Kind::Mirrors], [Kind::Mirrors, Kind::Subscriptions]];
                let meets = with.iter().any(|plan| plan.has(other) && plan.shifts != Shifts::None);
                assert_eq!(meets, !excluded.contains(&[kind, other]), "{kind:?} and {other:?}");
            }
            for fault in Fault::all() {
                assert!(with.iter().any(|plan| plan.faults.contains(&fault)), "{kind:?} and {fault:?}");
            }
            assert!(with.iter().any(|plan| plan.has_backups), "{kind:?}");
            assert!(with.iter().any(|plan| plan.has_disaster), "{kind:?}");
        }
    }
}
