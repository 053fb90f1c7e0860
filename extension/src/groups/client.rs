//! Sends requests to the agents of groups, and waits for rebalances.

use crate::admin::tagged_agents::page_of_names;
use afdg_catalog_client::CatalogClient;
use afdg_groups::{
    Description, GroupError, JoinRequest, Joined, MemberRef, Offsets, Pause, SyncRequest, Synced,
    wire::{self, CHANGE_METHOD, Change, Progress, QUERY_METHOD, Query},
};
use afdg_router::{OutgoingMessage, Router, grid_error};
use afdg_types::{Backoff, GridError, limits::LIST_AGENTS_MAX, topics::GROUP_TYPE};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use serde::de::DeserializeOwned;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Timeout of one message to a group, unless the caller has a deadline. Outlasts a change of the region's leader.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// First interval between the queries of a waiting request. Doubles after each query.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(5);
/// Longest interval between these queries in a small group.
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(100);
/// Added to the longest interval for each member, which limits the rate of queries to a large group.
const POLL_INTERVAL_PER_MEMBER: Duration = Duration::from_millis(2);
/// Maximum number of groups that one listing queries at the same time.
pub(super) const GROUPS_AT_ONCE: usize = 16;
/// The same for a listing without offsets, whose queries are small.
const DESCRIBED_AT_ONCE: usize = 64;

/// The client of all groups. Cheap to clone. Callers check the access rules, and may drop any future.
#[derive(Clone)]
pub(crate) struct Groups {
    router: Router,
    pub(super) catalog: CatalogClient,
    deadline: Option<Instant>,
}

impl Groups {
    pub(crate) fn new(router: Router, catalog: CatalogClient) -> Self {
        Self { router, catalog, deadline: None }
    }

    /// Returns a client whose requests end at `deadline`.
    pub(crate) fn until(&self, deadline: Instant) -> Self {
        Self { deadline: Some(deadline), ..self.clone() }
    }

    /// Joins a group, and waits for the other members up to their rebalance timeout.
    pub(crate) async fn join(&self, group: &str, request: JoinRequest) -> Result<Joined, GroupError> {
        let ticket = self.change(group, &Change::Join(request)).await?;
        self.wait(group, Query::Joined(ticket)).await
    }

    /// Waits for the member's assignment.
    pub(crate) async fn sync(&self, group: &str, request: SyncRequest) -> Result<Synced, GroupError> {
        let (member, generation) = (request.member.clone(), request.generation);
        let wait = self.change(group, &Change::Sync(request)).await?;
        self.wait(group, Query::Synced { member, generation, wait }).await
    }

    pub(crate) async fn heartbeat(
        &self,
        group: &str,
        member: MemberRef,
        generation: i32,
    ) -> Result<(), GroupError> {
        self.change(group, &Change::Heartbeat { member, generation }).await
    }

    /// Removes members, and returns a result for each.
    pub(crate) async fn leave(
        &self,
        group: &str,
        members: Vec<MemberRef>,
    ) -> Result<Vec<Result<(), GroupError>>, GroupError> {
        self.change(group, &Change::Leave(members)).await
    }

    /// Describes a group, or returns [`GroupError::NotFound`].
    pub(crate) async fn describe(&self, group: &str) -> Result<Description, GroupError> {
        self.query(group, &Query::Describe).await
    }

