//! A message that waits for its turn or has it.

use crate::{input::Arrival, now::Now};
use afdg_region_machine::{
    CallsMade, Suspended,
    table::{
        inbox::{AcceptedSend, PastRun},
        recorded_turns::RecordedTurn,
        replies::TurnReply,
    },
};
use afdg_types::{
    AgentRef, MessageId, MessageIdKind, MessageKind, Origin, Reason,
    steps::Resumed,
    transactions::{Age, Attempt},
};
use bytes::Bytes;
use std::{sync::Arc, time::Duration};

/// Separates the reason for which a send gets no further turn from the error of its last turn.
const LAST_ATTEMPT: &str = ". Its last attempt failed with ";

#[derive(Clone, Debug)]
pub(crate) struct Message {
    pub id: MessageId,
    pub method: String,
    pub kind: MessageKind,
    pub request: Bytes,
    /// See [`afdg_region_machine::table::replies::digest_of`].
    pub digest: u128,
    /// Monotonic time after which the message gets no turn.
    pub deadline: Option<Duration>,
    /// The agents that wait for this message, outermost first.
    pub chain: Vec<AgentRef>,
    /// Those calls of the chain during which this message may enter the waiting agent.
    pub reentries: Vec<MessageId>,
    /// Present if nobody waits for the turn.
    pub send: Option<SendState>,
    pub origin: Origin,
    /// The version of the agent type that has begun the message's turn, if that version should finish it.
    pub version: Option<u32>,
    /// The decoded request, if an earlier turn of the message has ended with a suspension.
    pub suspended: Option<Box<Suspended>>,
    /// See [`RecordedTurn::parent`]. Set when a turn begins.
    pub parent_of_use: Option<MessageId>,
    pub transaction: Option<Box<InTransaction>>,
}

/// The place of a message in a transaction.
#[derive(Clone, Debug)]
pub(crate) enum InTransaction {
    /// A turn of the attempt has made this call.
    Call(Arc<Attempt>),
    /// The message has begun an attempt in this leadership.
    Root(Retries),
}

/// The attempts of a transaction so far.
#[derive(Clone, Debug)]
pub(crate) struct Retries {
    age: Age,
    /// Monotonic time of the first attempt.
    pub since: Duration,
    /// The beginning of the time limit for conflicts.
    pub counted_since: Duration,
    /// Number of attempts that have ended with a conflict, and the description of the last one.
    pub conflicts: u32,
    pub cause: String,
    /// The end of the backoff, in monotonic time.
    pub not_before: Duration,
}

impl Retries {
    /// Returns the text for the caller of a transaction that is given up.
    pub fn explain(&self) -> String {
        format!(
            "the transaction has changed nothing in {} attempts. The last one has ended because {}",
            self.conflicts, self.cause
        )
    }
}

/// The earlier attempts of a send.
#[derive(Clone, Debug)]
pub(crate) struct SendState {
    pub sender: Option<AgentRef>,
    /// See [`AcceptedSend::accepted_ms`].
    pub accepted_ms: u64,
    /// See [`AcceptedSend::ready_ms`].
    pub ready_ms: u64,
    /// Failed attempts.
    pub attempts: u32,
    /// Attempts that ended with a refusal by the handler.
    pub refusals: u32,
    /// What the next attempt has to repeat.
    pub run: Option<Box<PastRun>>,
    /// See [`AcceptedSend::last_failure`].
    last_failure: Option<Box<TurnReply>>,
}

impl Message {
    pub fn of_call<R>(arrival: &Arrival<R>, kind: MessageKind) -> Self {
        Self {
            id: arrival.message_id,
            method: arrival.method.clone(),
            kind,
            request: arrival.request.clone(),
            digest: arrival.digest,
            deadline: arrival.caller.deadline,
            chain: arrival.chain.clone(),
            reentries: arrival.reentries.clone(),
            send: None,
            origin: arrival.origin.clone(),
            version: None,
            suspended: None,
            parent_of_use: None,
            transaction: arrival.attempt.clone().map(|attempt| Box::new(InTransaction::Call(attempt))),
        }
    }

