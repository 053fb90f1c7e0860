//! Agents that a transaction holds, and the messages of transactions in their queues.

use super::Agents;
use crate::message::Message;
use afdg_types::{AgentRef, MessageId, transactions::Attempt};

impl Agents {
    /// Lets only the calls of one attempt have turns, or all messages again.
    pub fn set_holder(&mut self, agent: &AgentRef, attempt: Option<MessageId>) {
        self.get_or_insert(agent).holder = attempt;
    }

    pub fn return_to_front(&mut self, agent: &AgentRef, message: Message) {
        self.get_or_insert(agent).queue.push_front(message);
    }

    /// Removes the waiting calls of transactions for whose id and attempt `is_wanted` returns `true`.
    pub fn remove_joining(
        &mut self,
        agent: &AgentRef,
        is_wanted: impl Fn(MessageId, &Attempt) -> bool,
    ) -> Vec<Message> {
        let queue = self.agents.get_mut(agent).map(|agent| &mut agent.queue);
        let Some(queue) = queue.filter(|queue| queue.has_transactions()) else { return Vec::new() };
        let is_it =
            |message: &Message| message.attempt().is_some_and(|attempt| is_wanted(message.id, attempt));
        let positions: Vec<_> =
            queue.iter().enumerate().filter(|(_, one)| is_it(one)).map(|(at, _)| at).collect();
        positions.into_iter().rev().filter_map(|at| queue.remove(at)).collect()
    }
}
