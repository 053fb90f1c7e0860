//! `Produce` and `InitProducerId`.
//!
//! The pipelined requests of a connection form a *round*. Its partitions are written concurrently. Three rules keep the
//! batches of one partition in order:
//!
//! - A batch is appended after the previous one has a result.
//! - As an exception, the batches of an idempotent producer that the partition knows are sent together. The partition
//!   refuses a batch that has overtaken another, and that batch is sent again. An unknown producer may begin at any
//!   sequence number, so its first batch is sent alone. So may any producer after a recovery of the region, which
//!   therefore must not find later batches in flight: see [`EARLY_TIMEOUT`].
//! - After a transient error, the later batches fail too, and the connection is closed. The client then repeats all
//!   unacknowledged batches in order. The same holds for other errors after which an idempotent producer repeats its
//!   records. They could never be stored if a later batch became the producer's first one in the partition.
//! - If the partition can't store an idempotent batch yet, as when it is full, the connection stays open for the other
//!   partitions. It is closed only if a later batch arrives before the repeat of that one.
//!
//! Many idempotent producers don't survive a permanent error: see [`survives_refusals`].

use super::{
    KafkaPort,
    by_name_or_id::{code_for, look_up, resolve},
    errors::{Closed, Refusal},
    limits::{APPENDING_PARTITIONS_MAX, deadline},
    lookup::Lookup,
    lost_batches,
};
use crate::access::Who;
use afdg_kafka_wire::{Api, ErrorCode, messages::*};
use afdg_records::{Batch, Producer};
use afdg_types::{Reason, access::TopicUse, topic_options::TopicOptions, topics::PartitionId};
use bytes::Bytes;
use futures::{StreamExt, future::join_all, stream};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, sleep_until};

/// Time for which a partition is assumed to know a producer after it has stored a batch of it.
const KNOWN_TIME_MAX: Duration = Duration::from_millis(100);
/// Maximum number of batches in flight to one partition, as for idempotent producers.
const TOGETHER_MAX: usize = 5;
/// Timeout of an idempotent batch whose predecessor in the round is not acknowledged yet. Afterwards, the batch is only
/// sent again once the predecessor is known to be stored.
///
/// Shorter than the time for which a region has no leader before it can be recovered.
const EARLY_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause before a batch is sent to an overloaded region again.
const OVERLOAD_BACKOFF: Duration = Duration::from_millis(50);

/// The response to each request that expects one, and whether the connection stays open.
pub(super) type Responses = (Vec<Option<ProduceResponse>>, Result<(), Closed>);
/// The id and the epoch.
type ProducerId = (u64, u16);
pub(super) type Appended = Result<Stored, Refusal>;
/// The batches of a round for each partition, and the options of its topic.
type Queues = BTreeMap<PartitionId, (TopicOptions, Vec<Bytes>)>;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Stored {
    pub(super) offset: u64,
    /// Offset of the partition's oldest record. Older nodes don't report it.
    first_offset: Option<u64>,
    append_time_ms: Option<i64>,
}

/// Appends the batches of one connection.
#[derive(Default)]
pub(super) struct Appender {
    /// The producers whose batches the previous round has stored.
    known: BTreeMap<PartitionId, ProducerId>,
    known_until: Option<Instant>,
    /// The batches that their partitions could not store yet, and that their producers repeat.
    postponed: BTreeMap<PartitionId, Producer>,
    survives_refusals: bool,
}

impl Appender {
    /// Adapts the errors to the client library, as named in its `ApiVersions` request.
    pub(super) fn set_software(&mut self, name: &str) {
        self.survives_refusals = survives_refusals(name);
    }

