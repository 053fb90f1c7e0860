//! The state of one release on this node, as turns and reports see it. `life` changes it.

use super::RunningRelease;
use crate::executor::marks::Marks;
use afdg_proto::pb::admin::{ReleaseOnNode, release_on_node};
use afdg_runtime::handler_log::ReleaseName;
use afdg_types::{GridError, Reason, apps::Release};
use parking_lot::Mutex;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    sync::{Notify, watch},
    time::Instant,
};
use tokio_util::sync::CancellationToken;

/// A turn that still waits for a release asks again well within this time.
const DEMAND_LASTS: Duration = Duration::from_secs(10);
/// A node that has just started can't fetch at once. For this time, that counts as a part of the start.
const FETCH_PATIENCE: Duration = Duration::from_secs(10);

pub struct HostedRelease {
    pub release: Release,
    created: Instant,
    role: watch::Sender<Role>,
    state: watch::Sender<State>,
    last_demand: Mutex<Option<Instant>>,
    on_demand: Notify,
}

/// A release's role in its app. It decides when the node starts and stops the release's workers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Its workers start for the deployment with this id.
    Staged(u64),
    Current,
    /// Its workers stay for a while, so that a prompt rollback starts no process.
    Previous,
    /// One worker starts when a turn needs it.
    Older,
    /// The release is gone, and its workers end after their turns.
    Retired,
}

pub(super) enum State {
    /// With the reason for a delay, if there is one.
    Loading(String),
    Stored,
    Running(Arc<Loaded>),
    /// With the role in which the attempt was made.
    Failed(String, Role),
}

/// A release whose workers run. They are not stopped for being idle while a turn holds this.
pub struct Loaded {
    pub host: Arc<dyn RunningRelease>,
    pub name: ReleaseName,
    pub marks: Marks,
    /// Cancelled before the workers end under their turns.
    pub(super) lost: CancellationToken,
    pub(super) was_used: AtomicBool,
}

impl Role {
    /// Returns `true` if the workers run without being asked for.
    pub fn is_active(self) -> bool {
        matches!(self, Self::Staged(_) | Self::Current)
    }
}

impl HostedRelease {
    pub(super) fn new(release: Release, role: Role) -> Self {
        let (role, state) = (watch::Sender::new(role), watch::Sender::new(State::Loading(String::new())));
        Self {
            release,
            created: Instant::now(),
            role,
            state,
            last_demand: Mutex::default(),
            on_demand: Notify::new(),
        }
    }

    pub fn role(&self) -> Role {
        *self.role.borrow()
    }

    pub fn is_running(&self) -> bool {
        matches!(*self.state.borrow(), State::Running(_))
    }

    /// Returns `true` until the first attempt to start an active release has succeeded, failed or been delayed for long.
    pub fn is_starting(&self) -> bool {
        let report = self.report();
        report.state() == release_on_node::State::Loading
            && (report.problem.is_empty() || self.created.elapsed() < FETCH_PATIENCE)
    }

    /// Returns the release's workers if they run.
    pub fn lease(&self) -> Option<Arc<Loaded>> {
        let State::Running(loaded) = &*self.state.borrow() else { return None };
        loaded.was_used.store(true, Relaxed);
        Some(Arc::clone(loaded))
    }

    /// Has the workers started if necessary, and waits until they run. Returns `None` after a failure, unless the caller
    /// `outwaits_failure`.
    pub async fn await_lease(&self, outwaits_failure: bool) -> Option<Arc<Loaded>> {
        *self.last_demand.lock() = Some(Instant::now());
        self.on_demand.notify_waiters();
        let mut states = self.state.subscribe();
        loop {
            let has_failed = matches!(*states.borrow_and_update(), State::Failed(..));
            match self.lease() {
                None if outwaits_failure || !has_failed => states.changed().await.ok()?,
                lease => return lease,
            }
        }
    }

    /// Waits until the release is not loading.
    pub async fn await_loaded(&self) {
        let mut states = self.state.subscribe();
        while self.report().state() == release_on_node::State::Loading && states.changed().await.is_ok() {}
    }

