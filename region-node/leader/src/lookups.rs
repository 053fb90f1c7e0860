//! Messages whose ids are being looked up among the recorded replies.
//!
//! The lookup can need the disk, so it is an effect. Until its result arrives, all requests for the same id wait here.

use crate::{
    effect::ReadRows,
    input::{Arrival, Attach, Caller, Ticket},
    load::Census,
};
use afdg_types::{MessageId, MessageKind};
use std::collections::BTreeMap;

#[derive(Debug)]
pub(crate) struct Lookups<R> {
    messages: BTreeMap<MessageId, Lookup<R>>,
}

/// The requests that wait for one id.
#[derive(Debug)]
pub(crate) struct Lookup<R> {
    pub requests: Vec<Request<R>>,
    /// Another id that is looked up too: that of the send before, or the shared id of an idempotency key.
    pub previous: Option<MessageId>,
}

#[derive(Debug)]
pub(crate) enum Request<R> {
    Message(Box<Arrival<R>>, MessageKind),
    /// `is_confirmed` tells whether a quorum has confirmed the leader since the request arrived.
    Attach {
        attach: Attach<R>,
        is_confirmed: bool,
    },
    Find {
        ticket: Ticket,
        method: String,
        caller: Option<Caller<R>>,
    },
}

impl<R> Request<R> {
    /// Returns the recipient of the reply, if the request waits for one.
    pub fn into_reply_to(self) -> Option<R> {
        match self {
            Self::Message(arrival, _) => Some(arrival.caller.reply_to),
            Self::Attach { attach, .. } => Some(attach.caller.reply_to),
            Self::Find { caller, .. } => caller.map(|caller| caller.reply_to),
        }
    }
}

impl<R> Lookups<R> {
    pub fn new() -> Self {
        Self { messages: BTreeMap::new() }
    }

    /// Adds a request. Returns the lookup to start, unless one is in flight. `previous` is a message whose id is looked up
    /// too.
    pub fn add(
        &mut self,
        id: MessageId,
        previous: Option<MessageId>,
        request: Request<R>,
    ) -> Option<ReadRows> {
        if let Some(lookup) = self.messages.get_mut(&id) {
            lookup.requests.push(request);
            return None;
        }
        self.messages.insert(id, Lookup { requests: vec![request], previous });
        Some(ReadRows::Message { message_id: id, previous })
    }

    /// The lookup has ended.
    pub fn take(&mut self, id: MessageId) -> Option<Lookup<R>> {
        self.messages.remove(&id)
    }

    /// Removes the calls of the caller with this number.
    pub fn remove_caller(&mut self, id: MessageId, number: u64) -> Vec<Box<Arrival<R>>> {
        let Some(lookup) = self.messages.get_mut(&id) else { return Vec::new() };
        let is_it = |request: &mut Request<R>| matches!(request, Request::Message(call, _) if call.send.is_none() && call.caller.number == number);
        let removed = lookup.requests.extract_if(.., is_it);
        removed
            .filter_map(|request| if let Request::Message(call, _) = request { Some(call) } else { None })
            .collect()
    }

    pub fn count<'a>(&'a self, census: &mut Census<'a>) {
        for request in self.messages.values().flat_map(|lookup| &lookup.requests) {
            if let Request::Message(arrival, _) = request {
                census.add_message(&arrival.agent, arrival.request.len());
            }
        }
    }

    /// Removes all lookups.
    pub fn take_all(&mut self) -> impl Iterator<Item = Lookup<R>> + use<R> {
        std::mem::take(&mut self.messages).into_values()
    }
}
