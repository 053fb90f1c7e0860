//! Searches agents by their values or their size.
//!
//! A page joins the answers for consecutive ranges of slots, each from the leader of its region. So one position describes
//! the progress, and stays valid when slots shift.
//!
//! The first range is asked alone. Its answer shows how many ranges the page can take, and these are then asked in parallel.
//! If the first range already fills the page, as in most scans, no work is wasted.

#[cfg(test)]
mod tests;

use crate::admin::region_questions::{Position, bounded, region_deadline};
use afdg_catalog_client::Routes;
use afdg_proto::pb::{
    admin::{SearchAgentsRequest, SearchAgentsResponse},
    internal,
};
use afdg_region_client::RegionClient;
use afdg_router::{Router, ask_slot_leader};
use afdg_types::{CallError, RegionId, Retry, SLOTS, Slot, limits::LIST_AGENTS_MAX};
use bytes::Bytes;
use futures::{StreamExt, stream::FuturesOrdered};
use std::cmp::Reverse;
use tokio::time::Instant;

const PAGE_SIZE_DEFAULT: u32 = 100;
/// A page asks for no further ranges once it has checked this many agents.
const CHECKED_AGENTS_TARGET: u64 = 4_096;
/// Maximum number of ranges that are asked at the same time, while indexes answer.
const INDEXED_RANGES_AT_ONCE: usize = 64;
/// Maximum number of ranges that are scanned at the same time. Few, because each node scans one after the other.
const SCANNED_RANGES_AT_ONCE: usize = 4;

/// The result of a search for one page.
pub(crate) struct Searched {
    /// Without a token and without silent regions.
    pub(crate) response: SearchAgentsResponse,
    /// The start of the next page, or `None` at the end.
    pub(crate) next: Option<Position>,
    /// The error of the range that begins at `next`, if that has ended the page.
    pub(crate) failure: Option<CallError>,
}

/// Returns a page for operators. It ends at a region that does not answer, and the next page skips that range of slots.
pub(crate) async fn page(
    router: &Router,
    request: SearchAgentsRequest,
    until: Instant,
) -> Result<SearchAgentsResponse, CallError> {
    afdg_conditions::parse_all(&request.conditions)?;
    if !request.r#type.is_empty() {
        router.agent_type(&request.r#type, until).await?;
    }
    let Searched { mut response, mut next, failure } = search(router, request, "", until).await?;
    let routes = router.routes();
    if let (Some(error), Some(start)) = (failure, next.clone()) {
        let region = start.region(&routes).0;
        if !matches!(&error, CallError::Grid(error) if error.retry() != Retry::Never) {
            return Err(error);
        }
        response.silent_regions.push(region);
        next = start.next_region(&routes);
    }
    response.next_page_token = Position::token(next);
    Ok(response)
}

