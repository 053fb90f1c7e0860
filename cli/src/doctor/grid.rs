//! Checks the servers by the catalog's reports, since operators usually can't reach them directly.

use super::report::{Check, Report};
use crate::{
    admin::{node_names::label, rule, shifts, status, topology, zones},
    client::{CallFailure, Client},
    context::Target,
    output::{bytes, entries, grouped},
};
use afdg_proto::pb::admin::{GetStatusResponse, Node, Region, trouble::Kind};
use afdg_runtime::CLOCK_OFF_MS_MAX;
use afdg_types::Reason;
use std::time::Duration;

/// Less free space causes a warning, as in the alert `AfdgDiskFillsUp`.
const DISK_FREE_PERCENT_MIN: u64 = 20;

const START_CATALOG: &str = "Check that most catalog servers run, and that the extension's settings 'catalog' and \
                             'peer_token' are right. The extension's log tells more.";
const START_SERVER: &str =
    "Start the server, or read its log. Other servers must be able to resolve and reach its address.";
const FIX_RELOAD: &str =
    "Correct the file or its source. The server reloads it without a restart, and might not start with it.";
const FIX_HANDLER: &str = "Deploy the previous code or a correction. 'afdg errors' shows the whole error.";
const SET_CLOCK: &str = "Turn on time synchronization (NTP) on that machine.";
const CATCH_UP: &str = "Check that the node runs and that its disk and network keep up. Otherwise, move its replicas with 'afdg node drain'.";
const REACH_CATALOG: &str = "Check that this server can reach all catalog servers, and read its log. An extension \
                             that lags may accept callers whose rules were removed.";
const RESTORE_AGAIN: &str = "Wait for 'afdg restore', or run it again with the same location and --backup. 'afdg audit \
                             list' shows the backup's id.";
const END_SHIFT: &str = "Start the nodes of the region without a leader, and the shift ends by itself. If most of them are \
                         lost for good, see 'afdg region recover --help'.";
const FIND_CAUSE: &str =
    "Read the logs of the region's nodes. Leaders that change often, or full disks, make shifts fail.";
const CHECK_DATA: &str = "Agents of that region may lack data. Check them, and restore a backup if they do.";
const START_NODES: &str = "Start the missing region nodes, or add new ones.";
const SPREAD_ZONES: &str = "Give at least three zones a region node that is live and not drained.";
const CLOSE_GRID: &str = "Add rules for yourself and your clients, and then remove the rules for callers without \
                          credentials. See 'afdg rule --help'.";
const MAKE_ROOM: &str = "Enlarge the disk or add nodes. Never delete files in a data folder.";

pub async fn check(target: &Target, timeout: Duration, report: &mut Report) {
    let fetch = async {
        let client = Client::connect_to(&target.endpoint, &target.identity).await?;
        let found = tokio::try_join!(
            topology::status(&client),
            topology::nodes(&client),
            topology::regions(&client)
        )?;
        anyhow::Ok((client, found))
    };
    match tokio::time::timeout(timeout, fetch).await {
        Ok(Ok((client, (status, nodes, regions)))) => {
            if let Some(openness) = rule::openness(&client, status.format_version).await {
                report.warning(Check::Access, format!("the grid is {openness}"), CLOSE_GRID);
            }
            report.ok(Check::Access, "you may observe the cluster");
            check_servers(&status, &nodes, report);
            check_regions(&status, report);
            if let Some(warning) = zones::of_placement(&nodes, &regions) {
                report.warning(Check::Regions, warning, SPREAD_ZONES);
            }
            check_disks(&nodes, report);
            check_troubles(&status, &regions, report);
        }
        Ok(Err(error)) => explain(&error, report),
        Err(_) => report.problem(
            Check::Servers,
            format!("the catalog gave no answer within {timeout:?}"),
            START_CATALOG,
        ),
    }
}

