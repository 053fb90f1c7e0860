//! The task that visits the agents of one type again and again, in the regions that this node leads.

use super::scan::{self, Page};
use crate::{
    apps::code::Code,
    region::{NodeContext, RegionHandle, RetentionTime, regions::Regions},
    store::{owned::Owned, unreadable},
};
use afdg_region_leader::OperatorCommand;
use afdg_region_machine::table::entities;
use afdg_router::{OutgoingMessage, grid_error};
use afdg_types::{AgentRef, EXPIRE_METHOD, GridError, Reason, RegionId, Retry};
use bytes::Bytes;
use futures::{StreamExt, future::join_all, stream};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, sleep, timeout};

/// Sweeps within the time after which agents expire. One marks an agent and a later one deletes it, so it is 5 % late at most.
const SWEEPS: u32 = 40;
const PERIOD_MIN: Duration = Duration::from_secs(1);
const PERIOD_MAX: Duration = Duration::from_secs(6 * 60 * 60);
/// Interval at which the task looks for regions whose sweep is due.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// After a page without work, the sweep pauses this many times as long as it has read.
const PAUSE_FACTOR: u32 = 9;
const DELETIONS_AT_ONCE: usize = 64;
const TIMEOUT: Duration = Duration::from_secs(5);

/// The progress in one region.
struct Sweep {
    /// The key of the next page.
    from: Vec<u8>,
    due: Instant,
}

/// Sweeps all types whose agents expire, as the node's program and the current releases declare. Never returns.
pub async fn sweep_all(regions: Regions, here: NodeContext) {
    let expiring =
        |code: &Code| Vec::from_iter(code.declared.expiring().map(|(name, ms)| (name.to_owned(), ms)));
    let mut codes = here.hosted.watch_code();
    loop {
        let types = expiring(&codes.borrow_and_update());
        let sweeps =
            types.iter().map(|(name, ms)| sweep_type(regions.clone(), here.clone(), name.clone(), *ms));
        tokio::select! {
            biased;
            _ = async { codes.wait_for(|code| expiring(code) != types).await.map(drop) } => {}
            _ = join_all(sweeps), if !types.is_empty() => {}
        }
    }
}

/// Marks and deletes the type's agents. Never returns.
async fn sweep_type(regions: Regions, here: NodeContext, agent_type: String, expire_after_ms: u64) {
    let _ = here.routes.clone().wait_for(|routes| routes.cluster_id.is_some()).await;
    let period = (Duration::from_millis(expire_after_ms) / SWEEPS).clamp(PERIOD_MIN, PERIOD_MAX);
    // A wrong clock must not delete all agents at once.
    let mut time = RetentionTime::new(here.now().wall_ms(), here.now().elapsed());
    let mut sweeps: BTreeMap<RegionId, Sweep> = BTreeMap::new();
    loop {
        time.follow(here.now().wall_ms(), here.now().elapsed());
        let (before_ms, now) = (time.ms().saturating_sub(expire_after_ms), Instant::now());
        let handles: BTreeMap<_, _> = regions.all().into_iter().collect();
        sweeps.retain(|region, _| handles.contains_key(region));
        for region in handles.keys() {
            sweeps.entry(*region).or_insert_with(|| Sweep { from: entities::START.to_vec(), due: now });
        }
        // Another version may keep its agents for longer, and a rollback can't undo a deletion.
        let is_settled = |region: RegionId| here.programs(region).agree_on(&agent_type);
        let due = sweeps.values_mut().zip(&handles);
        let due = due
            .filter(|(sweep, (region, led))| sweep.due <= now && led.status().ready && is_settled(**region));
        let steps = due.map(|(sweep, (_, handle))| sweep.step(&here, handle, &agent_type, before_ms, period));
        if join_all(steps).await.is_empty() {
            sleep(LOOK_EVERY).await;
        }
    }
}

impl Sweep {
    /// Handles the next page. After the last one, the next sweep is due in `period`.
    async fn step(
        &mut self,
        here: &NodeContext,
        handle: &RegionHandle,
        agent_type: &str,
        before_ms: u64,
        period: Duration,
    ) {
        match visit(here, handle, agent_type, before_ms, self.from.clone()).await {
            Ok(Some(next)) => self.from = next,
            Ok(None) => *self = Self { from: entities::START.to_vec(), due: Instant::now() + period },
            Err(error) => {
                tracing::debug!(agent_type, %error, "a sweep for expired agents is interrupted");
                self.due = Instant::now() + PERIOD_MIN;
            }
        }
    }
}

/// Marks and deletes the agents of one page. Returns the key of the next page.
async fn visit(
    here: &NodeContext,
    handle: &RegionHandle,
    agent_type: &str,
    before_ms: u64,
    from: Vec<u8>,
) -> Result<Option<Vec<u8>>, GridError> {
    let (owned, name, began) = (Owned::read(here, &handle.replica)?, agent_type.to_owned(), Instant::now());
    let read =
        afdg_runtime::blocking(&here.world.threads, move || scan::page(owned.rows(), &name, before_ms, from));
    let Page { unmarked, mut expired, next } = read.await.map_err(unreadable)?.map_err(unreadable)?;
    // A pause is also how an operator stops the deletions.
    expired.retain(|agent| here.routes.borrow().holds.pause_of(agent, EXPIRE_METHOD).is_none());
    if unmarked.is_empty() && expired.is_empty() {
        sleep((began.elapsed() * PAUSE_FACTOR).min(PERIOD_MIN)).await;
    }
    if !unmarked.is_empty() {
        // If the leader refuses the marks, as with a full disk, the deletions still have to go on.
        let answer = timeout(TIMEOUT, handle.command(OperatorCommand::MarkIdle(unmarked))).await;
        answer
            .ok()
            .flatten()
            .ok_or_else(|| GridError::new(Reason::NotLeader, "the marks were not committed"))?;
    }
    let deletions = stream::iter(expired).map(|agent| delete(here, agent, before_ms));
    let failures = deletions.buffer_unordered(DELETIONS_AT_ONCE).filter_map(std::future::ready);
    let failures: Vec<_> = failures.collect().await;
    // The page is repeated, or else the deletions could fall behind for ever. The next sweep repeats other failures.
    if let Some((_, error)) = failures.iter().find(|(_, error)| error.reason == Reason::Overloaded) {
        return Err(error.clone());
    }
    if let Some((agent, error)) = failures.iter().find(|(_, error)| is_lasting(error)) {
        tracing::warn!(%agent, %error, "an expired agent can't be deleted");
    }
    Ok(next)
}

/// Returns the agent with the error if that fails.
async fn delete(here: &NodeContext, agent: AgentRef, before_ms: u64) -> Option<(AgentRef, GridError)> {
    afdg_types::sometimes!("expiry: an agent is due");
    let (request, id) = (Bytes::copy_from_slice(&before_ms.to_be_bytes()), here.router.new_message_id());
    let message = OutgoingMessage::call(agent.clone(), EXPIRE_METHOD, request, id, Instant::now() + TIMEOUT);
    here.router.call(message).await.err().map(|error| (agent, grid_error(error)))
}

fn is_lasting(error: &GridError) -> bool {
    error.retry() == Retry::Never && error.reason != Reason::DeadlineExceeded
}
