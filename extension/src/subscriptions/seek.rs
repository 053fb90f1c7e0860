//! Pauses subscriptions, and moves paused ones to other offsets.

use super::{
    SubscriptionsService,
    progress::Progress,
    report::Existing,
    service::{invalid, read_offsets},
};
use afdg_proto::pb::admin::{
    PauseSubscriptionsRequest, PauseSubscriptionsResponse, SeekSubscriptionRequest, SeekSubscriptionResponse,
    SoughtPartition, seek_subscription_request::To,
};
use afdg_router::Start;
use afdg_types::{
    GridError, Reason, definitions::DefinitionChange, subscriptions::SubscriptionMode, topics::PartitionId,
};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, sleep};

/// Interval at which regions are asked whether their readers have halted.
const HALT_CHECK_EVERY: Duration = Duration::from_millis(100);
/// The wait for readers ends this long before the deadline, so that the caller learns the cause.
const REPLY_TIME: Duration = Duration::from_millis(500);

impl SubscriptionsService {
    pub(super) async fn pause(
        &self,
        request: PauseSubscriptionsRequest,
        until: Instant,
    ) -> Result<PauseSubscriptionsResponse, GridError> {
        let PauseSubscriptionsRequest { r#type: agent_type, topic, pause, actor, reason } = request;
        let selected = self.select(&agent_type, &topic, until).await?;
        let ids = selected.iter().map(|existing| existing.id).collect();
        self.directory
            .change_definitions(DefinitionChange::Pause { ids, pause }, actor, reason, until)
            .await?;
        if pause {
            self.await_halt(&selected, &[], until).await.map_err(|cause| {
                let text = format!("the pause is stored, but records may still be delivered: {cause}");
                GridError::new(Reason::DeadlineOutcomeUnknown, text)
            })?;
        }
        Ok(PauseSubscriptionsResponse { topics: selected.into_iter().map(|one| one.topic.name).collect() })
    }

    pub(super) async fn seek(
        &self,
        request: SeekSubscriptionRequest,
        until: Instant,
    ) -> Result<SeekSubscriptionResponse, GridError> {
        let SeekSubscriptionRequest { r#type: agent_type, topic, partition, to, dry_run, actor, reason } =
            request;
        let target = target_of(to)?;
        let existing = self.select_one(&agent_type, &topic, until).await?;
        let partitions: Vec<PartitionId> = match partition {
            Some(index) => vec![existing.topic.partition(index)?],
            None => existing.topic.all_partitions().collect(),
        };
        let progress = match existing.subscription.mode {
            _ if dry_run => Progress::collect(&self.router, until).await,
            SubscriptionMode::Paused => self
                .await_halt(std::slice::from_ref(&existing), &partitions, until)
                .await
                .map_err(not_ready)?,
            SubscriptionMode::Running => {
                return Err(invalid("the subscription is running; pause it with `afdg subscription pause`"));
            }
            SubscriptionMode::Rebuilding => {
                return Err(invalid(
                    "the type is being rebuilt; finish that with `afdg subscription rebuild`",
                ));
            }
        };
        let old = offsets_of(&existing, &progress).map_err(not_ready)?;
        let found = read_offsets(&self.router, &existing.topic, &partitions, target, until).await?;
        let mut sought = Vec::new();
        for (PartitionId { index, .. }, data) in partitions.into_iter().zip(found) {
            let (old_offset, lag) = (old.get(&index).copied().unwrap_or(0), data.records_from(data.offset));
            sought.push(SoughtPartition { partition: index, old_offset, new_offset: data.offset, lag });
        }
        if !dry_run {
            let (id, generation) = (existing.id, existing.subscription.generation);
            if let Some(mut replayed) = self.router.routes().definitions.additions.replayed.get(&id).cloned()
            {
                // Where a rebuild has caught up, the records that this seek repeats take their whole effect again.
                replayed.retain(|partition, end| old.get(partition).is_some_and(|offset| offset < end));
                let change = DefinitionChange::SetReplayed([(id, replayed)].into());
                self.directory.change_definitions(change, actor.clone(), reason.clone(), until).await?;
            }
            let change = DefinitionChange::Seek { id, generation, start: start_after(old, &sought, target) };
            self.directory.change_definitions(change, actor, reason, until).await?;
        }
        Ok(SeekSubscriptionResponse { topic: existing.topic.name, partitions: sought })
    }

    /// Waits until no reader of these subscriptions delivers. The error names a partition that has not halted.
    ///
    /// The `sought` partitions need not halt, so that a seek can end a delivery that never succeeds.
    pub(super) async fn await_halt(
        &self,
        selected: &[Existing],
        sought: &[PartitionId],
        until: Instant,
    ) -> Result<Progress, String> {
        loop {
            let progress = Progress::collect(&self.router, until).await;
            match check_halted(selected, sought, &progress) {
                Ok(()) => return Ok(progress),
                Err(cause) if Instant::now() + REPLY_TIME >= until => return Err(cause),
                Err(_) => sleep(HALT_CHECK_EVERY).await,
            }
        }
    }
}

fn target_of(to: Option<To>) -> Result<Start, GridError> {
    match to {
        Some(To::Beginning(true)) => Ok(Start::Beginning),
        Some(To::End(true)) => Ok(Start::End),
        Some(To::Offset(offset)) => Ok(Start::Offset(offset)),
        Some(To::TimeMs(ms)) => Ok(Start::Time(ms.try_into().unwrap_or(i64::MAX))),
        _ => {
            let text = "a seek needs a target: the beginning, the end, an offset or a time";
            Err(GridError::malformed("to", text))
        }
    }
}

fn check_halted(selected: &[Existing], sought: &[PartitionId], progress: &Progress) -> Result<(), String> {
    for Existing { id, subscription, topic } in selected {
        for PartitionId { index, slot, .. } in topic.all_partitions().filter(|one| !sought.contains(one)) {
            let cause = match progress.reader(*id, index) {
                Some(reader) if reader.is_halted && reader.generation >= subscription.generation => continue,
                Some(reader) if reader.problem.is_empty() => "a delivery is under way",
                Some(reader) => reader.problem.as_str(),
                None => progress.explain_missing(slot),
            };
            return Err(format!("partition {index} of {} has not halted: {cause}", topic.name));
        }
    }
    Ok(())
}

/// Returns the offset of the next record of each partition.
pub(super) fn offsets_of(existing: &Existing, progress: &Progress) -> Result<BTreeMap<u32, u64>, String> {
    let offset_of = |PartitionId { index, slot, .. }| match progress.reader(existing.id, index) {
        Some(reader) => Ok((index, reader.offset)),
        None => {
            Err(format!("the offset of partition {index} is unknown: {}", progress.explain_missing(slot)))
        }
    };
    existing.topic.all_partitions().map(offset_of).collect()
}

/// Returns the start of the next generation. The partitions that are not sought continue at their `offsets`.
fn start_after(
    mut offsets: BTreeMap<u32, u64>,
    sought: &[SoughtPartition],
    target: Start,
) -> BTreeMap<u32, u64> {
    for SoughtPartition { partition, new_offset, .. } in sought {
        // Retention may delete the oldest record before the resume. A fixed offset would then stop the partition again.
        if target == Start::Beginning {
            offsets.remove(partition);
        } else {
            offsets.insert(*partition, *new_offset);
        }
    }
    offsets
}

pub(super) fn not_ready(cause: String) -> GridError {
    GridError::new(Reason::NotReady, cause)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::subscriptions::report::tests::{progress_of, reader, subscribed};
    use afdg_proto::pb::internal::ReaderProgress;

    #[test]
    fn a_seek_keeps_the_offsets_of_other_partitions_even_if_they_are_stopped() {
        let (existing, progress) =
            (subscribed(SubscriptionMode::Paused), progress_of([reader(0, 1), reader(1, 0)]));
        let sought = [SoughtPartition { partition: 1, new_offset: 2, ..Default::default() }];
        let start = |target| start_after(offsets_of(&existing, &progress).unwrap(), &sought, target);
        assert_eq!(start(Start::Offset(2)), BTreeMap::from([(0, 1), (1, 2)]));
        assert_eq!(start(Start::Beginning), BTreeMap::from([(0, 1)]));
        assert!(offsets_of(&existing, &progress_of([reader(0, 1)])).unwrap_err().contains("partition 1"));
    }

    #[test]
    fn readers_that_are_not_sought_must_have_halted_in_the_current_generation() {
        let check = |second: Option<ReaderProgress>| {
            let progress = progress_of(std::iter::once(reader(0, 5)).chain(second));
            let selected = [subscribed(SubscriptionMode::Paused)];
            assert_eq!(
                check_halted(&selected, &[selected[0].topic.partition(1).unwrap()], &progress),
                Ok(())
            );
            check_halted(&selected, &[], &progress)
        };
        assert_eq!(check(Some(reader(1, 5))), Ok(()));
        for second in [
            None,
            Some(ReaderProgress { is_halted: false, ..reader(1, 5) }),
            Some(ReaderProgress { generation: 8, ..reader(1, 5) }),
        ] {
            assert!(check(second).unwrap_err().starts_with("partition 1 of orders has not halted"));
        }
    }

    #[test]
    fn a_seek_needs_a_target() {
        for to in [None, Some(To::Beginning(false)), Some(To::End(false))] {
            assert_eq!(target_of(to).unwrap_err().reason, Reason::RequestMalformed);
        }
        assert_eq!(target_of(Some(To::TimeMs(u64::MAX))), Ok(Start::Time(i64::MAX)));
    }
}
