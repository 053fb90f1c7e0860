//! `afdg subscription rebuild`: deletes the data of an agent type, and delivers its topics again.
//!
//! The grid stores only that the type is being rebuilt. A repeated command begins a new generation and runs all steps again,
//! so the command can be interrupted anywhere.

use super::{fetch, order::scattered_keys};
use crate::{
    admin::{
        bulk_command,
        dead_letter::{self, Kind},
        deletion::Selection,
        is_confirmed,
        waiting::{NoWaitArgs, Waiting},
    },
    arguments::{DryRunArgs, EndpointArgs, Format, OutputArgs},
    call::fetch_types,
    client::{Client, Purpose, response_of, response_of_change, response_of_read},
    failure::{tell, tell_prose, usage},
    output::{Output, counted, grouped},
    sql::Grid,
};
use afdg_declarations::Declarations;
use afdg_proto::pb::admin::{
    AgentType, BulkCommand, DeadLetter, DeadLetterFilter, DeleteAgentsRequest, DescribeTopicRequest,
    ListSubscriptionsRequest, PartitionState, RebuildSubscriptionsRequest, RebuildSubscriptionsResponse,
    SettleDeadLettersRequest, Subscription, settle_dead_letters_request::Action,
};
use anyhow::{Context, bail, ensure};
use clap::Args;
use serde_json::json;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// If records are still pending after this time, they are probably being retried, or new ones keep arriving.
const PENDING_TIME_USUAL: Duration = Duration::from_secs(3);

