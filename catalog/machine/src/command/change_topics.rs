//! Creates, updates or deletes a topic, or restores the topics of a backup.

mod options;

pub use options::OptionsChange;

use super::record_action::check_who_and_why;
use crate::{
    AuditRecord, CatalogState, Refusal, Reply, TopicAdditions, definitions::keep_pauses,
    limits::TOPIC_CHANGES_MAX,
};
use afdg_types::{
    SLOTS, SlotRange, TopicId,
    topic_options::TopicOptions,
    topics::{
        REGION_PARTITIONS_MAX, RETAIN_MS_DEFAULT, TOPIC_PARTITIONS_MAX, TOPICS_MAX, Topic, TopicLimits,
        Topics, check_topic_name,
    },
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};

/// Largest id and largest limit. Kafka's protocol has signed numbers.
const NUMBER_MAX: u64 = i64::MAX as u64;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeTopics {
    pub actor: String,
    pub reason: String,
    /// The same in all attempts of a request.
    pub request_id: u64,
    pub change: TopicChange,
    pub at_ms: u64,
}

/// Variants are stored by position. In `limits`, 0 removes a limit, and `None` keeps the default or current one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TopicChange {
    /// 0 partitions means one for each region. It is proposed only while the number of regions can't change.
    Create {
        name: String,
        partitions: u32,
        limits: TopicLimits,
    },
    Update {
        name: String,
        limits: TopicLimits,
    },
    Delete {
        name: String,
    },
    /// Keeps the ids, so the cluster must never have assigned any. See [`TopicChange::restore`].
    Restore(Topics),
    CreateWithOptions {
        name: String,
        partitions: u32,
        limits: TopicLimits,
        options: TopicOptions,
    },
    /// 0 partitions keeps their number.
    UpdateWithOptions {
        name: String,
        partitions: u32,
        limits: TopicLimits,
        options: OptionsChange,
    },
    RestoreWithOptions {
        topics: Topics,
        additions: BTreeMap<TopicId, TopicAdditions>,
    },
}

/// Each constructor returns the shortest variant that suffices, so that a repeated request becomes the same command.
impl TopicChange {
    pub fn create(name: String, partitions: u32, limits: TopicLimits, options: OptionsChange) -> Self {
        let options = options.applied_to(TopicOptions::default());
        if options == TopicOptions::default() {
            return Self::Create { name, partitions, limits };
        }
        Self::CreateWithOptions { name, partitions, limits, options }
    }

    pub fn update(name: String, partitions: u32, limits: TopicLimits, options: OptionsChange) -> Self {
        if partitions == 0 && options == OptionsChange::default() {
            return Self::Update { name, limits };
        }
        Self::UpdateWithOptions { name, partitions, limits, options }
    }

    pub fn restore(mut topics: Topics) -> Self {
        let additions = TopicAdditions::of_all(&topics);
        if additions.is_empty() {
            return Self::Restore(topics);
        }
        // The command must equal its decoded form.
        TopicAdditions::set_all(&mut topics, &BTreeMap::new());
        Self::RestoreWithOptions { topics, additions }
    }
}

/// A recent change with its result, which a repeat gets too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicChanged {
    request_id: u64,
    change: TopicChange,
    pub(crate) topic: Topic,
}

impl ChangeTopics {
    pub(crate) fn apply(self, state: &mut CatalogState, index: u64) -> Result<Reply, Refusal> {
        let Self { actor, reason, request_id, change, at_ms } = self;
        if !state.is_placed() {
            return Err(Refusal::NotFormed);
        }
        check_who_and_why(&actor, &reason)?;
        if let Some(done) =
            state.topic_changes.iter().find(|done| done.request_id == request_id && done.change == change)
        {
            return Ok(Reply::TopicChanged(done.topic.clone()));
        }
        let record = |action| AuditRecord { index, at_ms, actor, reason, action };
        let (verb, topic) = match &change {
            TopicChange::Create { name, partitions, limits } => {
                ("create", create(state, name, *partitions, *limits, TopicOptions::default(), at_ms)?)
            }
            TopicChange::CreateWithOptions { name, partitions, limits, options } => {
                ("create", create(state, name, *partitions, *limits, *options, at_ms)?)
            }
            TopicChange::Update { name, limits } => {
                ("update", update(state, name, 0, *limits, OptionsChange::default())?)
            }
            TopicChange::UpdateWithOptions { name, partitions, limits, options } => {
                ("update", update(state, name, *partitions, *limits, *options)?)
            }
            TopicChange::Delete { name } => ("delete", remove(state, name)?),
            TopicChange::Restore(topics) => return restore(state, topics.clone(), record),
            TopicChange::RestoreWithOptions { topics, additions } => {
                let mut topics = topics.clone();
                TopicAdditions::set_all(&mut topics, additions);
                return restore(state, topics, record);
            }
        };
        let mut action = format!("{verb} the topic {}", describe(&topic));
        if matches!(change, TopicChange::Delete { .. }) {
            let keeps_pauses = state.has_lasting_pauses();
            action += &state.remove_definitions(at_ms, |all| {
                if keeps_pauses {
                    keep_pauses(all, &topic);
                }
                all.subscriptions.retain(|_, subscription| subscription.topic != topic.id);
            });
        }
        state.audit(record(action));
        let changes = Arc::make_mut(&mut state.topic_changes);
        let stored = Topic { properties: BTreeMap::new(), ..topic.clone() };
        changes.push_front(TopicChanged { request_id, change, topic: stored });
        changes.truncate(TOPIC_CHANGES_MAX);
        Ok(Reply::TopicChanged(topic))
    }
}

