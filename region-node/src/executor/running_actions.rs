//! Lets the running actions of a region end before its leadership moves. They would otherwise run a second time.

use afdg_types::RegionId;
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

/// Maximum time for which a leadership waits for actions. It leaves half of the chart's grace period for the rest of a stop.
pub const ACTIONS_GRACE: Duration = Duration::from_secs(30);
/// New actions begin again if nobody has asked for this long, because the move has happened or has been given up.
const LEASE: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The actions of a node's regions. Cheap to clone.
#[derive(Clone, Default)]
pub struct RunningActions(Arc<Mutex<BTreeMap<RegionId, OfRegion>>>);

#[derive(Default)]
struct OfRegion {
    running: usize,
    /// The first and the last time at which [`RunningActions::wind_down`] was called for the same move.
    asked: Option<(Instant, Instant)>,
}

/// An attempt of an action, or the wait for its record. Counts as running until it is dropped.
pub struct RunningAction(RunningActions, RegionId);

impl RunningActions {
    /// Keeps the region's new actions from beginning. Returns `true` once the leadership may move: if no action runs, or
    /// after [`ACTIONS_GRACE`]. The caller has to ask again at least once a second.
    pub fn wind_down(&self, region: RegionId) -> bool {
        let (mut regions, now) = (self.0.lock(), Instant::now());
        let own = regions.entry(region).or_default();
        let first = own.winding_down_since(now).unwrap_or(now);
        if own.running > 0 && own.winding_down_since(now).is_none() {
            tracing::info!(%region, actions = own.running, "the lead stays here until the running actions have ended");
        }
        own.asked = Some((first, now));
        own.running == 0 || now - first >= ACTIONS_GRACE
    }

    /// Lets new actions begin again at once.
    pub fn reopen(&self, region: RegionId) {
        self.0.lock().entry(region).and_modify(|own| own.asked = None);
    }

    /// Waits until an action may begin.
    pub async fn begin(&self, region: RegionId) -> RunningAction {
        loop {
            if let Some(running) = self.try_begin(region) {
                return running;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns `None` if no action may begin now.
    pub fn try_begin(&self, region: RegionId) -> Option<RunningAction> {
        let (mut regions, now) = (self.0.lock(), Instant::now());
        let own = regions.entry(region).or_default();
        // A move that keeps failing must not stop the actions for ever.
        if own.winding_down_since(now).is_some_and(|first| now - first <= ACTIONS_GRACE + LEASE) {
            return None;
        }
        own.running += 1;
        Some(RunningAction(self.clone(), region))
    }

    /// Counts a further attempt of an action that has begun.
    pub fn resume(&self, region: RegionId) -> RunningAction {
        self.0.lock().entry(region).or_default().running += 1;
        RunningAction(self.clone(), region)
    }
}

impl OfRegion {
    fn winding_down_since(&self, now: Instant) -> Option<Instant> {
        self.asked.filter(|(_, last)| now - *last < LEASE).map(|(first, _)| first)
    }
}

impl Drop for RunningAction {
    fn drop(&mut self) {
        self.0.0.lock().entry(self.1).and_modify(|own| own.running -= 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    const REGION: RegionId = RegionId(1);

    #[tokio::test(start_paused = true)]
    async fn a_move_waits_for_running_actions_and_delays_new_ones_of_its_region_for_a_while() {
        let actions = RunningActions::default();
        let running = actions.begin(REGION).await;
        assert!(!actions.wind_down(REGION));
        assert!(actions.begin(REGION).now_or_never().is_none());
        assert!(actions.begin(RegionId(2)).now_or_never().is_some());
        drop(running);
        assert!(actions.wind_down(REGION));

        let began = Instant::now();
        let _endless = actions.begin(REGION).await;
        assert_eq!(began.elapsed(), LEASE, "nobody has asked again");
        while !actions.wind_down(REGION) {
            sleep(POLL_INTERVAL).await;
        }
        assert_eq!(began.elapsed(), LEASE + ACTIONS_GRACE);
    }
}
