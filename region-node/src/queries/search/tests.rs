use super::{reader::PAGE_ROWS_TARGET, *};
use afdg_agent::row::{EntityKey, Head, Page, Row, head_key, page_key};
use afdg_conditions::Path;
use afdg_region_machine::{
    Command, Op, Outcome, RegionMachine,
    op::{FollowDefinitions, Upkeep},
    table::{definitions, indexes::RANGE_ENTRIES_MAX, owned_rows::OwnedRows},
};
use afdg_types::{IndexId, RowsError, SlotRange, SlotSet};
use serde::Serialize;
use serde_json::json;
use std::{cell::Cell, collections::BTreeMap};

type Stored = BTreeMap<Bytes, Bytes>;

/// Stores the entity `n` with one page for each of `pages`.
fn put<T: Serialize>(rows: &mut Stored, agent: &str, pages: &[T], tail: &[T]) {
    let (agent, entity) = (agent.parse().unwrap(), EntityKey::new("n").unwrap());
    let item = |value: &T| Bytes::from(rmp_serde::to_vec(value).unwrap());
    for (first, value) in (0..).zip(pages) {
        let page = Row::Page(Page { items: vec![item(value)] });
        rows.insert(entities::key(&agent, &page_key(entity, 0, first)), page.encode());
    }
    let (length, tail_first) = ((pages.len() + tail.len()) as u64, pages.len() as u64);
    let head = Head { length, generation: 0, tail_first, tail: tail.iter().map(item).collect() };
    rows.insert(entities::key(&agent, &head_key(entity)), Row::Head(head).encode());
}

/// Returns the rows with built indexes of the type `t.T`.
fn with_indexes(mut rows: Stored, paths: &[&str]) -> Stored {
    let indexes =
        (1..).map(IndexId).zip(paths.iter().map(|path| Path::parse(path).unwrap().into_index("t.T")));
    let follow =
        FollowDefinitions { revision: 9, subscriptions: BTreeMap::new(), indexes: indexes.collect() };
    let (mut machine, mut op) = (RegionMachine::default(), Op::FollowDefinitions(follow));
    for sequence in 1..1_000 {
        let command = Command { term: 1, sequence, ops: vec![op] }.encode().unwrap();
        assert!(matches!(machine.apply(1, &command, &mut rows), Ok(Outcome::Applied(_))));
        if !definitions::needs_upkeep(&rows).unwrap() {
            return rows;
        }
        op = Op::Upkeep(Upkeep);
    }
    panic!("the build does not end");
}

fn request(conditions: &[&str], page_size: u32) -> SearchAgentsRequest {
    let conditions = conditions.iter().map(|text| text.to_string()).collect();
    let search =
        admin::SearchAgentsRequest { r#type: "t.T".to_owned(), conditions, page_size, ..Default::default() };
    SearchAgentsRequest { search: Some(search), ..Default::default() }
}

/// Returns all pages of a search. They take turns with `versions` of the rows.
fn pages(versions: &[&dyn Rows], mut request: SearchAgentsRequest) -> Vec<SearchAgentsResponse> {
    let mut pages = Vec::new();
    for rows in versions.iter().cycle().take(1_000) {
        let page = page(*rows, request.clone()).unwrap();
        request.from = page.next.clone();
        pages.push(page);
        if request.from.is_empty() {
            return pages;
        }
    }
    panic!("the search does not end");
}

fn agents(pages: Vec<SearchAgentsResponse>) -> Vec<FoundAgent> {
    pages.into_iter().flat_map(|page| page.agents).collect()
}

/// Returns the agents of all pages, and the number of pages.
fn search(rows: &Stored, conditions: &[&str], largest: bool) -> (Vec<FoundAgent>, usize) {
    let mut request = request(conditions, 3);
    request.search.as_mut().unwrap().largest = largest;
    let pages = pages(&[rows], request);
    let (count, mut found) = (pages.len(), agents(pages));
    found.sort_by_key(|found| (Reverse(found.bytes), found.agent.clone()));
    (found, count)
}

/// Rows that are replaced after some reads.
struct Changing<'a> {
    before: &'a Stored,
    after: &'a Stored,
    reads_before: usize,
    reads: Cell<usize>,
}

impl Changing<'_> {
    fn read(&self) -> &dyn Rows {
        if self.reads.replace(self.reads.get() + 1) < self.reads_before { self.before } else { self.after }
    }
}

