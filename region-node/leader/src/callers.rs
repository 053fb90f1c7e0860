//! The messages without a final result, and the callers that wait for them.
//!
//! Delayed sends are included, and messages for which nobody waits.

use crate::{
    effect::{Effect, Known},
    holdings::Held,
    input::{Arrival, Attach, Caller, Ticket},
    load::overloaded,
};
use afdg_region_machine::table::{inbox::AcceptedSend, replies};
use afdg_types::{AgentRef, CallError, GridError, MessageId, Reason, Slot};
use bytes::Bytes;
use std::{collections::BTreeMap, time::Duration};

/// Maximum number of callers that wait for the same message.
const CALLERS_MAX: usize = 64;
/// An error contains at most this many characters of a method name from a client.
const METHOD_CHARS_MAX: usize = 80;

#[derive(Debug)]
pub(crate) struct Callers<R> {
    /// Boxed, because the map moves its values whenever one is added or removed.
    messages: BTreeMap<MessageId, Box<InFlight<R>>>,
    /// Contains each message that has callers at least once. Most delayed sends have none, and there may be millions.
    called: Vec<MessageId>,
}

#[derive(Debug)]
struct InFlight<R> {
    known: Known,
    /// Those that wait for the result.
    callers: Vec<Caller<R>>,
    /// Those that wait until the message is accepted.
    senders: Vec<R>,
    /// Somebody has called, and not only attached.
    was_called: bool,
    /// Its agent has sent it to itself, and was deleted afterwards.
    is_obsolete: bool,
    acceptance: Acceptance,
    /// The error for callers while the message's turn is stuck.
    stuck: Option<Box<GridError>>,
    /// The operators' commands that end the message.
    operators: Vec<Ticket>,
    /// Failed attempts that are committed.
    failures: u32,
    held: Held,
}

/// Whether a message is in the replicated inbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Acceptance {
    /// Not needed, because the caller waits for the result.
    None,
    /// Goes into the inbox unless its turn ends soon.
    Deferred,
    /// Waits for the next entry.
    Queued,
    /// Not needed, because the turn has ended before: the next entry contains its effects instead.
    Replaced,
    /// Part of an entry that is not committed.
    Proposed,
    Committed,
}

impl<R> InFlight<R> {
    /// Removes callers whose deadline has passed. Returns the number of remaining callers and senders.
    fn remove_expired(&mut self, now: Duration) -> usize {
        self.callers.retain(|caller| caller.deadline.is_none_or(|deadline| deadline > now));
        self.callers.len() + self.senders.len()
    }

    /// Adds a caller. Refuses it and returns `false` if the turn is stuck or there are too many.
    fn add_caller(&mut self, caller: Caller<R>, now: Duration, effects: &mut Vec<Effect<R>>) -> bool {
        let refusal = match self.stuck.as_deref().cloned() {
            Some(stuck) => Some(stuck),
            None => (self.remove_expired(now) >= CALLERS_MAX).then(too_many_callers),
        };
        let is_added = refusal.is_none();
        match refusal {
            Some(error) => effects.push(refuse(caller.reply_to, error)),
            None => self.callers.push(caller),
        }
        is_added
    }
}

impl<R> Callers<R> {
    pub fn new() -> Self {
        Self { messages: BTreeMap::new(), called: Vec::new() }
    }

    pub fn contains(&self, id: MessageId) -> bool {
        self.messages.contains_key(&id)
    }

    pub fn insert(
        &mut self,
        id: MessageId,
        agent: &AgentRef,
        digest: u128,
        acceptance: Acceptance,
        held: Held,
    ) {
        let known = Known { slot: Slot::of(agent), digest };
        let (callers, senders) = (Vec::new(), Vec::new());
        let message = InFlight {
            known,
            callers,
            senders,
            was_called: false,
            is_obsolete: false,
            acceptance,
            stuck: None,
            operators: Vec::new(),
            failures: 0,
            held,
        };
        self.messages.insert(id, Box::new(message));
    }

    /// The message is suspended, and its request has this size from now on.
    pub fn set_bytes(&mut self, id: MessageId, bytes: usize) {
        if let Some(message) = self.messages.get_mut(&id) {
            message.held.set_bytes(bytes);
        }
    }

    pub fn held(&self, id: MessageId) -> Option<&Held> {
        self.messages.get(&id).map(|message| &message.held)
    }

    /// Adds the first caller of a new message.
    pub fn add_caller(&mut self, id: MessageId, caller: Caller<R>) {
        if let Some(message) = self.messages.get_mut(&id) {
            message.was_called = true;
            // Most messages have only one caller, and the default would be room for four.
            if message.callers.capacity() == 0 {
                message.callers.reserve_exact(1);
            }
            message.callers.push(caller);
            self.called.push(id);
        }
    }

