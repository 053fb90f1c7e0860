//! A pool for blocking work that uses as few threads as it can.
//!
//! tokio's pool wakes the thread that has waited longest. Under steady load, it therefore keeps as many threads as its largest
//! burst has needed, and spreads the work over all of them. Each thread that reads or writes rows holds about 4 MiB of the
//! allocator's partly used pages, so a node's memory would grow with every larger burst. This pool wakes the thread that has
//! worked last, and the others end.

use crate::Blocking;
use async_trait::async_trait;
use parking_lot::Mutex;
use std::{
    collections::VecDeque,
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Arc, LazyLock, mpsc},
    thread::{self, ThreadId},
    time::Duration,
};
use tokio::{runtime::Handle, sync::oneshot};

/// Maximum number of threads, the same as in tokio's pool. Further jobs are queued.
const THREADS_MAX: usize = 512;
/// A thread ends after this long without work.
const IDLE_MAX: Duration = Duration::from_secs(2);

/// Like tokio's `spawn_blocking`, work runs within the caller's runtime, and even if the caller is cancelled. Unlike there,
/// dropping the runtime does not wait for the work, and a paused clock advances while it runs.
pub(crate) struct ThreadPool(Arc<Shared>);

struct Shared {
    threads_max: usize,
    idle_max: Duration,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    threads: usize,
    /// A stack of idle threads, with the most recently used one on top. Empty while jobs are waiting.
    idle: Vec<(ThreadId, mpsc::Sender<Job>)>,
    waiting: VecDeque<Job>,
}

struct Job {
    work: Box<dyn FnOnce() + Send>,
    runtime: Handle,
    ended: oneshot::Sender<io::Result<()>>,
}

impl ThreadPool {
    /// Returns the pool that all servers of this process share.
    pub(crate) fn of_process() -> Self {
        static POOL: LazyLock<ThreadPool> = LazyLock::new(|| ThreadPool::new(THREADS_MAX, IDLE_MAX));
        Self(Arc::clone(&POOL.0))
    }

    fn new(threads_max: usize, idle_max: Duration) -> Self {
        Self(Arc::new(Shared { threads_max, idle_max, state: Mutex::default() }))
    }

    /// Fails only if there is no thread, and the system refuses to start one.
    fn submit(&self, job: Job) -> io::Result<()> {
        let mut state = self.0.state.lock();
        if let Some((_, thread)) = state.idle.pop() {
            drop(state);
            return thread.send(job).map_err(|_| io::Error::other("a thread for blocking work has ended"));
        }
        if state.threads < self.0.threads_max {
            let shared = Arc::clone(&self.0);
            match thread::Builder::new().name("blocking".to_owned()).spawn(move || shared.serve()) {
                Ok(_) => state.threads += 1,
                Err(error) if state.threads == 0 => return Err(error),
                Err(_) => {}
            }
        }
        state.waiting.push_back(job);
        Ok(())
    }
}

#[async_trait]
impl Blocking for ThreadPool {
    async fn run(&self, work: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        let (ended, result) = oneshot::channel();
        self.submit(Job { work, runtime: Handle::current(), ended })?;
        result.await.map_err(io::Error::other)?
    }
}

impl Shared {
    /// Runs jobs on this thread until none has come for `idle_max`.
    fn serve(&self) {
        let (id, (sender, jobs)) = (thread::current().id(), mpsc::channel());
        let next_or_idle = || {
            let mut state = self.state.lock();
            let next = state.waiting.pop_front();
            if next.is_none() {
                state.idle.push((id, sender.clone()));
            }
            next
        };
        let mut next = next_or_idle();
        while let Some(Job { work, runtime, ended }) = next.or_else(|| self.wait(id, &jobs)) {
            let _entered = runtime.enter();
            let result = catch_unwind(AssertUnwindSafe(work));
            // Become idle before sending the result, so that the caller's next job reuses this thread.
            next = next_or_idle();
            // The caller may have been cancelled.
            let _ = ended.send(result.map_err(|_| io::Error::other("blocking work has panicked")));
        }
    }

    /// Returns the next job of an idle thread, or removes the thread from the pool.
    fn wait(&self, id: ThreadId, jobs: &mpsc::Receiver<Job>) -> Option<Job> {
        jobs.recv_timeout(self.idle_max).ok().or_else(|| {
            let mut state = self.state.lock();
            let Some(place) = state.idle.iter().position(|(idle, _)| *idle == id) else {
                // A caller has just chosen this thread.
                drop(state);
                return jobs.recv().ok();
            };
            state.idle.remove(place);
            state.threads -= 1;
            None
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::blocking;
    use futures::{FutureExt, future::try_join_all};
    use std::{collections::HashSet, sync::Barrier};

    fn pool(threads_max: usize, idle_max: Duration) -> (Arc<Shared>, Arc<dyn Blocking>) {
        let pool = ThreadPool::new(threads_max, idle_max);
        (Arc::clone(&pool.0), Arc::new(pool))
    }

    /// Runs jobs in groups of `at_once`, and returns their threads.
    async fn burst(threads: &Arc<dyn Blocking>, jobs: usize, at_once: usize) -> HashSet<ThreadId> {
        let barrier = Arc::new(Barrier::new(at_once));
        let jobs = std::iter::repeat_n(barrier, jobs).map(|barrier| {
            blocking(threads, move || {
                barrier.wait();
                thread::current().id()
            })
        });
        try_join_all(jobs).await.unwrap().into_iter().collect()
    }

    #[tokio::test]
    async fn after_a_burst_steady_work_stays_on_one_thread() {
        let (_, threads) = pool(THREADS_MAX, Duration::from_secs(600));
        assert_eq!(burst(&threads, 20, 20).await.len(), 20);
        let mut used = HashSet::new();
        for _ in 0..100 {
            used.extend(burst(&threads, 1, 1).await);
        }
        assert_eq!(used.len(), 1);
    }

    #[tokio::test]
    async fn the_threads_of_a_burst_end_while_steady_work_continues() {
        let (shared, threads) = pool(THREADS_MAX, Duration::from_millis(200));
        burst(&threads, 20, 20).await;
        let shrunk = async {
            while shared.state.lock().threads > 1 {
                burst(&threads, 1, 1).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), shrunk).await.unwrap();
    }

    #[tokio::test]
    async fn work_beyond_the_limit_waits_for_a_thread() {
        let (_, threads) = pool(3, Duration::from_secs(600));
        assert_eq!(burst(&threads, 30, 3).await.len(), 3);
    }

    #[tokio::test]
    async fn no_job_is_lost_to_a_thread_that_is_ending() {
        let (_, threads) = pool(2, Duration::ZERO);
        for number in 0..5_000 {
            assert_eq!(blocking(&threads, move || number).await.unwrap(), number);
        }
    }

    #[tokio::test]
    async fn work_outlasts_a_panic_and_its_caller_and_has_the_runtime() {
        let (_, threads) = pool(1, Duration::from_secs(600));
        let panicked = blocking(&threads, || -> u8 { panic!("as the test wants") }).await;
        assert!(panicked.unwrap_err().to_string().contains("panic"));
        let ((release, released), (sender, has_runtime)) = (mpsc::channel(), oneshot::channel());
        assert!(blocking(&threads, move || released.recv()).now_or_never().is_none());
        let queued = blocking(&threads, move || sender.send(Handle::try_current().is_ok()));
        assert!(queued.now_or_never().is_none());
        release.send(()).unwrap();
        assert!(has_runtime.await.unwrap());
    }
}