impl Rows for Changing<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, RowsError> {
        self.read().get(key)
    }

    fn last_at_or_before(&self, from: &[u8], at: &[u8]) -> Result<Option<(Bytes, Bytes)>, RowsError> {
        self.read().last_at_or_before(from, at)
    }

    fn scan(&self, from: &[u8], to: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, RowsError> {
        self.read().scan(from, to, limit)
    }
}

/// A linear congruential generator, with Knuth's constants.
struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % end
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())].clone()
    }

    fn value(&mut self) -> Value {
        match self.below(6) {
            0 => json!(format!("{}{}", "x".repeat(self.pick(&[0, 255, 256])), self.below(2))),
            1 => {
                json!([null, true, false, 1.0, 0.5, u64::MAX, "18446744073709551616"])[self.below(7)].clone()
            }
            _ => json!(self.below(4) as i64 - 1),
        }
    }

    fn rows(&mut self) -> Stored {
        let mut rows = Stored::new();
        for number in 0..120 {
            let agent_type = self.pick(&["t.S", "t.T", "t.T", "t.T", "t.Long"]);
            let agent = format!("{agent_type}/{}{number}", self.pick(&["a", "b", "{t}"]));
            let second = self.pick(&["b", "c"]);
            let items = [(); 2].map(|()| json!({"a": self.value(), second: self.value()}));
            let (pages, tail) = items.split_at(self.below(3));
            put(&mut rows, &agent, pages, tail);
        }
        rows
    }

    fn condition(&mut self) -> String {
        let operator = self.pick(&["=", "=", "=", "!=", "<", "<=", ">", ">="]);
        format!("n.{} {operator} {}", self.pick(&["a", "a", "b", "c"]), self.value())
    }

    fn slots(&mut self) -> SlotSet {
        let firsts = (0..8_u16).map(|part| part * 2_048).filter(|_| self.below(4) > 0);
        firsts.map(|first| SlotRange { first: Slot(first), last: Slot(first + 2_047) }).collect()
    }
}

#[test]
fn pages_are_bounded_also_without_matches_and_miss_no_agent() {
    let mut rows = Stored::new();
    (0..5_000).for_each(|number| put(&mut rows, &format!("t.T/{number}"), &[], &[number]));
    put(&mut rows, "t.Other/10", &[], &[10]);
    assert_eq!(search(&rows, &["n < 0"], false), (Vec::new(), 3));
    let found = search(&rows, &["n >= 10", "n < 30"], false).0.into_iter().map(|found| found.agent);
    assert_eq!(Vec::from_iter(found), Vec::from_iter((10..30).map(|number| format!("t.T/{number}"))));
}

#[test]
fn an_agent_that_is_larger_than_a_page_is_measured_completely() {
    let mut rows = Stored::new();
    put(&mut rows, "t.T/large", &[1; 3 * PAGE_ROWS_TARGET - 1], &[2]);
    let bytes: usize = rows.iter().map(|(key, value)| key.len() + value.len()).sum();
    (0..20).for_each(|number| put(&mut rows, &format!("t.T/{number}"), &[], &[number]));
    let (found, pages) = search(&rows, &[], true);
    assert_eq!((found[0].agent.as_str(), found[0].bytes, pages), ("t.T/large", bytes as u64, 4));
    assert!(found[1].bytes < 100);
}

#[test]
fn the_last_item_of_a_list_is_compared() {
    let mut rows = Stored::new();
    put(&mut rows, "t.T/tail", &[1], &[1, 2]);
    put(&mut rows, "t.T/truncated", &[1, 2], &[]);
    put::<u64>(&mut rows, "t.T/cleared", &[], &[]);
    assert_eq!((search(&rows, &["n = 2"], false).0.len(), search(&rows, &["n != 2"], false).0.len()), (2, 0));
}

#[test]
fn malformed_positions_are_refused() {
    for position in [&b"x"[..], b"\0\0\0\0\0\0\0\0\x30", b"\0\0\0\0\0\0\0\x01\x10"] {
        assert!(Position::decode(position).is_err());
    }
}

