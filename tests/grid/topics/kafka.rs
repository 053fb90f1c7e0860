//! Records on the Kafka port. `tests/e2e/kafka_port` checks it with independent clients.

use afdg_kafka_wire::{ErrorCode, Header, Message, Uuid, messages::*};
use afdg_proto::pb::v1::{self, read_request::Source, topics_client::TopicsClient};
use afdg_records::{BatchBuilder, Batches, Producer, Record};
use afdg_tests::PATIENCE;
use anyhow::{Result, ensure};
use std::ops::Range;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

struct Client(TcpStream);

impl Client {
    async fn connect(address: &str) -> Result<Self> {
        Ok(Self(TcpStream::connect(address).await?))
    }

    async fn send<M: Message>(&mut self, request: M) -> Result<()> {
        Ok(self.0.write_all(&header::<M>().encode_request(&request.into()).concat()).await?)
    }

    async fn receive<M: Message>(&mut self) -> Result<M::Response> {
        let mut frame = vec![0; self.0.read_u32().await? as usize];
        self.0.read_exact(&mut frame).await?;
        Ok(header::<M>().decode_response::<M>(frame.into())?)
    }

    async fn ask<M: Message>(&mut self, request: M) -> Result<M::Response> {
        self.send(request).await?;
        self.receive::<M>().await
    }

    async fn create_topic(&mut self, name: &str) -> Result<Uuid> {
        let topics = Some(vec![WantedTopic { name: Some(name.to_owned()), ..Default::default() }]);
        let first_use = MetadataRequest { topics, ..Default::default() };
        let created = async {
            loop {
                let topic = self.ask(first_use.clone()).await?.topics.remove(0);
                if topic.error == ErrorCode::NONE {
                    return Ok(topic.id);
                }
            }
        };
        timeout(PATIENCE, created).await?
    }

    /// Sends a request for each sequence number, without waiting. The record's time is that number.
    async fn produce(&mut self, topic: Uuid, sequences: Range<u32>) -> Result<()> {
        for sequence in sequences {
            let mut builder = BatchBuilder::default();
            builder.push(&Record { time_ms: sequence.into(), ..Record::default() });
            let batch = builder.finish(Some(Producer { id: 1, epoch: 0, sequence })).unwrap();
            let topics = topics(topic, ProducePartition { index: 0, records: Some(batch.bytes().clone()) });
            self.send(ProduceRequest { acks: -1, timeout_ms: 30_000, topics, transactional_id: None })
                .await?;
        }
        Ok(())
    }

    async fn expect_offsets(&mut self, offsets: Range<u32>) -> Result<()> {
        for offset in offsets {
            let response = self.receive::<ProduceRequest>().await?;
            ensure!(response.topics[0].partitions[0].base_offset == i64::from(offset), "{response:?}");
        }
        Ok(())
    }
}

fn header<M: Message>() -> Header {
    Header { api: M::API, version: *M::API.versions().end(), correlation_id: 1, client_id: String::new() }
}

fn topics<P>(id: Uuid, partition: P) -> Vec<ByNameOrId<P>> {
    vec![ByNameOrId { name: String::new(), id, partitions: vec![partition] }]
}

