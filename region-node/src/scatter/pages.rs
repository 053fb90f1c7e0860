//! Calls the agents that the walk finds, and returns their outcomes in pages.

use super::walk::{Found, Selection};
use crate::{
    queries::search,
    region::{Identified, NodeContext, Outgoing, RegionHandle, ReplyTo, not_leader},
    store::{owned::Owned, unreadable},
};
use afdg_conditions::Condition;
use afdg_proto::{
    pb::internal::{Outcome, ScatterOutcome, ScatterResponse, outcome},
    status::grid_error_from_wire,
};
use afdg_region_leader::{Arrival, Caller, Input};
use afdg_region_machine::table::replies;
use afdg_types::{
    AgentRef, Backoff, GridError, MessageId, Origin, Reason, Retry, Rows, SLOTS, Sending, Slot, SlotSet,
    limits::SCATTER_PAGE_BYTES_TARGET,
    planted::{Bug, planted},
};
use bytes::Bytes;
use futures::{Stream, StreamExt};
use prost::Message;
use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    time::Instant,
};

/// Maximum number of agents that one step of the walk returns.
const FOUND_AGENTS_MAX: usize = 512;
/// Maximum number of rows that one step of the walk reads.
const READ_ROWS_MAX: usize = 4_096;
/// Interval of heartbeats to a client that waits for a page.
const HEARTBEAT_EVERY: Duration = Duration::from_millis(500);
/// Timeout for confirming leadership with a quorum.
const LEAD_CHECK_TIME_MAX: Duration = Duration::from_secs(1);
/// Maximum number of attempts per agent. After the last one, even a retryable error is the agent's outcome.
const ATTEMPTS_MAX: u32 = 20;
/// Backoff before a failed call is retried.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(1));

/// The message that is sent to each agent.
pub struct Calls {
    pub method: String,
    pub request: Bytes,
    /// Number of the request's field that receives the agent's key. 0 means none.
    pub key_field: u32,
    pub idempotency_key: String,
    pub deadline: Instant,
    /// Present if the agents are sent a message instead of called.
    pub send: Option<Sending>,
    pub origin: Origin,
}

/// The agents that get the message.
pub struct Receivers {
    pub selection: Selection,
    pub conditions: Vec<Condition>,
}

impl Receivers {
    /// Runs one step of the walk from the row key `row` on.
    fn find(&self, rows: &dyn Rows, row: Vec<u8>) -> Result<Found, GridError> {
        if self.conditions.is_empty() {
            return self.selection.find(rows, row, FOUND_AGENTS_MAX, READ_ROWS_MAX).map_err(unreadable);
        }
        search::matching(rows, &self.selection, &self.conditions, row, FOUND_AGENTS_MAX)
    }
}

/// The limits of a scatter in one region.
pub struct Bounds {
    /// Maximum number of agents that are called at the same time.
    pub parallel: usize,
    /// Maximum number of agents by which the calls get ahead of the slowest one.
    pub window: usize,
    /// Maximum number of outcomes in a page.
    pub page_outcomes: usize,
}

/// The progress of a scatter in one region.
pub struct Pages {
    handle: RegionHandle,
    node_context: NodeContext,
    calls: Calls,
    receivers: Arc<Receivers>,
    /// The requested slots.
    slots: SlotSet,
    /// Slot and row key at which the walk continues. `None` at its end.
    next_row: Option<(Slot, Vec<u8>)>,
    /// The slot at which the walk has ended because the region does not serve it, and the error for the client.
    unserved: Option<(Slot, GridError)>,
    /// Agents that were found and have not been called yet.
    found: VecDeque<AgentRef>,
    /// Agents that have been called, in the order of the walk, beginning with the first that is not done.
    window: VecDeque<Called>,
    /// Number of the first agent in `window`. Agents are numbered in the order of the walk.
    window_start: u64,
    /// Key of the last agent before `window`. All agents up to this one are done.
    done_up_to: String,
    /// Given to the region's owner with each message.
    outcome_sender: mpsc::UnboundedSender<Outgoing>,
    /// Contains at most `parallel` outcomes, because each holds one of the `permits`.
    outcomes: mpsc::UnboundedReceiver<Outgoing>,
    permits: Arc<Semaphore>,
    bounds: Bounds,
    /// Number of agents in `window` that are not done.
    in_flight: usize,
    /// An outcome that did not fit into the last page.
    left_over: Option<Outgoing>,
    /// Time of the next attempt and number of each agent that waits for a retry. `in_flight` includes them.
    retries: BTreeSet<(Instant, u64)>,
    /// Time of the client's last request, or of the last page or heartbeat if that was later. The next
    /// heartbeat is due [`HEARTBEAT_EVERY`] after it.
    quiet_since: Instant,
    /// The error with which the stream ends, after the outcomes that are already gathered.
    failure: Option<GridError>,
}

