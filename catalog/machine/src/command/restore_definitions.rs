//! Takes over the topics, subscriptions and indexes of a backup. The regions must be empty, and closed for its restore.
//!
//! The backup's rows contain the ids of its topics and subscriptions, so these keep their ids. They replace the empty ones
//! that the new cluster's program has declared. The cluster keeps everything that the backup lacks.

use super::{
    change_topics::{check_counts, check_restored},
    record_action::check_who_and_why,
};
use crate::{
    AuditRecord, CatalogState, Refusal, Reply, TopicAdditions,
    definitions::{Draft, REVISION_MAX, find_broken, refuse},
};
use afdg_types::{
    TopicId,
    definitions::{BACKUP_ID_BYTES_MAX, Definitions},
    subscriptions::SubscriptionMode,
    topics::{Topic, Topics},
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreDefinitions {
    pub actor: String,
    pub reason: String,
    pub backup: BackedUp,
    pub at_ms: u64,
}

/// The definitions in a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackedUp {
    id: String,
    topics: Topics,
    additions: BTreeMap<TopicId, TopicAdditions>,
    definitions: Definitions,
}

impl RestoreDefinitions {
    pub(crate) fn apply(self, state: &mut CatalogState, index: u64) -> Result<Reply, Refusal> {
        let Self { actor, reason, backup, at_ms } = self;
        check_who_and_why(&actor, &reason)?;
        if let Some(action) = backup.restore(state, at_ms)? {
            state.audit(AuditRecord { index, at_ms, actor, reason, action });
        }
        Ok(Reply::TopicsRestored)
    }
}

impl BackedUp {
    pub fn new(id: String, mut topics: Topics, definitions: Definitions) -> Self {
        let additions = TopicAdditions::of_all(&topics);
        // The command must equal its decoded form.
        TopicAdditions::set_all(&mut topics, &BTreeMap::new());
        Self { id, topics, additions, definitions }
    }

    /// Returns the refusal that a restore would get in `state`, if any.
    pub fn check(self, state: &CatalogState) -> Result<(), Refusal> {
        self.restore(&mut state.clone(), 0).map(drop)
    }

    /// Returns the action for the audit log, or `None` for a repeat.
    fn restore(self, state: &mut CatalogState, at_ms: u64) -> Result<Option<String>, Refusal> {
        let Self { id, mut topics, additions, definitions } = self;
        if !state.is_placed() {
            return Err(Refusal::NotFormed);
        }
        // A late repeat must not undo later changes.
        if state.restored_backup.as_ref() == Some(&id) {
            return Ok(None);
        }
        TopicAdditions::set_all(&mut topics, &additions);
        check_backup(&id, &topics, &definitions)?;
        let replaced = state.topics.by_name.keys().filter(|name| topics.by_name.contains_key(*name)).count();
        let mut action = format!(
            "restore the definitions of a backup: topics {}, subscriptions {}, indexes {}; replace empty topics: {replaced}",
            topics.by_name.len(),
            definitions.subscriptions.len(),
            definitions.indexes.len()
        );
        let merged = merge_topics(&state.topics, &topics);
        // A new revision lets leaders detect routes from before the restore, in which restored topics look deleted.
        if definitions.revision > 0 || state.topics.last_id > TopicId(0) {
            let mut draft = Draft::of(&state.definitions, at_ms);
            draft.definitions.revision = draft.definitions.revision.max(definitions.revision);
            draft.next_revision();
            draft.definitions.subscriptions = definitions.subscriptions;
            keep_subscriptions(&mut draft, state, &topics, &merged)?;
            let mut left_out = 0;
            for index in definitions.indexes.into_values() {
                // An index only saves time, so the limits must not prevent a restore.
                left_out += usize::from(!draft.has_index(&index) && draft.add_index(index).is_err());
            }
            if left_out > 0 {
                action += &format!("; leave out indexes above the limit: {left_out}");
            }
            state.definitions = Arc::new(draft.finish());
        }
        (state.topics, state.restored_backup) = (Arc::new(merged), Some(id));
        check_counts(state).or_else(|full| {
            refuse(format!("{full}; delete topics that the backup lacks with `afdg topic delete`"))
        })?;
        Ok(Some(action))
    }
}

fn check_backup(id: &str, topics: &Topics, definitions: &Definitions) -> Result<(), Refusal> {
    if !(1..=BACKUP_ID_BYTES_MAX).contains(&id.len()) {
        return refuse(format!("the id of a backup has 1 to {BACKUP_ID_BYTES_MAX} bytes"));
    }
    check_restored(topics)?;
    if definitions.revision > REVISION_MAX || find_broken(definitions, topics).is_some() {
        return refuse("the backup's subscriptions or indexes are invalid; choose another backup".to_owned());
    }
    Ok(())
}

/// Returns the backup's topics, and those `present` with other names. These get new ids if the backup may contain theirs.
fn merge_topics(present: &Topics, backup: &Topics) -> Topics {
    let mut merged = Topics { last_id: backup.last_id.max(present.last_id), ..backup.clone() };
    for topic in present.by_name.values().filter(|topic| !backup.by_name.contains_key(&topic.name)) {
        let mut id = topic.id;
        if id <= backup.last_id {
            merged.last_id.0 += 1;
            id = merged.last_id;
        }
        merged.by_name.insert(topic.name.clone(), Topic { id, ..topic.clone() });
    }
    merged
}

/// Adds the subscriptions of `before` that the backup lacks, with new ids. An operator's pause applies to the restored ones.
fn keep_subscriptions(
    draft: &mut Draft,
    before: &CatalogState,
    backup: &Topics,
    merged: &Topics,
) -> Result<(), Refusal> {
    for old in before.definitions.subscriptions.values() {
        let topic = before.topics.with_id(old.topic).ok().and_then(|topic| merged.by_name.get(&topic.name));
        let Some(topic) = topic else { continue };
        let mode = if old.mode == SubscriptionMode::Paused { old.mode } else { SubscriptionMode::Running };
        let mut all = draft.definitions.subscriptions.values_mut();
        if let Some(restored) = all.find(|one| one.agent_type == old.agent_type && one.topic == topic.id) {
            if restored.mode == SubscriptionMode::Running {
                restored.mode = mode;
            }
        } else if old.start.is_empty() || !backup.by_name.contains_key(&topic.name) {
            // Offsets in a replaced topic mean nothing. The nodes declare such a subscription again, at the restored end.
            draft.subscribe(&old.agent_type, topic.id, old.start.clone(), mode)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, command::assert_frozen};
    use afdg_types::topics::TopicLimits;

    #[test]
    fn stored_bytes_never_change() {
        let topic = Topic::new(TopicId(2), "t".into(), 3, TopicLimits::default());
        let topics = Topics { by_name: [("t".into(), topic)].into(), last_id: TopicId(4) };
        let backup = BackedUp::new("b".into(), topics, Definitions { revision: 5, ..Definitions::default() });
        let command = RestoreDefinitions { actor: "ann".into(), reason: "why".into(), backup, at_ms: 8 };
        let backup = concat!("0162", "010174", "02017403000000", "04", "00", "050000");
        assert_frozen(Command::RestoreDefinitions(command), &format!("012703616e6e03776879{backup}08"));
    }
}
