//! The unfinished messages that have been suspended, from the end of their first turn until they have their result.

use crate::{
    holdings::{Holder, Holdings},
    miscount::Miscount,
    quota::Quota,
};
use afdg_region_machine::{Suspended, table::inbox::AcceptedSend};
use afdg_types::{
    AgentError, AgentRef, Code, MessageId,
    limits::{self, LimitScale},
    shares::{Amount, open_part},
};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug)]
pub(crate) struct Suspensions {
    messages: BTreeMap<MessageId, Suspension>,
    by_agent: BTreeMap<AgentRef, BTreeSet<MessageId>>,
    /// The named promises for which messages wait, once all queued operations are applied.
    by_name: BTreeMap<AgentRef, BTreeMap<String, BTreeSet<MessageId>>>,
    /// Half of the inbox. Waits can last for months, and must leave room for sends.
    quota: Quota,
}

#[derive(Debug)]
struct Suspension {
    agent: AgentRef,
    bytes: usize,
    /// Number of the last committed suspension, and its due time in milliseconds since the Unix epoch.
    count: u32,
    due_ms: u64,
    /// See [`Suspended::version`].
    version: Option<u32>,
    /// The named promises and signals of the message's waits.
    names: Vec<String>,
    /// The message is on its way to a turn, so `by_name` does not list it.
    is_woken: bool,
    /// The agent was deleted, so the handler must not continue.
    is_deleted: bool,
    /// An operator has deleted it, so the message leaves no history.
    is_forgotten: bool,
}

/// The parts of a [`Suspended`] that stay in memory.
#[derive(Clone, Debug)]
pub(crate) struct Outline {
    count: u32,
    version: Option<u32>,
    names: Vec<String>,
}

impl Outline {
    pub fn of(suspended: &Suspended) -> Self {
        let names = suspended.awaiting.as_ref().map(|awaiting| awaiting.names.clone()).unwrap_or_default();
        Self { count: suspended.count, version: suspended.version, names }
    }

    /// Returns `None` if the message of this row of the inbox was never suspended.
    pub fn of_stored(send: &AcceptedSend) -> Option<Self> {
        let suspended = Suspended::of(&send.method, &send.request)?;
        let mut outline = Self::of(&suspended);
        // After a failed attempt, the message waits for its retry instead.
        if send.attempts > 0 {
            outline.names.clear();
        }
        Some(outline)
    }
}

impl Suspensions {
    pub fn new() -> Self {
        let quota = Quota::new(limits::REGION_INBOX_MESSAGES_MAX / 2, limits::REGION_INBOX_BYTES_MAX / 2);
        Self { messages: BTreeMap::new(), by_agent: BTreeMap::new(), by_name: BTreeMap::new(), quota }
    }

    pub fn set_scale(&mut self, scale: LimitScale) {
        self.quota.set_scale(scale);
    }

    pub fn contains(&self, id: MessageId) -> bool {
        self.messages.contains_key(&id)
    }

    /// Fails if there is no room for another message with a request of this size.
    pub fn check_room(
        &self,
        agent_type: &str,
        bytes: usize,
        holder: Option<Holder<'_>>,
        holdings: &Holdings,
    ) -> Result<(), AgentError> {
        let refusal = |text: String| AgentError::new(Code::ResourceExhausted, "TOO_MANY_WAITING", text);
        let mut uses = self.quota.uses_with(agent_type, Amount::new(1, bytes));
        if let Some(holder) = holder {
            // Later waits are never refused, so journals can grow beyond a caller's share. That must not lock out others.
            if uses.iter().any(|(used, max)| used.bytes() > max.bytes() / 8 * 7) {
                let largest = holdings.bytes_of_largest_other(holder);
                for (used, max) in &mut uses {
                    let excess = largest.min(used.bytes()).saturating_sub(open_part(max.bytes()) + 1);
                    *used = Amount::new(used.messages(), used.bytes() - excess);
                }
            }
            let what = || format!("the room for suspended messages of {agent_type} in this region");
            let checked = uses.iter().try_for_each(|(used, max)| holder.check(*used, *max, what));
            checked.map_err(|error| AgentError { metadata: error.metadata, ..refusal(error.message) })?;
        }
        match uses.iter().all(|(used, max)| used.is_within(*max)) {
            true => Ok(()),
            false => {
                Err(refusal(format!("the region has no room for more suspended messages of {agent_type}")))
            }
        }
    }

