//! The task that stores, starts and stops one release, as its role and the turns demand.

use super::{
    LayerReader, LoadError, ReleaseLoader, Staffing,
    hosted_release::{HostedRelease, Loaded, Role, State},
};
use afdg_runtime::handler_log::{HandlerLog, ReleaseLog, ReleaseName};
use afdg_types::Backoff;
use futures::future::OptionFuture;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

/// Time for which the workers of the previous release stay.
const PREVIOUS_STAYS: Duration = Duration::from_secs(10 * 60);
/// The worker of an older release ends after this time without a turn.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Time in which the turns of a retired release may end. The remaining ones begin again with the current release.
const RETIRED_STAYS: Duration = Duration::from_secs(30);
const TICK: Duration = Duration::from_millis(250);
const FETCH_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));
const FAILURE_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(10));

/// The loader, locks and counters that the tasks of all releases share.
pub(super) struct Shared {
    loader: Arc<dyn ReleaseLoader>,
    layers: LayerReader,
    log: HandlerLog,
    /// Older releases are fetched one at a time, so that they don't delay the current ones.
    older_fetches: Mutex<()>,
    /// They also start one at a time, so that each one sees the memory of the others.
    older_starts: Mutex<()>,
    /// Number of running releases that are not active.
    inactive: AtomicUsize,
    /// An older release waits until another one has stopped.
    is_short_of_memory: AtomicBool,
}

/// Why the workers of a release end.
enum End {
    Idle,
    Retired,
    Failed(String),
}

impl Shared {
    pub fn new(loader: Arc<dyn ReleaseLoader>, layers: LayerReader, log: HandlerLog) -> Self {
        Self {
            loader,
            layers,
            log,
            older_fetches: Default::default(),
            older_starts: Default::default(),
            inactive: Default::default(),
            is_short_of_memory: Default::default(),
        }
    }

    pub fn loader(&self) -> &dyn ReleaseLoader {
        self.loader.as_ref()
    }

    /// Returns once the release is retired or `stopping` is cancelled, and its workers have ended.
    pub async fn live(&self, hosted: &HostedRelease, stopping: &CancellationToken) {
        let (mut roles, mut failures) = (hosted.watch_role(), 0);
        loop {
            let role = *roles.borrow_and_update();
            let loaded = tokio::select! {
                biased;
                () = stopping.cancelled() => return,
                () = await_retirement(hosted) => return,
                loaded = self.load(hosted) => loaded,
            };
            let (why, role) = match loaded {
                Ok(loaded) => match self.serve(hosted, loaded, stopping).await {
                    End::Retired => return,
                    End::Idle => continue,
                    End::Failed(why) => (why, *roles.borrow_and_update()),
                },
                Err(why) => (why, role),
            };
            if hosted.report().problem != why {
                tracing::warn!(
                    app = hosted.release.app,
                    release = hosted.release.number,
                    why,
                    "a release can't run"
                );
            }
            hosted.set_state(State::Failed(why, role));
            failures += 1;
            // A deployment gets one attempt.
            let pause = (!matches!(role, Role::Staged(_))).then(|| sleep(FAILURE_BACKOFF.pause(failures)));
            tokio::select! {
                biased;
                () = stopping.cancelled() => return,
                _ = roles.changed() => failures = 0,
                Some(()) = OptionFuture::from(pause) => {}
            }
        }
    }

    /// Stores the release, and starts it once it is needed.
    async fn load(&self, hosted: &HostedRelease) -> Result<Arc<Loaded>, String> {
        self.store(hosted).await?;
        hosted.set_progress(State::Stored);
        hosted.await_need().await;
        hosted.set_progress(State::Loading(String::new()));
        let _in_line = unless_active(hosted, async {
            let in_line = self.older_starts.lock().await;
            self.await_room(hosted).await;
            in_line
        })
        .await;
        let name = ReleaseName { app: hosted.release.app.as_str().into(), number: hosted.release.number };
        let log = ReleaseLog::new(&self.log, name.clone());
        let host = self.loader.start(&hosted.release, staffing_of(hosted.role()), log).await?;
        let marks = crate::executor::marks::Marks::of(&host.types());
        Ok(Arc::new(Loaded {
            host,
            name,
            marks,
            lost: CancellationToken::new(),
            was_used: AtomicBool::new(true),
        }))
    }