    /// Returns the wanted groups of one page, without their members, and the token of the next page.
    pub(crate) async fn list_page(
        &self,
        token: &str,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<(Vec<(String, Description)>, String), GroupError> {
        let (mut names, next) = self.page_of_names(token, LIST_AGENTS_MAX).await?;
        names.retain(|name| is_wanted(name));
        let described = stream::iter(names).map(|name| async move {
            match self.describe(&name).await {
                Ok(description) => Ok(Some((name, Description { members: Vec::new(), ..description }))),
                Err(GroupError::NotFound) => Ok(None),
                Err(error) => Err(error),
            }
        });
        let described: Vec<_> = described.buffered(DESCRIBED_AT_ONCE).try_collect().await?;
        Ok((described.into_iter().flatten().collect(), next))
    }

    /// Deletes a group without members.
    pub(super) async fn delete(&self, group: &str) -> Result<(), GroupError> {
        self.change(group, &Change::Delete).await
    }

    pub(super) async fn seek(&self, group: &str, offsets: Offsets) -> Result<(), GroupError> {
        let seek = Change::Seek(offsets);
        loop {
            match self.change(group, &seek).await {
                // Members with a cooperative assignor rebalance once more after they have released their partitions.
                Err(GroupError::StillPausing) => self.describe_settled(group).await?.seek?,
                result => return result,
            }
        }
    }

    pub(super) async fn set_paused(&self, group: &str, is_paused: bool) -> Result<(), GroupError> {
        self.change(group, &Change::SetPaused(is_paused)).await
    }

    /// Describes a group once it is not [`Pause::Pausing`], or after half of the remaining time.
    pub(super) async fn describe_settled(&self, group: &str) -> Result<Description, GroupError> {
        let end = Instant::now() + self.deadline().saturating_duration_since(Instant::now()) / 2;
        loop {
            let description = self.describe(group).await?;
            if description.pause != Pause::Pausing || Instant::now() >= end {
                return Ok(description);
            }
            sleep(POLL_INTERVAL_MAX).await;
        }
    }

    /// Returns the sorted names of the wanted groups.
    pub(super) async fn names(&self, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<String>, GridError> {
        let (mut names, mut token) = (Vec::new(), String::new());
        loop {
            let (page, next) = self.page_of_names(&token, LIST_AGENTS_MAX).await?;
            names.extend(page.into_iter().filter(|name| is_wanted(name)));
            if next.is_empty() {
                names.sort_unstable();
                return Ok(names);
            }
            token = next;
        }
    }

    /// Returns a page of names, and the token of the next page.
    pub(super) async fn page_of_names(
        &self,
        token: &str,
        wanted: u32,
    ) -> Result<(Vec<String>, String), GridError> {
        page_of_names(&self.router, GROUP_TYPE, token, wanted, self.deadline()).await
    }

    pub(super) fn router(&self) -> &Router {
        &self.router
    }

    pub(super) fn deadline(&self) -> Instant {
        self.deadline.unwrap_or_else(|| Instant::now() + MESSAGE_TIMEOUT)
    }

    /// Repeats a query until it has a result. The group's timeouts limit the wait.
    async fn wait<T: DeserializeOwned + Send>(&self, group: &str, query: Query) -> Result<T, GroupError> {
        let (mut queries, mut members) = (0, 0);
        loop {
            match self.query(group, &query).await? {
                Progress::Done(result) => return Ok(result),
                Progress::Waiting { members: count } => (queries, members) = (queries + 1, count),
                Progress::TickDue => self.change::<()>(group, &Change::Tick).await?,
            }
            let interval_max = POLL_INTERVAL_MAX + POLL_INTERVAL_PER_MEMBER * members;
            sleep(Backoff::new(POLL_INTERVAL_MIN, interval_max).pause(queries)).await;
        }
    }

    pub(super) async fn change<T: DeserializeOwned>(
        &self,
        group: &str,
        change: &Change,
    ) -> Result<T, GroupError> {
        wire::decode(self.call(group, CHANGE_METHOD, wire::encode(change)?).await?)?
    }

    pub(super) async fn query<T: DeserializeOwned>(
        &self,
        group: &str,
        query: &Query,
    ) -> Result<T, GroupError> {
        wire::decode(self.call(group, QUERY_METHOD, wire::encode(query)?).await?)?
    }

    async fn call(&self, group: &str, method: &str, request: Bytes) -> Result<Bytes, GroupError> {
        let agent = afdg_groups::agent_of(group)?;
        let message =
            OutgoingMessage::call(agent, method, request, self.router.new_message_id(), self.deadline());
        Ok(self.router.call(message).await.map_err(grid_error)?)
    }
}
