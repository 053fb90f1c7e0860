//! `afdg.v1.Topics/Read`: loads records, and waits if there are too few.
//!
//! Loading needs a permit, and a waiting read holds no permit and few records. So the memory stays bounded when one
//! batch wakes thousands of readers.

use super::{
    TopicDirectory,
    entity::EntitySource,
    page::Page,
    partition::{Decoder, PartitionSource},
    read_ahead::{ReadAhead, load_permits},
};
use crate::{access::Who, admin::region_questions::bounded, caller::deadline_of};
use afdg_proto::pb::v1::{
    Edge, ReadRequest, ReadResponse,
    read_request::{self, From},
};
use afdg_router::{Shares, Start};
use afdg_runtime::Blocking;
use afdg_types::{GridError, Reason, RegionId, Slot, limits::MESSAGE_BYTES_MAX, topics::READ_WAIT_MS_MAX};
use parking_lot::Mutex;
use prost::Message;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep, timeout_at},
};
use tokio_util::sync::CancellationToken;

const BYTES_DEFAULT: u32 = 1024 * 1024;
/// Largest `bytes_max`. Responses stay slightly below it.
const BYTES_MAX: u32 = 4 * 1024 * 1024;
/// Permits for the reads that load records at the same time: see [`load_permits`].
const LOADING_MAX: usize = 64;
/// A region gets an equal share of these, but at least this many. So one without a leader leaves permits for the others.
const REGION_LOADING_MIN: usize = 8;
/// Permits for waiting reads: see [`Source::WAIT_PERMITS`].
const WAITING_MAX: usize = 16_384;
/// Pause before records are loaded again because they had fewer bytes than `bytes_min`.
const RELOAD_PAUSE: Duration = Duration::from_millis(20);
/// Added to that pause for each byte, which limits the repeated loads of one read to 1 MB/s.
const RELOAD_PAUSE_PER_BYTE: Duration = Duration::from_micros(1);
/// Longest time by which a wait ends before the deadline, for the last load.
const LAST_LOAD_TIME: Duration = Duration::from_secs(2);
const FULL_RETRY_AFTER_MS: u64 = 500;

/// A partition or an entity, and the position from which one request reads it.
pub(super) trait Source {
    /// The permits that a waiting read takes, by the work that it causes.
    const WAIT_PERMITS: usize;

    fn slot(&self) -> Slot;
    /// Checks the caller's access, which can end during a wait, and finds the position. Runs without a permit, because it
    /// can wait for another region.
    async fn prepare(&mut self, deadline: Instant) -> Result<(), GridError>;
    /// Returns the records that fit into a page like `empty`.
    async fn load(&mut self, empty: &Page, deadline: Instant) -> Result<Page, GridError>;
    /// Waits until a load may have another result than `last`.
    async fn changed(&mut self, last: &ReadResponse, deadline: Instant);
}

pub(super) struct Readers {
    directory: TopicDirectory,
    decoder: Decoder,
    ahead: ReadAhead,
    /// The semaphores are never closed.
    loading: Semaphore,
    loading_by_region: Mutex<BTreeMap<Option<RegionId>, Share>>,
    waiting: Shares,
    draining: CancellationToken,
}

/// A number of permits, and their semaphore.
type Share = (usize, Arc<Semaphore>);

struct Limits {
    empty: Page,
    bytes_min: u32,
    wait_end: Instant,
    deadline: Instant,
}

impl Readers {
    pub(super) fn new(
        directory: TopicDirectory,
        threads: Arc<dyn Blocking>,
        draining: CancellationToken,
    ) -> Self {
        Self {
            directory,
            decoder: Decoder::new(threads),
            ahead: ReadAhead::new(),
            loading: Semaphore::new(LOADING_MAX),
            loading_by_region: Mutex::default(),
            waiting: Shares::new("waiting reads", WAITING_MAX, Duration::from_millis(FULL_RETRY_AFTER_MS)),
            draining,
        }
    }

    pub(super) async fn read(
        &self,
        who: &Who,
        request: ReadRequest,
        deadline: Option<Instant>,
    ) -> Result<ReadResponse, GridError> {
        let limits = Limits::of(&request, deadline)?;
        let from = start_of(request.from)?;
        match request.source {
            Some(read_request::Source::Partition(wanted)) => {
                let mut topic = self
                    .directory
                    .find_readable(who, &wanted.topic, request.topic_id, limits.deadline)
                    .await?;
                let partition =
                    self.directory.find_partition(&mut topic, wanted.partition, limits.deadline).await?;
                let source = PartitionSource::new(
                    &self.directory,
                    &self.decoder,
                    &self.ahead,
                    who,
                    topic,
                    partition,
                    from,
                );
                self.read_from(who, source, limits).await
            }
            Some(read_request::Source::Entity(wanted)) => {
                self.read_from(who, EntitySource::new(&self.directory, who, wanted, from)?, limits).await
            }
            None => Err(GridError::malformed("source", "the source is missing; set 'partition' or 'entity'")),
        }
    }

