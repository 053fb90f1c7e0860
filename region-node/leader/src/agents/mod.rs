//! The agents with something in flight: their queues, running turns and uncommitted rows.
//!
//! An agent runs one turn at a time. The next turn may start before the effects of the previous one are committed. Its
//! reply is sent only after its own commit, which follows the earlier one in the log.
//!
//! # Re-entrant types
//!
//! A call that comes back to an agent of its own call chain may enter while the agent's turn (the *outer* turn) waits
//! for the very call that has led to it. Each call carries the ids of those calls. A turn that runs again after a change
//! of leaders may not have made its call yet, so the message waits until it has. Inner turns of an agent run one at a
//! time. They make no calls, so they are not recorded, and they need no permit, because the outer turn has one. When the
//! outer turn ends, unfinished inner messages move to the front of the agent's queue.

mod held;
mod paused;
mod queue;
mod stuck;
mod turn;
mod view;

pub(crate) use stuck::StuckTurn;
pub(crate) use turn::{Membership, RunningTurn};
pub(crate) use view::AgentView;

use crate::{
    inbox::records::sends_records,
    input::WaitingCall,
    load::Census,
    message::Message,
    miscount::{Miscount, Underflow},
    overlay::{Overlay, TurnNumber},
};
use afdg_agent::host::RowWrite;
use afdg_types::{
    AgentRef, MessageId, TypeLimit, TypeLimits, limits,
    planted::{Bug, planted},
};
use foldhash::HashMap;
use queue::Queue;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    ops::Bound,
    time::Duration,
};

/// The name of [`Agent::uncommitted`], for errors.
const UNCOMMITTED: &str = "uncommitted turns";
/// Once this many records of an agent wait behind retried ones, its further sends are parked. The waiting
/// records all return to the queue at once, and must leave room for the type's other agents.
const HELD_RECORDS_MAX: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Agents {
    /// Hashed, because a message looks up its agent a dozen times. No effect may depend on the order.
    agents: HashMap<AgentRef, Box<Agent>>,
    /// Agents whose turn waits for a call.
    calling: BTreeSet<AgentRef>,
    /// Agents with messages that wait to enter.
    entered: BTreeSet<AgentRef>,
    /// Agents with sends that wait for the end of a pause.
    paused: BTreeSet<AgentRef>,
    last_turn: TurnNumber,
    underflow: Underflow,
}

#[derive(Debug, Default)]
struct Agent {
    queue: Queue,
    /// The agent's next turn waits for a permit of its type.
    waits_for_permit: bool,
    running: Option<RunningTurn>,
    /// The attempt whose calls are the only messages that get turns.
    holder: Option<MessageId>,
    /// While a turn is stuck, the agent has no other turns.
    stuck: Option<Box<StuckTurn>>,
    /// Messages that enter while a turn waits. Exists only while a turn runs.
    inner: Option<Box<Inner>>,
    /// By sender: sends that wait because an earlier send of the same sender is retried.
    blocked: BTreeMap<AgentRef, Blocked>,
    /// Sends that wait for the end of a pause, oldest first.
    paused: VecDeque<Message>,
    overlay: Overlay,
    /// Ended turns that are not committed.
    uncommitted: usize,
}

#[derive(Debug)]
struct Blocked {
    /// The send that is retried.
    by: MessageId,
    waiting: VecDeque<Message>,
}

#[derive(Debug, Default)]
struct Inner {
    waiting: VecDeque<Message>,
    running: Option<RunningTurn>,
}

/// Whether an agent can start its next turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Readiness {
    /// The message at this position of the queue is next.
    Ready(usize),
    /// A turn runs, or no message may have one.
    Busy,
    Stuck,
}

/// A turn that has ended.
pub(crate) enum Ended {
    /// `inner` is the inner turn that was still running.
    Outer {
        turn: RunningTurn,
        inner: Option<TurnNumber>,
    },
    Inner(RunningTurn),
}

