//! Properties of Kafka's frames and record batches that must hold for any input: see [`crate::decoders`].

use afdg_kafka_wire::{Api, Header, Request, Uuid, messages::*};
use afdg_records::{Batch, BatchBuilder, Batches, HEADER_BYTES, Record};
use bytes::Bytes;

/// Checks that a request has no more elements than bytes, and is the same after a round trip.
pub(crate) fn frame(data: &[u8]) {
    let Ok(decoded) = Request::decode(Bytes::copy_from_slice(data)) else { return };
    assert!(decoded.elements <= data.len());
    let again = Request::decode(decoded.header.encode_request(&decoded.request)[1..].concat().into());
    assert_eq!(again.map(|again| (again.header, again.request)), Ok((decoded.header, decoded.request)));
}

pub(crate) fn frames() -> Vec<Vec<u8>> {
    fn topics<P: Clone + Default>() -> Vec<ByTopic<P>> {
        vec![ByTopic { name: "orders".to_owned(), partitions: vec![P::default(); 2] }]
    }
    fn with_ids<P: Clone + Default>() -> Vec<ByNameOrId<P>> {
        vec![ByNameOrId { name: "orders".to_owned(), id: Uuid([7; 16]), partitions: vec![P::default(); 2] }]
    }
    fn resources<C: Clone + Default>() -> Vec<ResourceChange<C>> {
        vec![ResourceChange { resource_type: 2, name: "orders".to_owned(), configs: vec![C::default(); 2] }]
    }
    let of_api = |&api: &Api| {
        let request = match api {
            Api::Produce => ProduceRequest { topics: with_ids(), ..Default::default() }.into(),
            Api::Fetch => FetchRequest { topics: with_ids(), ..Default::default() }.into(),
            Api::OffsetCommit => OffsetCommitRequest { topics: topics(), ..Default::default() }.into(),
            Api::OffsetFetch => {
                let groups = vec![WantedOffsets { topics: Some(topics()), ..Default::default() }];
                OffsetFetchRequest { topics: Some(topics()), groups, ..Default::default() }.into()
            }
            Api::OffsetDelete => OffsetDeleteRequest { topics: topics(), ..Default::default() }.into(),
            Api::DeleteRecords => DeleteRecordsRequest { topics: topics(), ..Default::default() }.into(),
            Api::DeleteTopics => {
                let topics = vec![TopicToDelete { name: None, id: Uuid([7; 16]) }];
                DeleteTopicsRequest { topics, names: vec!["orders".to_owned()], timeout_ms: 1 }.into()
            }
            Api::CreatePartitions => {
                let assignments = Some(vec![NewPartitionAssignment { brokers: vec![1, 2] }]);
                let topics = vec![NewPartitions { assignments, ..Default::default() }];
                CreatePartitionsRequest { topics, ..Default::default() }.into()
            }
            Api::AlterConfigs => AlterConfigsRequest { resources: resources(), validate_only: true }.into(),
            Api::IncrementalAlterConfigs => {
                IncrementalAlterConfigsRequest { resources: resources(), validate_only: true }.into()
            }
            Api::DescribeTopicPartitions => {
                let (topics, cursor) = (vec![TopicName::default(); 2], Nullable(Some(Default::default())));
                DescribeTopicPartitionsRequest { topics, cursor, partitions_max: 1 }.into()
            }
            _ => api.default_request(),
        };
        api.versions().map(move |version| {
            let header = Header { api, version, correlation_id: 1, client_id: "test".to_owned() };
            header.encode_request(&request)[1..].concat()
        })
    };
    Api::ALL.iter().flat_map(of_api).collect()
}

/// Checks that consumers can read all records of an accepted batch.
pub(crate) fn batch(data: &[u8]) {
    Batches(Bytes::copy_from_slice(data)).for_each(drop);
    // Without the right length and checksum, hardly any input would reach the records.
    let mut data = data.to_vec();
    if data.len() >= HEADER_BYTES {
        let (length, checksum) = (data.len() as u32 - 12, crc32c::crc32c(&data[21..]));
        data[8..12].copy_from_slice(&length.to_be_bytes());
        data[17..21].copy_from_slice(&checksum.to_be_bytes());
    }
    let Ok(batch) = Batch::validate(data.into()) else { return };
    assert_eq!(batch.records().map(|records| records.flatten().count()), Ok(batch.count() as usize));
    assert_eq!(Batch::validate(batch.bytes().clone()), Ok(batch));
}

pub(crate) fn batches() -> Vec<Vec<u8>> {
    let mut builder = BatchBuilder::default();
    let headers = vec![afdg_records::Header { name: "name".into(), value: None }];
    builder.push(&Record {
        key: Some("key".into()),
        value: Some("value".into()),
        headers,
        ..Record::default()
    });
    builder.push(&Record { time_ms: 5, ..Record::default() });
    builder.finish(None).iter().map(|batch| batch.bytes().to_vec()).collect()
}
