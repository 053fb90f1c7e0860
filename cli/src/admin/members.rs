//! `afdg node drain|undrain|forget` and `afdg region move`: changes which nodes have replicas.
//!
//! The catalog carries out these changes step by step. With `--wait`, a command waits for the result. Interrupting it
//! does not stop the change.

use super::{
    node_names::{find, label, numbered},
    topology, zones,
};
use crate::{
    arguments::{DryRunArgs, EndpointArgs, duration},
    client::{Client, response_of_change},
    environment,
    failure::{tell_prose, usage},
    output::{Output, Table},
};
use afdg_proto::pb::admin::{
    DrainNodesRequest, ForgetNodeRequest, MoveReplicaRequest, Node, PlannedMove, Region,
};
use anyhow::bail;
use clap::{Args, builder::FalseyValueParser};
use std::{fmt, future::Future, time::Duration};
use tokio::time::{Instant, sleep};

/// Interval between two checks of a change.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Obstacles of younger moves are not shown, because a receiver needs some time to start its replica.
const MOVE_BEGINS_MS: u64 = 5_000;

#[derive(Args, Debug)]
pub struct WaitArgs {
    /// Wait until the change is complete
    #[arg(long)]
    wait: bool,
    /// With --wait: how long to wait. Afterwards, the change continues
    #[arg(long, value_parser = duration, default_value = "30m")]
    timeout: Duration,
}

impl WaitArgs {
    pub fn is_wanted(&self) -> bool {
        self.wait
    }

    pub fn timeout(&self) -> Duration {
        self.timeout
    }
}

#[derive(Args, Debug)]
pub struct UnlessDownArgs {
    /// Do nothing and succeed if the grid can't be asked, as a rollback needs
    #[arg(long, env = environment::UNLESS_DOWN, value_parser = FalseyValueParser::new())]
    unless_down: bool,
}

impl UnlessDownArgs {
    /// Returns the result of a command's first request, or `None` if the command should end with success.
    pub fn tolerate<T>(&self, result: anyhow::Result<T>) -> anyhow::Result<Option<T>> {
        match result {
            Err(error) if self.unless_down => {
                warn(Some(format!("nothing is changed: {error:#}")));
                Ok(None)
            }
            result => result.map(Some),
        }
    }
}

