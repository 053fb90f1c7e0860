//! `afdg status`: the grid's health.

use super::{catalog, dead_letter::Kind, pause, rule, shifts, subscription, topology};
use crate::{
    arguments::{EndpointArgs, Format, OutputArgs, duration},
    client::Client,
    environment,
    failure::{exit_code, tell_prose},
    output::{Output, Table, Tone, bytes, grouped},
};
use afdg_client::internal::Pages;
use afdg_proto::{
    pb::admin::{
        AppliedRoutes, GetStatusResponse, ListDeadLettersRequest, ListSubscriptionsRequest, Node, Trouble,
        trouble::Kind as TroubleKind,
    },
    status::to_call_error,
};
use afdg_runtime::process;
use afdg_types::{
    CallError, Reason,
    limits::{FORMAT_VERSION_MIN, LIST_DEAD_LETTERS_MAX},
};
use clap::{Args, builder::FalseyValueParser};
use serde_json::json;
use std::time::{Duration, Instant};

#[derive(Args, Debug)]
#[command(after_help = "The exit code is 1 if there is a problem, such as a missing node or stuck turn.

Examples:
  afdg status
  afdg status -o json | jq .healthy
  afdg status --wait --timeout 10m")]
pub struct StatusArgs {
    /// Wait until the grid can be reached and has no problem
    #[arg(long)]
    wait: bool,
    /// With --wait: longest wait
    #[arg(long, value_parser = duration, default_value = "5m", requires = "wait")]
    timeout: Duration,
    /// Omit the problems that new code may repair: broken handlers, stuck turns and stopped subscriptions
    #[arg(long, env = environment::IGNORE_HANDLERS, value_parser = FalseyValueParser::new())]
    ignore_handlers: bool,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Interval between the attempts of `--wait`.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A running node has normally sent a heartbeat after this time.
const HEARTBEAT_AWAITED: Duration = Duration::from_millis(750);

pub async fn run(args: StatusArgs, output: &mut Output) -> anyhow::Result<u8> {
    let Findings { status, wrong, waiting } =
        if args.wait { look_until_healthy(&args).await } else { look(&args).await }?;
    let openness = rule::openness(&Client::connect(&args.endpoint).await?, status.format_version).await;
    match args.output.output {
        Format::Json => output.json(&as_json(&status, &wrong, waiting, openness))?,
        Format::Table => print(&status, &wrong, waiting, openness, output)?,
    }
    Ok(if wrong.is_empty() { process::EXIT_OK } else { process::EXIT_FAILED })
}

struct Findings {
    status: GetStatusResponse,
    /// The descriptions of all problems.
    wrong: Vec<String>,
    waiting: Waiting,
}

/// Returns the first findings without a problem, or the last ones before the timeout.
async fn look_until_healthy(args: &StatusArgs) -> anyhow::Result<Findings> {
    let mut last = Err(anyhow::anyhow!("the grid has not answered in time"));
    let looking = async {
        let began = Instant::now();
        let mut told = String::new();
        loop {
            last = Box::pin(look_since(args, began)).await;
            let problem = match &last {
                Ok(findings) => findings.wrong.first().cloned(),
                Err(error) => (exit_code(error) != process::EXIT_USAGE).then(|| format!("{error:#}")),
            };
            let Some(problem) = problem else { return };
            // Many descriptions contain times and counts.
            let kind = problem.replace(|letter: char| letter.is_ascii_digit(), "");
            if kind != told && args.output.output == Format::Table {
                tell_prose(format_args!("waiting: {problem}"));
                told = kind;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    };
    let _ = tokio::time::timeout(args.timeout, looking).await;
    last
}

/// Like [`look`], but only heartbeats after `began` count. The catalog lists a node that has just stopped as live until
/// its lease ends.
async fn look_since(args: &StatusArgs, began: Instant) -> anyhow::Result<Findings> {
    let Findings { status, mut wrong, waiting } = look(args).await?;
    if wrong.is_empty() {
        let client = Client::connect(&args.endpoint).await?;
        tokio::time::sleep(HEARTBEAT_AWAITED.saturating_sub(began.elapsed())).await;
        let waited = began.elapsed();
        let is_silent = |node: &&Node| {
            node.state != "dead" && node.last_seen_ms.is_none_or(|ms| Duration::from_millis(ms) > waited)
        };
        let nodes = topology::nodes(&client).await?;
        wrong.extend(
            nodes.iter().filter(is_silent).map(|node| format!("{} has sent no heartbeat", node.name)),
        );
    }
    Ok(Findings { status, wrong, waiting })
}

async fn look(args: &StatusArgs) -> anyhow::Result<Findings> {
    let client = Client::connect(&args.endpoint).await?;
    let status = topology::status(&client).await?;
    let mut wrong = troubles(&status);
    let (dead_letters, stuck_turns, stopped) = tokio::join!(
        count(&client, Kind::DeadLetter),
        count(&client, Kind::StuckTurn),
        Box::pin(trouble_of_subscriptions(&client))
    );
    // The catalog does not know all reasons for which a leader refuses requests.
    if let Err(CallError::Grid(error)) = &stuck_turns
        && error.reason == Reason::NotReady
        && status.regions_restoring == 0
    {
        wrong.push(format!("a region is not ready: {error}"));
    }
    let dead_letters = dead_letters.ok();
    let stuck_turns = stuck_turns.ok();
    if args.ignore_handlers {
        wrong.retain(|text| kind_of(&status, text) != TroubleKind::BrokenHandler);
    } else {
        wrong.extend(stuck_turns.and_then(trouble_of_stuck));
        wrong.extend(stopped);
    }
    Ok(Findings { status, wrong, waiting: Waiting { dead_letters, stuck_turns } })
}

/// Numbers of dead letters and stuck turns, which wait for an operator. `None` if unknown.
#[derive(Clone, Copy, Debug)]
struct Waiting {
    dead_letters: Option<usize>,
    stuck_turns: Option<usize>,
}

/// Dead letters and stuck turns are counted up to this number.
const DEAD_LETTERS_COUNTED_MAX: u32 = LIST_DEAD_LETTERS_MAX;

/// Returns the number of dead letters or stuck turns, at most [`DEAD_LETTERS_COUNTED_MAX`]. Fails if
/// it can't be determined in time, for example while a region has no leader.
async fn count(client: &Client, kind: Kind) -> Result<usize, CallError> {
    let end = Instant::now() + DEAD_LETTERS_TIME_MAX;
    let mut pages =
        Pages::new(ListDeadLettersRequest { stuck: kind == Kind::StuckTurn, ..Default::default() });
    let fetch = async |request, page_size| {
        let mut request = tonic::Request::new(ListDeadLettersRequest { page_size, ..request });
        request.set_timeout(end.saturating_duration_since(Instant::now()));
        let page = client.dead_letters().list_dead_letters(request).await;
        page.map(tonic::Response::into_inner).map_err(|status| to_call_error(&status))
    };
    let mut left = DEAD_LETTERS_COUNTED_MAX;
    while left > 0
        && let Some(page) = pages.next(|request| fetch(request, left)).await?
    {
        left = left.saturating_sub(page.letters.len() as u32);
    }
    Ok((DEAD_LETTERS_COUNTED_MAX - left) as usize)
}

/// Time limit for counting. Short, because `afdg status` also has to work on an impaired grid.
const DEAD_LETTERS_TIME_MAX: Duration = Duration::from_secs(2);

fn dead_letters_shown(count: Option<usize>) -> String {
    match count {
        None => "unknown".to_owned(),
        Some(0) => "none".to_owned(),
        Some(count) => format!("{}; see 'afdg dead-letter list'", counted(count)),
    }
}

fn counted(count: usize) -> String {
    let more = if count >= DEAD_LETTERS_COUNTED_MAX as usize { " or more" } else { "" };
    format!("{}{more}", grouped(count as u64))
}

fn trouble_of_stuck(count: usize) -> Option<String> {
    (count > 0).then(|| {
        format!("stuck turns: {}; they block their agents, see 'afdg stuck-turn list'", counted(count))
    })
}

/// Returns `None` if no subscription is stopped, or if that can't be determined in time.
async fn trouble_of_subscriptions(client: &Client) -> Option<String> {
    let mut request = tonic::Request::new(ListSubscriptionsRequest::default());
    request.set_timeout(DEAD_LETTERS_TIME_MAX);
    let subscriptions = subscription::fetch(client, request).await.ok()?;
    let stopped = subscriptions.iter().filter(|subscription| subscription.state == "stopped").count();
    (stopped > 0).then(|| format!("stopped subscriptions: {stopped}; see 'afdg subscription list'"))
}

/// Returns descriptions of the grid's problems.
pub fn troubles(status: &GetStatusResponse) -> Vec<String> {
    let mut wrong = Vec::new();
    // A new cluster has no regions until it has reached the floor.
    if status.regions > 0 && status.format_version < FORMAT_VERSION_MIN {
        wrong.push(format!("this program serves no cluster of format version {}, so there is no rolling update; take a backup, \
             stop all servers, and start them with this program", status.format_version));
    }
    if !status.catalog.iter().any(|server| server.leader) {
        wrong.push("the catalog has no leader, so the cluster can't be changed".to_owned());
    }
    if status.nodes_live < status.nodes_known {
        let missing = status.nodes_known - status.nodes_live;
        wrong.push(format!(
            "{missing} of {} region nodes are not live; see 'afdg node list'",
            status.nodes_known
        ));
    }
    wrong.extend(troubles_of_regions(status));
    if status.nodes_short_of_disk > 0 {
        let short = status.nodes_short_of_disk;
        wrong.push(format!(
            "{short} region nodes refuse writes because their disks are nearly full; see 'afdg node list'"
        ));
    }
    wrong.extend(status.troubles.iter().cloned());
    wrong
}

/// Returns the kind of one of the status's `troubles`, if the servers have reported it.
pub fn kind_of(status: &GetStatusResponse, trouble: &str) -> TroubleKind {
    status
        .trouble_details
        .iter()
        .find(|details| details.text == trouble)
        .map(Trouble::kind)
        .unwrap_or_default()
}

pub fn troubles_of_regions(status: &GetStatusResponse) -> Vec<String> {
    let mut wrong = Vec::new();
    if status.nodes_known == 0 {
        wrong.push("no region node has registered yet, so agents can't be called".to_owned());
    } else if status.regions == 0 {
        let awaited = "'bootstrap.nodes' live nodes that are not drained";
        wrong.push(format!("no regions are placed yet; the catalog waits for {awaited}"));
    }
    if status.regions_with_leader < status.regions {
        let without = status.regions - status.regions_with_leader;
        wrong.push(format!("{without} of {} regions have no leader; see 'afdg region list'", status.regions));
    }
    if status.regions_under_replicated > 0 {
        let fewer = status.regions_under_replicated;
        wrong.push(format!("{fewer} regions have fewer than {} live replicas", status.replicas_wanted));
    }
    wrong
}

fn print(
    status: &GetStatusResponse,
    wrong: &[String],
    waiting: Waiting,
    openness: Option<String>,
    output: &mut Output,
) -> anyhow::Result<()> {
    let mut fields = Table::fields();
    fields.field("cluster", &status.cluster_id);
    fields.field(
        "health",
        if wrong.is_empty() { "no problems" } else { "impaired; 'afdg doctor' gives advice" },
    );
    fields.tint_field(if wrong.is_empty() { Tone::Good } else { Tone::Bad });
    let used = status.format_version;
    let available = status.format_version_available;
    if used < available {
        fields.field("format version", format!("{used}; 'afdg cluster upgrade' raises it to {available}"));
    }
    for what in wrong {
        fields.field("problem", what);
    }
    if let Some(openness) = openness {
        fields.field("access", openness);
        fields.tint_field(Tone::Bad);
    }
    fields.field("region nodes", format!("{} live of {}", status.nodes_live, status.nodes_known));
    fields.field(
        "regions",
        format!(
            "{}, {} with a leader, {} with fewer than {} live replicas",
            status.regions,
            status.regions_with_leader,
            status.regions_under_replicated,
            status.replicas_wanted
        ),
    );
    if status.replicas_moving > 0 {
        fields.field("moving", format!("{} replicas; see 'afdg region list'", status.replicas_moving));
    }
    match status.shifts.as_slice() {
        [] if status.region_changes.is_empty() => {}
        [] => {
            fields.field("shifting", "waits for the next step; see 'afdg region list'");
        }
        [shift] => {
            fields.field("shifting", shifts::describe(shift));
        }
        several => {
            fields.field("shifting", format!("{} shifts; see 'afdg region list'", several.len()));
        }
    }
    if status.disk_free_bytes_min > 0 {
        fields
            .field("disk space", format!("at least {} free on each node", bytes(status.disk_free_bytes_min)));
    }
    fields.field("agent types", status.types);
    fields.field("dead letters", dead_letters_shown(waiting.dead_letters));
    fields.field("stuck turns", waiting.stuck_turns.map_or_else(|| "unknown".to_owned(), counted));
    pause::add_fields(status, &mut fields);
    fields.field("routing epoch", status.routing_epoch);
    for server in status.applied_routes.iter().filter(|server| server.lags) {
        fields.field("lagging", lag(server));
    }
    output.table(&fields)?;
    output.section(&catalog::table(&status.catalog))?;
    Ok(())
}

fn lag(AppliedRoutes { name, address, epoch, reported_ms_ago, .. }: &AppliedRoutes) -> String {
    let at = if address.is_empty() { String::new() } else { format!(" ({address})") };
    format!("{name}{at} had epoch {epoch}, {} s ago", reported_ms_ago / 1_000)
}

fn as_json(
    status: &GetStatusResponse,
    wrong: &[String],
    waiting: Waiting,
    openness: Option<String>,
) -> serde_json::Value {
    let catalog: Vec<_> = status.catalog.iter().map(catalog::as_json).collect();
    let applied_routes = status.applied_routes.iter().map(|server| {
        let AppliedRoutes { role, name, address, epoch, reported_ms_ago, lags, .. } = server;
        json!({"role": role, "name": name, "address": address, "epoch": epoch,
               "reported_ms_ago": reported_ms_ago, "lags": lags})
    });
    json!({
        "cluster_id": status.cluster_id,
        "format_version": status.format_version,
        "format_version_available": status.format_version_available,
        "healthy": wrong.is_empty(),
        "troubles": wrong,
        "open_access": openness,
        "routing_epoch": status.routing_epoch,
        "applied_routes": applied_routes.collect::<Vec<_>>(),
        "catalog": catalog,
        "nodes_live": status.nodes_live,
        "nodes_known": status.nodes_known,
        "regions": status.regions,
        "regions_with_leader": status.regions_with_leader,
        "regions_under_replicated": status.regions_under_replicated,
        "regions_restoring": status.regions_restoring,
        "regions_per_node": status.regions_per_node,
        "region_changes": status.region_changes.iter().map(shifts::change_as_json).collect::<Vec<_>>(),
        "shifts": status.shifts.iter().map(shifts::as_json).collect::<Vec<_>>(),
        "replicas_wanted": status.replicas_wanted,
        "replicas_moving": status.replicas_moving,
        "types": status.types,
        "pauses": status.pauses.iter().map(pause::pause_as_json).collect::<Vec<_>>(),
        "quarantines": status.quarantines.iter().map(pause::quarantine_as_json).collect::<Vec<_>>(),
        "dead_letters": waiting.dead_letters,
        "stuck_turns": waiting.stuck_turns,
        "nodes_short_of_disk": status.nodes_short_of_disk,
        "disk_free_bytes_min": status.disk_free_bytes_min,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_proto::pb::admin::CatalogServer;

    #[test]
    fn dead_letters_are_counted_up_to_a_bound() {
        assert_eq!(dead_letters_shown(None), "unknown");
        assert_eq!(dead_letters_shown(Some(0)), "none");
        assert_eq!(dead_letters_shown(Some(3)), "3; see 'afdg dead-letter list'");
        assert!(dead_letters_shown(Some(1_000)).starts_with("1,000 or more; "));
        assert_eq!(trouble_of_stuck(0), None);
        assert!(trouble_of_stuck(3).is_some_and(|text| text.starts_with("stuck turns: 3; ")));
    }

    fn well() -> GetStatusResponse {
        GetStatusResponse {
            format_version: FORMAT_VERSION_MIN,
            catalog: vec![CatalogServer { leader: true, ..Default::default() }],
            nodes_live: 3,
            nodes_known: 3,
            regions: 6,
            regions_with_leader: 6,
            replicas_wanted: 3,
            ..Default::default()
        }
    }

    #[test]
    fn a_trouble_has_the_kind_that_the_servers_report_whatever_its_words() {
        let broken =
            Trouble { text: "a".to_owned(), kind: TroubleKind::BrokenHandler.into(), blocked_region: 0 };
        let status = GetStatusResponse { trouble_details: vec![broken], ..well() };
        assert_eq!(kind_of(&status, "a"), TroubleKind::BrokenHandler);
        assert_eq!(kind_of(&status, "the handler of a.B/C has failed once"), TroubleKind::Unspecified);
    }

    #[test]
    fn every_missing_part_is_named() {
        assert!(troubles(&well()).is_empty());
        let old = GetStatusResponse { format_version: FORMAT_VERSION_MIN - 1, ..well() };
        assert!(troubles(&old)[0].contains("no rolling update"));
        assert!(troubles(&GetStatusResponse { nodes_live: 2, ..well() })[0].contains("1 of 3 region nodes"));
        assert!(
            troubles(&GetStatusResponse { regions_with_leader: 5, ..well() })[0].contains("1 of 6 regions")
        );
        assert_eq!(troubles(&GetStatusResponse { regions_under_replicated: 2, ..well() }).len(), 1);
        assert!(troubles(&GetStatusResponse { nodes_short_of_disk: 1, ..well() })[0].contains("nearly full"));
        assert!(troubles(&GetStatusResponse { catalog: Vec::new(), ..well() })[0].contains("no leader"));
        let new = GetStatusResponse { catalog: well().catalog, ..Default::default() };
        assert!(troubles(&new)[0].contains("no region node"));
        let unplaced = GetStatusResponse { regions: 0, regions_with_leader: 0, ..well() };
        assert!(troubles(&unplaced)[0].contains("no regions are placed"));
        let said = GetStatusResponse { troubles: vec!["a replica is lost".to_owned()], ..well() };
        assert_eq!(troubles(&said), ["a replica is lost"]);
    }
}
