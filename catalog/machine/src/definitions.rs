//! The rules that all changes of subscriptions and indexes share: revisions, limits and invariants.

use crate::{CatalogState, Refusal, limits::INDEX_PATH_BYTES_MAX};
use afdg_types::{
    IndexId, SubscriptionId, TopicId,
    definitions::Definitions,
    indexes::{INDEXES_MAX, Index, TYPE_INDEXES_MAX},
    limits::AGENT_TYPE_BYTES_MAX,
    subscriptions::{SUBSCRIPTIONS_MAX, Subscription, SubscriptionMode},
    topics::{Topic, Topics},
};
use std::{collections::BTreeMap, sync::Arc};

/// Largest revision that is taken from a time, a copy or a backup. Later increments can't overflow.
pub(crate) const REVISION_MAX: u64 = u64::MAX / 4;
/// More changes than a lost catalog can have made after its last copy, even if its clock was minutes ahead.
const REVISIONS_SKIPPED: u64 = 1_000_000;

/// The definitions during one command.
pub(crate) struct Draft {
    pub(crate) definitions: Definitions,
    first_revision: u64,
    at_ms: u64,
}

impl Draft {
    pub(crate) fn of(definitions: &Definitions, at_ms: u64) -> Self {
        Self { definitions: definitions.clone(), first_revision: definitions.revision, at_ms }
    }

    /// Raises the revision and returns it. Revisions follow the time, because a catalog that is recovered from one server
    /// can lack the latest ones, which regions know.
    pub(crate) fn next_revision(&mut self) -> u64 {
        self.definitions.revision = self.at_ms.min(REVISION_MAX).max(self.definitions.revision + 1);
        self.definitions.revision
    }

    /// Adds a subscription. It joins a rebuild of its type, which would otherwise delete the effects of its first records.
    pub(crate) fn subscribe(
        &mut self,
        agent_type: &str,
        topic: TopicId,
        start: BTreeMap<u32, u64>,
        mode: SubscriptionMode,
    ) -> Result<(), Refusal> {
        if self.definitions.subscriptions.len() >= SUBSCRIPTIONS_MAX {
            return refuse(format!(
                "a cluster has at most {SUBSCRIPTIONS_MAX} subscriptions; delete those that no type declares any more \
                 with `afdg subscription delete`"
            ));
        }
        let id = self.next_revision();
        let (generation, mode) = rebuild_of(&self.definitions, agent_type)
            .map_or((id, mode), |generation| (generation, SubscriptionMode::Rebuilding));
        let subscription = Subscription { agent_type: agent_type.to_owned(), topic, generation, start, mode };
        self.definitions.subscriptions.insert(SubscriptionId(id), subscription);
        Ok(())
    }

    pub(crate) fn has_index(&self, index: &Index) -> bool {
        self.definitions.indexes.values().any(|known| known == index)
    }

    /// Adds an index that does not exist yet. A refusal changes nothing.
    pub(crate) fn add_index(&mut self, index: Index) -> Result<(), Refusal> {
        if !has_valid_path(&index) {
            return refuse(format!(
                "the path of an index begins with an entity's name, and has at most {INDEX_PATH_BYTES_MAX} bytes"
            ));
        }
        let full = |owner: &str, max: usize| {
            refuse(format!("{owner} has {max} indexes, which is the limit; drop one with `afdg index drop`"))
        };
        if self.definitions.indexes_of(&index.agent_type).count() >= TYPE_INDEXES_MAX {
            return full(&index.agent_type, TYPE_INDEXES_MAX);
        }
        if self.definitions.indexes.len() >= INDEXES_MAX {
            return full("the cluster", INDEXES_MAX);
        }
        let id = IndexId(self.next_revision());
        self.definitions.indexes.insert(id, index);
        Ok(())
    }

    /// Returns the changed definitions, which have a new revision.
    pub(crate) fn finish(mut self) -> Definitions {
        if self.definitions.revision == self.first_revision {
            self.next_revision();
        }
        let Definitions { subscriptions, additions, .. } = &mut self.definitions;
        additions.replayed.retain(|id, offsets| subscriptions.contains_key(id) && !offsets.is_empty());
        self.definitions
    }
}

