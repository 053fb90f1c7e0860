//! The named limits of a [`TestGrid`]. Its time stands still while actions run, so they have no rate.

use super::TestGrid;
use crate::host::Permit;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

impl TestGrid {
    /// Lets the [named limit](crate::Action::limit) allow this many attempts at once. 0 allows any number, and so does a limit
    /// that the test has not set.
    pub fn set_limit(&self, name: &str, at_once: u32) {
        let limits = &mut self.state().limits;
        match at_once {
            0 => limits.remove(name),
            _ => limits.insert(name.to_owned(), Arc::new(Semaphore::new(at_once as usize))),
        };
    }

    pub(super) async fn acquire_permit(&self, limit: &str) -> Option<Box<dyn Permit>> {
        let permits = self.state().limits.get(limit).cloned()?;
        Some(Box::new(permits.acquire_owned().await.ok()?))
    }
}

impl Permit for OwnedSemaphorePermit {
    fn release(self: Box<Self>) {}
}
