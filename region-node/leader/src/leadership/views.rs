//! What operators and metrics see of the leader.

use super::Leadership;
use crate::{
    agents::AgentView, input::WaitingCall, message::Message, now::Now, outbox::UndeliveredSend,
    overlay::TurnNumber, transactions::Hold,
};
use afdg_types::{
    AgentRef, MessageId, Origin, Slot, SlotRange, steps::Resumed, timeline::Timeline,
    transactions::VERDICT_METHOD,
};
use bytes::Bytes;
use std::time::Duration;

/// A view of slots ends after the slot in which it reaches this number of messages.
const LIVE_MESSAGES_TARGET: usize = 1_000;

/// Numbers for the region's metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Measures {
    /// Messages that are admitted and not answered.
    pub messages_in_flight: usize,
    pub message_bytes_in_flight: usize,
    /// Messages that were refused in this leadership because a limit was reached.
    pub messages_refused: usize,
    pub turns_running: usize,
    /// Those of `turns_running` that wait for a call.
    pub turns_calling: usize,
    pub turns_stuck: usize,
    /// Accepted sends that have not taken effect.
    pub inbox_messages: usize,
    pub inbox_bytes: usize,
    /// Those of `inbox_messages` that are delayed or wait for their next attempt.
    pub due_messages: usize,
    /// Sends that their receivers' regions have not accepted.
    pub outbox_messages: usize,
    pub outbox_bytes: usize,
    pub dead_letters: usize,
    /// The participants of transactions, and the time for which the first one has been held by this leadership.
    pub held_agents: usize,
    pub longest_hold: Duration,
    /// Attempts of transactions that have made a call in this leadership, and attempts that have met a conflict.
    pub transaction_attempts: u64,
    pub transaction_conflicts: u64,
}

/// What an agent is doing.
#[derive(Clone, Debug, PartialEq)]
pub struct Activity {
    pub state: AgentState,
    pub turn: Option<ActiveTurn>,
    /// Messages that have no turn yet.
    pub waiting: usize,
    /// Those of `waiting` that wait for the retry of an earlier send of their sender.
    pub blocked: usize,
    /// The first messages that wait only for the agent's turn.
    pub next: Vec<MessageView>,
    /// Sends of the agent whose delivery has failed.
    pub undelivered: Vec<UndeliveredSend>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AgentState {
    Idle,
    Running,
    /// A turn waits for a call.
    Calling,
    Stuck,
    /// A transaction has called the agent, and has not ended.
    Held,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActiveTurn {
    pub message: MessageView,
    pub running_for: Duration,
    pub is_recorded: bool,
    /// The calls for which the turn waits, the oldest first.
    pub calls: Vec<WaitingCall>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageView {
    pub id: MessageId,
    pub method: String,
    /// The agent that has sent the message or waits for it, or `None` for a client's message.
    pub sender: Option<AgentRef>,
    pub is_send: bool,
}

/// An agent whose turn waits for a call, or for the end of its transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockedAgent {
    pub agent: AgentRef,
    pub turn: ActiveTurn,
    /// Messages that have no turn yet.
    pub waiting: usize,
}

/// Selects [`LiveMessages`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wanted {
    Agent(AgentRef),
    Slots(SlotRange),
    Message(MessageId),
}

/// The messages whose state is not in the inbox: queued calls, and running and stuck turns.
#[derive(Debug, Default)]
pub struct LiveMessages {
    pub messages: Vec<LiveMessage>,
    /// The first wanted slot that was left out, because there are many messages.
    pub end: Option<Slot>,
}

/// A message in the leader's memory. Method and request are as stored, so they differ after a suspension.
#[derive(Debug)]
pub struct LiveMessage {
    pub agent: AgentRef,
    pub id: MessageId,
    pub method: String,
    pub request: Bytes,
    pub origin: Origin,
    /// The agent that has sent the message or waits for it.
    pub sender: Option<AgentRef>,
    pub is_send: bool,
    /// Number of failed attempts.
    pub attempts: u32,
    pub state: LiveState,
}

#[derive(Debug)]
pub enum LiveState {
    Queued,
    Running {
        /// Milliseconds since the Unix epoch.
        started_ms: u64,
        /// The events of this turn's handler.
        timeline: Timeline,
    },
    /// Only the agent and the id are set. The recorded turn has the rest.
    Stuck,
}

impl<R> Leadership<R> {
    /// Returns the number of agents with something in flight.
    pub fn active_agents(&self) -> usize {
        self.agents.len()
    }

