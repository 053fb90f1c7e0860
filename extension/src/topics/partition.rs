//! A partition as the source of a read.

use super::{TopicDirectory, page::Page, read::Source};
use crate::{access::Who, groups::Groups};
use afdg_proto::pb::v1::ReadResponse;
use afdg_records::Batches;
use afdg_router::{PartitionData, PartitionRead, ReadLimits, Start};
use afdg_runtime::{Blocking, blocking};
use afdg_types::{
    GridError, Reason, Slot,
    access::TopicUse,
    topics::{PartitionId, Topic},
};
use bytes::Bytes;
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep},
};

/// Uncompressed batches up to this size are decoded on the threads that serve clients.
const INLINE_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of other threads that decode batches at the same time.
const DECODING_MAX: usize = 4;
/// Interval at which a waiting read checks whether its group was resumed or has another position.
const GROUP_CHECK_EVERY: Duration = Duration::from_secs(1);
/// Pause after a wait has failed. The next load reports the error if it lasts.
const FAILED_WAIT_PAUSE: Duration = Duration::from_millis(100);

pub(super) struct PartitionSource<'a> {
    directory: &'a TopicDirectory,
    decoder: &'a Decoder,
    who: &'a Who,
    topic: Topic,
    partition: PartitionId,
    start: Start,
    group: Option<String>,
    is_paused: bool,
}

impl<'a> PartitionSource<'a> {
    pub(super) fn new(
        directory: &'a TopicDirectory,
        decoder: &'a Decoder,
        who: &'a Who,
        topic: Topic,
        index: u32,
        (start, group): (Start, Option<String>),
    ) -> Result<Self, GridError> {
        Ok(Self {
            directory,
            decoder,
            who,
            partition: topic.partition(index)?,
            topic,
            start,
            group,
            is_paused: false,
        })
    }

    async fn ask(
        &self,
        start: Start,
        limits: ReadLimits,
        deadline: Instant,
    ) -> Result<PartitionData, GridError> {
        let read = PartitionRead { partition: self.partition, start, bytes_max: limits.bytes_max };
        let result = self.directory.router.read_partitions(vec![read], limits, deadline).await.pop();
        result.ok_or_else(|| internal("a read has no result"))?.map_err(|mut error| {
            if error.reason == Reason::OffsetOutOfRange && self.group.is_some() {
                error.message.push_str("; move the group with `afdg group seek`");
            }
            error
        })
    }
}

impl Source for PartitionSource<'_> {
    const WAIT_PERMITS: u32 = 1;

    fn slot(&self) -> Slot {
        self.partition.slot
    }

    async fn prepare(&mut self, deadline: Instant) -> Result<(), GridError> {
        self.directory.access.check_topic(self.who, &self.topic.name, TopicUse::Read)?;
        let Some(group) = &self.group else { return Ok(()) };
        self.directory.access.check_group(self.who, group)?;
        let groups = Groups::new(self.directory.router.clone()).until(deadline);
        let position = groups.position(group, self.partition).await?;
        (self.start, self.is_paused) =
            (position.offset.map_or(Start::Beginning, Start::Offset), position.is_paused);
        Ok(())
    }

    async fn load(&mut self, empty: &Page, deadline: Instant) -> Result<Page, GridError> {
        let (start, paused) = (self.start, self.is_paused);
        let limits =
            ReadLimits { bytes_max: if paused { 0 } else { empty.bytes_max }, ..ReadLimits::default() };
        let PartitionData { batches, offset, first_offset, end_offset, .. } =
            self.ask(start, limits, deadline).await?;
        if start == Start::End {
            self.start = Start::Offset(offset);
        }
        let head = ReadResponse {
            records: Vec::new(),
            next_offset: offset,
            first_offset,
            end_offset,
            partitions: self.topic.partitions,
            topic_id: self.topic.id.0,
            paused,
        };
        self.decoder.decode(empty.begin(head), batches).await
    }

    async fn changed(&self, last: &ReadResponse, deadline: Instant) {
        if last.paused {
            return sleep(GROUP_CHECK_EVERY).await;
        }
        let wait = if self.group.is_some() { GROUP_CHECK_EVERY } else { deadline - Instant::now() };
        let limits = ReadLimits { wait, ..ReadLimits::default() };
        if self.ask(Start::Offset(last.end_offset), limits, deadline).await.is_err() {
            sleep(FAILED_WAIT_PAUSE).await;
        }
    }
}

/// Decodes batches without delaying other clients.
pub(super) struct Decoder {
    threads: Arc<dyn Blocking>,
    /// Never closed.
    permits: Arc<Semaphore>,
}

impl Decoder {
    pub(super) fn new(threads: Arc<dyn Blocking>) -> Self {
        Self { threads, permits: Arc::new(Semaphore::new(DECODING_MAX)) }
    }

    async fn decode(&self, page: Page, batches: Bytes) -> Result<Page, GridError> {
        if batches.len() <= INLINE_BYTES_MAX
            && !Batches(batches.clone()).flatten().any(|batch| batch.is_compressed())
        {
            return page.with_batches(batches).map_err(internal);
        }
        let permit = Arc::clone(&self.permits).acquire_owned().await;
        let decoded = blocking(&self.threads, move || {
            // The work continues if the request is cancelled, and so must the permit.
            let _permit = permit;
            page.with_batches(batches)
        });
        decoded.await.map_err(internal)?.map_err(internal)
    }
}

fn internal(error: impl ToString) -> GridError {
    GridError::new(Reason::Internal, error.to_string())
}
