//! The retry loop of one message.

use crate::{
    OutgoingMessage,
    attempts::Attempts,
    backoff::Pauses,
    course::{Course, Stop, shifted_to},
    router::Inner,
    table::{Region, Table},
    verdict::{self, Again, How, Verdict},
};
use afdg_region_client::{Answer, ForwardError, ForwardResult};
use afdg_types::{
    CallError, Control, FailedAttempts, GridError, MessageId, MessageIdKind, Purpose, Reason, RequestDigest,
    Retry, Slot,
    planted::{Bug, planted},
    shares::Holder,
};
use bytes::Bytes;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

/// Time after which another replica is tried. The attempt stays open. A frozen node keeps its connections for
/// seconds, so waiting for a connection error would take too long.
const ATTEMPT_MS_MAX: u64 = 1_500;

pub(crate) struct Journey<'a> {
    router: &'a Inner,
    message: &'a OutgoingMessage,
    /// Digest of the request's canonical form, or `None` if the request's bytes are compared.
    request_digest: Option<RequestDigest>,
    /// Number that identifies this caller in the region, so that its wait can be cancelled. 0 if a disconnect
    /// is not reported.
    caller: u64,
    /// The client whose share of a node's queue the attempts use.
    holder: Option<&'a Holder>,
    /// Receives the id under which the region knows a message with an idempotency key.
    known_id: Option<&'a mut MessageId>,
    course: Course,
    /// When the message is abandoned. If the caller has no deadline, this is the time until which the
    /// receiver remembers the message.
    deadline: Instant,
    attempts: Attempts,
    /// The next attempt begins a round, with the newest routes.
    is_round_over: bool,
    /// For a stale read: a replica that may not be the leader was tried.
    has_tried_any: bool,
    pauses: Pauses,
    /// Earliest time of the next attempt, after the leader has refused to run a transaction again so close to its deadline.
    resumes: Option<Instant>,
    /// The message has a permit of its type's rate limit. The permit is valid for all attempts, until the
    /// region refuses the message.
    has_rate_permit: bool,
    /// An attempt that has ended may have been delivered.
    maybe_delivered: bool,
    failed: FailedAttempts<Instant>,
}

/// The next step of the loop.
enum Next {
    /// Wait for a result of the open attempts until this time, then continue.
    Wait(Instant),
    /// A result is already available.
    Result(Stop, ForwardResult),
}

impl<'a> Journey<'a> {
    pub(crate) fn new(
        router: &'a Inner,
        message: &'a OutgoingMessage,
        caller: u64,
        table: Arc<Table>,
        deadline: Instant,
    ) -> Self {
        let (agent_type, method) = (message.agent.agent_type(), &message.method);
        let request_digest = message
            .purpose
            .has_turn()
            .then(|| table.request_digest(agent_type, method, &message.request))
            .flatten();
        Self {
            router,
            message,
            request_digest,
            caller,
            holder: None,
            known_id: None,
            course: Course::to_slot(table, Slot::of(&message.agent)),
            deadline,
            attempts: Attempts::default(),
            is_round_over: false,
            has_tried_any: false,
            pauses: Pauses::default(),
            resumes: None,
            has_rate_permit: false,
            maybe_delivered: false,
            failed: FailedAttempts::default(),
        }
    }

    pub(crate) fn of(self, holder: Option<&'a Holder>, known_id: Option<&'a mut MessageId>) -> Self {
        Self { holder, known_id, ..self }
    }

    /// Forwards the message until there is a final result.
    pub(crate) async fn forward(mut self) -> Result<Bytes, CallError> {
        let mut pause = None;
        loop {
            let next = pause.take().map_or_else(|| self.attempt(), Next::Wait);
            let (stop, result) = match next {
                Next::Result(stop, result) => (stop, result),
                Next::Wait(until) => match self.attempts.next(until.min(self.deadline)).await {
                    Some((stop, result)) => {
                        let result = self.learn_id(result);
                        self.learn_rate(stop, &result);
                        (stop, result)
                    }
                    None if Instant::now() >= self.deadline => return self.deadline_passed(),
                    // The pause is over, or the open attempt has no answer yet: start the next attempt.
                    None => continue,
                },
            };
            match verdict::of(result) {
                Verdict::Done(Err(CallError::Grid(error)))
                    if self.may_be_delivered() && verdict::is_of_one_node(&error) =>
                {
                    let again = Again { how: How::Later, error, leader: None };
                    pause = self.adapt(stop, again);
                }
                Verdict::Done(result) => {
                    self.learn_from(stop, &result);
                    return result;
                }
                Verdict::Again(again) if self.is_for_the_caller(&again) => return Err(again.error.into()),
                Verdict::Again(again) => pause = self.adapt(stop, again),
            }
        }
    }

