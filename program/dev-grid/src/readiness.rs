//! The readiness check of a grid: one agent in each region answers a call, and the grid reports a healthy
//! status. Then the check waits for the declarations of the agent types.

use crate::{DevGridError, declarations::wait_for_declarations};
use afdg_proto::pb::{
    admin::{
        GetStatusRequest, GetStatusResponse, InspectAgentRequest, ListRegionsRequest, Region,
        agents_client::AgentsClient, cluster_client::ClusterClient,
    },
    v1::{CallRequest, grid_client::GridClient},
};
use afdg_types::{AgentRef, Slot};
use futures::FutureExt;
use std::time::Duration;
use tokio::time::Instant;
use tonic::{
    Code, Request, Status,
    transport::{Channel, Endpoint},
};

/// Maximum number of keys that are tried to find an agent in a region. For a region of average size, a few
/// are enough.
const KEYS_MAX: u32 = 1_000_000;
/// Timeout of one call, enforced by the grid.
const CALL_MS_MAX: u64 = 5_000;
/// Timeout of one call in the client, in case the grid does not enforce its own.
const ANSWER_MS_MAX: u64 = 2 * CALL_MS_MAX;
const CONNECT_MS_MAX: u64 = 5_000;
const PAUSE_MS: u64 = 100;

/// A request that checks whether agents answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Probe<'a> {
    pub agent_type: &'a str,
    /// A read-only method, which is called with an empty request. `None` inspects the agent instead.
    pub method: Option<&'a str>,
}

impl Probe<'_> {
    /// A method of the example counters. A counter without data has the value 0.
    pub const COUNTER: Self = Self { agent_type: "counter.v1.Counter", method: Some("Get") };
}

/// The number of live nodes that a healthy grid has. The number of regions changes with splits and merges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wanted {
    pub nodes: usize,
}

/// Waits until an agent in each region has answered through `endpoint` and the grid reports a healthy status.
/// Returns the number of regions. Fails if this takes longer than `limit`.
///
/// Then waits some seconds at most for the declared topics, subscriptions and indexes, so that the first call can publish.
pub async fn wait_until_ready(
    endpoint: &str,
    wanted: Wanted,
    probe: Probe<'_>,
    limit: Duration,
) -> Result<usize, DevGridError> {
    let (channel, regions) = wait_until_serving(endpoint, wanted, probe, limit).await?;
    wait_for_declarations(&channel, wanted).boxed().await;
    Ok(regions)
}

/// [`wait_until_ready`] without the declarations. Also returns its connection.
pub(crate) async fn wait_until_serving(
    endpoint: &str,
    wanted: Wanted,
    probe: Probe<'_>,
    limit: Duration,
) -> Result<(Channel, usize), DevGridError> {
    let not_ready = |why: String| DevGridError::NotReady { limit, why };
    let endpoint =
        Endpoint::from_shared(endpoint.to_owned()).map_err(|error| not_ready(error.to_string()))?;
    let channel = endpoint.connect_timeout(Duration::from_millis(CONNECT_MS_MAX)).connect_lazy();
    let give_up = Instant::now() + limit;
    let mut last = "no attempt ended".to_owned();
    loop {
        match tokio::time::timeout_at(give_up, check_ready(&channel, wanted, probe)).await {
            Ok(Ok(regions)) => return Ok((channel, regions)),
            Ok(Err(why)) => last = why,
            Err(_) => return Err(not_ready(last)),
        }
        tracing::debug!(why = last, "calls do not succeed yet");
        tokio::time::sleep(Duration::from_millis(PAUSE_MS)).await;
    }
}

