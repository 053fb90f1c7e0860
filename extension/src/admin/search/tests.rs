//! Pages over simulated regions, in which each match has a slot of its own.

use super::*;
use afdg_proto::pb::{
    admin::FoundAgent,
    internal::{RouteRegion, RoutingTable, SlotSpan},
};
use afdg_types::{GridError, Reason};
use std::{cell::Cell, time::Duration};

/// Returns four regions that take turns with ranges of `width` slots.
fn routes(width: u32) -> Routes {
    let region = |number: u32| {
        let firsts = (number * width..u32::from(SLOTS)).step_by(4 * width as usize);
        let slots = firsts.map(|first| SlotSpan { first, last: first + width - 1 }).collect();
        RouteRegion { id: u64::from(number) + 1, slots, ..Default::default() }
    };
    let (cluster_id, regions) = ("test".to_owned(), (0..4).map(region).collect());
    Routes::from_table(RoutingTable { cluster_id, regions, format_version: 11, ..Default::default() })
        .unwrap()
}

#[derive(Default)]
struct Regions {
    /// Number of slots in each range that a region serves.
    width: u16,
    /// The slots of the matches, in order.
    matches: Vec<u16>,
    is_indexed: bool,
    /// The first slot of a range whose region does not answer.
    silent: Option<u16>,
    asked: Cell<usize>,
}

impl Regions {
    fn indexed(width: u16, matches: usize) -> Self {
        let matches = (0..SLOTS).step_by(usize::from(SLOTS) / matches).take(matches).collect();
        Self { width, matches, is_indexed: true, ..Self::default() }
    }

    /// Takes one second.
    async fn answer(&self, start: Position, size: u32) -> Result<internal::SearchAgentsResponse, CallError> {
        self.asked.set(self.asked.get() + 1);
        tokio::time::sleep(Duration::from_secs(1)).await;
        if self.silent == Some(start.slot.0) {
            return Err(GridError::new(Reason::NoLeader, "no leader").into());
        }
        let end = (start.slot.0 / self.width + 1) * self.width;
        let mut slots = self.matches.iter().copied().filter(|slot| (start.slot.0..end).contains(slot));
        let found =
            |slot: u16| FoundAgent { agent: slot.to_string(), bytes: slot.into(), values_json: Vec::new() };
        let agents: Vec<_> = slots.by_ref().take(size as usize).map(found).collect();
        let next = slots.next();
        Ok(internal::SearchAgentsResponse {
            agents_checked: if self.is_indexed { agents.len() as u64 } else { 2_048 },
            agents,
            next: if next.is_some() { Bytes::from_static(b"within") } else { Bytes::new() },
            next_slot: Some(next.unwrap_or(end).into()),
            is_indexed: self.is_indexed,
            ..Default::default()
        })
    }

    async fn fill(&self, page: &mut Page, routes: &Routes) -> Result<(), CallError> {
        let enough = Instant::now() + Duration::from_secs(3_600);
        page.fill(routes, enough, |start, size| self.answer(start, size)).await
    }
}

fn at(slot: u16) -> Option<Position> {
    Some(Position { slot: Slot(slot), after: Bytes::new() })
}

fn sized(page_size: u32) -> SearchAgentsRequest {
    SearchAgentsRequest { page_size, ..Default::default() }
}

fn slots(page: &Page) -> Vec<u16> {
    page.response.agents.iter().map(|found| found.agent.parse().unwrap()).collect()
}

#[tokio::test(start_paused = true)]
async fn few_matches_in_many_ranges_take_one_page_and_two_rounds() {
    let (regions, began) = (Regions::indexed(256, 100), Instant::now());
    let mut page = Page::new(&sized(100), at(0), None);
    regions.fill(&mut page, &routes(256)).await.unwrap();
    assert_eq!(slots(&page), regions.matches);
    assert_eq!((page.next, page.response.is_indexed), (None, true));
    assert_eq!((regions.asked.get(), began.elapsed().as_secs()), (64, 2));
}

#[tokio::test(start_paused = true)]
async fn scans_and_frequent_values_ask_only_the_ranges_that_they_use() {
    let scanned = Regions { width: 256, ..Regions::default() };
    for (regions, asked, next_slot) in [(scanned, 2, 512), (Regions::indexed(256, 16_384), 1, 100)] {
        let mut page = Page::new(&sized(100), at(0), None);
        regions.fill(&mut page, &routes(256)).await.unwrap();
        assert_eq!((regions.asked.get(), page.next.unwrap().slot), (asked, Slot(next_slot)));
        assert_eq!(page.response.is_indexed, regions.is_indexed);
    }
}

#[tokio::test(start_paused = true)]
async fn pages_have_each_match_once_even_if_the_routes_lack_shifts() {
    let routes = routes(1_024);
    for (width, is_indexed) in [(512, true), (1_024, true), (4_096, true), (512, false)] {
        for size in [1, 7, 40, 1_000] {
            let regions = Regions { is_indexed, ..Regions::indexed(width, 90) };
            let (mut found, mut next) = (Vec::new(), at(0));
            while next.is_some() {
                let mut page = Page::new(&sized(size), next, None);
                regions.fill(&mut page, &routes).await.unwrap();
                assert!(page.response.agents.len() <= size as usize);
                found.extend(slots(&page));
                next = page.next;
            }
            assert_eq!(found, regions.matches, "ranges of {width} slots, pages of {size}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_page_ends_at_a_silent_range() {
    let regions = Regions { silent: Some(8_192), ..Regions::indexed(4_096, 4) };
    let mut page = Page::new(&sized(100), at(0), None);
    regions.fill(&mut page, &routes(4_096)).await.unwrap_err();
    assert_eq!((slots(&page), page.next), (vec![0, 4_096], at(8_192)));
}

#[tokio::test(start_paused = true)]
async fn the_largest_agents_of_all_ranges_are_kept() {
    let mut page = Page::new(&SearchAgentsRequest { largest: true, ..sized(2) }, at(0), None);
    Regions::indexed(4_096, 4).fill(&mut page, &routes(4_096)).await.unwrap();
    assert_eq!((slots(&page), page.next), (vec![12_288, 8_192], None));
}

#[tokio::test(start_paused = true)]
async fn a_prefix_with_a_tag_asks_only_its_own_range() {
    let regions = Regions::indexed(4_096, 4);
    let mut page = Page::new(&sized(100), at(0), Some(Slot(4_096)));
    regions.fill(&mut page, &routes(4_096)).await.unwrap();
    assert_eq!((slots(&page), page.next, regions.asked.get()), (vec![4_096], None, 1));
}