#[derive(Args, Debug)]
pub struct RebuildArgs {
    /// Name of the agent type
    #[arg(value_name = "TYPE")]
    agent_type: String,
    /// Don't ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Rebuild although a recovery or restore has lost records
    #[arg(long)]
    accept_lost_records: bool,
    /// Rebuild although the records of a key are in several partitions, and so may come in another order
    #[arg(long)]
    accept_reordering: bool,
    /// Let the handlers send to other types and publish again, also for records that were delivered before
    #[arg(long)]
    republish: bool,
    #[command(flatten)]
    wait: NoWaitArgs,
    #[command(flatten)]
    change: DryRunArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

struct Rebuild {
    client: Client,
    agent_type: String,
    actor: String,
    reason: String,
    republish: bool,
    timeout: Duration,
    /// 0 until the rebuild has begun.
    generation: u64,
}

pub async fn run(args: RebuildArgs, output: &mut Output) -> anyhow::Result<()> {
    let RebuildArgs {
        agent_type,
        yes,
        accept_lost_records,
        accept_reordering,
        republish,
        wait,
        change,
        endpoint,
        output: OutputArgs { output: format },
    } = args;
    let dry_run = change.dry_run;
    let (actor, reason) = change.checked()?;
    let client = Client::connect(&endpoint).await?;
    let mut rebuild =
        Rebuild { client, agent_type, actor, reason, republish, timeout: wait.timeout, generation: 0 };
    let mut plan = rebuild.request(true).await?;
    tell_prose(warning(&rebuild.agent_type, &plan));
    rebuild.warn_of_others(&plan).await?;
    rebuild.check_losses(&plan.topics, accept_lost_records).await?;
    Box::pin(check_order(&endpoint, &plan.topics, accept_reordering)).await?;
    let mut dropped = 0;
    let mut deleted = 0;
    if dry_run {
        tell("nothing was changed, because of --dry-run");
    } else {
        if !yes && !is_confirmed("the name of the agent type", &rebuild.agent_type)? {
            return usage("not confirmed; nothing was changed");
        }
        plan = rebuild.request(false).await?;
        rebuild.generation = plan.generation;
        let cleared = rebuild.clear_and_resume(&plan.topics).await;
        (dropped, deleted) = cleared.context("the rebuild is incomplete; repeat the command")?;
        if !wait.no_wait {
            rebuild.await_delivery().await.context("the records are still being delivered")?;
        }
    }
    let Rebuild { agent_type, .. } = rebuild;
    match format {
        Format::Json => output.json(&json!({
            "type": agent_type, "topics": plan.topics, "records": plan.records, "dry_run": dry_run,
            "deleted_agents": deleted, "dropped_dead_letters": dropped,
        }))?,
        Format::Table if dry_run => {}
        Format::Table => {
            let agents = counted(deleted, "agent");
            let letters = counted(dropped, "dead letter");
            let state = if wait.no_wait { "being rebuilt; see 'afdg subscription list'" } else { "rebuilt" };
            output.prose(format_args!("deleted {agents} and {letters}\n{agent_type} is {state}"))?;
        }
    }
    Ok(())
}

fn warning(agent_type: &str, plan: &RebuildSubscriptionsResponse) -> String {
    let repeats = if plan.is_quiet {
        "For records that were delivered before, the handlers publish nothing, and send only to agents of the type. \
         They repeat their calls, actions and timers."
    } else {
        "The handlers repeat their sends, calls, publications and actions."
    };
    format!(
        "A rebuild deletes ALL data of {agent_type}, also data that no record has written, with the agents' schedules \
         and timers, and the dead letters of their records. Then it delivers up to {} of {} again.\n\
         {repeats} Until the rebuild is complete, callers see \
         missing or old data.\n\
         The rebuild does not wait for sends between agents of the type. One that is still under way or retried can \
         take effect twice. If the handlers make such sends, pause the subscriptions first, and let the sends end.",
        counted(plan.records, "record"),
        plan.topics.join(", ")
    )
}

/// Names the other subscribers of the topics that the type declares, except for the `inputs` of the rebuild.
fn downstream_warnings(agent_type: &str, inputs: &[String], types: &[AgentType]) -> Vec<String> {
    let declared = |known: &AgentType| Declarations::of(&known.name, &known.descriptors).unwrap_or_default();
    let Some(own) = types.iter().find(|known| known.name == agent_type) else { return Vec::new() };
    let others = types.iter().filter(|known| known.name != agent_type);
    let others: Vec<_> = others.map(|known| (known.name.as_str(), declared(known))).collect();
    let outputs =
        declared(own).topics.into_iter().map(|topic| topic.name).filter(|topic| !inputs.contains(topic));
    let warning = |topic: String| {
        let subscribers = others.iter().filter(|(_, other)| other.subscriber(&topic).is_some());
        let names = subscribers.map(|(name, _)| *name).collect::<Vec<_>>().join(", ");
        (!names.is_empty()).then(|| {
            format!("What {agent_type} publishes to {topic} is published again, and takes effect TWICE in {names}.")
        })
    };
    outputs.filter_map(warning).collect()
}

/// Fails if the records of a key would be delivered out of order, unless that `is_accepted`.
async fn check_order(endpoint: &EndpointArgs, topics: &[String], is_accepted: bool) -> anyhow::Result<()> {
    if is_accepted {
        return Ok(());
    }
    let grid = Grid::new(Client::connect(endpoint).await?, Default::default(), false);
    let mut lines = Vec::new();
    for topic in topics {
        lines.extend(scattered_keys(&grid, topic).await?);
    }
    grid.end_progress();
    if lines.is_empty() {
        return Ok(());
    }
    tell_prose(lines.join("\n"));
    usage(
        "the rebuilt data could have old values; if the order of a key's records does not matter, add --accept-reordering",
    )
}

/// Describes the partitions that have offsets without records. Fails if the state of one is unknown.
fn losses(topic: &str, partitions: &[PartitionState]) -> anyhow::Result<Vec<String>> {
    let mut lines = Vec::new();
    for PartitionState { partition, end_offset, skipped_offsets, problem, .. } in partitions {
        ensure!(problem.is_empty(), "can't read partition {partition} of {topic}: {problem}");
        if *skipped_offsets > 0 {
            let offsets = counted(*skipped_offsets, "offset");
            lines.push(format!(
                "Partition {partition} of {topic} may have lost records: a recovery or restore has skipped {offsets} \
                 below {end_offset}."
            ));
        }
    }
    Ok(lines)
}

/// Fails if another command with the same generation has finished the rebuild. A deletion would then destroy new data.
fn check_rebuilding(subscriptions: &[Subscription]) -> anyhow::Result<()> {
    for Subscription { topic, state, .. } in subscriptions {
        ensure!(
            state == "rebuilding",
            "the subscription to {topic} is {state}, and no longer rebuilding; see 'afdg audit list'"
        );
    }
    Ok(())
}

impl Rebuild {
    /// Says what other agents and the readers of topics would get twice, or not at all.
    async fn warn_of_others(&self, plan: &RebuildSubscriptionsResponse) -> anyhow::Result<()> {
        if !plan.is_quiet {
            let types = fetch_types(&self.client).await?;
            downstream_warnings(&self.agent_type, &plan.topics, types.all()).into_iter().for_each(tell_prose);
        } else if let count @ 1.. = self.repeated_letters(&plan.topics).await?.len() {
            tell_prose(format_args!(
                "The records of {} have never sent or published anything, and won't in the rebuild either. If they should, \
                 first run 'afdg dead-letter retry'.",
                counted(count as u64, "dead letter")
            ));
        }
        Ok(())
    }

