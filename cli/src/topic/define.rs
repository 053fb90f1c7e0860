//! `afdg topic create`, `afdg topic update` and `afdg topic delete`.

use super::{
    limits::LimitArgs,
    options::{self, OptionArgs},
    retry::retry,
    show,
};
use crate::{
    arguments::{ActorArgs, DryRunArgs, EndpointArgs, Format, OutputArgs},
    client::{CallFailure, Client, Purpose},
    failure::{tell_prose, usage},
    output::Output,
};
use afdg_proto::pb::admin::{
    Cleanup, CreateTopicRequest, DeleteTopicRequest, Topic, TopicLimits, TopicOptions, UpdateTopicRequest,
};
use afdg_runtime::{Entropy, SystemEntropy};
use afdg_types::topics::TOPIC_PARTITIONS_MAX;
use anyhow::Context;
use clap::Args;

#[derive(Args, Debug)]
#[command(mut_arg("reason", |reason| reason.required(false).default_value("new topic")))]
pub struct CreateArgs {
    /// Name of letters, digits, '.', '_' and '-'
    name: String,
    /// Number of partitions; can't decrease later [default: 64, or `bootstrap.regions` if set]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..=i64::from(TOPIC_PARTITIONS_MAX)))]
    partitions: Option<u32>,
    #[command(flatten)]
    limits: LimitArgs,
    #[command(flatten)]
    options: OptionArgs,
    #[command(flatten)]
    actor: ActorArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Args, Debug)]
pub struct UpdateArgs {
    /// Name of the topic
    topic: String,
    /// Add partitions up to this number; keys then map to other partitions, and old records stay where they are
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..=i64::from(TOPIC_PARTITIONS_MAX)))]
    partitions: Option<u32>,
    #[command(flatten)]
    changes: TopicChangeArgs,
    #[command(flatten)]
    actor: ActorArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Args, Clone, Copy, Debug)]
struct TopicChangeArgs {
    #[command(flatten)]
    limits: LimitArgs,
    #[command(flatten)]
    options: OptionArgs,
    /// Stop compacting
    #[arg(long, conflicts_with = "compact")]
    no_compact: bool,
    /// Keep the times that producers give their records
    #[arg(long, conflicts_with = "append_times")]
    no_append_times: bool,
}

#[derive(Args, Debug)]
pub struct DeleteArgs {
    /// Name of the topic
    topic: String,
    #[command(flatten)]
    change: DryRunArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub async fn create(args: CreateArgs, output: &mut Output) -> anyhow::Result<()> {
    let (actor, reason) = args.actor.checked()?;
    if args.options.has_compaction_times() && !args.options.compact {
        return usage("--compact-after, --compact-within and --retain-tombstones need --compact");
    }
    let mut limits = args.limits.into();
    let options = Some(args.options.into_wire(&mut limits)).filter(|given| *given != TopicOptions::default());
    let request = CreateTopicRequest {
        name: args.name,
        partitions: args.partitions.unwrap_or(0),
        limits: Some(limits),
        options,
        actor,
        reason,
        request_id: SystemEntropy.random_u64(),
    };
    let client = Client::connect(&args.endpoint).await?;
    let created =
        retry(Purpose::Change, &request, async |request| client.topics_admin().create_topic(request).await);
    print(created.await.context("can't create the topic")?.topic, args.output, output)
}

pub async fn update(args: UpdateArgs, output: &mut Output) -> anyhow::Result<()> {
    let (actor, reason) = args.actor.checked()?;
    let (limits, options) = changes(args.changes, false);
    if limits == TopicLimits::default() && options.is_none() && args.partitions.is_none() {
        return usage("nothing to change; give a flag such as --retain, --compact or --partitions");
    }
    let client = Client::connect(&args.endpoint).await?;
    let old = show::fetch(&client).await?.into_iter().find(|topic| topic.name == args.topic);
    let grows = old.as_ref().is_some_and(|old| args.partitions > Some(old.partitions));
    let (limits, options) =
        changes(args.changes, old.is_some_and(|old| !options::of(&old).cleanup.deletes()));
    let partitions = args.partitions.unwrap_or(0);
    let request =
        UpdateTopicRequest { name: args.topic, limits: Some(limits), actor, reason, options, partitions };
    let updated = client.topics_admin().update_topic(request).await;
    let updated =
        updated.map_err(|status| CallFailure::of_change(&status)).context("can't update the topic")?;
    if grows {
        tell_prose(
            "warning: keys now select other partitions. A subscription that reads the earlier records again can get those \
             of one key out of order, so a rebuild may be refused.",
        );
    }
    print(updated.into_inner().topic, args.output, output)
}

/// Returns the limits and options to send. `ignores_retention` is `true` if the topic currently only compacts.
fn changes(args: TopicChangeArgs, ignores_retention: bool) -> (TopicLimits, Option<TopicOptions>) {
    let mut limits = TopicLimits::from(args.limits);
    let mut given = args.options;
    // The ignored limits were not shown, so they must not begin to apply.
    given.compact |= ignores_retention && (args.no_compact || options::sets_retention(limits));
    let mut options = given.into_wire(&mut limits);
    if args.no_compact {
        options.set_cleanup(Cleanup::Delete);
    }
    if args.no_append_times {
        options.append_times = Some(false);
    }
    (limits, Some(options).filter(|options| *options != TopicOptions::default()))
}

pub async fn delete(args: DeleteArgs, output: &mut Output) -> anyhow::Result<()> {
    let is_dry_run = args.change.dry_run;
    let (actor, reason) = args.change.checked()?;
    let format = args.output.output;
    let client = Client::connect(&args.endpoint).await?;
    if is_dry_run {
        show::print_partitions(&client, &args.topic, format, output).await?;
        if format == Format::Table {
            output.line("\nwould delete this topic with all its records")?;
        }
        return Ok(());
    }
    let request =
        DeleteTopicRequest { name: args.topic, actor, reason, request_id: SystemEntropy.random_u64() };
    let deleted =
        retry(Purpose::Change, &request, async |request| client.topics_admin().delete_topic(request).await);
    let topic = deleted.await.context("can't delete the topic")?.topic;
    match format {
        Format::Json => print(topic, args.output, output),
        Format::Table => Ok(output.line(format_args!("deleted the topic {}", request.name))?),
    }
}

fn print(topic: Option<Topic>, format: OutputArgs, output: &mut Output) -> anyhow::Result<()> {
    let topic = topic.unwrap_or_default();
    match format.output {
        Format::Json => Ok(output.json(&show::as_json(&topic))?),
        Format::Table => Ok(show::print_definition(&topic, output)?),
    }
}
