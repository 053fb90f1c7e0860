//! Pauses, seeks, deleted records, and the rows that a subscription leaves behind.

use super::{
    api::{Api, entry},
    size, start,
    tally::{TALLY, program},
};
use afdg_proto::pb::admin::{
    CreateSnapshotRequest, ReadSnapshotRequest, TopicLimits, UpdateSnapshotRequest, UpdateTopicRequest,
    backups_client::BackupsClient, seek_subscription_request::To,
};
use afdg_tests::{eventually, until};
use afdg_types::limits::FORMAT_VERSION;
use anyhow::{Context, Result, ensure};
use bytes::Bytes;

/// The first key of the tables with the records of topics, which retention bounds.
const TOPIC_TABLES: Bytes = Bytes::from_static(&[0x60]);
/// Longer than router ids are kept, and shorter than the ids of idempotency keys.
const HOUR_MS: i64 = 3_600_000;

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_pauses_and_seeks_subscriptions() -> Result<()> {
    let (grid, api, _folder) = start(program(), size(1, 2)).await?;
    a_pause_holds_records_back(&api).await?;
    a_seek_repeats_or_skips_records(&api).await?;
    deleted_records_stop_their_partition_until_a_seek(&api).await?;
    grid.stop().await;
    Ok(())
}

/// Publishes a number for `ann` in partition 0, and for `bob` in partition 1.
async fn publish_to_both(api: &Api, number: i64) -> Result<()> {
    api.publish("entries", 0, vec![entry("ann", number)]).await?;
    api.publish("entries", 1, vec![entry("bob", number)]).await
}

async fn numbers_of_both(api: &Api) -> Result<[Vec<i64>; 2]> {
    Ok([api.numbers("ann").await?, api.numbers("bob").await?])
}

async fn resume_and_deliver(api: &Api) -> Result<()> {
    api.set_paused("entries", false).await?;
    api.until_delivered("entries").await
}

async fn a_pause_holds_records_back(api: &Api) -> Result<()> {
    publish_to_both(api, 1).await?;
    api.until_delivered("entries").await?;
    api.set_paused("entries", true).await?;
    publish_to_both(api, 2).await?;
    let paused = api.subscription(TALLY, "entries").await?;
    assert_eq!((paused.state.as_str(), paused.lag, paused.pending), ("paused", Some(2), Some(0)));
    assert_eq!(numbers_of_both(api).await?, [vec![1], vec![1]]);
    resume_and_deliver(api).await?;
    assert_eq!(numbers_of_both(api).await?, [vec![1, 2], vec![1, 2]]);
    Ok(())
}

async fn a_seek_repeats_or_skips_records(api: &Api) -> Result<()> {
    let refusal = api.seek("entries", None, To::Beginning(true)).await.err().context("it was not paused")?;
    assert!(refusal.to_string().contains("afdg subscription pause"), "{refusal}");

    api.set_paused("entries", true).await?;
    publish_to_both(api, 3).await?;
    assert!(api.seek("entries", Some(0), To::Offset(4)).await.is_err(), "the offset is beyond the end");
    assert_eq!(api.seek("entries", Some(0), To::Offset(1)).await?, [(0, 2, 1)]);
    resume_and_deliver(api).await?;
    assert_eq!(numbers_of_both(api).await?, [vec![1, 2, 2, 3], vec![1, 2, 3]]);

    api.set_paused("entries", true).await?;
    publish_to_both(api, 4).await?;
    assert_eq!(api.seek("entries", None, To::End(true)).await?, [(0, 3, 4), (1, 3, 4), (2, 0, 0), (3, 0, 0)]);
    publish_to_both(api, 5).await?;
    resume_and_deliver(api).await?;
    assert_eq!(numbers_of_both(api).await?, [vec![1, 2, 2, 3, 5], vec![1, 2, 3, 5]]);
    Ok(())
}

