//! `afdg group`: consumer groups.

use super::listing::{Found, Listing};
use crate::{
    arguments::{self, ActorArgs, DryRunArgs, EndpointArgs, Format, OutputArgs, Start},
    client::{Client, response_of_change, response_of_read},
    failure::tell,
    output::{Output, Table, grouped, or_dash},
};
use afdg_proto::pb::admin::{
    DeleteGroupRequest, DescribeGroupRequest, DescribeGroupResponse, Group, GroupPosition, ListGroupsRequest,
    PauseGroupRequest, SeekGroupRequest, seek_group_request::To,
};
use afdg_runtime::process;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

#[derive(Args, Debug)]
pub struct GroupArgs {
    #[command(subcommand)]
    command: GroupCommand,
}

#[derive(Subcommand, Debug)]
enum GroupCommand {
    /// List consumer groups with their lag
    #[command(after_help = "Examples:
  afdg group list
  afdg group list orders -o json

With -o json, prints one JSON object per line.")]
    List {
        /// Only groups that read this topic, and their lag in it
        topic: Option<String>,
        #[command(flatten)]
        endpoint: EndpointArgs,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Show a group's members, and its position in each partition
    #[command(after_help = "Examples:
  afdg group describe billing")]
    Describe(Target),
    /// Move a group's position in a topic, to repeat or skip records
    #[command(after_help = "Examples:
  afdg group seek billing orders --to 2h --dry-run
  afdg group seek billing orders --to beginning --reason 'rebuild the report'
  afdg group seek billing orders --partition 2 --to 118 --reason 'bad record'

If consumers are running, pause the group first, and resume it afterwards.
Creates the group if it does not exist.")]
    Seek(SeekArgs),
    /// Stop delivering records to a group's consumers
    #[command(after_help = "Examples:
  afdg group pause billing --reason 'database maintenance'

The consumers keep running, and get no partitions until the group is resumed.")]
    Pause(ChangeArgs),
    /// Let a paused group continue
    #[command(after_help = "Examples:
  afdg group resume billing --reason 'maintenance is over'")]
    Resume(ChangeArgs),
    /// Delete a group without members, and its offsets
    #[command(after_help = "Examples:
  afdg group delete billing --reason 'service retired'")]
    Delete(ChangeArgs),
}

#[derive(Args, Debug)]
struct Target {
    /// Name of the group
    #[arg(value_name = "GROUP")]
    name: String,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Args, Debug)]
struct ChangeArgs {
    #[command(flatten)]
    change: ActorArgs,
    #[command(flatten)]
    target: Target,
}

#[derive(Args, Debug)]
struct SeekArgs {
    #[command(flatten)]
    target: Target,
    /// Name of the topic
    topic: String,
    /// 'beginning', 'end', an offset, a time such as 2026-12-17T09:00Z, or an age such as 10m
    #[arg(long, value_name = "POSITION", value_parser = arguments::start, allow_negative_numbers = true)]
    to: Start,
    /// Only this partition
    #[arg(long, value_name = "NUMBER")]
    partition: Option<u32>,
    #[command(flatten)]
    change: DryRunArgs,
}

pub async fn run(args: GroupArgs, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        GroupCommand::List { topic, endpoint, output: OutputArgs { output: format } } => {
            let found = fetch(&Client::connect(&endpoint).await?, topic.unwrap_or_default()).await?;
            return Listing::lines(&table, &group_json).print(found, format, output);
        }
        GroupCommand::Describe(target) => describe(target, output).await?,
        GroupCommand::Seek(args) => seek(args, output).await?,
        GroupCommand::Pause(args) => pause(args, false, output).await?,
        GroupCommand::Resume(args) => pause(args, true, output).await?,
        GroupCommand::Delete(args) => delete(args, output).await?,
    }
    Ok(process::EXIT_OK)
}

/// Returns the groups of a topic by name, or all groups if `topic` is empty.
pub async fn fetch(client: &Client, topic: String) -> anyhow::Result<Found<Group>> {
    let request = ListGroupsRequest { topic, ..Default::default() };
    let send = async |request| client.groups().list_groups(request).await;
    let mut found = Found::fetch(client, "list groups", request, usize::MAX, send).await?;
    found.items.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(found)
}

