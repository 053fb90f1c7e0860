//! The messages that wait for an agent's turn.

use crate::message::Message;
use afdg_types::{AgentRef, MessageId};
use std::{collections::VecDeque, time::Duration};

#[derive(Debug, Default)]
pub(crate) struct Queue {
    messages: VecDeque<Message>,
    bytes: usize,
    /// Number of messages that belong to transactions.
    in_transactions: usize,
}

impl Queue {
    pub fn len(&self) -> usize {
        self.messages.len()
    }

    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Returns the total size of the requests.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn iter(&self) -> impl Iterator<Item = &Message> {
        self.messages.iter()
    }

    pub fn has_transactions(&self) -> bool {
        self.in_transactions > 0
    }

    /// Returns the position of the message that gets the next turn. `holder` is the attempt that holds the agent.
    pub fn next(&self, holder: Option<MessageId>, now: Duration) -> Option<usize> {
        if !self.has_transactions() {
            return (holder.is_none() && !self.is_empty()).then_some(0);
        }
        if holder.is_some() {
            return self.iter().position(|message| message.attempt().map(|attempt| attempt.id) == holder);
        }
        // During the backoff of a root, agents may call, because its transaction may wait for them. Sends keep their order.
        let mut is_behind_backoff = false;
        self.iter().position(|message| {
            let is_backing_off = message.retries().is_some_and(|retries| retries.not_before > now);
            is_behind_backoff |= is_backing_off;
            !is_behind_backoff || !is_backing_off && message.send.is_none() && !message.chain.is_empty()
        })
    }

    fn count(&mut self, message: &Message) {
        self.bytes += message.bytes();
        self.in_transactions += usize::from(message.transaction.is_some());
    }

    pub fn push_back(&mut self, message: Message) {
        self.count(&message);
        // Most agents have only one message, and the default would be room for four.
        if self.messages.capacity() == 0 {
            self.messages.reserve_exact(1);
        }
        self.messages.push_back(message);
    }

    pub fn push_front(&mut self, message: Message) {
        self.count(&message);
        self.messages.push_front(message);
    }

    pub fn pop_front(&mut self) -> Option<Message> {
        self.remove(0)
    }

    /// Removes the send (`is_send`) or call (`!is_send`) with this id.
    pub fn remove_message(&mut self, id: MessageId, is_send: bool) -> Option<Message> {
        let is_it = |message: &Message| message.id == id && message.send.is_some() == is_send;
        self.remove(self.messages.iter().position(is_it)?)
    }

    pub fn remove(&mut self, index: usize) -> Option<Message> {
        let message = self.messages.remove(index)?;
        self.bytes -= message.bytes();
        self.in_transactions -= usize::from(message.transaction.is_some());
        Some(message)
    }

    /// Moves calls of the agents that `cycle` names to the front. Otherwise, another turn could close the cycle again.
    pub fn prefer_callers_in(&mut self, cycle: &str) {
        let is_caller = |message: &Message| {
            message.chain.last().map(AgentRef::as_str).is_some_and(|caller| cycle.contains(caller))
        };
        self.messages.make_contiguous().sort_by_key(|message| !is_caller(message));
    }
}