fn fetch(topic: Uuid, offset: i64) -> FetchRequest {
    let topics = topics(topic, FetchPartition { offset, max_bytes: i32::MAX, ..Default::default() });
    FetchRequest { max_wait_ms: 60_000, min_bytes: 1, topics, ..Default::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_does_not_wait_with_many_records_in_memory() -> Result<()> {
    let (grid, _folder) = afdg_tests::grid(|options| options.kafka = Some("127.0.0.1:0".to_owned())).await?;
    let mut client = Client::connect(&grid.kafka_address().unwrap()).await?;
    let topic = client.create_topic("orders").await?;
    let mut builder = BatchBuilder::default();
    builder.push(&Record { value: Some(vec![0; 100_000].into()), ..Record::default() });
    let records = Some(builder.finish(None).unwrap().bytes().clone());
    let topics = topics(topic, ProducePartition { index: 0, records });
    client.send(ProduceRequest { acks: -1, timeout_ms: 30_000, topics, transactional_id: None }).await?;
    client.expect_offsets(0..1).await?;
    // Only a consumer that has reached the end waits.
    client.ask(fetch(topic, 0)).await?;
    let fetched =
        timeout(PATIENCE * 3 / 4, client.ask(FetchRequest { min_bytes: 1 << 20, ..fetch(topic, 0) }));
    assert!(fetched.await??.topics[0].partitions[0].records.len() > 100_000);
    grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn pipelined_batches_are_stored_once_and_in_order_when_a_leader_and_a_connection_fail() -> Result<()> {
    let (mut grid, _folder) = afdg_tests::grid(|options| {
        options.kafka = Some("127.0.0.1:0".to_owned());
        options.size.regions = Some(1);
    })
    .await?;
    let address = grid.kafka_address().unwrap();
    let mut client = Client::connect(&address).await?;
    let topic = client.create_topic("orders").await?;

    client.produce(topic, 0..5).await?;
    grid.stop_node(&grid.busiest_node().unwrap().0).await?;
    client.expect_offsets(0..5).await?;

    // The repeated batches race with those of the lost connection.
    client.produce(topic, 5..10).await?;
    client = Client::connect(&address).await?;
    client.produce(topic, 5..10).await?;
    client.expect_offsets(5..10).await?;
    let fetched = client.ask(fetch(topic, 0)).await?.topics.remove(0).partitions.remove(0);
    let times: Vec<_> = Batches(fetched.records).map(|batch| batch.unwrap().max_time_ms()).collect();
    assert_eq!(times, Vec::from_iter(0..10));

    client.send(fetch(topic, 10)).await?;
    let (ended, ()) = tokio::join!(client.receive::<FetchRequest>(), grid.stop());
    assert!(ended.is_err(), "the drain has not closed the connection");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn backlogs_and_new_records_all_advance_for_a_client_that_does_not_rotate_its_partitions() -> Result<()>
{
    let (grid, _folder) = afdg_tests::grid(|options| options.kafka = Some("127.0.0.1:0".to_owned())).await?;
    let mut client = Client::connect(&grid.kafka_address().unwrap()).await?;
    let mut request = FetchRequest { max_bytes: 1, topics: Vec::new(), ..fetch(Uuid::ZERO, 0) };
    for (name, records) in [("a", 20), ("b", 20), ("c", 20), ("d", 20), ("small", 0)] {
        let topic = client.create_topic(name).await?;
        client.produce(topic, 0..records).await?;
        client.expect_offsets(0..records).await?;
        request.topics.extend(fetch(topic, 0).topics);
    }
    let offsets = |request: &FetchRequest| {
        Vec::from_iter(request.topics.iter().map(|topic| topic.partitions[0].offset))
    };
    for round in 0..4 {
        client.produce(request.topics[4].id, round..round + 1).await?;
        client.expect_offsets(round..round + 1).await?;
        for _ in 0..2 {
            let response = client.ask(request.clone()).await?;
            for (wanted, fetched) in request.topics.iter_mut().zip(response.topics) {
                wanted.partitions[0].offset += Batches(fetched.partitions[0].records.clone()).count() as i64;
            }
        }
        assert_eq!(offsets(&request)[4], i64::from(round) + 1);
    }
    assert_eq!(offsets(&request), [1, 1, 1, 1, 4]);
    grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_id_of_a_deleted_topic_does_not_reach_a_new_topic_with_its_name() -> Result<()> {
    let (grid, _folder) = afdg_tests::grid(|options| options.kafka = Some("127.0.0.1:0".to_owned())).await?;
    let address = grid.kafka_address().unwrap();
    let (mut client, mut waiting) = (Client::connect(&address).await?, Client::connect(&address).await?);
    let old = client.create_topic("orders").await?;
    waiting.send(fetch(old, 0)).await?;
    let topics = vec![TopicToDelete { id: old, name: None }];
    client.ask(DeleteTopicsRequest { topics, timeout_ms: 30_000, ..Default::default() }).await?;
    let new = client.create_topic("orders").await?;
    client.produce(new, 0..1).await?;
    client.expect_offsets(0..1).await?;

    for response in [waiting.receive::<FetchRequest>().await?, client.ask(fetch(old, 0)).await?] {
        let topic = &response.topics[0];
        assert_eq!((topic.id, topic.partitions[0].error), (old, ErrorCode::UNKNOWN_TOPIC_ID));
    }
    client.produce(old, 1..2).await?;
    let refused = client.receive::<ProduceRequest>().await?;
    assert_eq!(refused.topics[0].partitions[0].error, ErrorCode::UNKNOWN_TOPIC_ID);
    grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bulk_reader_sees_each_record_once_and_the_current_end() -> Result<()> {
    let (grid, _folder) = afdg_tests::grid(|options| options.kafka = Some("127.0.0.1:0".to_owned())).await?;
    Client::connect(&grid.kafka_address().unwrap()).await?.create_topic("orders").await?;
    let mut topics = TopicsClient::connect(grid.endpoint().to_owned()).await?;
    let records = vec![v1::Record { value: Some(vec![0; 100_000].into()), ..Default::default() }; 4];
    let publish =
        v1::PublishRequest { topic: "orders".to_owned(), partition: Some(0), records, producer: None };
    let source = Some(Source::Partition(v1::TopicPartition { topic: "orders".to_owned(), partition: 0 }));
    topics.publish(publish.clone()).await?;
    // Each read leaves records, which the extension loads before the next ones are published.
    for next in [0, 4, 8, 12] {
        topics.publish(publish.clone()).await?;
        let from = Some(v1::read_request::From::Offset(next));
        let request =
            v1::ReadRequest { source: source.clone(), from, bytes_max: 500_000, ..Default::default() };
        let page = topics.read(request).await?.into_inner();
        assert!(page.records.iter().map(|record| record.offset).eq(next..next + 4));
        assert_eq!(page.end_offset, next + 8);
    }
    grid.stop().await;
    Ok(())
}