#[test]
fn a_scan_skips_other_types_and_keys() {
    let mut rows = Stored::new();
    for number in 0..PAGE_ROWS_TARGET {
        ["t.S/{t}", "t.U/{t}", "t.T/{t}b"]
            .iter()
            .for_each(|start| put(&mut rows, &format!("{start}{number}"), &[], &[1]));
    }
    put(&mut rows, "t.T/a", &[], &[1]);
    let request = SearchAgentsRequest { key_prefix: "a".to_owned(), ..request(&["n = 1"], 10) };
    let found = page(&rows, request).unwrap();
    assert_eq!((found.agents.len(), found.agents_checked, found.next.len()), (1, 1, 0));
}

#[test]
fn indexed_searches_and_scatters_equal_scans() {
    let mut found_by_index = 0;
    for seed in 0..8 {
        let mut random = Random(seed);
        let stored = random.rows();
        let with_entries = with_indexes(stored.clone(), &["n.a", "n.b"]);
        for _ in 0..40 {
            let slots = random.slots();
            let (plain, indexed) =
                (OwnedRows::new(&stored, slots.clone()), OwnedRows::new(&with_entries, slots));
            let texts: Vec<_> = (0..=random.below(2)).map(|_| random.condition()).collect();
            let mut request =
                request(&Vec::from_iter(texts.iter().map(String::as_str)), random.pick(&[1, 4, 100]));
            request.key_prefix = random.pick(&["", "", "a", "{t}"]).to_owned();
            let case = format!("seed {seed}: {request:?}");
            let scanned = agents(pages(&[&plain], request.clone()));
            assert_eq!(agents(pages(&[&indexed], request.clone())), scanned, "{case}");
            assert_eq!(agents(pages(&[&indexed, &plain], request.clone())), scanned, "{case}");
            found_by_index += if has_index(&indexed, &request) { scanned.len() } else { 0 };

            let selection = Selection { agent_type: "t.T".to_owned(), key_prefix: request.key_prefix };
            let (mut called, mut next) = (Vec::new(), selection.start(None));
            while let Some(row) = next {
                let found = matching(&indexed, &selection, &parse_all(&texts).unwrap(), row, 3).unwrap();
                called.extend(found.agents.iter().map(ToString::to_string));
                next = found.next_row;
            }
            assert_eq!(called, Vec::from_iter(scanned.into_iter().map(|found| found.agent)), "{case}");
        }
    }
    assert!(found_by_index > 200, "{found_by_index}");
}

#[test]
fn a_search_uses_the_rarest_value_and_scans_for_a_wide_range() {
    let mut rows = Stored::new();
    for number in 0..=RANGE_ENTRIES_MAX {
        put(&mut rows, &format!("t.T/{number}"), &[], &[[number % 32, number]]);
    }
    let rows = with_indexes(rows, &["n.0", "n.1"]);
    let first_page = |conditions: &[&str]| {
        let page = page(&rows, request(conditions, 1_000)).unwrap();
        (page.agents.len(), page.agents_checked, page.is_indexed, page.next.is_empty())
    };
    assert_eq!(first_page(&["n.0 = 7"]), (512, 512, true, true));
    assert_eq!(first_page(&["n.0 = 7", "n.1 = 39"]), (1, 1, true, true));
    assert_eq!(first_page(&["n.0 < 8", "n.1 = 39"]), (1, 1, true, true));
    assert_eq!(first_page(&["n.0 >= 0", "n.1 < 1000"]), (1_000, 1_000, true, true));
    assert_eq!(first_page(&["n.0 >= 0"]), (1_000, 1_000, false, false));
    assert_eq!(search(&rows, &["n.1 = 39"], true).0[0].agent, "t.T/39");
}

#[test]
fn an_agent_that_matches_before_and_after_a_change_is_found() {
    let stored = |pages: &[u64], tail: &[u64]| {
        let mut rows = Stored::new();
        put(&mut rows, "t.T/a", pages, tail);
        rows
    };
    // The value moves within the range, and its page is deleted. In the second case, the index is dropped too.
    let before = with_indexes(stored(&[9], &[]), &["n"]);
    for after in [with_indexes(stored(&[], &[1]), &["n"]), stored(&[], &[1])] {
        for reads_before in 0..12 {
            let rows = Changing { before: &before, after: &after, reads_before, reads: Cell::new(0) };
            assert_eq!(
                agents(pages(&[&rows], request(&["n > 0"], 5))).len(),
                1,
                "after {reads_before} reads"
            );
        }
    }
}