    /// Returns the size of a message's request, or 0 if it is not suspended.
    pub fn bytes(&self, id: MessageId) -> usize {
        self.messages.get(&id).map_or(0, |known| known.bytes)
    }

    /// Returns the version of the agent type that should continue a message.
    pub fn version(&self, id: MessageId) -> Option<u32> {
        self.messages.get(&id)?.version
    }

    /// Adds a message whose request has `bytes` bytes, or replaces its request and its wait.
    pub fn insert(&mut self, agent: &AgentRef, id: MessageId, bytes: usize, outline: Outline) {
        let Outline { version, names, .. } = outline;
        self.stop_waiting(id);
        for name in &names {
            self.by_name.entry(agent.clone()).or_default().entry(name.clone()).or_default().insert(id);
        }
        self.quota.add(agent.agent_type(), Amount::new(1, bytes));
        if let Some(known) = self.messages.get_mut(&id) {
            self.quota.remove(agent.agent_type(), Amount::new(1, known.bytes));
            (known.bytes, known.version, known.names, known.is_woken) = (bytes, version, names, false);
            return;
        }
        self.by_agent.entry(agent.clone()).or_default().insert(id);
        let agent = agent.clone();
        self.messages.insert(
            id,
            Suspension {
                agent,
                bytes,
                count: 0,
                due_ms: 0,
                version,
                names,
                is_woken: false,
                is_deleted: false,
                is_forgotten: false,
            },
        );
    }

    /// Takes over a row of the inbox, if its message is suspended.
    pub fn insert_stored(&mut self, agent: &AgentRef, send: &AcceptedSend) {
        if let Some(outline) = Outline::of_stored(send) {
            self.insert_committed(agent, send, send.request.len(), outline);
        }
    }

    /// Takes over a row of the inbox whose request has `bytes` bytes.
    pub fn insert_committed(
        &mut self,
        agent: &AgentRef,
        send: &AcceptedSend,
        bytes: usize,
        outline: Outline,
    ) {
        let count = outline.count;
        self.insert(agent, send.message_id, bytes, outline);
        self.messages
            .entry(send.message_id)
            .and_modify(|known| (known.count, known.due_ms) = (count, send.due_ms));
    }

    /// Returns `true` if a message waits for a named promise of the agent.
    pub fn awaits_names(&self, agent: &AgentRef) -> bool {
        self.by_name.contains_key(agent)
    }

    /// Returns the messages that wait for any of these named promises. The caller has to wake them, because they no longer
    /// wait for any name.
    pub fn take_waiters(&mut self, agent: &AgentRef, names: &[String]) -> BTreeSet<MessageId> {
        let Some(awaited) = self.by_name.get(agent) else { return BTreeSet::new() };
        let waiters: BTreeSet<_> =
            names.iter().filter_map(|name| awaited.get(name)).flatten().copied().collect();
        waiters.iter().for_each(|id| self.mark_woken(*id));
        waiters
    }

    /// Returns the messages that wait for a named promise, including those that are woken and have had no turn since.
    pub fn unserved(&self, agent: &AgentRef, name: &str) -> impl Iterator<Item = MessageId> {
        let waits = move |known: &Suspension| known.names.iter().any(|awaited| awaited == name);
        let ids = self.by_agent.get(agent).into_iter().flatten().copied();
        ids.filter(move |id| self.messages.get(id).is_some_and(waits))
    }

    /// Named promises no longer wake the message, until it is suspended again.
    pub fn stop_waiting(&mut self, id: MessageId) {
        self.mark_woken(id);
        self.messages.entry(id).and_modify(|known| known.names.clear());
    }

    fn mark_woken(&mut self, id: MessageId) {
        let Some(known) = self.messages.get_mut(&id) else { return };
        known.is_woken = true;
        let Some(awaited) = self.by_name.get_mut(&known.agent) else { return };
        for name in &known.names {
            if awaited.get_mut(name).is_some_and(|ids| ids.remove(&id) && ids.is_empty()) {
                awaited.remove(name);
            }
        }
        if awaited.is_empty() {
            self.by_name.remove(&known.agent);
        }
    }