async fn check_ready(channel: &Channel, wanted: Wanted, probe: Probe<'_>) -> Result<usize, String> {
    let mut cluster = ClusterClient::new(channel.clone());
    let listed = cluster.list_regions(limited(ListRegionsRequest {})).await;
    let mut regions = listed.map_err(|status| told("the regions", &status))?.into_inner().regions;
    regions.retain(|region| !region.slots.is_empty());
    if regions.is_empty() {
        return Err("no regions are placed".to_owned());
    }
    for region in &regions {
        let Some(agent) = agent_in(region, probe) else {
            return Err(format!("no key was found for region {}", region.id));
        };
        let answer = ask(channel.clone(), agent.to_string(), probe.method).await;
        answer.map_err(|status| told(format_args!("region {}", region.id), &status))?;
    }
    let status = cluster.get_status(limited(GetStatusRequest {})).await;
    lacking(&status.map_err(|status| told("the status", &status))?.into_inner(), wanted)?;
    Ok(regions.len())
}

async fn ask(channel: Channel, agent: String, method: Option<&str>) -> Result<(), Status> {
    let Some(method) = method else {
        let request = limited(InspectAgentRequest { agent, items_max: 1, ..Default::default() });
        return match AgentsClient::new(channel).inspect_agent(request).await {
            // Access rules from an earlier run must not keep the grid from starting.
            Err(status) if matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated) => Ok(()),
            answer => answer.map(drop),
        };
    };
    let call =
        CallRequest { agent, method: method.to_owned(), timeout_ms: CALL_MS_MAX, ..CallRequest::default() };
    GridClient::new(channel).call(limited(call)).await.map(drop)
}

pub(crate) fn limited<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(Duration::from_millis(ANSWER_MS_MAX));
    request
}

fn told(what: impl std::fmt::Display, status: &Status) -> String {
    format!("{what}: {:?} {}", status.code(), status.message())
}

/// Returns an error that describes what the grid lacks, according to its own status.
fn lacking(status: &GetStatusResponse, wanted: Wanted) -> Result<(), String> {
    let is_led = status.catalog.iter().any(|server| server.leader);
    let GetStatusResponse { nodes_live, regions, regions_with_leader, regions_under_replicated, .. } =
        *status;
    let all = nodes_live as usize >= wanted.nodes && regions_with_leader >= regions;
    if is_led && all && regions_under_replicated == 0 {
        return Ok(());
    }
    Err(format!(
        "calls succeed, but {nodes_live} of {} nodes are live, {regions_with_leader} of {regions} regions are led, \
         {regions_under_replicated} lack replicas, and the catalog {} a leader",
        wanted.nodes,
        if is_led { "has" } else { "lacks" },
    ))
}

/// Returns an agent whose slot is in `region`.
fn agent_in(region: &Region, probe: Probe<'_>) -> Option<AgentRef> {
    let agents =
        (0..KEYS_MAX).filter_map(|number| AgentRef::new(probe.agent_type, &format!("probe-{number}")).ok());
    let mut here = agents.filter(|agent| {
        let slot = u32::from(Slot::of(agent).0);
        region.slots.iter().any(|range| range.first <= slot && slot <= range.last)
    });
    here.next()
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_proto::pb::admin::{CatalogServer, SlotRange};

    #[test]
    fn every_slot_has_an_agent() {
        for first in [0, 7, 16_383] {
            let region = Region { slots: vec![SlotRange { first, last: first }], ..Region::default() };
            assert_eq!(u32::from(Slot::of(&agent_in(&region, Probe::COUNTER).unwrap()).0), first);
        }
        assert!(agent_in(&Region::default(), Probe::COUNTER).is_none());
    }

    #[test]
    fn whatever_is_missing_is_seen() {
        let wanted = Wanted { nodes: 3 };
        let well = GetStatusResponse {
            catalog: vec![CatalogServer { leader: true, ..Default::default() }],
            nodes_live: 3,
            regions: 6,
            regions_with_leader: 6,
            ..Default::default()
        };
        lacking(&well, wanted).unwrap();
        for wrong in [
            GetStatusResponse { nodes_live: 2, ..well.clone() },
            GetStatusResponse { regions_with_leader: 5, ..well.clone() },
            GetStatusResponse { regions_under_replicated: 1, ..well.clone() },
            GetStatusResponse { catalog: Vec::new(), ..well.clone() },
        ] {
            lacking(&wrong, wanted).unwrap_err();
        }
    }
}
