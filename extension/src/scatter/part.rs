//! One part of a scatter: a set of slots, which are visited in order, on whichever nodes serve them.

use super::progress::Position;
use afdg_proto::{pb::internal::ScatterStart, shifts::slots_to_wire};
use afdg_region_client::{RegionClient, ScatterPage, ScatterPages};
use afdg_router::Router;
use afdg_types::{
    AgentRef, CallError, GridError, Reason, RegionId, Retry, SLOTS, Slot, SlotRange, shift::SHIFTED_TO,
};
use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};
use tokio::time::Instant;

/// Pause after all replicas of the region have been tried.
const ROUND_PAUSE: Duration = Duration::from_millis(50);
/// Timeout for a node to start the part.
const BEGIN_TIME_MAX: Duration = Duration::from_secs(2);

/// Position of an agent in the order in which a region visits its agents.
type Place = (u16, usize, String);

pub(super) struct Part {
    router: Router,
    pub(super) number: usize,
    position: Position,
    start: ScatterStart,
    deadline: Instant,
    pages: Option<ScatterPages>,
    /// The region of the first slot, according to the routes at the start of this round.
    routed_to: Option<RegionId>,
    /// Replicas that have not been tried in this round.
    candidates: VecDeque<(RegionId, RegionClient)>,
    /// Agents after the position whose outcomes were already passed on. After a change of leader or region,
    /// their outcomes arrive again and are dropped. The size is limited by how far a node runs ahead of
    /// its slowest agent.
    ahead: BTreeSet<Place>,
}

impl Part {
    pub(super) fn new(
        router: Router,
        number: usize,
        position: Position,
        start: ScatterStart,
        deadline: Instant,
    ) -> Self {
        let (pages, routed_to, candidates, ahead) = Default::default();
        Self { router, number, position, start, deadline, pages, routed_to, candidates, ahead }
    }

    /// Returns what is left after the last page.
    pub(super) fn position(&self) -> &Position {
        &self.position
    }

    /// Returns the next outcomes that were not passed on before, or `None` once all agents are done. Fails
    /// only with errors that every node would return, and otherwise continues on the next replica.
    pub(super) async fn next(mut self) -> (Self, Option<Result<ScatterPage, CallError>>) {
        let result = self.next_page().await.transpose();
        (self, result)
    }

    async fn next_page(&mut self) -> Result<Option<ScatterPage>, CallError> {
        while let Some(slot) = self.position.slots.first_from(Slot(0)) {
            let pages = match &mut self.pages {
                Some(pages) => pages.next().await,
                None => match self.begin(slot).await {
                    Ok(pages) => self.pages.insert(pages).next().await,
                    Err(error) => Err(error),
                },
            };
            match pages {
                Ok(Some(page)) => {
                    let page = self.take(page)?;
                    if !page.outcomes.is_empty() {
                        return Ok(Some(page));
                    }
                }
                // A node ends the stream like this only if it has covered all requested slots.
                Ok(None) => break,
                Err(CallError::Grid(error)) if error.retry() != Retry::Never => {
                    tracing::debug!(%slot, %error, "a part of a scatter goes on elsewhere");
                    self.pages = None;
                    // The routes show a shift later than its source does.
                    if let Some(target) = error.metadata.get(SHIFTED_TO).and_then(|id| id.parse().ok()) {
                        self.routed_to = self.region_of(slot);
                        self.candidates = candidates(&self.router, Some(RegionId(target)));
                    }
                }
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Starts the part on the next replica that may serve its first slot.
    async fn begin(&mut self, slot: Slot) -> Result<ScatterPages, CallError> {
        let is_rerouted = self.routed_to != self.region_of(slot);
        if is_rerouted || self.candidates.is_empty() {
            if !is_rerouted {
                tokio::time::sleep(ROUND_PAUSE).await;
            }
            self.routed_to = self.region_of(slot);
            self.candidates = candidates(&self.router, self.routed_to);
        }
        let nobody = || GridError::new(Reason::NoLeader, "the region has no replica in the routes");
        let (region, node) = self.candidates.pop_front().ok_or_else(nobody)?;
        let left = self.deadline.saturating_duration_since(Instant::now());
        let start = ScatterStart {
            region: region.0,
            slots: slots_to_wire(&self.position.slots),
            after: self.position.after.clone(),
            timeout_ms: u64::try_from(left.as_millis()).unwrap_or(u64::MAX).max(1),
            ..self.start.clone()
        };
        node.scatter(start, BEGIN_TIME_MAX).await
    }

    fn region_of(&self, slot: Slot) -> Option<RegionId> {
        self.router.routes().region_of(slot).map(|region| region.id)
    }

    /// Removes outcomes that were passed on before, remembers the new ones, and advances the position.
    fn take(&mut self, mut page: ScatterPage) -> Result<ScatterPage, GridError> {
        let agent_type = &self.start.r#type;
        for outcome in std::mem::take(&mut page.outcomes) {
            if self.ahead.insert(place(agent_type, &outcome.key)?) {
                page.outcomes.push(outcome);
            }
        }
        if !page.after.is_empty() {
            let after = place(agent_type, &page.after)?;
            self.ahead = self.ahead.split_off(&after);
            self.ahead.remove(&after);
            self.position.after.clone_from(&page.after);
        }
        let rest = SlotRange { first: Slot(page.next_slot), last: Slot(SLOTS - 1) };
        self.position.slots = self.position.slots.intersection(&rest.into());
        Ok(page)
    }
}

/// Returns clients for the region's replicas, the presumed leader first.
fn candidates(router: &Router, region: Option<RegionId>) -> VecDeque<(RegionId, RegionClient)> {
    let Some(region) = region else { return VecDeque::new() };
    router.replicas_of(region).into_iter().map(|(_, client)| (region, client)).collect()
}

fn place(agent_type: &str, key: &str) -> Result<Place, GridError> {
    let agent = AgentRef::new(agent_type, key);
    let agent =
        agent.map_err(|error| GridError::new(Reason::Internal, format!("a node named none: {error}")))?;
    Ok((Slot::of(&agent).0, key.len(), key.to_owned()))
}