    /// Returns the message of a row of the agent's inbox.
    pub fn of_stored(agent: &AgentRef, send: AcceptedSend) -> Self {
        let kind = MessageKind::of(agent, &send.method);
        Self::of_send(send, kind)
    }

    pub fn of_send(send: AcceptedSend, kind: MessageKind) -> Self {
        let suspended = Suspended::of(&send.method, &send.request);
        let (chain, reentries) = suspended
            .as_ref()
            .map(|earlier| (earlier.chain.clone(), earlier.reentries.clone()))
            .unwrap_or_default();
        Self {
            send: Some(SendState::new(&send)),
            version: send.version(),
            id: send.message_id,
            method: send.method,
            kind,
            request: send.request,
            digest: send.digest,
            deadline: None,
            chain,
            reentries,
            suspended,
            origin: send.origin,
            parent_of_use: None,
            transaction: None,
        }
    }

    pub fn of_recorded(agent: &AgentRef, turn: RecordedTurn, send: Option<SendState>) -> Self {
        let RecordedTurn { message_id: id, method, request, digest, chain, reentries, origin, .. } = turn;
        Self {
            suspended: Suspended::of(&method, &request),
            kind: MessageKind::of(agent, &method),
            id,
            method,
            request,
            digest,
            deadline: None,
            chain,
            reentries,
            send,
            origin,
            version: turn.version,
            parent_of_use: turn.parent,
            transaction: None,
        }
    }

    /// Returns the attempt if the message is a call in a transaction.
    pub fn attempt(&self) -> Option<&Arc<Attempt>> {
        if let InTransaction::Call(attempt) = self.transaction.as_deref()? { Some(attempt) } else { None }
    }

    pub fn retries(&self) -> Option<&Retries> {
        if let InTransaction::Root(retries) = self.transaction.as_deref()? { Some(retries) } else { None }
    }

    pub fn retries_mut(&mut self) -> Option<&mut Retries> {
        if let InTransaction::Root(retries) = self.transaction.as_deref_mut()? { Some(retries) } else { None }
    }

    /// Returns the age of the transaction that the message begins. The first call sets it.
    pub fn age(&mut self, now: Now) -> Age {
        if let Some(retries) = self.retries() {
            return retries.age;
        }
        let (age, since) = (Age { since_ms: now.wall_ms(), message_id: self.id }, now.elapsed());
        let retries = Retries {
            age,
            since,
            counted_since: since,
            conflicts: 0,
            cause: String::new(),
            not_before: since,
        };
        self.transaction = Some(Box::new(InTransaction::Root(retries)));
        age
    }

    /// Returns the agent that has sent the message, if it is an agent's send.
    pub fn sender(&self) -> Option<&AgentRef> {
        self.send.as_ref()?.sender.as_ref()
    }

    /// Returns the sender whose later sends have to wait while this one is retried. An undecodable record has no place in
    /// the order of its agent's records.
    pub fn sender_to_block(&self) -> Option<&AgentRef> {
        self.sender().filter(|_| self.kind != MessageKind::Record)
    }

    /// Returns the calls that a suspension has carried over.
    pub fn inherited_calls(&self) -> CallsMade {
        self.inherited().map(|(calls, _)| calls.clone()).unwrap_or_default()
    }

    /// Returns the time from which the age of the handler's calls counts, if its turn has the time `turn_ms`.
    pub fn calls_since_ms(&self, turn_ms: u64) -> u64 {
        self.inherited().map_or(turn_ms, |(_, since_ms)| *since_ms)
    }

    fn inherited(&self) -> Option<&(CallsMade, u64)> {
        self.suspended.as_ref()?.inherited.as_ref()
    }