    /// Starts an attempt at the next replica of this round. After the last one, starts a pause.
    fn attempt(&mut self) -> Next {
        if let Some(resumes) = self.resumes.filter(|resumes| Instant::now() < *resumes) {
            return Next::Wait(resumes);
        }
        if std::mem::take(&mut self.is_round_over) {
            self.course.begin_round(self.router.table());
        }
        let table = Arc::clone(self.course.table());
        let is_stale_read = matches!(self.message.purpose, Purpose::Read { .. });
        // If that replica refuses the call, the leader is next.
        let random = (is_stale_read && !std::mem::replace(&mut self.has_tried_any, true))
            .then(|| self.router.entropy.random_u64());
        let first = |region: &Region| random.map_or_else(|| region.leader(), |random| region.any(random));
        let Some((region, replica)) = self.course.next(&table, first, |stop| self.attempts.is_open(stop))
        else {
            if self.course.home().is_none() {
                self.record(GridError::new(Reason::NoLeader, "the slot has no region"));
            }
            return Next::Wait(self.end_round());
        };
        let stop = Stop { region: region.id, node: replica.node };
        if let Err(error) = self.take_rate_permit(region) {
            return Next::Result(stop, Ok(Answer::GridError { error, leader: None }));
        }
        let mut forwarded = self.message.forwarded(region.id, table.routes.epoch, self.caller);
        forwarded.request_digest = self.request_digest.map(|digest| digest.0);
        let now = Instant::now();
        match replica.client.start_for(self.holder, forwarded) {
            Err(error) => Next::Result(stop, Err(error)),
            Ok(in_flight) => match self.attempts.open(stop, in_flight, now) {
                Some((stop, given_up)) => Next::Result(stop, given_up),
                // The leader is expected to be silent. Asking the followers would only cause traffic.
                None if self.watched_token().is_some_and(|seen| seen != 0) => Next::Wait(self.deadline),
                None => Next::Wait(now + Duration::from_millis(ATTEMPT_MS_MAX)),
            },
        }
    }

    /// Takes a permit of the type's rate limit in the region. Fails if the region would refuse the message,
    /// as far as this router knows.
    fn take_rate_permit(&mut self, region: &Region) -> Result<(), GridError> {
        let agent_type = self.message.agent.agent_type();
        let has_turn = self.message.purpose.has_turn();
        // Regions admit calls of waiting agents regardless of the rate.
        if has_turn && !self.has_rate_permit && self.message.chain.is_empty() {
            self.router.rates.check(region.id, agent_type, Instant::now())?;
            self.has_rate_permit = true;
        }
        Ok(())
    }

    /// Returns the result without the message's id.
    fn learn_id(&mut self, result: ForwardResult) -> ForwardResult {
        let Ok(Answer::Keyed { id, answer }) = result else { return result };
        if let Some(known_id) = &mut self.known_id {
            **known_id = id;
        }
        Ok(*answer)
    }

    fn learn_rate(&self, stop: Stop, result: &ForwardResult) {
        if let (Ok(Answer::GridError { error, .. }), Some(region)) = (result, self.region(stop)) {
            self.router.rates.learn(region.id, self.message.agent.agent_type(), error, Instant::now());
        }
    }

    /// Ends the round and returns the start of the next one.
    fn end_round(&mut self) -> Instant {
        self.is_round_over = true;
        let entropy = &*self.router.entropy;
        let pause = match (self.attempts.is_empty(), self.course.is_shifting()) {
            (false, _) => self.pauses.next_quiet(entropy),
            // Thousands of watches lose their leader at the same moment. They start again when the routes name another.
            (true, _) if self.watched_token().is_some() => self.pauses.next_quiet(entropy),
            (true, true) => self.pauses.next_short(),
            (true, false) => self.pauses.next(entropy, None),
        };
        Instant::now() + pause
    }

    fn region(&self, stop: Stop) -> Option<&Region> {
        self.course.table().region(stop.region)
    }

    /// Remembers the node as the leader if a turn has produced the result. Other errors that end the call can
    /// come from any replica.
    fn learn_from(&self, stop: Stop, result: &Result<Bytes, CallError>) {
        let is_by_leader = !matches!(self.message.purpose, Purpose::Read { .. });
        if let (true, Ok(_) | Err(CallError::Agent(_)), Some(region)) =
            (is_by_leader, result, self.region(stop))
        {
            region.learn_leader(stop.node);
        }
    }

    /// Returns `true` if the caller gets this error instead of another attempt. Callers without a deadline,
    /// which are recorded turns, always wait for the final result.
    ///
    /// An overload is returned at once, so that the caller can decide. But if an earlier attempt may have
    /// been delivered, the loop continues, since the error would say that the message had no effect. A stuck
    /// turn is returned at once as well.
    fn is_for_the_caller(&self, again: &Again) -> bool {
        let says_so = match again.how {
            How::Overloaded => !self.may_be_delivered(),
            How::Stuck => true,
            How::Elsewhere | How::Unknown | How::Later => false,
        };
        says_so && self.message.deadline.is_some()
    }

    fn may_be_delivered(&self) -> bool {
        // A watch has no effect that an error could hide.
        (self.maybe_delivered || !self.attempts.is_empty()) && self.watched_token().is_none()
    }