async fn deleted_records_stop_their_partition_until_a_seek(api: &Api) -> Result<()> {
    let retain = |ms| UpdateTopicRequest {
        limits: Some(TopicLimits { retain_ms: Some(ms), ..Default::default() }),
        ..Default::default()
    };
    api.create_topic("outside", 2).await?;
    api.publish("outside", 0, vec![entry("cy", 1)]).await?;
    api.until_delivered("outside").await?;
    api.set_paused("outside", true).await?;
    api.publish("outside", 0, vec![entry("cy", 2)]).await?;
    api.update_topic("outside", retain(1)).await?;
    until("retention has deleted both records", async || {
        Ok(api.subscription(TALLY, "outside").await?.partitions[0].first_offset == 2)
    })
    .await?;
    api.update_topic("outside", retain(HOUR_MS as u64)).await?;

    api.set_paused("outside", false).await?;
    api.publish("outside", 0, vec![entry("cy", 3)]).await?;
    api.publish("outside", 1, vec![entry("di", 4)]).await?;
    until("the other partition is delivered", async || Ok(api.numbers("di").await? == [4])).await?;
    let stopped = api.until_state("outside", "stopped").await?;
    assert!(
        stopped.problem.starts_with("partition 0: the records from offset 1 to 1 were deleted"),
        "{stopped:?}"
    );
    assert_eq!(api.numbers("cy").await?, [1]);

    api.set_paused("outside", true).await?;
    assert_eq!(api.seek("outside", Some(0), To::Beginning(true)).await?, [(0, 1, 2)]);
    api.set_paused("outside", false).await?;
    api.until_delivered("outside").await?;
    api.until_state("outside", "running").await?;
    assert_eq!((api.numbers("cy").await?, api.numbers("di").await?), (vec![1, 3], vec![4]));

    // The beginning is that of the resume, not of the seek.
    api.set_paused("outside", true).await?;
    assert_eq!(api.seek("outside", Some(0), To::Beginning(true)).await?, [(0, 3, 2)]);
    api.update_topic("outside", retain(1)).await?;
    until("retention has deleted the third record", async || {
        Ok(api.subscription(TALLY, "outside").await?.partitions[0].first_offset == 3)
    })
    .await?;
    api.update_topic("outside", retain(HOUR_MS as u64)).await?;
    api.set_paused("outside", false).await?;
    api.publish("outside", 0, vec![entry("cy", 5)]).await?;
    until("the partition continues", async || Ok(api.numbers("cy").await? == [1, 3, 5])).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn no_row_is_left_of_a_record_once_its_id_has_expired() -> Result<()> {
    const RECORDS: usize = 640;
    let (grid, api, folder) = start(program(), size(1, 1)).await?;
    api.publish_round(&Vec::from_iter(0..40)).await?;
    api.until_delivered("entries").await?;
    assert!(count_rows(&api).await? > RECORDS, "each record has an id");
    grid.stop().await;

    let (grid, _unused) = afdg_tests::grid(|options| {
        (options.agents, options.size) = (program(), size(1, 1));
        options.data = Some(folder.path().to_owned());
        options.clocks_ahead_ms =
            ["catalog-1", "node-1", "extension-1"].map(|name| (name.to_owned(), HOUR_MS)).into();
    })
    .await?;
    let api = Api::new(&grid.endpoint())?;
    eventually(async || {
        // Each of the 16 agents has an offset, and a few rows of data.
        let rows = count_rows(&api).await?;
        ensure!(rows < RECORDS / 4, "{rows} rows are left");
        Ok(())
    })
    .await?;
    assert_eq!(api.check_entries().await?, RECORDS);
    grid.stop().await;
    Ok(())
}

/// Returns the number of rows that a backup would have, without those of topics.
async fn count_rows(api: &Api) -> Result<usize> {
    let mut backups = BackupsClient::new(api.channel.clone());
    let request = CreateSnapshotRequest { format_version: FORMAT_VERSION, ..Default::default() };
    let created = backups.create_snapshot(request).await?.into_inner().snapshot.context("no snapshot")?;
    let (snapshot, mut rows) = (created.id, 0);
    for (&region, &node) in &created.nodes {
        let mut next = Some(Bytes::new());
        while let Some(from) = next {
            let to = Some(TOPIC_TABLES);
            let request = ReadSnapshotRequest { snapshot, region, node, from, to, release_earlier: false };
            let page = backups.read_snapshot(request).await?.into_inner();
            rows += page.rows.len();
            next = page.next;
        }
    }
    let nodes = created.nodes.into_iter().collect();
    backups.update_snapshot(UpdateSnapshotRequest { snapshot, nodes, delete: true }).await?;
    Ok(rows)
}
