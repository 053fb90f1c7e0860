//! The suspects that run on this node, or wait to.
//!
//! One task compares them with the catalog's list and reports each difference. So a lost report or a restart leaves no
//! trial open.

use afdg_catalog_client::{CatalogClient, Routes};
use afdg_runtime::Clock;
use afdg_types::{
    NodeId,
    holds::{CrashEvent, Holds, TRIAL_MS_MAX, Verdict},
};
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::sync::{Notify, watch};

/// Timeout of one report, and the pause before trials are checked again without a cause.
const CHECK_EVERY: Duration = Duration::from_secs(1);

pub struct Trials {
    node: NodeId,
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
    changed: Notify,
    /// Held while a suspect occupies a thread, so that a crash points at one of them.
    dock: Mutex<()>,
}

#[derive(Default)]
struct State {
    /// Number of turns that want a trial or have it, by digest.
    wanted: BTreeMap<u128, usize>,
    passed: BTreeSet<u128>,
}

/// A turn's claim to run a suspect.
pub struct Trial {
    trials: Arc<Trials>,
    digest: u128,
}

impl Trials {
    pub fn new(node: NodeId, clock: Arc<dyn Clock>) -> Self {
        Self { node, clock, state: Mutex::default(), changed: Notify::new(), dock: Mutex::default() }
    }

    pub fn want(self: &Arc<Self>, digest: u128) -> Trial {
        *self.state().wanted.entry(digest).or_default() += 1;
        self.changed.notify_one();
        Trial { trials: Arc::clone(self), digest }
    }

    /// Keeps the catalog's list up to date, until the node stops.
    pub async fn follow(&self, catalog: &CatalogClient, mut routes: watch::Receiver<Arc<Routes>>) {
        loop {
            let holds = Arc::clone(&routes.borrow_and_update().holds);
            let events = self.differences(&holds);
            for event in &events {
                if let Err(error) = catalog.note_crash(self.node, event, CHECK_EVERY).await {
                    tracing::debug!(%error, ?event, "the report of a trial did not get through");
                }
            }
            let is_idle = events.is_empty() && self.state().wanted.is_empty();
            tokio::select! {
                biased;
                Ok(()) = routes.changed() => {}
                () = self.changed.notified() => {}
                () = tokio::time::sleep(CHECK_EVERY), if !is_idle => {}
            }
        }
    }

    fn differences(&self, holds: &Holds) -> Vec<CrashEvent> {
        let State { wanted, passed } = &mut *self.state();
        let own = Verdict::OnTrial(self.node);
        passed.retain(|digest| {
            holds.crashes.iter().any(|crash| crash.run.digest == *digest && crash.verdict == own)
        });
        let events = holds.crashes.iter().filter_map(|crash| {
            let digest = crash.run.digest;
            let is_wanted = wanted.contains_key(&digest);
            match crash.verdict {
                verdict if verdict == own && passed.contains(&digest) => {
                    Some(CrashEvent::TrialPassed(digest))
                }
                verdict if verdict == own => (!is_wanted).then_some(CrashEvent::TrialStopped(digest)),
                Verdict::OnTrial(_) => {
                    let is_overdue = self.clock.now_ms().saturating_sub(crash.at_ms) >= TRIAL_MS_MAX;
                    (is_wanted && is_overdue).then_some(CrashEvent::TrialWanted(digest))
                }
                Verdict::Suspect => is_wanted.then_some(CrashEvent::TrialWanted(digest)),
                Verdict::Quarantined => None,
            }
        });
        events.collect()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl Trial {
    /// Runs `work` while no other suspect runs on this node.
    pub fn alone<T>(&self, work: impl FnOnce() -> T) -> T {
        let _dock = self.trials.dock.lock();
        work()
    }

    /// Notes that the handler has ended without a crash.
    pub fn pass(&self) {
        self.trials.state().passed.insert(self.digest);
        self.trials.changed.notify_one();
    }
}

impl Drop for Trial {
    fn drop(&mut self) {
        self.trials.state().wanted.retain(|digest, count| {
            *count -= usize::from(*digest == self.digest);
            *count > 0
        });
        self.trials.changed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_types::{
        MessageId,
        holds::{Cause, Crash, HandlerRun},
    };

    struct Stopped;

    impl Clock for Stopped {
        fn now_ms(&self) -> u64 {
            TRIAL_MS_MAX
        }
    }

    fn holds(verdict: Verdict, at_ms: u64) -> Holds {
        let (agent, message_id) = ("t.T/k".parse().unwrap(), MessageId::from_router(1, 2));
        let run = HandlerRun { agent, method: "M".to_owned(), message_id, digest: 7 };
        let crashes = vec![Crash { run, node: String::new(), cause: Cause::Killed, verdict, at_ms }];
        Holds { crashes, pauses: Vec::new() }
    }

    #[test]
    fn the_catalog_is_told_until_it_agrees() {
        let trials = Arc::new(Trials::new(NodeId(1), Arc::new(Stopped)));
        let (own, other) = (Verdict::OnTrial(NodeId(1)), Verdict::OnTrial(NodeId(2)));
        assert_eq!(trials.differences(&holds(Verdict::Suspect, 1)), []);
        assert_eq!(trials.differences(&holds(own, 1)), [CrashEvent::TrialStopped(7)]);

        let trial = trials.want(7);
        assert_eq!(trials.differences(&holds(Verdict::Suspect, 1)), [CrashEvent::TrialWanted(7)]);
        assert_eq!(trials.differences(&holds(other, 1)), []);
        assert_eq!(trials.differences(&holds(other, 0)), [CrashEvent::TrialWanted(7)]);
        assert_eq!(trials.differences(&holds(own, 1)), []);

        trial.pass();
        drop(trial);
        assert_eq!(trials.differences(&holds(own, 1)), [CrashEvent::TrialPassed(7)]);
        assert_eq!(trials.differences(&Holds::default()), []);
        assert_eq!(trials.differences(&holds(own, 1)), [CrashEvent::TrialStopped(7)], "a later trial");
    }
}
