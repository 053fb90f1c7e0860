//! The simulation of one seed, from start to result.

use crate::{
    clients::{self, Board, Stage},
    cluster::{self, CATALOGS, Port},
    disaster::Disaster,
    events::Events,
    faults::Faults,
    host::{Ended, Host, Main, Phase, Process},
    invariants::{
        answers,
        progress::{Progress, Scene},
    },
    lasting::{Lasting, Onset},
    net::{LATENCY_NS_MIN, Network},
    plan::{Kind, Plan},
    referee::Referee,
};
use afdg_catalog_machine::CatalogState;
use afdg_replication::row_store::CheckpointStore;
use afdg_types::{limits::FORMAT_VERSION, planted};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

const MS: u64 = 1_000_000;
const SECOND: u64 = 1_000 * MS;
/// Simulated time limits for the start of the grid, and for its recovery after the last fault.
const START_LIMIT: u64 = 60 * SECOND;
const SETTLE_LIMIT: u64 = 120 * SECOND;
/// Pause between the random faults and a lasting one, and the least duration of that one.
const BEFORE_LASTING: u64 = 5 * SECOND;
const LASTING_MIN: u64 = 25 * SECOND;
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
    plan: Arc<Plan>,
}

impl Simulation {
    pub fn new(seed: u64, plan: Plan, events: Events) -> Self {
        let plan = Arc::new(plan);
        let board = Board::new(events.clone(), plan.clone());
        Self::with_board(seed, plan, board, events, Instant::now(), 0)
    }