    /// Adds the sender of a new message.
    pub fn add_sender(&mut self, id: MessageId, sender: R) {
        if let Some(message) = self.messages.get_mut(&id) {
            message.senders.push(sender);
        }
    }

    /// Lets a repeated message wait for the original, which must be in flight.
    pub fn join(&mut self, arrival: Box<Arrival<R>>, now: Duration, effects: &mut Vec<Effect<R>>) {
        let Some(message) = self.messages.get_mut(&arrival.message_id) else { return };
        if !arrival.repeats(message.known.digest) {
            let error = id_reused(&arrival, message.known.digest);
            effects.push(refuse(arrival.caller.reply_to, error));
        } else if arrival.send.is_none() {
            message.was_called |= message.add_caller(arrival.caller, now, effects);
            self.called.push(arrival.message_id);
        } else if message.acceptance == Acceptance::Committed {
            effects.push(accept(arrival.caller.reply_to));
        } else if let Some(stuck) = &message.stuck {
            effects.push(refuse(arrival.caller.reply_to, (**stuck).clone()));
        } else if message.remove_expired(now) >= CALLERS_MAX {
            effects.push(refuse(arrival.caller.reply_to, too_many_callers()));
        } else {
            message.senders.push(arrival.caller.reply_to);
        }
    }

    /// Lets a caller wait for a message of which it knows the agent and the id. Returns the request if no such message
    /// is in flight.
    pub fn attach(
        &mut self,
        attach: Attach<R>,
        now: Duration,
        effects: &mut Vec<Effect<R>>,
    ) -> Option<Attach<R>> {
        let message = self.messages.get_mut(&attach.message_id);
        let message = message.filter(|message| attach.is_for(message.known.slot, message.known.digest));
        let Some(message) = message else { return Some(attach) };
        match check_method(attach.message_id, message.known.digest, &attach.method) {
            Ok(()) => {
                message.add_caller(attach.caller, now, effects);
                self.called.push(attach.message_id);
            }
            Err(error) => effects.push(refuse(attach.caller.reply_to, error)),
        }
        None
    }

    /// Returns what is known of a message in flight, and lets `caller` wait for it if it has the method.
    pub fn find(
        &mut self,
        id: MessageId,
        method: &str,
        caller: &mut Option<Caller<R>>,
        now: Duration,
        effects: &mut Vec<Effect<R>>,
    ) -> Option<Known> {
        let message = self.messages.get_mut(&id)?;
        if check_method(id, message.known.digest, method).is_ok()
            && let Some(caller) = caller.take()
        {
            message.add_caller(caller, now, effects);
            self.called.push(id);
        }
        Some(message.known)
    }

    pub fn acceptance(&self, id: MessageId) -> Option<Acceptance> {
        self.messages.get(&id).map(|message| message.acceptance)
    }

    pub fn set_acceptance(&mut self, id: MessageId, acceptance: Acceptance) {
        if let Some(message) = self.messages.get_mut(&id) {
            message.acceptance = acceptance;
        }
    }

    /// The message is in the inbox: replies to its senders.
    pub fn accepted(&mut self, id: MessageId, effects: &mut Vec<Effect<R>>) {
        let Some(message) = self.messages.get_mut(&id) else { return };
        message.acceptance = Acceptance::Committed;
        effects.extend(std::mem::take(&mut message.senders).into_iter().map(accept));
    }

    /// Sets the number of failed attempts of a send from its row in the inbox.
    pub fn set_failures(&mut self, id: MessageId, failures: u32) {
        if let Some(message) = self.messages.get_mut(&id) {
            message.failures = failures;
        }
    }

    /// A failed attempt of a send is committed.
    pub fn attempt_failed(&mut self, id: MessageId) {
        if let Some(message) = self.messages.get_mut(&id) {
            message.failures += 1;
        }
    }

    /// Returns `true` if an attempt of the message has failed since it has entered the inbox.
    pub fn has_failed(&self, id: MessageId) -> bool {
        self.messages.get(&id).is_some_and(|message| message.failures > 0)
    }

    /// Returns `true` if the send was read before its last failure was committed.
    pub fn is_outdated(&self, send: &AcceptedSend) -> bool {
        self.messages.get(&send.message_id).is_some_and(|message| send.attempts < message.failures)
    }

    /// The message has its final result: replies to all that wait for it, and forgets it.
    pub fn answer(&mut self, id: MessageId, result: &Result<Bytes, CallError>, effects: &mut Vec<Effect<R>>) {
        let Some(message) = self.messages.remove(&id) else { return };
        // The message may have taken effect just before the operator's command.
        let is_done = result.is_err();
        effects.extend(message.operators.into_iter().map(|ticket| Effect::OperatorDone { ticket, is_done }));
        for caller in message.callers {
            effects.push(Effect::Reply { to: caller.reply_to, result: result.clone() });
        }
        for to in message.senders {
            // If the message was not accepted, its senders get the error.
            effects.push(Effect::Reply { to, result: result.clone().map(|_| Bytes::new()) });
        }
    }

