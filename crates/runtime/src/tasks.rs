//! Background tasks, each with a policy for its end.

use futures::{FutureExt, future::BoxFuture};
use std::{future::Future, sync::Arc, time::Duration};
use tokio::sync::watch;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

/// What the end of a task means for its server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnEnd {
    /// The task may end at any time. A panic is logged.
    Finish,
    /// The task may end at any time, but a panic stops the server, because others wait for the unfinished
    /// work.
    PanicStopsServer,
    /// The server can't continue without the task: a panic, or any end before the drain, stops the server.
    StopServer,
}

/// The background tasks of one server. They are all spawned here, and end together. Cheap to clone.
#[derive(Clone)]
pub struct Tasks {
    tracker: TaskTracker,
    drain: CancellationToken,
    failure: Arc<watch::Sender<Option<String>>>,
}

impl Default for Tasks {
    fn default() -> Self {
        Self::new()
    }
}

impl Tasks {
    pub fn new() -> Self {
        Self {
            tracker: TaskTracker::new(),
            drain: CancellationToken::new(),
            failure: Arc::new(watch::Sender::new(None)),
        }
    }

    /// Spawns `task`. When the drain begins, the task is dropped at its next await point. To let a task
    /// finish its work, use [`Tasks::spawn_until_done`].
    pub fn spawn(&self, name: &'static str, on_end: OnEnd, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(name, on_end, until(self.drain.clone(), task.boxed()).boxed());
    }

    /// Spawns `task`, which has to end by itself once [`Tasks::draining`] is cancelled.
    pub fn spawn_until_done(
        &self,
        name: &'static str,
        on_end: OnEnd,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        self.spawn_boxed(name, on_end, task.boxed());
    }

    /// Not generic, so that tokio's code for tasks is compiled once and not for each task.
    fn spawn_boxed(&self, name: &'static str, on_end: OnEnd, task: BoxFuture<'static, ()>) {
        let this = self.clone();
        self.tracker.spawn(async move {
            // A separate tokio task, so that a panic arrives here as an error.
            let result = tokio::spawn(task).await;
            let failed = match (&result, on_end) {
                (Err(error), _) if error.is_panic() => {
                    tracing::error!(task = name, %error, "a task panicked");
                    on_end != OnEnd::Finish
                }
                (_, OnEnd::StopServer) => !this.drain.is_cancelled(),
                (_, OnEnd::Finish | OnEnd::PanicStopsServer) => false,
            };
            if failed {
                this.fail(format!("the task '{name}' ended"));
            }
        });
    }

    /// Stops the server, because something essential has failed. Only the first reason is kept.
    pub fn fail(&self, why: String) {
        self.failure.send_if_modified(|failure| {
            let first = failure.is_none();
            failure.get_or_insert(why);
            first
        });
    }

    /// Returns whether [`Tasks::fail`] was called.
    pub fn is_failing(&self) -> bool {
        self.failure.borrow().is_some()
    }

    /// Waits until the server can't continue, and returns the reason.
    pub async fn failed(&self) -> String {
        let mut failure = self.failure.subscribe();
        loop {
            if let Some(why) = failure.borrow_and_update().clone() {
                return why;
            }
            if failure.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Returns a token that is cancelled when the drain begins.
    pub fn draining(&self) -> CancellationToken {
        self.drain.clone()
    }

    /// Begins the drain and waits until all tasks have ended. Returns `false` if this takes longer than
    /// `limit`.
    pub async fn drain(&self, limit: Duration) -> bool {
        self.drain.cancel();
        self.tracker.close();
        tokio::time::timeout(limit, self.tracker.wait()).await.is_ok()
    }
}

/// Runs `task` until it ends or the drain begins.
async fn until(drain: CancellationToken, task: BoxFuture<'static, ()>) {
    tokio::select! {
        () = drain.cancelled() => {}
        () = task => {}
    }
}
