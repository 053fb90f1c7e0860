//! Cluster time: the median of the catalog servers' wall clocks, except that it never goes back.
//!
//! The catalog's leader keeps cluster time, and all other servers follow it ([`ClusterClock`]). A new leader
//! continues with the time that it has followed before.
//!
//! Message ids, schedules and recorded replies contain earlier times. If cluster time went back, new message
//! ids would look older than ids that are already forgotten, and regions would refuse them. So cluster time
//! follows these rules:
//!
//! | median of the clocks | cluster time |
//! | --- | --- |
//! | within 1 s of cluster time | is not corrected |
//! | ahead of cluster time for a minute | steps forward |
//! | ahead by more than [`STEP_MS_MAX`] | is not corrected, because such a clock is wrong |
//! | behind cluster time | runs at half speed until the clocks have caught up |
//!
//! Cluster time is replicated once a minute. After a restart of the whole catalog, it starts no earlier than
//! the last replicated value.

use crate::soft::{Soft, View};
use afdg_runtime::{Apart, CLOCK_OFF_MS_MAX, Clock, ClusterClock};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// A catalog server counts as silent after this long without an announcement. It sends one every second.
pub(crate) const SERVER_SILENT: Duration = Duration::from_secs(5);
/// How long a new leader that does not know cluster time yet waits for the other servers' clocks.
const SETTLED_AFTER: Duration = Duration::from_secs(3);
/// Cluster time steps forward only after the clocks have been ahead for this long. Short errors have no
/// effect.
const STEP_AFTER: Duration = Duration::from_secs(60);
/// Longest step forward while the catalog runs: 30 days.
const STEP_MS_MAX: i64 = 30 * 24 * 3_600_000;
/// Start of 2025, milliseconds since the Unix epoch. An earlier time comes from a machine whose clock was
/// never set.
const PLAUSIBLE_MS_MIN: u64 = 1_735_689_600_000;
/// Interval of the corrections that make cluster time run at half speed.
const SLOW_EVERY: Duration = Duration::from_millis(100);

/// Keeps cluster time. Used by the catalog's leader only.
pub(crate) struct TimeKeeper {
    clock: Arc<ClusterClock>,
    /// Number of catalog servers.
    servers: usize,
    /// Time at which the clocks were first found ahead of cluster time.
    ahead_since: Option<Instant>,
    /// Time of the last correction, while cluster time runs at half speed.
    slowed_at: Option<Instant>,
}

impl TimeKeeper {
    pub(crate) fn new(clock: Arc<ClusterClock>, servers: usize) -> Self {
        Self { clock, servers, ahead_since: None, slowed_at: None }
    }

    /// Sets the number of catalog servers.
    pub(crate) fn set_servers(&mut self, servers: usize) {
        self.servers = servers;
    }

    /// Returns cluster time, once it is known.
    pub(crate) fn now_ms(&self) -> Option<u64> {
        self.clock.ahead_ms().map(|_| self.clock.now_ms())
    }

    /// Corrects cluster time if the clocks require it. `noted_ms` is the last replicated value, or 0.
    pub(crate) fn keep(&mut self, soft: &Soft, view: &View, noted_ms: u64, now: Instant) {
        let heard =
            view.servers.values().filter(|seen| now.saturating_duration_since(seen.at) < SERVER_SILENT);
        let mut ahead: Vec<i64> = heard.map(|seen| seen.clock_ahead_ms()).collect();
        let now_ms = signed(self.clock.now_ms());
        ahead.push(signed(self.clock.wall_ms()) - now_ms);
        if self.clock.ahead_ms().is_none() {
            let is_complete = ahead.len() >= self.servers;
            if is_complete || now.saturating_duration_since(view.since) >= SETTLED_AFTER {
                let least = if noted_ms == 0 { i64::MIN } else { signed(noted_ms) - now_ms };
                self.step(soft, first(self.servers, ahead, least));
            }
            return;
        }
        let by_ms = step(self.servers, ahead);
        if by_ms.unsigned_abs() <= CLOCK_OFF_MS_MAX {
            (self.ahead_since, self.slowed_at) = (None, None);
        } else if by_ms < 0 {
            self.ahead_since = None;
            self.slow_down(soft, by_ms, now);
        } else {
            self.slowed_at = None;
            let since = *self.ahead_since.get_or_insert(now);
            let was_never_set = self.clock.now_ms() < PLAUSIBLE_MS_MIN;
            let is_agreed = now.saturating_duration_since(since) >= STEP_AFTER && by_ms <= STEP_MS_MAX;
            if was_never_set || is_agreed {
                self.ahead_since = None;
                let apart = Apart(by_ms);
                afdg_types::sometimes!("time: the cluster's time steps forward");
                tracing::warn!(
                    "most of the catalog's clocks are {apart} the cluster's time, which steps forward"
                );
                self.step(soft, by_ms);
            }
        }
    }

