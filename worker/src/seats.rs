//! Limits the runs to which a worker owes an answer.
//!
//! A worker answers in order, so each run waits for all that have a seat. A shared worker therefore has as many seats as it
//! has answered runs in the last tick. Further turns wait in the pool, where agent types take turns.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The seats of a shared worker. Runs that wait for calls, actions or promises hold none, because call chains would deadlock.
pub(crate) const SHARED_MAX: usize = 256;
/// Enough to share frames, so that a fast worker has all its seats after one tick.
const SHARED_MIN: usize = 8;

pub(crate) struct Seats {
    free: Arc<Semaphore>,
    max: usize,
    /// The number of seats, without `surplus`.
    count: AtomicUsize,
    /// Number of taken seats that disappear when they are returned.
    surplus: AtomicUsize,
    taken: AtomicUsize,
    /// Since the last [`Seats::adjust`].
    returned: AtomicUsize,
}

/// One taken seat.
pub(crate) struct Taken {
    seats: Arc<Seats>,
    permit: Option<OwnedSemaphorePermit>,
}

impl Seats {
    pub fn new(max: usize) -> Arc<Self> {
        let (surplus, taken, returned) = Default::default();
        Arc::new(Self {
            free: Arc::new(Semaphore::new(max)),
            max,
            count: max.into(),
            surplus,
            taken,
            returned,
        })
    }

    pub fn try_take(self: &Arc<Self>) -> Option<Taken> {
        Arc::clone(&self.free).try_acquire_owned().ok().map(|permit| self.taken(permit))
    }

    /// Waits for a seat. Returns `None` once the seats are closed.
    pub async fn take(self: &Arc<Self>) -> Option<Taken> {
        Arc::clone(&self.free).acquire_owned().await.ok().map(|permit| self.taken(permit))
    }

    pub fn free(&self) -> usize {
        self.free.available_permits()
    }

    pub fn is_any_taken(&self) -> bool {
        self.taken.load(Relaxed) > 0
    }

    pub fn close(&self) {
        self.free.close();
    }

    pub fn is_closed(&self) -> bool {
        self.free.is_closed()
    }

    /// Sets the number of seats to that of the answers since the last call. Only one task may call this.
    pub fn adjust(&self) {
        let wanted = self.returned.swap(0, Relaxed).max(SHARED_MIN).min(self.max);
        let existing = self.count.swap(wanted, Relaxed) + self.surplus.swap(0, Relaxed);
        self.free.add_permits(wanted.saturating_sub(existing));
        let surplus = existing.saturating_sub(wanted);
        self.surplus.store(surplus - self.free.forget_permits(surplus), Relaxed);
    }

    fn taken(self: &Arc<Self>, permit: OwnedSemaphorePermit) -> Taken {
        self.taken.fetch_add(1, Relaxed);
        Taken { seats: Arc::clone(self), permit: Some(permit) }
    }
}

impl Drop for Taken {
    fn drop(&mut self) {
        let Seats { surplus, taken, returned, .. } = &*self.seats;
        taken.fetch_sub(1, Relaxed);
        returned.fetch_add(1, Relaxed);
        if surplus.try_update(Relaxed, Relaxed, |surplus| surplus.checked_sub(1)).is_ok()
            && let Some(permit) = self.permit.take()
        {
            permit.forget();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seats_follow_the_answers_even_while_all_are_taken() {
        let seats = Seats::new(SHARED_MAX);
        let take_all = || std::iter::from_fn(|| seats.try_take()).collect::<Vec<_>>();
        let mut taken = take_all();
        taken.truncate(SHARED_MAX - 20);
        taken.extend(take_all());
        seats.adjust();
        taken.truncate(20);
        assert_eq!(seats.free(), 0);
        taken.clear();
        assert_eq!((seats.free(), seats.is_any_taken()), (20, false));
        seats.adjust();
        assert_eq!(seats.free(), SHARED_MAX);
        seats.adjust();
        assert_eq!(seats.free(), SHARED_MIN);
    }
}
