//! Appends to the partitions of topics, and reads them.

use crate::{Answered, OutgoingMessage, Router, ask_slot_leader};
use afdg_proto::{
    pb::internal::{self, PartitionResult, ReadPartitionsRequest, partition_read},
    status::grid_error_from_wire,
};
use afdg_records::Batch;
use afdg_types::{
    CallError, GridError, Reason, RegionId, SkippedOffsets, Slot,
    segments::DELETE_RECORDS_METHOD,
    topics::{APPEND_METHOD, PartitionId, READ_WAIT_MS_MAX, REGION_PARTITIONS_MAX},
};
use bytes::{Buf, Bytes};
use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use std::{collections::BTreeMap, pin::pin, sync::OnceLock, time::Duration};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};

/// Longest wait of one request to a node. A longer wait takes several requests, so that a lost node is noticed.
const WAIT_AT_NODE_MAX: Duration = Duration::from_secs(1);
/// Time by which a region delays the records of other regions once a request to it has failed. A region that is only slow is
/// waited for, because it would otherwise never be read.
const FAILED_REGION_WAIT: Duration = Duration::from_millis(200);
/// Time for which failures of a region that takes part in a shift are taken for its change of leadership.
const SHIFT_WAIT: Duration = Duration::from_secs(2);

/// The first record of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    Beginning,
    End,
    Offset(u64),
    /// The first record whose time in milliseconds since the Unix epoch is at least this. The end if there is none.
    Time(i64),
    /// The first record with the latest time. The end if there is none.
    LatestTime,
}

#[derive(Clone, Copy, Debug)]
pub struct PartitionRead {
    pub partition: PartitionId,
    pub start: Start,
    /// 0 reads only the offsets.
    pub bytes_max: u32,
}

/// Limits for all partitions of a read together. The default suits reads of offsets.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadLimits {
    /// The first batch from each region is returned even if it exceeds this limit or that of its partition.
    /// The regions share it in proportion to the limits of their partitions.
    ///
    /// With 0, the read waits for any record. It then returns only batches that fit the limit of their partition.
    pub bytes_max: u32,
    /// The wait ends once this many bytes are available, at least 1, or a partition has an error.
    pub bytes_min: u32,
    pub wait: Duration,
}

#[derive(Clone, Debug, Default)]
pub struct PartitionData {
    /// Complete batches: see [`afdg_records::Batches`]. The first one can begin before `offset`.
    pub batches: Bytes,
    /// The offset that the read's [`Start`] stands for.
    pub offset: u64,
    /// For [`Start::Time`] and [`Start::LatestTime`]: the time of the record at `offset`, if there is one.
    pub time_ms: Option<i64>,
    /// Offset of the oldest record.
    pub first_offset: u64,
    /// Offset of the next record to be published.
    pub end_offset: u64,
    pub stored_bytes: u64,
    pub skipped: SkippedOffsets,
}

impl PartitionData {
    /// Returns the number of retained records from `offset` on.
    pub fn records_from(&self, offset: u64) -> u64 {
        let start = offset.max(self.first_offset);
        self.end_offset.saturating_sub(start).saturating_sub(self.skipped.count(start..self.end_offset))
    }
}

type Results = Vec<Result<PartitionData, GridError>>;

impl Router {
    /// Appends a batch that has passed [`Batch::validate`], and returns the offset of its first record. Retries like
    /// [`Router::call`], which never stores the batch twice.
    ///
    /// # Errors
    /// Those of a call, and `UNKNOWN_TOPIC`, `TOPIC_FULL`, `SEQUENCE_GAP`, `SEQUENCE_REPEATED` and `PRODUCER_FENCED`.
    pub async fn append(
        &self,
        partition: PartitionId,
        batch: Batch,
        deadline: Instant,
    ) -> Result<u64, GridError> {
        self.append_with_start(partition, batch, deadline).await.map(|(offset, _)| offset)
    }

    /// Like [`Router::append`], but also returns the offset of the partition's oldest record, if the node has sent it.
    pub async fn append_with_start(
        &self,
        partition: PartitionId,
        batch: Batch,
        deadline: Instant,
    ) -> Result<(u64, Option<u64>), GridError> {
        let mut reply =
            self.call_partition(partition, APPEND_METHOD, batch.bytes().clone(), deadline).await?;
        Ok((reply.try_get_u64().map_err(internal)?, reply.try_get_u64().ok()))
    }

