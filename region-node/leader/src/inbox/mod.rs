//! Accepted sends that have not taken effect yet.
//!
//! An agent's send is proposed to the replicated inbox at once, and its turn may start at the same time. A client's send
//! is proposed only if its turn has not ended soon. Otherwise the turn's effects are committed instead, so the send costs
//! as much as a call.
//!
//! A send becomes due when its delay or its retry backoff ends, or when a new leader finds it in the inbox. There may be
//! any number of due sends. They are added to their agents' queues only while half of the limits are unused: the other
//! half is for messages that arrive. Sends without room are parked, see [`parked`].

mod fired;
pub(crate) mod parked;
pub(crate) mod records;
pub(crate) mod unfinished;

use crate::{
    message::Message,
    miscount::{Miscount, Underflow},
    now::Now,
    quota::Quota,
};
use afdg_region_machine::table::inbox::AcceptedSend;
use afdg_types::{
    AgentRef, MessageId, TopicId,
    limits::{self, LimitScale},
    shares::Amount,
};
use fired::Fired;
use parked::Parked;
use records::{RecordCounts, topic_of};
use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

/// If the turn of a client's send takes longer than this, the send is stored in the inbox. About the time in which an
/// entry is committed. Even under load, almost all turns that make no calls are faster.
const DEFERRED_MAX: Duration = Duration::from_millis(2);
/// Due sends that are read at the same time.
const DUE_AT_ONCE: usize = 256;
/// The same while the region has no room.
const DUE_WITHOUT_ROOM: usize = 64;
/// Pause before the next due sends are read while there is no room.
const ROOM_PAUSE_MS: u64 = 20;

#[derive(Debug)]
pub(crate) struct Inbox {
    quota: Quota,
    records: RecordCounts,
    /// Clients' sends whose turns may end soon, by the time at which they go into the inbox.
    deferred: VecDeque<(Duration, AgentRef, AcceptedSend)>,
    /// By due time in milliseconds since the Unix epoch. Sends with the same due time keep their order.
    due: BTreeSet<(u64, u64, MessageId)>,
    due_count: u64,
    /// Due sends are being read.
    is_reading: bool,
    /// No due sends are read before this time, because there was no room.
    paused_until_ms: u64,
    parked: Parked,
    fired: Fired,
    dead_letters: usize,
    dead_letters_max: usize,
    /// Dead letters that an operator is retrying or dropping.
    settling: BTreeSet<(AgentRef, u64)>,
    underflow: Underflow,
}

impl Inbox {
    pub fn new(dead_letters: usize) -> Self {
        Self {
            quota: Quota::new(limits::REGION_INBOX_MESSAGES_MAX, limits::REGION_INBOX_BYTES_MAX),
            records: RecordCounts::default(),
            deferred: VecDeque::new(),
            due: BTreeSet::new(),
            due_count: 0,
            is_reading: false,
            paused_until_ms: 0,
            parked: Parked::default(),
            fired: Fired::default(),
            dead_letters,
            dead_letters_max: limits::REGION_DEAD_LETTERS_MAX,
            settling: BTreeSet::new(),
            underflow: Underflow::default(),
        }
    }

    pub fn set_scale(&mut self, scale: LimitScale) {
        self.quota.set_scale(scale);
        self.dead_letters_max = scale.of(limits::REGION_DEAD_LETTERS_MAX);
    }

    pub fn quota(&self) -> &Quota {
        &self.quota
    }

    pub fn add(&mut self, agent_type: &str, sender: Option<&AgentRef>, bytes: usize) {
        match topic_of(sender) {
            Some(topic) => self.add_records(agent_type, topic, Amount::new(1, bytes)),
            None => self.quota.add(agent_type, Amount::new(1, bytes)),
        }
    }

    pub fn remove(&mut self, agent_type: &str, sender: Option<&AgentRef>, bytes: usize) {
        match topic_of(sender) {
            Some(topic) => self.remove_records(agent_type, topic, Amount::new(1, bytes)),
            None => self.quota.remove(agent_type, Amount::new(1, bytes)),
        }
    }

    pub fn add_records(&mut self, agent_type: &str, topic: TopicId, amount: Amount) {
        self.quota.add(agent_type, amount);
        self.records.add(agent_type, topic, amount.messages());
    }

    pub fn remove_records(&mut self, agent_type: &str, topic: TopicId, amount: Amount) {
        self.quota.remove(agent_type, amount);
        self.records.remove(agent_type, topic, amount.messages());
    }

    /// Returns the number of the topic's records for agents of the type.
    pub fn records(&self, agent_type: &str, topic: TopicId) -> usize {
        self.records.get(agent_type, topic)
    }

    pub fn parked(&mut self) -> &mut Parked {
        &mut self.parked
    }

    pub fn fired(&mut self) -> &mut Fired {
        &mut self.fired
    }

    pub fn is_parked(&self, agent: &AgentRef) -> bool {
        self.parked.contains(agent)
    }

    pub fn parked_sends(&self, agent: &AgentRef) -> usize {
        self.parked.sends(agent)
    }

    /// Only the rows contain all sends and dead letters, so their counters are checked for underflows, and not recomputed.
    pub fn validate(&self) -> Result<(), Miscount> {
        self.underflow.check()?;
        self.quota.validate()?;
        self.records.validate()?;
        self.parked.validate()
    }