impl Agent {
    fn is_unused(&self) -> bool {
        self.queue.is_empty()
            && self.running.is_none()
            && self.holder.is_none()
            && self.stuck.is_none()
            && self.blocked.is_empty()
            && self.paused.is_empty()
            && self.uncommitted == 0
            // Otherwise the agent's next message would wait for a second permit.
            && !self.waits_for_permit
    }

    /// Returns `true` if no more sends may wait for a stuck turn or for the end of a pause.
    fn holds_too_many(&self) -> bool {
        self.stuck.as_ref().is_some_and(|stuck| stuck.is_full())
            || self.paused.len() >= limits::AGENT_MAILBOX_MESSAGES_MAX
    }

    /// Returns the messages that have no turn yet.
    fn waiting(&self) -> impl Iterator<Item = &Message> {
        let inner = self.inner.iter().flat_map(|inner| &inner.waiting);
        let stuck = self.stuck.iter().flat_map(|stuck| stuck.waiting());
        let blocked = self.blocked.values().flat_map(|blocked| &blocked.waiting);
        self.queue.iter().chain(inner).chain(stuck).chain(blocked).chain(&self.paused)
    }

    /// Returns `true` if the running turn waits for one of the calls that have led to the message.
    fn may_enter(&self, message: &Message) -> bool {
        let outer = self.running.as_ref().filter(|turn| turn.is_reentrant);
        outer.is_some_and(|turn| turn.waits_for_any(&message.reentries))
    }
}

impl Agents {
    pub fn len(&self) -> usize {
        self.agents.len()
    }

    pub fn next_turn(&mut self) -> TurnNumber {
        self.last_turn += 1;
        self.last_turn
    }

    fn get_or_insert(&mut self, agent: &AgentRef) -> &mut Agent {
        self.agents.entry(agent.clone()).or_default()
    }

    /// Forgets the agent if nothing of it is in flight.
    pub fn remove_if_unused(&mut self, agent: &AgentRef) {
        if self.agents.get(agent).is_some_and(|agent| agent.is_unused()) {
            self.agents.remove(agent);
        }
    }

    // --- the queue ---

    pub fn enqueue(&mut self, agent: &AgentRef, message: Message) {
        self.get_or_insert(agent).queue.push_back(message);
    }

    pub fn queue_of(&self, agent: &AgentRef) -> Option<&Queue> {
        self.agents.get(agent).map(|agent| &agent.queue)
    }

    /// Checks the limits on waiting messages. Returns the limit that another message would exceed. `chain_agents` agents
    /// wait for the message.
    pub fn check_queue(
        &self,
        agent: &AgentRef,
        bytes: usize,
        chain_agents: usize,
        limits: impl FnOnce() -> TypeLimits,
    ) -> Result<(), (TypeLimit, u64)> {
        let Some(queue) = self.agents.get(agent).map(|agent| &agent.queue).filter(|queue| !queue.is_empty())
        else {
            return Ok(());
        };
        let (limits, share) = (limits(), 1 + chain_agents);
        let limit = if queue.len() >= share.saturating_mul(limits.size(TypeLimit::MailboxMessages)) {
            TypeLimit::MailboxMessages
        } else if queue.bytes() + bytes > share.saturating_mul(limits.size(TypeLimit::MailboxBytes)) {
            TypeLimit::MailboxBytes
        } else {
            return Ok(());
        };
        Err((limit, limits.get(limit)))
    }

    /// Returns `true` if the agent's queue is at most half full, so that stored sends may be added to it.
    pub fn has_room(&self, agent: &AgentRef, limits: impl FnOnce() -> TypeLimits) -> bool {
        let Some(agent) = self.agents.get(agent) else { return true };
        if agent.holds_too_many() {
            return false;
        }
        let queue = &agent.queue;
        queue.is_empty() || {
            let limits = limits();
            queue.len() < limits.size(TypeLimit::MailboxMessages).div_ceil(2)
                && queue.bytes() < limits.size(TypeLimit::MailboxBytes).div_ceil(2)
        }
    }