    /// Deletes the records before an offset, or all records. Returns the partition's new first offset.
    ///
    /// # Errors
    /// Those of a call, `UNKNOWN_TOPIC`, and `OFFSET_OUT_OF_RANGE` for an offset beyond the end.
    pub async fn delete_records(
        &self,
        partition: PartitionId,
        before: Option<u64>,
        deadline: Instant,
    ) -> Result<u64, GridError> {
        let request = Bytes::copy_from_slice(&before.unwrap_or(u64::MAX).to_be_bytes());
        let mut reply = self.call_partition(partition, DELETE_RECORDS_METHOD, request, deadline).await?;
        reply.try_get_u64().map_err(internal)
    }

    async fn call_partition(
        &self,
        partition: PartitionId,
        method: &str,
        request: Bytes,
        deadline: Instant,
    ) -> Result<Bytes, GridError> {
        let agent = partition.agent().map_err(internal)?;
        let message = OutgoingMessage::call(agent, method, request, self.new_message_id(), deadline);
        self.call(message).await.map_err(grid_error)
    }

    /// Reads partitions of any regions, and returns one result for each read. `deadline` should be well after the wait.
    /// Within a region, earlier reads get room first.
    ///
    /// `OFFSET_OUT_OF_RANGE` has the metadata `first_offset` and `end_offset`. If other regions have records, a region
    /// that fails is not tried until the deadline: its partitions get `NO_LEADER`.
    pub fn read_partitions(
        &self,
        mut reads: Vec<PartitionRead>,
        limits: ReadLimits,
        deadline: Instant,
    ) -> BoxFuture<'_, Results> {
        async move {
            let wait_end =
                deadline.min(Instant::now() + limits.wait.min(Duration::from_millis(READ_WAIT_MS_MAX)));
            let groups = self.group_by_region(&reads, 0..reads.len());
            let all_bytes: u64 = reads.iter().map(|read| u64::from(read.bytes_max)).sum();
            let failures = Notify::new();
            let ask = |group: Vec<usize>, reads: &[PartitionRead], wait_end| {
                let slot = reads[group[0]].partition.slot;
                let bytes: u128 = group.iter().map(|index| u128::from(reads[*index].bytes_max)).sum();
                let share = (bytes * u128::from(limits.bytes_max)).div_ceil(all_bytes.max(1).into());
                let limits = ReadLimits { bytes_max: share as u32, ..limits };
                let reads = group.iter().map(|index| to_wire(reads[*index])).collect();
                self.read_region(slot, reads, limits, (wait_end, deadline), &failures)
                    .map(move |results| (group, results))
            };
            // The result contains the offsets of all regions, so none of several may wait before it has reported them.
            let first_wait_end = if groups.len() > 1 { Instant::now() } else { wait_end };
            let mut asked: FuturesUnordered<_> =
                groups.into_iter().map(|group| ask(group, &reads, first_wait_end)).collect();

            let (mut results, mut has_enough, mut may_omit) = (vec![None; reads.len()], false, false);
            let mut given_up = pin!(failures.notified().then(|()| sleep(FAILED_REGION_WAIT)));
            loop {
                let answered = tokio::select! {
                    biased;
                    answered = asked.next() => answered,
                    () = &mut given_up, if may_omit => None,
                };
                let Some((group, (answers, has_more))) = answered else { break };
                let (mut served, mut moved) = (Vec::new(), Vec::new());
                for (index, answer) in group.iter().zip(answers) {
                    // The first partition is served, or the whole request would have failed.
                    let is_moved = answer.as_ref().is_err_and(|error| error.reason == Reason::StaleRoute);
                    if is_moved && !served.is_empty() {
                        moved.push(*index);
                        continue;
                    }
                    served.push(*index);
                    if let (Start::End, Ok(data)) = (reads[*index].start, &answer) {
                        reads[*index].start = Start::Offset(data.offset);
                    }
                    results[*index] = Some(answer);
                }
                for group in self.group_by_region(&reads, moved) {
                    asked.push(ask(group, &reads, Instant::now()));
                }
                let known = results.iter().flatten();
                let bytes: usize = known.clone().flatten().map(|data| data.batches.len()).sum();
                has_enough |= has_more || bytes >= limits.bytes_min.max(1) as usize;
                if !has_enough && known.clone().all(Result::is_ok) && Instant::now() < wait_end {
                    asked.extend((!served.is_empty()).then(|| ask(served, &reads, wait_end)));
                } else if known.count() == reads.len() {
                    break;
                } else if bytes > 0 || !limits.wait.is_zero() {
                    may_omit = true;
                }
            }
            let silent = || {
                GridError::new(Reason::NoLeader, "the partition's region has not answered in time; try again")
            };
            results.into_iter().map(|result| result.unwrap_or_else(|| Err(silent()))).collect()
        }
        .boxed()
    }

    /// Groups the indexes of reads by their regions in the routes. Each group fits into a request, and none is empty.
    fn group_by_region(
        &self,
        reads: &[PartitionRead],
        indexes: impl IntoIterator<Item = usize>,
    ) -> Vec<Vec<usize>> {
        let (routes, mut regions) = (self.routes(), BTreeMap::<_, Vec<_>>::new());
        for index in indexes {
            if let Some(region) = routes.region_of(reads[index].partition.slot) {
                regions.entry(region.id).or_default().push(index);
            }
        }
        regions.values().flat_map(|group| group.chunks(REGION_PARTITIONS_MAX)).map(<[_]>::to_vec).collect()
    }

    /// Reads from the region that serves `slot`. Also returns whether a limit has left out batches.
    async fn read_region(
        &self,
        slot: Slot,
        reads: Vec<internal::PartitionRead>,
        ReadLimits { bytes_max, bytes_min, .. }: ReadLimits,
        (wait_end, deadline): (Instant, Instant),
        failures: &Notify,
    ) -> (Results, bool) {
        let first_failure = OnceLock::new();
        let report_failure = &|region: RegionId| {
            let failing_for = first_failure.get_or_init(Instant::now).elapsed();
            if self.routes().shift_of(region).is_none() || failing_for >= SHIFT_WAIT {
                failures.notify_one();
            }
        };
        let answer = ask_slot_leader(self, slot, deadline, |client, timeout, region| {
            let wait = wait_end.saturating_duration_since(Instant::now()).min(WAIT_AT_NODE_MAX);
            let wait_ms = wait.as_micros().div_ceil(1_000) as u32;
            let request = ReadPartitionsRequest {
                region: region.0,
                reads: reads.clone(),
                bytes_max,
                bytes_min,
                wait_ms,
            };
            async move { client.read_partitions(request, timeout).await.inspect_err(|_| report_failure(region)) }
        });
        match answer.await {
            Ok(Answered { answer, .. }) => {
                (answer.results.into_iter().map(from_wire).collect(), answer.has_more)
            }
            Err(error) => (vec![Err(without_redirect(grid_error(error))); reads.len()], false),
        }
    }
}