    /// Returns `None` unless the message is a watch.
    fn watched_token(&self) -> Option<u64> {
        match self.message.purpose {
            Purpose::Control(Control::Watch { seen }) => Some(seen),
            _ => None,
        }
    }

    /// Updates the leader hint and the retry state after a failed attempt. Returns the end of the pause before the next attempt, or `None` to
    /// continue without a pause.
    fn adapt(&mut self, stop: Stop, again: Again) -> Option<Instant> {
        if let Some(region) = self.region(stop) {
            match again.leader {
                Some(leader) => region.learn_leader(leader),
                // The leader of a region that has lost the slot still leads.
                None if shifted_to(&again.error).is_some() => {}
                None if matches!(again.how, How::Elsewhere | How::Unknown) => region.forget_leader(stop.node),
                None => {}
            }
        }
        let retry_after_ms = again.error.retry_after_ms;
        match (again.error.reason, retry_after_ms) {
            (Reason::StaleRoute, _) => self.course.redirect(self.router.table(), &again.error),
            // Not final: the leader may have used the deadline of another caller with the same message id.
            (Reason::DeadlineExceeded, Some(delay_ms)) => {
                self.resumes = Instant::now().checked_add(Duration::from_millis(delay_ms));
            }
            _ => {}
        }
        if !self.course.is_guess(stop, &again.error) {
            self.record(again.error);
        }
        match again.how {
            How::Elsewhere => None,
            // The target of a shift is about to serve the slot. The round ends with a short pause.
            How::Later if self.course.is_detour(stop) => None,
            How::Unknown => {
                self.maybe_delivered = true;
                None
            }
            How::Stuck => {
                self.maybe_delivered = true;
                Some(Instant::now() + self.pauses.next(&*self.router.entropy, retry_after_ms))
            }
            How::Later if self.watched_token().is_some() => {
                Some(Instant::now() + self.pauses.next_quiet(&*self.router.entropy))
            }
            How::Later => Some(Instant::now() + self.pauses.next(&*self.router.entropy, retry_after_ms)),
            How::Overloaded => {
                self.has_rate_permit = false;
                let pause = self.pauses.next(&*self.router.entropy, retry_after_ms);
                let now = Instant::now();
                // Try the same replica again, not the next one: it is the leader and will have room later.
                self.course.repeat(stop.region);
                Some(now + pause.max(self.router.budget.book(now)))
            }
        }
    }

    /// Records an error that has just occurred.
    fn record(&mut self, error: GridError) {
        let now = Instant::now();
        self.failed.add(error, now..now);
    }

    /// Returns a result that has arrived at the last moment, or else an error with the most telling cause.
    fn deadline_passed(mut self) -> Result<Bytes, CallError> {
        let now = Instant::now();
        for (began, result) in self.attempts.give_up() {
            let error = match self.learn_id(result) {
                Err(ForwardError::Lost(_)) => unanswered(now - began),
                result => match verdict::of(result) {
                    // Another attempt may have reached a node that can run the message.
                    Verdict::Done(Err(CallError::Grid(error))) if verdict::is_of_one_node(&error) => error,
                    Verdict::Done(result) => return result,
                    Verdict::Again(again) => again.error,
                },
            };
            self.maybe_delivered |= error.retry() == Retry::Unknown;
            // An attempt that was never sent tells less than an earlier failure of the same connection.
            let is_unsent = error.reason == Reason::Unreachable;
            if !is_unsent || self.failed.is_empty() {
                self.failed.add(error, began..now);
            }
        }
        let (reason, what) = if self.maybe_delivered && !planted(Bug::UnknownToldAsNothing) {
            (Reason::DeadlineOutcomeUnknown, "may yet take effect; repeating it with the same id tells")
        } else {
            let what = match self.message.id.kind() {
                MessageIdKind::Keyed => {
                    "has had no effect in this attempt; an earlier one with its key may have had one"
                }
                MessageIdKind::Router | MessageIdKind::Derived => "has had no effect",
            };
            (Reason::DeadlineExceeded, what)
        };
        let text = format!("the deadline passed; the message to {} {what}", self.message.agent);
        let error = match self.failed.most_telling().map(without_redirect) {
            Some(cause) => GridError::new(reason, format!("{text}. The cause: {cause}"))
                .with("last_reason", cause.reason),
            None => GridError::new(reason, text),
        };
        Err(error.with("message_id", self.known_id.map_or(self.message.id, |id| *id)).into())
    }
}

/// Returns the error of an attempt that was sent, and is still open at the deadline.
fn unanswered(time: Duration) -> GridError {
    let text = format!(
        "the node that got it has not answered within {} ms; the handler may be slow, or the agent busy",
        time.as_millis()
    );
    GridError::new(Reason::DeadlineOutcomeUnknown, text)
}

/// Replaces a follower's claim that another replica leads. If nothing tells more, no replica has acted as the leader.
fn without_redirect(cause: GridError) -> GridError {
    match cause.reason {
        Reason::NotLeader => {
            GridError::new(Reason::NoLeader, "no replica has answered as the region's leader")
        }
        _ => cause,
    }
}
