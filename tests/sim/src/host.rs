//! A host: a machine with a disk, and a process that runs, dies, freezes and restarts.
//!
//! Each process has its own tokio runtime on the simulation's only thread. The runtime's time is paused, and
//! advances only as the scheduler allows. Dropping the runtime kills the process: every task ends at its
//! current await point.

use crate::{
    clock::HostClock,
    cluster::Port,
    disk::{SimDisk, SimThreads},
    events::Events,
    net::{HostId, Network},
    referee::Referee,
    store::SimStore,
    witness::HostWitness,
};
use afdg_replication::Substitutes;
use afdg_runtime::{Entropy, World};
use afdg_types::limits::{FORMAT_VERSION, FORMAT_VERSION_MIN};
use parking_lot::Mutex;
use rand::{Rng, SeedableRng, rngs::StdRng};
use std::{future::Future, pin::Pin, sync::Arc, task::Poll, time::Duration};
use tokio::{runtime::Runtime, sync::Notify, time::Instant};

/// Arbitrary constants that give the disk and the store of a host different seeds.
const DISK_SEED: u64 = 0x5eed_d15c;
const STORE_SEED: u64 = 0x5eed_5708;
/// An odd constant with evenly distributed bits (2^64 divided by the golden ratio). Spreads the seeds of the
/// processes.
const PROCESS_SEED_FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;

/// The main future of a process. Its output says how the process ended by itself.
pub type Main = Pin<Box<dyn Future<Output = Ended> + Send>>;
/// Creates the main future of a new process.
pub type Program = Box<dyn Fn(Process) -> Main>;

/// Everything that a new process receives.
pub struct Process {
    pub world: World,
    pub substitutes: Substitutes,
    pub phase: Arc<Mutex<Phase>>,
    /// Asks the process to stop, as SIGTERM does.
    pub stop: Arc<Notify>,
}

impl Process {
    /// Marks the process as running and waits until it fails, or returns `None` if it is asked to stop.
    pub async fn until_ended(
        phase: &Mutex<Phase>,
        stop: &Notify,
        failed: impl Future<Output = String>,
    ) -> Option<Ended> {
        *phase.lock() = Phase::Running;
        tokio::select! {
            why = failed => Some(Ended::Failed(why)),
            () = stop.notified() => None,
        }
    }
}

/// The state of a process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Phase {
    Starting,
    Running,
    Ended(Ended),
}

/// How a process ended by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ended {
    /// The server could not start.
    NotStarted(String),
    /// The running server failed.
    Failed(String),
    /// The server was asked to stop, and drained.
    Drained,
}

pub struct Host {
    pub name: String,
    pub id: HostId,
    /// The files of the host, such as the log.
    pub disk: SimDisk,
    /// The rows of the host's checkpoints. Replaces sled.
    pub store: SimStore,
    pub clock: HostClock,
    pub port: Port,
    /// The seed has fewer servers of this role, or this one joins later. The host starts no process.
    pub is_absent: bool,
    program: Program,
    witness: Arc<HostWitness>,
    network: Network,
    events: Events,
    seed: u64,
    /// Number of processes that the host has started.
    starts: u64,
    process: Option<Running>,
    /// Time at which a frozen process continues, in nanoseconds.
    pub frozen_until: Option<u64>,
    /// Time at which a dead process restarts, in nanoseconds.
    pub start_at: Option<u64>,
    /// The next process has the earlier program.
    pub is_rolled_back: bool,
    /// Percentage of the other processes that have it.
    pub earlier_percent: u64,
    pub log_segment_bytes: Option<u64>,
    /// Number of sizes through which the segments double, one for each start. The log then continues in a full one.
    pub segment_sizes: u64,
}

struct Running {
    runtime: Runtime,
    phase: Arc<Mutex<Phase>>,
    stop: Arc<Notify>,
    /// The simulated time up to which the process has run.
    ran_to: Instant,
    is_earlier: bool,
}

impl Host {
    /// Creates a host without a process. The seeds of its disk, store and processes are derived from `seed`.
    pub fn new(
        name: &str,
        network: &Network,
        events: &Events,
        origin: Instant,
        seed: u64,
        referee: &Referee,
        (port, program): (Port, Program),
    ) -> Self {
        let disk = SimDisk::new(name, seed ^ DISK_SEED, events.clone());
        let witness =
            Arc::new(HostWitness { host: name.to_owned(), referee: referee.clone(), disk: disk.clone() });
        Self {
            name: name.to_owned(),
            id: network.add_host(),
            store: SimStore::new(name, seed ^ STORE_SEED, events.clone(), disk.clone()),
            disk,
            clock: HostClock::new(origin),
            port,
            is_absent: false,
            program,
            witness,
            network: network.clone(),
            events: events.clone(),
            seed,
            starts: 0,
            process: None,
            frozen_until: None,
            start_at: None,
            is_rolled_back: false,
            earlier_percent: 0,
            log_segment_bytes: None,
            segment_sizes: 1,
        }
    }

