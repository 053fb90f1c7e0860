//! The beginning of a turn's further runs, and its waits for a host that runs handlers in other processes.

use super::{Calls, Runs};
use afdg_region_leader::{QueuedHandler, RunningHandlers};
use std::time::Duration;
use tokio::time::Instant;

/// The waits of a turn for its host's capacity.
#[derive(Default)]
pub(super) struct Queueing {
    since: Option<Instant>,
    total: Duration,
    /// The handlers of the turn's type, and this one's entry there while it waits.
    handlers: Option<RunningHandlers>,
    entry: Option<QueuedHandler>,
}

impl Calls {
    /// Implements [`afdg_agent::host::TurnView::report_restart`].
    pub fn report_restart(&self) {
        self.inner.runs().begin_next(Duration::ZERO);
        self.inner.transaction.get().inspect(|transaction| transaction.restart());
    }

    /// Lets the turn's waits for its host count towards the limit on its type's waiting messages.
    pub fn count_queueing_in(&self, handlers: &RunningHandlers) {
        self.inner.runs().queueing.handlers = Some(handlers.clone());
    }

    /// Implements [`afdg_agent::host::TurnView::set_queued`].
    pub fn set_queued(&self, is_queued: bool) {
        let (runs, now) = (&mut *self.inner.runs(), Instant::now());
        match (runs.queueing.since, is_queued) {
            (None, true) => {
                (runs.queueing.since, runs.waiting) = (Some(now), runs.waiting + 1);
                runs.queueing.entry = runs.queueing.handlers.as_ref().map(RunningHandlers::queue);
            }
            (Some(since), false) => {
                runs.queueing.total += now - since;
                (runs.queueing.since, runs.queueing.entry) = (None, None);
                (runs.waiting, runs.waited) = (runs.waiting.saturating_sub(1), Some(now));
            }
            (None, false) | (Some(_), true) => {}
        }
    }

    /// Returns how long the turn has waited for its host's capacity.
    pub fn queued(&self) -> Duration {
        self.inner.runs().queueing.total
    }
}

impl Runs {
    /// Forgets how far the current run has got. The time limit of the next one begins after the pause.
    pub(super) fn begin_next(&mut self, pause: Duration) {
        self.known = self.made.calls().len();
        self.repeated.clear();
        self.steps.clear();
        self.has_caught_up = false;
        self.notes = Default::default();
        self.last_ordinal = None;
        self.waited = Some(Instant::now() + pause);
    }
}
