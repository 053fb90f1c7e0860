//! Watches one worker from its hello to its end.

use crate::{
    errors::lossy_text,
    losses::Cause,
    options::WorkerOptions,
    process::{Process, Started},
    stats::Counters,
    worker::Worker,
};
use afdg_worker_api::wire::Reader;
use std::{sync::atomic::Ordering, time::Duration};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use tracing::Level;

/// The interval of pings. Silence is counted in ticks, so that a pause of the node itself is not taken for a worker's.
const TICK: Duration = Duration::from_millis(100);
/// After this time, a draining worker no longer waits for runs that only wait themselves. They run again elsewhere.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
/// A spare worker ends after this time without runs.
const SPARE_IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The supervisor of one worker, with its pool's options and counters.
pub(crate) struct Supervisor<'a> {
    pub worker: &'a Worker,
    pub options: &'a WorkerOptions,
    pub counters: &'a Counters,
    /// Called when the worker becomes usable or unusable.
    pub on_change: &'a (dyn Fn() + Sync),
}

impl Supervisor<'_> {
    /// Serves the worker's socket until the worker ends or has to. Then interrupts its runs, and kills its processes.
    pub async fn run(&self, started: Started, stop: &CancellationToken) {
        let Started { mut process, mut input, output, hello } = started;
        let (link, pid) = (&self.worker.link, process.pid());
        self.counters.running.fetch_add(1, Ordering::Relaxed);
        let mut memory = Memory { bytes: 0, counters: self.counters };
        let cause = tokio::select! {
            biased;
            why = link.read_frames(&mut input, |name, message| self.handle(pid, name, &message)) => Cause::Exit(why),
            error = link.write_frames(output) => Cause::Exit(error.to_string()),
            cause = self.watch(&mut process, &mut memory) => cause,
            () = stop.cancelled() => Cause::Retired,
        };
        // No further run may begin here, and the replacement can start.
        self.worker.close();
        (self.on_change)();
        let cause = match cause {
            Cause::Exit(why) => Cause::Exit(process.exit_soon().await.unwrap_or(why)),
            cause => cause,
        };
        if cause != Cause::Retired {
            tracing::warn!(worker = pid, "a worker {cause}; its turns run again");
            input.release.iter().for_each(|log| log.push(Level::WARN, &format!("a worker {cause}")));
        }
        self.counters.count_end(&cause);
        let may_stop = hello.has_stop_hooks && cause == Cause::Retired;
        link.end(cause);
        if may_stop {
            drop(input);
            process.await_stop_hooks().await;
        }
        process.kill().await;
        self.counters.running.fetch_sub(1, Ordering::Relaxed);
    }

    fn handle(&self, pid: u32, name: &str, message: &[u8]) {
        if name == "retire" {
            let mut input = Reader::new(message);
            let why = input.list().and_then(|_| input.text()).and_then(|_| lossy_text(&mut input));
            self.replace(pid, &why.unwrap_or_default());
        }
    }

    fn replace(&self, pid: u32, why: &str) {
        if self.worker.draining_for().is_none() {
            tracing::warn!(worker = pid, why, "a worker is replaced");
            self.worker.drain();
        }
    }

    /// Returns when the worker has exited, or has to be killed.
    async fn watch(&self, process: &mut Process, memory: &mut Memory<'_>) -> Cause {
        let (worker, WorkerOptions { memory_mib, hang, .. }) = (self.worker, self.options);
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut silent_ticks, mut idle_ticks, mut was_usable) = (0_u32, 0_u32, true);
        loop {
            tokio::select! {
                // A child of the worker may keep the socket open.
                exit = process.exit() => return Cause::Exit(exit),
                _ = ticks.tick() => {}
            }
            silent_ticks = if worker.link.take_heard() { 0 } else { silent_ticks.saturating_add(1) };
            worker.link.ping();
            worker.seats.adjust();
            let silence = TICK * silent_ticks;
            if silence > *hang {
                return Cause::Hang(*hang);
            } else if silence > (*hang / 10).max(TICK) && !worker.link.is_stalled() {
                tracing::warn!(
                    worker = process.pid(),
                    "a worker is silent, so its turns move to other workers"
                );
                worker.link.stall();
            }
            let bytes = memory.update(process.memory_bytes());
            let mib = bytes >> 20;
            if mib >= memory_mib.saturating_mul(2) {
                return Cause::Memory(2 * memory_mib);
            } else if !process.fits_budget(bytes) {
                return Cause::Memory(mib);
            } else if mib >= *memory_mib {
                self.replace(
                    process.pid(),
                    &format!("it has {mib} MiB of memory, and the limit is {memory_mib}"),
                );
            }
            let has_runs = worker.link.has_runs();
            idle_ticks = if has_runs { 0 } else { idle_ticks.saturating_add(1) };
            if worker.is_spare && TICK * idle_ticks > SPARE_IDLE_TIMEOUT {
                worker.drain();
            }
            // The runs that wait on a silent worker can't continue there anyway.
            let is_needed = |time| has_runs && time <= DRAIN_TIMEOUT && !worker.link.is_stalled();
            if worker.draining_for().is_some_and(|time| !worker.is_busy() && !is_needed(time)) {
                return Cause::Retired;
            }
            if std::mem::replace(&mut was_usable, worker.is_usable()) != was_usable {
                (self.on_change)();
            }
        }
    }
}

/// One worker's share of the gauge of memory.
struct Memory<'a> {
    bytes: u64,
    counters: &'a Counters,
}

impl Memory<'_> {
    fn update(&mut self, bytes: u64) -> u64 {
        self.counters.memory_bytes.fetch_add(bytes.wrapping_sub(self.bytes), Ordering::Relaxed);
        self.bytes = bytes;
        bytes
    }
}

impl Drop for Memory<'_> {
    fn drop(&mut self) {
        self.update(0);
    }
}
