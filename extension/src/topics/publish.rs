//! Turns a client's records into a batch, and appends it to a partition.

use super::TopicDirectory;
use crate::access::Who;
use afdg_proto::pb::v1::{self, PublishRequest, PublishResponse};
use afdg_records::{Batch, BatchBuilder, BatchError, HEADERS_MAX, Header, Producer, Record};
use afdg_types::{
    GridError,
    access::TopicUse,
    topics::{BATCH_BYTES_MAX, RECORD_BYTES_MAX, key_hash},
};
use tokio::time::Instant;

pub(super) async fn publish(
    directory: &TopicDirectory,
    who: &Who,
    request: PublishRequest,
    deadline: Instant,
) -> Result<PublishResponse, GridError> {
    let (PublishRequest { topic, partition, records, producer }, router) =
        (request, directory.router.for_holder(who.holder()));
    directory.access.check_topic(who, &topic, TopicUse::Publish)?;
    let producer = producer.map(check_producer).transpose()?;
    let hashes: Vec<_> = records.iter().filter_map(|record| record.key.as_deref()).map(key_hash).collect();
    // Before any wait, because decoded records can be many times larger than their batch.
    let batch = encode(records, producer, router.now_ms())?;
    let mut topic = directory.find(&topic, deadline).await?;
    let mut by_key = hashes.into_iter().map(|hash| hash % topic.partitions);
    let partition = match (partition, by_key.next()) {
        (Some(index), _) => index,
        (None, Some(index)) if by_key.all(|other| other == index) => index,
        (None, Some(_)) => {
            let text =
                "the keys belong to different partitions; send a request for each key, or set 'partition'";
            return Err(GridError::malformed("records", text));
        }
        (None, None) => match producer {
            // A repeat has to reach the same partition, even if partitions were added meanwhile.
            Some(producer) => (producer.id % u64::from(topic.partitions - topic.added_partitions)) as u32,
            None => (router.random_u64() % u64::from(topic.partitions)) as u32,
        },
    };
    let id = directory.find_partition(&mut topic, partition, deadline).await?;
    // The batch is not compressed, so this costs less than its encoding did, and needs no other thread.
    let batch = batch.admit(&topic.options, router.now_ms())?;
    Ok(PublishResponse { partition, offset: router.append(id, batch, deadline).await? })
}

fn check_producer(v1::Producer { id, epoch, sequence }: v1::Producer) -> Result<Producer, GridError> {
    if id >= 1 << 63 || epoch >= 1 << 15 || sequence >= 1 << 31 {
        let text = "a producer's id must be below 2^63, its epoch below 2^15, and its sequence below 2^31";
        return Err(GridError::malformed("producer", text));
    }
    Ok(Producer { id, epoch: epoch as u16, sequence })
}

/// Returns a batch that would pass [`Batch::validate`].
fn encode(records: Vec<v1::Record>, producer: Option<Producer>, now_ms: u64) -> Result<Batch, GridError> {
    let mut batch = BatchBuilder::default();
    for v1::Record { key, value, headers, time_ms, offset } in records {
        if headers.len() > HEADERS_MAX {
            return Err(GridError::malformed(
                "headers",
                format!("a record has at most {HEADERS_MAX} headers"),
            ));
        }
        let time_ms = match time_ms {
            ..0 => {
                return Err(GridError::malformed(
                    "time_ms",
                    "a record's time can't be negative; 0 means now",
                ));
            }
            0 => now_ms as i64,
            given => given,
        };
        let headers = headers
            .into_iter()
            .map(|header| Header { name: header.name.into(), value: header.value })
            .collect();
        let record = Record { offset, time_ms, key, value, headers };
        if record.bytes() > RECORD_BYTES_MAX {
            return Err(BatchError::TooLarge { what: "a record", bytes_max: RECORD_BYTES_MAX }.into());
        }
        batch.push(&record);
        if batch.bytes() > BATCH_BYTES_MAX {
            return Err(BatchError::TooLarge {
                what: "the batch of all records",
                bytes_max: BATCH_BYTES_MAX,
            }
            .into());
        }
    }
    batch.finish(producer).ok_or_else(|| GridError::malformed("records", "the request has no records"))
}