    pub(super) async fn produce(
        &mut self,
        port: &KafkaPort,
        who: &Who,
        requests: Vec<ProduceRequest>,
    ) -> Responses {
        let deadline = deadline(requests.first().map_or(0, |request| request.timeout_ms));
        let topics = requests.iter().flat_map(|request| &request.topics).collect();
        let lookup = look_up(port, who, topics, |partition: &ProducePartition| partition.index).await;

        let mut queues = Queues::new();
        let enqueue = |request: &ProduceRequest| {
            ByNameOrId::map_all(&request.topics, |topic, sent| {
                let position = check(request).and_then(|()| self.enqueue(&mut queues, &lookup, topic, sent));
                (sent.index, position, sent.records.clone())
            })
        };
        let positions: Vec<_> = requests.iter().map(enqueue).collect();
        let results = self.append(port, queues, deadline).await;
        self.postponed.retain(|partition, _| !results.contains_key(partition));

        let mut outcome = Ok(());
        let responses = requests.iter().zip(positions).map(|(request, positions)| {
            let topics = ByNameOrId::map_all(&positions, |topic, (index, position, records)| {
                let refusal =
                    match position.clone().and_then(|(partition, at)| results[&partition][at].clone()) {
                        Ok(stored) => return stored.to_response(*index),
                        Err(refusal) => refusal,
                    };
                let mut expects_repeat = refusal.is_transient()
                    || (refusal.invites_repeat() && records.as_deref().is_some_and(Batch::names_producer));
                if let (ErrorCode::KAFKA_STORAGE_ERROR, Ok((partition, _))) = (refusal.code, position)
                    && let Some(producer) = producer_in(records.as_ref())
                {
                    self.postponed.entry(*partition).or_insert(producer);
                    expects_repeat = false;
                }
                // Without a response, only a closed connection tells the client about the error.
                if expects_repeat || request.acks == 0 {
                    outcome = Err(Closed::AppendFailed(refusal.message.clone().unwrap_or_default()));
                }
                let error = if position.is_ok() { code_for(topic, refusal.code) } else { refusal.code };
                port.metrics.count_error(Api::Produce, error);
                Produced { index: *index, error, error_message: refusal.message, ..Default::default() }
            });
            (request.acks != 0).then_some(ProduceResponse { topics, throttle_time_ms: 0 })
        });
        (responses.collect(), outcome)
    }

    /// Adds a batch to its partition's queue, and returns its position there.
    fn enqueue(
        &self,
        queues: &mut Queues,
        lookup: &Lookup<'_>,
        topic: &ByNameOrId<ProducePartition>,
        ProducePartition { index, records }: &ProducePartition,
    ) -> Result<(PartitionId, usize), Refusal> {
        let (topic, partition) = resolve(lookup, topic, *index, TopicUse::Publish)?;
        if let Some(first) = self.postponed.get(&partition)
            && let Some(next) = producer_in(records.as_ref())
            && (next.id, next.epoch) == (first.id, first.epoch)
            && next.sequence != first.sequence
            && !queues.contains_key(&partition)
        {
            return Err(earlier_refused());
        }
        let (_, queue) = queues.entry(partition).or_insert((topic.options, Vec::new()));
        queue.push(records.clone().unwrap_or_default());
        Ok((partition, queue.len() - 1))
    }

    /// Returns a result for each batch.
    async fn append(
        &mut self,
        port: &KafkaPort,
        batches: Queues,
        deadline: Instant,
    ) -> BTreeMap<PartitionId, Vec<Appended>> {
        let (previous, now) = (std::mem::take(&mut self.known), Instant::now());
        let is_recent = self.known_until.replace(now + KNOWN_TIME_MAX) > Some(now);
        // One batch at a time, so that other connections get their turns.
        let validating = &tokio::sync::Mutex::new(());
        let survives_refusals = self.survives_refusals;
        let appends = stream::iter(batches).map(|(partition, (options, encoded))| {
            let mut known = previous.get(&partition).copied().filter(|_| is_recent);
            async move {
                let (mut batches, count) = (Vec::new(), encoded.len());
                for bytes in encoded {
                    let _turn = validating.lock().await;
                    let is_idempotent = Batch::names_producer(&bytes);
                    let batch = port.validate(bytes, options, deadline).await;
                    let expects_repeat = is_idempotent && batch.as_ref().is_err_and(Refusal::invites_repeat);
                    batches.push(batch);
                    if expects_repeat {
                        batches.resize(count, Err(earlier_refused()));
                        break;
                    }
                }
                let append = |batch, is_early| {
                    let until =
                        if is_early { deadline.min(Instant::now() + EARLY_TIMEOUT) } else { deadline };
                    append_one(port, partition, batch, survives_refusals, until)
                };
                let is_lost = |offset| lost_batches::is_lost(&port.router, partition, offset, deadline);
                (partition, append_in_order(&batches, &mut known, append, is_lost).await, known)
            }
        });
        let (mut appends, mut results) =
            (appends.buffer_unordered(APPENDING_PARTITIONS_MAX), BTreeMap::new());
        while let Some((partition, appended, known)) = appends.next().await {
            self.known.extend(known.map(|producer| (partition, producer)));
            results.insert(partition, appended);
        }
        if now.elapsed() > EARLY_TIMEOUT {
            lost_batches::refuse(&port.router, &mut results, Instant::now() + EARLY_TIMEOUT).await;
        }
        results
    }
}

