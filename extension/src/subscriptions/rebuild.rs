//! Begins and finishes the rebuild of an agent type. The caller deletes the type's agents in between.

use super::{
    SubscriptionsService,
    report::{Existing, declared},
    seek::{not_ready, offsets_of},
    service::{invalid, read_offsets},
};
use afdg_proto::pb::admin::{RebuildSubscriptionsRequest, RebuildSubscriptionsResponse};
use afdg_router::{PartitionData, Start};
use afdg_types::{
    GridError,
    definitions::{DefinitionChange, Replayed},
    subscriptions::SubscriptionMode,
};
use std::collections::BTreeMap;
use tokio::time::Instant;

impl SubscriptionsService {
    pub(super) async fn rebuild(
        &self,
        request: RebuildSubscriptionsRequest,
        until: Instant,
    ) -> Result<RebuildSubscriptionsResponse, GridError> {
        let RebuildSubscriptionsRequest { r#type: agent_type, generation, dry_run, actor, reason, republish } =
            request;
        let selected = self.select(&agent_type, "", until).await?;
        let topics = selected.iter().map(|existing| existing.topic.name.clone()).collect();
        let after = selected.iter().map(|existing| existing.subscription.generation).max().unwrap_or(0);
        let records = match generation {
            0 => self.count_records(&agent_type, &selected, until).await?,
            _ => 0,
        };
        let is_quiet = !republish;
        if dry_run {
            return Ok(RebuildSubscriptionsResponse { generation, topics, records, is_quiet });
        }
        if generation == 0 {
            let replayed = match is_quiet {
                true => self.pause_at_delivered(&selected, (&actor, &reason), until).await?,
                false => selected.iter().map(|existing| (existing.id, BTreeMap::new())).collect(),
            };
            let change = DefinitionChange::SetReplayed(replayed);
            self.directory.change_definitions(change, actor.clone(), reason.clone(), until).await?;
        }
        let change = match generation {
            0 => DefinitionChange::BeginRebuild { agent_type: agent_type.clone(), after },
            _ => DefinitionChange::FinishRebuild { agent_type: agent_type.clone(), generation },
        };
        let changed = self.directory.change_definitions(change, actor, reason, until).await?;
        let generations =
            changed.subscriptions_of(&agent_type).map(|(_, subscription)| subscription.generation);
        Ok(RebuildSubscriptionsResponse {
            generation: generations.max().unwrap_or(0),
            topics,
            records,
            is_quiet,
        })
    }

    /// Pauses the subscriptions, and returns the offsets below which their records have had their effects.
    async fn pause_at_delivered(
        &self,
        selected: &[Existing],
        (actor, reason): (&str, &str),
        until: Instant,
    ) -> Result<Replayed, GridError> {
        // An interrupted rebuild has noted the offsets, and has delivered nothing since.
        if selected.iter().any(|existing| existing.subscription.mode == SubscriptionMode::Rebuilding) {
            return Ok(Replayed::new());
        }
        let pause = DefinitionChange::Pause {
            ids: selected.iter().map(|existing| existing.id).collect(),
            pause: true,
        };
        let definitions =
            self.directory.change_definitions(pause, actor.to_owned(), reason.to_owned(), until).await?;
        let not_begun = |cause| {
            not_ready(format!(
                "the subscriptions are paused, but the rebuild has not begun: {cause}; repeat it, or resume them"
            ))
        };
        let progress = self.await_halt(selected, &[], until).await.map_err(not_begun)?;
        let mut replayed = Replayed::new();
        for existing in selected {
            let mut offsets = offsets_of(existing, &progress).map_err(not_begun)?;
            // An earlier rebuild may not have caught up yet.
            offsets.retain(|partition, offset| {
                *offset = definitions.replayed_until(existing.id, *partition).max(*offset);
                *offset > 0
            });
            replayed.insert(existing.id, offsets);
        }
        Ok(replayed)
    }

    /// Returns the number of offsets that a rebuild delivers. Fails if they would not restore the type's data.
    async fn count_records(
        &self,
        agent_type: &str,
        selected: &[Existing],
        until: Instant,
    ) -> Result<u64, GridError> {
        let declared = declared(&self.router.routes(), agent_type, "");
        let mut records = 0;
        for existing in selected {
            let topic = &existing.topic;
            if !declared.contains_key(&(agent_type.to_owned(), topic.name.clone())) {
                return Err(invalid(format!(
                    "{agent_type} no longer declares its subscription to {}, so these records would not be delivered \
                     again; deploy a version that declares it, or run `afdg subscription delete`",
                    topic.name
                )));
            }
            let partitions: Vec<_> = topic.all_partitions().collect();
            let found = read_offsets(&self.router, topic, &partitions, Start::End, until).await?;
            check_complete(existing, &found)?;
            records += found.iter().map(|data| data.records_from(0)).sum::<u64>();
        }
        Ok(records)
    }
}

/// Fails if a partition has lost its first records, or may have lost its last ones.
fn check_complete(existing: &Existing, partitions: &[PartitionData]) -> Result<(), GridError> {
    // Only a repeat ends an interrupted rebuild, so allow it. Incomplete partitions then stop until a seek.
    if existing.subscription.mode == SubscriptionMode::Rebuilding {
        return Ok(());
    }
    // The caller asks the operator about the skipped offsets that `DescribeTopic` counts. These are not among them yet.
    let ends_in_gap = |data: &PartitionData| data.skipped.count(data.end_offset..u64::MAX) > 0;
    if let Some(index) = partitions.iter().position(ends_in_gap) {
        return Err(invalid(format!(
            "partition {index} of {} may have lost its last records in a recovery or restore; to rebuild without \
             them, publish a record to that partition, then add `--accept-lost-records`",
            existing.topic.name
        )));
    }
    match partitions.iter().enumerate().find(|(_, data)| data.first_offset > 0) {
        None => Ok(()),
        Some((index, data)) => Err(invalid(format!(
            "partition {index} of {} has lost its records before offset {}, so a rebuild would lose data; only topics \
             that keep all records (`--retain forever`) or are only compacted can be delivered again",
            existing.topic.name, data.first_offset
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::subscriptions::report::tests::subscribed;

    #[test]
    fn skipped_offsets_prevent_a_rebuild_until_the_caller_can_see_them() {
        let check = |end_offset| {
            let skipped = afdg_types::SkippedOffsets(vec![1..2, 5..100]);
            let data = PartitionData { end_offset, skipped, ..PartitionData::default() };
            check_complete(&subscribed(SubscriptionMode::Running), &[data])
        };
        assert!(check(5).unwrap_err().message.starts_with("partition 0 of orders may have lost"));
        assert_eq!(check(101), Ok(()));
    }

    #[test]
    fn deleted_records_prevent_a_rebuild_but_not_the_repeat_of_an_interrupted_one() {
        let check = |mode, first_offset| {
            let second = PartitionData { first_offset, ..PartitionData::default() };
            check_complete(&subscribed(mode), &[PartitionData::default(), second])
        };
        assert_eq!(check(SubscriptionMode::Running, 0), Ok(()));
        assert_eq!(check(SubscriptionMode::Rebuilding, 1), Ok(()));
        for mode in [SubscriptionMode::Running, SubscriptionMode::Paused] {
            assert!(check(mode, 1).unwrap_err().message.starts_with("partition 1 of orders has lost"));
        }
    }
}