fn table(groups: &[Group]) -> Table {
    Table::of(groups)
        .column("GROUP", |group| &group.name)
        .column("STATE", |group| &group.state)
        .column("#MEMBERS", |group| group.members)
        .column("#LAG", |group| or_dash(group.lag.map(grouped)))
        .column("TOPICS", |group| match group.more_topics {
            0 => group.topics.join(", "),
            more => format!("{} and {more} more; see 'afdg group describe'", group.topics.join(", ")),
        })
        .build()
}

async fn describe(target: Target, output: &mut Output) -> anyhow::Result<()> {
    let client = Client::connect(&target.endpoint).await?;
    let page_after = async |after_topic| {
        let request = DescribeGroupRequest { name: target.name.clone(), after_topic };
        response_of_read(client.groups().describe_group(request).await, &client, target.action("describe"))
    };
    let mut found = page_after(String::new()).await?;
    while found.more_positions > 0
        && let Some(last) = found.positions.last().map(|position| position.topic.clone())
    {
        let page = page_after(last).await?;
        found.positions.extend(page.positions);
        found.more_positions = page.more_positions;
    }
    match target.output.output {
        Format::Json => output.json(&description_json(found))?,
        Format::Table => print_description(found, output)?,
    }
    Ok(())
}

fn print_description(found: DescribeGroupResponse, output: &mut Output) -> std::io::Result<()> {
    let DescribeGroupResponse { group, generation, protocol, members, positions, .. } = found;
    let group = group.unwrap_or_default();
    let mut fields = Table::fields();
    let mut lag = or_dash(group.lag.map(grouped));
    if group.lag.is_some() && group.lag_without_offset > 0 {
        lag += &format!(" ({} in partitions without an offset)", grouped(group.lag_without_offset));
    }
    fields.field("group", group.name).field("state", group.state).field("lag", lag);
    if !protocol.is_empty() {
        fields.field("assignor", protocol).field("generation", generation);
    }
    output.table(&fields)?;
    let number_of =
        |id: &str| or_dash(members.iter().position(|member| member.id == id).map(|index| index + 1));
    let table = Table::of(&members)
        .column("#MEMBER", |member| number_of(&member.id))
        .column("CLIENT", |member| &member.client_id)
        .column("HOST", |member| &member.client_host)
        .column("INSTANCE", |member| if member.instance_id.is_empty() { "-" } else { &member.instance_id })
        .column("ID?", |member| &member.id)
        .build();
    output.section(&table)?;
    // Offsets have no separators, so that they can be passed to `--to`.
    let table = Table::of(&positions)
        .column("TOPIC", |position| &position.topic)
        .column("#PARTITION", |position| position.partition)
        .column("#OFFSET", |position| or_dash(position.offset))
        .column("#END", |position| or_dash(position.problem.is_empty().then_some(position.end_offset)))
        .column("#LAG", |position| or_dash(position.lag.map(grouped)))
        .column("#MEMBER", |position| number_of(&position.member_id))
        .build();
    output.section(&table)?;
    positions.iter().filter_map(warning).try_for_each(|warning| output.prose(warning))
}

fn warning(position: &GroupPosition) -> Option<String> {
    let GroupPosition { topic, partition, offset, first_offset, end_offset, problem, .. } = position;
    let text = match offset {
        _ if !problem.is_empty() => problem.clone(),
        Some(offset) if offset < first_offset => {
            let missed = (first_offset - offset).saturating_sub(position.skipped_offsets);
            format!("{} records were deleted before the group read them", grouped(missed))
        }
        Some(offset) if offset > end_offset => {
            "the offset is beyond the end; see 'afdg group seek'".to_owned()
        }
        _ => return None,
    };
    Some(format!("partition {partition} of {topic}: {text}"))
}

fn group_json(Group { name, state, members, topics, lag, more_topics, lag_without_offset }: &Group) -> Value {
    let mut value =
        json!({"name": name, "state": state, "member_count": members, "topics": topics, "lag": lag});
    if *more_topics > 0 {
        value["more_topics"] = (*more_topics).into();
    }
    if *lag_without_offset > 0 {
        value["lag_without_offset"] = (*lag_without_offset).into();
    }
    value
}