impl Stored {
    fn to_response(self, index: i32) -> Produced {
        Produced {
            index,
            base_offset: self.offset.cast_signed(),
            log_append_time_ms: self.append_time_ms.unwrap_or(-1),
            log_start_offset: self.first_offset.map_or(-1, u64::cast_signed),
            ..Default::default()
        }
    }
}

/// Returns a random id. Without transactions, a producer needs no state outside its partitions.
pub(super) fn init_producer_id(port: &KafkaPort, request: &InitProducerIdRequest) -> InitProducerIdResponse {
    match request.transactional_id {
        Some(_) => InitProducerIdResponse { error: Refusal::of_transaction().code, ..Default::default() },
        None => InitProducerIdResponse {
            producer_id: (port.router.random_u64() >> 1).cast_signed(),
            ..Default::default()
        },
    }
}

/// Returns `true` for the client libraries whose idempotent producers begin a new epoch after a permanent error.
///
/// kafka-python fails all later records instead, and aiokafka leaves a gap in the partition's sequence numbers. kafkajs
/// reuses the numbers of the request's other batches, so its next records look like repeats. These and unknown clients
/// get permanent errors only where Kafka sends them too. They repeat a batch for a full topic until it has room.
fn survives_refusals(software: &str) -> bool {
    ["apache-kafka-java", "librdkafka", "confluent-kafka-"].iter().any(|name| software.starts_with(name))
}

fn producer_in(records: Option<&Bytes>) -> Option<Producer> {
    Batch::new(records?.clone()).ok()?.producer()
}

fn earlier_refused() -> Refusal {
    Refusal::new(ErrorCode::NOT_LEADER_OR_FOLLOWER, "an earlier batch was refused")
}

fn check(request: &ProduceRequest) -> Result<(), Refusal> {
    match request.acks {
        _ if request.transactional_id.is_some() => Err(Refusal::of_transaction()),
        -1..=1 => Ok(()),
        _ => Err(Refusal::new(ErrorCode::INVALID_REQUIRED_ACKS, "'acks' must be 0, 1 or all")),
    }
}

/// Appends the batches of one partition by the rules above. `known` is the producer of the last stored batch. `append`
/// is told whether [`EARLY_TIMEOUT`] applies. `is_lost` checks the offset of a stored batch.
async fn append_in_order<F: Future<Output = Appended>, L: Future<Output = bool>>(
    batches: &[Result<Batch, Refusal>],
    known: &mut Option<ProducerId>,
    append: impl Fn(Batch, bool) -> F,
    is_lost: impl Fn(u64) -> L,
) -> Vec<Appended> {
    let producer_of = |batch: &Batch| batch.producer().map(|producer| (producer.id, producer.epoch));
    let mut results: Vec<Appended> = Vec::new();
    while let Some(next) = batches.get(results.len()) {
        if let Err(refusal) = next {
            results.push(Err(refusal.clone()));
            continue;
        }
        let valid: Vec<_> = batches[results.len()..]
            .iter()
            .map_while(|batch| batch.as_ref().ok())
            .take(TOGETHER_MAX)
            .collect();
        let together =
            valid.iter().take_while(|batch| known.is_some() && producer_of(batch) == *known).count();
        let follows = valid[0].producer().is_some() && results.iter().any(Result::is_ok);
        let sent: Vec<_> =
            (0..together.max(1)).map(|index| append(valid[index].clone(), follows || index > 0)).collect();
        for (index, (batch, mut result)) in valid.into_iter().zip(join_all(sent).await).enumerate() {
            let was_too_early = |refusal: &Refusal| {
                refusal.code == ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER || refusal.is_transient()
            };
            if (follows || index > 0) && result.as_ref().is_err_and(was_too_early) {
                let has_waited = result.as_ref().is_err_and(Refusal::is_transient);
                let stored = results.iter().flatten().next_back().map(|stored| stored.offset);
                // The producer could not repeat a lost batch once a later one is stored.
                if has_waited
                    && let Some(offset) = stored
                    && is_lost(offset).await
                {
                    result = Err(lost_batches::refusal());
                } else {
                    result = append(batch.clone(), false).await;
                }
            }
            *known = producer_of(batch).filter(|_| result.is_ok());
            if result.as_ref().is_err_and(Refusal::is_transient) {
                results.resize(batches.len(), result);
                break;
            }
            results.push(result);
        }
    }
    results
}

