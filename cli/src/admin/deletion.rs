//! Selects the agents of a deletion, request by request.

use super::schedule;
use crate::client::{Client, response_of_read};
use afdg_proto::pb::admin::{ListAgentsRequest, ScheduleFilter};
use afdg_types::limits::LIST_AGENTS_MAX;
use std::collections::BTreeSet;

/// Agents per request: few enough that the request ends before its deadline.
const DELETED_AT_ONCE: usize = 100;

pub struct Selection {
    /// The remaining agents that are known by name. They are returned before those of `listing`.
    named: Vec<String>,
    /// The agents with schedules. They may have no data, so `listing` can miss them.
    with_schedules: BTreeSet<String>,
    /// The request for the next page of agents with data, if there is one.
    listing: Option<ListAgentsRequest>,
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
        let listing = Some(ListAgentsRequest { r#type: agent_type.to_owned(), ..Default::default() });
        Ok(Self { named: with_schedules.iter().cloned().collect(), with_schedules, listing })
    }

    /// Returns the number of agents that are left.
    pub async fn count(&self, client: &Client) -> anyhow::Result<usize> {
        let (mut count, mut listing) = (self.named.len(), self.listing.clone());
        while let Some(request) = listing {
            let (agents, next) = self.list(client, request, LIST_AGENTS_MAX).await?;
            (count, listing) = (count + agents.len(), next);
        }
        Ok(count)
    }

    /// Returns the agents of the next request, which may be none. Returns `None` at the end.
    pub async fn next_batch(&mut self, client: &Client) -> anyhow::Result<Option<Vec<String>>> {
        if !self.named.is_empty() {
            let count = self.named.len().min(DELETED_AT_ONCE);
            return Ok(Some(self.named.drain(..count).collect()));
        }
        let Some(request) = self.listing.clone() else { return Ok(None) };
        let (agents, next) = self.list(client, request, DELETED_AT_ONCE as u32).await?;
        self.listing = next;
        Ok(Some(agents))
    }

    /// Returns a page of the agents without schedules, and the request for the next one.
    async fn list(
        &self,
        client: &Client,
        request: ListAgentsRequest,
        page_size: u32,
    ) -> anyhow::Result<(Vec<String>, Option<ListAgentsRequest>)> {
        let page = client.agents().list_agents(ListAgentsRequest { page_size, ..request.clone() }).await;
        let mut page = response_of_read(page, client, "list agents")?;
        page.agents.retain(|agent| !self.with_schedules.contains(agent));
        let next = ListAgentsRequest { page_token: page.next_page_token, ..request };
        Ok((page.agents, Some(next).filter(|next| !next.page_token.is_empty())))
    }
}