/// Searches for one page of the agents whose keys begin with `key_prefix`. Does not check access.
pub(crate) async fn search(
    router: &Router,
    mut request: SearchAgentsRequest,
    key_prefix: &str,
    until: Instant,
) -> Result<Searched, CallError> {
    request.page_size = bounded("page_size", request.page_size, PAGE_SIZE_DEFAULT, LIST_AGENTS_MAX)?;
    let routes = router.routes();
    let start = Position::of_token(&std::mem::take(&mut request.page_token), &routes)?;
    let mut page = Page::new(&request, start, Slot::of_prefix(&request.r#type, key_prefix));
    let ask = |start: Position, page_size: u32| {
        let question = internal::SearchAgentsRequest {
            region: 0,
            from: start.after,
            search: Some(SearchAgentsRequest { page_size, ..request.clone() }),
            first_slot: Some(start.slot.0.into()),
            key_prefix: key_prefix.to_owned(),
        };
        ask_range(router, start.slot, question, region_deadline(until))
    };
    // The rest of the time is for the ranges that are being read by then.
    let enough = Instant::now() + until.saturating_duration_since(Instant::now()) / 2;
    let failure = page.fill(&routes, enough, ask).await.err();
    Ok(Searched { response: page.response, next: page.next, failure })
}

async fn ask_range(
    router: &Router,
    slot: Slot,
    question: internal::SearchAgentsRequest,
    until: Instant,
) -> Result<internal::SearchAgentsResponse, CallError> {
    let ask = |node: RegionClient, time, region: RegionId| {
        let question = internal::SearchAgentsRequest { region: region.0, ..question.clone() };
        async move { node.search_agents(question, time).await }
    };
    Ok(ask_slot_leader(router, slot, until, ask).await?.answer)
}

/// A page that is being filled.
struct Page {
    response: SearchAgentsResponse,
    size: u32,
    largest: bool,
    /// All earlier agents have been searched. `None` at the end.
    next: Option<Position>,
    /// The last slot that can have matches.
    last_slot: Slot,
    /// Number of slots that the page has completed.
    slots_read: u64,
}

impl Page {
    fn new(request: &SearchAgentsRequest, start: Option<Position>, only_slot: Option<Slot>) -> Self {
        let next = match (start, only_slot) {
            (Some(start), Some(slot)) if start.slot < slot => Some(Position { slot, after: Bytes::new() }),
            (Some(start), Some(slot)) if start.slot > slot => None,
            (start, _) => start,
        };
        Self {
            response: SearchAgentsResponse::default(),
            size: request.page_size,
            largest: request.largest,
            next,
            last_slot: only_slot.unwrap_or(Slot(SLOTS - 1)),
            slots_read: 0,
        }
    }

    /// Adds ranges until the page is full, or the time `enough` has passed. `ask` gets the start of a range and a page size.
    /// After an error, the page has the ranges before the failed one.
    async fn fill<F>(
        &mut self,
        routes: &Routes,
        enough: Instant,
        ask: impl Fn(Position, u32) -> F,
    ) -> Result<(), CallError>
    where
        F: Future<Output = Result<internal::SearchAgentsResponse, CallError>>,
    {
        loop {
            let (starts, mut answers) = (self.next_starts(routes), FuturesOrdered::new());
            for start in &starts {
                answers.push_back(ask(start.clone(), self.room()));
            }
            for start in starts {
                // After a shift, a range can end elsewhere than the routes say.
                if self.next.as_ref() != Some(&start) {
                    break;
                }
                let Some(answer) = answers.next().await else { break };
                if !self.add(&start, answer?) {
                    return Ok(());
                }
            }
            let is_full = self.room() == 0 || self.response.agents_checked >= CHECKED_AGENTS_TARGET;
            if is_full || self.next.is_none() || Instant::now() >= enough {
                return Ok(());
            }
        }
    }

    /// Returns the starts of the ranges to ask at once: as many as fill the page if they resemble the earlier ones.
    fn next_starts(&self, routes: &Routes) -> Vec<Position> {
        let Some(first) = self.next.clone() else { return Vec::new() };
        let (found, checked) = (self.response.agents.len() as u64, self.response.agents_checked);
        // Doubled, because an estimate from few matches is rough, and a further round takes longer than further ranges.
        let by_matches = 2 * self.slots_read * u64::from(self.room()) / (found + 1);
        let by_work = self.slots_read * CHECKED_AGENTS_TARGET.saturating_sub(checked) / (checked + 1);
        let end = u64::from(first.slot.0) + by_matches.min(by_work);
        let is_wanted = |start: &Position| u64::from(start.slot.0) < end && start.slot <= self.last_slot;
        let at_once = if self.response.is_indexed { INDEXED_RANGES_AT_ONCE } else { SCANNED_RANGES_AT_ONCE };
        let starts = std::iter::successors(Some(first), |start| start.next_region(routes).filter(is_wanted));
        starts.take(at_once).collect()
    }

    /// Returns the number of agents that the answer for a range may have.
    fn room(&self) -> u32 {
        if self.largest { self.size } else { self.size.saturating_sub(self.response.agents.len() as u32) }
    }

    /// Adds the answer for the range at `start` if it fits. Returns `true` if the page can continue with the next range.
    fn add(&mut self, start: &Position, answer: internal::SearchAgentsResponse) -> bool {
        if answer.agents.len() > self.room() as usize {
            return false;
        }
        let response = &mut self.response;
        response.is_indexed = answer.is_indexed && (response.is_indexed || self.slots_read == 0);
        response.agents_checked += answer.agents_checked;
        response.agents_comparable += answer.agents_comparable;
        response.agents.extend(answer.agents);
        if self.largest {
            response.agents.sort_by_key(|found| Reverse(found.bytes));
            response.agents.truncate(self.size as usize);
        }
        let next = answer.next_slot.and_then(|slot| Position::at(slot, answer.next));
        self.next = next.filter(|next| next.slot <= self.last_slot);
        let Some(next) = self.next.as_ref().filter(|next| next.after.is_empty()) else { return false };
        self.slots_read += u64::from(next.slot.0.saturating_sub(start.slot.0));
        true
    }
}