struct Called {
    agent: AgentRef,
    attempts: u32,
    done: bool,
}

/// An event while the client waits for a page.
enum Event {
    Outcome(Outgoing),
    /// A retry is due, or the walk can continue.
    Continue,
    HeartbeatDue,
    LeadershipLost,
    DeadlinePassed,
}

impl Pages {
    /// Creates a scatter to the `receivers` in `slots`. No agent is called before the client requests a page.
    ///
    /// A scatter that continues an earlier one begins behind the agent `after`, up to which all agents are
    /// done.
    pub fn new(
        handle: RegionHandle,
        node_context: NodeContext,
        calls: Calls,
        receivers: Receivers,
        slots: SlotSet,
        after: Option<AgentRef>,
        bounds: Bounds,
    ) -> Self {
        let (outcome_sender, outcomes) = mpsc::unbounded_channel();
        let selection = &receivers.selection;
        let next_row = selection.start(after.as_ref()).and_then(|row| selection.within(&slots, row));
        Self {
            handle,
            node_context,
            calls,
            next_row,
            unserved: None,
            slots,
            receivers: Arc::new(receivers),
            found: VecDeque::new(),
            window: VecDeque::new(),
            window_start: 0,
            done_up_to: after.map(|agent| agent.key().to_owned()).unwrap_or_default(),
            outcome_sender,
            outcomes,
            permits: Arc::new(Semaphore::new(bounds.parallel)),
            bounds,
            in_flight: 0,
            left_over: None,
            retries: BTreeSet::new(),
            quiet_since: Instant::now(),
            failure: None,
        }
    }

    /// Returns one page of outcomes for each item of `requests`, and heartbeats in between. Holds `permit`
    /// until the stream ends.
    pub fn stream(
        self,
        requests: impl Stream<Item = ()> + Send + Unpin,
        permit: OwnedSemaphorePermit,
    ) -> impl Stream<Item = Result<ScatterResponse, GridError>> + Send {
        let state = Some((self, requests, permit, false));
        futures::stream::unfold(state, |state| async move {
            // After a heartbeat, the client still waits for the page that it has requested.
            let (mut pages, mut requests, permit, is_page_due) = state?;
            if !is_page_due {
                requests.next().await?;
                pages.quiet_since = Instant::now();
            }
            match pages.next().await {
                Some(Ok(page)) => {
                    let is_heartbeat = page.outcomes.is_empty();
                    Some((Ok(page), Some((pages, requests, permit, is_heartbeat))))
                }
                Some(Err(error)) => Some((Err(error), None)),
                None => None,
            }
        })
    }

    /// Returns a page as soon as there are outcomes, or a heartbeat if there are none for a while. Returns
    /// `None` when all agents are done.
    async fn next(&mut self) -> Option<Result<ScatterResponse, GridError>> {
        loop {
            if let Some(error) = self.failure.take() {
                return Some(Err(error));
            }
            if let Err(error) = self.fill().await {
                return Some(Err(error));
            }
            if self.in_flight == 0 && self.found.is_empty() && self.next_row.is_none() {
                // Before the error, a page tells the client at which slot to continue.
                self.failure = Some(self.unserved.as_ref()?.1.clone());
                return Some(Ok(self.page(Vec::new())));
            }
            let event = match self.left_over.take() {
                Some(outgoing) => Event::Outcome(outgoing),
                None => self.next_event().await,
            };
            match event {
                Event::Outcome(outgoing) => {
                    // Let other ready tasks run, so that their outcomes share the page.
                    afdg_runtime::gather().await;
                    let outcomes = self.gather(outgoing);
                    if !outcomes.is_empty() {
                        // The next agents run while this page is being sent.
                        if self.failure.is_none() {
                            self.call_found();
                        }
                        return Some(Ok(self.page(outcomes)));
                    }
                }
                Event::Continue => self.retry_due(),
                Event::HeartbeatDue if self.leads().await => return Some(Ok(self.page(Vec::new()))),
                Event::HeartbeatDue | Event::LeadershipLost => return Some(Err(not_leader())),
                Event::DeadlinePassed => {
                    let text = "the time for all agents was over before all were done";
                    return Some(Err(GridError::new(Reason::DeadlineOutcomeUnknown, text)));
                }
            }
        }
    }

    /// Confirms that this replica still leads. A leader without a connection to the other replicas may
    /// believe for a long time that it leads, but the messages that it has admitted never complete.
    async fn leads(&self) -> bool {
        let checked = tokio::time::timeout(LEAD_CHECK_TIME_MAX, self.handle.replica.linearize()).await;
        checked.is_ok_and(|leads| leads.is_ok())
    }