    /// The message's turn is stuck: replies to all callers, also to those that come later.
    pub fn set_stuck(&mut self, id: MessageId, outcome: &GridError, effects: &mut Vec<Effect<R>>) {
        let Some(message) = self.messages.get_mut(&id) else { return };
        for caller in std::mem::take(&mut message.callers) {
            effects.push(refuse(caller.reply_to, outcome.clone()));
        }
        message.stuck = Some(Box::new(outcome.clone()));
    }

    /// The message's turn is no longer stuck: callers wait for its result again. `operator` is the command that ends it.
    pub fn clear_stuck(&mut self, id: MessageId, operator: Option<Ticket>) {
        if let Some(message) = self.messages.get_mut(&id) {
            message.stuck = None;
            message.operators.extend(operator);
        }
    }

    /// The operator's command `ticket` ends the message, and is done once the message has its result.
    pub fn set_operator(&mut self, id: MessageId, ticket: Ticket) {
        if let Some(message) = self.messages.get_mut(&id) {
            message.operators.push(ticket);
        }
    }

    pub fn set_obsolete(&mut self, id: MessageId) {
        self.messages.entry(id).and_modify(|message| message.is_obsolete = true);
    }

    pub fn is_obsolete(&self, id: MessageId) -> bool {
        self.messages.get(&id).is_some_and(|message| message.is_obsolete)
    }

    /// Returns `true` if an operator's command to end the message is in progress.
    pub fn is_being_cancelled(&self, id: MessageId) -> bool {
        self.messages.get(&id).is_some_and(|message| !message.operators.is_empty())
    }

    /// Removes the caller with this number.
    pub fn remove_caller(&mut self, id: MessageId, number: u64) {
        if let Some(message) = self.messages.get_mut(&id) {
            message.callers.retain(|caller| caller.number != number);
        }
    }

    /// Returns `true` if the message was called and nobody waits for it any more.
    pub fn is_abandoned(&self, id: MessageId, now: Duration) -> bool {
        self.messages.get(&id).is_some_and(|message| {
            let waits = |caller: &Caller<R>| caller.deadline.is_none_or(|deadline| deadline > now);
            message.was_called && message.senders.is_empty() && !message.callers.iter().any(waits)
        })
    }

    /// Releases the memory of callers whose deadline has passed.
    pub fn remove_expired(&mut self, now: Duration) {
        self.called.retain(|id| {
            self.messages.get_mut(id).is_some_and(|message| {
                message.remove_expired(now);
                !message.callers.is_empty()
            })
        });
        self.called.sort_unstable();
        self.called.dedup();
    }

    /// Removes all messages. Returns their ids, how far they were accepted, and who waits for them.
    pub fn take_all(&mut self) -> impl Iterator<Item = (MessageId, Acceptance, Vec<R>)> + use<R> {
        std::mem::take(&mut self.messages).into_iter().map(|(id, message)| {
            let callers = message.callers.into_iter().map(|caller| caller.reply_to);
            (id, message.acceptance, callers.chain(message.senders).collect())
        })
    }
}

pub(crate) fn refuse<R>(to: R, error: GridError) -> Effect<R> {
    Effect::Reply { to, result: Err(error.into()) }
}

/// Replies that a send is accepted.
pub(crate) fn accept<R>(to: R) -> Effect<R> {
    Effect::Reply { to, result: Ok(Bytes::new()) }
}

fn too_many_callers() -> GridError {
    overloaded("too many callers wait for this message")
}

/// Returns the error for a message whose id was used for a request with the digest `known`.
pub(crate) fn id_reused<R>(arrival: &Arrival<R>, known: u128) -> GridError {
    let given = arrival.digest;
    let differs = replies::differences(known, given).join(", ");
    let text = format!(
        "the id {} was used before with another request than this one to {} (what differs: {differs}): repeat the same \
         request, or take a new idempotency key",
        arrival.message_id, arrival.agent
    );
    GridError::new(Reason::IdReused, text)
        .with("differs", differs)
        .with("known_digest", format!("{known:032x}"))
        .with("given_digest", format!("{given:032x}"))
}

/// Checks that the message with this digest was for `method`. Otherwise the caller could not decode its response. An
/// empty method matches any message.
pub fn check_method(id: MessageId, digest: u128, method: &str) -> Result<(), GridError> {
    if method.is_empty() || replies::is_of_method(digest, method) {
        return Ok(());
    }
    let shown: String = method.chars().take(METHOD_CHARS_MAX).collect();
    let text = format!("the message {id} was for another method than '{}'", shown.escape_debug());
    Err(GridError::new(Reason::RequestMalformed, text).with("field", "method"))
}