    // --- clients' sends whose turns may end soon ---

    pub fn defer(&mut self, now: Now, agent: AgentRef, send: AcceptedSend) {
        self.deferred.push_back((now.elapsed() + DEFERRED_MAX, agent, send));
    }

    /// Removes the next send whose turn has taken too long.
    pub fn take_overdue(&mut self, now: Now) -> Option<(AgentRef, AcceptedSend)> {
        self.deferred.front().filter(|(until, ..)| *until <= now.elapsed())?;
        let (_, agent, send) = self.deferred.pop_front()?;
        Some((agent, send))
    }

    /// Removes a deferred send.
    pub fn take_deferred(&mut self, id: MessageId) -> Option<(AgentRef, AcceptedSend)> {
        let index = self.deferred.iter().position(|(_, _, send)| send.message_id == id)?;
        let (_, agent, send) = self.deferred.remove(index)?;
        Some((agent, send))
    }

    // --- due sends ---

    /// Schedules the next turn of a send.
    pub fn schedule(&mut self, id: MessageId, due_ms: u64) {
        self.due_count += 1;
        self.due.insert((due_ms, self.due_count, id));
    }

    pub fn scheduled(&self) -> usize {
        self.due.len()
    }

    /// Removes the sends that are due and should be read now.
    pub fn take_due(&mut self, now: Now, has_room: bool) -> Vec<MessageId> {
        let now_ms = now.wall_ms();
        if self.is_reading || now_ms < self.paused_until_ms {
            return Vec::new();
        }
        let max = if has_room { DUE_AT_ONCE } else { DUE_WITHOUT_ROOM };
        let mut ids = Vec::new();
        while ids.len() < max
            && let Some((due_ms, _, id)) = self.due.first().copied()
            && due_ms <= now_ms
        {
            self.due.pop_first();
            ids.push(id);
        }
        if !ids.is_empty() {
            self.is_reading = true;
            self.paused_until_ms = if has_room { 0 } else { now_ms + ROOM_PAUSE_MS };
        }
        ids
    }

    /// Removes a send that waits for its time or for room. Returns `false` if it does not.
    pub fn remove_due(&mut self, agent: &AgentRef, id: MessageId, due_ms: u64) -> bool {
        // First, because the search below may have to visit all sends.
        if self.parked.remove(agent, id) {
            return true;
        }
        let is_it = |due: &&(u64, u64, MessageId)| due.2 == id;
        // The due time in memory differs from the stored one if this node could not run the send.
        let expected = self.due.range((due_ms, 0, id)..(due_ms + 1, 0, id)).find(is_it);
        let due = expected.or_else(|| self.due.iter().find(is_it)).copied();
        due.is_some_and(|due| self.due.remove(&due))
    }

    /// Removes a schedule's message that waits outside its agent's queue. It counts without its request from now on.
    pub fn withdraw_fired(&mut self, agent: &AgentRef, id: MessageId) -> Option<Message> {
        let (message, bytes) = self.fired.remove(id)?;
        if !self.remove_due(agent, id, 0) {
            self.fired.withdraw(id);
        }
        self.remove(agent.agent_type(), message.sender(), bytes);
        self.add(agent.agent_type(), message.sender(), 0);
        Some(message)
    }

    /// Forgets the withdrawn messages, unless a read may still return them.
    pub fn forget_withdrawn(&mut self) {
        if !self.is_reading && !self.parked.is_reading() {
            self.fired.reads_ended();
        }
    }

    /// The sends of [`Inbox::take_due`] have been read.
    pub fn due_read(&mut self) {
        self.is_reading = false;
    }

    /// Returns the time of the next action: milliseconds since the Unix epoch, and monotonic time.
    pub fn next_due(&self) -> (Option<u64>, Option<Duration>) {
        let due = self.due.first().filter(|_| !self.is_reading);
        let due_ms = due.map(|(due_ms, ..)| (*due_ms).max(self.paused_until_ms));
        let due_ms = due_ms.into_iter().chain(self.parked.next_due_ms()).min();
        (due_ms, self.deferred.front().map(|(until, ..)| *until))
    }

    // --- dead letters ---

    pub fn dead_letters(&self) -> usize {
        self.dead_letters
    }

    pub fn add_dead_letter(&mut self) {
        self.dead_letters += 1;
    }

    /// Returns `true` if there is room for another dead letter.
    pub fn may_give_up(&self) -> bool {
        self.dead_letters < self.dead_letters_max
    }

    /// Reserves a dead letter for an operator's command. Returns `false` if another command has reserved it.
    pub fn start_settling(&mut self, agent: &AgentRef, number: u64) -> bool {
        self.settling.insert((agent.clone(), number))
    }

    pub fn stop_settling(&mut self, agent: &AgentRef, number: u64) {
        self.settling.remove(&(agent.clone(), number));
    }

    /// The reserved dead letter is gone.
    pub fn letter_settled(&mut self, agent: &AgentRef, number: u64) {
        self.underflow.subtract("dead letters", &mut self.dead_letters, 1);
        self.stop_settling(agent, number);
    }
}
