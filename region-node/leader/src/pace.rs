//! A limit on the messages of a type in the region, so that none waits long for the region itself.
//!
//! Besides its agent and its handler, a message waits for three things: until the region's task admits it, until a
//! thread starts its turn, and until its effects are committed. Under overload, these waits grow with the number of
//! admitted messages, for all types. So they are measured. If their mean exceeds the type's limit `wait_ms_max`, the
//! type gets only as many messages as the region completes in that time (Little's law: J. D. C. Little, "A Proof for
//! the Queuing Formula", 1961). While the waits are short again, the limit grows until it is no longer needed.
//!
//! Messages that wait for their own agent count towards the limit. Turns whose handlers run don't, so handlers that
//! wait long for other agents don't use it up. A handler that waits for a worker process does not run.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

/// Minimum throughput that is assumed for the limit, in messages per second, however slow the machine is.
const PER_SECOND_MIN: u64 = 20_000;
/// Minimum of the limit, in messages.
const MESSAGES_MIN: usize = 64;
/// Workers can be far slower than any machine. While handlers wait for them, the minimum is what they complete in this many
/// times the allowed wait, but at least [`HOSTED_MESSAGES_MIN`]. Otherwise, the admitted calls would outlast their deadlines.
const HOSTED_WAITS: f64 = 50.0;
const HOSTED_MESSAGES_MIN: usize = 256;
/// Interval over which waits are measured.
pub(crate) const INTERVAL: Duration = Duration::from_millis(100);
/// The limit grows by this fraction per interval with short waits.
const GROWTH_DIVISOR: usize = 8;
/// Maximum growth steps at once, because measurements can be late when little happens.
const GROWTH_STEPS_MAX: u128 = 8;

/// A wait of a message on its way through the region.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Hop {
    /// Until the region's task admits the message.
    Admission,
    /// Until a thread starts the turn, and from its end until the region's task learns of it.
    Turn,
    /// Until the turn's effects are committed.
    Commit,
}

#[derive(Debug, Default)]
pub(crate) struct Pace {
    /// Total wait and number of messages, by hop.
    waits: [(Duration, u32); 3],
    completed: usize,
    limit: Option<PaceLimit>,
    handlers: RunningHandlers,
}

/// The current limit and the reason for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PaceLimit {
    /// Messages that may be admitted at the same time.
    pub messages: usize,
    /// The measured wait.
    pub wait: Duration,
    pub wait_max: Duration,
    /// Approximate throughput with this limit, in messages per second.
    pub per_second: u64,
}

/// Counts the running handlers of one agent type. Shared with the threads that run them.
#[derive(Clone, Debug, Default)]
pub struct RunningHandlers(Arc<HandlerCounts>);

#[derive(Debug, Default)]
struct HandlerCounts {
    started: AtomicUsize,
    /// The started ones that wait for their host.
    queued: AtomicUsize,
}

/// A started handler that waits for its host. Does not count as running until this is dropped.
#[derive(Debug)]
pub struct QueuedHandler(RunningHandlers);

/// A running handler. Counted until it is dropped.
#[derive(Debug)]
pub struct RunningHandler(RunningHandlers);

impl RunningHandlers {
    pub fn start(&self) -> RunningHandler {
        self.0.started.fetch_add(1, Relaxed);
        RunningHandler(self.clone())
    }

    pub fn queue(&self) -> QueuedHandler {
        self.0.queued.fetch_add(1, Relaxed);
        QueuedHandler(self.clone())
    }

    fn queued(&self) -> usize {
        self.0.queued.load(Relaxed)
    }

    fn running(&self) -> usize {
        self.0.started.load(Relaxed).saturating_sub(self.queued())
    }
}

impl RunningHandler {
    /// Returns the handlers of its type.
    pub fn handlers(&self) -> &RunningHandlers {
        &self.0
    }
}

impl Drop for QueuedHandler {
    fn drop(&mut self) {
        self.0.0.queued.fetch_sub(1, Relaxed);
    }
}

impl Drop for RunningHandler {
    fn drop(&mut self) {
        self.0.0.started.fetch_sub(1, Relaxed);
    }
}

impl Pace {
    pub fn handlers(&self) -> RunningHandlers {
        self.handlers.clone()
    }

