//! Sends on the way from their sender's outbox to their receivers' regions.
//!
//! The sends of one agent to another form a *lane*, in which they keep their order. Up to
//! [`limits::LANE_IN_FLIGHT_MESSAGES_MAX`] of them are in flight at the same time. Each names the previous one, and the
//! receiver's region accepts a send only if it knows the previous one. Sends that were not accepted are delivered again,
//! with the same ids. Lanes do not wait for each other.

use crate::{
    input::{Delivery, FailedDelivery},
    lane::LaneKey,
    now::Now,
    quota::Quota,
};
use afdg_agent::host::SendRetry;
use afdg_region_machine::{
    op::{GivenUp, SettleSends},
    table::replies::TurnReply,
};
use afdg_types::{
    AgentRef, CallError, GridError, Reason, Retry,
    limits::{self, LimitScale},
    shares::Amount,
};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Lanes that are delivered after a failed attempt get at most the permits divided by this, because each may take until the
/// timeout of a delivery.
const RETRIED_PART: usize = 4;
/// Maximum backoff if the receiver's region has no room or no leader.
const UNAVAILABLE_PAUSE_MS_MAX: u64 = 1_000;

#[derive(Debug)]
pub(crate) struct Outbox {
    quota: Quota,
    lanes: BTreeMap<LaneKey, Lane>,
    /// Lanes that wait for a permit: first attempts, and retries.
    ready: VecDeque<LaneKey>,
    ready_again: VecDeque<LaneKey>,
    /// Lanes that wait for their next attempt, by its time in milliseconds since the Unix epoch.
    paused: BTreeSet<(u64, LaneKey)>,
    delivering: usize,
    delivering_max: usize,
    /// Those of `delivering` that are retries.
    delivering_again: usize,
}

#[derive(Debug, Default)]
struct Lane {
    /// Number in the outbox and request size of each send.
    sends: VecDeque<(u64, usize)>,
    /// Attempts to deliver the first send that ended with a final error.
    attempts: u32,
    /// Failed attempts in a row, for any reason.
    failures: u32,
    /// The last error, and the time of the next attempt in milliseconds since the Unix epoch.
    last_error: Option<Box<(CallError, u64)>>,
    state: LaneState,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum LaneState {
    #[default]
    Idle,
    /// Waits for a permit.
    Ready,
    Delivering {
        is_retry: bool,
    },
    /// Waits for its next attempt.
    Paused,
    /// Waits until the dead letter of its first send is committed.
    Blocked,
}

/// A send whose delivery has failed and is tried again.
#[derive(Clone, Debug, PartialEq)]
pub struct UndeliveredSend {
    /// Its number in the sender's outbox.
    pub number: u64,
    pub receiver: AgentRef,
    pub attempts: u32,
    /// Time of the next attempt, in milliseconds since the Unix epoch. 0 if it is under way.
    pub due_ms: u64,
    pub error: CallError,
}

/// Sends to deliver, as numbers in their sender's outbox.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct NextDelivery {
    pub lane: LaneKey,
    pub numbers: Vec<u64>,
}

impl Outbox {
    pub fn new() -> Self {
        Self {
            quota: Quota::new(limits::REGION_OUTBOX_MESSAGES_MAX, limits::REGION_OUTBOX_BYTES_MAX),
            lanes: BTreeMap::new(),
            ready: VecDeque::new(),
            ready_again: VecDeque::new(),
            paused: BTreeSet::new(),
            delivering: 0,
            delivering_max: limits::REGION_LANES_MAX,
            delivering_again: 0,
        }
    }

    pub fn set_scale(&mut self, scale: LimitScale) {
        self.quota.set_scale(scale);
        self.delivering_max = scale.of(limits::REGION_LANES_MAX);
    }

    pub fn quota(&self) -> &Quota {
        &self.quota
    }

    /// Returns `true` if the lane has sends that are not known to be accepted.
    pub fn contains(&self, lane: &LaneKey) -> bool {
        self.lanes.contains_key(lane)
    }

