//! Commits, reads and deletes the offsets of groups.

use super::Groups;
use afdg_groups::{
    CommitRequest, GroupError, OffsetDeletion, Offsets,
    wire::{Change, Positions, Query},
};
use afdg_types::{TopicId, topics::PartitionId};
use std::{collections::BTreeSet, mem::take, time::Duration};

/// No topic has this id. Its positions contain only the list of the group's topics.
const NO_TOPIC: TopicId = TopicId(u64::MAX);

/// Timeout for confirming that topics are deleted. Short, because groups have to work while the catalog is down.
const CATALOG_WITHIN: Duration = Duration::from_millis(500);

/// The position of a group in one partition.
pub(crate) struct Position {
    /// `None` stands for the beginning.
    pub(crate) offset: Option<u64>,
    pub(crate) is_paused: bool,
}

impl Groups {
    /// Stores all offsets or none. The caller has checked that their partitions exist.
    pub(crate) async fn commit(&self, group: &str, request: CommitRequest) -> Result<(), GroupError> {
        let commit = Change::Commit(request);
        match self.change(group, &commit).await {
            Err(GroupError::TooManyOffsets) => {
                let mut positions: Positions = self.query(group, &Query::Positions(Some(NO_TOPIC))).await?;
                if !self.forget_deleted_topics(group, &mut positions).await {
                    return Err(GroupError::TooManyOffsets);
                }
                self.change(group, &commit).await
            }
            result => result,
        }
    }

    /// Returns the offsets in these topics, or in all. An unknown group has none.
    ///
    /// The offsets of one topic are those of one moment. Commits can happen between the reads of different topics.
    pub(crate) async fn offsets(
        &self,
        group: &str,
        topics: Option<Vec<TopicId>>,
    ) -> Result<Offsets, GroupError> {
        Ok(self.positions(group, topics).await?.offsets)
    }

    /// Returns the position for a reader, and keeps the group from expiring.
    pub(crate) async fn position(&self, group: &str, partition: PartitionId) -> Result<Position, GroupError> {
        let positions = self.positions(group, Some(vec![partition.topic])).await?;
        if positions.needs_touch {
            self.maintain(group, Change::Touch).await;
        }
        let committed = positions.offsets.get(&(partition.topic, partition.index));
        let offset = committed.and_then(|committed| committed.offset.try_into().ok());
        Ok(Position { offset, is_paused: positions.is_paused })
    }

    /// Deletes offsets. Returns the names of the topics whose offsets stay, because a member subscribes.
    pub(crate) async fn delete_offsets(
        &self,
        group: &str,
        deletions: Vec<OffsetDeletion>,
    ) -> Result<BTreeSet<String>, GroupError> {
        self.change(group, &Change::DeleteOffsets(deletions)).await
    }

    async fn positions(&self, group: &str, topics: Option<Vec<TopicId>>) -> Result<Positions, GroupError> {
        let mut positions: Positions = self.query(group, &Query::Page(topics)).await?;
        while !positions.remaining.is_empty() {
            let next = Query::Page(Some(take(&mut positions.remaining)));
            let page: Positions = self.query(group, &next).await?;
            positions.offsets.extend(page.offsets);
            positions.remaining = page.remaining;
        }
        self.forget_deleted_topics(group, &mut positions).await;
        Ok(positions)
    }

    /// Removes the offsets of deleted topics, and returns whether there were any. The agent does not know which exist.
    async fn forget_deleted_topics(&self, group: &str, positions: &mut Positions) -> bool {
        if positions.topics.is_empty() {
            return false;
        }
        let routes = self.router().routes();
        let existing: BTreeSet<_> = routes.topics.by_name.values().map(|topic| topic.id).collect();
        let is_deleted = |id: &TopicId| *id <= routes.topics.last_id && !existing.contains(id);
        let mut deleted: BTreeSet<_> = positions.topics.iter().copied().filter(is_deleted).collect();
        if deleted.is_empty() {
            return false;
        }
        positions.offsets.retain(|(topic, _), _| !deleted.contains(topic));
        // Routes from before a restore lack the restored topics, although their ids can be lower.
        let Ok(current) = self.catalog.read_topics(CATALOG_WITHIN).await else { return false };
        deleted.retain(|id| id.0 <= current.last_id && current.topics.iter().all(|topic| topic.id != id.0));
        if deleted.is_empty() {
            return false;
        }
        self.maintain(group, Change::Forget(deleted.into_iter().collect())).await;
        true
    }

    /// Makes a change that the next read repeats if it fails.
    async fn maintain(&self, group: &str, change: Change) {
        if let Err(error) = self.change::<()>(group, &change).await {
            tracing::debug!(group, %error, "the maintenance of a consumer group has failed");
        }
    }
}
