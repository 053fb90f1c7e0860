//! Execution of blocking work outside the runtime's worker threads.

use async_trait::async_trait;
use parking_lot::Mutex;
use std::{io, sync::Arc};

/// Runs work that accesses files or computes for a long time, without delaying other tasks.
#[async_trait]
pub trait Blocking: Send + Sync + 'static {
    /// Returns once the work is done. After an error, the work may not be complete.
    async fn run(&self, work: Box<dyn FnOnce() + Send>) -> io::Result<()>;
}

/// tokio's thread pool for blocking work, for tests whose runtime has to wait for that work.
#[derive(Debug)]
pub struct TokioBlocking;

#[async_trait]
impl Blocking for TokioBlocking {
    async fn run(&self, work: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        tokio::task::spawn_blocking(work).await.map_err(io::Error::other)
    }
}

/// Runs `work` on `threads` and returns its result. Fails if the work panicked or was not run.
pub async fn blocking<T: Send + 'static>(
    threads: &Arc<dyn Blocking>,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let result = Arc::new(Mutex::new(None));
    let place = Arc::clone(&result);
    let work = move || {
        let done = work();
        *place.lock() = Some(done);
    };
    threads.run(Box::new(work)).await?;
    let done = result.lock().take();
    done.ok_or_else(|| io::Error::other("blocking work was lost"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_work_returns_comes_back_and_a_panic_is_an_error() {
        let threads: Arc<dyn Blocking> = Arc::new(TokioBlocking);
        assert_eq!(blocking(&threads, || 7).await.unwrap(), 7);
        let panicked = blocking(&threads, || -> u8 { panic!("as the test wants") }).await;
        assert!(panicked.unwrap_err().to_string().contains("panic"));
    }
}