    /// Names the partitions that may have lost records. Fails if there are any, unless that `is_accepted`.
    async fn check_losses(&self, topics: &[String], is_accepted: bool) -> anyhow::Result<()> {
        let mut lines = Vec::new();
        for topic in topics {
            let request = DescribeTopicRequest { name: topic.clone() };
            let found = self.client.topics_admin().describe_topic(request).await;
            let found = response_of_read(found, &self.client, "look up the topic")?;
            lines.extend(losses(topic, &found.partitions)?);
        }
        if lines.is_empty() {
            return Ok(());
        }
        tell_prose(lines.join("\n"));
        if is_accepted {
            return Ok(());
        }
        usage("the rebuilt data would lack the lost records; to rebuild anyway, add --accept-lost-records")
    }

    /// Begins the rebuild, or finishes it if it has begun.
    async fn request(&self, dry_run: bool) -> anyhow::Result<RebuildSubscriptionsResponse> {
        let request = RebuildSubscriptionsRequest {
            r#type: self.agent_type.clone(),
            generation: self.generation,
            dry_run,
            republish: self.republish,
            actor: self.actor.clone(),
            reason: self.reason.clone(),
        };
        let purpose = if dry_run { Purpose::Read } else { Purpose::Change };
        let done = self.client.subscriptions().rebuild_subscriptions(request).await;
        response_of(done, purpose, &self.client, "rebuild the type")
    }

    /// Returns the numbers of dropped dead letters and of deleted agents.
    async fn clear_and_resume(&self, topics: &[String]) -> anyhow::Result<(u64, u64)> {
        self.await_old_records().await?;
        let dropped = self.drop_dead_letters(topics).await?;
        let deleted = self.delete_agents().await?;
        self.request(false).await?;
        Ok((dropped, deleted))
    }

