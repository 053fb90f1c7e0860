//! Permits to run code that may block a worker thread of the runtime.

use crate::gather::wake_kept;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

/// The worker threads of a process's runtime. Each may be lent to code that may block it, except for one,
/// which keeps serving all other tasks.
#[derive(Debug)]
pub struct ServingThreads {
    lent_max: usize,
    lent: AtomicUsize,
    /// Number of tasks that wait for a permit.
    waiting: AtomicUsize,
    given_back: Notify,
    /// The task that resumes gathering tasks whose thread is blocked.
    _wakes_kept: Option<AbortOnDropHandle<()>>,
}

/// A permit to block the current thread. Returned on drop.
#[derive(Debug)]
pub struct LentThread<'a>(&'a ServingThreads);

impl Drop for LentThread<'_> {
    fn drop(&mut self) {
        self.0.lent.fetch_sub(1, SeqCst);
        if self.0.waiting.load(SeqCst) > 0 {
            self.0.given_back.notify_waiters();
        }
    }
}

impl ServingThreads {
    /// Creates the permits for the current runtime: one less than it has worker threads. If there is only one
    /// thread, or no runtime, the number of permits is unlimited.
    pub fn here() -> Self {
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) if runtime.metrics().num_workers() > 1 => Self {
                _wakes_kept: Some(AbortOnDropHandle::new(runtime.spawn(wake_kept()))),
                ..Self::with_lent_max(runtime.metrics().num_workers() - 1)
            },
            _ => Self::with_lent_max(usize::MAX),
        }
    }

    pub fn with_lent_max(lent_max: usize) -> Self {
        Self {
            lent_max,
            lent: AtomicUsize::new(0),
            waiting: AtomicUsize::new(0),
            given_back: Notify::new(),
            _wakes_kept: None,
        }
    }

    /// Returns a permit to block the current thread, or `None` if there is none left.
    pub fn lend(&self) -> Option<LentThread<'_>> {
        if self.lent.fetch_add(1, SeqCst) < self.lent_max {
            return Some(LentThread(self));
        }
        self.lent.fetch_sub(1, SeqCst);
        None
    }

    pub fn all_are_lent(&self) -> bool {
        self.lent.load(SeqCst) >= self.lent_max
    }

    /// Waits until a permit may be available.
    pub async fn given_back(&self) {
        struct Waiting<'a>(&'a AtomicUsize);
        impl Drop for Waiting<'_> {
            fn drop(&mut self) {
                self.0.fetch_sub(1, SeqCst);
            }
        }
        self.waiting.fetch_add(1, SeqCst);
        let _waiting = Waiting(&self.waiting);
        let given_back = self.given_back.notified();
        // `given_back` is only notified of permits that are returned after its creation, so check for earlier
        // ones.
        if self.all_are_lent() {
            given_back.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{sync::Arc, time::Duration};

    #[tokio::test]
    async fn no_more_are_lent_than_may_and_who_waits_hears_of_one_that_comes_back() {
        let threads = Arc::new(ServingThreads::with_lent_max(1));
        let lent = threads.lend().unwrap();
        assert!(threads.lend().is_none() && threads.all_are_lent());
        let waiting = Arc::clone(&threads);
        let waiting = tokio::spawn(async move { waiting.given_back().await });
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        drop(lent);
        tokio::time::timeout(Duration::from_secs(30), waiting).await.unwrap().unwrap();
        assert!(threads.lend().is_some());
    }
}
