//! The actions of this node that wait for a limit, or have one of its permits.
//!
//! The queues are only in memory. Each waiting action belongs to a recorded turn, which the region's next leader runs again.

use super::session::Session;
use afdg_agent::host::Permit;
use afdg_router::Router;
use afdg_runtime::{OnEnd, Tasks};
use afdg_types::{
    AgentError, AgentRef,
    limits::PERMIT_LEASE_MS,
    named_limits::{Actions, Arrival, LISTED_MAX, LimitedAction, Report},
};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{Notify, oneshot},
    time::Instant,
};

type Answer = Result<HeldPermit, AgentError>;

/// Cheap to clone.
#[derive(Clone)]
pub struct NamedLimits(Arc<Shared>);

struct Shared {
    router: Arc<Router>,
    tasks: Tasks,
    last_number: AtomicU64,
    /// By the limit's agent. Contains a queue for exactly as long as its session runs.
    queues: Mutex<BTreeMap<AgentRef, Arc<Queue>>>,
}

/// The actions of one limit.
#[derive(Default)]
pub(super) struct Queue {
    state: Mutex<State>,
    /// Notified when the last report is outdated in a way that affects who gets a permit.
    pub changed: Notify,
}

/// An arrival, and a number that is unique on this node.
type Key = (Arrival, u64);

#[derive(Default)]
struct State {
    waiting: BTreeMap<Key, (LimitedAction, oneshot::Sender<Answer>)>,
    /// By the number of the key. With the time at which the permit expires, once its attempt was dropped.
    running: BTreeMap<u64, (LimitedAction, Option<Instant>)>,
}

/// An action's position in a queue. Dropping it leaves the queue.
pub struct Waiting {
    queue: Arc<Queue>,
    key: Key,
    answer: oneshot::Receiver<Answer>,
}

/// A permit. If it is dropped while it is [in use](HeldPermit::into_used), it counts until it expires.
pub struct HeldPermit {
    queue: Arc<Queue>,
    number: u64,
    is_in_use: bool,
}

impl NamedLimits {
    pub fn new(router: Arc<Router>, tasks: Tasks) -> Self {
        Self(Arc::new(Shared { router, tasks, last_number: AtomicU64::new(0), queues: Mutex::default() }))
    }

    /// Returns an arrival after all earlier ones.
    pub fn arrive(&self) -> Arrival {
        Arrival { at_ms: self.0.router.now_ms(), number: self.next_number() }
    }

    /// Adds an action to the queue of the limit with this agent.
    pub fn enqueue(&self, limit: &AgentRef, action: LimitedAction) -> Waiting {
        let mut queues = self.0.queues.lock();
        let queue = Arc::clone(queues.entry(limit.clone()).or_insert_with(|| self.start_session(limit)));
        let (key, (sender, answer)) = ((action.arrival, self.next_number()), oneshot::channel());
        let mut state = queue.state.lock();
        state.waiting.insert(key, (action, sender));
        queue.notify_if_listed(&state, key);
        drop(state);
        Waiting { queue, key, answer }
    }

    /// Returns the numbers of running and of waiting actions.
    pub fn counts(&self) -> (usize, usize) {
        self.0.queues.lock().values().fold((0, 0), |(running, waiting), queue| {
            let state = queue.state.lock();
            (running + state.running.len(), waiting + state.waiting.len())
        })
    }

    /// Removes a queue if it has no actions, and returns `true` in that case.
    pub(super) fn remove_if_empty(&self, limit: &AgentRef, queue: &Queue) -> bool {
        let (mut queues, state) = (self.0.queues.lock(), queue.state.lock());
        state.waiting.is_empty() && state.running.is_empty() && queues.remove(limit).is_some()
    }

    fn start_session(&self, limit: &AgentRef) -> Arc<Queue> {
        let queue = Arc::<Queue>::default();
        let session = Session::new(Arc::clone(&self.0.router), limit.clone(), Arc::clone(&queue));
        self.0.tasks.spawn("report to a limit", OnEnd::PanicStopsServer, session.run(self.clone()));
        queue
    }

    fn next_number(&self) -> u64 {
        self.0.last_number.fetch_add(1, Ordering::Relaxed)
    }
}

impl Queue {
    /// Returns the current state, without the permits that have expired.
    pub fn report(&self, sequence: u64) -> Report {
        let (mut state, now) = (self.state.lock(), Instant::now());
        state.running.retain(|_, (_, expires)| expires.is_none_or(|expires| expires > now));
        Report { sequence, running: listed(&state.running), waiting: listed(&state.waiting) }
    }

    pub fn has_waiting(&self) -> bool {
        !self.state.lock().waiting.is_empty()
    }

    /// Gives permits to the oldest waiting actions. Returns `false` if some are left over.
    pub fn grant(self: &Arc<Self>, permits: u32, now_ms: u64) -> bool {
        (0..permits).all(|_| {
            let mut state = self.state.lock();
            let Some(((_, number), (mut action, answer))) = state.waiting.pop_first() else { return false };
            action.arrival.at_ms = now_ms;
            state.running.insert(number, (action, None));
            // If the action has just left, the permit is dropped here, which takes the lock.
            drop(state);
            let _ = answer.send(Ok(HeldPermit { queue: Arc::clone(self), number, is_in_use: false }));
            true
        })
    }

    /// Fails the attempts of all waiting actions.
    pub fn refuse(&self, error: &AgentError) {
        for (_, answer) in std::mem::take(&mut self.state.lock().waiting).into_values() {
            let _ = answer.send(Err(error.clone()));
        }
    }

    fn notify_if_listed(&self, state: &State, key: Key) {
        if state.waiting.keys().nth(LISTED_MAX).is_none_or(|unlisted| key < *unlisted) {
            self.changed.notify_one();
        }
    }
}

fn listed<K, V>(actions: &BTreeMap<K, (LimitedAction, V)>) -> Actions {
    let first = actions.values().take(LISTED_MAX).map(|(action, _)| action.clone()).collect();
    Actions { count: u32::try_from(actions.len()).unwrap_or(u32::MAX), first }
}

impl Waiting {
    /// Waits for the permit. Can be cancelled and called again, until it has returned.
    pub async fn permit(&mut self) -> Answer {
        match (&mut self.answer).await {
            Ok(answer) => answer,
            // The queue keeps the sender until it has answered.
            Err(_) => std::future::pending().await,
        }
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        let mut state = self.queue.state.lock();
        if state.waiting.remove(&self.key).is_some() {
            self.queue.notify_if_listed(&state, self.key);
        }
    }
}

impl HeldPermit {
    /// Returns the permit for an attempt that begins now.
    pub fn into_used(mut self) -> Box<dyn Permit> {
        self.is_in_use = true;
        Box::new(self)
    }
}

impl Permit for HeldPermit {
    fn release(mut self: Box<Self>) {
        self.is_in_use = false;
    }
}

impl Drop for HeldPermit {
    fn drop(&mut self) {
        let running = &mut self.queue.state.lock().running;
        if self.is_in_use {
            let expires = Instant::now() + Duration::from_millis(PERMIT_LEASE_MS);
            running.entry(self.number).and_modify(|(_, own)| *own = Some(expires));
        } else {
            running.remove(&self.number);
            self.queue.changed.notify_one();
        }
    }
}