    /// Returns `true` if no more sends of this sender may wait behind one that is retried, a stuck turn or a pause.
    pub fn is_blocked_full(&self, agent: &AgentRef, sender: Option<&AgentRef>) -> bool {
        let Some(agent) = self.agents.get(agent) else { return false };
        let blocked = sender.and_then(|sender| agent.blocked.get(sender));
        blocked.is_some_and(|blocked| blocked.waiting.len() >= limits::AGENT_MAILBOX_MESSAGES_MAX)
            || agent.holds_too_many()
    }

    /// Returns `true` if the running turn or a message in the queue is a send.
    pub fn has_send(&self, agent: &AgentRef) -> bool {
        let Some(agent) = self.agents.get(agent) else { return false };
        let running = agent.running.iter().map(|turn| &turn.message);
        running.chain(agent.queue.iter()).any(|message| message.send.is_some())
    }

    pub fn has_uncommitted(&self, agent: &AgentRef) -> bool {
        self.agents.get(agent).is_some_and(|agent| agent.uncommitted > 0)
    }

    /// Removes a call that has no turn yet.
    pub fn remove_waiting_call(&mut self, agent: &AgentRef, id: MessageId) -> Option<Message> {
        let agent = self.agents.get_mut(agent)?;
        if let Some(inner) = &mut agent.inner
            && let Some(index) = inner.waiting.iter().position(|message| message.id == id)
        {
            return inner.waiting.remove(index);
        }
        agent.queue.remove_message(id, false)
    }

    /// Removes a send from the queue.
    pub fn remove_queued_send(&mut self, agent: &AgentRef, id: MessageId) -> Option<Message> {
        self.agents.get_mut(agent)?.queue.remove_message(id, true)
    }

    /// Returns the ids of the sends in the queue that the agent has sent to itself.
    pub fn own_sends(&self, agent: &AgentRef) -> Vec<MessageId> {
        let queue = self.agents.get(agent).into_iter().flat_map(|agent| agent.queue.iter());
        let is_own = |message: &&Message| message.sender() == Some(agent);
        queue.filter(is_own).map(|message| message.id).collect()
    }

    /// Removes a send that waits behind a stuck turn, a pause, or an earlier send that is retried.
    pub fn remove_held_send(&mut self, agent: &AgentRef, id: MessageId) -> Option<Message> {
        if let Some(message) = self.remove_paused(agent, id) {
            return Some(message);
        }
        let agent = self.agents.get_mut(agent)?;
        let held = agent.blocked.values_mut().find_map(|blocked| {
            let index = blocked.waiting.iter().position(|message| message.id == id)?;
            blocked.waiting.remove(index)
        });
        held.or_else(|| agent.stuck.as_mut()?.remove(id))
    }

    // --- turns ---

    pub fn readiness(&self, agent: &AgentRef, now: Duration) -> Readiness {
        match self.agents.get(agent) {
            Some(agent) if agent.stuck.is_some() => Readiness::Stuck,
            Some(agent) if agent.running.is_none() => {
                agent.queue.next(agent.holder, now).map_or(Readiness::Busy, Readiness::Ready)
            }
            _ => Readiness::Busy,
        }
    }

    /// Returns the length of the longest call chain that waits for one of the agent's messages.
    pub fn longest_chain(&self, agent: &AgentRef) -> usize {
        let queue = self.agents.get(agent).map(|agent| &agent.queue);
        queue.into_iter().flat_map(Queue::iter).map(|message| message.chain.len()).max().unwrap_or(0)
    }

    /// Sets whether the agent waits for a permit. Returns the previous value.
    pub fn set_waits_for_permit(&mut self, agent: &AgentRef, waits: bool) -> bool {
        let agent = self.agents.get_mut(agent);
        agent.is_some_and(|agent| std::mem::replace(&mut agent.waits_for_permit, waits))
    }

    /// Removes the message that [`Readiness::Ready`] names.
    pub fn take_next(&mut self, agent: &AgentRef, position: usize) -> Option<Message> {
        self.agents.get_mut(agent)?.queue.remove(position)
    }

    pub fn overlay(&self, agent: &AgentRef) -> Overlay {
        self.agents.get(agent).map(|agent| agent.overlay.clone()).unwrap_or_default()
    }

    pub fn start(&mut self, agent: &AgentRef, turn: RunningTurn) {
        self.get_or_insert(agent).running = Some(turn);
    }

