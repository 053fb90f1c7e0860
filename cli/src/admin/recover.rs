//! `afdg region recover`: continues regions from one surviving replica each.

use super::{
    node_names::{find, label},
    topology,
};
use crate::{
    arguments::{DryRunArgs, EndpointArgs},
    client::{Client, response_of_change, response_of_read},
    failure::usage,
    output::{Output, Table, grouped, ids},
};
use afdg_proto::pb::admin::{KnownReplica, Node, RecoverRegionRequest, RecoverRegionResponse, Region};
use anyhow::{bail, ensure};
use clap::Args;
use std::collections::BTreeSet;

/// The description of the loss names at most this many topics.
const TOPICS_NAMED_MAX: usize = 20;

const AGENTS: &str = "Agents: calls and sends that the chosen replicas lack are lost, although their callers got \
    replies. A retry takes effect again.";
const OTHER_REGIONS: &str = "Other regions: they don't repeat the sends and calls that these regions have lost, and \
    they keep the effects of lost turns. If such a turn runs again with other requests, it ends as a dead letter or a \
    stuck turn with ID_REUSED.";
const TRANSACTIONS: &str = "Transactions: one that has changed agents with lost data and others can be split. Its \
    changes then remain for only some of its agents, so check the rules that span them. No agent stays held.";
const SHIFTS: &str = "Splits and merges: if a chosen replica lacks one, its slots return to the newest copy that any \
    node has. If there is none, the region serves nothing, and 'afdg status' names the slots.";
const OFFSETS_SKIPPED: &str = "New records get much higher offsets than the lost ones. So consumers and groups skip \
    none of them, and producers continue.";
const GROUPS: &str = "Groups: those that these regions store can lose their last commits, seeks and pauses, and then \
    read records again. A group that loses its first commit starts where its consumers' auto.offset.reset says.";

#[derive(Args, Debug)]
pub struct RecoverArgs {
    /// Ids of the regions
    #[arg(value_name = "REGION", required_unless_present_any = ["all", "accept_loss"])]
    regions: Vec<u64>,
    /// Recover all regions that have no majority of live replicas
    #[arg(long, conflicts_with = "regions")]
    all: bool,
    /// Name of the node with the surviving replicas [default: for each region, the newest live one]
    #[arg(long, value_name = "NODE")]
    from: Option<String>,
    /// With regions: use a replica that is empty, or older than another live one. Alone: let regions that wait for lost
    /// slots continue without their data
    #[arg(long)]
    accept_loss: bool,
    /// Don't ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    change: DryRunArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

/// The recovery of one region, which the catalog has found possible.
struct Plan {
    request: RecoverRegionRequest,
    known: RecoverRegionResponse,
}

pub async fn run(args: RecoverArgs, output: &mut Output) -> anyhow::Result<()> {
    let dry_run = args.change.dry_run;
    let (actor, reason) = args.change.checked()?;
    let client = Client::connect(&args.endpoint).await?;
    let accept_loss = args.accept_loss;
    let probe = RecoverRegionRequest { region: 0, from_node: 0, dry_run: true, actor, reason, accept_loss };
    if args.regions.is_empty() && !args.all {
        return accept_lost_slots(&client, RecoverRegionRequest { dry_run, ..probe }, args.yes, output).await;
    }
    let nodes = topology::nodes(&client).await?;
    let regions = topology::regions(&client).await?;
    let from = args.from.as_deref().map(|name| find(&nodes, name)).transpose()?.map(|node| node.id);
    let mut selected = BTreeSet::from_iter(args.regions);
    let mut without_replica = Vec::new();
    for region in regions.iter().filter(|_| args.all) {
        match live_replicas(region, &nodes).len() {
            // The region has no data to lose.
            0 if region.slots.is_empty() && region.shift.is_none() => {}
            0 if !has_unlisted_replica(
                &client,
                RecoverRegionRequest { region: region.id, ..probe.clone() },
            )
            .await =>
            {
                without_replica.push(region.id);
            }
            live if 2 * live <= region.replicas.len() => selected.extend([region.id]),
            _ => {}
        }
    }
    // All regions are checked before the first one is changed.
    let mut plans = Vec::new();
    for id in selected {
        let live = live_replicas(topology::find_region(&regions, id)?, &nodes);
        let request = RecoverRegionRequest { region: id, ..probe.clone() };
        let from_node = from.or(live.first().copied());
        ensure!(
            from_node.is_some() || has_unlisted_replica(&client, request.clone()).await,
            no_replica(&[id])
        );
        let request = RecoverRegionRequest { from_node: from_node.unwrap_or(0), ..request };
        plans.push(Plan::check(&client, request, from.is_none()).await?);
    }
    if plans.is_empty() {
        ensure!(without_replica.is_empty(), no_replica(&without_replica));
        bail!(
            "every region has a majority of live replicas, so there is nothing to recover; see 'afdg status'"
        );
    }
    print_loss(&plans, &nodes, output)?;
    if !dry_run && !args.yes && !is_confirmed(&plans)? {
        return usage("not confirmed; nothing was changed");
    }
    for Plan { request, .. } in plans.into_iter().filter(|_| !dry_run) {
        let id = request.region;
        let from = label(&nodes, request.from_node);
        let done = client.cluster().recover_region(RecoverRegionRequest { dry_run: false, ..request }).await;
        response_of_change(done, &client, format_args!("recover region {id} from {from}"))?;
        output.prose(format_args!("region {id} continues on {from}"))?;
    }
    if !dry_run {
        output.prose("Further replicas are added when there are nodes for them.")?;
    }
    ensure!(without_replica.is_empty(), no_replica(&without_replica));
    Ok(())
}

/// Lets the catalog repair the slots of all regions with the copies that are left.
async fn accept_lost_slots(
    client: &Client,
    request: RecoverRegionRequest,
    is_sure: bool,
    output: &mut Output,
) -> anyhow::Result<()> {
    let tried =
        client.cluster().recover_region(RecoverRegionRequest { dry_run: true, ..request.clone() }).await;
    let planned = response_of_read(tried, client, "repair the slots")?;
    planned.changes.iter().try_for_each(|change| output.prose(change))?;
    output.prose(TRANSACTIONS)?;
    if request.dry_run {
        return Ok(());
    }
    if !is_sure && !super::is_confirmed("'lost'", "lost")? {
        return usage("not confirmed; nothing was changed");
    }
    let done = client.cluster().recover_region(request).await;
    let done = response_of_change(done, client, "repair the slots")?;
    if done.changes != planned.changes {
        output.prose("The cluster has changed meanwhile. This was done:")?;
        done.changes.iter().try_for_each(|change| output.prose(change))?;
    }
    Ok(output.prose("The regions continue.")?)
}

/// Returns `true` if a node has kept a replica of the region that has moved away, or was being added.
async fn has_unlisted_replica(client: &Client, probe: RecoverRegionRequest) -> bool {
    client.cluster().recover_region(probe).await.is_ok()
}

impl Plan {
    /// Asks the catalog for a dry run. With `may_choose`, selects the newest live replica.
    async fn check(
        client: &Client,
        mut request: RecoverRegionRequest,
        may_choose: bool,
    ) -> anyhow::Result<Self> {
        let tried = client.cluster().recover_region(request.clone()).await;
        let known = response_of_read(tried, client, format_args!("recover region {}", request.region))?;
        if may_choose && let Some(newest) = known.replicas.iter().find(|replica| replica.is_newest) {
            request.from_node = newest.node;
        }
        Ok(Self { request, known })
    }

