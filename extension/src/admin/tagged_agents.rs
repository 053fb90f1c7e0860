//! Lists the names of consumer groups and of named limits.

use super::region_questions::{Position, listing};
use afdg_proto::pb::internal::ListAgentsRequest;
use afdg_region_client::RegionClient;
use afdg_router::{Router, grid_error};
use afdg_types::{GridError, RegionId, tagged_agents};
use tokio::time::Instant;

/// Returns a page of the names of a [tagged type's](tagged_agents) agents, and the token of the next page.
pub(crate) async fn page_of_names(
    router: &Router,
    agent_type: &'static str,
    token: &str,
    wanted: u32,
    until: Instant,
) -> Result<(Vec<String>, String), GridError> {
    let ask = |node: RegionClient, time, region: RegionId, start: Position, limit| async move {
        let (r#type, first_slot) = (agent_type.to_owned(), Some(start.slot.0.into()));
        let request = ListAgentsRequest { region: region.0, r#type, after: start.after, limit, first_slot };
        let page = node.list_agents(request, time).await?;
        let names = page.agents.iter().filter_map(|agent| tagged_agents::name_of(agent_type, agent));
        Ok((names.map(str::to_owned).collect(), page.last, page.next_slot))
    };
    listing(router, token, wanted, until, ask).await.map_err(grid_error)
}