fn explain(error: &anyhow::Error, report: &mut Report) {
    let Some(CallFailure { reason, message, code, .. }) = error.downcast_ref() else {
        return report.problem(
            Check::Connection,
            format!("{error:#}"),
            "Check the settings in 'afdg context show'.",
        );
    };
    let (check, advice) = if reason == Reason::NotAuthenticated.as_str() {
        (Check::Access, "Use a token or a certificate that is valid for this grid. See 'afdg token --help'.")
    } else if reason == Reason::AccessDenied.as_str() {
        (Check::Access, "The other checks need a rule that lets you observe. See 'afdg rule --help'.")
    } else if reason == Reason::NotAPeer.as_str() || code == "UNIMPLEMENTED" {
        (
            Check::Connection,
            "Check that this is the address of an extension, and that it has the cluster's 'peer_token'.",
        )
    } else {
        (Check::Servers, START_CATALOG)
    };
    report.problem(check, format!("can't read the grid's status: {message}"), advice);
}

fn check_servers(status: &GetStatusResponse, nodes: &[Node], report: &mut Report) {
    // A node's `problem` is also among the troubles of the status.
    for node in nodes.iter().filter(|node| node.state != "live" && !node.has_left && node.problem.is_empty())
    {
        report.problem(
            Check::Servers,
            format!("{} at {} is {}", label(nodes, node.id), node.address, node.state),
            START_SERVER,
        );
    }
    report.ok(
        Check::Servers,
        format!(
            "all respond (catalog servers: {}, region nodes: {})",
            status.catalog.len(),
            status.nodes_live
        ),
    );
}

fn check_regions(status: &GetStatusResponse, report: &mut Report) {
    for trouble in status::troubles_of_regions(status) {
        report.problem(Check::Regions, trouble, START_NODES);
    }
    if let Some(surplus) = shifts::surplus_of_regions(status) {
        report.warning(Check::Regions, surplus, shifts::MERGE_ADVICE);
    }
    report.ok(Check::Regions, "each has a leader and all its replicas");
}

fn check_disks(nodes: &[Node], report: &mut Report) {
    let known = nodes.iter().filter(|node| node.state == "live" && node.disk_total_bytes > 0);
    for node in known.clone() {
        let free = format!(
            "{} has {} of {} free",
            node.name,
            bytes(node.disk_free_bytes),
            bytes(node.disk_total_bytes)
        );
        if node.disk_is_short {
            report.problem(Check::Disks, format!("{free} and refuses writes"), MAKE_ROOM);
        } else if node.disk_free_bytes < node.disk_total_bytes / 100 * DISK_FREE_PERCENT_MIN {
            report.warning(Check::Disks, format!("{free}, less than {DISK_FREE_PERCENT_MIN}%"), MAKE_ROOM);
        }
    }
    if let Some(least) = known.map(|node| node.disk_free_bytes).min() {
        report.ok(Check::Disks, format!("at least {} free on each live node", bytes(least)));
    }
}

/// Assigns the troubles that the servers have found to checks. Unknown kinds count as problems of servers.
fn check_troubles(status: &GetStatusResponse, regions: &[Region], report: &mut Report) {
    for trouble in &status.troubles {
        let (check, advice) = match status::kind_of(status, trouble) {
            Kind::FailingReload => (Check::Servers, FIX_RELOAD),
            Kind::BrokenHandler => (Check::Servers, FIX_HANDLER),
            Kind::WrongClock => (Check::Clocks, SET_CLOCK),
            Kind::LaggingReplica => (Check::Lag, CATCH_UP),
            Kind::LaggingRoutes => (Check::Lag, REACH_CATALOG),
            Kind::UnfinishedRestore => (Check::Regions, RESTORE_AGAIN),
            Kind::StuckShift => (Check::Regions, END_SHIFT),
            Kind::FailingShifts => (Check::Regions, FIND_CAUSE),
            Kind::UnfinishedRebuild => (Check::Regions, START_NODES),
            Kind::UnknownRegion => (Check::Regions, CHECK_DATA),
            Kind::FullDisk => (Check::Disks, MAKE_ROOM),
            Kind::Unspecified => (Check::Servers, START_SERVER),
        };
        report.problem(check, trouble, advice);
    }
    // Without details, any of the troubles may be a wrong clock.
    if !status.troubles.is_empty() && status.trouble_details.is_empty() {
        return;
    }
    report.ok(
        Check::Clocks,
        format!("all servers are within {} ms of the cluster's time", grouped(CLOCK_OFF_MS_MAX)),
    );
    if let Some(lag) =
        regions.iter().flat_map(|region| &region.followers).map(|follower| follower.lag_entries).max()
    {
        report.ok(Check::Lag, format!("the largest lag of a replica is {}", entries(lag)));
    }
}