    /// Returns the subscriptions of the rebuild. Fails if another command has changed their generation.
    async fn subscriptions(&self) -> anyhow::Result<Vec<Subscription>> {
        let r#type = self.agent_type.clone();
        let request = ListSubscriptionsRequest { r#type, topic: String::new(), with_partitions: true };
        let mut found = fetch(&self.client, request).await?;
        found.retain(|subscription| subscription.generation == self.generation);
        ensure!(!found.is_empty(), "another command has changed the subscriptions; see 'afdg audit list'");
        Ok(found)
    }

    /// Waits until no record of an earlier generation can take effect.
    async fn await_old_records(&self) -> anyhow::Result<()> {
        let mut waiting = Waiting::begin(self.timeout);
        let mut was_settled = false;
        let mut has_advised = false;
        loop {
            let Some(found) = waiting.tolerate(self.subscriptions().await).await? else { continue };
            let pending = pending_of(&found);
            // Only a count that begins after all regions have settled includes every old record.
            let state = match pending {
                Some(0) if was_settled => return Ok(()),
                Some(0) | None => format!("waiting for all regions to pause{}", problem_of(&found)),
                Some(count) => format!("waiting for the turns of {}", counted(count, "pending record")),
            };
            was_settled |= found.iter().all(|subscription| subscription.is_settled);
            if pending > Some(0) && waiting.elapsed() >= PENDING_TIME_USUAL && !has_advised {
                has_advised = true;
                waiting.tell(&format!(
                    "Records that were delivered before must end first. 'afdg errors --type {}' shows agents whose \
                     records are retried, and 'afdg agent cancel AGENT --waiting' cancels these. 'afdg status' shows \
                     pauses and stuck turns.",
                    self.agent_type
                ));
            }
            waiting.pause(&state).await?;
        }
    }

    fn own_letters(&self) -> DeadLetterFilter {
        DeadLetterFilter { r#type: self.agent_type.clone(), ..Default::default() }
    }

    /// Returns the names of the dead letters whose messages the rebuild sends again.
    async fn repeated_letters(&self, topics: &[String]) -> anyhow::Result<Vec<String>> {
        let wanted = |letter: &DeadLetter| is_repeated(letter, &self.agent_type, topics);
        let found =
            dead_letter::fetch(&self.client, Kind::DeadLetter, self.own_letters(), usize::MAX, wanted)
                .await?;
        Ok(found.without_gaps()?.into_iter().map(|letter| letter.name).collect())
    }

    async fn drop_dead_letters(&self, topics: &[String]) -> anyhow::Result<u64> {
        let names = self.repeated_letters(topics).await?;
        check_rebuilding(&self.subscriptions().await?)?;
        let request = SettleDeadLettersRequest {
            names,
            action: Action::Drop.into(),
            actor: self.actor.clone(),
            reason: self.reason.clone(),
            filter: Some(self.own_letters()),
            command: None,
        };
        Ok(dead_letter::settle_all(&self.client, Kind::DeadLetter, request).await?.into())
    }

    /// Deletes the agents with data or schedules. That also cancels their delayed sends to themselves.
    async fn delete_agents(&self) -> anyhow::Result<u64> {
        let mut selection = Selection::of_type(&self.client, &self.agent_type).await?;
        let total = selection.count(&self.client).await?;
        let command = bulk_command(total);
        let mut waiting = Waiting::begin(self.timeout);
        let mut deleted = 0;
        while let Some(agents) = selection.next_batch(&self.client).await? {
            check_rebuilding(&self.subscriptions().await?)?;
            deleted += self.delete_batch(agents, command).await?;
            waiting.show(&format!("deleted {} of {}", grouped(deleted), counted(total as u64, "agent")));
        }
        Ok(deleted)
    }

    async fn delete_batch(&self, agents: Vec<String>, command: BulkCommand) -> anyhow::Result<u64> {
        let request = DeleteAgentsRequest {
            agents,
            actor: self.actor.clone(),
            reason: self.reason.clone(),
            filter: format!("type {}, for a rebuild", self.agent_type),
            command: Some(command),
        };
        let done = self.client.agents().delete_agents(request).await;
        let done = response_of_change(done, &self.client, "delete agents")?;
        if let Some(failed) = done.failures.first() {
            bail!("{} may not be deleted: {}", failed.agent, failed.error);
        }
        Ok(done.deleted.into())
    }

    /// Waits until the records that were published so far have had their turns. Publishers may never let the lag reach 0.
    async fn await_delivery(&self) -> anyhow::Result<()> {
        let mut waiting = Waiting::begin(self.timeout);
        let mut ends = None;
        // The lowest number of pending records since all were delivered, and its time.
        let mut lowest: Option<(u64, Instant)> = None;
        loop {
            let Some(found) = waiting.tolerate(self.subscriptions().await).await? else { continue };
            if let Some(halted) = found.iter().find(|subscription| needs_operator(subscription)) {
                bail!("the subscription to {} is {}{}", halted.topic, halted.state, problem_of(&found));
            }
            let lag: Option<u64> = found.iter().map(|subscription| subscription.lag).sum();
            let Some((lag, pending)) = lag.zip(pending_of(&found)) else {
                waiting.pause(&format!("waiting for all regions{}", problem_of(&found))).await?;
                continue;
            };
            if has_reached(&found, ends.get_or_insert_with(|| ends_of(&found))) {
                match lowest {
                    // The first count may have begun before the last delivery.
                    Some(_) if pending == 0 => return Ok(()),
                    Some((least, since)) if pending >= least && since.elapsed() >= PENDING_TIME_USUAL => {
                        let records = counted(pending, "record");
                        waiting.tell(&format!("still pending: {records}, new or retried; see 'afdg errors'"));
                        return Ok(());
                    }
                    Some((least, _)) if pending >= least => {}
                    _ => lowest = Some((if pending == 0 { u64::MAX } else { pending }, Instant::now())),
                }
            }
            waiting
                .pause(&format!("lag {}, pending {}{}", grouped(lag), grouped(pending), problem_of(&found)))
                .await?;
        }
    }
}

/// Returns `true` if the rebuild sends the message again: it is a record, or an agent of the type has sent it for a record.
fn is_repeated(letter: &DeadLetter, agent_type: &str, topics: &[String]) -> bool {
    // The name of a partition has no slash.
    let is_from_other_type = letter.sender.split_once('/').is_some_and(|(sender, _)| sender != agent_type);
    !is_from_other_type && letter.record.as_ref().is_some_and(|record| topics.contains(&record.topic))
}

/// Returns `true` if the subscription can't continue by itself. The state `stopped` is usually temporary.
fn needs_operator(subscription: &Subscription) -> bool {
    let mut partitions = subscription.partitions.iter();
    !["running", "stopped"].contains(&subscription.state.as_str())
        || partitions.any(|partition| partition.offset.is_some_and(|offset| offset < partition.first_offset))
}

fn pending_of(subscriptions: &[Subscription]) -> Option<u64> {
    subscriptions.iter().map(|subscription| subscription.pending).sum()
}

/// Returns the first problem after a colon, or nothing.
fn problem_of(subscriptions: &[Subscription]) -> String {
    let troubled = subscriptions.iter().find(|subscription| !subscription.problem.is_empty());
    troubled.map(|subscription| format!(": {}", subscription.problem)).unwrap_or_default()
}

/// The end offset of each partition, by topic.
type Ends = BTreeMap<String, Vec<u64>>;

fn ends_of(subscriptions: &[Subscription]) -> Ends {
    let ends = |subscription: &Subscription| {
        (
            subscription.topic.clone(),
            subscription.partitions.iter().map(|partition| partition.end_offset).collect(),
        )
    };
    subscriptions.iter().map(ends).collect()
}

fn has_reached(subscriptions: &[Subscription], ends: &Ends) -> bool {
    subscriptions.iter().all(|subscription| {
        let mut pairs =
            subscription.partitions.iter().zip(ends.get(&subscription.topic).into_iter().flatten());
        pairs.all(|(partition, end)| partition.offset >= Some(*end))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_proto::pb::admin::{RecordPosition, SubscribedPartition};

    #[test]
    fn partitions_with_skipped_offsets_are_named_and_unknown_ones_fail() {
        let whole = PartitionState::default();
        let lossy = PartitionState { partition: 1, end_offset: 9, skipped_offsets: 4, ..Default::default() };
        let lines = losses("orders", &[whole, lossy]).unwrap();
        let [line] = lines.as_slice() else { panic!("{lines:?}") };
        assert!(line.starts_with("Partition 1 of orders") && line.ends_with("4 offsets below 9."), "{line}");
        let silent = PartitionState { problem: "no leader".to_owned(), ..Default::default() };
        assert!(losses("orders", &[silent]).is_err());
    }

    #[test]
    fn nothing_is_deleted_once_another_command_has_finished_the_rebuild() {
        let with = |state: &str| Subscription { state: state.to_owned(), ..Default::default() };
        assert!(check_rebuilding(&[with("rebuilding")]).is_ok());
        assert!(check_rebuilding(&[with("rebuilding"), with("running")]).is_err());
    }

    #[test]
    fn only_dead_letters_that_the_rebuild_repeats_are_dropped() {
        let is_dropped = |sender: &str, topic: Option<&str>| {
            let record = topic.map(|topic| RecordPosition { topic: topic.to_owned(), ..Default::default() });
            let letter = DeadLetter { sender: sender.to_owned(), record, ..Default::default() };
            is_repeated(&letter, "a.B", &["orders".to_owned()])
        };
        assert!(is_dropped("partition 2 of orders", Some("orders")));
        assert!(is_dropped("a.B/ann", Some("orders")));
        assert!(!is_dropped("a.Other/ann", Some("orders")));
        assert!(!is_dropped("a.B/ann", Some("refunds")));
        assert!(!is_dropped("a.B/ann", None) && !is_dropped("", None));
    }

    #[test]
    fn the_delivery_is_complete_at_the_first_end_offsets_although_publishers_continue() {
        let at = |positions: &[(Option<u64>, u64)]| {
            let partition = |&(offset, end_offset): &(Option<u64>, u64)| SubscribedPartition {
                offset,
                end_offset,
                ..Default::default()
            };
            [Subscription { partitions: positions.iter().map(partition).collect(), ..Default::default() }]
        };
        let ends = ends_of(&at(&[(Some(0), 5), (Some(0), 0)]));
        assert!(has_reached(&at(&[(Some(5), 9), (Some(0), 4), (Some(0), 1)]), &ends));
        assert!(!has_reached(&at(&[(Some(4), 9), (Some(4), 4)]), &ends));
        assert!(!has_reached(&at(&[(Some(5), 9), (None, 0)]), &ends));
    }

    #[test]
    fn the_subscribers_of_the_topics_that_a_type_publishes_to_are_named() {
        let listed = |hosted: &afdg_agent::AgentType| {
            let description = hosted.description();
            let name = description.name.clone();
            let descriptors = description.descriptors.clone();
            AgentType { name, descriptors, ..Default::default() }
        };
        let types: Vec<_> = afdg_example_retail::types().iter().map(listed).collect();
        let lines = downstream_warnings("retail.v1.Customer", &["purchases".to_owned()], &types);
        let [sales, months] = lines.as_slice() else { panic!("{lines:?}") };
        assert!(sales.ends_with("in retail.v1.Spending, retail.v1.Shipping."), "{sales}");
        assert!(months.contains("sales_by_month") && months.ends_with("in retail.v1.Month."), "{months}");
        assert!(downstream_warnings("retail.v1.Spending", &["sales".to_owned()], &types).is_empty());
    }
}
