//! The recent messages of agents and regions, from the regions' leaders.

use crate::admin::region_questions::{bounded, region_deadline, unknown_token};
use afdg_proto::{
    pb::{
        admin::{
            GetActivityRequest, GetActivityResponse, HandledMessage, ListHistoryResponse, RegionActivity,
        },
        internal,
    },
    shifts::slots_to_wire,
};
use afdg_region_client::RegionClient;
use afdg_router::{Part, Router, ask_slot_leader, ask_slots};
use afdg_types::{AgentRef, CallError, GridError, RegionId, Slot, SlotSet};
use futures::StreamExt;
use std::{cmp::Reverse, collections::BTreeMap};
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
    let ask = |node: RegionClient, time, region: RegionId| {
        let ask = internal::ListHistoryRequest { region: region.0, agent: agent.to_string() };
        async move { node.list_history(ask, time).await }
    };
    Ok(ask_slot_leader(router, Slot::of(agent), until, ask).await?.answer)
}

/// Merges the rates and errors of all regions that answer.
pub(crate) async fn get(
    router: &Router,
    request: GetActivityRequest,
    until: Instant,
) -> Result<GetActivityResponse, CallError> {
    let limit = bounded("limit", request.limit, LIMIT_DEFAULT, LIMIT_MAX)?;
    let mut errors = ErrorPage::new(&request.page_token, limit as usize)?;
    if !request.r#type.is_empty() {
        router.agent_type(&request.r#type, until).await?;
    }
    let ask = |node: RegionClient, time, region: RegionId, slots: SlotSet| {
        let (r#type, slots) = (request.r#type.clone(), slots_to_wire(&slots));
        // Any page needs all errors that a leader keeps. One more agent shows whether there are more.
        let ask = internal::GetActivityRequest { region: region.0, r#type, limit: LIMIT_MAX + 1, slots };
        async move { node.get_activity(ask, time).await }
    };
    let mut answers = ask_slots(router, &SlotSet::all(), move || region_deadline(until), &ask);
    let (routes, mut all) = (router.routes(), GetActivityResponse::default());
    while let Some(Part { region, answer, .. }) = answers.next().await {
        match answer {
            Ok((leader, mut found)) => {
                let leader_name = routes.nodes.get(&leader).map(|node| node.name.clone()).unwrap_or_default();
                // A region that adopts slots can answer twice.
                all.regions.retain(|known| known.region != region.0);
                all.regions
                    .extend(found.regions.pop().map(|region| RegionActivity { leader_name, ..region }));
                all.agents.append(&mut found.agents);
                keep_busiest(&mut all, limit as usize);
                errors.add(region, found.errors);
            }
            Err(_) if routes.regions.is_empty() => {}
            Err(_) => all.silent_regions.push(region.0),
        }
    }
    all.regions.sort_by(|a, b| {
        b.messages_per_second.total_cmp(&a.messages_per_second).then(a.region.cmp(&b.region))
    });
    (all.errors, all.next_page_token) = errors.finish();
    all.silent_regions.sort_unstable();
    all.silent_regions.dedup();
    Ok(all)
}

fn keep_busiest(all: &mut GetActivityResponse, limit: usize) {
    all.agents.sort_by(|a, b| {
        b.messages_per_second.total_cmp(&a.messages_per_second).then_with(|| a.agent.cmp(&b.agent))
    });
    all.more_agents |= all.agents.len() > limit;
    all.agents.truncate(limit);
}

/// The position of an error in the listing: its time, its region, and the number of the region's older errors with that
/// time. New errors don't change the positions of others.
type Position = (u64, u64, u64);

/// Collects one page of the errors of all regions, newest first. A page token is the position of the last error.
struct ErrorPage {
    before: Option<Position>,
    limit: usize,
    /// At most one more than `limit`.
    errors: Vec<(Position, HandledMessage)>,
}

impl ErrorPage {
    fn new(token: &str, limit: usize) -> Result<Self, GridError> {
        let numbers: Result<Vec<u64>, _> = token.split_terminator('-').map(str::parse).collect();
        let before = match numbers.as_deref() {
            Ok([]) => None,
            Ok(&[at_ms, region, older]) => Some((at_ms, region, older)),
            _ => return Err(unknown_token()),
        };
        Ok(Self { before, limit, errors: Vec::new() })
    }

    /// Adds all errors that a region keeps, newest first.
    fn add(&mut self, region: RegionId, errors: Vec<HandledMessage>) {
        let mut counts = BTreeMap::new();
        for error in errors.into_iter().rev() {
            let older = counts.entry(error.at_ms).and_modify(|older| *older += 1).or_insert(0);
            let position = (error.at_ms, region.0, *older);
            if self.before.is_none_or(|before| position < before) {
                self.errors.push((position, error));
            }
        }
        self.errors.sort_by_key(|(position, _)| Reverse(*position));
        self.errors.truncate(self.limit + 1);
    }

    /// Returns the page and the token of the next one.
    fn finish(mut self) -> (Vec<HandledMessage>, String) {
        let has_more = self.errors.len() > self.limit;
        self.errors.truncate(self.limit);
        let last = self.errors.last().filter(|_| has_more);
        let token = last.map(|((at_ms, region, older), _)| format!("{at_ms}-{region}-{older}"));
        (self.errors.into_iter().map(|(_, error)| error).collect(), token.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_list_each_error_once_although_times_are_equal_and_new_errors_arrive() {
        let error =
            |at_ms, name: &str| HandledMessage { at_ms, method: name.to_owned(), ..Default::default() };
        let mut first = vec![error(7, "c"), error(7, "d"), error(7, "e"), error(5, "f")];
        let (mut listed, mut token) = (String::new(), String::new());
        for _ in 0..3 {
            let mut page = ErrorPage::new(&token, 2).unwrap();
            page.add(RegionId(1), first.clone());
            page.add(RegionId(2), vec![error(9, "a"), error(7, "b")]);
            let (errors, next) = page.finish();
            listed.extend(errors.into_iter().map(|error| error.method));
            token = next;
            first.insert(0, error(10, "new"));
        }
        assert_eq!((&*listed, &*token), ("abcdef", ""));
        assert!(["x", "1-2", "1-2-3-4", "-"].iter().all(|bad| ErrorPage::new(bad, 2).is_err()));
    }
}