    fn slow_down(&mut self, soft: &Soft, by_ms: i64, now: Instant) {
        let Some(last) = self.slowed_at else {
            self.slowed_at = Some(now);
            let apart = Apart(by_ms);
            afdg_types::sometimes!("time: the cluster's time runs at half speed");
            tracing::warn!(
                "most of the catalog's clocks are {apart} the cluster's time, which runs at half speed until they agree"
            );
            return;
        };
        let elapsed = now.saturating_duration_since(last);
        if elapsed >= SLOW_EVERY {
            self.slowed_at = Some(now);
            let back_ms = i64::try_from(elapsed.as_millis() / 2).unwrap_or(i64::MAX);
            self.step(soft, -back_ms.min(-by_ms));
        }
    }

    fn step(&self, soft: &Soft, by_ms: i64) {
        self.clock.step(by_ms);
        soft.time_moved(by_ms);
    }
}

/// Returns how far cluster time is ahead of this server's clock when the catalog has just started. The result
/// is at least `least`. If some clocks are not known, the earliest known one counts: cluster time that is
/// behind can be corrected by a step, but cluster time that is ahead can't step back.
fn first(servers: usize, mut ahead: Vec<i64>, least: i64) -> i64 {
    let median = step(servers, ahead.clone());
    ahead.sort_unstable();
    let chosen =
        if ahead.len() >= servers { Some(median) } else { ahead.into_iter().find(|ahead| *ahead >= least) };
    let by_ms = chosen.unwrap_or(least).max(least);
    if by_ms.unsigned_abs() <= CLOCK_OFF_MS_MAX { 0 } else { by_ms }
}

/// Returns the shortest step that moves cluster time into the range where the median of `servers` clocks can
/// be. `ahead` contains how far each known clock is ahead of cluster time.
fn step(servers: usize, mut ahead: Vec<i64>) -> i64 {
    ahead.sort_unstable();
    let middle = servers.saturating_sub(1) / 2;
    let missing = servers.saturating_sub(ahead.len());
    // The missing clocks may all be behind the known ones, or all ahead of them.
    let least = middle.checked_sub(missing).and_then(|place| ahead.get(place));
    let most = ahead.get(middle);
    0.max(least.copied().unwrap_or(i64::MIN)).min(most.copied().unwrap_or(i64::MAX))
}