    fn serves(&self, slot: Slot) -> bool {
        Owned::read(&self.node_context, &self.handle.replica).is_ok_and(|owned| owned.slots().contains(slot))
    }

    fn page(&mut self, outcomes: Vec<ScatterOutcome>) -> ScatterResponse {
        self.quiet_since = Instant::now();
        let next_slot = self.next_slot().map_or(SLOTS, |slot| slot.0).into();
        ScatterResponse { outcomes, after: self.done_up_to.clone(), next_slot }
    }

    /// Returns the first requested slot that may have agents that are not done.
    fn next_slot(&self) -> Option<Slot> {
        let agent = self.window.front().map(|called| &called.agent).or(self.found.front());
        let unwalked = self.next_row.as_ref().map(|(slot, _)| *slot);
        agent.map(Slot::of).or(unwalked).or(self.unserved.as_ref().map(|(slot, _)| *slot))
    }

    async fn next_event(&mut self) -> Event {
        if self.in_flight == 0 {
            if self.calls.deadline <= Instant::now() {
                return Event::DeadlinePassed;
            }
            // The last step of the walk found no agent. The next step follows immediately.
            let is_heartbeat_due = self.quiet_since.elapsed() >= HEARTBEAT_EVERY;
            return if is_heartbeat_due { Event::HeartbeatDue } else { Event::Continue };
        }
        let next_retry = self.retries.first().map(|(at, _)| *at);
        let mut lead = self.handle.replica.lead();
        let leadership_lost = lead.wait_for(|lead| !lead.is_mine);
        tokio::select! {
            biased;
            Some(outgoing) = self.outcomes.recv() => Event::Outcome(outgoing),
            () = until(next_retry) => Event::Continue,
            _ = leadership_lost => Event::LeadershipLost,
            () = tokio::time::sleep_until(self.calls.deadline) => Event::DeadlinePassed,
            () = tokio::time::sleep_until(self.quiet_since + HEARTBEAT_EVERY) => Event::HeartbeatDue,
        }
    }

    /// Finds and calls more agents while there is room. Returns early if a step of the walk finds none. Later
    /// steps may still find some.
    async fn fill(&mut self) -> Result<(), GridError> {
        self.call_found();
        while self.has_room() {
            let Some((slot, row)) = self.next_row.take() else { return Ok(()) };
            self.find_from(slot, row).await?;
            if self.found.is_empty() {
                return Ok(());
            }
            self.call_found();
        }
        Ok(())
    }

    fn has_room(&self) -> bool {
        self.in_flight < self.bounds.parallel && self.window.len() < self.bounds.window
    }

    /// Calls agents that were found, while there is room.
    fn call_found(&mut self) {
        while self.has_room() {
            let Some(agent) = self.found.pop_front() else { return };
            let number = self.window_start + self.window.len() as u64;
            self.window.push_back(Called { agent, attempts: 0, done: false });
            self.in_flight += 1;
            self.call(number);
        }
    }

    /// Runs the next step of the walk, which begins at the key `row` in `slot`, and stays within consecutive slots that
    /// the region serves. Confirms leadership first, so that the rows are up to date.
    async fn find_from(&mut self, slot: Slot, row: Vec<u8>) -> Result<(), GridError> {
        self.handle.confirm_leadership().await?;
        let owned = Owned::read(&self.node_context, &self.handle.replica)?;
        if let Err(error) = owned.check(slot)
            && !planted(Bug::ScatterByRegion)
        {
            self.unserved = Some((slot, error));
            return Ok(());
        }
        let Some(range) = self.slots.intersection(owned.slots()).range_from(slot) else { return Ok(()) };
        let (receivers, owned) = (Arc::clone(&self.receivers), owned.restricted_to(&range.into()));
        let find = move || {
            let found = receivers.find(owned.rows(), row);
            // The rows of slots that have left may be half deleted.
            owned.confirm().and(found)
        };
        let found = afdg_runtime::blocking(&self.node_context.world.threads, find).await;
        let Found { agents, next_row } = found.map_err(unreadable)??;
        self.found = agents.into();
        let selection = &self.receivers.selection;
        let next_row = selection.after_step(next_row, range.last);
        self.next_row = next_row.and_then(|row| selection.within(&self.slots, row));
        Ok(())
    }

