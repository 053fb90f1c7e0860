//! `afdg topic list` and `afdg topic describe`.

use super::{limits, options};
use crate::{
    admin::listing::Listing,
    arguments::{EndpointArgs, Format, ListArgs, OutputArgs},
    client::{Client, response_of_read},
    failure::usage,
    output::{Output, Table, bytes, grouped},
};
use afdg_proto::pb::admin::{DescribeTopicRequest, ListTopicsRequest, PartitionState, Topic};
use clap::Args;
use serde_json::{Value, json};
use std::io;

#[derive(Args, Debug)]
pub struct DescribeArgs {
    /// Name of the topic
    topic: String,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub async fn fetch(client: &Client) -> anyhow::Result<Vec<Topic>> {
    let listed = client.topics_admin().list_topics(ListTopicsRequest {}).await;
    Ok(response_of_read(listed, client, "list the topics")?.topics)
}

/// Returns the definition of a topic. Fails if it lacks `partition`.
pub async fn find(client: &Client, name: &str, partition: Option<u32>) -> anyhow::Result<Topic> {
    let topic = match fetch(client).await?.into_iter().find(|topic| topic.name == name) {
        Some(topic) => topic,
        // Its error says whether the topic is missing or forbidden.
        None => fetch_partitions(client, name).await?.0,
    };
    match partition.filter(|index| *index >= topic.partitions) {
        Some(index) => {
            usage(format!("{name} has no partition {index}; it has 0 to {}", topic.partitions - 1))
        }
        None => Ok(topic),
    }
}

async fn fetch_partitions(client: &Client, name: &str) -> anyhow::Result<(Topic, Vec<PartitionState>)> {
    let described =
        client.topics_admin().describe_topic(DescribeTopicRequest { name: name.to_owned() }).await;
    let described = response_of_read(described, client, "look up the topic")?;
    Ok((described.topic.unwrap_or_default(), described.partitions))
}

pub async fn list(args: ListArgs, output: &mut Output) -> anyhow::Result<()> {
    let topics = fetch(&Client::connect(&args.endpoint).await?).await?;
    let listing =
        Listing::array(&table, &as_json).when_empty("no topics; create one with 'afdg topic create NAME'");
    listing.print(topics, args.output.output, output).map(drop)
}

pub async fn describe(args: DescribeArgs, output: &mut Output) -> anyhow::Result<()> {
    print_partitions(&Client::connect(&args.endpoint).await?, &args.topic, args.output.output, output).await
}

/// Prints a topic with its partitions. Fails afterwards if the state of one is unknown.
pub async fn print_partitions(
    client: &Client,
    name: &str,
    format: Format,
    output: &mut Output,
) -> anyhow::Result<()> {
    let (topic, partitions) = fetch_partitions(client, name).await?;
    if format == Format::Json {
        let partitions: Vec<_> = partitions.iter().map(partition_as_json).collect();
        output.json(&json!({ "topic": as_json(&topic), "partitions": partitions }))?;
    } else {
        print_definition(&topic, output)?;
        output.section(&partitions_table(&topic, &partitions))?;
    }
    match partitions.iter().find(|state| !state.problem.is_empty()) {
        Some(state) => anyhow::bail!("can't read partition {}: {}", state.partition, state.problem),
        None => Ok(()),
    }
}

fn partitions_table(topic: &Topic, partitions: &[PartitionState]) -> Table {
    // Compaction leaves offsets without a record.
    let count = if options::of(topic).cleanup.compacts() { "#OFFSETS" } else { "#RECORDS" };
    let if_known =
        |state: &PartitionState, text| if state.problem.is_empty() { text } else { "?".to_owned() };
    Table::of(partitions)
        .column("#PARTITION", |state| state.partition)
        .column("#REGION", |state| state.region)
        .column("#FIRST OFFSET", |state| if_known(state, state.first_offset.to_string()))
        .column("#END OFFSET", |state| if_known(state, state.end_offset.to_string()))
        .column(count, |state| {
            let offsets = state.end_offset.saturating_sub(state.first_offset);
            if_known(state, grouped(offsets.saturating_sub(state.skipped_offsets)))
        })
        .column("#SIZE", |state| if_known(state, bytes(state.stored_bytes)))
        .build()
}

pub fn print_definition(topic: &Topic, output: &mut Output) -> io::Result<()> {
    output.table(&table(std::slice::from_ref(topic)))?;
    let lines = options::lines(topic);
    if !lines.is_empty() {
        output.line("")?;
    }
    lines.into_iter().try_for_each(|line| output.line(line))
}

/// Shows the limits that apply.
fn table(topics: &[Topic]) -> Table {
    let compacts = |topic| options::of(topic).cleanup.compacts();
    let retention =
        |topic: &Topic| topic.limits.filter(|_| options::of(topic).cleanup.deletes()).unwrap_or_default();
    Table::of(topics)
        .column("TOPIC", |topic| &topic.name)
        .column("#PARTITIONS", |topic| topic.partitions)
        .column("#RETAIN", |topic| limits::retention_text(retention(topic).retain_ms))
        .column("#RETAIN BYTES", |topic| limits::size_text(retention(topic).retain_bytes))
        .column("#BYTES MAX", |topic| limits::size_text(topic.limits.and_then(|limits| limits.bytes_max)))
        .column_if(compacts, "COMPACT", |topic| if compacts(topic) { "yes" } else { "no" })
        .build()
}

pub fn as_json(topic: &Topic) -> Value {
    let limits = topic.limits.unwrap_or_default();
    let options = options::of(topic);
    json!({
        "id": topic.id, "name": topic.name, "partitions": topic.partitions,
        "retain_ms": limits.retain_ms, "retain_bytes": limits.retain_bytes, "bytes_max": limits.bytes_max,
        "cleanup": options::cleanup_name(options.cleanup), "compact_after_ms": options.compact_after_ms,
        "compact_within_ms": options.compact_within_ms, "tombstone_retain_ms": options.tombstone_retain_ms,
        "append_times": options.append_times, "batch_bytes_max": options.batch_bytes_max,
        "added_partitions": topic.added_partitions,
    })
}

fn partition_as_json(state: &PartitionState) -> Value {
    if !state.problem.is_empty() {
        return json!({ "partition": state.partition, "region": state.region, "problem": state.problem });
    }
    json!({
        "partition": state.partition, "region": state.region, "first_offset": state.first_offset,
        "end_offset": state.end_offset, "stored_bytes": state.stored_bytes,
        "skipped_offsets": state.skipped_offsets,
    })
}