    /// Returns `true` if the region's task should yield once before [`Leadership::propose`], so that turns that are about to
    /// end can add their effects to the next entry.
    pub fn should_yield_before_propose(&self) -> bool {
        self.entries.may_propose()
    }

    pub fn measures(&self) -> Measures {
        let (holds, (transaction_attempts, transaction_conflicts)) =
            (&self.transactions.holds, self.transactions.attempts.counts());
        let first_hold = holds.iter().map(|(_, hold)| hold.since).min();
        let (inbox, outbox) = (self.inbox.quota().total(), self.outbox.quota().total());
        let mut measures = Measures {
            messages_in_flight: self.load.messages(),
            message_bytes_in_flight: self.load.bytes(),
            messages_refused: self.load.refused(),
            inbox_messages: inbox.messages(),
            inbox_bytes: inbox.bytes(),
            due_messages: self.inbox.scheduled(),
            outbox_messages: outbox.messages(),
            outbox_bytes: outbox.bytes(),
            dead_letters: self.inbox.dead_letters(),
            held_agents: holds.iter().count(),
            longest_hold: first_hold
                .map(|since| self.now.elapsed().saturating_sub(since))
                .unwrap_or_default(),
            transaction_attempts,
            transaction_conflicts,
            ..Measures::default()
        };
        for (_, agent) in self.agents.views() {
            measures.turns_stuck += usize::from(agent.is_stuck());
            if let Some(turn) = agent.running() {
                measures.turns_running += 1;
                measures.turns_calling += usize::from(turn.waiting_since().is_some());
            }
        }
        measures
    }

    /// Returns what an agent is doing, with at most `messages_max` waiting messages.
    pub fn activity(&self, agent: &AgentRef, now: Duration, messages_max: usize) -> Activity {
        let view = self.agents.view(agent);
        let hold = self.transactions.holds.get(agent);
        let turn = view.and_then(|view| {
            turn_view(view, now).or_else(|| backoff_view(view, now).filter(|_| hold.is_none()))
        });
        let state = match &turn {
            Some(turn) if !turn.calls.is_empty() => AgentState::Calling,
            Some(_) => AgentState::Running,
            None if view.is_some_and(AgentView::is_stuck) => AgentState::Stuck,
            None if hold.is_some() => AgentState::Held,
            None => AgentState::Idle,
        };
        Activity {
            state,
            turn: turn.or_else(|| hold.map(|hold| hold_view(hold, now))),
            waiting: view.map_or(0, AgentView::waiting) + self.inbox.parked_sends(agent),
            blocked: view.map_or(0, AgentView::blocked),
            next: view.into_iter().flat_map(AgentView::queue).take(messages_max).map(message_view).collect(),
            undelivered: self.outbox.undelivered(agent).take(messages_max).collect(),
        }
    }

    /// Returns the wanted messages. `timeline_of` returns the events of a running turn.
    pub fn live_messages(
        &self,
        wanted: &Wanted,
        now: Now,
        timeline_of: &dyn Fn(TurnNumber) -> Timeline,
    ) -> LiveMessages {
        let is_wanted = |agent: &AgentRef| match wanted {
            Wanted::Agent(wanted) => agent == wanted,
            Wanted::Slots(slots) => slots.contains(Slot::of(agent)),
            Wanted::Message(_) => true,
        };
        let has_wanted_id = |id| !matches!(wanted, Wanted::Message(wanted) if *wanted != id);
        let agents = self.agents.views().filter(|(agent, _)| is_wanted(agent));
        let mut agents: Vec<_> = agents.map(|(agent, view)| (Slot::of(agent), agent, view)).collect();
        agents.sort_unstable_by_key(|(slot, agent, _)| (*slot, *agent));
        let (mut messages, mut last_slot) = (Vec::new(), None);
        for (slot, agent, view) in agents {
            if last_slot.replace(slot) != Some(slot) && messages.len() >= LIVE_MESSAGES_TARGET {
                return LiveMessages { messages, end: Some(slot) };
            }
            for turn in view.turns().filter(|turn| has_wanted_id(turn.message.id)) {
                let running_ms = now.elapsed().saturating_sub(turn.started).as_millis() as u64;
                let started_ms = now.wall_ms().saturating_sub(running_ms);
                let state = LiveState::Running { started_ms, timeline: timeline_of(turn.number) };
                messages.push(live_message(agent, &turn.message, state));
            }
            let calls = view.queue().filter(|message| message.send.is_none() && has_wanted_id(message.id));
            messages.extend(calls.map(|message| live_message(agent, message, LiveState::Queued)));
            let stuck = view.stuck_message().filter(|id| has_wanted_id(*id));
            messages.extend(stuck.map(|id| stuck_message(agent, id)));
        }
        LiveMessages { messages, end: None }
    }

