//! Creates, changes or deletes a subscription or an index.
//!
//! A change without effect leaves no audit record and keeps the revision, so every node may declare the same definitions.

use super::record_action::check_who_and_why;
use crate::{
    AuditRecord, CatalogState, Refusal, Reply,
    definitions::{Draft, describe_index, refuse},
};
use afdg_types::{
    SubscriptionId, TopicId,
    definitions::{DefinitionChange, Replayed},
    indexes::Index,
    subscriptions::{Subscription, SubscriptionMode},
    topics::{Topic, Topics},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Maximum number of offsets, and of subscriptions, that an audit record names.
const NAMED_MAX: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeDefinitions {
    pub actor: String,
    pub reason: String,
    pub change: DefinitionChange,
    pub at_ms: u64,
}

impl ChangeDefinitions {
    pub(crate) fn apply(self, state: &mut CatalogState, index: u64) -> Result<Reply, Refusal> {
        let Self { actor, reason, change, at_ms } = self;
        if !state.is_placed() {
            return Err(Refusal::NotFormed);
        }
        check_who_and_why(&actor, &reason)?;
        let mut editor = Editor { state: &*state, draft: Draft::of(&state.definitions, at_ms) };
        if let Some(action) = editor.change(change)? {
            let changed = editor.draft.finish();
            state.definitions = Arc::new(changed);
            state.audit(AuditRecord { index, at_ms, actor, reason, action });
        }
        Ok(Reply::DefinitionsChanged(Arc::clone(&state.definitions)))
    }
}

/// The action for the audit log, or `None` if nothing has changed.
type Changed = Result<Option<String>, Refusal>;

struct Editor<'a> {
    /// The state before the change.
    state: &'a CatalogState,
    draft: Draft,
}

impl<'a> Editor<'a> {
    fn change(&mut self, change: DefinitionChange) -> Changed {
        match change {
            DefinitionChange::Subscribe { agent_type, topic, start } => {
                self.subscribe(&agent_type, topic, start)
            }
            DefinitionChange::Pause { ids, pause } => self.pause(ids.into_iter().collect(), pause),
            DefinitionChange::Seek { id, generation, start } => self.seek(id, generation, start),
            DefinitionChange::BeginRebuild { agent_type, after } => self.begin_rebuild(&agent_type, after),
            DefinitionChange::FinishRebuild { agent_type, generation } => {
                self.finish_rebuild(&agent_type, generation)
            }
            DefinitionChange::Unsubscribe { id } => {
                let removed = self.draft.definitions.subscriptions.remove(&id);
                Ok(removed.map(|removed| format!("delete {}", describe(&removed, &self.state.topics))))
            }
            DefinitionChange::SetReplayed(replayed) => self.set_replayed(replayed),
            DefinitionChange::CreateIndex(index) => self.create_index(index),
            DefinitionChange::DropIndex { id } => {
                let removed = self.draft.definitions.indexes.remove(&id);
                Ok(removed.map(|removed| format!("drop {}", describe_index(&removed))))
            }
        }
    }

    fn subscribe(&mut self, agent_type: &str, topic: TopicId, start: BTreeMap<u32, u64>) -> Changed {
        if self.state.definitions.subscription(agent_type, topic).is_some() {
            return Ok(None);
        }
        self.check_type(agent_type)?;
        let topic = self.topic(topic)?;
        check_start(&start, topic)?;
        let mut action = format!("subscribe {agent_type} to {}, from {}", topic.name, describe_start(&start));
        let mut mode = SubscriptionMode::Running;
        if self.draft.definitions.additions.paused.remove(&(agent_type.to_owned(), topic.name.clone())) {
            mode = SubscriptionMode::Paused;
            action += ", paused as before the topic's deletion";
        }
        self.draft.subscribe(agent_type, topic.id, start, mode)?;
        Ok(Some(action))
    }

    fn pause(&mut self, ids: BTreeSet<SubscriptionId>, pause: bool) -> Changed {
        let (verb, mode) =
            if pause { ("pause", SubscriptionMode::Paused) } else { ("resume", SubscriptionMode::Running) };
        let mut changed = Vec::new();
        for id in ids {
            let old = self.outside_rebuild(id)?;
            if old.mode != mode {
                changed.push(describe(old, &self.state.topics));
                self.put(id, Subscription { mode, ..old.clone() });
            }
        }
        Ok((!changed.is_empty()).then(|| format!("{verb} {}", list(changed.into_iter()))))
    }

