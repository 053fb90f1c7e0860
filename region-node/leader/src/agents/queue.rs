//! The messages that wait for an agent's turn.

use crate::message::Message;
use afdg_types::{AgentRef, MessageId};
use std::collections::VecDeque;

#[derive(Debug, Default)]
pub(crate) struct Queue {
    messages: VecDeque<Message>,
    bytes: usize,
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

    pub fn push_back(&mut self, message: Message) {
        self.bytes += message.bytes();
        // Most agents have only one message, and the default would be room for four.
        if self.messages.capacity() == 0 {
            self.messages.reserve_exact(1);
        }
        self.messages.push_back(message);
    }

    pub fn push_front(&mut self, message: Message) {
        self.bytes += message.bytes();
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

    fn remove(&mut self, index: usize) -> Option<Message> {
        let message = self.messages.remove(index)?;
        self.bytes -= message.bytes();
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