#[derive(Args, Debug)]
pub struct DrainArgs {
    /// Names of the nodes
    #[arg(value_name = "NODE", required_unless_present = "above")]
    nodes: Vec<String>,
    /// Drain the nodes whose names end with a higher number than this one, if there are any
    #[arg(long, value_name = "NODE", conflicts_with = "nodes")]
    above: Option<String>,
    #[command(flatten)]
    unless_down: UnlessDownArgs,
    #[command(flatten)]
    wait: WaitArgs,
    #[command(flatten)]
    change: DryRunArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

#[derive(Args, Debug)]
pub struct UndrainArgs {
    /// Names of the nodes
    #[arg(value_name = "NODE", required = true)]
    nodes: Vec<String>,
    #[command(flatten)]
    change: DryRunArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

#[derive(Args, Debug)]
pub struct ForgetArgs {
    /// Name of the node
    node: String,
    #[command(flatten)]
    change: DryRunArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

#[derive(Args, Debug)]
pub struct MoveArgs {
    /// Id of the region
    region: u64,
    /// Name of the node that has the replica now
    #[arg(long, value_name = "NODE")]
    from: String,
    /// Name of the node that gets it
    #[arg(long, value_name = "NODE")]
    to: String,
    #[command(flatten)]
    wait: WaitArgs,
    #[command(flatten)]
    change: DryRunArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

/// Returns the nodes that have the same name as `name`, but end with a higher number.
fn above<'a>(nodes: &'a [Node], name: &str) -> anyhow::Result<Vec<&'a Node>> {
    let (prefix, Some(number)) = numbered(name) else {
        return usage(format!("'{name}' does not end with a number, so no other name is above it"));
    };
    let is_above = |node: &&Node| {
        let (other, above) = numbered(&node.name);
        !node.has_left && other == prefix && above > Some(number)
    };
    Ok(nodes.iter().filter(is_above).collect())
}

fn names(nodes: &[&Node]) -> String {
    nodes.iter().map(|node| node.name.as_str()).collect::<Vec<_>>().join(", ")
}

/// The state of a change.
pub enum Progress {
    Done,
    GoesOn(String),
    /// The change can't succeed any more.
    Failed(String),
}

/// Waits for the end of a change. Calls `look` repeatedly and prints the progress when it changes. Failed requests are
/// repeated, because a change may take longer than a leader leads.
pub async fn wait<F: Future<Output = anyhow::Result<Progress>>>(
    what: impl fmt::Display,
    within: Duration,
    output: &mut Output,
    mut look: impl FnMut() -> F,
) -> anyhow::Result<()> {
    let give_up = Instant::now() + within;
    let mut last = String::new();
    loop {
        let now = match look().await {
            Ok(Progress::Done) => return Ok(()),
            Ok(Progress::GoesOn(now)) => now,
            Ok(Progress::Failed(why)) => bail!("{why}"),
            Err(error) => format!("{error:#}"),
        };
        if now != last {
            output.prose(&now)?;
            last = now;
        }
        if Instant::now() >= give_up {
            bail!("{what} is not complete yet, and goes on: {last}. Repeat the command to wait longer");
        }
        sleep(LOOK_EVERY).await;
    }
}

pub async fn drain(args: DrainArgs, output: &mut Output) -> anyhow::Result<()> {
    let dry_run = args.change.dry_run;
    let (actor, reason) = args.change.checked()?;
    let asking = async {
        let client = Client::connect(&args.endpoint).await?;
        Ok((topology::nodes(&client).await?, client))
    };
    let Some((known, client)) = args.unless_down.tolerate(asking.await)? else { return Ok(()) };
    let drained: Vec<&Node> = match &args.above {
        Some(name) => above(&known, name)?,
        None => args.nodes.iter().map(|name| find(&known, name)).collect::<anyhow::Result<_>>()?,
    };
    if let (true, Some(name)) = (drained.is_empty(), &args.above) {
        return Ok(output.prose(format_args!("there are no nodes above {name}"))?);
    }
    let nodes: Vec<u64> = drained.iter().map(|node| node.id).collect();
    let warning = zones::of_drain(&known, &topology::regions(&client).await?, &nodes);
    let request = DrainNodesRequest { nodes: nodes.clone(), undrain: false, dry_run, actor, reason };
    let done = client.cluster().drain_nodes(request).await;
    let planned = response_of_change(done, &client, format_args!("drain {}", names(&drained)))?.moves;
    warn(warning);
    if dry_run {
        output.table(&moves_table(&planned, &known))?;
        if topology::status(&client).await?.regions_per_node > 0 {
            output.prose("The catalog may also merge regions, since fewer nodes need fewer of them.")?;
        }
        return Ok(());
    }
    output.prose(format_args!(
        "draining {}: {} replicas move to other nodes",
        names(&drained),
        planned.len()
    ))?;
    if !args.wait.is_wanted() {
        return Ok(output.prose("see 'afdg node list' for the progress")?);
    }
    let look = || async {
        let known = topology::nodes(&client).await?;
        let mut left = Vec::new();
        for node in known.iter().filter(|node| nodes.contains(&node.id)) {
            if !node.is_drained && node.replicas > 0 {
                let why = format!("the drain of {} was ended; see 'afdg audit list'", node.name);
                return Ok(Progress::Failed(why));
            }
            if node.replicas > 0 {
                left.push(format!("{}: {} replicas left", node.name, node.replicas));
            }
        }
        if left.is_empty() {
            return Ok(Progress::Done);
        }
        let obstacle = obstacle_to_drain(&client, &known, &nodes).await?.map(|why| format!("; {why}"));
        Ok(Progress::GoesOn(left.join(", ") + &obstacle.unwrap_or_default()))
    };
    wait("the drain", args.wait.timeout(), output, look).await?;
    Ok(output.prose(format_args!("{} can be stopped: no replicas are left there", names(&drained)))?)
}

/// Returns why a replica stays on one of the `drained` nodes, if a reason is known.
async fn obstacle_to_drain(
    client: &Client,
    nodes: &[Node],
    drained: &[u64],
) -> anyhow::Result<Option<String>> {
    let regions = topology::regions(client).await?;
    let troubles = topology::status(client).await?.trouble_details;
    let mut staying =
        regions.iter().filter(|region| region.replicas.iter().any(|node| drained.contains(node)));
    Ok(staying.find_map(|Region { id, replicas, leader, r#move, .. }| {
        let may_receive =
            |node: &Node| node.state == "live" && !node.is_drained && !replicas.contains(&node.id);
        match r#move {
            Some(planned) if planned.obstacle.is_empty() || planned.started_ms_ago < MOVE_BEGINS_MS => None,
            Some(planned) => Some(format!("the move of region {id} waits: {}", planned.obstacle)),
            None if *leader == 0 => Some(format!("region {id} has no leader")),
            None if !nodes.iter().any(may_receive) => Some(format!("no live node can take region {id}")),
            None => troubles
                .iter()
                .find(|trouble| trouble.blocked_region == *id)
                .map(|trouble| trouble.text.clone()),
        }
    }))
}

fn warn(warning: Option<String>) {
    if let Some(warning) = warning {
        tell_prose(format_args!("warning: {warning}"));
    }
}

fn moves_table(moves: &[PlannedMove], nodes: &[Node]) -> Table {
    Table::of(moves)
        .column("#REGION", |planned| planned.region)
        .column("FROM", |planned| label(nodes, planned.from_node))
        .column("TO", |planned| label(nodes, planned.to_node))
        .build()
}

pub async fn undrain(args: UndrainArgs, output: &mut Output) -> anyhow::Result<()> {
    let dry_run = args.change.dry_run;
    let (actor, reason) = args.change.checked()?;
    let client = Client::connect(&args.endpoint).await?;
    let known = topology::nodes(&client).await?;
    let nodes: Vec<&Node> =
        args.nodes.iter().map(|name| find(&known, name)).collect::<anyhow::Result<_>>()?;
    let ids = nodes.iter().map(|node| node.id).collect();
    let request = DrainNodesRequest { nodes: ids, undrain: true, dry_run, actor, reason };
    let done = client.cluster().drain_nodes(request).await;
    response_of_change(done, &client, format_args!("end the drain of {}", names(&nodes)))?;
    let verb = if dry_run { "can take" } else { "takes" };
    Ok(output.prose(format_args!("{} {verb} replicas again", names(&nodes)))?)
}

pub async fn forget(args: ForgetArgs, output: &mut Output) -> anyhow::Result<()> {
    let dry_run = args.change.dry_run;
    let (actor, reason) = args.change.checked()?;
    let client = Client::connect(&args.endpoint).await?;
    let known = topology::nodes(&client).await?;
    let node = find(&known, &args.node)?;
    let request = ForgetNodeRequest { node: node.id, dry_run, actor, reason };
    let done = client.cluster().forget_node(request).await;
    let forgotten = response_of_change(done, &client, format_args!("forget {}", node.name))?.nodes;
    let verb = if dry_run { "would forget" } else { "forgot" };
    Ok(output.prose(format_args!(
        "{verb} {}. To join again, it needs an empty data folder",
        forgotten.iter().map(|id| label(&known, *id)).collect::<Vec<_>>().join(", ")
    ))?)
}

pub async fn move_replica(args: MoveArgs, output: &mut Output) -> anyhow::Result<()> {
    let dry_run = args.change.dry_run;
    let (actor, reason) = args.change.checked()?;
    let client = Client::connect(&args.endpoint).await?;
    let known = topology::nodes(&client).await?;
    let from = find(&known, &args.from)?;
    let to = find(&known, &args.to)?;
    let what = format!("the replica of region {} from {} to {}", args.region, from.name, to.name);
    let regions = topology::regions(&client).await?;
    let moved = regions.iter().find(|region| region.id == args.region);
    let warning = moved.and_then(|region| zones::of_move(&known, region, from.id, to.id));
    let request = MoveReplicaRequest {
        region: args.region,
        from_node: from.id,
        to_node: to.id,
        dry_run,
        actor,
        reason,
    };
    let done = client.cluster().move_replica(request).await;
    response_of_change(done, &client, format_args!("move {what}"))?;
    warn(warning);
    if dry_run {
        return Ok(output.prose(format_args!("{what} can be moved"))?);
    }
    output.prose(format_args!("moving {what}"))?;
    if !args.wait.is_wanted() {
        return Ok(output.prose(format_args!("see 'afdg region describe {}' for the progress", args.region))?);
    }
    let look = || async {
        let regions = topology::regions(&client).await?;
        let Some(region) = regions.iter().find(|region| region.id == args.region) else {
            return Ok(Progress::Failed(format!("region {} was merged into another", args.region)));
        };
        if region.replicas.contains(&to.id) {
            return Ok(Progress::Done);
        }
        match region.r#move.as_ref().filter(|planned| planned.to_node == to.id) {
            Some(_) => Ok(Progress::GoesOn(topology::describe_move(region, &known))),
            None => Ok(Progress::Failed("the move was given up; see 'afdg audit list'".to_owned())),
        }
    };
    wait("the move", args.wait.timeout(), output, look).await?;
    Ok(output.prose("done")?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: u64, name: &str) -> Node {
        Node { id, name: name.to_owned(), ..Node::default() }
    }

    #[test]
    fn nodes_above_another_one_have_the_same_name_and_a_higher_number() {
        let nodes =
            [node(1, "n-1"), node(2, "n-2"), node(3, "n-10"), node(4, "m-3"), node(5, "n"), node(6, "n-3")];
        assert_eq!(names(&above(&nodes, "n-2").unwrap()), "n-10, n-3");
        assert!(above(&nodes, "n-10").unwrap().is_empty());
        assert!(above(&nodes, "n").unwrap_err().to_string().contains("does not end with a number"));
    }
}