    pub fn record_wait(&mut self, hop: Hop, wait: Duration) {
        let (total, messages) = &mut self.waits[hop as usize];
        *total += wait;
        *messages += 1;
    }

    pub fn record_completed(&mut self) {
        self.completed += 1;
    }

    /// Adjusts the limit at the end of an interval, which has taken `elapsed`. `wait_max` is the type's limit on the
    /// mean wait, or 0 for no limit.
    pub fn adjust(&mut self, in_flight: usize, wait_max: Duration, elapsed: Duration) {
        let mean = |(total, messages): (Duration, u32)| total.checked_div(messages).unwrap_or_default();
        let wait = std::mem::take(&mut self.waits).into_iter().map(mean).sum::<Duration>();
        let per_second = std::mem::take(&mut self.completed) as f64 / elapsed.as_secs_f64();
        let (mut least, is_host_busy) = (messages_min(wait_max), self.handlers.queued() > 0);
        if is_host_busy {
            let completed = (per_second * HOSTED_WAITS * wait_max.as_secs_f64()) as usize;
            least = least.min(completed.max(HOSTED_MESSAGES_MIN));
        }
        // A busy host that has completed nothing has not shown that its waits are short.
        let is_unmeasured = is_host_busy && per_second == 0.0;
        if wait_max.is_zero() {
            self.limit = None;
        } else if wait > wait_max && self.waiting(in_flight) > least {
            let messages = (per_second * wait_max.as_secs_f64()) as usize;
            // With the minimum limit, the measured throughput is less than the region's capacity.
            let per_second = u64::max(per_second as u64, PER_SECOND_MIN);
            let messages = messages.max(least);
            self.limit = Some(PaceLimit { messages, wait, wait_max, per_second });
        } else if !is_unmeasured && let Some(limit) = &mut self.limit {
            for _ in 0..(elapsed.as_millis() / INTERVAL.as_millis()).min(GROWTH_STEPS_MAX) {
                limit.messages += limit.messages / GROWTH_DIVISOR;
                limit.per_second += limit.per_second / GROWTH_DIVISOR as u64;
            }
            limit.wait_max = wait_max;
            // No longer needed. It returns within an interval if the waits grow again.
            if limit.messages >= afdg_types::limits::REGION_IN_FLIGHT_MESSAGES_MAX {
                self.limit = None;
            }
        }
    }

    /// Returns `true` if the measurements can be discarded.
    pub fn is_unused(&self) -> bool {
        self.limit.is_none() && Arc::strong_count(&self.handlers.0) == 1
    }

    /// Checks whether another message may be admitted while `in_flight` are.
    pub fn check(&self, in_flight: usize) -> Result<(), PaceLimit> {
        match self.limit {
            Some(limit) if self.waiting(in_flight) >= limit.messages => Err(limit),
            _ => Ok(()),
        }
    }

    /// Returns `true` if half of the limit is used.
    pub fn is_half_used(&self, in_flight: usize, wait_max: Duration) -> bool {
        self.room_until_half(in_flight, wait_max) == 0
    }

    /// Returns how many more messages fit until half of the limit is used. Without a measured limit, the bound is
    /// three quarters of the minimum count, because a burst is admitted before its waits can be measured.
    pub fn room_until_half(&self, in_flight: usize, wait_max: Duration) -> usize {
        let half = match self.limit {
            Some(limit) => limit.messages.div_ceil(2),
            None => messages_min(wait_max).div_ceil(4) * 3,
        };
        if wait_max.is_zero() { usize::MAX } else { half.saturating_sub(self.waiting(in_flight)) }
    }

    /// Returns the number of messages that wait for the region, and their limit. `None` while there is no limit.
    pub fn use_of_limit(&self, in_flight: usize) -> Option<(usize, usize)> {
        self.limit.map(|limit| (self.waiting(in_flight), limit.messages))
    }

    fn waiting(&self, in_flight: usize) -> usize {
        in_flight.saturating_sub(self.handlers.running())
    }
}

