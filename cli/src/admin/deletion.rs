//! Selects the agents of a deletion, request by request.

use super::schedule;
use crate::client::{Client, response_of_read};
use afdg_client::internal::Pages;
use afdg_proto::pb::admin::{ListAgentsRequest, ScheduleFilter};
use afdg_types::limits::LIST_AGENTS_MAX;
use std::collections::BTreeSet;

/// Agents per request: few enough that the request ends before its deadline.
const DELETED_AT_ONCE: usize = 100;

#[derive(Clone)]
pub struct Selection {
    /// The remaining agents that are known by name. They are returned before those of `listing`.
    named: Vec<String>,
    /// The agents with schedules. They may have no data, so `listing` can miss them.
    with_schedules: BTreeSet<String>,
    /// The remaining agents with data, if a type is selected.
    listing: Option<Pages<ListAgentsRequest>>,
}

impl Selection {
    pub fn named(agents: Vec<String>) -> Self {
        Self { named: agents, with_schedules: BTreeSet::new(), listing: None }
    }

    /// Selects the agents of a type that have data or schedules.
    pub async fn of_type(client: &Client, agent_type: &str) -> anyhow::Result<Self> {
        let filter = ScheduleFilter { r#type: agent_type.to_owned(), ..ScheduleFilter::default() };
        let schedules = schedule::fetch(client, filter, usize::MAX).await?;
        let with_schedules: BTreeSet<_> = schedules.into_iter().map(|schedule| schedule.agent).collect();
        let listing =
            Some(Pages::new(ListAgentsRequest { r#type: agent_type.to_owned(), ..Default::default() }));
        Ok(Self { named: with_schedules.iter().cloned().collect(), with_schedules, listing })
    }

    /// Returns the number of agents that are left.
    pub async fn count(&self, client: &Client) -> anyhow::Result<usize> {
        let mut rest = self.clone();
        let mut count = self.named.len();
        while let Some(agents) = rest.next_page(client, LIST_AGENTS_MAX).await? {
            count += agents.len();
        }
        Ok(count)
    }

    /// Returns the agents of the next request, which may be none. Returns `None` at the end.
    pub async fn next_batch(&mut self, client: &Client) -> anyhow::Result<Option<Vec<String>>> {
        if !self.named.is_empty() {
            let count = self.named.len().min(DELETED_AT_ONCE);
            return Ok(Some(self.named.drain(..count).collect()));
        }
        self.next_page(client, DELETED_AT_ONCE as u32).await
    }

    /// Returns the next page of the agents without schedules. A silent region is an error.
    async fn next_page(&mut self, client: &Client, page_size: u32) -> anyhow::Result<Option<Vec<String>>> {
        let Some(listing) = &mut self.listing else { return Ok(None) };
        let fetch = async |request| {
            let page = client.agents().list_agents(ListAgentsRequest { page_size, ..request }).await;
            response_of_read(page, client, "list agents")
        };
        let Some(mut page) = listing.next(fetch).await? else { return Ok(None) };
        page.agents.retain(|agent| !self.with_schedules.contains(agent));
        Ok(Some(page.agents))
    }
}
