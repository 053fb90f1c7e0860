//! `Fetch` and `ListOffsets`.

use super::{
    KafkaPort,
    by_name_or_id::{code_for, look_up, resolve},
    errors::Refusal,
    fetch_order::FetchOrder,
    limits::*,
    lookup::Lookup,
    memory::Reservation,
};
use crate::access::Who;
use afdg_kafka_wire::{Api, ErrorCode, messages::*};
use afdg_router::{PartitionData, PartitionRead, ReadLimits, Start};
use afdg_types::{
    TopicId,
    access::TopicUse,
    topics::{BATCH_BYTES_MAX, PartitionId, READ_WAIT_MS_MAX},
};
use bytes::Bytes;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::Instant;

/// Without any wait, a read would wait for a silent region until its deadline.
const SHORTEST_WAIT: Duration = Duration::from_millis(1);

/// Handles the fetches of one connection.
///
/// A consumer that is behind reserves its share of the memory before it reads. Other consumers may wait for long, so
/// they read less, and reserve it afterwards.
pub(super) struct Fetcher {
    is_behind: bool,
    order: FetchOrder,
}

impl Default for Fetcher {
    /// Assumes a backlog, since many consumers often start together.
    fn default() -> Self {
        Self { is_behind: true, order: FetchOrder::default() }
    }
}

impl Fetcher {
    pub(super) async fn fetch(
        &mut self,
        port: &KafkaPort,
        who: &Who,
        request: FetchRequest,
    ) -> (FetchResponse, Reservation) {
        // Responses have the session id 0, after which clients name all their partitions in each request.
        if request.session_epoch > 0 {
            let error = ErrorCode::FETCH_SESSION_ID_NOT_FOUND;
            return (FetchResponse { error, ..Default::default() }, Reservation::default());
        }
        let lookup = look_up(port, who, request.topics.iter().collect(), |partition| partition.index).await;
        let mut reads = Reads::new(&lookup, &request.topics, |partition| {
            let start = u64::try_from(partition.offset)
                .map(Start::Offset)
                .map_err(|_| ErrorCode::OFFSET_OUT_OF_RANGE);
            (partition.index, start, partition.max_bytes.max(1).cast_unsigned())
        });
        self.order.begin(&mut reads.reads);
        let reservation = self.read(port, &request, &mut reads).await;
        self.is_behind = false;
        for (partition, result) in &reads.results {
            self.is_behind |= self.order.record(*partition, result.as_ref().ok());
        }
        port.metrics.count_bytes(Api::Fetch, reads.bytes());
        let topics = reads.respond(port, who, Api::Fetch, &request.topics, |wanted, result| match result {
            Ok(data) => Fetched {
                index: wanted.index,
                high_watermark: data.end_offset.cast_signed(),
                last_stable_offset: data.end_offset.cast_signed(),
                log_start_offset: data.first_offset.cast_signed(),
                records: data.batches.clone(),
                ..Default::default()
            },
            Err(error) => Fetched { index: wanted.index, error, ..Default::default() },
        });
        (FetchResponse { topics, ..Default::default() }, reservation)
    }

    async fn read(&self, port: &KafkaPort, request: &FetchRequest, reads: &mut Reads) -> Reservation {
        let limited = |bytes: i32, bytes_max: usize| bytes.clamp(1, bytes_max as i32).cast_unsigned();
        let may_wait = request.min_bytes > 0 && !reads.has_refusals();
        let wait = duration(if may_wait { request.max_wait_ms } else { 0 });
        let wait_end = Instant::now() + wait.min(Duration::from_millis(READ_WAIT_MS_MAX));
        // A waiting read holds the records that it has so far, without a reservation.
        let bytes_min = limited(request.min_bytes, UNCOUNTED_BYTES_MAX);
        let (mut is_behind, mut lacks_memory) = (self.is_behind, false);
        loop {
            let mut reserved = match (is_behind, lacks_memory) {
                (_, true) => port.outgoing.reserve(BATCH_BYTES_MAX).await,
                (true, false) => port.outgoing.reserve_share(CATCH_UP_READ_BYTES),
                (false, false) => Reservation::default(),
            };
            let (held_bytes, mut wanted) = (reserved.bytes().max(UNCOUNTED_BYTES_MAX), reads.reads.clone());
            let limits = if is_behind {
                let bytes_max = limited(request.max_bytes, held_bytes);
                self.order.ration(&mut wanted, bytes_max);
                ReadLimits { bytes_max, bytes_min, wait: SHORTEST_WAIT }
            } else {
                let bytes_max = limited(request.max_bytes, WAITING_READ_BYTES);
                ReadLimits { bytes_max, bytes_min, wait: wait_end - Instant::now() }
            };
            reads.run(port, wanted, limits).await;
            // Each region may exceed the read's limit by a batch. These batches are kept if there is room.
            let room = port.outgoing.share().min(FETCH_BYTES_MAX).max(held_bytes);
            reads.truncate(limited(request.max_bytes, room) as usize);
            let bytes = reads.bytes();
            lacks_memory = bytes > held_bytes && !port.outgoing.try_grow(&mut reserved, bytes);
            if !lacks_memory && (bytes > 0 || !is_behind) {
                reserved.shrink_to(bytes);
                return reserved;
            }
            is_behind = lacks_memory;
            reads.results.clear();
        }
    }
}

