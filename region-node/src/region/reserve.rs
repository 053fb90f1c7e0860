//! Room beyond the limit of a queue, so that one caller's burst does not get the messages of others refused.
//!
//! These queues come before admission, which counts what each caller holds. A reserve costs nothing until its queue is full.

use super::ReplyTo;
use afdg_region_leader::Input;
use afdg_types::{access::ANONYMOUS, shares::holds_much};
use std::collections::BTreeMap;

/// The counts also restart at this many callers, so that they stay small while a queue is always beyond its limit.
const CALLERS_MAX: usize = 1_024;

/// Lets a full queue grow by a quarter of its limit. One caller can use a fifth of this extra room.
#[derive(Default)]
pub struct Reserve {
    /// The messages or bytes that each caller has queued beyond the limit. The counts restart when the queue next reaches it.
    taken: BTreeMap<String, usize>,
}

impl Reserve {
    /// Returns `true` if an input may add `amount` to a queue that has `used` of `max`. Only calls and sends use the reserve.
    pub fn admits(&mut self, input: &Input<ReplyTo>, amount: usize, used: usize, max: usize) -> bool {
        if amount == 0 || used + amount <= max {
            return true;
        }
        let Input::Message(arrival) = input else { return false };
        if used <= max || self.taken.len() >= CALLERS_MAX {
            self.taken.clear();
        }
        let Some(free) = (max + max / 4).checked_sub(used + amount) else { return false };
        let caller = arrival.origin.caller().unwrap_or(ANONYMOUS);
        let taken = self.taken.get(caller).copied().unwrap_or(0);
        if holds_much(taken, free) {
            return false;
        }
        self.taken.insert(caller.to_owned(), taken + amount);
        true
    }
}