    pub fn is_up(&self) -> bool {
        self.process.is_some()
    }

    pub fn runs_earlier_program(&self) -> bool {
        self.process.as_ref().is_some_and(|process| process.is_earlier)
    }

    pub fn phase(&self) -> Option<Phase> {
        let process = self.process.as_ref()?;
        Some(process.phase.lock().clone())
    }

    /// Starts a process at simulated time `now`.
    pub fn start(&mut self, now: Instant) {
        self.start_at = None;
        if self.is_absent {
            return;
        }
        self.starts += 1;
        self.events.note(&self.name, format_args!("starts process {}", self.starts));
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            // Polls the future in `Host::run` after every task, which can therefore stop the process at any
            // point.
            .event_interval(1)
            .on_thread_start(|| {
                // The order in which a second thread runs would not depend on the seed.
                eprintln!("simulated code started a thread");
                std::process::abort();
            })
            .build()
            .expect("a runtime without drivers of the system can be built");
        let entropy = HostEntropy(Mutex::new(StdRng::seed_from_u64(
            self.seed.wrapping_mul(PROCESS_SEED_FACTOR) ^ self.starts,
        )));
        let world = World {
            serving: Arc::new(afdg_runtime::ServingThreads::with_lent_max(usize::MAX)),
            clock: Arc::new(self.clock.clone()),
            entropy: Arc::new(entropy),
            net: self.network.on(self.id, self.clock.clone()),
            disk: self.disk.for_process(),
            threads: Arc::new(SimThreads(self.disk.clone())),
            tracer: Default::default(),
            refusals: Default::default(),
            reloads: Default::default(),
            metrics_token: None,
            schema_registry: None,
            memory_bytes: || 0,
        };
        let is_earlier = std::mem::take(&mut self.is_rolled_back)
            || world.entropy.random_u64() % 100 < self.earlier_percent;
        self.events.add("processes with the previous format version", is_earlier.into());
        let substitutes = Substitutes {
            store: Some(Arc::new(self.store.clone())),
            witness: Arc::clone(&self.witness) as _,
            format_version: if is_earlier { FORMAT_VERSION_MIN } else { FORMAT_VERSION },
            log_segment_bytes: self
                .log_segment_bytes
                .map(|bytes| bytes << (self.starts % self.segment_sizes)),
        };
        let phase = Arc::new(Mutex::new(Phase::Starting));
        let stop = Arc::new(Notify::new());
        let process = Process { world, substitutes, phase: Arc::clone(&phase), stop: Arc::clone(&stop) };
        let main = (self.program)(process);
        let noted = Arc::clone(&phase);
        runtime.spawn(async move {
            let ended = main.await;
            *noted.lock() = Phase::Ended(ended);
        });
        self.process = Some(Running { runtime, phase, stop, ran_to: now, is_earlier });
    }

    /// Asks the process to stop, as SIGTERM does.
    pub fn ask_to_stop(&self) {
        if let Some(process) = &self.process {
            process.stop.notify_one();
        }
    }

    /// Runs the process until simulated time `until`. `was_frozen` says that it was frozen before.
    pub fn run(&mut self, until: Instant, was_frozen: bool) {
        let Some(process) = &mut self.process else { return };
        let missed = until.saturating_duration_since(process.ran_to);
        process.ran_to = until;
        let disk = &self.disk;
        process.runtime.block_on(async move {
            if was_frozen {
                // The process's clock jumps: all timers that expired while it was frozen fire at once.
                let last = Duration::from_millis(1);
                tokio::time::advance(missed.saturating_sub(last)).await;
            }
            let slept = tokio::time::sleep_until(until);
            tokio::pin!(slept);
            std::future::poll_fn(|cx| match slept.as_mut().poll(cx) {
                // If the host has died during a write, no task may run any more.
                Poll::Pending => disk.poll_blown(cx),
                ready => ready,
            })
            .await;
        });
    }

    /// Kills the process. `silently` means that the machine loses power, so that peers aren't notified.
    pub fn kill(&mut self, now_ns: u64, silently: bool) {
        let Some(process) = self.process.take() else { return };
        self.frozen_until = None;
        // Before the runtime is dropped, so that destructors of its tasks don't affect network or disk.
        self.network.host_died(self.id, now_ns, silently);
        self.disk.host_died(silently);
        self.witness.process_ended();
        drop(process);
        self.store.host_died();
        let what = if silently { "the machine fails" } else { "the process ends" };
        self.events.note(&self.name, format_args!("{what}"));
    }
}

struct HostEntropy(Mutex<StdRng>);

impl Entropy for HostEntropy {
    fn random_u128(&self) -> u128 {
        let mut random = self.0.lock();
        u128::from(random.next_u64()) << 64 | u128::from(random.next_u64())
    }
}
