//! `afdg region`: regions, the Raft groups that store agents.

use super::{
    cancel::{self, CancelArgs},
    listing::Listing,
    members::{self, MoveArgs},
    node_names::{find, label, name},
    recover::{self, RecoverArgs},
    reshape::{self, MergeArgs, SplitArgs},
    shifts, topology,
};
use crate::{
    arguments::{ActorArgs, EndpointArgs, Format, ListArgs, OutputArgs},
    client::{Client, response_of_change},
    output::{Output, Table, Tone, bytes, entries, grouped},
};
use afdg_proto::pb::admin::{Follower, ListRegionsResponse, Node, Region, TransferLeaderRequest};
use afdg_runtime::process;
use clap::{Args, Subcommand};
use serde_json::json;

#[derive(Args, Debug)]
pub struct RegionArgs {
    #[command(subcommand)]
    command: RegionCommand,
}

#[derive(Subcommand, Debug)]
enum RegionCommand {
    /// List regions with their slots, replicas and leaders
    List(ListArgs),
    /// Show a region
    #[command(after_help = "Example:\n  afdg region describe 3")]
    Describe {
        /// Id of the region
        region: u64,
        #[command(flatten)]
        endpoint: EndpointArgs,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Transfer the leadership of a region to another replica
    #[command(
        after_help = "Example:\n  afdg region transfer-leader 3 node-2 --reason 'node-1 gets new disks'"
    )]
    TransferLeader(TransferArgs),
    /// Move a region's replica to another node
    #[command(
        after_help = "Example:\n  afdg region move 3 --from node-1 --to node-4 --reason 'node-1 is slow' --wait

The catalog balances the replicas of all nodes, so it may move another replica
in return."
    )]
    Move(MoveArgs),
    /// Shift half of a region's slots to a new region
    #[command(after_help = "Examples:
  afdg region split 3 --dry-run
  afdg region split 3 --reason 'its leader is busy' --wait

Agents keep responding. If the cluster setting regions_per_node is above 0, the
catalog splits and merges regions by itself, and may undo this.")]
    Split(SplitArgs),
    /// Shift all slots of a region to another, and remove the region
    #[command(after_help = "Examples:
  afdg region merge 4 --dry-run
  afdg region merge 4 --into 3 --reason 'the load is over' --wait

Agents keep responding. If the cluster setting regions_per_node is above 0, the
catalog splits and merges regions by itself, and may undo this. To merge many
regions, set regions_per_node to 1.")]
    Merge(MergeArgs),
    /// Cancel the move, split or merge of a region
    #[command(after_help = "Examples:
  afdg region cancel 3 --dry-run
  afdg region cancel 3 --reason 'node-4 is too slow'

No data is lost. A change that is nearly complete may still take effect. The
catalog plans its own changes again, unless the cluster setting moves_max is 0.")]
    Cancel(CancelArgs),
    /// Rebuild regions from one surviving replica each, and lose what only the other replicas had
    #[command(after_help = "Examples:
  afdg region recover --all --dry-run
  afdg region recover 3 7 --from node-1 --reason 'two disks are lost'

Use this only if a majority of the region's replicas is lost for good. Calls
and sends that the surviving replica has not received are lost, although their
callers got replies. Messages between agents of different regions may have
taken effect on one side only. Topics lose their last records, and groups their
last commits. The lost nodes must not start again with their old data while the
catalog is down.")]
    Recover(RecoverArgs),
}