/// Appends a batch. An overload delays the response, which slows the producer down.
async fn append_one(
    port: &KafkaPort,
    partition: PartitionId,
    batch: Batch,
    survives_refusals: bool,
    deadline: Instant,
) -> Appended {
    loop {
        let result = port.router.append_with_start(partition, batch.clone(), deadline).await;
        let retry_at = Instant::now() + OVERLOAD_BACKOFF;
        match result {
            Ok((offset, first_offset)) => {
                port.metrics.count_bytes(Api::Produce, batch.bytes().len());
                return Ok(Stored { offset, first_offset, append_time_ms: batch.append_time_ms() });
            }
            Err(error) if error.reason == Reason::Overloaded && retry_at < deadline => {
                sleep_until(retry_at).await
            }
            Err(error) => {
                let mut refusal = Refusal::from(error);
                let is_fatal = !survives_refusals && batch.producer().is_some();
                if is_fatal
                    && [ErrorCode::POLICY_VIOLATION, ErrorCode::UNKNOWN_SERVER_ERROR].contains(&refusal.code)
                {
                    refusal.code = ErrorCode::KAFKA_STORAGE_ERROR;
                }
                return Err(refusal);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_records::{BatchBuilder, Record};
    use std::cell::RefCell;

    /// Appends five batches to a partition at which later batches overtake earlier ones, and at which the batch `failing`
    /// times out. Returns the numbers of the stored batches, and the error codes.
    async fn round(is_idempotent: bool, failing: Option<i64>) -> (Vec<i64>, Vec<i16>) {
        let batches = [0, 1, 2, 3, 4].map(|sequence| {
            let mut builder = BatchBuilder::default();
            builder.push(&Record { time_ms: sequence.into(), ..Record::default() });
            Ok(builder.finish(is_idempotent.then_some(Producer { id: 1, epoch: 0, sequence })).unwrap())
        });
        let stored = &RefCell::new(Vec::<i64>::new());
        let append = |batch: Batch, _| async move {
            let number = batch.max_time_ms();
            for _ in number..5 {
                tokio::task::yield_now().await;
            }
            if failing == Some(number) {
                return Err(Refusal::new(ErrorCode::REQUEST_TIMED_OUT, ""));
            }
            if is_idempotent && stored.borrow().last().is_some_and(|last| last + 1 != number) {
                return Err(Refusal::new(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER, ""));
            }
            stored.borrow_mut().push(number);
            Ok(Stored::default())
        };
        let results = append_in_order(&batches, &mut None, append, |_| std::future::ready(false)).await;
        (stored.take(), results.into_iter().map(|result| result.err().unwrap_or_default().code.0).collect())
    }

    #[tokio::test]
    async fn batches_that_were_sent_together_follow_each_other_after_an_outage_unless_one_is_lost() {
        let batches = [0, 1, 2].map(|sequence| {
            let mut builder = BatchBuilder::default();
            builder.push(&Record { time_ms: sequence.into(), ..Record::default() });
            Ok(builder.finish(Some(Producer { id: 1, epoch: 0, sequence })).unwrap())
        });
        let append = |batch: Batch, is_early| async move {
            match is_early {
                true => Err(Refusal::new(ErrorCode::NOT_LEADER_OR_FOLLOWER, "")),
                false => Ok(Stored { offset: batch.max_time_ms().cast_unsigned(), ..Stored::default() }),
            }
        };
        for (is_lost, expected) in [(false, [Some(0), Some(1), Some(2)]), (true, [Some(0), None, None])] {
            let results =
                append_in_order(&batches, &mut Some((1, 0)), append, |_| std::future::ready(is_lost)).await;
            assert_eq!(
                results.into_iter().map(|result| Some(result.ok()?.offset)).collect::<Vec<_>>(),
                expected
            );
        }
    }

    #[tokio::test]
    async fn no_batch_overtakes_a_slow_or_failed_one() {
        for is_idempotent in [false, true] {
            assert_eq!(round(is_idempotent, None).await, (vec![0, 1, 2, 3, 4], vec![0; 5]));
            assert_eq!(round(is_idempotent, Some(0)).await, (vec![], vec![7; 5]));
            assert_eq!(round(is_idempotent, Some(2)).await, (vec![0, 1], vec![0, 0, 7, 7, 7]));
        }
    }
}