    async fn read_from<S: Source>(
        &self,
        who: &Who,
        mut source: S,
        limits: Limits,
    ) -> Result<ReadResponse, GridError> {
        // The permits are held until the read ends. If each load released them, slow loads would let in unlimited readers.
        let mut waiting = None;
        loop {
            let page = self.load(&mut source, &limits).await?;
            if page.is_enough(limits.bytes_min)
                || Instant::now() >= limits.wait_end
                || self.draining.is_cancelled()
            {
                return Ok(page.into_response());
            }
            let mut last = page.into_response();
            let pause = RELOAD_PAUSE + RELOAD_PAUSE_PER_BYTE * last.encoded_len() as u32;
            let had_records = !std::mem::take(&mut last.records).is_empty();
            if waiting.is_none() {
                waiting = Some(self.waiting.take(who.holder(), S::WAIT_PERMITS)?);
            }
            let changed = async {
                if had_records {
                    sleep(pause).await;
                }
                source.changed(&last, limits.deadline).await;
            };
            let has_changed = matches!(
                self.draining.run_until_cancelled(timeout_at(limits.wait_end, changed)).await,
                Some(Ok(()))
            );
            if !has_changed && !had_records {
                return Ok(last);
            }
        }
    }

    async fn load(&self, source: &mut impl Source, limits: &Limits) -> Result<Page, GridError> {
        source.prepare(limits.deadline).await?;
        let of_region = self.permits_of(source.slot());
        let count = load_permits(limits.empty.bytes_max);
        let permits = async { (of_region.acquire_many(count).await, self.loading.acquire_many(count).await) };
        let _permits = timeout_at(limits.deadline, permits).await.map_err(|_| overloaded())?;
        source.load(&limits.empty, limits.deadline).await
    }

    fn permits_of(&self, slot: Slot) -> Arc<Semaphore> {
        let routes = self.directory.router.routes();
        let region = routes.region_of(slot).map(|region| region.id);
        let share = (LOADING_MAX / routes.regions.len().max(1)).max(REGION_LOADING_MIN);
        let mut regions = self.loading_by_region.lock();
        if regions.get(&region).is_none_or(|(permits, _)| *permits != share) {
            regions.retain(|id, (permits, _)| {
                *permits == share && id.is_some_and(|id| routes.regions.contains_key(&id))
            });
        }
        Arc::clone(&regions.entry(region).or_insert_with(|| (share, Arc::new(Semaphore::new(share)))).1)
    }
}

impl Limits {
    fn of(request: &ReadRequest, deadline: Option<Instant>) -> Result<Self, GridError> {
        let bytes_max = bounded("bytes_max", request.bytes_max, BYTES_DEFAULT, BYTES_MAX)?;
        let records_max = if request.records_max == 0 { u32::MAX } else { request.records_max };
        let wait =
            Duration::from_millis(bounded("wait_ms", request.wait_ms, 0, READ_WAIT_MS_MAX as u32)?.into());
        let (now, deadline) = (Instant::now(), deadline.unwrap_or_else(|| deadline_of(0, None) + wait));
        Ok(Self {
            empty: Page::new(records_max, bytes_max.min(MESSAGE_BYTES_MAX as u32)),
            bytes_min: request.bytes_min,
            wait_end: (now + wait).min(deadline - LAST_LOAD_TIME.min((deadline - now) / 4)),
            deadline,
        })
    }
}

/// Returns the start of a read, and the group whose position replaces it.
fn start_of(from: Option<From>) -> Result<(Start, Option<String>), GridError> {
    Ok(match from {
        None => (Start::Beginning, None),
        Some(From::Group(group)) => (Start::Beginning, Some(group)),
        Some(From::Offset(offset)) => (Start::Offset(offset), None),
        Some(From::TimeMs(time_ms)) => (Start::Time(time_ms.try_into().unwrap_or(i64::MAX)), None),
        Some(From::Edge(edge)) => match Edge::try_from(edge) {
            Ok(Edge::Beginning) => (Start::Beginning, None),
            Ok(Edge::End) => (Start::End, None),
            _ => return Err(GridError::malformed("edge", "the edge must be EDGE_BEGINNING or EDGE_END")),
        },
    })
}

fn overloaded() -> GridError {
    GridError::new(Reason::Overloaded, "this extension has too many reads in progress; try again later")
        .retry_after_ms(FULL_RETRY_AFTER_MS)
}
