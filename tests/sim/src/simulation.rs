//! The simulation of one seed, from start to result.

use crate::{
    clients::{self, Board, Stage},
    cluster::{self, CATALOGS, Change, FIRST_NODES, NODES, Port, Shape, Shifts},
    disaster::Disaster,
    events::Events,
    faults::Faults,
    host::{Ended, Host, Main, Phase, Process},
    invariants::answers,
    net::{LATENCY_NS_MIN, Network},
    referee::Referee,
    workload::Workload,
};
use afdg_replication::row_store::CheckpointStore;
use afdg_types::limits::FORMAT_VERSION;
use rand::{Rng, SeedableRng, rngs::StdRng};
use std::time::Duration;
use tokio::time::Instant;

const SECOND: u64 = 1_000_000_000;
/// Simulated time limits for the start of the grid, and for its recovery after the last fault.
const START_LIMIT: u64 = 60 * SECOND;
const SETTLE_LIMIT: u64 = 120 * SECOND;
/// Duration of a calm start.
const CALM: u64 = 3 * SECOND;
/// Interval at which a rolling deployment replaces one earlier program.
const DEPLOY_EVERY: u64 = SECOND;

pub struct Simulation {
    events: Events,
    network: Network,
    hosts: Vec<Host>,
    faults: Faults,
    referee: Referee,
    board: Board,
    origin: Instant,
    now_ns: u64,
    seed: u64,
    shape: Shape,
}

impl Simulation {
    pub fn new(seed: u64, events: Events) -> Self {
        let board = Board::new(events.clone(), Workload::of_seed(seed));
        Self::with_board(seed, board, events, Instant::now(), 0)
    }

    /// Creates a grid at the simulated time `now_ns`. If the board has a backup, the clients restore it.
    fn with_board(seed: u64, board: Board, events: Events, origin: Instant, now_ns: u64) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let network = Network::new(random.random());
        let referee = Referee::new(events.clone());
        let (regions, shifts) = (random.random_range(1..=3), Shifts::of_seed(seed));
        // The catalog plans no shifts while the nodes have different programs.
        let has_disaster = board.workload == Workload::Repairs;
        if has_disaster {
            referee.expect_disaster();
        }
        let shifts = if has_disaster { Shifts::Requested } else { shifts };
        let keeps_programs = board.has_backup() || shifts == Shifts::Planned || has_disaster;
        let shape = Shape {
            regions: if shifts == Shifts::Planned { 0 } else { regions },
            shifts,
            has_calm_start: seed % 4 == 3,
            checkpoint_bytes: *[2_000, 8_000, 40_000].get(random.random_range(0..3)).unwrap_or(&8_000),
            change: [Change::Nothing, Change::Versions, Change::Format]
                [random.random_range(0..if keeps_programs { 1 } else { 3 })],
            has_backups: random.random_ratio(1, 3) && !has_disaster && board.workload != Workload::Mirrors,
            log_segment_bytes: 2_048 << random.random_range(0..6),
        };
        events.note("seed", format_args!("{seed}: {shape:?}"));
        let mut hosts = cluster::hosts(&network, &events, &referee, origin, random.random(), shape, &board);