    /// Returns the agent's sends whose delivery has failed and is tried again, one per receiver.
    pub fn undelivered<'a>(&'a self, sender: &'a AgentRef) -> impl Iterator<Item = UndeliveredSend> + 'a {
        let first = LaneKey { sender: sender.clone(), receiver: AgentRef::before_all() };
        let of_sender = self.lanes.range(first..).take_while(move |(lane, _)| lane.sender == *sender);
        of_sender.filter_map(|(lane, state)| {
            let ((error, due_ms), (number, _)) = (state.last_error.as_deref()?, state.sends.front()?);
            let due_ms = if state.state == LaneState::Paused { *due_ms } else { 0 };
            let (receiver, attempts, error) = (lane.receiver.clone(), state.failures, error.clone());
            Some(UndeliveredSend { number: *number, receiver, attempts, due_ms, error })
        })
    }

    /// Adds a committed send.
    pub fn add(&mut self, lane: LaneKey, number: u64, bytes: usize) {
        self.quota.add(lane.sender.agent_type(), Amount::new(1, bytes));
        self.lanes.entry(lane.clone()).or_default().sends.push_back((number, bytes));
        self.make_ready(lane);
    }

    /// Queues an idle lane for a permit. Forgets it if it has no sends.
    fn make_ready(&mut self, key: LaneKey) {
        let Some(lane) = self.lanes.get_mut(&key).filter(|lane| lane.state == LaneState::Idle) else {
            return;
        };
        if lane.sends.is_empty() {
            self.lanes.remove(&key);
            return;
        }
        lane.state = LaneState::Ready;
        match lane.failures {
            0 => self.ready.push_back(key),
            _ => self.ready_again.push_back(key),
        }
    }

    /// Starts the next delivery if there is a permit for it.
    pub fn next(&mut self) -> Option<NextDelivery> {
        loop {
            if self.delivering >= self.delivering_max {
                return None;
            }
            // While first attempts wait, retries get fewer permits.
            let retries_max = self.delivering_max / RETRIED_PART / if self.ready.is_empty() { 1 } else { 4 };
            let retry = if self.delivering_again < retries_max { self.ready_again.pop_front() } else { None };
            let key = retry.or_else(|| self.ready.pop_front())?;
            let Some(lane) = self.lanes.get_mut(&key) else { continue };
            let is_retry = lane.failures > 0;
            // After a failure, one send shows whether the next ones would be accepted.
            let count = if is_retry { 1 } else { limits::LANE_IN_FLIGHT_MESSAGES_MAX };
            lane.state = LaneState::Delivering { is_retry };
            self.delivering += 1;
            self.delivering_again += usize::from(is_retry);
            let numbers = lane.sends.iter().take(count).map(|(number, _)| *number).collect();
            return Some(NextDelivery { lane: key, numbers });
        }
    }

