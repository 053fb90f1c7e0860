//! Backups of topics under load, restored into clusters with other regions.

use crate::changes::{
    backups::{restore_into, start_later},
    connect, program,
};
use afdg_backup::{Grid, Manifest, Repository, create};
use afdg_proto::pb::{
    admin::{
        self, CreateTopicRequest, DeleteTopicRequest, ListNodesRequest, ListRegionsRequest, TopicLimits,
        cluster_client::ClusterClient,
    },
    v1::{
        CommitRequest, Position, Producer, PublishRequest, ReadRequest, ReadResponse, Record, TopicPartition,
        read_request::{From, Source},
        topics_client::TopicsClient,
    },
};
use afdg_tests::{
    client::Client,
    ticker::{
        ticker,
        v1::{TickRequest, Ticks},
    },
    until,
};
use anyhow::{Context, Result};
use bytes::Bytes;
use futures::future::try_join_all;
use std::{convert::Infallible, fs, os::unix::fs::FileExt, path::Path};

const TICKERS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
/// The tickers' topics and their partitions.
const TICKED: [(&str, u32); 2] = [("single", 1), ("spread", 3)];
/// Together, the large records need several responses of a snapshot.
const LARGE_RECORDS: u32 = 5;
const LARGE_BYTES: usize = 300_000;
/// Less than the time until the restore.
const RETAIN_MS: u64 = 3_600_000;

/// Returns the topic's id.
async fn create_topic(client: &Client, name: &str, partitions: u32, retain_ms: u64) -> Result<u64> {
    let limits = Some(TopicLimits { retain_ms: Some(retain_ms), ..Default::default() });
    let (name, actor, reason) = (name.into(), "a test".into(), "a test".into());
    let request = CreateTopicRequest { name, partitions, limits, actor, reason, ..Default::default() };
    let created = admin::topics_client::TopicsClient::new(client.channel()).create_topic(request).await?;
    Ok(created.into_inner().topic.context("no topic")?.id)
}

fn large(sequence: u32) -> Option<Bytes> {
    Some(vec![sequence as u8; LARGE_BYTES].into())
}

/// Publishes a large record, and returns its offset.
async fn publish(client: &Client, topic: &str, sequence: u32) -> Result<u64> {
    let records = vec![Record { value: large(sequence), ..Default::default() }];
    let producer = Some(Producer { id: 1, epoch: 0, sequence });
    let request = PublishRequest { topic: topic.into(), partition: Some(0), records, producer };
    Ok(TopicsClient::new(client.channel()).publish(request).await?.into_inner().offset)
}

async fn read(client: &Client, topic: &str, partition: u32, from: Option<From>) -> Result<ReadResponse> {
    let source = Some(Source::Partition(TopicPartition { topic: topic.into(), partition }));
    let request = ReadRequest { source, from, bytes_max: 3 << 20, ..Default::default() };
    Ok(TopicsClient::new(client.channel()).read(request).await?.into_inner())
}

/// Returns the records from offset 0 on.
async fn read_all(client: &Client, topic: &str, partition: u32) -> Result<Vec<Record>> {
    let mut records = Vec::new();
    loop {
        let page = read(client, topic, partition, Some(From::Offset(records.len() as u64))).await?;
        records.extend(page.records);
        if page.next_offset == page.end_offset {
            return Ok(records);
        }
    }
}

async fn tick(client: &Client, ticker: &str) -> Result<u64> {
    let request = TickRequest {
        ticker: ticker.into(),
        topics: TICKED.map(|(name, _)| name.into()).into(),
        refuse: false,
    };
    Ok(client.call::<_, Ticks>("/ticker.v1.Ticker/Tick", request).await?.count)
}

async fn tick_forever(client: &Client, ticker: &str) -> Result<Infallible> {
    loop {
        tick(client, ticker).await?;
    }
}

/// Changes a byte of the first large record in the file of the first region's leader.
async fn damage_large_record(client: &Client, data: &Path) -> Result<()> {
    until("the leader has written the records", async || {
        let mut cluster = ClusterClient::new(client.channel());
        let region = cluster.list_regions(ListRegionsRequest {}).await?.into_inner().regions.remove(0);
        let nodes = cluster.list_nodes(ListNodesRequest {}).await?.into_inner().nodes;
        let Some(leader) = nodes.iter().find(|node| node.id == region.leader) else { return Ok(false) };
        let folder = afdg_replication::segments_folder(&data.join(&leader.name), region.id);
        let mut files = fs::read_dir(folder).into_iter().flatten().flatten();
        let file = files.find(|file| file.metadata().is_ok_and(|file| file.len() > 2 * LARGE_BYTES as u64));
        let Some(file) = file else { return Ok(false) };
        fs::File::options().write(true).open(file.path())?.write_all_at(b"x", 1_000)?;
        Ok(true)
    })
    .await
}

