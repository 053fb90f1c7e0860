//! Batching without timers.

use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::BTreeMap,
    future::Future,
    task::{Poll, Waker},
    time::Duration,
};
use tokio::sync::Notify;

/// Interval at which [`wake_kept`] looks for blocked tasks. A task is delayed by at most twice this time.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// The tasks that are in [`gather`] at the moment, in the order in which they started.
static GATHERING: Mutex<Gathering> =
    Mutex::new(Gathering { begun: 0, wakers: BTreeMap::new(), is_unwatched: false });
/// Notifies [`wake_kept`] that a task gathers after a pause.
static BEGINS: Notify = Notify::const_new();

struct Gathering {
    begun: u64,
    wakers: BTreeMap<u64, Waker>,
    /// [`wake_kept`] waits for [`BEGINS`], because no task gathers.
    is_unwatched: bool,
}

fn gathering() -> MutexGuard<'static, Gathering> {
    GATHERING.lock()
}

/// Yields once, so that all other ready tasks run first. What they produce can then share a frame, an entry
/// or an fsync with what is already waiting.
///
/// There is no timer. On an idle server the function returns immediately. The busier the server, the larger
/// the batches, and the lower the cost of each item.
///
/// tokio resumes a yielding task only on the thread on which it yielded. A handler without await points may
/// block that thread, so [`crate::ServingThreads`] runs a task that wakes the waiting one on another thread.
pub async fn gather() {
    let mut place = None;
    let mut yields = std::pin::pin!(tokio::task::yield_now());
    std::future::poll_fn(|context| match &place {
        // Woken by tokio or by `wake_kept`.
        Some(_) => Poll::Ready(()),
        None => {
            let yielded = yields.as_mut().poll(context);
            if yielded.is_pending() {
                place = Some(Place::take(context.waker().clone()));
            }
            yielded
        }
    })
    .await
}

/// A task's entry in [`GATHERING`]. Removed on drop.
struct Place(u64);

impl Place {
    fn take(waker: Waker) -> Self {
        let mut gathering = gathering();
        gathering.begun += 1;
        let number = gathering.begun;
        gathering.wakers.insert(number, waker);
        if std::mem::take(&mut gathering.is_unwatched) {
            BEGINS.notify_waiters();
        }
        Self(number)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let waker = gathering().wakers.remove(&self.0);
        // Dropped outside the lock: the waker may be the last reference to another gathering task, whose drop
        // takes the lock.
        drop(waker);
    }
}

/// Resumes gathering tasks on another thread if theirs is blocked. Never returns.
pub(crate) async fn wake_kept() {
    let mut seen = 0;
    loop {
        // Several servers in one process may wait. All of them are notified.
        let mut begins = std::pin::pin!(BEGINS.notified());
        begins.as_mut().enable();
        let is_idle = {
            let mut gathering = gathering();
            let is_idle = gathering.wakers.is_empty() && gathering.begun == seen;
            gathering.is_unwatched |= is_idle;
            is_idle
        };
        if is_idle {
            begins.await;
        }
        tokio::time::sleep(LOOK_EVERY).await;
        let (kept, begun) = {
            let gathering = gathering();
            let kept: Vec<Waker> = gathering.wakers.range(..=seen).map(|(_, waker)| waker.clone()).collect();
            (kept, gathering.begun)
        };
        seen = begun;
        kept.into_iter().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    };

    const PATIENCE: Duration = Duration::from_secs(30);

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn who_gathers_goes_on_though_what_runs_next_keeps_the_thread() {
        let serving = crate::ServingThreads::here();
        let stop = Arc::<AtomicBool>::default();
        let stops = Arc::clone(&stop);
        let gathers = tokio::spawn(async move {
            // Runs next on this thread, and no other thread can steal it.
            let _keeps = tokio::spawn(async move {
                while !stops.load(SeqCst) {
                    std::thread::sleep(Duration::from_millis(1));
                }
            });
            gather().await;
        });
        let gathered = tokio::time::timeout(PATIENCE, gathers).await;
        stop.store(true, SeqCst);
        gathered.expect("it goes on").unwrap();
        drop(serving);
    }
}