    /// Returns the agents whose turns have waited for a call or a verdict for longest, and whether there are more than `limit`. Agents of
    /// `agent_type` come first.
    pub fn blocked_agents(&self, agent_type: &str, limit: usize, now: Duration) -> (Vec<BlockedAgent>, bool) {
        let holds = &self.transactions.holds;
        let held = holds.iter().filter_map(|(agent, hold)| {
            let view = self.agents.view(agent).filter(|view| view.running().is_none())?;
            Some((Some(hold.since), agent, view))
        });
        let since = |view: AgentView<'_>| view.running().and_then(|turn| turn.waiting_since());
        let calling = self.agents.calling(None).map(|(agent, view)| (since(view), agent, view));
        let mut blocked: Vec<_> = calling.chain(held).collect();
        blocked.sort_by_key(|(since, agent, _)| (agent.agent_type() != agent_type, *since));
        let has_more = blocked.len() > limit;
        blocked.truncate(limit);
        let agents = blocked.into_iter().filter_map(|(_, agent, view)| {
            let waiting = view.waiting() + self.inbox.parked_sends(agent);
            let turn = turn_view(view, now).or_else(|| Some(hold_view(holds.get(agent)?, now)))?;
            Some(BlockedAgent { agent: agent.clone(), turn, waiting })
        });
        (agents.collect(), has_more)
    }
}

fn turn_view(agent: AgentView<'_>, now: Duration) -> Option<ActiveTurn> {
    let turn = agent.running()?;
    let mut calls: Vec<WaitingCall> = turn.calls.values().cloned().collect();
    calls.sort_by_key(|call| call.since);
    Some(ActiveTurn {
        message: message_view(&turn.message),
        running_for: now.saturating_sub(turn.started),
        is_recorded: turn.is_recorded,
        calls,
    })
}

/// Shows a transaction between two attempts as a running turn.
fn backoff_view(agent: AgentView<'_>, now: Duration) -> Option<ActiveTurn> {
    let (message, retries) = agent.queue().find_map(|message| Some((message, message.retries()?)))?;
    let running_for = now.saturating_sub(retries.since);
    Some(ActiveTurn { message: message_view(message), running_for, is_recorded: false, calls: Vec::new() })
}

/// Shows a held agent as its last turn, which waits for the root. An earlier leader's turn is unknown.
fn hold_view(hold: &Hold, now: Duration) -> ActiveTurn {
    let (id, root, since) = (hold.attempt.age.message_id, &hold.attempt.root, hold.since);
    let unknown =
        || MessageView { id, method: VERDICT_METHOD.to_owned(), sender: Some(root.clone()), is_send: false };
    ActiveTurn {
        message: hold.last_call.clone().unwrap_or_else(unknown),
        running_for: now.saturating_sub(since),
        is_recorded: false,
        calls: vec![WaitingCall { id, callee: root.clone(), method: VERDICT_METHOD.into(), since }],
    }
}

pub(super) fn message_view(message: &Message) -> MessageView {
    let sent_by = message.send.as_ref().and_then(|send| send.sender.as_ref());
    MessageView {
        id: message.id,
        method: Resumed::original(&message.method).to_owned(),
        sender: sent_by.or(message.chain.last()).cloned(),
        is_send: !message.is_call(),
    }
}

fn live_message(agent: &AgentRef, message: &Message, state: LiveState) -> LiveMessage {
    LiveMessage {
        agent: agent.clone(),
        id: message.id,
        method: message.method.clone(),
        request: message.request.clone(),
        origin: message.origin.clone(),
        sender: message.sender().or(message.chain.last()).cloned(),
        is_send: !message.is_call(),
        attempts: message.send.as_ref().map_or(0, |send| send.attempts),
        state,
    }
}

fn stuck_message(agent: &AgentRef, id: MessageId) -> LiveMessage {
    LiveMessage {
        agent: agent.clone(),
        id,
        method: String::new(),
        request: Bytes::new(),
        origin: Origin::EMPTY,
        sender: None,
        is_send: false,
        attempts: 0,
        state: LiveState::Stuck,
    }
}