fn create(
    state: &mut CatalogState,
    name: &str,
    partitions: u32,
    limits: TopicLimits,
    options: TopicOptions,
    at_ms: u64,
) -> Result<Topic, Refusal> {
    check_name(name)?;
    if state.topics.by_name.contains_key(name) {
        return Err(Refusal::TopicExists { name: name.to_owned() });
    }
    let partitions = match partitions {
        0 => TOPIC_PARTITIONS_MAX.min(state.regions.len() as u32),
        _ => check_partitions(partitions)?,
    };
    let options = options::check(options)?;
    let limits = merge(TopicLimits { retain_ms: Some(RETAIN_MS_DEFAULT), ..TopicLimits::default() }, limits)?;
    let topics = Arc::make_mut(&mut state.topics);
    // A catalog that is recovered from one server can lack the latest ids, whose records the regions still have.
    topics.last_id.0 = at_ms.min(NUMBER_MAX).max(topics.last_id.0 + 1);
    let topic = Topic { options, ..Topic::new(topics.last_id, name.to_owned(), partitions, limits) };
    topics.by_name.insert(name.to_owned(), topic.clone());
    check_counts(state).map(|()| topic)
}

fn update(
    state: &mut CatalogState,
    name: &str,
    partitions: u32,
    limits: TopicLimits,
    change: OptionsChange,
) -> Result<Topic, Refusal> {
    let mut topic = remove(state, name)?;
    topic.limits = merge(topic.limits, limits)?;
    topic.options = options::check(change.applied_to(topic.options))?;
    if (1..topic.partitions).contains(&partitions) {
        let problem = format!("can't decrease: the topic has {}; got {partitions}", topic.partitions);
        return invalid("partitions", problem);
    }
    let added = check_partitions(partitions)?.saturating_sub(topic.partitions);
    topic.partitions += added;
    topic.added_partitions += added;
    Arc::make_mut(&mut state.topics).by_name.insert(name.to_owned(), topic.clone());
    if added > 0 {
        check_counts(state)?;
    }
    Ok(topic)
}

fn remove(state: &mut CatalogState, name: &str) -> Result<Topic, Refusal> {
    check_name(name)?;
    let removed = Arc::make_mut(&mut state.topics).by_name.remove(name);
    removed.ok_or_else(|| Refusal::UnknownTopic { name: name.to_owned() })
}

fn restore(
    state: &mut CatalogState,
    topics: Topics,
    record: impl FnOnce(String) -> AuditRecord,
) -> Result<Reply, Refusal> {
    if *state.topics == topics {
        return Ok(Reply::TopicsRestored);
    }
    if state.topics.last_id != TopicId(0) {
        return invalid(
            "topics",
            "can only be restored into a cluster that never had any; use a new cluster",
        );
    }
    check_restored(&topics)?;
    state.audit(record(format!("restore the topics of a backup: {}", topics.by_name.len())));
    state.topics = Arc::new(topics);
    check_counts(state).map(|()| Reply::TopicsRestored)
}

pub(super) fn check_restored(topics: &Topics) -> Result<(), Refusal> {
    if !topics.is_consistent() || topics.last_id.0 > NUMBER_MAX {
        return invalid("topics", "have invalid ids or numbers of partitions");
    }
    for topic in topics.by_name.values() {
        check_name(&topic.name)?;
        options::check(topic.options)?;
    }
    Ok(())
}

