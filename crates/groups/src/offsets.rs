//! The committed offsets of a group: one entity for each topic, with one item for each partition.
//!
//! Topics are identified by their ids, so a new topic does not inherit the offsets of a deleted one with its name.

use crate::{Committed, GroupError, Offsets, limits::*, list};
use afdg_agent::{AgentError, Context};
use afdg_types::{TopicId, topics::TOPIC_PARTITIONS_MAX};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The entity with the [`Usage`] of each topic.
const TOPICS: &str = "topics";
/// Upper bound of the size of an offset in a message, without its metadata.
const OFFSET_BYTES: usize = 48;

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Usage {
    topic: TopicId,
    partitions: usize,
    metadata_bytes: usize,
}

impl Usage {
    fn of(topic: TopicId, items: &[Option<Committed>]) -> Self {
        let metadata_bytes = items.iter().flatten().map(|committed| committed.metadata.len()).sum();
        Self { topic, partitions: items.len(), metadata_bytes }
    }
}

pub(crate) async fn exist(ctx: &mut Context) -> Result<bool, AgentError> {
    Ok(!ctx.entity(TOPICS).is_empty().await?)
}

pub(crate) async fn topics(ctx: &mut Context) -> Result<Vec<TopicId>, AgentError> {
    Ok(list::load::<Usage>(ctx, TOPICS).await?.iter().map(|usage| usage.topic).collect())
}

/// Reads topics until their offsets have `bytes_target`. Also returns the topics that it has not read.
pub(crate) async fn read(
    ctx: &mut Context,
    topics: &[TopicId],
    bytes_target: usize,
) -> Result<(Offsets, Vec<TopicId>), AgentError> {
    let (mut offsets, mut bytes, mut topics) = (Offsets::new(), 0, topics.iter().copied());
    while bytes < bytes_target
        && let Some(topic) = topics.next()
    {
        let items: Vec<Option<Committed>> = list::load(ctx, &key(topic)).await?;
        bytes += items.len() * OFFSET_BYTES + Usage::of(topic, &items).metadata_bytes;
        offsets.extend((0..).zip(items).filter_map(|(index, item)| Some(((topic, index), item?))));
    }
    Ok((offsets, topics.collect()))
}

/// Stores and removes all offsets, or none if they exceed a limit. Reads only the offsets of their topics.
pub(crate) async fn write(
    ctx: &mut Context,
    offsets: &Offsets,
    removed: &BTreeSet<(TopicId, u32)>,
) -> Result<Result<(), GroupError>, AgentError> {
    if offsets.values().any(|committed| committed.metadata.len() > OFFSET_METADATA_BYTES_MAX) {
        return Ok(Err(GroupError::OffsetMetadataTooLarge));
    }
    let (mut usages, mut changes, mut added) = (BTreeMap::new(), Vec::new(), 0);
    let topics: BTreeSet<_> = offsets.keys().chain(removed).map(|(topic, _)| *topic).collect();
    for topic in topics {
        let old: Vec<Option<Committed>> = list::load(ctx, &key(topic)).await?;
        let mut new = old.clone();
        for (_, index) in removed.range((topic, 0)..(topic, old.len() as u32)) {
            new[*index as usize] = None;
        }
        new.truncate(new.iter().rposition(Option::is_some).map_or(0, |last| last + 1));
        for ((_, index), committed) in offsets.range((topic, 0)..(topic, TOPIC_PARTITIONS_MAX)) {
            new.resize(new.len().max(*index as usize + 1), None);
            new[*index as usize] = Some(committed.clone());
        }
        // A short request can name the last partitions of many topics.
        added += new.len().saturating_sub(old.len());
        if added > OFFSETS_MAX {
            return Ok(Err(GroupError::TooManyOffsets));
        }
        let usage = Usage::of(topic, &new);
        if usage != Usage::of(topic, &old) {
            usages.insert(topic, usage);
        }
        changes.push((key(topic), old, new));
    }
    if !usages.is_empty()
        && let Err(error) = update_usages(ctx, usages).await?
    {
        return Ok(Err(error));
    }
    for (key, old, new) in changes {
        list::store(ctx, &key, &old, &new).await?;
    }
    Ok(Ok(()))
}

/// Stores the new usages of some topics, unless the group would exceed a limit.
async fn update_usages(
    ctx: &mut Context,
    mut changed: BTreeMap<TopicId, Usage>,
) -> Result<Result<(), GroupError>, AgentError> {
    let old: Vec<Usage> = list::load(ctx, TOPICS).await?;
    let mut new: Vec<_> =
        old.iter().map(|usage| changed.remove(&usage.topic).unwrap_or_else(|| usage.clone())).collect();
    new.extend(changed.into_values());
    new.retain(|usage| usage.partitions > 0);
    if new.iter().map(|usage| usage.partitions).sum::<usize>() > OFFSETS_MAX
        || new.iter().map(|usage| usage.metadata_bytes).sum::<usize>() > GROUP_OFFSET_METADATA_BYTES_MAX
    {
        return Ok(Err(GroupError::TooManyOffsets));
    }
    list::store(ctx, TOPICS, &old, &new).await.map(Ok)
}

pub(crate) async fn forget(ctx: &mut Context, topics: &[TopicId]) -> Result<(), AgentError> {
    let old: Vec<Usage> = list::load(ctx, TOPICS).await?;
    let (removed, kept): (Vec<_>, Vec<_>) =
        old.iter().cloned().partition(|usage| topics.contains(&usage.topic));
    for usage in removed {
        ctx.entity(&key(usage.topic)).clear().await?;
    }
    list::store(ctx, TOPICS, &old, &kept).await
}

fn key(topic: TopicId) -> String {
    format!("offsets/{topic}")
}