    pub fn start_inner(&mut self, agent: &AgentRef, turn: RunningTurn) {
        if let Some(agent) = self.agents.get_mut(agent) {
            agent.inner.get_or_insert_default().running = Some(turn);
        }
    }

    /// Returns the running turn with this number.
    pub fn running(&mut self, agent: &AgentRef, number: TurnNumber) -> Option<&mut RunningTurn> {
        self.agents.get_mut(agent)?.running.as_mut().filter(|turn| turn.number == number)
    }

    /// Returns the running turn of the message with this id.
    pub fn running_of(&mut self, agent: &AgentRef, id: MessageId) -> Option<&mut RunningTurn> {
        self.agents.get_mut(agent)?.running.as_mut().filter(|turn| turn.message.id == id)
    }

    pub fn start_call(&mut self, agent: &AgentRef, number: TurnNumber, ordinal: u32, call: WaitingCall) {
        if let Some(turn) = self.running(agent, number) {
            turn.calls.insert(ordinal, call);
            self.calling.insert(agent.clone());
        }
    }

    pub fn end_call(&mut self, agent: &AgentRef, number: TurnNumber, ordinal: u32) {
        let Some(turn) = self.running(agent, number) else { return };
        turn.calls.remove(&ordinal);
        if turn.calls.is_empty() {
            self.calling.remove(agent);
        }
    }

    /// Removes the turn with this number. `cycles` names the agents of the cycles for which its calls were refused.
    pub fn end(&mut self, agent: &AgentRef, number: TurnNumber, cycles: &str) -> Option<Ended> {
        let state = self.agents.get_mut(agent)?;
        let is_it = |turn: &mut RunningTurn| turn.number == number;
        if let Some(inner) = state.inner.as_mut().and_then(|inner| inner.running.take_if(is_it)) {
            return Some(Ended::Inner(inner));
        }
        let mut turn = state.running.take_if(is_it)?;
        self.calling.remove(agent);
        if !cycles.is_empty() {
            state.queue.prefer_callers_in(cycles);
        }
        let mut aborted = None;
        if let Some(inner) = state.inner.take() {
            self.entered.remove(agent);
            for message in inner.waiting.into_iter().rev() {
                state.queue.push_front(message);
            }
            if let Some(running) = inner.running {
                aborted = Some(running.number);
                state.queue.push_front(running.message);
            }
        }
        if turn.is_reentrant {
            // The turn's rows replace those of its inner turns, which have greater numbers than the one that it began with.
            turn.number = self.next_turn();
        }
        Some(Ended::Outer { turn, inner: aborted })
    }

    /// Adds what an ended turn has written. Its rows stay visible here until the turn is committed.
    pub fn write(&mut self, agent: &AgentRef, number: TurnNumber, writes: &[RowWrite]) {
        let agent = self.get_or_insert(agent);
        agent.overlay.write(number, writes);
        agent.uncommitted += 1;
    }

    /// Expects one more [`Agents::committed`] of the agent.
    pub fn add_uncommitted(&mut self, agent: &AgentRef) {
        self.get_or_insert(agent).uncommitted += 1;
    }

    /// An ended turn is committed. Returns the number of the running turn if it is re-entrant.
    pub fn committed(&mut self, agent: &AgentRef, number: TurnNumber) -> Option<TurnNumber> {
        let Some(state) = self.agents.get_mut(agent) else {
            self.underflow.subtract(UNCOMMITTED, &mut 0, 1);
            return None;
        };
        self.underflow.subtract(UNCOMMITTED, &mut state.uncommitted, 1);
        if state.is_unused() {
            self.agents.remove(agent);
            return None;
        }
        state.overlay.remove_committed(number);
        state.running.as_ref().filter(|turn| turn.is_reentrant).map(|turn| turn.number)
    }

    // --- re-entrant calls ---

    /// Returns `true` if a turn of the agent runs.
    pub fn is_running(&self, agent: &AgentRef) -> bool {
        self.agents.get(agent).is_some_and(|agent| agent.running.is_some())
    }