    /// A delivery has ended. Returns the operation that removes settled sends from the stored outbox. If the operation
    /// creates a dead letter, the lane is blocked until [`Outbox::unblock`].
    ///
    /// `is_too_old` tells whether the failed send must not be tried again, and `may_give_up` whether there is room for another
    /// dead letter.
    pub fn delivered(
        &mut self,
        now: Now,
        key: LaneKey,
        delivery: Delivery,
        is_too_old: bool,
        may_give_up: bool,
    ) -> Option<SettleSends> {
        let lane = self.lanes.get_mut(&key)?;
        if let LaneState::Delivering { is_retry } = lane.state {
            self.delivering -= 1;
            self.delivering_again -= usize::from(is_retry);
        }
        lane.state = LaneState::Idle;
        let Delivery { accepted, failed } = delivery;
        if !accepted.is_empty() {
            (lane.attempts, lane.failures, lane.last_error) = (0, 0, None);
        }
        // If a send was accepted, `OUT_OF_ORDER` only means that it was overtaken on the way.
        let failed = failed
            .filter(|failed| accepted.is_empty() || reason_of(&failed.error) != Some(Reason::OutOfOrder));
        let mut given_up = None;
        if let Some(FailedDelivery { number, error, .. }) = failed {
            let is_final = is_final(&error);
            lane.failures += 1;
            lane.attempts += u32::from(is_final);
            let is_over = is_too_old || lane.attempts >= limits::SEND_ATTEMPTS_MAX;
            if is_over && may_give_up {
                tracing::warn!(sender = %key.sender, receiver = %key.receiver, %error, "a send is a dead letter");
                // A refusal tells more than a region that is unavailable for a moment.
                let refusal = lane.last_error.take().map(|last| last.0).filter(self::is_final);
                // An earlier attempt may have been accepted without an answer.
                let error = match refusal {
                    _ if is_final => error,
                    Some(refusal) => {
                        let reason = refusal.reason();
                        maybe_accepted(&format!(
                            "{error}. The attempt before failed with {reason}: {refusal}"
                        ))
                        .into()
                    }
                    None => maybe_accepted(&error.to_string()).into(),
                };
                given_up =
                    Some(GivenUp { number, attempts: lane.attempts, failure: TurnReply::of(Err(error)) });
                (lane.attempts, lane.failures) = (0, 0);
                lane.state = LaneState::Blocked;
            } else {
                let pause_max = if is_final { u64::MAX } else { UNAVAILABLE_PAUSE_MS_MAX };
                let pause_ms = match is_over {
                    // The send must not be lost, although there is no room for another dead letter.
                    true => limits::SEND_RETRY_MS_MAX,
                    false => SendRetry::default().pause_ms(lane.failures).min(pause_max),
                };
                lane.state = LaneState::Paused;
                let due_ms = now.wall_ms() + pause_ms;
                lane.last_error = Some(Box::new((error, due_ms)));
                self.paused.insert((due_ms, key.clone()));
            }
        }
        let settled: BTreeSet<u64> =
            accepted.iter().copied().chain(given_up.as_ref().map(|given_up| given_up.number)).collect();
        let (mut messages, mut bytes) = (0, 0);
        lane.sends.retain(|(number, size)| {
            let is_settled = settled.contains(number);
            if is_settled {
                (messages, bytes) = (messages + 1, bytes + size);
            }
            !is_settled
        });
        self.quota.remove(key.sender.agent_type(), Amount::new(messages, bytes));
        let sender = key.sender.clone();
        self.make_ready(key);
        let settle = SettleSends { sender, accepted, given_up, now_ms: now.wall_ms() };
        (!settled.is_empty()).then_some(settle)
    }

    /// The dead letter of a blocked lane is committed.
    pub fn unblock(&mut self, key: LaneKey) {
        if let Some(lane) = self.lanes.get_mut(&key) {
            lane.state = LaneState::Idle;
        }
        self.make_ready(key);
    }

    /// Ends the pause of lanes whose next attempt is due.
    pub fn resume(&mut self, now: Now) {
        while let Some((due_ms, _)) = self.paused.first()
            && *due_ms <= now.wall_ms()
            && let Some((_, key)) = self.paused.pop_first()
        {
            self.unblock(key);
        }
    }

    /// Returns the time of the next attempt, in milliseconds since the Unix epoch.
    pub fn next_due_ms(&self) -> Option<u64> {
        self.paused.first().map(|(due_ms, _)| *due_ms)
    }
}

fn reason_of(error: &CallError) -> Option<Reason> {
    match error {
        CallError::Grid(error) => Some(error.reason),
        CallError::Agent(_) => None,
    }
}

/// Returns the error for a send that may have been accepted although no attempt was answered.
pub fn maybe_accepted(why: &str) -> GridError {
    let text =
        format!("no acceptance of the message was confirmed in time, and it may have been accepted: {why}");
    GridError::new(Reason::OutcomeUnknown, text)
}