    /// Passes the message for the agent with this number to the region's owner.
    fn call(&mut self, number: u64) {
        let Some(called) = self.window.get_mut((number - self.window_start) as usize) else { return };
        called.attempts += 1;
        // Always succeeds: there are `parallel` permits, and at most as many agents in flight.
        let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() else { return };
        let calls = &self.calls;
        let request = with_key(&calls.request, calls.key_field, called.agent.key());
        let router = &self.node_context.router;
        let digest = router.request_digest(called.agent.agent_type(), &calls.method, &request);
        let reply_to = ReplyTo::new(number, self.outcome_sender.clone(), permit);
        let mut reply_to = reply_to.observed(&self.node_context.hops, Instant::now(), Default::default());
        let shared = MessageId::from_idempotency_key(&called.agent, &calls.idempotency_key);
        let Identified { message_id, key_ids, .. } =
            Identified::new(router, &called.agent, shared, &calls.origin, &mut reply_to);
        let deadline = Some(self.handle.elapsed_at(calls.deadline));
        self.handle.send(Input::Message(Box::new(Arrival {
            agent: called.agent.clone(),
            method: calls.method.clone(),
            message_id,
            key_ids,
            request,
            digest: replies::digest_of(&called.agent, &calls.method, digest),
            chain: Vec::new(),
            reentries: Vec::new(),
            attempt: None,
            send: calls.send.clone(),
            max_staleness: None,
            origin: calls.origin.clone(),
            caller: Caller { reply_to, deadline, number: 0 },
            arrived: self.handle.elapsed_at(Instant::now()),
        })));
    }

    /// Calls the agents whose retry is due.
    fn retry_due(&mut self) {
        let now = Instant::now();
        while let Some((_, number)) = self.retries.first().copied().filter(|(at, _)| *at <= now) {
            self.retries.pop_first();
            self.call(number);
        }
    }

    /// Returns `first` and the other outcomes that have arrived, up to the limits of a page.
    fn gather(&mut self, first: Outgoing) -> Vec<ScatterOutcome> {
        let (mut outcomes, mut bytes) = (Vec::new(), 0);
        let mut next = Some(first);
        while let Some(outgoing) = next {
            let length = outgoing.outcome.encoded_len();
            if !outcomes.is_empty() && bytes + length > SCATTER_PAGE_BYTES_TARGET {
                self.left_over = Some(outgoing);
                break;
            }
            if let Some(outcome) = self.settle(outgoing) {
                bytes += length + outcome.key.len();
                outcomes.push(outcome);
            }
            let full = outcomes.len() >= self.bounds.page_outcomes || self.failure.is_some();
            next = if full { None } else { self.outcomes.try_recv().ok() };
        }
        outcomes
    }

    /// Returns the result of one call, if it is final. Otherwise schedules a retry, or ends the stream with
    /// the error.
    fn settle(&mut self, outgoing: Outgoing) -> Option<ScatterOutcome> {
        let Outgoing { outcome, permit } = outgoing;
        drop(permit);
        let (number, result) = (outcome.request_id, outcome.result?);
        let index = (number - self.window_start) as usize;
        if let outcome::Result::GridError(error) = &result {
            let error = grid_error_from_wire(error.clone());
            let Called { agent, attempts, .. } = self.window.get(index)?;
            let (slot, attempts) = (Slot::of(agent), *attempts);
            let leads =
                self.handle.status().lead.is_mine && error.reason != Reason::Draining && self.serves(slot);
            let is_final = error.retry() == Retry::Never || (leads && attempts >= ATTEMPTS_MAX);
            if !is_final && (!leads || error.reason == Reason::DeadlineExceeded) {
                // The outcome is unknown here. The next leader of the agent's slot can determine it.
                self.failure = Some(error);
                return None;
            }
            if !is_final {
                self.retries.insert((Instant::now() + BACKOFF.pause(attempts), number));
                return None;
            }
        }
        self.in_flight -= 1;
        let called = self.window.get_mut(index)?;
        called.done = true;
        let key = called.agent.key().to_owned();
        while self.window.front().is_some_and(|called| called.done) {
            let Some(done) = self.window.pop_front() else { break };
            self.window_start += 1;
            done.agent.key().clone_into(&mut self.done_up_to);
        }
        let outcome = Outcome { request_id: 0, result: Some(result), message_id: outcome.message_id };
        Some(ScatterOutcome { key, outcome: Some(outcome) })
    }
}

/// Waits until `at`, or forever if it is `None`.
async fn until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}

/// Returns the request with the agent's key in the field `key_field`. `Grid/Call` encodes the key in the same
/// way, so that a call under the same idempotency key is the same message.
fn with_key(request: &Bytes, key_field: u32, key: &str) -> Bytes {
    if key_field == 0 {
        return request.clone();
    }
    afdg_proto::key_field::put(request, key_field, key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_stands_where_a_caller_puts_it() {
        let request = Bytes::from_static(b"\x10\x05");
        assert_eq!(with_key(&request, 0, "alice"), request);
        assert_eq!(with_key(&request, 1, "alice").as_ref(), b"\x0a\x05alice\x10\x05");
        assert_eq!(with_key(&request, 300, "a").as_ref(), b"\x10\x05\xe2\x12\x01a");
    }
}
