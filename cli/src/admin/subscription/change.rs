//! `afdg subscription pause`, `resume`, `seek` and `delete`.

use super::{Target, order::warn_if_grown};
use crate::{
    arguments::{self, ActorArgs, DryRunArgs, EndpointArgs, Format, OutputArgs, Start},
    client::{Client, Purpose, response_of, response_of_change},
    failure::tell,
    output::{Output, Table, grouped},
};
use afdg_proto::pb::admin::{
    DeleteSubscriptionRequest, PauseSubscriptionsRequest, SeekSubscriptionRequest, SoughtPartition,
    seek_subscription_request::To,
};
use clap::Args;
use serde_json::{Value, json};

#[derive(Args, Debug)]
pub struct PauseArgs {
    #[command(flatten)]
    change: ActorArgs,
    #[command(flatten)]
    target: Target,
}

#[derive(Args, Debug)]
pub struct SeekArgs {
    /// 'beginning', 'end', an offset, a time such as 2026-12-17T09:00Z, or an age such as 10m
    #[arg(long, value_name = "POSITION", value_parser = arguments::start, allow_negative_numbers = true)]
    to: Start,
    /// Only this partition
    #[arg(long, value_name = "NUMBER")]
    partition: Option<u32>,
    #[command(flatten)]
    change: DryRunArgs,
    #[command(flatten)]
    target: Target,
}

#[derive(Args, Debug)]
pub struct DeleteArgs {
    /// Name of the agent type
    #[arg(value_name = "TYPE")]
    agent_type: String,
    /// Name of the topic
    topic: String,
    #[command(flatten)]
    change: ActorArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Pauses, or resumes if `pause` is `false`.
pub async fn pause(args: PauseArgs, pause: bool, output: &mut Output) -> anyhow::Result<()> {
    let (actor, reason) = args.change.checked()?;
    let Target { agent_type, topic, endpoint, output: OutputArgs { output: format } } = args.target;
    let client = Client::connect(&endpoint).await?;
    let request = PauseSubscriptionsRequest { r#type: agent_type.clone(), topic, pause, actor, reason };
    let (action, state) = if pause { ("pause", "paused") } else { ("resume", "resumed") };
    let done = client.subscriptions().pause_subscriptions(request).await;
    let topics = response_of_change(done, &client, format!("{action} the subscription"))?.topics;
    if format == Format::Json {
        return Ok(output.json(&json!({"type": agent_type, "topics": topics, "paused": pause}))?);
    }
    for topic in topics {
        output.prose(format_args!("the subscription of {agent_type} to {topic} is {state}"))?;
    }
    Ok(())
}

pub async fn seek(args: SeekArgs, output: &mut Output) -> anyhow::Result<()> {
    let SeekArgs { to, partition, change, target } = args;
    let Target { agent_type, topic, endpoint, output: OutputArgs { output: format } } = target;
    let to = Some(match to {
        Start::Beginning => To::Beginning(true),
        Start::End => To::End(true),
        Start::Offset(offset) => To::Offset(offset),
        Start::Time(time_ms) => To::TimeMs(time_ms),
    });
    let dry_run = change.dry_run;
    let (actor, reason) = change.checked()?;
    let client = Client::connect(&endpoint).await?;
    let request =
        SeekSubscriptionRequest { r#type: agent_type.clone(), topic, partition, to, dry_run, actor, reason };
    let purpose = if dry_run { Purpose::Read } else { Purpose::Change };
    let done = client.subscriptions().seek_subscription(request).await;
    let done = response_of(done, purpose, &client, "seek")?;
    warn_if_grown(&client, &[&done.topic]).await;
    if format == Format::Json {
        let offsets = done.partitions.iter().map(|SoughtPartition { partition, old_offset, new_offset, lag }| {
            json!({"partition": partition, "old_offset": old_offset, "new_offset": new_offset, "lag": lag})
        });
        let offsets: Value = offsets.collect();
        let json = json!({"type": agent_type, "topic": done.topic, "dry_run": dry_run, "offsets": offsets});
        return Ok(output.json(&json)?);
    }
    let table = Table::of(&done.partitions)
        .column("#PARTITION", |moved| moved.partition)
        .column("#FROM", |moved| moved.old_offset)
        .column("#TO", |moved| moved.new_offset)
        .column("#LAG", |moved| grouped(moved.lag))
        .build();
    output.table(&table)?;
    tell(match dry_run {
        true => "nothing was changed, because of --dry-run",
        false => "the subscription stays paused until 'afdg subscription resume'",
    });
    Ok(())
}

pub async fn delete(args: DeleteArgs, output: &mut Output) -> anyhow::Result<()> {
    let DeleteArgs { agent_type, topic, change, endpoint, output: OutputArgs { output: format } } = args;
    let (actor, reason) = change.checked()?;
    let client = Client::connect(&endpoint).await?;
    let request =
        DeleteSubscriptionRequest { r#type: agent_type.clone(), topic: topic.clone(), actor, reason };
    let done = client.subscriptions().delete_subscription(request).await;
    response_of_change(done, &client, "delete the subscription")?;
    match format {
        Format::Json => output.json(&json!({"type": agent_type, "topic": topic, "state": "deleted"}))?,
        Format::Table => {
            output.prose(format_args!("the subscription of {agent_type} to {topic} is deleted"))?
        }
    }
    Ok(())
}
