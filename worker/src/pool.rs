//! The workers of one file. Gives turns their seats, and starts workers until there are enough usable ones.

use crate::{
    errors::WorkerError,
    options::WorkerOptions,
    process::{self, Kind, Started},
    release::ReleaseSetup,
    stats::Counters,
    supervisor::Supervisor,
    suspects::{self, Suspect, Suspects},
    worker::{Queued, SPARE_PATIENCE, Seat, Worker, await_permit},
};
use afdg_agent::host::TurnView;
use afdg_types::Backoff;
use afdg_worker_api::Api;
use futures::{StreamExt, future::OptionFuture, stream::FuturesUnordered};
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{Notify, Semaphore, watch},
    time::Instant,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// One more than turns may keep for long.
const SPARES_MAX: usize = suspects::PERMITS + 1;
/// Besides one replacement for each shared worker, there may be this many silent or draining ones.
const UNUSABLE_MAX: usize = 4;
/// Number of turns of one agent type that wait at the shared workers. Those of other types pass all its further ones.
const WAITING_PER_TYPE: usize = 8;
/// A worker that ends sooner, without being asked for a seat, delays the start of the next one.
const EARLY_END: Duration = Duration::from_secs(2);
const FAILED_STARTS_MAX: u32 = 5;
const START_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

/// The options, counters and failure signal of all pools of a node's own files, or of one release.
pub(crate) struct Shared {
    pub options: WorkerOptions,
    pub counters: Arc<Counters>,
    /// Why workers can't be started any more.
    pub failure: watch::Sender<Option<String>>,
    /// Number of workers for each file. Begins as that of `options`.
    pub count: AtomicUsize,
    pub release: Option<Arc<ReleaseSetup>>,
}

impl Shared {
    pub fn new(options: WorkerOptions, release: Option<Arc<ReleaseSetup>>) -> Self {
        let (count, failure) = (options.count.into(), watch::Sender::new(None));
        Self { options, counters: Arc::default(), failure, count, release }
    }
}

pub(crate) struct Pool {
    file: PathBuf,
    pub api: Arc<Api>,
    pub suspects: Arc<Suspects>,
    shared: Arc<Shared>,
    /// Kills all workers.
    stop: CancellationToken,
    tasks: TaskTracker,
    state: Mutex<State>,
    /// Wakes the turns that have found no worker.
    has_changed: Notify,
    has_work: Notify,
    /// For each agent type, the permits to wait at a shared worker.
    type_lines: BTreeMap<String, Semaphore>,
    /// Orders the turns that wait for spare workers. Otherwise, faulty turns could take and end one new spare after
    /// another, while an innocent turn waits.
    spare_line: tokio::sync::Mutex<()>,
    /// Lets the turns of faulty methods into that line one at a time, so that other turns wait for only one of them.
    slow_line: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    /// Oldest first.
    workers: Vec<Arc<Worker>>,
    wants_spare: bool,
    is_retired: bool,
    /// Number of workers of a release that have ended early since a turn has last looked for a seat.
    early_ends: u32,
}

impl State {
    fn usable(&self, is_spare: bool) -> impl Iterator<Item = &Arc<Worker>> {
        self.workers.iter().filter(move |worker| worker.is_spare == is_spare && worker.is_usable())
    }
}

impl Pool {
    /// Creates a pool from its first worker.
    pub fn start(file: PathBuf, api: Api, first: Started, shared: Arc<Shared>) -> Arc<Self> {
        let pool = Self::new(file, api, shared);
        pool.add(first, false);
        let (managed, stop) = (Arc::clone(&pool), pool.stop.clone());
        pool.tasks.spawn(async move { stop.run_until_cancelled(managed.manage()).await });
        pool
    }

    fn new(file: PathBuf, api: Api, shared: Arc<Shared>) -> Arc<Self> {
        let (suspects, stop, tasks, state, has_changed, has_work, spare_line, slow_line) = Default::default();
        let names = api.hosted().iter().map(|hosted| hosted.description.name.clone());
        let type_lines = names.map(|name| (name, Semaphore::new(WAITING_PER_TYPE))).collect();
        let api = Arc::new(api);
        Arc::new(Self {
            file,
            api,
            suspects,
            shared,
            stop,
            tasks,
            state,
            has_changed,
            has_work,
            type_lines,
            spare_line,
            slow_line,
        })
    }

