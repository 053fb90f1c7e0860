//! Declared topics and subscriptions, and the records that reach agents.

use super::{
    api::{Api, entry, signature},
    size, start,
    tally::{
        TAIL, TALLY, program, program_of, tail, tally,
        v1::{Row, Rows, TallyCalls},
    },
};
use crate::changes::deploy;
use afdg_client::Record;
use afdg_proto::pb::{
    admin::{
        Cleanup, DeleteTopicRequest, ListIndexesRequest, ListSubscriptionsRequest, TopicOptions,
        UpdateTopicRequest, indexes_client::IndexesClient,
    },
    v1::{CallRequest, SendRequest, grid_client::GridClient},
};
use afdg_tests::{counters::reason, until};
use afdg_types::{subscriptions::RECORD_METHOD, topics::MESSAGE_HEADER};
use anyhow::{Context, Result};
use prost::Message;

/// Keys with their partitions among five. The hashes are those of the tests of Kafka's Java client.
const KAFKA_PARTITIONS: [(&str, u32); 3] = [("21", 0), ("foobar", 1), ("abc", 2)];

#[tokio::test(flavor = "multi_thread")]
async fn records_of_all_kinds_take_effect_once_and_in_order() -> Result<()> {
    let (grid, api, _folder) = start(program(), size(1, 3)).await?;
    declarations_exist_at_once(&api).await?;
    for round in 0..3 {
        api.publish_round(&[2 * round, 2 * round + 1]).await?;
    }
    assert_eq!(api.check_entries().await?, 96);
    headers_and_keys_select_methods_and_agents(&api).await?;
    json_with_a_known_id_is_dropped(&api).await?;
    keyed_records_have_kafkas_partitions(&api).await?;
    a_compacted_topic_delivers_the_newest_records(&api).await?;
    clients_cant_imitate_a_record(&api).await?;
    grid.stop().await;
    Ok(())
}

async fn declarations_exist_at_once(api: &Api) -> Result<()> {
    let topics = api.list_topics().await?;
    let shapes: Vec<_> = topics.iter().map(|topic| (topic.name.as_str(), topic.partitions)).collect();
    assert_eq!(shapes, [("entries", 4), ("json", 1), ("table", 5)]);
    assert_eq!(topics[2].options.map(|options| options.cleanup()), Some(Cleanup::Compact));

    let listed =
        api.subscriptions().list_subscriptions(ListSubscriptionsRequest::default()).await?.into_inner();
    let states: Vec<_> =
        listed.subscriptions.iter().map(|one| (one.topic.as_str(), one.state.as_str())).collect();
    assert_eq!(
        states,
        [("entries", "running"), ("json", "running"), ("outside", "waiting"), ("table", "running")]
    );

    let listed = IndexesClient::new(api.channel.clone()).list_indexes(ListIndexesRequest::default()).await?;
    let indexes: Vec<_> =
        listed.get_ref().indexes.iter().map(|one| (one.path.as_str(), one.is_declared)).collect();
    assert_eq!(indexes, [("last.declared", true)]);
    Ok(())
}

async fn headers_and_keys_select_methods_and_agents(api: &Api) -> Result<()> {
    let records = vec![
        entry("ann", 1).with_key("bob"),
        entry("", 2).with_key("ann"),
        entry("ann", 3).with_header(MESSAGE_HEADER, "tally.v1.Other"),
        Record::default().with_key("ann"),
        entry("ann", 5).with_header(MESSAGE_HEADER, "tally.v1.Entry"),
    ];
    api.publish("entries", 0, records).await?;
    api.until_delivered("entries").await?;
    assert_eq!(api.numbers("ann").await?, [1, 2, 5]);
    assert!(api.notes(TALLY, "bob").await?.is_empty());
    Ok(())
}