    async fn store(&self, hosted: &HostedRelease) -> Result<(), String> {
        for attempts in 1.. {
            let in_line = unless_active(hosted, self.older_fetches.lock()).await;
            match self.loader.store(&hosted.release, &self.layers).await {
                Ok(()) => break,
                Err(LoadError::Failed(why)) => return Err(why),
                Err(LoadError::Unavailable(why)) => hosted.set_state(State::Loading(why)),
            }
            drop(in_line);
            sleep(FETCH_BACKOFF.pause(attempts)).await;
        }
        Ok(())
    }

    /// Waits until a worker fits. The budget has room for one older release, so the first one never waits.
    async fn await_room(&self, hosted: &HostedRelease) {
        while self.inactive.load(Relaxed) > 0 && !self.loader.has_room_for(&hosted.release) {
            // The release that stops resets this.
            self.is_short_of_memory.store(true, Relaxed);
            sleep(TICK).await;
        }
    }

    /// Offers the workers to turns, until they have to end.
    async fn serve(&self, hosted: &HostedRelease, loaded: Arc<Loaded>, stopping: &CancellationToken) -> End {
        hosted.set_state(State::Running(Arc::clone(&loaded)));
        let mut is_counted = false;
        let end = tokio::select! {
            biased;
            () = stopping.cancelled() => End::Retired,
            why = loaded.host.failed() => End::Failed(why),
            end = self.follow_role(hosted, &loaded, &mut is_counted) => end,
        };
        match &end {
            End::Failed(why) => hosted.set_state(State::Loading(why.clone())),
            End::Idle | End::Retired => hosted.set_state(State::Stored),
        }
        // Turns of a node that stops must not begin again.
        if !stopping.is_cancelled() {
            loaded.lost.cancel();
        }
        loaded.host.stop().await;
        self.inactive.fetch_sub(usize::from(is_counted), Relaxed);
        end
    }

    /// Adjusts the number of workers, and returns when they are not needed. `is_counted` tells whether the release counts among
    /// the inactive ones.
    async fn follow_role(&self, hosted: &HostedRelease, loaded: &Loaded, is_counted: &mut bool) -> End {
        let mut roles = hosted.watch_role();
        loop {
            let (role, since) = (*roles.borrow_and_update(), Instant::now());
            if std::mem::replace(is_counted, !role.is_active()) != *is_counted {
                let counted = |count: usize| Some(if *is_counted { count + 1 } else { count - 1 });
                let _ = self.inactive.try_update(Relaxed, Relaxed, counted);
            }
            loaded.host.set_staffing(staffing_of(role));
            tokio::select! {
                biased;
                _ = roles.changed() => {}
                end = self.await_end(hosted, loaded, role, since), if !role.is_active() => return end,
            }
        }
    }

    /// Waits until the workers of an inactive release may end.
    async fn await_end(&self, hosted: &HostedRelease, loaded: &Loaded, role: Role, since: Instant) -> End {
        let mut last_used = since;
        loop {
            sleep(TICK).await;
            let is_warm = role == Role::Previous && since.elapsed() < PREVIOUS_STAYS;
            if !is_warm {
                loaded.host.set_staffing(Staffing::One);
            }
            if role == Role::Retired && (hosted.take_if_idle() || since.elapsed() >= RETIRED_STAYS) {
                return End::Retired;
            }
            if loaded.was_used.swap(false, Relaxed) {
                last_used = Instant::now();
                continue;
            }
            let is_in_the_way = self.is_short_of_memory.load(Relaxed)
                || (is_warm && !self.loader.has_room_for(&hosted.release));
            if (is_in_the_way || (!is_warm && last_used.elapsed() >= IDLE_TIMEOUT)) && hosted.take_if_idle() {
                self.is_short_of_memory.store(false, Relaxed);
                return End::Idle;
            }
        }
    }
}

fn staffing_of(role: Role) -> Staffing {
    match role {
        Role::Staged(_) => Staffing::Trial,
        Role::Current | Role::Previous => Staffing::Full,
        Role::Older | Role::Retired => Staffing::One,
    }
}

async fn await_retirement(hosted: &HostedRelease) {
    let _ = hosted.watch_role().wait_for(|role| *role == Role::Retired).await;
}

/// Waits for `line`, unless the release is or becomes active.
async fn unless_active<T>(hosted: &HostedRelease, line: impl Future<Output = T>) -> Option<T> {
    let mut roles = hosted.watch_role();
    tokio::select! {
        biased;
        _ = async { roles.wait_for(|role| role.is_active()).await.map(drop) } => None,
        place = line => Some(place),
    }
}