fn description_json(found: DescribeGroupResponse) -> Value {
    let some = |text: String| (!text.is_empty()).then_some(text);
    let members = found.members.into_iter().map(|member| {
        json!({
            "id": member.id, "instance_id": some(member.instance_id), "client_id": member.client_id,
            "client_host": member.client_host,
        })
    });
    let positions = found.positions.into_iter().map(|position| {
        let is_known = position.problem.is_empty();
        json!({
            "topic": position.topic, "partition": position.partition, "offset": position.offset,
            "first_offset": is_known.then_some(position.first_offset),
            "end_offset": is_known.then_some(position.end_offset), "lag": position.lag,
            "member_id": some(position.member_id), "problem": some(position.problem),
        })
    });
    let mut value = group_json(&found.group.unwrap_or_default());
    value["generation"] = found.generation.into();
    value["assignor"] = some(found.protocol).into();
    value["members"] = members.collect();
    value["positions"] = positions.collect();
    value
}

async fn seek(args: SeekArgs, output: &mut Output) -> anyhow::Result<()> {
    let SeekArgs { target, topic, to, partition, change } = args;
    let to = Some(match to {
        Start::Beginning => To::Beginning(true),
        Start::End => To::End(true),
        Start::Offset(offset) => To::Offset(offset),
        Start::Time(time_ms) => To::TimeMs(time_ms),
    });
    let dry_run = change.dry_run;
    let (actor, reason) = change.checked()?;
    let client = Client::connect(&target.endpoint).await?;
    let request =
        SeekGroupRequest { name: target.name.clone(), topic, partition, to, dry_run, actor, reason };
    let done = client.groups().seek_group(request).await;
    let offsets = response_of_change(done, &client, target.action("seek"))?.offsets;
    if target.output.output == Format::Json {
        let offsets = offsets.iter().map(|moved| {
            json!({
                "partition": moved.partition, "old_offset": moved.old_offset, "new_offset": moved.new_offset,
                "lag": moved.lag,
            })
        });
        return Ok(output.json(&json!({"dry_run": dry_run, "offsets": offsets.collect::<Value>()}))?);
    }
    let table = Table::of(&offsets)
        .column("#PARTITION", |moved| moved.partition)
        .column("#FROM", |moved| or_dash(moved.old_offset))
        .column("#TO", |moved| moved.new_offset)
        .column("#LAG", |moved| grouped(moved.lag))
        .build();
    output.table(&table)?;
    if dry_run {
        tell("nothing was changed, because of --dry-run");
    }
    Ok(())
}

async fn pause(
    ChangeArgs { change, target }: ChangeArgs,
    resume: bool,
    output: &mut Output,
) -> anyhow::Result<()> {
    let (actor, reason) = change.checked()?;
    let client = Client::connect(&target.endpoint).await?;
    let request = PauseGroupRequest { name: target.name.clone(), resume, actor, reason };
    let verb = if resume { "resume" } else { "pause" };
    let done = client.groups().pause_group(request).await;
    let state = response_of_change(done, &client, target.action(verb))?.state;
    let text = match &*state {
        _ if resume => "resumed",
        "pausing" => "pausing; some members have not released their partitions yet",
        state => state,
    };
    target.print_state(&state, text, output)
}

async fn delete(ChangeArgs { change, target }: ChangeArgs, output: &mut Output) -> anyhow::Result<()> {
    let (actor, reason) = change.checked()?;
    let client = Client::connect(&target.endpoint).await?;
    let request = DeleteGroupRequest { name: target.name.clone(), actor, reason };
    let done = client.groups().delete_group(request).await;
    response_of_change(done, &client, target.action("delete"))?;
    target.print_state("deleted", "deleted", output)
}

impl Target {
    fn action(&self, verb: &str) -> String {
        format!("{verb} group '{}'", self.name.escape_debug())
    }

    fn print_state(&self, state: &str, text: &str, output: &mut Output) -> anyhow::Result<()> {
        match self.output.output {
            Format::Json => output.json(&json!({"name": self.name, "state": state}))?,
            Format::Table => output.prose(format_args!("group {} is {text}", self.name))?,
        }
        Ok(())
    }
}
