//! Searches agents by their values or their size. Each page comes from the leader of one region.

use crate::admin::region_questions::{PageToken, ask_leader, bounded, is_outdated, region_deadline};
use afdg_proto::pb::{
    admin::{SearchAgentsRequest, SearchAgentsResponse},
    internal,
};
use afdg_region_client::RegionClient;
use afdg_router::Router;
use afdg_types::{CallError, Retry, limits::LIST_AGENTS_MAX};
use bytes::Bytes;
use tokio::time::Instant;

const PAGE_SIZE_DEFAULT: u32 = 100;

pub(crate) async fn page(
    router: &Router,
    mut search: SearchAgentsRequest,
    until: Instant,
) -> Result<SearchAgentsResponse, CallError> {
    search.page_size = bounded("page_size", search.page_size, PAGE_SIZE_DEFAULT, LIST_AGENTS_MAX)?;
    let start = PageToken::parse(&std::mem::take(&mut search.page_token))?;
    if !search.r#type.is_empty() {
        router.agent_type(&search.r#type, until).await?;
    }
    let routes = router.routes();
    let mut regions = routes.regions.range(start.region..);
    let mut page = SearchAgentsResponse::default();
    let Some((&region, _)) = regions.next() else { return Ok(page) };
    let mut next = regions.next().map(|(&region, _)| PageToken { region, after: Vec::new() });
    let from = if region == start.region { start.after.into() } else { Bytes::new() };
    let ask = internal::SearchAgentsRequest { region: region.0, from, search: Some(search) };
    let ask = |node: RegionClient, time| {
        let ask = ask.clone();
        async move { node.search_agents(ask, time).await }
    };
    match ask_leader(router, region, region_deadline(until), ask).await {
        Ok((_, found)) => {
            if !found.next.is_empty() {
                next = Some(PageToken { region, after: found.next.into() });
            }
            page.agents = found.agents;
            (page.agents_checked, page.agents_comparable) = (found.agents_checked, found.agents_comparable);
        }
        Err(error) if is_outdated(&error) => {
            page.silent_regions.push(region.0);
            page.outdated_regions.push(region.0);
        }
        Err(CallError::Grid(error)) if error.retry() != Retry::Never => page.silent_regions.push(region.0),
        Err(error) => return Err(error),
    }
    page.next_page_token = next.map(|token| token.to_string()).unwrap_or_default();
    Ok(page)
}