async fn json_with_a_known_id_is_dropped(api: &Api) -> Result<()> {
    let json = |key: &'static str, number: i64| {
        Record::new(format!(r#"{{"number":{number},"unknown":true}}"#)).with_key(key)
    };
    let with_id = |key, number, id: &'static str| json(key, number).with_header("id", id);
    api.publish("json", 0, vec![with_id("cy", 1, "a"), with_id("cy", 2, "a"), with_id("di", 3, "a")]).await?;
    api.until_delivered("json").await?;
    api.publish("json", 0, vec![with_id("cy", 4, "a"), json("cy", 5), json("cy", 5), with_id("cy", 6, "b")])
        .await?;
    api.until_delivered("json").await?;
    assert_eq!((api.numbers("cy").await?, api.numbers("di").await?), (vec![1, 5, 5, 6], vec![3]));
    Ok(())
}

/// Lets an agent publish these numbers for each of the keys. `None` is a tombstone.
async fn put(api: &Api, keys: &[&str], numbers: &[Option<i64>]) -> Result<()> {
    let mut rows = Vec::new();
    for &number in numbers {
        rows.extend(keys.iter().map(|&key| Row { key: key.to_owned(), number }));
    }
    Ok(api.client.call(TallyCalls::put("writer", Rows { rows })).await?)
}

async fn keyed_records_have_kafkas_partitions(api: &Api) -> Result<()> {
    put(api, &KAFKA_PARTITIONS.map(|(key, _)| key), &[Some(1), None]).await?;
    for (key, partition) in KAFKA_PARTITIONS {
        until("the agent's records have arrived", async || Ok(api.notes(TALLY, key).await?.len() == 2))
            .await?;
        let published = api.client.producer("table").publish([Record::new("2").with_key(key)]).await?;
        assert_eq!((published.partition, published.offset), (partition, 2), "{key}");
        api.until_delivered("table").await?;
        let notes = api.notes(TALLY, key).await?;
        let noted: Vec<_> = notes.iter().map(|note| (note.partition, note.offset, note.number)).collect();
        assert_eq!(noted, [(partition, 0, Some(1)), (partition, 1, None), (partition, 2, Some(2))], "{key}");
    }
    Ok(())
}

/// Compaction removes the record at the subscription's position, and others behind it.
async fn a_compacted_topic_delivers_the_newest_records(api: &Api) -> Result<()> {
    let row = |key: &'static str, number: &'static str| Record::new(number).with_key(key);
    api.set_paused("table", true).await?;
    let rows = vec![row("eve", "1"), row("fay", "2"), row("eve", "3"), row("eve", "4")];
    api.publish("table", 4, rows).await?;
    let options =
        TopicOptions { compact_after_ms: Some(0), compact_within_ms: Some(0), ..Default::default() };
    api.update_topic("table", UpdateTopicRequest { options: Some(options), ..Default::default() }).await?;
    until("the partition is compacted", async || Ok(api.read("table", 4).await?.len() == 2)).await?;
    api.set_paused("table", false).await?;
    api.until_delivered("table").await?;
    assert_eq!((api.numbers("eve").await?, api.numbers("fay").await?), (vec![4], vec![2]));
    Ok(())
}

async fn clients_cant_imitate_a_record(api: &Api) -> Result<()> {
    let record =
        afdg_agent::Record { topic: "entries".into(), value: entry("gus", 1).value, ..Default::default() };
    let (agent, method) = (format!("{TALLY}/gus"), RECORD_METHOD.to_owned());
    let call = CallRequest { agent, method, request: record.encode_to_vec().into(), ..Default::default() };
    let mut grid = GridClient::new(api.channel.clone());
    let refusal = grid.call(call.clone()).await.err().context("the call has succeeded")?;
    assert_eq!(reason(&refusal), "UNKNOWN_METHOD", "{refusal}");
    let send =
        SendRequest { agent: call.agent, method: call.method, request: call.request, ..Default::default() };
    let refusal = grid.send(send).await.err().context("the send was accepted")?;
    assert_eq!(reason(&refusal), "UNKNOWN_METHOD", "{refusal}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn subscriptions_follow_changes_of_topics_and_of_the_program() -> Result<()> {
    let (mut grid, api, _folder) = start(program(), size(1, 2)).await?;
    a_subscription_lasts_as_long_as_its_topic(&api).await?;
    a_declared_topic_comes_back_empty(&api).await?;

    api.publish("entries", 1, vec![entry("cy", 1), entry("cy", 2)]).await?;
    deploy(&mut grid, &["node-1"], &program_of([tally(), tail()])).await?;
    api.until_pending(TAIL, "entries", 0).await?;
    api.publish("entries", 1, vec![entry("cy", 3)]).await?;
    api.until_pending(TAIL, "entries", 0).await?;
    let notes = api.notes(TAIL, "cy").await?;
    assert_eq!(Vec::from_iter(notes.iter().map(|note| (note.offset, note.number))), [(2, Some(3))]);
    api.until_delivered("entries").await?;
    assert_eq!(api.numbers("cy").await?, [1, 2, 3]);
    grid.stop().await;
    Ok(())
}

async fn delete_topic(api: &Api, name: &str) -> Result<u64> {
    let (actor, reason) = signature();
    let request = DeleteTopicRequest { name: name.into(), actor, reason, request_id: 0 };
    Ok(api.topics().delete_topic(request).await?.into_inner().topic.context("no topic")?.id)
}

async fn a_subscription_lasts_as_long_as_its_topic(api: &Api) -> Result<()> {
    let waiting = api.subscription(TALLY, "outside").await?;
    assert!(waiting.problem.contains("outside"), "{waiting:?}");
    api.create_topic("outside", 1).await?;
    api.publish("outside", 0, vec![entry("ann", 1), entry("ann", 2)]).await?;
    api.until_delivered("outside").await?;

    api.update_topic("outside", UpdateTopicRequest { partitions: 3, ..Default::default() }).await?;
    api.publish("outside", 2, vec![entry("ann", 3)]).await?;
    api.until_delivered("outside").await?;

    delete_topic(api, "outside").await?;
    api.until_state("outside", "waiting").await?;
    api.create_topic("outside", 1).await?;
    api.publish("outside", 0, vec![entry("ann", 4)]).await?;
    api.until_delivered("outside").await?;
    let notes = api.notes(TALLY, "ann").await?;
    let noted: Vec<_> = notes.iter().map(|note| (note.partition, note.offset, note.number)).collect();
    assert_eq!(noted, [(0, 0, Some(1)), (0, 1, Some(2)), (2, 0, Some(3)), (0, 0, Some(4))]);
    Ok(())
}

async fn a_declared_topic_comes_back_empty(api: &Api) -> Result<()> {
    api.publish("entries", 0, vec![entry("bob", 1)]).await?;
    api.until_delivered("entries").await?;
    let old_id = delete_topic(api, "entries").await?;
    until("the topic is created again", async || {
        Ok(api.list_topics().await?.iter().any(|topic| topic.name == "entries" && topic.id != old_id))
    })
    .await?;
    api.publish("entries", 0, vec![entry("bob", 2)]).await?;
    api.until_delivered("entries").await?;
    assert_eq!((api.read("entries", 0).await?.len(), api.numbers("bob").await?), (1, vec![1, 2]));
    Ok(())
}
