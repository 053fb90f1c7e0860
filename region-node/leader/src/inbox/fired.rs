//! Messages of schedules to their own agent that wait outside its queue: they are parked, not due, or being read.
//!
//! A turn that cancels the schedule has to refuse them at once, so there is no time to read them.

use crate::message::Message;
use afdg_types::MessageId;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(crate) struct Fired {
    /// Each message without its request, and the size of that.
    waiting: BTreeMap<MessageId, (Message, usize)>,
    /// Messages that were cancelled while they were being read.
    withdrawn: BTreeSet<MessageId>,
}

impl Fired {
    pub fn insert(&mut self, message: Message, bytes: usize) {
        self.waiting.insert(message.id, (Message { request: Default::default(), ..message }, bytes));
    }

    pub fn remove(&mut self, id: MessageId) -> Option<(Message, usize)> {
        self.waiting.remove(&id)
    }

    pub fn withdraw(&mut self, id: MessageId) {
        self.withdrawn.insert(id);
    }

    pub fn is_withdrawn(&self, id: MessageId) -> bool {
        self.withdrawn.contains(&id)
    }

    /// Forgets the withdrawn messages. Must not be called while a send is being read.
    pub fn reads_ended(&mut self) {
        self.withdrawn.clear();
    }
}
