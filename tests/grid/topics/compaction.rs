//! Compacted topics, with a killed leader, a split, a restore and changes of their policy.

use afdg_backup::{Actor, Grid, Repository, RestoreOptions, create, restore};
use afdg_dev_grid::{DevGrid, Size};
use afdg_kafka_wire::{
    Header, Message,
    messages::{ByNameOrId, ByTopic, DeleteRecordsRequest, ListOffsetsRequest, OffsetQuery, RecordsToDelete},
};
use afdg_proto::pb::{
    admin::{
        self, Cleanup, CreateTopicRequest, DescribeTopicRequest, PartitionState, TopicLimits, TopicOptions,
        UpdateTopicRequest,
    },
    v1::{
        Producer, PublishRequest, ReadRequest, ReadResponse, Record, RecordHeader, TopicPartition,
        read_request::{From, Source},
        topics_client::TopicsClient,
    },
};
use afdg_tests::{client::Client, cluster::Cluster, eventually, until};
use anyhow::{Context, Result, ensure};
use std::ops::Range;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tonic::transport::Channel;

const TOPIC: &str = "totals";
/// The second of two partitions, which a split moves.
const PARTITION: u32 = 1;
/// More than one operation compacts.
const KEYS: u64 = 300;
/// Kafka's query for the record with the latest time.
const LATEST_TIME: i64 = -3;

struct Api(Channel);

/// Returns the record that gets this offset. Every seventh one is a tombstone. Times grow with the key.
fn record(offset: u64) -> Record {
    Record {
        key: Some((offset % KEYS).to_string().into()),
        value: (!offset.is_multiple_of(7)).then(|| format!("{offset:100}").into()),
        headers: vec![RecordHeader { name: "h".into(), value: Some(offset.to_string().into()) }],
        time_ms: 1_000 + (offset % KEYS) as i64,
        offset,
    }
}

fn at_once(cleanup: Cleanup) -> TopicOptions {
    TopicOptions {
        cleanup: cleanup.into(),
        compact_after_ms: Some(0),
        compact_within_ms: Some(0),
        ..Default::default()
    }
}

impl Api {
    async fn connect(grid: &DevGrid) -> Result<Self> {
        Ok(Self(Client::connect(&grid.endpoint()).await?.channel()))
    }

    fn admin(&self) -> admin::topics_client::TopicsClient<Channel> {
        admin::topics_client::TopicsClient::new(self.0.clone())
    }

    async fn create(&self, options: TopicOptions) -> Result<()> {
        let [name, actor, reason] = [TOPIC, "ann", "a test"].map(str::to_owned);
        let request = CreateTopicRequest {
            name,
            partitions: 2,
            options: Some(options),
            actor,
            reason,
            ..Default::default()
        };
        Ok(self.admin().create_topic(request).await.map(drop)?)
    }

    async fn update(&self, options: TopicOptions, retain_ms: Option<u64>) -> Result<()> {
        let [name, actor, reason] = [TOPIC, "ann", "a test"].map(str::to_owned);
        let limits = Some(TopicLimits { retain_ms, ..Default::default() });
        let request =
            UpdateTopicRequest { name, options: Some(options), limits, actor, reason, partitions: 0 };
        Ok(self.admin().update_topic(request).await.map(drop)?)
    }

    async fn state(&self) -> Result<PartitionState> {
        let described = self.admin().describe_topic(DescribeTopicRequest { name: TOPIC.into() }).await?;
        Ok(described.into_inner().partitions.remove(PARTITION as usize))
    }

    async fn publish_records(&self, records: Vec<Record>) -> Result<()> {
        let offset = records[0].offset;
        let producer = Some(Producer { id: 1, epoch: 0, sequence: offset as u32 });
        let request = PublishRequest { topic: TOPIC.into(), partition: Some(PARTITION), records, producer };
        let publish = async || Ok(TopicsClient::new(self.0.clone()).publish(request.clone()).await?);
        ensure!(eventually(publish).await?.into_inner().offset == offset, "the records have other offsets");
        Ok(())
    }