/// Replaces a refusal that only says where else to ask, because the time for that is over.
fn without_redirect(error: GridError) -> GridError {
    if error.reason == Reason::StaleRoute { GridError::new(Reason::NoLeader, error.message) } else { error }
}

fn to_wire(PartitionRead { partition, start, bytes_max }: PartitionRead) -> internal::PartitionRead {
    let from = match start {
        Start::Beginning => None,
        Start::End => Some(partition_read::From::End(true)),
        Start::Offset(offset) => Some(partition_read::From::Offset(offset)),
        Start::Time(time_ms) => Some(partition_read::From::TimeMs(time_ms)),
        Start::LatestTime => Some(partition_read::From::LatestTime(true)),
    };
    internal::PartitionRead { topic: partition.topic.0, partition: partition.index, from, bytes_max }
}

fn from_wire(result: PartitionResult) -> Result<PartitionData, GridError> {
    let PartitionResult { batches, offset, time_ms, first_offset, end_offset, stored_bytes, error, skipped } =
        result;
    let skipped = SkippedOffsets(skipped.into_iter().map(|range| range.start..range.end).collect());
    let data = PartitionData { batches, offset, time_ms, first_offset, end_offset, stored_bytes, skipped };
    error.map_or(Ok(data), |error| Err(grid_error_from_wire(error)))
}

/// Converts the error of a request that no agent can refuse.
pub fn grid_error(error: CallError) -> GridError {
    match error {
        CallError::Grid(error) => error,
        CallError::Agent(error) => internal(error),
    }
}

fn internal(error: impl ToString) -> GridError {
    GridError::new(Reason::Internal, error.to_string())
}
