//! A partition as the source of a read.

use super::{TopicDirectory, page::Page, read::Source, read_ahead::ReadAhead};
use crate::access::Who;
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
/// The batches that end a wait are returned with it up to this size. That saves a request to the region.
const ARRIVED_BYTES_MAX: u32 = 8 * 1024;
/// The reader of a page of this size is expected to continue with the next one.
const READ_AHEAD_BYTES_MIN: usize = 256 * 1024;
/// Interval at which a waiting read checks whether its group was resumed or has another position.
const GROUP_CHECK_EVERY: Duration = Duration::from_secs(1);
/// Pause after a wait has failed. The next load reports the error if it lasts.
const FAILED_WAIT_PAUSE: Duration = Duration::from_millis(100);

pub(super) struct PartitionSource<'a> {
    directory: &'a TopicDirectory,
    decoder: &'a Decoder,
    ahead: &'a ReadAhead,
    who: &'a Who,
    topic: Topic,
    partition: PartitionId,
    start: Start,
    group: Option<String>,
    is_paused: bool,
    /// The result of the last wait.
    arrived: Option<PartitionData>,
}

impl<'a> PartitionSource<'a> {
    pub(super) fn new(
        directory: &'a TopicDirectory,
        decoder: &'a Decoder,
        ahead: &'a ReadAhead,
        who: &'a Who,
        topic: Topic,
        partition: PartitionId,
        (start, group): (Start, Option<String>),
    ) -> Self {
        Self {
            directory,
            decoder,
            who,
            partition,
            topic,
            start,
            group,
            is_paused: false,
            ahead,
            arrived: None,
        }
    }

    /// Returns the topic's number of partitions, which can grow during a wait.
    fn partitions(&self) -> u32 {
        let routes = self.directory.router.routes();
        let current = routes.topics.by_name.get(&self.topic.name).filter(|topic| topic.id == self.topic.id);
        current.unwrap_or(&self.topic).partitions
    }

    /// Returns the batches at the start, with current offsets. Uses batches that are loaded already.
    async fn load_batches(&mut self, bytes_max: u32, deadline: Instant) -> Result<PartitionData, GridError> {
        let arrived = self.arrived.take().filter(|data| {
            let last = Batches(data.batches.clone()).flatten().last();
            self.start == Start::Offset(data.offset)
                && last.is_some_and(|last| last.end_offset() == data.end_offset)
        });
        if let Some(data) = arrived.filter(|_| bytes_max > 0) {
            return Ok(data);
        }
        if let Start::Offset(offset) = self.start
            && let Some(loaded) = self.ahead.take((self.partition, offset, bytes_max)).await
        {
            let current = self.ask(self.start, 0, ReadLimits::default(), deadline).await?;
            // A recovery may have lost the loaded records.
            if current.skipped == loaded.skipped {
                return Ok(PartitionData { batches: loaded.batches, ..current });
            }
        }
        self.ask(self.start, bytes_max, ReadLimits { bytes_max, ..ReadLimits::default() }, deadline).await
    }

    async fn ask(
        &self,
        start: Start,
        bytes_max: u32,
        limits: ReadLimits,
        deadline: Instant,
    ) -> Result<PartitionData, GridError> {
        let read = PartitionRead { partition: self.partition, start, bytes_max };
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
    const WAIT_PERMITS: usize = 1;

    fn slot(&self) -> Slot {
        self.partition.slot
    }

    async fn prepare(&mut self, deadline: Instant) -> Result<(), GridError> {
        self.directory.access.check_topic(self.who, &self.topic.name, TopicUse::Read)?;
        let Some(group) = &self.group else { return Ok(()) };
        self.directory.access.check_group(self.who, group)?;
        let groups = self.directory.groups_for(self.who).until(deadline);
        let position = groups.position(group, self.partition).await?;
        (self.start, self.is_paused) =
            (position.offset.map_or(Start::Beginning, Start::Offset), position.is_paused);
        Ok(())
    }

    async fn load(&mut self, empty: &Page, deadline: Instant) -> Result<Page, GridError> {
        let (start, paused) = (self.start, self.is_paused);
        let bytes_max = if paused { 0 } else { empty.bytes_max };
        let PartitionData { batches, offset, first_offset, end_offset, .. } =
            self.load_batches(bytes_max, deadline).await?;
        if start == Start::End {
            self.start = Start::Offset(offset);
        }
        let head = ReadResponse {
            records: Vec::new(),
            next_offset: offset,
            first_offset,
            end_offset,
            partitions: self.partitions(),
            topic_id: self.topic.id.0,
            paused,
        };
        let page = self.decoder.decode(empty.begin(head), batches).await?;
        if let Some(next) = page.continuation(READ_AHEAD_BYTES_MIN) {
            self.ahead.start(&self.directory.router, (self.partition, next, bytes_max));
        }
        Ok(page)
    }

    async fn changed(&mut self, last: &ReadResponse, deadline: Instant) {
        if last.paused {
            return sleep(GROUP_CHECK_EVERY).await;
        }
        let wait = if self.group.is_some() { GROUP_CHECK_EVERY } else { deadline - Instant::now() };
        let limits = ReadLimits { wait, ..ReadLimits::default() };
        self.arrived =
            self.ask(Start::Offset(last.end_offset), ARRIVED_BYTES_MAX, limits, deadline).await.ok();
        if self.arrived.is_none() {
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