    /// Publishes batches of 100 records.
    async fn publish(&self, offsets: Range<u64>) -> Result<()> {
        for start in offsets.clone().step_by(100) {
            self.publish_records((start..offsets.end.min(start + 100)).map(record).collect()).await?;
        }
        Ok(())
    }

    async fn read(&self, from: From, bytes_max: u32, wait_ms: u32) -> Result<ReadResponse> {
        let source = Some(Source::Partition(TopicPartition { topic: TOPIC.into(), partition: PARTITION }));
        let request = ReadRequest { source, from: Some(from), bytes_max, wait_ms, ..Default::default() };
        Ok(TopicsClient::new(self.0.clone()).read(request).await?.into_inner())
    }

    /// Reads in small pages, and waits for records up to the end of `offsets`.
    async fn follow(&self, mut offsets: Range<u64>) -> Result<Vec<Record>> {
        let mut records: Vec<Record> = Vec::new();
        while !offsets.is_empty() {
            let page = eventually(async || {
                let page = self.read(From::Offset(offsets.start), 5_000, 500).await?;
                ensure!(page.next_offset > offsets.start, "there is no record from offset {}", offsets.start);
                Ok(page)
            })
            .await?;
            offsets.start = page.next_offset;
            records.extend(page.records);
        }
        ensure!(records.is_sorted_by(|first, second| first.offset < second.offset), "offsets don't increase");
        Ok(records)
    }

    /// Waits until the partition has exactly these records.
    async fn until_left(&self, offsets: impl IntoIterator<Item = u64>) -> Result<()> {
        let expected: Vec<_> = offsets.into_iter().map(record).collect();
        until("only the expected records are left", async || {
            let state = self.state().await?;
            Ok(self.follow(state.first_offset..state.end_offset).await? == expected)
        })
        .await
    }

    async fn first_with_time(&self, time_ms: u64) -> Result<Option<u64>> {
        Ok(self.read(From::TimeMs(time_ms), 1, 0).await?.records.first().map(|record| record.offset))
    }
}

async fn ask_kafka<M: Message>(grid: &DevGrid, request: M) -> Result<M::Response> {
    let mut socket = TcpStream::connect(grid.kafka_address().context("no Kafka port")?).await?;
    let header = Header {
        api: M::API,
        version: *M::API.versions().end(),
        correlation_id: 1,
        client_id: String::new(),
    };
    socket.write_all(&header.encode_request(&request.into()).concat()).await?;
    let mut frame = vec![0; socket.read_u32().await? as usize];
    socket.read_exact(&mut frame).await?;
    Ok(header.decode_response::<M>(frame.into())?)
}

async fn offset_of_latest_time(grid: &DevGrid) -> Result<i64> {
    let partitions =
        vec![OffsetQuery { index: PARTITION as i32, time_ms: LATEST_TIME, ..Default::default() }];
    let topics = vec![ByNameOrId { name: TOPIC.into(), partitions, ..Default::default() }];
    Ok(ask_kafka(grid, ListOffsetsRequest { topics, timeout_ms: 30_000, ..Default::default() }).await?.topics
        [0]
    .partitions[0]
        .offset)
}

