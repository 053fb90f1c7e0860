//! A leadership that has not begun yet, with the messages that wait for it.

use super::{ReplyTo, reserve::Reserve};
use afdg_region_leader::Input;
use afdg_types::{
    GridError, NodeId, Reason,
    limits::{self, LimitScale},
};

pub struct Starting {
    pub term: u64,
    pub leadership: u64,
    pub early: Vec<Input<ReplyTo>>,
    early_bytes: usize,
    message_reserve: Reserve,
    byte_reserve: Reserve,
}

impl Starting {
    pub fn new(term: u64, leadership: u64, early: Vec<Input<ReplyTo>>) -> Self {
        Self {
            term,
            leadership,
            early_bytes: early.iter().map(bytes_of).sum(),
            early,
            message_reserve: Reserve::default(),
            byte_reserve: Reserve::default(),
        }
    }

    /// Keeps a message until the leadership has begun.
    pub fn keep(&mut self, input: Input<ReplyTo>, scale: LimitScale) {
        let bytes = bytes_of(&input);
        let bytes_max = scale.of(limits::REGION_IN_FLIGHT_BYTES_MAX).min(limits::NODE_IN_FLIGHT_BYTES_MAX);
        let messages_max = scale.of(limits::REGION_IN_FLIGHT_MESSAGES_MAX);
        if !self.message_reserve.admits(&input, 1, self.early.len(), messages_max)
            || !self.byte_reserve.admits(&input, bytes, self.early_bytes, bytes_max)
        {
            let text = "the region's new leader is not ready; try again later";
            let error = GridError::new(Reason::Overloaded, text).retry_after_ms(50);
            return refuse(input, error, None);
        }
        self.early_bytes += bytes;
        self.early.push(input);
    }
}

fn bytes_of(input: &Input<ReplyTo>) -> usize {
    match input {
        Input::Message(arrival) => arrival.request.len(),
        _ => 0,
    }
}

/// Refuses a message. Inputs that nobody waits for are dropped.
pub fn refuse(input: Input<ReplyTo>, error: GridError, leader: Option<NodeId>) {
    if let Some(reply_to) = input.into_reply_to() {
        reply_to.reply(Err(error.into()), leader);
    }
}