    /// Waits for a seat on a shared worker. Returns `None` if other code has replaced this pool's.
    pub async fn shared_seat(&self, agent_type: &str, view: Option<&dyn TurnView>) -> Option<Seat> {
        let line = self.type_lines.get(agent_type);
        let is_first = line.is_none_or(|line| line.available_permits() == WAITING_PER_TYPE);
        if is_first && let Some(seat) = self.emptiest().and_then(|worker| worker.try_seat()) {
            return Some(seat);
        }
        let _queued = Queued::begin(view, &self.shared.counters);
        let _in_front = OptionFuture::from(line.map(Semaphore::acquire)).await;
        loop {
            let changed = self.has_changed.notified();
            if self.state().is_retired {
                return None;
            }
            match self.emptiest() {
                Some(worker) => {
                    if let Some(seat) = worker.seat().await.filter(|_| worker.is_usable()) {
                        return Some(seat);
                    }
                }
                None => changed.await,
            }
        }
    }

    /// Like [`Pool::shared_seat`], on a spare worker.
    pub async fn spare_seat(&self, suspect: &Suspect, view: Option<&dyn TurnView>) -> Option<Seat> {
        await_permit(suspect, view, &self.shared.counters).await;
        let (_queued, since) = (Queued::begin(view, &self.shared.counters), Instant::now());
        let (mut first_in_line, mut first_of_slow) = (self.spare_line.lock().await, None);
        loop {
            if first_of_slow.is_none() && suspect.has_faulty_method() {
                drop(first_in_line);
                first_of_slow = Some(self.slow_line.lock().await);
                first_in_line = self.spare_line.lock().await;
            }
            let changed = self.has_changed.notified();
            let spares: Vec<Arc<Worker>> = {
                let mut state = self.state();
                if state.is_retired {
                    return None;
                }
                let spares: Vec<_> = state.usable(true).cloned().collect();
                let is_impatient = since.elapsed() >= SPARE_PATIENCE;
                // Without any spare, one is started at once.
                if spares.iter().all(|worker| is_impatient && worker.free_seats() == 0) {
                    state.wants_spare = true;
                    self.has_work.notify_one();
                }
                spares
            };
            let mut seats: FuturesUnordered<_> = spares
                .iter()
                .map(|worker| async { worker.seat().await.filter(|_| worker.is_usable()) })
                .collect();
            tokio::select! {
                Some(seat) = seats.next() => if seat.is_some() { return seat },
                () = changed => {}
            }
        }
    }

    /// Lets all workers end once their runs have.
    pub fn retire(&self) {
        let mut state = self.state();
        state.is_retired = true;
        state.workers.iter().for_each(|worker| worker.drain());
        self.notify();
    }

    /// Kills all workers, and waits for their end.
    pub async fn stop(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }

    /// Returns the usable shared worker with the most free seats.
    fn emptiest(&self) -> Option<Arc<Worker>> {
        let mut state = self.state();
        state.early_ends = 0;
        state.usable(false).max_by_key(|worker| worker.free_seats()).cloned()
    }

    /// Starts the workers that are missing, until the pool is retired.
    async fn manage(self: &Arc<Self>) {
        let (mut starts, mut starting, mut failures) = (FuturesUnordered::new(), [0, 0], 0);
        loop {
            // After a failure, one start at a time shows whether the cause is gone.
            while (failures == 0 || starts.is_empty())
                && let Some(is_spare) = self.missing(starting)
            {
                starting[usize::from(is_spare)] += 1;
                let setbacks = if is_spare { failures } else { failures.max(self.state().early_ends) };
                starts.push(async move { (is_spare, self.start_worker(setbacks).await) });
            }
            if self.state().is_retired {
                return;
            }
            let (is_spare, started) = tokio::select! {
                Some(started) = starts.next() => started,
                () = self.has_work.notified() => continue,
            };
            starting[usize::from(is_spare)] -= 1;
            match started {
                Ok(started) => {
                    failures = 0;
                    self.add(started, is_spare);
                }
                Err(error) => {
                    failures += 1;
                    tracing::error!(%error, "a worker has not started");
                    if failures >= FAILED_STARTS_MAX && !self.shared.options.writes_protos {
                        let why = format!("{failures} workers in a row have not started: {error}");
                        self.shared.failure.send_replace(Some(why));
                    }
                }
            }
        }
    }

