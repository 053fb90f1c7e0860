//! `Fetch` and `ListOffsets`.

use super::{
    KafkaPort,
    errors::Refusal,
    limits::*,
    lookup::{Lookup, names},
    memory::Reservation,
};
use crate::access::Who;
use afdg_kafka_wire::{Api, ErrorCode, messages::*};
use afdg_records::Batches;
use afdg_router::{PartitionData, PartitionRead, ReadLimits, Start};
use afdg_types::{
    access::TopicUse,
    topics::{PartitionId, READ_WAIT_MS_MAX},
};
use bytes::Bytes;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// Without any wait, a read would wait for a silent region until its deadline.
const SHORTEST_WAIT: Duration = Duration::from_millis(1);

/// Handles the fetches of one connection.
///
/// A consumer that is behind reserves memory for a large response before it reads. Other consumers may wait for long,
/// so they read less, and reserve it afterwards.
pub(super) struct Fetcher {
    is_behind: bool,
}

impl Default for Fetcher {
    /// Assumes a backlog, since many consumers often start together.
    fn default() -> Self {
        Self { is_behind: true }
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
        let lookup = Lookup::new(port, who, names(&request.topics)).await;
        let mut reads = Reads::new(&lookup, &request.topics, |partition| {
            let start = u64::try_from(partition.offset)
                .map(Start::Offset)
                .map_err(|_| ErrorCode::OFFSET_OUT_OF_RANGE);
            (partition.index, start, partition.max_bytes.max(1).cast_unsigned())
        });
        let reservation = self.read(port, &request, &mut reads).await;
        port.metrics.count_bytes(Api::Fetch, reads.bytes());
        let topics = reads.respond(port, who, Api::Fetch, |index, result| match result {
            Ok((_, data)) => Fetched {
                index,
                high_watermark: data.end_offset.cast_signed(),
                last_stable_offset: data.end_offset.cast_signed(),
                log_start_offset: data.first_offset.cast_signed(),
                records: data.batches.clone(),
                ..Default::default()
            },
            Err(error) => Fetched { index, error, ..Default::default() },
        });
        (FetchResponse { topics, ..Default::default() }, reservation)
    }

    async fn read(&mut self, port: &KafkaPort, request: &FetchRequest, reads: &mut Reads) -> Reservation {
        let limited = |bytes: i32, bytes_max: usize| bytes.clamp(1, bytes_max as i32).cast_unsigned();
        let may_wait = request.min_bytes > 0 && !reads.has_refusals();
        let wait = duration(if may_wait { request.max_wait_ms } else { 0 });
        let wait_end = Instant::now() + wait.min(Duration::from_millis(READ_WAIT_MS_MAX));
        loop {
            let (mut reserved, read_bytes, wait) = if self.is_behind {
                (port.outgoing.reserve(CATCH_UP_READ_BYTES).await, CATCH_UP_READ_BYTES, SHORTEST_WAIT)
            } else {
                (Reservation::default(), WAITING_READ_BYTES, wait_end - Instant::now())
            };
            let bytes_max = limited(request.max_bytes, read_bytes);
            // A waiting read holds the records that it has so far, without a reservation.
            let bytes_min = limited(request.min_bytes, UNCOUNTED_BYTES_MAX);
            reads.run(port, ReadLimits { bytes_max, bytes_min, wait }).await;
            // Each region may exceed the read's limit by a batch. These batches are kept if there is room.
            reads.truncate(limited(request.max_bytes, FETCH_BYTES_MAX) as usize);
            let mut lacks_memory = false;
            if reads.bytes() > reserved.bytes().max(UNCOUNTED_BYTES_MAX) {
                match port.outgoing.try_reserve(reads.bytes()) {
                    Some(larger) => reserved = larger,
                    None if self.is_behind => reads.truncate(reserved.bytes()),
                    None => lacks_memory = true,
                }
            }
            let must_wait = self.is_behind && reads.bytes() == 0;
            self.is_behind = lacks_memory || (!must_wait && reads.has_more());
            if !lacks_memory && !must_wait {
                reserved.shrink_to(reads.bytes());
                return reserved;
            }
            reads.results.clear();
        }
    }
}