    fn seek(&mut self, id: SubscriptionId, generation: u64, start: BTreeMap<u32, u64>) -> Changed {
        let old = self.outside_rebuild(id)?;
        let name = describe(old, &self.state.topics);
        if old.generation > generation && old.start == start {
            return Ok(None);
        }
        if old.generation != generation {
            return changed_meanwhile(&name);
        }
        if old.mode != SubscriptionMode::Paused {
            return refuse(format!("{name} is running; run `afdg subscription pause` first"));
        }
        check_start(&start, self.topic(old.topic)?)?;
        let action = format!("move {name} to {}", describe_start(&start));
        let generation = self.draft.next_revision();
        self.put(id, Subscription { generation, start, ..old.clone() });
        Ok(Some(action))
    }

    /// A rebuild that is in progress begins again, so that its caller can't finish it any more.
    fn begin_rebuild(&mut self, agent_type: &str, after: u64) -> Changed {
        let all = self.subscriptions_of(agent_type)?;
        let is_repeat =
            |old: &Subscription| old.mode == SubscriptionMode::Rebuilding && old.generation > after;
        if all.iter().all(|(_, old)| is_repeat(old)) {
            return Ok(None);
        }
        if all.iter().map(|(_, old)| old.generation).max() != Some(after) {
            return changed_meanwhile(&format!("a subscription of {agent_type}"));
        }
        let (generation, mode) = (self.draft.next_revision(), SubscriptionMode::Rebuilding);
        for (id, old) in all {
            // Explicit offsets, so that delivery stops if retention deletes records meanwhile.
            let start = (0..self.topic(old.topic)?.partitions).map(|partition| (partition, 0)).collect();
            self.put(id, Subscription { generation, start, mode, ..old.clone() });
        }
        Ok(Some(format!("begin to rebuild {agent_type} from its topics")))
    }

    fn finish_rebuild(&mut self, agent_type: &str, generation: u64) -> Changed {
        let mut all = self.subscriptions_of(agent_type)?;
        all.retain(|(_, old)| old.generation == generation);
        if all.is_empty() {
            return refuse(format!(
                "another rebuild or a seek has replaced this rebuild of {agent_type}; see `afdg subscription list`"
            ));
        }
        all.retain(|(_, old)| old.mode == SubscriptionMode::Rebuilding);
        let action =
            (!all.is_empty()).then(|| format!("resume the subscriptions of {agent_type} after its rebuild"));
        for (id, old) in all {
            self.put(id, Subscription { mode: SubscriptionMode::Running, ..old.clone() });
        }
        Ok(action)
    }

    fn set_replayed(&mut self, replayed: Replayed) -> Changed {
        let mut changed = Vec::new();
        for (id, offsets) in replayed {
            let subscription =
                self.state.definitions.subscriptions.get(&id).ok_or(Refusal::SubscriptionDeleted)?;
            check_start(&offsets, self.topic(subscription.topic)?)?;
            let stored = self.draft.definitions.additions.replayed.entry(id).or_default();
            if *stored != offsets {
                let count = offsets.values().copied().fold(0, u64::saturating_add);
                changed.push(format!("{count} offsets of {}", describe(subscription, &self.state.topics)));
                *stored = offsets;
            }
        }
        Ok((!changed.is_empty()).then(|| format!("mark as delivered before: {}", list(changed.into_iter()))))
    }

    fn create_index(&mut self, index: Index) -> Changed {
        if self.draft.has_index(&index) {
            return Ok(None);
        }
        self.check_type(&index.agent_type)?;
        let action = format!("create {}", describe_index(&index));
        self.draft.add_index(index)?;
        Ok(Some(action))
    }

    fn put(&mut self, id: SubscriptionId, subscription: Subscription) {
        self.draft.definitions.subscriptions.insert(id, subscription);
    }