    /// Creates a grid at the simulated time `now_ns`. If the board has a backup, the clients restore it.
    fn with_board(
        seed: u64,
        plan: Arc<Plan>,
        board: Board,
        events: Events,
        origin: Instant,
        now_ns: u64,
    ) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let network = Network::new(random.random());
        let referee = Referee::new(events.clone());
        if plan.has_disaster {
            referee.expect_disaster();
        }
        let mut hosts = cluster::hosts(&network, &events, &referee, origin, random.random(), &plan, &board);
        hosts.push(clients_host(&network, &events, &referee, origin, random.random(), &board));
        let faults = Faults::new(random.random(), plan.clone(), referee.clone());
        Self { events, network, hosts, faults, referee, board, origin, now_ns, seed, plan }
    }

    pub fn run(&mut self) {
        self.run_stages();
        self.events.add("simulated seconds", self.now_ns / SECOND);
    }

    fn run_stages(&mut self) {
        self.start();
        if !self.until(START_LIMIT, Self::stage_is_done) {
            return self.violation("the grid does not become ready");
        }
        self.board.set_stage(Stage::Load);
        if self.plan.has_disaster {
            return self.repair();
        }
        self.until(self.plan.calm_ms * MS, |_| false);
        self.inject_faults();
        if self.plan.lasting != Lasting::None {
            self.endure();
        }
        self.board.set_stage(Stage::Settle);
        self.finish_deployment();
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
        self.await_idle(Self::find_leftover);
        if self.board.has_backup() && !self.events.has_violation() {
            self.restore();
        }
    }

    /// Continues the load under a lasting fault, until the grid has healed as far as it can.
    fn endure(&mut self) {
        self.until(BEFORE_LASTING, |_| false);
        let mut onset = Onset::begin(
            self.plan.lasting,
            self.seed,
            self.now_ns,
            &mut self.hosts,
            &self.network,
            &self.events,
        );
        while !self.events.has_violation()
            && !onset.step(self.now_ns, &self.referee.catalog(), &mut self.hosts, &self.network, &self.events)
        {
            self.until(5 * MS, |_| false);
        }
        let began_ns = self.now_ns;
        let mut progress = Progress::new(&self.scene(&self.referee.catalog(), &onset));
        self.referee.take_dirty_bytes_max();
        while !self.events.has_violation() {
            self.until(SECOND / 4, |_| false);
            let (catalog, lasted_ns) = (self.referee.catalog(), self.now_ns - began_ns);
            let scene = self.scene(&catalog, &onset);
            progress.note_doomed(&scene);
            let healed = progress.check_healed(&scene, |region| self.referee.is_sealed(region));
            let is_over = lasted_ns >= if healed.is_ok() { LASTING_MIN } else { SETTLE_LIMIT };
            let checked = progress
                .check_writes(&scene, &self.board.last_writes())
                .and_then(|()| progress.check_limits(&scene, &self.plan, self.referee.take_dirty_bytes_max()))
                .and(if is_over { healed } else { Ok(()) });
            match checked {
                Err(error) => self.events.violation("progress while a fault lasts", format_args!("{error}")),
                Ok(()) if is_over => break,
                Ok(()) => {}
            }
        }
        onset.end(self.now_ns, &mut self.hosts);
        self.faults.end(self.now_ns, &mut self.hosts, &self.network, &self.events);
    }

    fn scene<'a>(&'a self, catalog: &'a CatalogState, onset: &'a Onset) -> Scene<'a> {
        Scene { catalog, hosts: &self.hosts, onset, events: &self.events, now_ns: self.now_ns }
    }

    /// Lets a disaster end the load. The operator repairs it, while servers are killed.
    fn repair(&mut self) {
        let mut disaster = Disaster::new(self.seed, self.plan.clone(), self.now_ns, &self.events);
        disaster.let_one_lag(self.now_ns, &self.network);
        loop {
            disaster.take_copies(self.now_ns, &mut self.hosts, &self.referee);
            if disaster.is_due(self.now_ns) || self.events.has_violation() {
                break;
            }
            self.step();
        }
        self.network.with_links(self.now_ns, |links| links.heal_all());
        let aftermath = disaster.strike(self.now_ns, &mut self.hosts, &self.referee, &self.board.settings);
        self.board.begin_repair(aftermath);
        let is_repaired = |simulation: &Self| simulation.board.stage() == Stage::Over;
        while let Some((pause_ns, victim)) = disaster.next_kill() {
            if !self.until(pause_ns, is_repaired) && self.hosts[victim].is_up() {
                self.events.count("kills during a repair");
                self.hosts[victim].kill(self.now_ns, true);
                self.hosts[victim].start_at = Some(self.now_ns + SECOND / 2);
            }
        }
        if !self.until(SETTLE_LIMIT, is_repaired) {
            self.violation("the repair does not end");
        }
    }

    /// Replaces the grid with a new one, into which the last backup is restored under faults.
    fn restore(&mut self) {
        self.hosts.iter_mut().for_each(|host| host.kill(self.now_ns, true));
        let plan = Arc::new(self.plan.for_restore(!self.seed));
        *self = Self::with_board(
            !self.seed,
            plan,
            self.board.clone(),
            self.events.clone(),
            self.origin,
            self.now_ns,
        );
        self.board.set_stage(Stage::Open);
        self.start();
        if !self.until(START_LIMIT, |simulation| simulation.board.stage() != Stage::Open) {
            return self.violation("the grid for the restore does not become ready");
        }
        self.inject_faults();
        if !self.until(SETTLE_LIMIT, |simulation| simulation.board.stage() == Stage::Over) {
            return self.violation("the restored grid does not answer");
        }
        self.check_money();
        self.await_idle(Self::find_leftover);
    }

    /// Injects faults for the plan's time, or until the clients leave [`Stage::Load`].
    fn inject_faults(&mut self) {
        let until = self.now_ns + self.plan.faults_ms * MS;
        while self.now_ns < until && self.board.stage() == Stage::Load && !self.events.has_violation() {
            self.faults.step(self.now_ns, &mut self.hosts, &self.network, &self.events);
            self.step();
        }
        self.faults.end(self.now_ns, &mut self.hosts, &self.network, &self.events);
    }

    /// Restarts the nodes that lack a type or its newest version. Until then, sends and records may wait for it.
    fn finish_deployment(&mut self) {
        for node in CATALOGS..CATALOGS + self.plan.nodes {
            if self.board.is_outdated(&self.hosts[node].name) {
                self.hosts[node].kill(self.now_ns, false);
                self.hosts[node].start_at = Some(self.now_ns);
                self.until(DEPLOY_EVERY, |_| false);
            }
        }
    }

    fn check_money(&self) {
        let balances = self.board.balances();
        if self.plan.has(Kind::Transfers) && balances.iter().sum::<i64>() != Board::money() {
            let what = format_args!("{balances:?} are not {} in all", Board::money());
            self.events.violation("money is neither made nor lost", what);
        }
    }

    /// Waits until `find` returns no invariant that does not hold yet.
    fn await_idle(&mut self, find: fn(&Self) -> Option<(&'static str, anyhow::Error)>) {
        planted::set_settling(true);
        if !self.until(SETTLE_LIMIT, |simulation| {
            simulation.now_ns.is_multiple_of(SECOND / 10) && find(simulation).is_none()
        }) && !self.events.has_violation()
            && let Some((invariant, error)) = find(self)
        {
            self.events.violation(invariant, format_args!("{error:#}"));
        }
        planted::set_settling(false);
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
        Some((
            "messages leave nothing behind",
            self.referee.check_messages_finished(self.board.is_restored()).err()?,
        ))
    }

    fn start(&mut self) {
        let now = self.instant();
        self.hosts.iter_mut().for_each(|host| host.start(now));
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
        if self.plan.finishes_update && self.now_ns.is_multiple_of(DEPLOY_EVERY) {
            self.deploy();
        }
        let until_ns = self.now_ns + LATENCY_NS_MIN;
        let (now, until) = (self.instant(), self.origin + Duration::from_nanos(until_ns));
        for (number, host) in self.hosts.iter_mut().enumerate() {
            if host.start_at.is_some_and(|at| at <= self.now_ns) {
                host.start(now);
            }
            let was_frozen = match host.frozen_until {
                Some(still) if still > self.now_ns => continue,
                still => still.is_some(),
            };
            host.frozen_until = None;
            host.run(until, was_frozen);
            self.events.take_recent(|event| self.faults.notice(event, number, until_ns));
        }
        self.now_ns = until_ns;
        self.events.set_now(until_ns);
        crate::determinism::set_now(until_ns);
    }

    /// Replaces one earlier program once the load has begun. Faults alone rarely allow the upgrade.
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
) -> Host {
    let board = board.clone();
    let program = Box::new(move |Process { world, .. }| -> Main {
        let board = board.clone();
        Box::pin(async move {
            let endpoints = cluster::endpoints(&board.plan);
            if board.has_backup() {
                clients::backups::restore(world, endpoints, board).await;
            } else {
                clients::run(world, endpoints, board).await;
            }
            // Never return: the clients' process would be restarted.
            std::future::pending::<Ended>().await
        })
    });
    Host::new("clients", network, events, origin, seed, referee, (Port::default(), program))
}