    pub fn report(&self) -> ReleaseOnNode {
        use release_on_node::State as Shown;
        let role = self.role();
        let (state, problem) = match &*self.state.borrow() {
            State::Loading(delay) => (Shown::Loading, delay.clone()),
            State::Stored if role.is_active() => (Shown::Loading, String::new()),
            State::Stored => (Shown::Stored, String::new()),
            State::Running(_) => (Shown::Running, String::new()),
            // A deployment is judged by its own attempt, which is about to begin.
            State::Failed(_, of) if matches!(role, Role::Staged(_)) && *of != role => {
                (Shown::Loading, String::new())
            }
            State::Failed(why, _) => (Shown::Failed, why.clone()),
        };
        ReleaseOnNode { node: String::new(), state: state.into(), problem }
    }

    /// Returns the release's name and the first line of its problem, if messages need the release and it can't run.
    pub fn problem(&self) -> Option<String> {
        let problem = self.report().problem;
        let is_needed = self.role() == Role::Current || self.is_demanded();
        Some(format!("{}: {}", self.release, problem.lines().next().filter(|_| is_needed)?))
    }

    /// Returns the error for a turn that can't get the workers.
    pub fn unavailable(&self) -> GridError {
        // The cause may quote what the code has printed, which is not for its callers.
        let state = if self.report().problem.is_empty() { "is still loading" } else { "can't run" };
        let Release { app, .. } = &self.release;
        let text =
            format!("{} {state} on the node that has the agent; see 'afdg app releases {app}'", self.release);
        GridError::new(Reason::NotReady, text)
    }

    pub(super) fn set_role(&self, role: Role) {
        self.role.send_if_modified(|known| std::mem::replace(known, role) != role);
    }

    pub(super) fn watch_role(&self) -> watch::Receiver<Role> {
        self.role.subscribe()
    }

    pub(super) fn set_state(&self, state: State) {
        self.state.send_replace(state);
    }

    /// Like [`Self::set_state`], but a failure stays visible during the next attempt if the release is still needed.
    pub(super) fn set_progress(&self, state: State) {
        let (role, is_demanded) = (self.role(), self.is_demanded());
        let stays =
            matches!(*self.state.borrow(), State::Failed(..)) && (role == Role::Current || is_demanded);
        if !stays {
            self.set_state(state);
        }
    }

    /// Ends the state `Running`, unless a turn holds the workers. The caller has to hold them once.
    pub(super) fn take_if_idle(&self) -> bool {
        self.state.send_if_modified(|state| {
            let is_idle = matches!(state, State::Running(loaded) if Arc::strong_count(loaded) == 2);
            if is_idle {
                *state = State::Stored;
                *self.last_demand.lock() = None;
            }
            is_idle
        })
    }

    /// Waits until the release is active, or a turn needs it.
    pub(super) async fn await_need(&self) {
        let mut roles = self.watch_role();
        loop {
            let demanded = self.on_demand.notified();
            if roles.borrow_and_update().is_active() || self.is_demanded() {
                return;
            }
            tokio::select! {
                biased;
                () = demanded => {}
                _ = roles.changed() => {}
            }
        }
    }

    fn is_demanded(&self) -> bool {
        self.last_demand.lock().is_some_and(|at| at.elapsed() < DEMAND_LASTS)
    }
}

impl Loaded {
    /// Waits until the workers are about to end, and returns the error for their turns.
    pub async fn lost(&self) -> GridError {
        self.lost.cancelled().await;
        let ReleaseName { app, number } = &self.name;
        GridError::new(Reason::NotReady, format!("release {number} of {app} has stopped during the turn"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_delayed_fetch_holds_back_the_start_of_a_node_only_briefly() {
        let hosted = HostedRelease::new(Release::default(), Role::Current);
        hosted.set_state(State::Loading("no leader".to_owned()));
        assert!(hosted.is_starting());
        tokio::time::advance(FETCH_PATIENCE).await;
        assert!(!hosted.is_starting());
        hosted.set_state(State::Loading(String::new()));
        assert!(hosted.is_starting());
        hosted.set_state(State::Failed("no secret".to_owned(), Role::Current));
        assert!(!hosted.is_starting());
    }
}