async fn back_up_topics(repository: &Repository) -> Result<Manifest> {
    let (grid, folder) = afdg_tests::grid(|options| options.agents = program([ticker()])).await?;
    let client = connect(&grid).await?;
    let backups = Grid::new(client.channel(), None);
    for (name, partitions) in TICKED.into_iter().chain([("large", 1), ("deleted", 1)]) {
        create_topic(&client, name, partitions, RETAIN_MS).await?;
    }
    for sequence in 0..LARGE_RECORDS {
        publish(&client, "large", sequence).await?;
    }
    let positions = vec![Position { topic: "large".into(), partition: 0, offset: 2, topic_id: 0 }];
    TopicsClient::new(client.channel()).commit(CommitRequest { group: "readers".into(), positions }).await?;
    damage_large_record(&client, folder.path()).await?;
    until("the file is repaired", async || Ok(create(&backups, repository, false).await.is_ok())).await?;

    try_join_all(TICKERS.map(|ticker| tick(&client, ticker))).await?;
    let backup = async {
        publish(&client, "deleted", 0).await?;
        let (name, actor, reason) = ("deleted".into(), "a test".into(), "a test".into());
        let delete = DeleteTopicRequest { name, actor, reason, request_id: 0 };
        admin::topics_client::TopicsClient::new(client.channel()).delete_topic(delete).await?;
        anyhow::Ok(create(&backups, repository, false).await?)
    };
    let manifest = tokio::select! {
        Err(error) = try_join_all(TICKERS.map(|ticker| tick_forever(&client, ticker))) => return Err(error),
        manifest = backup => manifest?,
    };
    grid.stop().await;
    Ok(manifest)
}

async fn check_ticks(client: &Client) -> Result<()> {
    let counts = try_join_all(TICKERS.map(|ticker| tick(client, ticker))).await?;
    for (topic, partitions) in TICKED {
        let read = || try_join_all((0..partitions).map(|partition| read_all(client, topic, partition)));
        until("all records have arrived", async || {
            Ok(read().await?.concat().len() as u64 >= counts.iter().sum())
        })
        .await?;
        let records = read().await?.concat();
        for (ticker, &count) in TICKERS.into_iter().zip(&counts) {
            let own = records.iter().filter(|record| record.key == Some(ticker.into()));
            let values: Vec<_> = own.flat_map(|record| record.value.clone()).collect();
            assert!(count > 1);
            assert_eq!(values, Vec::from_iter((0..count).map(|number| number.to_string())));
        }
    }
    Ok(())
}

async fn restore_and_check(
    repository: &Repository,
    manifest: &Manifest,
    nodes: u16,
    regions: u16,
) -> Result<()> {
    let (grid, client, _folder) = start_later([ticker()], nodes, regions).await?;
    // The backup replaces the first of these empty topics, and the second is kept.
    for name in ["spread", "other"] {
        create_topic(&client, name, 2, RETAIN_MS).await?;
    }
    restore_into(&client, repository, manifest).await?;
    check_ticks(&client).await?;
    assert_eq!(publish(&client, "other", 0).await?, 0);

    let last_id = manifest.snapshot.topics.as_ref().context("no topics")?.last_id;
    assert!(create_topic(&client, "deleted", 1, 1).await? > last_id, "no id is used again");
    assert_eq!(publish(&client, "deleted", 7).await?, 0);
    until("retention has run", async || Ok(read(&client, "deleted", 0, None).await?.first_offset == 1))
        .await?;

    // The first one is a repeat.
    for sequence in [LARGE_RECORDS - 1, LARGE_RECORDS] {
        assert_eq!(publish(&client, "large", sequence).await?, u64::from(sequence));
    }
    let values = read_all(&client, "large", 0).await?.into_iter().map(|record| record.value);
    assert!(values.eq((0..=LARGE_RECORDS).map(large)));
    assert_eq!(read(&client, "large", 0, Some(From::Group("readers".into()))).await?.records[0].offset, 2);
    grid.stop().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_with_a_damaged_file_are_restored_a_week_later_with_more_regions() -> Result<()> {
    let repository = Repository::in_memory();
    let manifest = back_up_topics(&repository).await?;
    restore_and_check(&repository, &manifest, 3, 5).await
}

/// The stored backup is a result of [`back_up_topics`]. Never change it.
#[tokio::test(flavor = "multi_thread")]
async fn stored_topics_are_restored_with_one_region_unless_the_cluster_has_records() -> Result<()> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/backups/format-7");
    let repository = Repository::open(&folder.to_string_lossy(), None)?;
    let manifest = repository.manifest(repository.ids().await?.last().context("no backup")?).await?;
    let (grid, client, _folder) = start_later([ticker()], 1, 1).await?;
    create_topic(&client, "other", 1, RETAIN_MS).await?;
    publish(&client, "other", 0).await?;
    let refusal = restore_into(&client, &repository, &manifest).await.err().context("records were mixed")?;
    assert!(refusal.to_string().contains("has data"), "{refusal}");
    grid.stop().await;
    restore_and_check(&repository, &manifest, 1, 1).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "stores a backup for a new format version in the working directory"]
async fn store_a_backup() -> Result<()> {
    let folder = format!("backups/format-{}", afdg_types::limits::FORMAT_VERSION);
    anyhow::ensure!(!Path::new(&folder).exists(), "{folder} must never change");
    back_up_topics(&Repository::open_or_create(&folder, None)?).await.map(drop)
}
