//! The Kafka port while servers stop. `tests/e2e/check_kafka.py` checks it with independent clients.

use afdg_kafka_wire::{ErrorCode, Header, Message, messages::*};
use afdg_records::{BatchBuilder, Batches, Producer, Record};
use afdg_tests::PATIENCE;
use anyhow::{Result, ensure};
use std::ops::Range;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

const TOPIC: &str = "orders";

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

    async fn create_topic(&mut self) -> Result<()> {
        let topics = Some(vec![TopicName { name: TOPIC.to_owned() }]);
        let first_use = MetadataRequest { topics, ..Default::default() };
        let created =
            async { while self.ask(first_use.clone()).await.unwrap().topics[0].error != ErrorCode::NONE {} };
        Ok(timeout(PATIENCE, created).await?)
    }

    /// Sends a request for each sequence number, without waiting. The record's time is that number.
    async fn produce(&mut self, sequences: Range<u32>) -> Result<()> {
        for sequence in sequences {
            let mut builder = BatchBuilder::default();
            builder.push(&Record { time_ms: sequence.into(), ..Record::default() });
            let batch = builder.finish(Some(Producer { id: 1, epoch: 0, sequence })).unwrap();
            let topics = topics(ProducePartition { index: 0, records: Some(batch.bytes().clone()) });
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

fn topics<P>(partition: P) -> Vec<ByTopic<P>> {
    vec![ByTopic { name: TOPIC.to_owned(), partitions: vec![partition] }]
}

fn fetch(offset: i64) -> FetchRequest {
    let topics = topics(FetchPartition { offset, max_bytes: i32::MAX, ..Default::default() });
    FetchRequest { max_wait_ms: 60_000, min_bytes: 1, topics, ..Default::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_does_not_wait_with_many_records_in_memory() -> Result<()> {
    let (grid, _folder) = afdg_tests::grid(|options| options.kafka = Some("127.0.0.1:0".to_owned())).await?;
    let mut client = Client::connect(&grid.kafka_address().unwrap()).await?;
    client.create_topic().await?;
    let mut builder = BatchBuilder::default();
    builder.push(&Record { value: Some(vec![0; 100_000].into()), ..Record::default() });
    let records = Some(builder.finish(None).unwrap().bytes().clone());
    let topics = topics(ProducePartition { index: 0, records });
    client.send(ProduceRequest { acks: -1, timeout_ms: 30_000, topics, transactional_id: None }).await?;
    client.expect_offsets(0..1).await?;
    // Only a consumer that has reached the end waits.
    client.ask(fetch(0)).await?;
    let fetched = timeout(PATIENCE * 3 / 4, client.ask(FetchRequest { min_bytes: 1 << 20, ..fetch(0) }));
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
    client.create_topic().await?;

    client.produce(0..5).await?;
    grid.stop_node(&grid.busiest_node().unwrap().0).await?;
    client.expect_offsets(0..5).await?;

    // The repeated batches race with those of the lost connection.
    client.produce(5..10).await?;
    client = Client::connect(&address).await?;
    client.produce(5..10).await?;
    client.expect_offsets(5..10).await?;
    let fetched = client.ask(fetch(0)).await?.topics.remove(0).partitions.remove(0);
    let times: Vec<_> = Batches(fetched.records).map(|batch| batch.unwrap().max_time_ms()).collect();
    assert_eq!(times, Vec::from_iter(0..10));

    client.send(fetch(10)).await?;
    let (ended, ()) = tokio::join!(client.receive::<FetchRequest>(), grid.stop());
    assert!(ended.is_err(), "the drain has not closed the connection");
    Ok(())
}