fn merge(old: TopicLimits, new: TopicLimits) -> Result<TopicLimits, Refusal> {
    let one = |field, old, new| match new {
        None => Ok(old),
        Some(0) => Ok(None),
        Some(1..=NUMBER_MAX) => Ok(new),
        Some(_) => invalid(field, "must be below 2^63; 0 means no limit"),
    };
    Ok(TopicLimits {
        retain_ms: one("retain_ms", old.retain_ms, new.retain_ms)?,
        retain_bytes: one("retain_bytes", old.retain_bytes, new.retain_bytes)?,
        bytes_max: one("bytes_max", old.bytes_max, new.bytes_max)?,
    })
}

fn check_name(name: &str) -> Result<(), Refusal> {
    check_topic_name(name).or_else(|error| invalid("name", format!("is invalid: {}", error.message)))
}

fn check_partitions(partitions: u32) -> Result<u32, Refusal> {
    if partitions > TOPIC_PARTITIONS_MAX {
        return invalid("partitions", format!("must be at most {TOPIC_PARTITIONS_MAX}; got {partitions}"));
    }
    Ok(partitions)
}

pub(super) fn check_counts(state: &CatalogState) -> Result<(), Refusal> {
    if state.topics.by_name.len() > TOPICS_MAX {
        return Err(Refusal::Full { what: "topics", max: TOPICS_MAX });
    }
    let mut by_slot = vec![0; usize::from(SLOTS)];
    for partition in state.topics.by_name.values().flat_map(Topic::all_partitions) {
        by_slot[usize::from(partition.slot.0)] += 1;
    }
    // By units, so that shifts neither exceed the limit nor change it. In older clusters, each region is one unit.
    for unit in SlotRange::split_all(state.cluster.as_ref().map_or(1, |cluster| cluster.regions_wanted)) {
        let slots = usize::from(unit.first.0)..=usize::from(unit.last.0);
        if by_slot[slots].iter().sum::<usize>() > REGION_PARTITIONS_MAX {
            let what = "partitions for each unit of a region";
            return Err(Refusal::Full { what, max: REGION_PARTITIONS_MAX });
        }
    }
    Ok(())
}

fn describe(Topic { name, partitions, limits, options, .. }: &Topic) -> String {
    let limits = [
        ("retain_ms", limits.retain_ms),
        ("retain_bytes", limits.retain_bytes),
        ("bytes_max", limits.bytes_max),
    ];
    let limits: String =
        limits.into_iter().filter_map(|(name, value)| Some(format!(", {name} {}", value?))).collect();
    format!("{name}: partitions {partitions}{limits}{}", options::describe(*options))
}

fn invalid<T>(field: &'static str, problem: impl Into<String>) -> Result<T, Refusal> {
    Err(Refusal::Invalid { field, problem: problem.into() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, command::assert_frozen};
    use afdg_types::topic_options::Cleanup;

    #[test]
    fn stored_bytes_never_change() {
        let (name, limits) =
            (|| "t".to_owned(), TopicLimits { retain_ms: Some(5), retain_bytes: None, bytes_max: Some(6) });
        let topic = Topic::new(TopicId(2), name(), 3, limits);
        let topics = |topic| Topics { by_name: [(name(), topic)].into(), last_id: TopicId(4) };
        let all = OptionsChange {
            cleanup: Some(Cleanup::CompactAndDelete),
            compact_after_ms: Some(10),
            compact_within_ms: Some(11),
            tombstone_retain_ms: Some(12),
            append_times: Some(true),
            batch_bytes_max: Some(13),
        };
        let options = all.applied_to(TopicOptions::default());
        let later = Topic { options, added_partitions: 1, ..topic.clone() };
        for (change, hex) in [
            (TopicChange::create(name(), 3, limits, OptionsChange::default()), "000174030105000106"),
            (TopicChange::update(name(), 0, limits, OptionsChange::default()), "0101740105000106"),
            (TopicChange::Delete { name: name() }, "020174"),
            (TopicChange::restore(topics(topic)), "0301017402017403010500010604"),
            (TopicChange::create(name(), 3, limits, all), "040174030105000106020a0b0c010d"),
            (TopicChange::update(name(), 3, limits, all), "0501740301050001060102010a010b010c0101010d"),
            (TopicChange::restore(topics(later)), "06010174020174030105000106040102020a0b0c010d01"),
        ] {
            let command =
                ChangeTopics { actor: "ann".into(), reason: "why".into(), request_id: 9, change, at_ms: 8 };
            assert_frozen(Command::ChangeTopics(command), &format!("011703616e6e0377687909{hex}08"));
        }
    }
}
