//! The task of one agent that has subscriptions. It keeps one watch open, and starts the runs that are due.
//!
//! No run starts before the first watch has returned a token. Each later change therefore ends a watch, and is followed by
//! another run. A watch that ends at its time limit counts as a change too, because a leader that is cut off from its
//! region reports none.

use super::{
    Hub,
    groups::{Batch, Groups, Identity, Key, Member, Outcome},
    permits::Permits,
    run::Runner,
};
use afdg_types::{AgentRef, Backoff, CallError, Code};
use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use std::{sync::Arc, time::Duration};
use tokio::{sync::mpsc, time::Instant};

/// Time limit of a watch, before jitter. The average is 30 s.
const WATCH_TIME_MAX: Duration = Duration::from_secs(40);
/// Pause between two watches. The changes of a busy agent in this time share one run.
const WATCH_PAUSE: Duration = Duration::from_millis(5);
/// Backoff after failed watches. It is also the interval at which an agent is polled whose node refuses watches.
const WATCH_RETRIES: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));

/// The queue of a feed. Bounded, because each subscription has at most one command of each kind in it.
pub(super) type Commands = mpsc::UnboundedSender<Command>;

/// Boxed, because the queue of each feed allocates room for 32 commands.
pub(super) enum Command {
    Join(Box<(Key, u64, Member)>),
    Leave(Box<(Key, u64, Identity)>),
}

pub(super) struct Feed {
    hub: Arc<Hub>,
    agent: AgentRef,
    /// The permits for runs of the agent's type.
    of_type: Arc<Permits>,
    groups: Groups,
    /// The token of the last watch, or 0.
    seen: u64,
    /// Number of consecutive watches that have failed.
    failures: u32,
    /// A node has answered a watch.
    may_run: bool,
}

impl Feed {
    pub(super) fn new(hub: Arc<Hub>, agent: AgentRef, of_type: Arc<Permits>) -> Self {
        Self { hub, agent, of_type, groups: Groups::default(), seen: 0, failures: 0, may_run: false }
    }

    /// Returns when the last subscription is dropped.
    pub(super) async fn serve(mut self, mut commands: mpsc::UnboundedReceiver<Command>) {
        let runner = Runner::new(Arc::clone(&self.hub), self.agent.clone(), Arc::clone(&self.of_type));
        let mut runs: FuturesUnordered<BoxFuture<'_, (Batch, Outcome)>> = FuturesUnordered::new();
        let mut watch = self.watch_after(Duration::ZERO);
        loop {
            tokio::select! {
                biased;
                watched = &mut watch => {
                    let pause = self.record_watch(watched);
                    watch = self.watch_after(pause);
                }
                Some((batch, outcome)) = runs.next() => self.groups.end_run(batch, &outcome),
                command = commands.recv() => match command {
                    Some(command) => self.handle(command),
                    None => break,
                },
            }
            // Subscriptions that have asked at the same time share a run.
            while let Ok(command) = commands.try_recv() {
                self.handle(command);
            }
            if self.may_run {
                for batch in self.groups.start_runs() {
                    // Boxed, because even an empty set allocates room for one future.
                    runs.push(runner.run(batch).boxed());
                }
            }
        }
        self.hub.remove_feed(&self.agent);
    }

    fn handle(&mut self, command: Command) {
        match command {
            Command::Join(joining) => {
                let (key, id, member) = *joining;
                self.groups.join(key, id, member);
            }
            Command::Leave(leaving) => {
                let (key, id, identity) = *leaving;
                self.groups.leave(key, id, identity);
            }
        }
    }

    fn watch_after(&self, pause: Duration) -> BoxFuture<'static, Result<u64, CallError>> {
        let (hub, agent, seen) = (Arc::clone(&self.hub), self.agent.clone(), self.seen);
        Box::pin(async move {
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            let deadline = Instant::now() + hub.source.jittered(WATCH_TIME_MAX);
            hub.source.watch(agent, seen, deadline).await
        })
    }

    /// Records the result of a watch, and returns the pause before the next one.
    fn record_watch(&mut self, watched: Result<u64, CallError>) -> Duration {
        match &watched {
            // Runs would only wait for a leader, and hold permits that other agents need.
            Err(CallError::Grid(error)) if error.reason.code() == Code::DeadlineExceeded => self.seen = 0,
            // An overloaded node refuses the watch. The agent is polled then.
            Ok(_) | Err(_) => {
                self.may_run = true;
                self.groups.record_change();
            }
        }
        if let Ok(token) = watched {
            (self.seen, self.failures) = (token, 0);
            return WATCH_PAUSE;
        }
        self.failures = self.failures.saturating_add(1);
        self.hub.source.jittered(WATCH_RETRIES.pause(self.failures))
    }
}