        hosts.push(clients_host(&network, &events, &referee, origin, random.random(), &board, shape));
        let faults = Faults::new(random.random(), referee.clone());
        Self { events, network, hosts, faults, referee, board, origin, now_ns, seed, shape }
    }

    pub fn run(&mut self) {
        self.start();
        if !self.until(START_LIMIT, Self::stage_is_done) {
            return self.violation("the grid does not become ready");
        }
        self.board.set_stage(Stage::Load);
        if self.board.workload == Workload::Repairs {
            return self.repair();
        }
        if self.shape.has_calm_start {
            self.until(CALM, |_| false);
        }
        self.inject_faults();
        self.board.set_stage(Stage::Settle);
        if !self.until(SETTLE_LIMIT, Self::stage_is_done) {
            return self.violation("calls do not succeed again after the faults have ended");
        }
        self.board.set_stage(Stage::Audit);
        if !self.until(SETTLE_LIMIT, Self::stage_is_done) {
            return self.violation("reads do not succeed after the faults have ended");
        }
        self.check_money();
        answers::check(&self.board.history(), &self.events);
        self.await_idle(Self::find_unfinished);
        self.check_leftovers();
        if self.board.has_backup() && !self.events.has_violation() {
            self.restore();
        }
        self.events.add("simulated seconds", self.now_ns / SECOND);
        self.events.count("seeds");
    }

    /// Lets a disaster end the load. The operator repairs it, while servers are killed.
    fn repair(&mut self) {
        let mut disaster = Disaster::new(self.seed, self.now_ns, &self.events);
        loop {
            disaster.take_copies(self.now_ns, &mut self.hosts, &self.referee);
            if disaster.is_due(self.now_ns) || self.events.has_violation() {
                break;
            }
            self.step();
        }
        let aftermath = disaster.strike(self.now_ns, &mut self.hosts, &self.referee, &self.board.settings);
        self.board.begin_repair(aftermath);
        while let Some((pause_ns, victim)) = disaster.next_kill() {
            if !self.until(pause_ns, Self::stage_is_done) && self.hosts[victim].is_up() {
                self.events.count("kills during a repair");
                self.hosts[victim].kill(self.now_ns, true);
                self.hosts[victim].start_at = Some(self.now_ns + SECOND / 2);
            }
        }
        if !self.until(SETTLE_LIMIT, Self::stage_is_done) {
            return self.violation("the repair does not end");
        }
        self.events.add("simulated seconds", self.now_ns / SECOND);
        self.events.count("seeds");
    }

    /// Replaces the grid with a new one, into which the last backup is restored under faults.
    fn restore(&mut self) {
        self.hosts.iter_mut().for_each(|host| host.kill(self.now_ns, true));
        *self =
            Self::with_board(!self.seed, self.board.clone(), self.events.clone(), self.origin, self.now_ns);
        self.board.set_stage(Stage::Open);
        self.start();
        if !self.until(START_LIMIT, |simulation| simulation.board.stage() != Stage::Open) {
            return self.violation("the grid for the restore does not become ready");
        }
        self.inject_faults();
        if !self.until(SETTLE_LIMIT, Self::stage_is_done) {
            return self.violation("the restored grid does not answer");
        }
        self.check_money();
        self.check_leftovers();
    }

    /// Injects faults for 8 s, or until the clients leave [`Stage::Load`].
    fn inject_faults(&mut self) {
        let until = self.now_ns + 8 * SECOND;
        while self.now_ns < until && self.board.stage() == Stage::Load && !self.events.has_violation() {
            self.faults.step(self.now_ns, &mut self.hosts, &self.network, &self.events);
            self.step();
        }
        self.faults.end(self.now_ns, &mut self.hosts, &self.network, &self.events);
    }

    fn check_money(&self) {
        let balances = self.board.balances();
        if self.board.workload == Workload::General && balances.iter().sum::<i64>() != Board::money() {
            let what = format_args!("{balances:?} are not {} in all", Board::money());
            self.events.violation("money is neither made nor lost", what);
        }
    }

    /// The other workloads have dead letters and schedules that remain.
    fn check_leftovers(&mut self) {
        if self.board.workload == Workload::Waits {
            self.await_idle(Self::find_leftover);
        }
    }

    /// Waits until `find` returns no invariant that does not hold yet.
    fn await_idle(&mut self, find: fn(&Self) -> Option<(&'static str, anyhow::Error)>) {
        if !self.until(SETTLE_LIMIT, |simulation| {
            simulation.now_ns.is_multiple_of(SECOND / 10) && find(simulation).is_none()
        }) && !self.events.has_violation()
            && let Some((invariant, error)) = find(self)
        {
            self.events.violation(invariant, format_args!("{error:#}"));
        }
    }

    /// Returns why the grid is not idle: a shift has not ended, or a node still has to write or delete something.
    fn find_unfinished(&self) -> Option<(&'static str, anyhow::Error)> {
        if let Err(error) = self.referee.check_shifts_ended() {
            return Some(("shifts end", error));
        }
        if let Err(error) = self.referee.check_definitions() {
            return Some(("regions follow the definitions", error));
        }
        self.hosts.iter().filter(|host| host.phase() == Some(Phase::Running)).find_map(|host| {
            let removed = self.referee.check_removed(&host.name, &host.store.trees().unwrap_or_default());
            let files =
                || self.referee.check_files(&host.name, &host.disk).err().map(|error| ("segments", error));
            removed.err().map(|error| ("shifts end", error)).or_else(files)
        })
    }

    /// Returns a row that a message has left behind.
    fn find_leftover(&self) -> Option<(&'static str, anyhow::Error)> {
        Some(("messages leave nothing behind", self.referee.check_messages_finished().err()?))
    }

    fn start(&mut self) {
        let now = self.instant();
        // With a spare node, a disaster could leave no replica at all of a region.
        let has_spare = self.board.workload != Workload::Repairs;
        let spare = CATALOGS + FIRST_NODES..CATALOGS + NODES;
        for (_, host) in (0..).zip(&mut self.hosts).filter(|(number, _)| has_spare || !spare.contains(number))
        {
            host.start(now);
        }
    }

    fn stage_is_done(&self) -> bool {
        self.board.is_done()
    }

    /// Runs until `holds` returns `true`. Returns `false` after `limit` or the first violation.
    fn until(&mut self, limit: u64, holds: impl Fn(&Self) -> bool) -> bool {
        let end = self.now_ns + limit;
        while !holds(self) {
            if self.now_ns >= end || self.events.has_violation() {
                return false;
            }
            self.step();
        }
        true
    }

    fn violation(&self, what: &str) {
        if !self.events.has_violation() {
            self.events.violation("availability", format_args!("{what}"));
        }
    }

    fn instant(&self) -> Instant {
        self.origin + Duration::from_nanos(self.now_ns)
    }

    /// Runs every host for the minimum latency, within which no host can receive anything from another.
    fn step(&mut self) {
        self.network.deliver(self.now_ns);
        self.faults.supervise(self.now_ns, &mut self.hosts, &self.events);
        if self.board.workload != Workload::General && self.now_ns.is_multiple_of(DEPLOY_EVERY) {
            self.deploy();
        }
        let until_ns = self.now_ns + LATENCY_NS_MIN;
        let (now, until) = (self.instant(), self.origin + Duration::from_nanos(until_ns));
        for host in &mut self.hosts {
            if host.start_at.is_some_and(|at| at <= self.now_ns) {
                host.start(now);
            }
            let was_frozen = match host.frozen_until {
                Some(still) if still > self.now_ns => continue,
                still => still.is_some(),
            };
            host.frozen_until = None;
            host.run(until, was_frozen);
        }
        self.now_ns = until_ns;
        self.events.set_now(until_ns);
        crate::determinism::set_now(until_ns);
    }

    /// Replaces one earlier program once the load has begun. These clients need the upgrade, which faults rarely allow.
    fn deploy(&mut self) {
        if self.board.stage() == Stage::Open {
            return;
        }
        self.hosts.iter_mut().for_each(|host| host.earlier_percent = 0);
        // After the upgrade, a node that was rolled back has to stop by itself.
        if self.referee.format_version() < FORMAT_VERSION
            && let Some(host) = self.hosts.iter_mut().find(|host| host.runs_earlier_program())
        {
            self.events.note(&host.name, format_args!("gets the current program"));
            host.kill(self.now_ns, false);
            host.start_at = Some(self.now_ns);
        }
    }
}

fn clients_host(
    network: &Network,
    events: &Events,
    referee: &Referee,
    origin: Instant,
    seed: u64,
    board: &Board,
    shape: Shape,
) -> Host {
    let board = board.clone();
    let program = Box::new(move |Process { world, .. }| -> Main {
        let board = board.clone();
        Box::pin(async move {
            if board.has_backup() {
                clients::backups::restore(world, cluster::endpoints(), board).await;
            } else {
                if shape.has_backups {
                    tokio::spawn(clients::backups::take(world.clone(), cluster::endpoints(), board.clone()));
                }
                clients::run(world, cluster::endpoints(), board, shape.shifts).await;
            }
            // Never return: the clients' process would be restarted.
            std::future::pending::<Ended>().await
        })
    });
    Host::new("clients", network, events, origin, seed, referee, (Port::default(), program))
}
