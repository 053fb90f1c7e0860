//! Selects the agents of a deletion, request by request.

use super::{gaps::Gaps, schedule};
use crate::client::{Client, response_of_read};
use afdg_client::internal::Pages;
use afdg_proto::pb::admin::{ListAgentsRequest, ListFinishedMessagesRequest, ScheduleFilter};
use afdg_types::limits::{LIST_AGENTS_MAX, LIST_MESSAGES_MAX};
use std::collections::BTreeSet;

/// Agents per request: few enough that the request ends before its deadline.
const DELETED_AT_ONCE: usize = 100;

#[derive(Clone)]
pub struct Selection {
    /// The remaining agents that are known by name. They are returned before those of `listing`.
    named: Vec<String>,
    /// The agents with schedules or finished workflows. They may have no data, so `listing` can miss them.
    without_data: BTreeSet<String>,
    /// The remaining agents with data, if a type is selected.
    listing: Option<Pages<ListAgentsRequest>>,
}

impl Selection {
    pub fn named(agents: Vec<String>) -> Self {
        Self { named: agents, without_data: BTreeSet::new(), listing: None }
    }

    /// Selects the agents of a type that have data, schedules or finished workflows.
    pub async fn of_type(client: &Client, agent_type: &str) -> anyhow::Result<Self> {
        let filter = ScheduleFilter { r#type: agent_type.to_owned(), ..ScheduleFilter::default() };
        let schedules = schedule::fetch(client, filter, usize::MAX).await?.without_gaps()?;
        let mut without_data = with_history(client, agent_type).await?;
        without_data.extend(schedules.into_iter().map(|schedule| schedule.agent));
        let listing =
            Some(Pages::new(ListAgentsRequest { r#type: agent_type.to_owned(), ..Default::default() }));
        Ok(Self { named: without_data.iter().cloned().collect(), without_data, listing })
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

    /// Returns the next page of the agents that are not named. A silent region is an error.
    async fn next_page(&mut self, client: &Client, page_size: u32) -> anyhow::Result<Option<Vec<String>>> {
        let Some(listing) = &mut self.listing else { return Ok(None) };
        let fetch = async |request| {
            let page = client.agents().list_agents(ListAgentsRequest { page_size, ..request }).await;
            response_of_read(page, client, "list agents")
        };
        let Some(mut page) = listing.next(fetch).await? else { return Ok(None) };
        page.agents.retain(|agent| !self.without_data.contains(agent));
        Ok(Some(page.agents))
    }
}

/// Returns the agents that have finished workflows. A silent region is an error.
async fn with_history(client: &Client, agent_type: &str) -> anyhow::Result<BTreeSet<String>> {
    let mut pages = Pages::new(ListFinishedMessagesRequest {
        r#type: agent_type.to_owned(),
        page_size: LIST_MESSAGES_MAX,
        ..Default::default()
    });
    let fetch = async |request| {
        response_of_read(client.messages().list_finished_messages(request).await, client, "list workflows")
    };
    let mut agents = BTreeSet::new();
    let mut gaps = Gaps::default();
    while let Some(page) = pages.next(fetch).await? {
        gaps.add(&page.silent_regions);
        agents.extend(page.messages.into_iter().map(|message| message.agent));
    }
    gaps.check().map(|_| agents)
}
