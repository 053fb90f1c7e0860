//! `afdg subscription list` and `afdg subscription describe`.

use super::{Target, fetch, order::warn_if_grown};
use crate::{
    admin::{check_names, listing::Listing},
    arguments::{EndpointArgs, Format, OutputArgs},
    client::Client,
    failure::usage,
    output::{Output, Table, Tone, grouped, or_dash},
    topic,
};
use afdg_proto::pb::admin::{ListSubscriptionsRequest, SubscribedPartition, Subscription};
use clap::Args;
use serde_json::{Value, json};

#[derive(Args, Debug)]
pub struct ListArgs {
    /// Only subscriptions of this agent type
    #[arg(long = "type", value_name = "TYPE", default_value = "", hide_default_value = true)]
    agent_type: String,
    /// Only subscriptions to this topic
    #[arg(long, value_name = "TOPIC", default_value = "", hide_default_value = true)]
    topic: String,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub async fn list(args: ListArgs, output: &mut Output) -> anyhow::Result<()> {
    let client = Client::connect(&args.endpoint).await?;
    let found = find(&client, &args.agent_type, &args.topic, false).await?;
    print_list(&found, args.output.output, output)
}

pub(super) async fn describe(target: Target, output: &mut Output) -> anyhow::Result<()> {
    let Target { agent_type, topic, endpoint, output: OutputArgs { output: format } } = target;
    let client = Client::connect(&endpoint).await?;
    let found = find(&client, &agent_type, &topic, true).await?;
    if found.is_empty() {
        let to = if topic.is_empty() { String::new() } else { format!(" to '{topic}'") };
        return usage(format!("{agent_type} has no subscription{to}; see 'afdg subscription list'"));
    }
    for (index, subscription) in found.iter().enumerate() {
        if format == Format::Json {
            let mut json = as_json(subscription);
            json["partitions"] = subscription.partitions.iter().map(partition_as_json).collect();
            output.json_line(&json)?;
            continue;
        }
        if index > 0 {
            output.line("")?;
        }
        print_description(subscription, output)?;
    }
    warn_if_grown(&client, &found.iter().map(|subscription| &subscription.topic).collect::<Vec<_>>()).await;
    Ok(())
}

/// Returns the selected subscriptions. Fails if there are none because a name is unknown.
async fn find(
    client: &Client,
    agent_type: &str,
    name: &str,
    with_partitions: bool,
) -> anyhow::Result<Vec<Subscription>> {
    let r#type = agent_type.to_owned();
    let topic = name.to_owned();
    let found = fetch(client, ListSubscriptionsRequest { r#type, topic, with_partitions }).await?;
    if found.is_empty() {
        check_names(client, "", agent_type, "").await?;
        if !name.is_empty() && !topic::fetch(client).await?.iter().any(|known| known.name == name) {
            return usage(format!("there is no topic '{}'; see 'afdg topic list'", name.escape_debug()));
        }
    }
    Ok(found)
}

fn print_list(subscriptions: &[Subscription], format: Format, output: &mut Output) -> anyhow::Result<()> {
    Listing::lines(&table, &as_json).print(subscriptions.to_vec(), format, output)?;
    for Subscription { r#type: agent_type, topic, problem, .. } in subscriptions {
        if format == Format::Table && !problem.is_empty() {
            output.prose(format_args!("{agent_type} on {topic}: {problem}"))?;
        }
    }
    Ok(())
}

fn table(subscriptions: &[Subscription]) -> Table {
    Table::of(subscriptions)
        .column("TYPE", |subscription| &subscription.r#type)
        .column("TOPIC", |subscription| &subscription.topic)
        .column("STATE", |subscription| &subscription.state)
        .tinted(|subscription| tone(&subscription.state))
        .column("#LAG", |subscription| number(subscription.lag))
        .column("#PENDING", |subscription| number(subscription.pending))
        .build()
}

fn print_description(subscription: &Subscription, output: &mut Output) -> std::io::Result<()> {
    let Subscription { r#type: agent_type, topic, state, methods, partitions, problem, .. } = subscription;
    let mut fields = Table::fields();
    fields.field("type", agent_type).field("topic", topic).field("state", state).tint_field(tone(state));
    fields.field("methods", if methods.is_empty() { "none".to_owned() } else { methods.join(", ") });
    fields.field("lag", number(subscription.lag)).field("pending", number(subscription.pending));
    if !problem.is_empty() {
        fields.field("problem", problem);
    }
    output.table(&fields)?;
    // Offsets have no separators, so that they can be passed to `--to`.
    let table = Table::of(partitions)
        .column("#PARTITION", |partition| partition.partition)
        .column("#FIRST", |partition| or_dash(if_known(partition, partition.first_offset)))
        .column("#OFFSET", |partition| or_dash(partition.offset))
        .column("#END", |partition| or_dash(if_known(partition, partition.end_offset)))
        .column("#LAG", |partition| number(lag_of(partition)))
        .column_if(|partition| !partition.problem.is_empty(), "PROBLEM", |partition| &partition.problem)
        .build();
    output.section(&table)
}

/// Returns one of the partition's offsets, unless its region is silent.
fn if_known(partition: &SubscribedPartition, offset: u64) -> Option<u64> {
    partition.offset.and(Some(offset))
}

fn lag_of(partition: &SubscribedPartition) -> Option<u64> {
    Some(partition.end_offset.saturating_sub(partition.offset?.max(partition.first_offset)))
}

fn tone(state: &str) -> Tone {
    match state {
        "running" => Tone::Good,
        "stopped" => Tone::Bad,
        _ => Tone::Warning,
    }
}

fn number(number: Option<u64>) -> String {
    or_dash(number.map(grouped))
}

fn as_json(subscription: &Subscription) -> Value {
    let Subscription { topic, state, methods, generation, lag, pending, is_settled, problem, .. } =
        subscription;
    json!({
        "type": subscription.r#type, "topic": topic, "state": state, "methods": methods,
        "generation": generation, "lag": lag, "pending": pending, "is_settled": is_settled,
        "problem": (!problem.is_empty()).then_some(problem),
    })
}

fn partition_as_json(partition: &SubscribedPartition) -> Value {
    json!({
        "partition": partition.partition, "offset": partition.offset, "lag": lag_of(partition),
        "first_offset": if_known(partition, partition.first_offset),
        "end_offset": if_known(partition, partition.end_offset),
        "problem": (!partition.problem.is_empty()).then_some(&partition.problem),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::testing::printed;

    #[test]
    fn unknown_figures_are_not_shown_as_zero_and_problems_stay_text() {
        let known = SubscribedPartition {
            offset: Some(1_200),
            first_offset: 5,
            end_offset: 3_000,
            ..Default::default()
        };
        let problem = "no leader \u{1b}[2J".to_owned();
        let silent = SubscribedPartition { partition: 1, problem: problem.clone(), ..Default::default() };
        assert_eq!(partition_as_json(&silent)["end_offset"], Value::Null);
        let subscription = Subscription { problem, partitions: vec![known, silent], ..Default::default() };
        let text = printed(|output| {
            print_description(&subscription, output)?;
            print_list(std::slice::from_ref(&subscription), Format::Table, output)
        });
        assert!(!text.contains('\u{1b}'), "{text}");
        let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(words.contains("lag - pending -"), "{text}");
        assert!(words.contains("PROBLEM 0 5 1200 3000 1,800 1 - - - - no leader"), "{text}");
    }
}