impl CatalogState {
    /// Removes the subscriptions and indexes of a topic or a type. Returns the end of the command's audit action.
    pub(crate) fn remove_definitions(&mut self, at_ms: u64, remove: impl FnOnce(&mut Definitions)) -> String {
        let mut draft = Draft::of(&self.definitions, at_ms);
        remove(&mut draft.definitions);
        let counts = [
            ("subscriptions", self.definitions.subscriptions.len() - draft.definitions.subscriptions.len()),
            ("indexes", self.definitions.indexes.len() - draft.definitions.indexes.len()),
        ];
        let removed = counts.into_iter().filter(|(_, count)| *count > 0);
        let removed: Vec<_> = removed.map(|(what, count)| format!("; delete its {what}: {count}")).collect();
        if draft.definitions != *self.definitions {
            self.definitions = Arc::new(draft.finish());
        }
        removed.concat()
    }

    /// Raises the revision above those that a lost catalog may have assigned. Regions ignore earlier ones.
    pub(crate) fn skip_revisions(&mut self, at_ms: u64) {
        if self.definitions.revision > 0 {
            let revision = &mut Arc::make_mut(&mut self.definitions).revision;
            *revision = at_ms.min(REVISION_MAX).max(*revision) + REVISIONS_SKIPPED;
        }
    }
}

/// Notes the subscriptions of a deleted topic that are not running, so that a new topic with its name does not resume them.
pub(crate) fn keep_pauses(definitions: &mut Definitions, topic: &Topic) {
    let Definitions { subscriptions, additions, .. } = definitions;
    for halted in
        subscriptions.values().filter(|one| one.topic == topic.id && one.mode != SubscriptionMode::Running)
    {
        // Notes stay if their topic never returns.
        if additions.paused.len() >= SUBSCRIPTIONS_MAX {
            additions.paused.pop_first();
        }
        additions.paused.insert((halted.agent_type.clone(), topic.name.clone()));
    }
}

/// Returns the first definition that breaks an invariant. The types need not exist, because a restore may precede them.
pub(crate) fn find_broken(definitions: &Definitions, topics: &Topics) -> Option<String> {
    let Definitions { revision, subscriptions, indexes, additions: _ } = definitions;
    if subscriptions.len() > SUBSCRIPTIONS_MAX || indexes.len() > INDEXES_MAX {
        return Some(format!("{} subscriptions and {} indexes", subscriptions.len(), indexes.len()));
    }
    let is_assigned = |number: u64| (1..=*revision).contains(&number);
    let is_type = |name: &str| (1..=AGENT_TYPE_BYTES_MAX).contains(&name.len());
    for (id, one) in subscriptions {
        let partitions = topics.with_id(one.topic).map(|topic| topic.partitions);
        let rebuild = (one.mode == SubscriptionMode::Rebuilding).then_some(one.generation);
        let is_valid = is_assigned(id.0)
            && is_assigned(one.generation)
            && is_type(&one.agent_type)
            && partitions.is_ok_and(|partitions| one.start.range(partitions..).next().is_none())
            && definitions.subscription(&one.agent_type, one.topic).is_some_and(|(first, _)| first == *id)
            && rebuild == rebuild_of(definitions, &one.agent_type);
        if !is_valid {
            return Some(format!("subscription {id} at revision {revision}: {one:?}"));
        }
    }
    for (id, one) in indexes {
        let is_valid = is_assigned(id.0)
            && is_type(&one.agent_type)
            && has_valid_path(one)
            && indexes.values().filter(|other| *other == one).count() == 1
            && definitions.indexes_of(&one.agent_type).count() <= TYPE_INDEXES_MAX;
        if !is_valid {
            return Some(format!("index {id} at revision {revision}: {one:?}"));
        }
    }
    None
}

pub(crate) fn describe_index(Index { agent_type, entity, fields }: &Index) -> String {
    let path: Vec<_> =
        [entity].into_iter().chain(fields).map(|name| name.escape_debug().to_string()).collect();
    format!("the index of {agent_type} on {}", path.join("."))
}

pub(crate) fn refuse<T>(problem: String) -> Result<T, Refusal> {
    Err(Refusal::InvalidDefinition { problem })
}

/// Returns the generation of the type's rebuild, if one is in progress.
fn rebuild_of(definitions: &Definitions, agent_type: &str) -> Option<u64> {
    let (_, first) = definitions.subscriptions_of(agent_type).next()?;
    (first.mode == SubscriptionMode::Rebuilding).then_some(first.generation)
}

fn has_valid_path(Index { entity, fields, .. }: &Index) -> bool {
    let bytes = entity.len() + fields.iter().map(|field| 1 + field.len()).sum::<usize>();
    !entity.is_empty() && bytes <= INDEX_PATH_BYTES_MAX
}
