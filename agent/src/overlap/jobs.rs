//! The actions and calls among a handler's overlapping operations.

use super::Outcome;
use crate::{
    Attempt,
    action::EncodedAction,
    call::Target,
    error::CallError,
    host::{TurnFailure, TurnView},
};
use afdg_types::limits::{ACTIONS_PARALLEL_MAX, TURN_CALLS_PARALLEL_MAX};
use futures::{
    StreamExt,
    future::{AbortHandle, Abortable, BoxFuture},
    stream::FuturesUnordered,
};
use std::{
    collections::BTreeMap,
    sync::Arc,
    task::{Context, Poll},
};

/// An action or a call that has not started.
pub(crate) enum Job {
    Action { action: EncodedAction<'static>, first: Attempt, is_recorded: bool },
    Call { ordinal: u32, target: Result<Target, CallError>, until_ms: Option<u64> },
}

type Started = Abortable<BoxFuture<'static, (u32, Result<Outcome, TurnFailure>)>>;

/// The jobs that have not ended, by handle. They only make progress while [`Jobs::poll`] is called.
#[derive(Default)]
pub(crate) struct Jobs {
    actions: Lane,
    calls: Lane,
    running: FuturesUnordered<Started>,
}

#[derive(Default)]
struct Lane {
    queued: BTreeMap<u32, Job>,
    running: BTreeMap<u32, AbortHandle>,
}

impl Jobs {
    pub fn add(&mut self, handle: u32, job: Job) {
        let lane = if matches!(job, Job::Action { .. }) { &mut self.actions } else { &mut self.calls };
        lane.queued.insert(handle, job);
    }

    /// Forgets a job. If it runs, it is dropped at the next poll.
    pub fn remove(&mut self, handle: u32) {
        for lane in [&mut self.actions, &mut self.calls] {
            lane.queued.remove(&handle);
            lane.running.remove(&handle).inspect(|running| running.abort());
        }
    }

    /// Drops the removed jobs now, unless others are running.
    pub fn drop_removed(&mut self) {
        if !self.has_running_actions() && !self.has_running_calls() {
            self.running.clear();
        }
    }

    pub fn has_running_actions(&self) -> bool {
        !self.actions.running.is_empty()
    }

    pub fn has_running_calls(&self) -> bool {
        !self.calls.running.is_empty()
    }

    /// Returns the handles of the jobs that may start now, oldest first.
    pub fn startable(&self) -> Vec<u32> {
        let first = |lane: &Lane, max: usize| -> Vec<u32> {
            lane.queued.keys().take(max.saturating_sub(lane.running.len())).copied().collect()
        };
        [first(&self.actions, ACTIONS_PARALLEL_MAX), first(&self.calls, TURN_CALLS_PARALLEL_MAX)].concat()
    }

    /// Returns `true` if the job has not started, and would have an effect that the turn has to account for.
    pub fn has_effect(&self, handle: u32) -> bool {
        let action = self.actions.queued.get(&handle);
        self.calls.queued.contains_key(&handle)
            || matches!(action, Some(Job::Action { is_recorded: true, .. }))
    }

    /// Starts a job, unless it has started.
    pub fn start(&mut self, handle: u32, view: &Arc<dyn TurnView>) {
        for lane in [&mut self.actions, &mut self.calls] {
            let Some(job) = lane.queued.remove(&handle) else { continue };
            let (view, (abort, registration)) = (Arc::clone(view), AbortHandle::new_pair());
            let work = Box::pin(async move { (handle, job.run(&*view).await) });
            self.running.push(Abortable::new(work, registration));
            lane.running.insert(handle, abort);
        }
    }

    /// Returns the next job that has ended.
    pub fn poll(&mut self, context: &mut Context<'_>) -> Option<(u32, Result<Outcome, TurnFailure>)> {
        loop {
            let Poll::Ready(Some(ended)) = self.running.poll_next_unpin(context) else { return None };
            if let Ok((handle, result)) = ended {
                self.remove(handle);
                return Some((handle, result));
            }
        }
    }
}

impl Job {
    async fn run(self, view: &dyn TurnView) -> Result<Outcome, TurnFailure> {
        match self {
            Self::Action { mut action, first, is_recorded } => {
                let name = action.name().to_owned();
                let timed = action.timed(&name, first, view);
                if !is_recorded {
                    return timed.run.await.map(|result| Outcome::Computed(Some(result)));
                }
                let result = view.run_actions(vec![timed]).await?.pop();
                let lacks = || TurnFailure::Step(format!("the view has returned no result for '{name}'"));
                result.map(Outcome::Action).ok_or_else(lacks)
            }
            Self::Call { target: Err(error), .. } => Ok(Outcome::Call(Err(error.into()))),
            Self::Call { ordinal, target: Ok(Target { agent, method, request }), until_ms } => {
                Ok(Outcome::Call(match until_ms {
                    None => view.call(ordinal, agent, &method, request).await,
                    Some(until_ms) => view.call_until(ordinal, agent, &method, request, until_ms).await,
                }))
            }
        }
    }
}
