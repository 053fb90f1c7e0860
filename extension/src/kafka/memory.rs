//! Memory for records in transit. Clients wait for it in order, and slow clients lose it.

use super::limits::CONTENDED_TRANSFER_TIME_MAX;
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore},
    time::sleep,
};

/// Interval at which a waiting client evicts slow ones.
const EVICTION_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Memory {
    bytes: Arc<Semaphore>,
    contended: Arc<Notify>,
}

/// Released when dropped. The default is empty.
#[derive(Default)]
pub(super) struct Reservation(Option<(OwnedSemaphorePermit, Arc<Notify>)>);

impl Memory {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes: Arc::new(Semaphore::new(bytes_max)), contended: Arc::default() }
    }

    pub(super) fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        let permit = Arc::clone(&self.bytes).try_acquire_many_owned(bytes as u32).ok()?;
        Some(Reservation(Some((permit, Arc::clone(&self.contended)))))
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