fn signed(ms: u64) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX / 4)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

    const HOUR: i64 = 3_600_000;
    const NOW_MS: u64 = 1_793_491_200_000;

    #[test]
    fn one_wrong_clock_of_three_moves_nothing() {
        assert_eq!(step(3, vec![0, 5, HOUR]), 5);
        assert_eq!(step(3, vec![-HOUR, 0, 5]), 0);
        assert_eq!(step(3, vec![0, -HOUR, -HOUR + 5]), -HOUR + 5, "the leader's own clock is the wrong one");
        assert_eq!(step(3, vec![0, HOUR]), 0, "which of two is wrong can't be told");
        assert_eq!(step(3, vec![HOUR, HOUR + 5]), HOUR, "both say so");
        assert_eq!(step(3, vec![HOUR]), 0);
        assert_eq!(step(1, vec![HOUR]), HOUR);
        assert_eq!(step(5, vec![0, HOUR, HOUR, HOUR + 5, 1]), HOUR);
        assert_eq!(step(5, vec![0, HOUR, HOUR]), 0);
    }

    #[test]
    fn the_first_time_is_the_median_or_the_earliest_that_is_not_before_the_last() {
        const UNKNOWN: i64 = i64::MIN;
        assert_eq!(first(3, vec![0, 5, HOUR], UNKNOWN), 0);
        assert_eq!(first(3, vec![0, -HOUR, -HOUR], UNKNOWN), -HOUR);
        assert_eq!(first(3, vec![0, -HOUR], UNKNOWN), -HOUR, "a third clock may correct it");
        assert_eq!(first(3, vec![0, -HOUR], -60_000), 0, "it was later than that before");
        assert_eq!(first(3, vec![0, 5, 9], HOUR), HOUR, "the time never goes back");
        assert_eq!(first(1, vec![0], -60_000), 0);
    }

    struct SetByHand(AtomicU64);

    impl Clock for SetByHand {
        fn now_ms(&self) -> u64 {
            self.0.load(Relaxed)
        }
    }

    /// A catalog with a single server, whose wall clock is set by the test.
    struct Alone {
        wall: Arc<SetByHand>,
        keeper: TimeKeeper,
        soft: Soft,
        began: Instant,
    }

    impl Alone {
        fn new() -> Self {
            let wall = Arc::new(SetByHand(AtomicU64::new(NOW_MS)));
            let keeper = TimeKeeper::new(ClusterClock::new(wall.clone()), 1);
            Self { wall, keeper, soft: Soft::default(), began: Instant::now() }
        }

        /// Lets `seconds` pass with a wall clock that is `ahead_ms` ahead of the right time. Returns how far
        /// cluster time is ahead of the right time at the end.
        async fn pass(&mut self, seconds: u64, ahead_ms: i64) -> i64 {
            let mut last_ms = 0;
            for _ in 0..seconds * 2 {
                tokio::time::advance(Duration::from_millis(500)).await;
                let right_ms = NOW_MS + self.began.elapsed().as_millis() as u64;
                self.wall.0.store(right_ms.saturating_add_signed(ahead_ms), Relaxed);
                let now = Instant::now();
                self.keeper.keep(&self.soft, &View::new(self.began), 0, now);
                let now_ms = self.keeper.now_ms().unwrap();
                assert!(now_ms >= last_ms, "the time went back from {last_ms} to {now_ms}");
                last_ms = now_ms;
            }
            signed(last_ms) - signed(NOW_MS) - signed(self.began.elapsed().as_millis() as u64)
        }
    }

    #[tokio::test(start_paused = true)]
    async fn clocks_that_are_ahead_are_followed_after_a_minute_and_the_time_never_goes_back() {
        let mut alone = Alone::new();
        assert_eq!(alone.pass(10, 0).await, 0);
        assert_eq!(alone.pass(30, 8 * HOUR).await, 0, "a short error has no effect");
        assert_eq!(alone.pass(10, 0).await, 0);
        assert_eq!(alone.pass(59, HOUR).await, 0);
        assert_eq!(alone.pass(3, HOUR).await, HOUR);
        let ahead = alone.pass(600, 0).await;
        assert!((HOUR - 301_000..=HOUR - 299_000).contains(&ahead), "{ahead}");
        assert!(alone.pass(6_700, 0).await.unsigned_abs() <= CLOCK_OFF_MS_MAX);
        let ahead = alone.pass(120, 1_000 * 24 * HOUR).await;
        assert!(ahead.unsigned_abs() <= CLOCK_OFF_MS_MAX, "a clock that is years ahead is not followed");
    }
}
