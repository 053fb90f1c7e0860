//! The committed offsets of a group: one entity for each topic, with one item for each partition.
//!
//! Topics are identified by their ids, so a new topic does not inherit the offsets of a deleted one with its name.

use crate::{Committed, GroupError, Offsets, limits::*, list};
use afdg_agent::{AgentError, Context};
use afdg_types::{TopicId, topics::TOPIC_PARTITIONS_MAX};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The entity with the [`Usage`] of each topic.
const TOPICS: &str = "topics";

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Usage {
    topic: TopicId,
    partitions: usize,
    metadata_bytes: usize,
}

pub(crate) async fn exist(ctx: &mut Context) -> Result<bool, AgentError> {
    Ok(!ctx.entity(TOPICS).is_empty().await?)
}

pub(crate) async fn topics(ctx: &mut Context) -> Result<Vec<TopicId>, AgentError> {
    Ok(list::load::<Usage>(ctx, TOPICS).await?.iter().map(|usage| usage.topic).collect())
}

pub(crate) async fn read(ctx: &mut Context, topics: &[TopicId]) -> Result<Offsets, AgentError> {
    let mut offsets = Offsets::new();
    for topic in topics {
        let items: Vec<Option<Committed>> = list::load(ctx, &key(*topic)).await?;
        offsets.extend((0..).zip(items).filter_map(|(index, item)| Some(((*topic, index), item?))));
    }
    Ok(offsets)
}

/// Stores and removes all offsets, or none if they exceed a limit.
pub(crate) async fn write(
    ctx: &mut Context,
    offsets: &Offsets,
    removed: &BTreeSet<(TopicId, u32)>,
) -> Result<Result<(), GroupError>, AgentError> {
    if offsets.values().any(|committed| committed.metadata.len() > OFFSET_METADATA_BYTES_MAX) {
        return Ok(Err(GroupError::OffsetMetadataTooLarge));
    }
    let old_usages: Vec<Usage> = list::load(ctx, TOPICS).await?;
    let (mut usages, mut changes) = (old_usages.clone(), Vec::new());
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
        let metadata_bytes = new.iter().flatten().map(|committed| committed.metadata.len()).sum();
        let usage = Usage { topic, partitions: new.len(), metadata_bytes };
        match usages.iter_mut().find(|usage| usage.topic == topic) {
            Some(known) => *known = usage,
            None => usages.push(usage),
        }
        usages.retain(|usage| usage.partitions > 0);
        if usages.iter().map(|usage| usage.partitions).sum::<usize>() > OFFSETS_MAX
            || usages.iter().map(|usage| usage.metadata_bytes).sum::<usize>()
                > GROUP_OFFSET_METADATA_BYTES_MAX
        {
            return Ok(Err(GroupError::TooManyOffsets));
        }
        changes.push((key(topic), old, new));
    }
    for (key, old, new) in changes {
        list::store(ctx, &key, &old, &new).await?;
    }
    list::store(ctx, TOPICS, &old_usages, &usages).await.map(Ok)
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
