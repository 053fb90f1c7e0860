//! Memory for records in transit. Clients wait for it in order, and slow clients lose it.
//!
//! A consumer's *share* is a fraction of the free memory, so it shrinks as stalled consumers accumulate. Shares come from
//! only half of the memory. The other half remains for the one batch without which a consumer can't advance.

use super::limits::CONTENDED_TRANSFER_TIME_MAX;
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore},
    time::sleep,
};

/// Interval at which a waiting client evicts slow ones.
const EVICTION_INTERVAL: Duration = Duration::from_millis(100);
/// A share is this fraction of the memory that is free for shares.
const SHARE_DIVISOR: usize = 8;
/// Slow clients are evicted once a share is less than this fraction of the wanted size.
const SCARCE_DIVISOR: usize = 4;

pub(super) struct Memory {
    bytes_max: usize,
    bytes: Arc<Semaphore>,
    contended: Arc<Notify>,
}

/// Released when dropped. The default is empty.
#[derive(Default)]
pub(super) struct Reservation(Option<(OwnedSemaphorePermit, Arc<Notify>)>);

impl Memory {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, bytes: Arc::new(Semaphore::new(bytes_max)), contended: Arc::default() }
    }

    pub(super) fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        let permit = Arc::clone(&self.bytes).try_acquire_many_owned(bytes as u32).ok()?;
        Some(Reservation(Some((permit, Arc::clone(&self.contended)))))
    }

    pub(super) fn used(&self) -> usize {
        self.bytes_max - self.bytes.available_permits()
    }

    /// Returns the size that one consumer may take now.
    pub(super) fn share(&self) -> usize {
        self.bytes.available_permits().saturating_sub(self.bytes_max / 2) / SHARE_DIVISOR
    }

    /// Reserves a share of at most `bytes`, which may be empty. Never waits.
    pub(super) fn reserve_share(&self, bytes: usize) -> Reservation {
        let share = self.share();
        if share < bytes / SCARCE_DIVISOR {
            self.contended.notify_waiters();
        }
        self.try_reserve(share.min(bytes)).unwrap_or_default()
    }

    /// Grows a reservation of this memory to `bytes`. Returns `false` if too little is free.
    pub(super) fn try_grow(&self, reservation: &mut Reservation, bytes: usize) -> bool {
        let Some(mut added) = self.try_reserve(bytes.saturating_sub(reservation.bytes())) else {
            return false;
        };
        if let (Some((permit, _)), Some((held, _))) = (&mut added.0, reservation.0.take()) {
            permit.merge(held);
        }
        *reservation = added;
        true
    }

    /// Waits for memory. The caller must not have a reservation, or callers could wait for each other.
    pub(super) async fn reserve(&self, bytes: usize) -> Reservation {
        let mut acquired = std::pin::pin!(Arc::clone(&self.bytes).acquire_many_owned(bytes as u32));
        loop {
            match tokio::time::timeout(EVICTION_INTERVAL, &mut acquired).await {
                Ok(permit) => return Reservation(permit.ok().zip(Some(Arc::clone(&self.contended)))),
                Err(_) => self.contended.notify_waiters(),
            }
        }
    }
}

impl Reservation {
    pub(super) fn bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |(permit, _)| permit.num_permits())
    }

    pub(super) fn shrink_to(&mut self, bytes: usize) {
        if let Some((permit, _)) = &mut self.0 {
            drop(permit.split(permit.num_permits().saturating_sub(bytes)));
        }
    }

    /// Completes when a transfer that starts now has taken too long, and another client needs the memory.
    pub(super) async fn evicted(&self) {
        let Some((_, contended)) = &self.0 else { return std::future::pending().await };
        sleep(CONTENDED_TRANSFER_TIME_MAX).await;
        contended.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::limits::CATCH_UP_READ_BYTES;
    use futures::FutureExt;

    const OUTGOING_BYTES_MAX: usize = 128 * 1024 * 1024;

    #[tokio::test(start_paused = true)]
    async fn stalled_consumers_leave_room_for_others_and_are_evicted_although_nobody_waits() {
        let memory = Memory::new(OUTGOING_BYTES_MAX);
        let stalled: Vec<_> = (0..1_000).map(|_| memory.reserve_share(CATCH_UP_READ_BYTES)).collect();
        assert_eq!(stalled[0].bytes(), CATCH_UP_READ_BYTES);
        let mut evicted = std::pin::pin!(stalled[0].evicted());
        assert!(tokio::time::timeout(2 * CONTENDED_TRANSFER_TIME_MAX, &mut evicted).await.is_err());

        let mut other = memory.reserve_share(CATCH_UP_READ_BYTES);
        assert!(memory.try_grow(&mut other, OUTGOING_BYTES_MAX / 2));
        assert_eq!(other.bytes(), OUTGOING_BYTES_MAX / 2);
        assert!(evicted.now_or_never().is_some());
    }
}