    /// Adds a message of the call chain of the running turn.
    pub fn enqueue_inner(&mut self, agent: &AgentRef, message: Message) {
        self.get_or_insert(agent).inner.get_or_insert_default().waiting.push_back(message);
        self.entered.insert(agent.clone());
    }

    /// Returns the next message that may enter the agent, with the number of the outer turn.
    pub fn take_entering(&mut self, agent: &AgentRef) -> Option<(Message, TurnNumber)> {
        let state = self.agents.get_mut(agent)?;
        let inner = state.inner.as_ref().filter(|inner| inner.running.is_none())?;
        let index = inner.waiting.iter().position(|message| state.may_enter(message))?;
        let outer = state.running.as_ref()?.number;
        Some((state.inner.as_mut()?.waiting.remove(index)?, outer))
    }

    // --- sends that are retried ---

    /// Lets all other sends of this sender wait for the send `id`, until [`Agents::unblock`].
    pub fn block(&mut self, agent: &AgentRef, sender: &AgentRef, id: MessageId) {
        let blocked = self.get_or_insert(agent).blocked.entry(sender.clone());
        blocked.or_insert_with(|| Blocked { by: id, waiting: VecDeque::new() }).by = id;
    }

    /// Returns `true` if other sends of the same sender wait for the send `id`.
    pub fn is_blocked_by(&self, agent: &AgentRef, sender: Option<&AgentRef>, id: MessageId) -> bool {
        let blocked = sender.and_then(|sender| self.agents.get(agent)?.blocked.get(sender));
        blocked.is_some_and(|blocked| blocked.by == id)
    }

    /// Returns `true` if no more records may wait in memory for the retries of earlier ones.
    pub fn holds_many_records(&self, agent: &AgentRef) -> bool {
        let held: usize = self.blocked_records(agent).map(|blocked| blocked.waiting.len()).sum();
        held >= HELD_RECORDS_MAX
    }

    /// Returns the ids of the agent's records for which later ones wait.
    pub fn retried_records(&self, agent: &AgentRef) -> impl Iterator<Item = MessageId> {
        self.blocked_records(agent).map(|blocked| blocked.by)
    }

    fn blocked_records(&self, agent: &AgentRef) -> impl Iterator<Item = &Blocked> {
        let lanes = self.agents.get(agent).into_iter().flat_map(|agent| &agent.blocked);
        lanes.filter(|(sender, _)| sends_records(sender)).map(|(_, blocked)| blocked)
    }

    /// Stores a send if its sender is blocked. Otherwise returns it.
    pub fn hold_if_blocked(&mut self, agent: &AgentRef, message: Message) -> Option<Message> {
        let blocked = message.sender().and_then(|sender| self.agents.get_mut(agent)?.blocked.get_mut(sender));
        match blocked.filter(|blocked| blocked.by != message.id && !planted(Bug::FailedOvertaken)) {
            Some(blocked) => {
                blocked.waiting.push_back(message);
                None
            }
            None => Some(message),
        }
    }

    /// The message has taken effect or is given up: moves the sends that have waited for it to the front of the queue.
    /// Returns the sizes of their requests.
    pub fn unblock(&mut self, agent: &AgentRef, sender: Option<&AgentRef>, id: MessageId) -> Vec<usize> {
        if !self.is_blocked_by(agent, sender, id) {
            return Vec::new();
        }
        let Some((agent, sender)) = self.agents.get_mut(agent).zip(sender) else { return Vec::new() };
        let blocked = agent.blocked.remove(sender).map(|blocked| blocked.waiting).unwrap_or_default();
        let bytes = blocked.iter().map(Message::bytes).collect();
        blocked.into_iter().rev().for_each(|message| agent.queue.push_front(message));
        bytes
    }

    // --- stuck turns ---

    pub fn set_stuck(&mut self, agent: &AgentRef, stuck: StuckTurn) {
        self.get_or_insert(agent).stuck = Some(Box::new(stuck));
    }

    pub fn stuck(&self, agent: &AgentRef) -> Option<&StuckTurn> {
        self.agents.get(agent)?.stuck.as_deref()
    }

