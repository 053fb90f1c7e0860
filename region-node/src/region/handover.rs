//! Moves the leadership of a region to the replica that has the code for its turns.
//!
//! [`RegionPrograms`](afdg_types::RegionPrograms) ranks the replicas. Nothing happens here while they all host the same
//! versions. If no better replica can take over, the leader continues with the code that it has.
//!
//! For apps, a replica is better if fewer current releases are missing on its node. The nodes ask each other, so this works
//! without the catalog.

use super::regions::Regions;
use crate::{
    apps,
    region::{Hold, HoldGuard, NodeContext, RegionHandle},
    store::replica::RegionReplica,
};
use afdg_proto::{
    pb::internal::{OfferLeadershipRequest, OfferLeadershipResponse},
    versions::versions_from_wire,
};
use afdg_region_machine::table::recorded_turns::{self, RecordedTurn};
use afdg_types::{AgentRef, Backoff, NodeId, ProgramVersions, RegionId, TurnVersions};
use futures::future::join_all;
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

/// Interval at which leaders look for a better replica.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Pause after a handover has failed, because every attempt delays messages.
const FAILURE_BACKOFF: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(300));
/// Time limit for a replica to accept an offer and to catch up.
const OFFER_TIMEOUT: Duration = Duration::from_millis(500);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for which new messages are delayed, so that turns in progress can end.
const FINISH_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Consecutive polls that must find no turn in progress. One is not enough, because a queued message may be next.
const QUIET_POLLS: u32 = 3;

type Turns = [(AgentRef, RecordedTurn)];

/// Hands over a leadership that is about to begin, if another replica is better. Returns `true` if it has done so.
pub async fn before_leading(
    here: &NodeContext,
    region: RegionId,
    replica: &RegionReplica,
    turns: &Turns,
) -> bool {
    apps::peers::catch_up(here, replica).await;
    // Not for lack of a release: its layers may be in this region, and can be read only while someone leads it.
    match find_better(here, region, replica, &versions_of(turns)).await {
        Some((node, _)) => transfer(region, replica, node).await,
        None => false,
    }
}

/// Hands over the regions of this node whose current versions have changed. Never returns.
pub async fn follow_versions(regions: Regions, here: NodeContext) {
    let mut failures = 0;
    loop {
        let led = regions.all().into_iter().filter(|(_, handle)| handle.status().ready);
        let results = join_all(led.map(|(region, handle)| hand_over(&here, region, handle))).await;
        failures = if results.contains(&Some(false)) { failures + 1 } else { 0 };
        sleep(if failures > 0 { FAILURE_BACKOFF.pause(failures) } else { CHECK_INTERVAL }).await;
    }
}

/// Lets the turns end whose code the next leader lacks. New messages are delayed until the result is dropped.
pub async fn before_stopping(
    here: &NodeContext,
    region: RegionId,
    handle: RegionHandle,
) -> Option<HoldGuard> {
    let next = best_follower(here, region, &handle.replica)?;
    let program = here.programs(region).0.remove(&next).filter(|program| *program != here.hosted.versions)?;
    let hold = handle.hold(Hold::Admission);
    // These turns can't end without their next actions.
    here.actions.running.reopen(region);
    finish_turns(here, &handle.replica, &program).await;
    Some(hold)
}

/// Returns the follower that should lead next, among those that are in step.
pub fn best_follower(here: &NodeContext, region: RegionId, replica: &RegionReplica) -> Option<NodeId> {
    let programs = here.programs(region);
    let missing =
        |node: &NodeId| programs.0.get(node).map(|program| programs.missing(program, &TurnVersions::new()));
    replica.followers_in_step().into_iter().map(NodeId).min_by_key(missing)
}

/// Returns `true` if `node` would be a worse leader than this node.
pub async fn is_worse(here: &NodeContext, region: RegionId, replica: &RegionReplica, node: NodeId) -> bool {
    let code = here.hosted.code();
    if !code.apps.by_name.is_empty() {
        let answer = ask_to_lead(here, region, node).await;
        if answer.is_none_or(|answer| answer.lacking_apps.len() > code.lacking_apps().len()) {
            return true;
        }
    }
    let programs = here.programs(region);
    let Some(program) = programs.0.get(&node).filter(|program| **program != here.hosted.versions) else {
        return false;
    };
    let turns = versions_of(&read_turns(here, replica).await);
    programs.missing(program, &turns) > programs.missing(&here.hosted.versions, &turns)
}

/// Returns whether a handover has succeeded, or `None` if none was attempted.
async fn hand_over(here: &NodeContext, region: RegionId, handle: RegionHandle) -> Option<bool> {
    let replica = &handle.replica;
    if let Some(node) = find_with_releases(here, region, replica).await {
        // The actions of other types end first.
        if !here.actions.running.wind_down(region) {
            return None;
        }
        return Some(transfer(region, replica, node).await);
    }
    if here.programs(region).are_equal() {
        return None;
    }
    // Recent turns are expected to end during the handover. Older ones, and stuck ones, count for the choice of the leader.
    let recent_ms = here.world.clock.now_ms().saturating_sub(FINISH_TIMEOUT.as_millis() as u64);
    let mut old = read_turns(here, replica).await;
    old.retain(|(_, turn)| turn.now_ms < recent_ms);
    let (node, program) = find_better(here, region, replica, &versions_of(&old)).await?;
    if need_this_node(here, &old, &program) {
        return None;
    }
    let _hold = handle.hold(Hold::Admission);
    Some(finish_turns(here, replica, &program).await && transfer(region, replica, node).await)
}