    /// Returns the number of entries that other replicas have reported, and the chosen one has not.
    fn entries_lost(&self) -> u64 {
        let replicas = self.known.replicas.iter();
        let kept = replicas.clone().find(|replica| replica.node == self.request.from_node);
        let most = replicas.map(|replica| replica.applied_index).max().unwrap_or(0);
        most - kept.map_or(0, |kept| kept.applied_index)
    }
}

fn live_replicas(region: &Region, nodes: &[Node]) -> Vec<u64> {
    let is_live = |id: &u64| nodes.iter().any(|node| node.id == *id && node.state == "live");
    region.replicas.iter().copied().filter(is_live).collect()
}

fn no_replica(regions: &[u64]) -> String {
    let regions = ids(regions);
    format!(
        "no replica of region {regions} is live. Start a node that has one. If all are lost, save the other regions \
         with 'afdg backup create --without-region {regions}'"
    )
}

/// Describes the regions' replicas, and what is lost.
fn print_loss(plans: &[Plan], nodes: &[Node], output: &mut Output) -> anyhow::Result<()> {
    let mut table = Table::new(&["#REGION", "REPLICA ON", "STATE", "#LAST APPLIED ENTRY", "#REPORTED"]);
    for Plan { request, known } in plans {
        for &KnownReplica { node, is_live, applied_index, reported_ms_ago, .. } in &known.replicas {
            let state = match is_live {
                _ if node == request.from_node => "chosen",
                true => "live",
                false => "lost",
            };
            let applied = if applied_index == 0 { "unknown".to_owned() } else { grouped(applied_index) };
            let ago = reported_ms_ago.map_or("never".to_owned(), |ms| format!("{} s ago", ms / 1_000));
            table.row([request.region.to_string(), label(nodes, node), state.to_owned(), applied, ago]);
        }
    }
    output.table(&table)?;
    let entries = format!(
        "The chosen replicas lack {} entries that others had reported, each with the results of up to 1,024 messages. \
         Later entries of the lost replicas are lost too.",
        grouped(plans.iter().map(Plan::entries_lost).sum())
    );
    let topics = describe_topics(plans);
    let emptied = plans.iter().flat_map(|plan| &plan.known.changes).map(String::as_str);
    for paragraph in emptied.chain([
        entries.as_str(),
        AGENTS,
        OTHER_REGIONS,
        TRANSACTIONS,
        SHIFTS,
        topics.as_str(),
        GROUPS,
    ]) {
        output.line("")?;
        output.prose(paragraph)?;
    }
    Ok(output.line("")?)
}

fn describe_topics(plans: &[Plan]) -> String {
    let topics: BTreeSet<&str> =
        plans.iter().flat_map(|plan| &plan.known.topics).map(String::as_str).collect();
    if topics.is_empty() {
        return "Topics: none has a partition in these regions.".to_owned();
    }
    let mut names = Vec::from_iter(topics.iter().copied().take(TOPICS_NAMED_MAX)).join(", ");
    if topics.len() > TOPICS_NAMED_MAX {
        names += &format!(" and {} more", topics.len() - TOPICS_NAMED_MAX);
    }
    format!("Topics: the last records of {names} can be lost. {OFFSETS_SKIPPED}")
}

/// Asks the user to type the region's id, or the number of regions if there are several.
fn is_confirmed(plans: &[Plan]) -> anyhow::Result<bool> {
    let (what, expected) = match plans {
        [plan] => ("the region's id", plan.request.region),
        _ => ("the number of regions", plans.len() as u64),
    };
    Ok(super::is_confirmed(what, &expected.to_string())?)
}