fn messages_min(wait_max: Duration) -> usize {
    ((PER_SECOND_MIN as f64 * wait_max.as_secs_f64()) as usize).max(MESSAGES_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAIT_MAX: Duration = Duration::from_millis(50);
    const MANY: usize = 100_000;
    /// The minimum limit for [`WAIT_MAX`].
    const FEW: usize = 1_000;

    /// Ends an interval in which `completed` messages have each waited for `wait`.
    fn interval(pace: &mut Pace, completed: usize, wait: Duration) {
        for _ in 0..completed {
            pace.record_wait(Hop::Commit, wait);
            pace.record_completed();
        }
        pace.adjust(MANY, WAIT_MAX, INTERVAL);
    }

    #[test]
    fn long_waits_limit_messages_to_the_throughput_and_short_ones_lift_the_limit() {
        let mut pace = Pace::default();
        interval(&mut pace, 8_000, WAIT_MAX);
        assert_eq!(pace.check(MANY), Ok(()));
        interval(&mut pace, 8_000, 4 * WAIT_MAX);
        let limit = PaceLimit { messages: 4_000, wait: 4 * WAIT_MAX, wait_max: WAIT_MAX, per_second: 80_000 };
        assert_eq!(pace.check(3_999), Ok(()));
        assert_eq!(pace.check(4_000), Err(limit));
        assert!(!pace.is_half_used(1_999, WAIT_MAX) && pace.is_half_used(2_000, WAIT_MAX));
        interval(&mut pace, 1_000, WAIT_MAX / 2);
        assert_eq!(pace.check(4_499), Ok(()));
        assert!(pace.check(4_500).is_err());
        let mut intervals = 0;
        while pace.check(MANY).is_err() {
            interval(&mut pace, 1_000, WAIT_MAX / 2);
            intervals += 1;
        }
        assert!((10..40).contains(&intervals), "{intervals}");
        assert!(pace.is_unused());
    }

    #[test]
    fn a_slow_machine_admits_the_minimum_and_running_handlers_do_not_count() {
        let mut pace = Pace::default();
        pace.record_wait(Hop::Commit, 10 * WAIT_MAX);
        pace.adjust(FEW, WAIT_MAX, INTERVAL);
        assert_eq!(pace.check(MANY), Ok(()), "no more than the minimum was in flight");
        interval(&mut pace, 1, 10 * WAIT_MAX);
        assert_eq!(pace.check(FEW - 1), Ok(()));
        assert_eq!(pace.check(FEW).unwrap_err().per_second, PER_SECOND_MIN);
        let running = pace.handlers().start();
        assert_eq!(pace.check(FEW), Ok(()));
        assert!(!pace.is_unused());
        drop(running);
        assert!(pace.check(FEW).is_err());
        pace.adjust(MANY, Duration::ZERO, INTERVAL);
        assert_eq!(pace.check(MANY), Ok(()), "without a limit on the wait");
        assert!(!pace.is_half_used(MANY, Duration::ZERO));
        assert!(pace.is_half_used(FEW * 3 / 4, WAIT_MAX) && !pace.is_half_used(FEW * 3 / 4 - 1, WAIT_MAX));
    }

    #[test]
    fn handlers_that_wait_for_a_slow_host_count_and_lower_the_minimum() {
        let mut pace = Pace::default();
        let _started: Vec<_> = (0..600).map(|_| pace.handlers().start()).collect();
        let queued: Vec<_> = (0..590).map(|_| pace.handlers().queue()).collect();
        // 200 per second, for 50 times the allowed wait.
        interval(&mut pace, 20, 10 * WAIT_MAX);
        assert_eq!((pace.check(509), pace.check(510).unwrap_err().messages), (Ok(()), 500));
        interval(&mut pace, 1, 10 * WAIT_MAX);
        interval(&mut pace, 0, Duration::ZERO);
        assert_eq!(pace.check(600).unwrap_err().messages, HOSTED_MESSAGES_MIN);
        drop(queued);
        assert_eq!(pace.check(600), Ok(()));
    }

    #[test]
    fn the_waits_of_all_hops_add_up_and_the_limit_grows_with_time() {
        let mut pace = Pace::default();
        for hop in [Hop::Admission, Hop::Turn, Hop::Commit] {
            pace.record_wait(hop, WAIT_MAX / 2);
        }
        pace.adjust(MANY, WAIT_MAX, INTERVAL);
        assert!(pace.check(FEW).is_err());
        pace.adjust(0, WAIT_MAX, 2 * INTERVAL);
        assert_eq!(pace.check(1_264), Ok(()), "1,000, 1,125, 1,265");
        assert!(pace.check(1_265).is_err());
    }
}