    /// Returns `true` if the message has arrived as a call. After a suspension, it is stored like a send.
    pub fn is_call(&self) -> bool {
        self.send.is_none() || Resumed::parse(&self.method).is_some_and(|resumed| resumed.is_call)
    }

    /// Returns the size of the request.
    pub fn bytes(&self) -> usize {
        self.request.len()
    }

    /// Returns the id from which the ids of the turn's calls and sends are derived.
    ///
    /// After a failure, the next attempt has to make the same calls, so they get the same ids. After a refusal, which
    /// the handler based on the responses to its calls, the next attempt makes new calls.
    pub fn parent(&self) -> MessageId {
        match (self.parent_of_use, &self.send) {
            (Some(parent), _) => parent,
            (None, Some(SendState { run: Some(run), .. })) => run.parent,
            (None, _) => self.first_parent(self.id),
        }
    }

    /// Returns the parent of a turn that begins at `now_ms` without calls to repeat, if the message has an idempotency key.
    /// Keys are kept for `kept_ms`.
    pub fn new_parent_of_use(&self, now_ms: u64, kept_ms: u64) -> Option<MessageId> {
        // All attempts of a send belong to the period in which it was accepted.
        let time_ms = self.send.as_ref().map_or(now_ms, |send| send.accepted_ms);
        (self.id.kind() == MessageIdKind::Keyed)
            .then(|| self.first_parent(MessageId::of_use(self.id, time_ms, kept_ms)))
    }

    /// Returns the parent of an attempt without calls to repeat. `id` is the parent before any refusal.
    fn first_parent(&self, id: MessageId) -> MessageId {
        match &self.send {
            Some(SendState { refusals, .. }) if *refusals > 0 => parent_after(id, *refusals),
            _ => id,
        }
    }
}

/// Returns [`Message::parent`] for the attempt after `refusals` refusals.
pub(crate) fn parent_after(id: MessageId, refusals: u32) -> MessageId {
    MessageId::derived(id, u32::MAX - refusals)
}

impl SendState {
    pub fn new(send: &AcceptedSend) -> Self {
        let AcceptedSend { accepted_ms, ready_ms, attempts, refusals, .. } = *send;
        let (sender, run) = (send.sender.clone(), send.run.clone());
        let last_failure = send.last_failure.clone().map(Box::new);
        Self { sender, accepted_ms, ready_ms, attempts, refusals, run, last_failure }
    }

    /// Adds the error of the send's last turn to the reason for which it gets no further one. A dead letter has only one error.
    pub fn with_last_error(&self, why: String) -> String {
        let last = match self.last_failure.as_deref() {
            Some(TurnReply::Refused(error)) => Some(format!("{}: {}", error.reason, error.message)),
            // An operator has retried a dead letter, which has had no turn since.
            Some(TurnReply::Failed {
                reason: Reason::SendExpired | Reason::MessageCancelled | Reason::TurnAbandoned,
                message,
                ..
            }) => message.split_once(LAST_ATTEMPT).map(|(_, last)| last.to_owned()),
            Some(TurnReply::Failed { reason, message, .. }) => Some(format!("{reason}: {message}")),
            Some(TurnReply::Response(_)) | None => None,
        };
        match last {
            Some(last) => format!("{why}{LAST_ATTEMPT}{last}"),
            None => why,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_send_that_expires_again_repeats_only_the_handlers_error() {
        let expire = |reason, message: &str| {
            let last_failure = Some(Box::new(TurnReply::failed(reason, message.to_owned())));
            let send = SendState {
                sender: None,
                accepted_ms: 0,
                ready_ms: 0,
                attempts: 0,
                refusals: 0,
                run: None,
                last_failure,
            };
            send.with_last_error("too old".to_owned())
        };
        let first = expire(Reason::HandlerPanicked, "oh");
        assert_eq!(first, "too old. Its last attempt failed with HANDLER_PANICKED: oh");
        assert_eq!(expire(Reason::SendExpired, &first), first);
        assert_eq!(expire(Reason::SendExpired, "too old"), "too old");
    }
}
