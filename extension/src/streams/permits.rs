//! Limits on the runs of streaming methods, of which each client gets only a share. A run waits instead of being refused.

use crate::who::Holder;
use afdg_types::{
    RateLimiter,
    shares::{ByCaller, open_part},
};
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::Instant,
};

/// Runs that a client with `--per-second` gets for each message that it may send.
const RUNS_PER_MESSAGE: u32 = 10;
/// Unused runs accumulate for this time.
const SAVED_UP: Duration = Duration::from_secs(1);

/// A client that has only a share of the runs.
pub(super) struct Payer {
    pub(super) holder: Holder,
    /// The limiter of all streams of the client, and the interval between two runs.
    pace: Option<(Arc<Pace>, Duration)>,
}

pub(super) struct Pace {
    limiter: Mutex<RateLimiter>,
    began: Instant,
}

/// Limits the runs at the same time. The semaphores are fair, and never closed.
pub(super) struct Permits {
    all: Semaphore,
    max: usize,
    of_holders: Mutex<ByCaller<Semaphore>>,
}

impl Payer {
    pub(super) fn new(holder: Holder, per_second_max: Option<u32>, paces: &mut ByCaller<Pace>) -> Self {
        let pace = per_second_max.map(|max| {
            let pace = paces
                .get_or_insert_with(&holder, || Pace { limiter: Mutex::default(), began: Instant::now() });
            (pace, Duration::from_secs(1) / max.saturating_mul(RUNS_PER_MESSAGE))
        });
        Self { holder, pace }
    }

    /// Waits until the client's rate allows another run.
    pub(super) async fn pace(&self) {
        let Some((pace, interval)) = &self.pace else { return };
        let wait = {
            let (mut limiter, now) = (pace.limiter.lock(), pace.began.elapsed());
            let wait = limiter.wait(now, SAVED_UP);
            limiter.take(now, *interval);
            wait
        };
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
    }
}

impl Permits {
    pub(super) fn new(max: usize) -> Self {
        Self { all: Semaphore::new(max), max, of_holders: Mutex::default() }
    }

    /// Returns the permits of one client. A run needs one of them before it calls `acquire`.
    pub(super) fn share_of(&self, payer: &Payer) -> Arc<Semaphore> {
        self.of_holders.lock().get_or_insert_with(&payer.holder, || Semaphore::new(open_part(self.max)))
    }

    pub(super) async fn acquire(&self) -> Option<SemaphorePermit<'_>> {
        self.all.acquire().await.ok()
    }
}