async fn delete_before(grid: &DevGrid, offset: i64) -> Result<()> {
    let topics = vec![ByTopic {
        name: TOPIC.into(),
        partitions: vec![RecordsToDelete { index: PARTITION as i32, offset }],
    }];
    let response = ask_kafka(grid, DeleteRecordsRequest { topics, timeout_ms: 30_000 }).await?;
    ensure!(response.topics[0].partitions[0].low_watermark == offset, "{response:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_newest_records_survive_a_killed_leader_a_split_and_a_restore() -> Result<()> {
    let (mut grid, _folder) = afdg_tests::grid(|options| options.size.regions = Some(1)).await?;
    let api = Api::connect(&grid).await?;
    api.create(at_once(Cleanup::Compact)).await?;
    api.publish(0..900).await?;
    api.until_left(600..900).await?;
    let faults = async {
        api.publish(900..1_500).await?;
        let leader = grid.leader_of(1).context("no leader")?;
        grid.stop_node(&leader).await?;
        api.publish(1_500..2_000).await?;
        grid.start_node(&leader).await?;
        let cluster = Cluster::new(&grid.endpoint())?;
        cluster.until_whole(3).await?;
        cluster.split(1).await?;
        // Only half of the keys are overwritten after the split.
        api.publish(2_000..2_150).await
    };
    let ((), followed) = tokio::try_join!(faults, api.follow(0..2_150))?;
    assert!(followed.iter().all(|read| *read == record(read.offset)));
    assert_eq!(followed[followed.len() - KEYS as usize].offset, 1_850);
    api.until_left(1_850..2_150).await?;
    assert!(api.state().await?.stored_bytes < 250 * KEYS);

    let repository = Repository::in_memory();
    let manifest = create(&Grid::new(api.0.clone(), None), &repository, false).await?;
    grid.stop().await;
    let size = Size { catalogs: Some(1), nodes: Some(1), regions: Some(3) };
    let (grid, _folder) = afdg_tests::grid(|options| options.size = size).await?;
    let api = Api::connect(&grid).await?;
    let actor = Actor { actor: "ann".into(), reason: "a test".into() };
    let options = RestoreOptions { actor, allow_missing_types: true, ..Default::default() };
    restore(&Grid::new(api.0.clone(), None), &repository, &manifest, &options).await?;
    api.until_left(1_850..2_150).await?;
    // The last record is a tombstone, which has to stay.
    api.publish(2_150..2_206).await?;
    api.update(TopicOptions { tombstone_retain_ms: Some(1), ..Default::default() }, None).await?;
    api.until_left((1_906..2_205_u64).filter(|offset| !offset.is_multiple_of(7)).chain([2_205])).await?;
    grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_and_deletions_cross_compacted_records_under_each_policy() -> Result<()> {
    let (grid, _folder) = afdg_tests::grid(|options| {
        options.size = Size { catalogs: Some(1), nodes: Some(1), regions: Some(1) };
        options.kafka = Some("127.0.0.1:0".to_owned());
    })
    .await?;
    let api = Api::connect(&grid).await?;
    api.create(at_once(Cleanup::Delete)).await?;
    api.publish(0..400).await?;
    assert_eq!(offset_of_latest_time(&grid).await?, 299);
    // Within a batch, and after the record with the latest time.
    delete_before(&grid, 350).await?;
    assert_eq!((offset_of_latest_time(&grid).await?, api.first_with_time(1).await?), (399, Some(350)));
    assert_eq!(api.first_with_time(1_100).await?, None);
    assert!(api.read(From::Offset(349), 1, 0).await.is_err());

    let keyless = Record { key: None, ..record(400) };
    api.publish_records(vec![keyless.clone()]).await?;
    api.publish(401..1_000).await?;
    api.update(at_once(Cleanup::CompactAndDelete), None).await?;
    let compacted: Vec<_> = [keyless].into_iter().chain((700..1_000).map(record)).collect();
    until("the old records are compacted", async || Ok(api.follow(350..1_000).await? == compacted)).await?;
    assert_eq!((offset_of_latest_time(&grid).await?, api.first_with_time(1_200).await?), (899, Some(800)));
    assert_eq!(api.read(From::Offset(401), 1, 0).await?.records, [record(700)]);

    // A read of the segment follows the compacted records, whether or not the node has compacted some of it.
    api.update(at_once(Cleanup::Delete), None).await?;
    api.publish(1_000..1_001).await?;
    let whole = api.read(From::Offset(350), 1 << 20, 0).await?;
    assert_eq!((whole.records.last(), whole.next_offset), (Some(&record(1_000)), 1_001));
    let bytes = api.state().await?.stored_bytes;
    delete_before(&grid, 950).await?;
    api.until_left(950..1_001).await?;
    until("the deleted records are removed", async || Ok(api.state().await?.stored_bytes < bytes / 4))
        .await?;
    assert_eq!(offset_of_latest_time(&grid).await?, 1_000);

    api.update(at_once(Cleanup::CompactAndDelete), Some(1)).await?;
    until("retention has deleted everything", async || {
        let state = api.state().await?;
        Ok((state.first_offset, state.stored_bytes) == (1_001, 0))
    })
    .await?;
    grid.stop().await;
    Ok(())
}