pub(super) async fn list_offsets(
    port: &KafkaPort,
    who: &Who,
    request: ListOffsetsRequest,
) -> ListOffsetsResponse {
    let lookup = Lookup::new(port, who, names(&request.topics)).await;
    let mut reads = Reads::new(&lookup, &request.topics, |query| {
        let start = match query.time_ms {
            0.. => Ok(Start::Time(query.time_ms)),
            -1 => Ok(Start::End),
            -2 => Ok(Start::Beginning),
            _ => Err(ErrorCode::UNSUPPORTED_VERSION),
        };
        (query.index, start, 0)
    });
    reads.run(port, ReadLimits::default()).await;
    let topics = reads.respond(port, who, Api::ListOffsets, |index, result| {
        let none = ListedOffset { index, ..Default::default() };
        match result {
            Ok((Start::Time(_), PartitionData { time_ms: None, .. })) => none,
            Ok((_, data)) => ListedOffset {
                offset: data.offset.cast_signed(),
                time_ms: data.time_ms.unwrap_or(-1),
                ..none
            },
            Err(error) => ListedOffset { error, ..none },
        }
    });
    ListOffsetsResponse { topics, ..Default::default() }
}

/// The reads of one request, and their results.
struct Reads {
    /// The index and the id of each partition, in the order of the request.
    requested: Vec<ByTopic<(i32, Result<PartitionId, ErrorCode>)>>,
    reads: BTreeMap<PartitionId, PartitionRead>,
    /// The order in which the partitions get room in the response.
    order: Vec<PartitionId>,
    results: BTreeMap<PartitionId, Result<PartitionData, ErrorCode>>,
}

impl Reads {
    /// `parse` returns the index of a partition, the start and the limit in bytes.
    fn new<P>(
        lookup: &Lookup<'_>,
        topics: &[ByTopic<P>],
        parse: impl Fn(&P) -> (i32, Result<Start, ErrorCode>, u32),
    ) -> Self {
        let mut reads = BTreeMap::new();
        let requested = ByTopic::map_all(topics, |name, partition| {
            let (index, start, bytes_max) = parse(partition);
            let partition =
                lookup.partition(name, index, TopicUse::Read).map_err(|refusal| refusal.read_code());
            let added = partition.and_then(|partition| {
                // Repeating a partition would multiply the size of the response.
                if reads.contains_key(&partition) {
                    return Err(ErrorCode::INVALID_REQUEST);
                }
                reads.insert(partition, PartitionRead { partition, start: start?, bytes_max });
                Ok(partition)
            });
            (index, added)
        });
        Self { requested, reads, order: Vec::new(), results: BTreeMap::new() }
    }

    /// Reads all partitions. The first one is random, so that none starves if the response has no room for all.
    async fn run(&mut self, port: &KafkaPort, limits: ReadLimits) {
        let mut reads: Vec<_> = self.reads.values().copied().collect();
        reads.rotate_left(port.router.random_u64() as usize % self.reads.len().max(1));
        let deadline = Instant::now() + limits.wait + ANSWER_TIMEOUT;
        let results = port.router.read_partitions(reads.clone(), limits, deadline).await;
        let results =
            results.into_iter().map(|result| result.map_err(|error| Refusal::from(error).read_code()));
        self.order = reads.iter().map(|read| read.partition).collect();
        self.results = self.order.iter().copied().zip(results).collect();
    }

    /// Drops the records of partitions that don't fit. The first records are kept, so that the consumer advances.
    fn truncate(&mut self, bytes_max: usize) {
        let mut bytes = 0;
        for partition in &self.order {
            let Some(Ok(data)) = self.results.get_mut(partition) else { continue };
            if bytes > 0 && bytes + data.batches.len() > bytes_max {
                data.batches = Bytes::new();
            }
            bytes += data.batches.len();
        }
    }

    fn has_refusals(&self) -> bool {
        self.requested.iter().flat_map(|topic| &topic.partitions).any(|(_, partition)| partition.is_err())
    }

    fn bytes(&self) -> usize {
        self.results.values().flatten().map(|data| data.batches.len()).sum()
    }

    /// Returns `true` if a partition has records after those that were read.
    fn has_more(&self) -> bool {
        self.results.values().flatten().any(|data| {
            let last = Batches(data.batches.clone()).flatten().last();
            last.map_or(data.offset, |batch| batch.end_offset()) < data.end_offset
        })
    }

    fn respond<R>(
        &self,
        port: &KafkaPort,
        who: &Who,
        api: Api,
        convert: impl Fn(i32, Result<(Start, &PartitionData), ErrorCode>) -> R,
    ) -> Vec<ByTopic<R>> {
        ByTopic::map_all(&self.requested, |name, (index, partition)| {
            let result = partition.and_then(|partition| {
                // The rules may have changed during the wait.
                port.access
                    .check_topic(who, name, TopicUse::Read)
                    .map_err(|error| Refusal::from(error).code)?;
                let data = self.results.get(&partition).ok_or(ErrorCode::UNKNOWN_SERVER_ERROR)?;
                Ok((self.reads[&partition].start, data.as_ref().map_err(|code| *code)?))
            });
            convert(*index, result.inspect_err(|code| port.metrics.count_error(api, *code)))
        })
    }
}
