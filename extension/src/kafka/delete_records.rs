//! `DeleteRecords`, which raises the first offsets of partitions.

use super::{
    KafkaPort,
    errors::Refusal,
    limits::deadline,
    lookup::check_name,
    topics::{Administration, actor, reason},
};
use crate::access::Who;
use afdg_kafka_wire::{ErrorCode, Header, messages::*};
use afdg_proto::pb::{
    admin::BulkCommand,
    internal::{RecordActionRequest, record_action_request::Action},
};
use afdg_types::topics::{PartitionId, Topic};
use futures::{StreamExt, stream};
use tokio::time::Instant;

/// Maximum number of partitions in which one request deletes at the same time.
const CONCURRENT_MAX: usize = 64;
/// The end of the names of the topics that Kafka Streams empties every 30 seconds.
const REPARTITION_SUFFIX: &str = "-repartition";

#[derive(Clone, Copy)]
struct Deletion {
    partition: PartitionId,
    /// `None` stands for the end.
    before: Option<u64>,
}

pub(super) async fn delete_records(
    port: &KafkaPort,
    who: &Who,
    header: &Header,
    request: DeleteRecordsRequest,
) -> DeleteRecordsResponse {
    let administration = Administration::begin(port, who, deadline(request.timeout_ms)).await;
    let mut topics = Vec::new();
    for ByTopic { name, partitions } in request.topics {
        let topic = find(&administration, &name).map_err(|refusal| refusal.code);
        let deletions: Vec<_> = partitions.iter().map(|wanted| parse(&topic, wanted)).collect();
        let recorded = record(port, &administration, audit_record(who, header, &name, &deletions)).await;
        let (mut pending, recorded) = (Vec::new(), recorded.map_err(|refusal| refusal.code));
        for (wanted, deletion) in partitions.iter().zip(deletions) {
            let deletion = deletion.and_then(|deletion| recorded.map(|()| deletion));
            pending.push(delete(port, &administration, wanted.index, deletion));
        }
        let partitions = stream::iter(pending).buffered(CONCURRENT_MAX).collect().await;
        topics.push(ByTopic { name, partitions });
    }
    DeleteRecordsResponse { topics, ..Default::default() }
}

fn find(administration: &Administration, name: &str) -> Result<Topic, Refusal> {
    check_name(name)?;
    administration.topic(name)
}

fn parse(topic: &Result<Topic, ErrorCode>, wanted: &RecordsToDelete) -> Result<Deletion, ErrorCode> {
    let topic = topic.as_ref().map_err(|code| *code)?;
    let partition =
        topic.partition(wanted.index.cast_unsigned()).map_err(|error| Refusal::from(error).code)?;
    match wanted.offset {
        _ if !topic.options.cleanup.deletes() => Err(ErrorCode::POLICY_VIOLATION),
        -1 => Ok(Deletion { partition, before: None }),
        offset @ 0.. => Ok(Deletion { partition, before: Some(offset.cast_unsigned()) }),
        _ => Err(ErrorCode::OFFSET_OUT_OF_RANGE),
    }
}

/// Returns the record for the deletions in one topic, or `None` if all of them are refused.
fn audit_record(
    who: &Who,
    header: &Header,
    topic: &str,
    deletions: &[Result<Deletion, ErrorCode>],
) -> Option<RecordActionRequest> {
    let Deletion { partition, before } = deletions.iter().flatten().next()?;
    let before = before.map_or_else(|| "its end".to_owned(), |offset| format!("offset {offset}"));
    let mut actor = actor(header);
    who.sign(&mut actor);
    Some(RecordActionRequest {
        actor,
        reason: reason(header),
        action: Action::DeleteRecords.into(),
        count: deletions.iter().flatten().count() as u32,
        first: format!("{topic}/{} before {before}", partition.index),
        filter: String::new(),
        // Kafka Streams would displace all other records within hours. As parts of one command, a client's later
        // deletions are only in the catalog's log.
        command: topic.ends_with(REPARTITION_SUFFIX).then_some(BulkCommand { id: 1, total: 1 }),
    })
}

/// Adds an entry to the audit log. Precedes the deletions, so that there is none without an entry.
async fn record(
    port: &KafkaPort,
    administration: &Administration<'_>,
    record: Option<RecordActionRequest>,
) -> Result<(), Refusal> {
    let Some(record) = record else { return Ok(()) };
    let within = administration.deadline()?.saturating_duration_since(Instant::now());
    Ok(port.directory.catalog.record_action(record, within).await?)
}

async fn delete(
    port: &KafkaPort,
    administration: &Administration<'_>,
    index: i32,
    deletion: Result<Deletion, ErrorCode>,
) -> DeletedRecords {
    let deleted = async {
        let Deletion { partition, before } = deletion?;
        let deadline = administration.deadline().map_err(|refusal| refusal.code)?;
        port.router
            .delete_records(partition, before, deadline)
            .await
            .map_err(|error| Refusal::from(error).code)
    };
    match deleted.await {
        Ok(first) => DeletedRecords { index, low_watermark: first.cast_signed(), error: ErrorCode::NONE },
        Err(error) => DeletedRecords { index, error, ..Default::default() },
    }
}