    /// Returns whether a missing worker is a spare one, or `None` if none is missing. Drains a worker that is too many.
    /// `starting` counts the shared and the spare workers that are on their way.
    fn missing(&self, [starting, starting_spares]: [usize; 2]) -> Option<bool> {
        let (state, count) = (self.state(), self.shared.count.load(Ordering::Relaxed).max(1));
        let shared = || state.workers.iter().filter(|worker| !worker.is_spare);
        let usable = state.usable(false).count();
        // The oldest ones stay, because they have loaded what their handlers import late.
        state.usable(false).skip(count).for_each(|worker| worker.drain());
        if usable + starting < count {
            if shared().count() + starting < 2 * count + UNUSABLE_MAX {
                return (!state.is_retired).then_some(false);
            }
            // Makes room, because the turns would otherwise wait until a silent worker reaches its time limit.
            let mut idle = shared().filter(|worker| worker.link.is_stalled() && !worker.link.has_attempts());
            idle.next_back().inspect(|newest| newest.drain());
        }
        let spares = state.workers.len() - shared().count();
        (state.wants_spare && starting_spares == 0 && spares < SPARES_MAX && !state.is_retired)
            .then_some(true)
    }

    async fn start_worker(&self, failures: u32) -> Result<Started, WorkerError> {
        if failures > 0 {
            tokio::time::sleep(START_BACKOFF.pause(failures)).await;
        }
        let started = start_within_limit(&self.file, &self.shared).await?;
        if started.hello != *self.api.hello() {
            let why = "its types have changed since the node started; restart the node".to_owned();
            return Err(WorkerError::Start { file: self.file.clone(), why });
        }
        Ok(started)
    }

    /// Offers a new worker to the turns.
    fn admit(&self, is_spare: bool) -> Arc<Worker> {
        let worker =
            Worker::new(Arc::default(), Arc::clone(&self.api), is_spare, Arc::clone(&self.shared.counters));
        {
            let mut state = self.state();
            if state.is_retired {
                worker.drain();
            }
            state.wants_spare &= !is_spare;
            state.workers.push(Arc::clone(&worker));
        }
        self.notify();
        worker
    }

    fn add(self: &Arc<Self>, started: Started, is_spare: bool) {
        let (worker, pool) = (self.admit(is_spare), Arc::clone(self));
        self.tasks.spawn(async move {
            let Shared { options, counters, .. } = &*pool.shared;
            let supervisor = Supervisor { worker: &worker, options, counters, on_change: &|| pool.notify() };
            let since = Instant::now();
            supervisor.run(started, &pool.stop).await;
            let is_early = pool.shared.release.is_some() && !is_spare && since.elapsed() < EARLY_END;
            {
                let mut state = pool.state();
                state.early_ends = state.early_ends.saturating_add(is_early.into());
                state.workers.retain(|other| !Arc::ptr_eq(other, &worker));
            }
            pool.notify();
        });
    }

    pub fn notify(&self) {
        self.has_changed.notify_waiters();
        self.has_work.notify_one();
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Locked only for steps that can't panic.
        self.state.lock()
    }
}

/// Starts a worker. Fails if it is too large from the beginning, because it would be replaced again and again.
pub(crate) async fn start_within_limit(
    file: &std::path::Path,
    shared: &Shared,
) -> Result<Started, WorkerError> {
    let mut started =
        process::start(file, &shared.options, shared.release.as_deref().map_or(Kind::Own, Kind::Release))
            .await?;
    let (mib, limit) = (started.process.memory_bytes() >> 20, shared.options.memory_mib);
    // A release is measured while it loads.
    if mib >= limit && shared.release.is_none() {
        let why =
            format!("it takes {mib} MiB of memory once it is loaded; raise --worker-memory-mib from {limit}");
        return Err(WorkerError::Start { file: file.to_owned(), why });
    }
    Ok(started)
}

#[cfg(test)]
mod tests;