    /// Returns a subscription, unless it is unknown or its type is being rebuilt.
    fn outside_rebuild(&self, id: SubscriptionId) -> Result<&'a Subscription, Refusal> {
        let found = self.state.definitions.subscriptions.get(&id).ok_or(Refusal::SubscriptionDeleted)?;
        if found.mode != SubscriptionMode::Rebuilding {
            return Ok(found);
        }
        let agent_type = &found.agent_type;
        refuse(format!(
            "{agent_type} is being rebuilt; if that was interrupted, run `afdg subscription rebuild {agent_type}` again"
        ))
    }

    /// Returns the subscriptions of a type, if it has any.
    fn subscriptions_of(&self, agent_type: &str) -> Result<Vec<(SubscriptionId, &'a Subscription)>, Refusal> {
        let all = self.state.definitions.subscriptions.iter().filter(|(_, one)| one.agent_type == agent_type);
        let all: Vec<_> = all.map(|(id, one)| (*id, one)).collect();
        if all.is_empty() {
            self.check_type(agent_type)?;
            return refuse(format!("{agent_type} has no subscriptions; see `afdg subscription list`"));
        }
        Ok(all)
    }

    fn topic(&self, id: TopicId) -> Result<&'a Topic, Refusal> {
        self.state.topics.with_id(id).map_err(|_| Refusal::TopicDeleted)
    }

    fn check_type(&self, name: &str) -> Result<(), Refusal> {
        if self.state.types.contains_key(name) {
            return Ok(());
        }
        Err(Refusal::UnknownType { name: name.escape_debug().take(80).collect() })
    }
}

fn check_start(start: &BTreeMap<u32, u64>, topic: &Topic) -> Result<(), Refusal> {
    let checked = start.keys().try_for_each(|partition| topic.partition(*partition).map(drop));
    checked.or_else(|error| refuse(error.message))
}

fn changed_meanwhile(subject: &str) -> Changed {
    refuse(format!("{subject} has changed meanwhile; see `afdg subscription list`, and repeat the command"))
}

fn describe(subscription: &Subscription, topics: &Topics) -> String {
    let topic = topics.with_id(subscription.topic).map_or("a deleted topic", |topic| topic.name.as_str());
    format!("the subscription of {} to {topic}", subscription.agent_type)
}

fn describe_start(start: &BTreeMap<u32, u64>) -> String {
    if start.is_empty() {
        return "the oldest records".to_owned();
    }
    list(start.iter().map(|(partition, offset)| format!("offset {offset} of partition {partition}")))
}

fn list(items: impl ExactSizeIterator<Item = String>) -> String {
    let more = items.len().saturating_sub(NAMED_MAX);
    let named = items.take(NAMED_MAX).chain((more > 0).then(|| format!("and {more} more")));
    named.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, command::assert_frozen};
    use afdg_types::IndexId;

    #[test]
    fn stored_bytes_never_change() {
        let (name, id, start) = (|| "A".to_owned(), SubscriptionId(2), || BTreeMap::from([(4, 5)]));
        let index = Index { agent_type: name(), entity: "e".into(), fields: vec!["f".into()] };
        for (change, hex) in [
            (
                DefinitionChange::Subscribe { agent_type: name(), topic: TopicId(3), start: start() },
                "00014103010405",
            ),
            (DefinitionChange::Pause { ids: vec![id], pause: true }, "01010201"),
            (DefinitionChange::Seek { id, generation: 3, start: start() }, "020203010405"),
            (DefinitionChange::BeginRebuild { agent_type: name(), after: 3 }, "03014103"),
            (DefinitionChange::FinishRebuild { agent_type: name(), generation: 3 }, "04014103"),
            (DefinitionChange::Unsubscribe { id }, "0502"),
            (DefinitionChange::CreateIndex(index), "0601410165010166"),
            (DefinitionChange::DropIndex { id: IndexId(2) }, "0702"),
            (DefinitionChange::SetReplayed([(id, start())].into()), "080102010405"),
        ] {
            let command = ChangeDefinitions { actor: "ann".into(), reason: "why".into(), change, at_ms: 8 };
            assert_frozen(Command::ChangeDefinitions(command), &format!("012603616e6e03776879{hex}08"));
        }
    }
}