    pub fn remove(&mut self, id: MessageId) {
        self.stop_waiting(id);
        let Some(Suspension { agent, bytes, .. }) = self.messages.remove(&id) else { return };
        self.quota.remove(agent.agent_type(), Amount::new(1, bytes));
        if self.by_agent.get_mut(&agent).is_some_and(|ids| ids.remove(&id) && ids.is_empty()) {
            self.by_agent.remove(&agent);
        }
    }

    /// Returns `true` if the send was read before its last suspension was committed.
    pub fn is_outdated(&self, send: &AcceptedSend) -> bool {
        let count = || Suspended::of(&send.method, &send.request).map_or(0, |suspended| suspended.count);
        self.messages.get(&send.message_id).is_some_and(|known| count() < known.count)
    }

    /// Marks the messages of an agent that the message `by` has deleted. Returns them with their due times.
    pub fn mark_deleted(&mut self, agent: &AgentRef, by: Option<MessageId>) -> Vec<(MessageId, u64)> {
        let ids = self.by_agent.get(agent).into_iter().flatten().filter(|id| Some(**id) != by);
        let marked = ids.filter_map(|id| {
            let known = self.messages.get_mut(id)?;
            known.is_deleted = true;
            Some((*id, known.due_ms))
        });
        marked.collect()
    }

    /// Marks the messages of a deleted agent, so that they leave no history. Returns them.
    pub fn mark_forgotten(&mut self, agent: &AgentRef) -> Vec<MessageId> {
        let ids = Vec::from_iter(self.by_agent.get(agent).into_iter().flatten().copied());
        ids.iter().for_each(|id| self.set_forgotten(*id));
        ids
    }

    pub fn set_forgotten(&mut self, id: MessageId) {
        self.messages.entry(id).and_modify(|known| known.is_forgotten = true);
    }

    pub fn is_forgotten(&self, id: MessageId) -> bool {
        self.messages.get(&id).is_some_and(|known| known.is_forgotten)
    }

    pub fn is_deleted(&self, id: MessageId) -> bool {
        self.messages.get(&id).is_some_and(|known| known.is_deleted)
    }

    pub fn validate(&self) -> Result<(), Miscount> {
        let indexed = self.by_name.values().flat_map(BTreeMap::values).map(BTreeSet::len).sum();
        let names = self
            .messages
            .values()
            .filter(|known| !known.is_woken)
            .map(|known| known.names.iter().collect::<BTreeSet<_>>().len());
        Miscount::compare("awaited names", "the region", indexed, names.sum())?;
        self.quota.validate()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_types::{
        Origin,
        access::{AccessRule, AccessRules, Permission},
    };

    #[test]
    fn journals_that_grow_beyond_the_limit_lock_out_only_their_own_caller() {
        let rules: AccessRules =
            [(1, AccessRule { who: "*".into(), allows: Permission::Observe })].into_iter().collect();
        let [eve, ann] =
            ["jwt:eve", "jwt:ann"].map(|name| Origin::new(Some(name.into()), [].into()).unwrap());
        let (mut suspensions, mut holdings) = (Suspensions::new(), Holdings::default());
        let bytes = limits::REGION_INBOX_BYTES_MAX;
        let outline = Outline { count: 1, version: None, names: Vec::new() };
        suspensions.insert(&"t.T/eve".parse().unwrap(), MessageId::from_router(1, 1), bytes, outline);
        let _held = [holdings.add(&eve, bytes), holdings.add(&ann, 1_000)];
        let check =
            |origin, rules| suspensions.check_room("t.T", 1_000, holdings.holder(origin, rules), &holdings);
        assert!(
            check(&eve, &rules)
                .unwrap_err()
                .message
                .starts_with("'jwt:eve' has used up its share of the room")
        );
        assert_eq!(check(&ann, &rules), Ok(()));
        let eve_administers: AccessRules =
            [(1, AccessRule { who: "jwt:eve".into(), allows: Permission::Administer })].into_iter().collect();
        assert!(check(&eve, &eve_administers).unwrap_err().message.contains("has no room"));
        let no_rules = AccessRules::default();
        assert_eq!(check(&ann, &no_rules).unwrap_err().reason, "TOO_MANY_WAITING");
    }
}
