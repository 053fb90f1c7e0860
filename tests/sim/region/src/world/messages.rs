//! Messages on their way to the region, and replies on their way back.

use super::{InDelivery, Message, Outgoing, ReplyTo, World};
use crate::agents::{DO, agent};
use afdg_region_leader::{Arrival, Attach, Caller, Delivery, FailedDelivery, Input, LaneKey};
use afdg_region_machine::table::{outbox, replies};
use afdg_types::{CallError, GridError, Reason, Retry, Sending};
use bytes::Bytes;
use rand::RngExt;

impl World {
    pub(super) fn send_of_client(&mut self, index: usize) {
        let message = self.clients.message(index);
        let message = Message {
            to: ReplyTo::Client { index },
            agent: agent(message.agent),
            method: message.method,
            id: message.id,
            request: message.request.clone(),
            chain: Vec::new(),
            send: message.is_send.then(Sending::default),
            deadline: message.deadline,
        };
        self.clients.sent(index);
        self.messages.push(message);
    }

    /// Sends messages from the outbox.
    pub(super) fn deliver(&mut self, lane: LaneKey, numbers: Vec<u64>) {
        self.last_delivery += 1;
        let id = self.last_delivery;
        let (mut messages, mut after) = (Vec::new(), None);
        for number in numbers {
            let send = outbox::get(&self.rows, &lane.sender, number).expect("rows can be read");
            let Some(send) = send else {
                messages.push(Outgoing { number, sent_ms: 0, result: Some(Ok(Bytes::new())) });
                continue;
            };
            messages.push(Outgoing { number, sent_ms: send.sent_ms, result: None });
            let sending = Sending { sender: Some(lane.sender.clone()), due_ms: send.due_ms, after };
            after = Some(send.message_id);
            self.messages.push(Message {
                to: ReplyTo::Delivery { epoch: self.epoch, delivery: id, number },
                agent: lane.receiver.clone(),
                method: DO,
                id: send.message_id,
                request: send.request,
                chain: Vec::new(),
                send: Some(sending),
                deadline: None,
            });
        }
        self.deliveries.push(InDelivery { id, lane, messages });
        self.end_delivery(id);
    }

    /// Reports a delivery once all of its messages have a result.
    pub(super) fn end_delivery(&mut self, id: u64) {
        let has_ended = |delivery: &InDelivery| {
            delivery.id == id && delivery.messages.iter().all(|message| message.result.is_some())
        };
        let Some(place) = self.deliveries.iter().position(has_ended) else { return };
        let InDelivery { lane, messages, .. } = self.deliveries.swap_remove(place);
        let mut delivery = Delivery::default();
        for Outgoing { number, sent_ms, result } in messages {
            match result {
                Some(Err(error)) => {
                    delivery.failed = Some(FailedDelivery { number, sent_ms, ready_ms: sent_ms, error });
                    break;
                }
                _ => delivery.accepted.push(number),
            }
        }
        self.handle(Input::Delivered { lane, delivery });
    }

    pub(super) fn deliver_message(&mut self) {
        if self.messages.is_empty() {
            return;
        }
        // Most messages arrive in order.
        let last = if self.random.random_bool(0.8) { 1 } else { self.messages.len() };
        let message = self.messages.remove(self.random.random_range(0..last));
        if self.random.random_bool(0.02) {
            // The message arrives twice.
            if let ReplyTo::Client { index } = message.to {
                self.clients.sent(index);
            }
            self.messages.push(message.clone());
        }
        if self.random.random_bool(0.02) {
            let error = GridError::new(Reason::OutcomeUnknown, "the message was lost");
            return self.reply(message.to, Err(error.into()));
        }
        let digest = replies::digest(&message.agent, message.method, &message.request);
        self.handle(Input::Message(Box::new(Arrival {
            agent: message.agent,
            method: message.method.to_owned(),
            message_id: message.id,
            key_ids: None,
            request: message.request,
            digest,
            chain: message.chain,
            reentries: Vec::new(),
            attempt: None,
            send: message.send,
            max_staleness: None,
            origin: Default::default(),
            caller: Caller { reply_to: message.to, deadline: message.deadline, number: 0 },
            arrived: self.elapsed,
        })));
    }

    /// Attaches to a message whose end the leader awaits.
    pub(super) fn await_end(&mut self) {
        let Some((agent, message_id)) = self.awaited.pop() else { return };
        let reply_to = ReplyTo::Schedule { epoch: self.epoch, agent: agent.clone(), id: message_id };
        let caller = Caller { reply_to, deadline: None, number: 0 };
        self.handle(Input::Attach(Attach {
            agent,
            method: String::new(),
            message_id,
            key_ids: None,
            identity_hash: None,
            caller,
        }));
    }

    pub(super) fn deliver_signal(&mut self) {
        if self.signals.is_empty() {
            return;
        }
        let (agent, message_id, signal) =
            self.signals.remove(self.random.random_range(0..self.signals.len()));
        self.handle(Input::Signal { agent, message_id, signal, reply_to: ReplyTo::Nobody });
    }

    pub(super) fn reply(&mut self, to: ReplyTo, result: Result<Bytes, CallError>) {
        match to {
            ReplyTo::Client { index } => {
                if let Err(violation) = self.clients.answered(&mut self.random, index, result) {
                    self.violation = Some(violation);
                }
            }
            ReplyTo::Turn { epoch, turn: number, call } if epoch == self.epoch => {
                let turn = self.turns.iter_mut().find(|(known, _)| *known == number);
                let Some((_, turn)) = turn else { return };
                let Some(waiting) = turn.waiting_call().filter(|waiting| waiting.id == call).cloned() else {
                    return;
                };
                if let Err(CallError::Grid(error)) = &result
                    && error.retry() != Retry::Never
                {
                    // The sender repeats the message until the outcome is known.
                    return self.send_call(number, &waiting);
                }
                turn.answered(call, result);
                let agent = turn.start.turn.agent.clone();
                self.handle(Input::CallEnded { agent, turn: number, ordinal: waiting.ordinal });
            }
            ReplyTo::Delivery { epoch, delivery, number } if epoch == self.epoch => {
                let found = self.deliveries.iter_mut().find(|known| known.id == delivery);
                let Some(found) = found else { return };
                if let Some(message) = found.messages.iter_mut().find(|known| known.number == number) {
                    message.result.get_or_insert(result);
                }
                self.end_delivery(delivery);
            }
            ReplyTo::Schedule { epoch, agent, id } if epoch == self.epoch => match result {
                Err(CallError::Grid(error)) if error.retry() != Retry::Never => {
                    self.awaited.push((agent, id))
                }
                result => {
                    let is_unknown =
                        matches!(result, Err(CallError::Grid(error)) if error.reason == Reason::NotFound);
                    self.handle(Input::MessageEnded { agent, message_id: id, is_known: !is_unknown });
                }
            },
            // The leadership that waits for the result is over.
            ReplyTo::Nobody | ReplyTo::Turn { .. } | ReplyTo::Delivery { .. } | ReplyTo::Schedule { .. } => {}
        }
    }
}
