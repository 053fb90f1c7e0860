//! The recent messages of agents and regions, from the regions' leaders.

use crate::admin::region_questions::{ask_all_leaders, ask_leader, bounded, is_outdated, region_of};
use afdg_proto::pb::{
    admin::{GetActivityRequest, GetActivityResponse, ListHistoryResponse, RegionActivity},
    internal,
};
use afdg_region_client::RegionClient;
use afdg_router::Router;
use afdg_types::{AgentRef, CallError, GridError, Reason, RegionId};
use futures::StreamExt;
use std::cmp::Reverse;
use tokio::time::Instant;

const LIMIT_DEFAULT: u32 = 20;
/// This many agents and errors of the largest size fit into a response.
const LIMIT_MAX: u32 = 1_000;

pub(crate) async fn history(
    router: &Router,
    agent: &AgentRef,
    until: Instant,
) -> Result<ListHistoryResponse, CallError> {
    router.agent_type(agent.agent_type(), until).await?;
    let region = region_of(router, agent)?;
    let ask = |node: RegionClient, time| {
        let ask = internal::ListHistoryRequest { region: region.0, agent: agent.to_string() };
        async move { node.list_history(ask, time).await }
    };
    match ask_leader(router, region, until, ask).await {
        Ok((_, history)) => Ok(history),
        Err(error) if is_outdated(&error) => {
            let text = format!(
                "a node of region {region} runs an older version of AFDG, which keeps no history; update it"
            );
            Err(GridError::new(Reason::UnknownMethod, text).into())
        }
        Err(error) => Err(error),
    }
}

/// Merges the rates and errors of all regions that answer.
pub(crate) async fn get(
    router: &Router,
    request: GetActivityRequest,
    until: Instant,
) -> Result<GetActivityResponse, CallError> {
    let limit = bounded("limit", request.limit, LIMIT_DEFAULT, LIMIT_MAX)?;
    if !request.r#type.is_empty() {
        router.agent_type(&request.r#type, until).await?;
    }
    let ask = |node: RegionClient, time, region: RegionId| {
        let ask = internal::GetActivityRequest { region: region.0, r#type: request.r#type.clone(), limit };
        async move { node.get_activity(ask, time).await }
    };
    let mut answers = ask_all_leaders(router, until, &ask);
    let (routes, mut all) = (router.routes(), GetActivityResponse::default());
    while let Some((region, answer)) = answers.next().await {
        match answer {
            Ok((leader, mut found)) => {
                let leader_name = routes.nodes.get(&leader).map(|node| node.name.clone()).unwrap_or_default();
                all.regions
                    .extend(found.regions.pop().map(|region| RegionActivity { leader_name, ..region }));
                all.agents.append(&mut found.agents);
                all.errors.append(&mut found.errors);
                keep_first(&mut all, limit as usize);
            }
            Err(error) => {
                all.silent_regions.push(region.0);
                all.outdated_regions.extend(is_outdated(&error).then_some(region.0));
            }
        }
    }
    all.regions.sort_by(|a, b| {
        b.messages_per_second.total_cmp(&a.messages_per_second).then(a.region.cmp(&b.region))
    });
    all.silent_regions.sort_unstable();
    all.outdated_regions.sort_unstable();
    Ok(all)
}

/// Keeps the busiest agents and the newest errors.
fn keep_first(all: &mut GetActivityResponse, limit: usize) {
    all.agents.sort_by(|a, b| {
        b.messages_per_second.total_cmp(&a.messages_per_second).then_with(|| a.agent.cmp(&b.agent))
    });
    all.agents.truncate(limit);
    all.errors.sort_by_key(|error| Reverse(error.at_ms));
    all.errors.truncate(limit);
}