    /// Moves the sends in a stuck agent's queue behind the stuck turn. Returns the sizes of their requests, and the calls.
    pub fn clear_queue_of_stuck(&mut self, agent: &AgentRef) -> (Vec<usize>, Vec<Message>) {
        let (mut sends, mut calls) = (Vec::new(), Vec::new());
        if let Some(agent) = self.agents.get_mut(agent)
            && let Some(stuck) = agent.stuck.as_mut()
        {
            while let Some(message) = agent.queue.pop_front() {
                if message.send.is_some() {
                    sends.push(message.bytes());
                    stuck.push(message);
                } else {
                    calls.push(message);
                }
            }
        }
        (sends, calls)
    }

    /// Lets the agent have turns again. Moves waiting sends to the front of the queue, and returns the sizes of their
    /// requests.
    pub fn release_stuck(&mut self, agent: &AgentRef) -> Vec<usize> {
        let Some(agent) = self.agents.get_mut(agent) else { return Vec::new() };
        let Some(stuck) = agent.stuck.take() else { return Vec::new() };
        let waiting = stuck.into_waiting();
        let bytes = waiting.iter().map(Message::bytes).collect();
        waiting.into_iter().rev().for_each(|message| agent.queue.push_front(message));
        bytes
    }

    // --- for control messages, operators and metrics ---

    /// Returns the ids of all messages that have no turn yet.
    pub fn waiting_ids(&self) -> BTreeSet<MessageId> {
        self.agents
            .values()
            .flat_map(|agent| agent.waiting())
            .filter(|message| message.suspended.is_none())
            .map(|message| message.id)
            .collect()
    }

    /// Returns the agents with messages that wait to enter.
    pub fn with_entering(&self) -> Vec<AgentRef> {
        self.entered.iter().cloned().collect()
    }

    /// Returns the agents whose turn waits for a call: first those after `after`, then the others.
    pub fn calling(&self, after: Option<&AgentRef>) -> impl Iterator<Item = (&AgentRef, AgentView<'_>)> {
        let first = after.map_or(Bound::Unbounded, Bound::Excluded);
        let later = self.calling.range::<AgentRef, _>((first, Bound::Unbounded));
        let earlier = after.map(|after| self.calling.range::<AgentRef, _>(..=after));
        later.chain(earlier.into_iter().flatten()).filter_map(|agent| Some((agent, self.view(agent)?)))
    }

    pub fn view(&self, agent: &AgentRef) -> Option<AgentView<'_>> {
        self.agents.get(agent).map(|state| AgentView::new(state))
    }

    /// Returns all agents in an unspecified order.
    pub fn views(&self) -> impl Iterator<Item = (&AgentRef, AgentView<'_>)> {
        self.agents.iter().map(|(agent, state)| (agent, AgentView::new(state)))
    }

    // --- validation ---

    /// Sends that wait behind a retried send, a stuck turn or a pause are not in flight, and inner turns have no permit.
    pub fn count<'a>(&'a self, census: &mut Census<'a>) {
        for (agent, state) in &self.agents {
            let inner = state.inner.iter().flat_map(|inner| &inner.running);
            let running = state.running.iter().chain(inner).map(|turn| &turn.message);
            for message in running.chain(AgentView::new(state).queue()) {
                census.add_message(agent, message.bytes());
            }
            if state.running.is_some() {
                census.add_running_turn(agent);
            }
            if state.waits_for_permit {
                census.add_waiting_turn(agent);
            }
        }
    }

    /// Compares the counters with the number of each agent's turns whose operations are not applied.
    pub fn validate(&self, mut uncommitted: BTreeMap<&AgentRef, usize>) -> Result<(), Miscount> {
        self.underflow.check()?;
        for (agent, state) in &self.agents {
            let actual = uncommitted.remove(agent).unwrap_or(0);
            Miscount::compare(UNCOMMITTED, agent.as_str(), state.uncommitted, actual)?;
        }
        let mut forgotten = uncommitted.into_iter();
        forgotten.try_for_each(|(agent, actual)| Miscount::compare(UNCOMMITTED, agent.as_str(), 0, actual))
    }
}