/// Returns `true` if the receiver's region would respond with the same error again.
fn is_final(error: &CallError) -> bool {
    match error {
        CallError::Grid(error) => error.retry() == Retry::Never,
        CallError::Agent(_) => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lane(receiver: &str) -> LaneKey {
        LaneKey { sender: "t.S/s".parse().unwrap(), receiver: format!("t.R/{receiver}").parse().unwrap() }
    }

    fn at(wall_ms: u64) -> Now {
        Now::new(wall_ms, Default::default())
    }

    fn failed(number: u64, reason: Reason) -> Delivery {
        let failed =
            FailedDelivery { number, sent_ms: 0, ready_ms: 0, error: GridError::new(reason, "").into() };
        Delivery { accepted: Vec::new(), failed: Some(failed) }
    }

    #[test]
    fn a_lane_delivers_in_order_and_one_send_at_a_time_after_a_failure() {
        let mut outbox = Outbox::new();
        (0..3).for_each(|number| outbox.add(lane("a"), number, 10));
        assert_eq!(outbox.next(), Some(NextDelivery { lane: lane("a"), numbers: vec![0, 1, 2] }));
        assert_eq!(outbox.next(), None);
        assert_eq!(outbox.delivered(at(0), lane("a"), failed(0, Reason::NoLeader), false, true), None);
        assert_eq!(outbox.next(), None, "it is paused");
        outbox.resume(at(outbox.next_due_ms().unwrap()));
        assert_eq!(outbox.next(), Some(NextDelivery { lane: lane("a"), numbers: vec![0] }));
        let accepted = Delivery { accepted: vec![0], failed: None };
        assert_eq!(outbox.delivered(at(0), lane("a"), accepted, false, true).unwrap().accepted, [0]);
        assert_eq!(outbox.next().unwrap().numbers, [1, 2]);
        assert_eq!(outbox.quota().total(), Amount::new(2, 20));
    }

    #[test]
    fn a_send_with_a_final_error_becomes_a_dead_letter_and_blocks_its_lane_until_that_is_committed() {
        let mut outbox = Outbox::new();
        (0..2).for_each(|number| outbox.add(lane("a"), number, 10));
        let mut settle = None;
        for _ in 0..limits::SEND_ATTEMPTS_MAX {
            outbox.resume(at(u64::MAX));
            outbox.next().unwrap();
            settle = outbox.delivered(at(0), lane("a"), failed(0, Reason::UnknownMethod), false, true);
        }
        assert_eq!(settle.unwrap().given_up.unwrap().number, 0);
        outbox.resume(at(u64::MAX));
        assert_eq!(outbox.next(), None);
        outbox.unblock(lane("a"));
        assert_eq!(outbox.next().unwrap().numbers, [1]);
    }

    #[test]
    fn a_dead_letter_keeps_the_refusal_before_a_transient_error() {
        let mut outbox = Outbox::new();
        outbox.add(lane("a"), 0, 10);
        outbox.next().unwrap();
        outbox.delivered(at(0), lane("a"), failed(0, Reason::UnknownMethod), false, true);
        outbox.resume(at(u64::MAX));
        outbox.next().unwrap();
        let settle = outbox.delivered(at(0), lane("a"), failed(0, Reason::NoLeader), true, true).unwrap();
        let error = settle.given_up.unwrap().failure.into_result().unwrap_err();
        assert!(
            error.reason() == "OUTCOME_UNKNOWN" && error.to_string().contains("UNKNOWN_METHOD"),
            "{error}"
        );
    }

    #[test]
    fn the_undelivered_sends_of_one_sender_are_found() {
        let mut outbox = Outbox::new();
        for sender in ["t.S/a", "t.S/b", "t.S/c"] {
            for receiver in ["a", "b"] {
                let key = LaneKey { sender: sender.parse().unwrap(), ..lane(receiver) };
                outbox.add(key.clone(), 0, 1);
                outbox.next().unwrap();
                outbox.delivered(at(0), key, failed(0, Reason::NoLeader), false, true);
            }
        }
        let sender = "t.S/b".parse().unwrap();
        let receivers: Vec<_> = outbox.undelivered(&sender).map(|send| send.receiver.to_string()).collect();
        assert_eq!(receivers, ["t.R/a", "t.R/b"]);
    }

    #[test]
    fn lanes_that_fail_leave_permits_to_others() {
        let mut outbox = Outbox::new();
        for number in 0..limits::REGION_LANES_MAX {
            let key = lane(&format!("down{number}"));
            outbox.add(key.clone(), 0, 1);
            outbox.next().unwrap();
            outbox.delivered(at(0), key, failed(0, Reason::NoLeader), false, true);
        }
        outbox.resume(at(u64::MAX));
        let retries = std::iter::from_fn(|| outbox.next()).count();
        assert_eq!(retries, limits::REGION_LANES_MAX / RETRIED_PART);
        outbox.add(lane("up"), 0, 1);
        assert_eq!(outbox.next().unwrap().lane, lane("up"));
    }
}