pub(super) async fn list_offsets(
    port: &KafkaPort,
    who: &Who,
    request: ListOffsetsRequest,
) -> ListOffsetsResponse {
    let lookup = look_up(port, who, request.topics.iter().collect(), |query| query.index).await;
    let mut reads = Reads::new(&lookup, &request.topics, |query| {
        let start = match query.time_ms {
            0.. => Ok(Start::Time(query.time_ms)),
            OffsetQuery::END | OffsetQuery::LAST_TIERED => Ok(Start::End),
            OffsetQuery::BEGINNING | OffsetQuery::FIRST_LOCAL => Ok(Start::Beginning),
            OffsetQuery::LATEST_TIME => Ok(Start::LatestTime),
            _ => Err(ErrorCode::UNSUPPORTED_VERSION),
        };
        (query.index, start, 0)
    });
    let wanted = reads.reads.clone();
    reads.run(port, wanted, ReadLimits::default()).await;
    let topics = reads.respond(port, who, Api::ListOffsets, &request.topics, |query, result| {
        let none = ListedOffset { index: query.index, ..Default::default() };
        match (query.time_ms, result) {
            (0.. | OffsetQuery::LATEST_TIME, Ok(PartitionData { time_ms: None, .. }))
            | (OffsetQuery::LAST_TIERED, Ok(_)) => none,
            (_, Ok(data)) => ListedOffset {
                offset: data.offset.cast_signed(),
                time_ms: data.time_ms.unwrap_or(-1),
                ..none
            },
            (_, Err(error)) => ListedOffset { error, ..none },
        }
    });
    ListOffsetsResponse { topics, ..Default::default() }
}

/// The reads of one request, and their results.
#[derive(Default)]
struct Reads {
    /// The partitions in the order of the request.
    requested: Vec<Result<PartitionId, ErrorCode>>,
    names: BTreeMap<TopicId, String>,
    /// In the order in which the partitions get room in the response.
    reads: Vec<PartitionRead>,
    results: BTreeMap<PartitionId, Result<PartitionData, ErrorCode>>,
}

impl Reads {
    /// `parse` returns the index of a partition, the start and the limit in bytes.
    fn new<P>(
        lookup: &Lookup<'_>,
        topics: &[ByNameOrId<P>],
        parse: impl Fn(&P) -> (i32, Result<Start, ErrorCode>, u32),
    ) -> Self {
        let (mut all, mut seen) = (Self::default(), BTreeSet::new());
        for wanted in topics {
            for (index, start, bytes_max) in wanted.partitions.iter().map(&parse) {
                let found =
                    resolve(lookup, wanted, index, TopicUse::Read).map_err(|refusal| refusal.read_code());
                let added = found.and_then(|(topic, partition)| {
                    // Repeating a partition would multiply the size of the response.
                    if !seen.insert(partition) {
                        return Err(ErrorCode::INVALID_REQUEST);
                    }
                    all.reads.push(PartitionRead { partition, start: start?, bytes_max });
                    all.names.entry(topic.id).or_insert_with(|| topic.name.clone());
                    Ok(partition)
                });
                all.requested.push(added);
            }
        }
        all
    }

    /// Reads all partitions. `wanted` are the reads in their order, possibly with lower limits.
    async fn run(&mut self, port: &KafkaPort, wanted: Vec<PartitionRead>, limits: ReadLimits) {
        let deadline = Instant::now() + limits.wait + ANSWER_TIMEOUT;
        let results = port.router.read_partitions(wanted, limits, deadline).await;
        let results =
            results.into_iter().map(|result| result.map_err(|error| Refusal::from(error).read_code()));
        self.results = self.reads.iter().map(|read| read.partition).zip(results).collect();
    }

    /// Drops the records of partitions that don't fit. The first records are kept, so that the consumer advances.
    fn truncate(&mut self, bytes_max: usize) {
        let mut bytes = 0;
        for read in &self.reads {
            let Some(Ok(data)) = self.results.get_mut(&read.partition) else { continue };
            if bytes > 0 && bytes + data.batches.len() > bytes_max {
                data.batches = Bytes::new();
            }
            bytes += data.batches.len();
        }
    }

    fn has_refusals(&self) -> bool {
        self.requested.iter().any(Result::is_err)
    }

    fn bytes(&self) -> usize {
        self.results.values().flatten().map(|data| data.batches.len()).sum()
    }

    /// Converts the result of each partition. `topics` are those of [`Self::new`].
    fn respond<P, R>(
        &self,
        port: &KafkaPort,
        who: &Who,
        api: Api,
        topics: &[ByNameOrId<P>],
        convert: impl Fn(&P, Result<&PartitionData, ErrorCode>) -> R,
    ) -> Vec<ByNameOrId<R>> {
        let mut requested = self.requested.iter().copied();
        ByNameOrId::map_all(topics, |topic, wanted| {
            let result = requested.next().unwrap_or(Err(ErrorCode::UNKNOWN_SERVER_ERROR));
            let result = result.and_then(|partition| {
                // The rules may have changed during the wait.
                port.access
                    .check_topic(who, &self.names[&partition.topic], TopicUse::Read)
                    .map_err(|error| Refusal::from(error).code)?;
                let data = self.results.get(&partition).ok_or(ErrorCode::UNKNOWN_SERVER_ERROR)?;
                data.as_ref().map_err(|code| code_for(topic, *code))
            });
            convert(wanted, result.inspect_err(|code| port.metrics.count_error(api, *code)))
        })
    }
}