#[derive(Args, Debug)]
struct TransferArgs {
    /// Id of the region
    region: u64,
    /// Name of the new leader; the node must have a replica of the region
    node: String,
    #[command(flatten)]
    actor: ActorArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

pub async fn run(args: RegionArgs, output: &mut Output) -> anyhow::Result<u8> {
    match args.command {
        RegionCommand::List(args) => {
            let client = Client::connect(&args.endpoint).await?;
            let (listed, nodes) =
                tokio::try_join!(topology::regions_with_changes(&client), topology::nodes(&client))?;
            Listing::array(&|regions| table(regions, &nodes), &|region| as_json(region, &nodes)).print(
                listed.regions.clone(),
                args.output.output,
                output,
            )?;
            if args.output.output == Format::Table {
                print_changes(&listed, output)?;
            }
        }
        RegionCommand::Describe { region, endpoint, output: OutputArgs { output: format } } => {
            let client = Client::connect(&endpoint).await?;
            let (regions, nodes) = tokio::try_join!(topology::regions(&client), topology::nodes(&client))?;
            let found = topology::find_region(&regions, region)?;
            match format {
                Format::Json => output.json(&as_json(found, &nodes))?,
                Format::Table => output.table(&fields(found, &nodes))?,
            }
        }
        RegionCommand::TransferLeader(args) => transfer(args, output).await?,
        RegionCommand::Move(args) => members::move_replica(args, output).await?,
        RegionCommand::Split(args) => reshape::split(args, output).await?,
        RegionCommand::Merge(args) => reshape::merge(args, output).await?,
        RegionCommand::Cancel(args) => cancel::run(args, output).await?,
        RegionCommand::Recover(args) => recover::run(args, output).await?,
    }
    Ok(process::EXIT_OK)
}

async fn transfer(args: TransferArgs, output: &mut Output) -> anyhow::Result<()> {
    let (actor, reason) = args.actor.checked()?;
    let client = Client::connect(&args.endpoint).await?;
    topology::find_region(&topology::regions(&client).await?, args.region)?;
    let nodes = topology::nodes(&client).await?;
    let to = find(&nodes, &args.node)?;
    let request = TransferLeaderRequest { region: args.region, to_node: to.id, actor, reason };
    let done = client.cluster().transfer_leader(request).await;
    response_of_change(
        done,
        &client,
        format_args!("transfer the leadership of region {} to {}", args.region, to.name),
    )?;
    output.prose(format_args!(
        "transferring the leadership of region {} to {}; see 'afdg region list'",
        args.region, to.name
    ))?;
    Ok(())
}

/// Prints the splits, merges and shifts in progress, if there are any.
fn print_changes(listed: &ListRegionsResponse, output: &mut Output) -> anyhow::Result<()> {
    let outgoing = listed
        .regions
        .iter()
        .filter_map(|region| region.shift.as_ref().filter(|shift| shift.from_region == region.id));
    let lines = listed.changes.iter().map(shifts::describe_change).chain(outgoing.map(shifts::describe));
    for (index, line) in lines.enumerate() {
        if index == 0 {
            output.line("")?;
        }
        output.prose(line)?;
    }
    Ok(())
}

fn size(region: &Region) -> String {
    if region.stored_bytes == 0 { "-".to_owned() } else { bytes(region.stored_bytes) }
}

fn replicas(region: &Region, nodes: &[Node]) -> String {
    region.replicas.iter().map(|id| label(nodes, *id)).collect::<Vec<_>>().join(", ")
}

fn tone(region: &Region) -> Tone {
    match region.leader {
        // No agent depends on a region that waits for its first slots.
        0 if region.slots.is_empty() => Tone::Warning,
        0 => Tone::Bad,
        _ => Tone::Good,
    }
}

/// Returns the region's state. A `ready` region is shown as `leaderless` while its leader is unknown.
fn state(region: &Region) -> &str {
    if region.leader == 0 && region.state == "ready" { "leaderless" } else { &region.state }
}

/// Returns `true` if a follower does not answer its leader.
fn is_lost(follower: &Follower) -> bool {
    const SILENT_MS: u64 = 10_000;
    !follower.is_copying && follower.silent_ms.is_none_or(|silent_ms| silent_ms >= SILENT_MS)
}

/// Returns the largest lag of a follower in log entries, `lost` if a follower does not answer its leader, or `copying` if it
/// copies the region's data.
fn lag(region: &Region) -> String {
    if region.followers.iter().any(is_lost) {
        return "lost".to_owned();
    }
    if region.followers.iter().any(|follower| follower.is_copying) {
        return "copying".to_owned();
    }
    region.followers.iter().map(|follower| follower.lag_entries).max().map_or("-".to_owned(), grouped)
}

fn followers(region: &Region, nodes: &[Node]) -> Vec<String> {
    let followers = region.followers.iter().map(|follower| {
        let node = label(nodes, follower.node);
        if follower.is_copying {
            return format!("{node}: copying data");
        }
        let silent =
            follower.silent_ms.map_or("no answer yet".to_owned(), |ms| format!("last answer {ms} ms ago"));
        let problem = if follower.problem.is_empty() { "" } else { "; " };
        let lag = entries(follower.lag_entries);
        format!("{node}: {lag} behind, {silent}{problem}{}", follower.problem)
    });
    followers.collect()
}

fn table(regions: &[Region], nodes: &[Node]) -> Table {
    Table::of(regions)
        .column("#REGION", |region| region.id)
        .column("STATE", state)
        .tinted(tone)
        .column("#SLOTS?", |region| grouped(shifts::count(&region.slots)))
        .column("#SIZE?", size)
        .column("REPLICAS", |region| replicas(region, nodes))
        .column("LEADER", |region| label(nodes, region.leader))
        .column("#TERM?", |region| region.term)
        .column("#APPLIED?", |region| region.applied_index)
        .column("#LAG", lag)
        .tinted(|region| Tone::bad_if(region.followers.iter().any(is_lost)))
        .column("#ACTIVE", |region| grouped(region.agents_active))
        .build()
}

fn fields(region: &Region, nodes: &[Node]) -> Table {
    let mut fields = Table::fields();
    fields.field("region", region.id).field("state", state(region)).tint_field(tone(region));
    fields.field("slots", shifts::ranges(&region.slots)).field("size", size(region));
    fields.field("replicas", replicas(region, nodes)).field("leader", label(nodes, region.leader));
    fields.field("term", region.term).field("applied index", region.applied_index);
    fields.field("active agents", grouped(region.agents_active));
    if region.r#move.is_some() {
        fields.field("move", topology::describe_move(region, nodes));
    }
    if let Some(shift) = &region.shift {
        fields.field("shift", shifts::describe(shift));
    }
    for follower in followers(region, nodes) {
        fields.field("follower", follower);
    }
    fields
}