/// Returns the best replica that is better than this one and can take over, with its program.
async fn find_better(
    here: &NodeContext,
    region: RegionId,
    replica: &RegionReplica,
    turns: &TurnVersions,
) -> Option<(NodeId, ProgramVersions)> {
    let programs = Some(here.programs(region)).filter(|programs| !programs.are_equal())?;
    let (routes, own) = (here.router.routes(), programs.missing(&here.hosted.versions, turns));
    let is_live = |node: &NodeId| routes.nodes.get(node).is_some_and(|node| node.live);
    let mut better: Vec<_> =
        programs.0.iter().map(|(node, program)| (programs.missing(program, turns), *node)).collect();
    // A replica that is being moved away would hand the leadership back.
    let leaving = routes.regions.get(&region).and_then(|route| route.leaving);
    better.retain(|(missing, node)| *missing < own && is_live(node) && Some(*node) != leaving);
    better.sort_unstable();
    for (_, node) in better {
        if let Ok(Some(program)) = timeout(OFFER_TIMEOUT, offer(here, region, replica, node)).await
            && programs.missing(&program, turns) < own
        {
            return Some((node, program));
        }
    }
    None
}

/// Returns a follower in step whose node lacks fewer current releases than this one.
async fn find_with_releases(here: &NodeContext, region: RegionId, replica: &RegionReplica) -> Option<NodeId> {
    let own = here.hosted.code().lacking_apps().len();
    let routes = here.router.routes();
    let route = routes.regions.get(&region).filter(|_| own > 0)?;
    // Any other one would hand the region back.
    let would_keep = |node: &NodeId| {
        let is_live = routes.nodes.get(node).is_some_and(|node| node.live);
        is_live
            && route.replicas.contains(node)
            && route.leaving != Some(*node)
            && replica.has_room_to_lead(node.0)
    };
    for node in replica.followers_in_step().into_iter().map(NodeId).filter(would_keep) {
        if ask_to_lead(here, region, node).await.is_some_and(|answer| answer.lacking_apps.len() < own) {
            afdg_types::sometimes!("leader: another node has a release that this one lacks");
            return Some(node);
        }
    }
    None
}

/// Returns `None` if the node can't lead the region.
async fn ask_to_lead(here: &NodeContext, region: RegionId, node: NodeId) -> Option<OfferLeadershipResponse> {
    let request = OfferLeadershipRequest { region: region.0 };
    here.router.node(node).ok()?.offer_leadership(request, OFFER_TIMEOUT).await.ok()
}

/// Asks a node whether it can lead, and waits until its replica is in step. Returns the node's program.
async fn offer(
    here: &NodeContext,
    region: RegionId,
    replica: &RegionReplica,
    node: NodeId,
) -> Option<ProgramVersions> {
    // Otherwise, the node would hand the region back for lack of a release.
    let has_releases = |answer: &OfferLeadershipResponse| {
        answer.lacking_apps.len() <= here.hosted.code().lacking_apps().len()
    };
    let accepted = ask_to_lead(here, region, node).await.filter(has_releases)?;
    while !replica.followers_in_step().contains(&node.0) {
        sleep(POLL_INTERVAL).await;
    }
    Some(versions_from_wire(accepted.versions))
}

/// Waits until `next` has the code for all turns in progress. Returns `false` after [`FINISH_TIMEOUT`].
async fn finish_turns(here: &NodeContext, replica: &RegionReplica, next: &ProgramVersions) -> bool {
    let finished = async {
        let mut quiet = 0;
        while quiet < QUIET_POLLS {
            sleep(POLL_INTERVAL).await;
            quiet = if need_this_node(here, &read_turns(here, replica).await, next) { 0 } else { quiet + 1 };
        }
    };
    timeout(FINISH_TIMEOUT, finished).await.is_ok()
}

/// Returns `true` if this replica has stopped leading.
async fn transfer(region: RegionId, replica: &RegionReplica, to: NodeId) -> bool {
    afdg_types::sometimes!("leader: hands over to a node with the needed versions");
    tracing::info!(%region, %to, "handing over the region to a node with the versions that it needs");
    let (term, mut lead) = (replica.current_lead().term, replica.lead());
    replica.transfer_leader(to.0).await.is_ok()
        && timeout(TRANSFER_TIMEOUT, lead.wait_for(|lead| !lead.is_mine || lead.term != term)).await.is_ok()
}

/// Returns `true` if one of the turns has a version that this node hosts and `next` lacks.
fn need_this_node(here: &NodeContext, turns: &Turns, next: &ProgramVersions) -> bool {
    versions_of(turns).iter().any(|(name, number)| {
        let hosts = |program: &ProgramVersions| {
            program.get(name).is_some_and(|hosted| hosted.numbers.contains(number))
        };
        hosts(&here.hosted.versions) && !hosts(next)
    })
}

fn versions_of(turns: &Turns) -> TurnVersions {
    turns.iter().filter_map(|(agent, turn)| Some((agent.agent_type().to_owned(), turn.version?))).collect()
}

/// Returns the recorded turns. If they can't be read, the region's owner will stop the node.
async fn read_turns(here: &NodeContext, replica: &RegionReplica) -> Vec<(AgentRef, RecordedTurn)> {
    let rows = Arc::clone(replica.rows());
    let read = move || recorded_turns::all(rows.as_ref()).unwrap_or_default();
    afdg_runtime::blocking(&here.world.threads, read).await.unwrap_or_default()
}