fn as_json(region: &Region, nodes: &[Node]) -> serde_json::Value {
    let slots = shifts::slots_as_json(&region.slots);
    let followers = region.followers.iter().map(|follower| {
        json!({"node": follower.node, "lag_entries": follower.lag_entries, "silent_ms": follower.silent_ms,
               "is_copying": follower.is_copying, "node_name": name(nodes, follower.node),
               "problem": (!follower.problem.is_empty()).then_some(&follower.problem)})
    });
    let followers: Vec<_> = followers.collect();
    json!({
        "id": region.id, "state": state(region), "slots": slots, "replicas": region.replicas,
        "leader": (region.leader != 0).then_some(region.leader), "term": region.term,
        "applied_index": region.applied_index, "agents_active": region.agents_active,
        "followers": followers, "leader_name": name(nodes, region.leader),
        "replica_names": region.replicas.iter().map(|id| name(nodes, *id)).collect::<Vec<_>>(),
        "stored_bytes": region.stored_bytes, "shift": region.shift.as_ref().map(shifts::as_json),
        "move": region.r#move.as_ref().map(|planned| json!({
            "to_node": planned.to_node, "from_node": (planned.from_node != 0).then_some(planned.from_node),
            "to_node_name": name(nodes, planned.to_node), "from_node_name": name(nodes, planned.from_node),
            "reason": planned.reason, "started_ms_ago": planned.started_ms_ago,
            "obstacle": (!planned.obstacle.is_empty()).then_some(&planned.obstacle),
        })),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_region_without_a_leader_says_so() {
        let region = Region {
            id: 3,
            slots: vec![afdg_proto::pb::admin::SlotRange { first: 0, last: 9 }],
            replicas: vec![1, 2],
            state: "ready".into(),
            ..Default::default()
        };
        let nodes = [Node { id: 1, name: "b".into(), ..Node::default() }];
        let shown = table(std::slice::from_ref(&region), &nodes).to_string();
        assert!(
            shown.ends_with(" 3  leaderless     10     -  b, id:2   unknown     0        0    -       0\n"),
            "{shown}"
        );
        assert_eq!(as_json(&region, &nodes)["leader"], serde_json::Value::Null);
    }

    #[test]
    fn a_region_with_many_ranges_fits_into_80_columns() {
        let range =
            |index: u32| afdg_proto::pb::admin::SlotRange { first: index * 512, last: index * 512 + 255 };
        let region = Region {
            slots: (0..32).map(range).collect(),
            replicas: vec![1, 2, 3],
            leader: 1,
            state: "ready".into(),
            stored_bytes: 999 << 20,
            ..Default::default()
        };
        let nodes = [1, 2, 3].map(|id| Node { id, name: format!("node-{id}"), ..Node::default() });
        let terminal = crate::output::Terminal { width: Some(80), ..Default::default() };
        let listed = table(std::slice::from_ref(&region), &nodes).render(terminal);
        let described = fields(&region, &nodes).render(terminal);
        assert!(listed.contains("8,192  999.0 MiB  node-1, node-2, node-3"), "{listed}");
        assert!(described.contains("15872-16127"), "{described}");
        assert!(listed.lines().chain(described.lines()).all(|line| line.len() <= 80), "{listed}{described}");
    }
}
