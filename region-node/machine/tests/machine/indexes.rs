//! Builds, updates and reads of indexes. Add new frozen bytes, but never edit existing ones.
//!
//! [`Region`] compares the entries with the entities after every entry.

use crate::{
    cluster::{DONE, MORE, apply, apply_all, backup, finish_upkeep, own, restore, shift, with_slots},
    frozen_bytes::{alice, is_row, op_is},
    random::Random,
    region::{Region, agent},
    script::commit,
};
use afdg_agent::{
    inspect::item_to_json,
    item::encode,
    row::{EntityKey, Head, Page, Row, head_key, page_key, page_prefix},
};
use afdg_conditions::{Condition, Path, ValueRange};
use afdg_region_machine::{
    Op, Violation,
    op::{CollectGarbage, CommitTurn, FollowDefinitions, RowChange, SuspendTurn, Upkeep},
    table::{
        definitions, entities,
        indexes::{Candidates, RANGE_ENTRIES_MAX, candidates},
    },
    validate,
};
use afdg_types::{AgentRef, IndexId, Slot, SlotRange, SlotSet, indexes::Index, prefix_end};
use bytes::Bytes;
use std::collections::BTreeMap;

const STATES: u8 = 0x08;
const ENTRIES: u8 = 0x51;
const ID: IndexId = IndexId(2);

fn index(path: &str) -> Index {
    Path::parse(path).unwrap().into_index("t.T")
}

/// Defines the index [`ID`] with this path, or no index.
fn follow(revision: u64, path: Option<&str>) -> Op {
    let indexes = path.map(|path| (ID, index(path))).into_iter().collect();
    Op::FollowDefinitions(FollowDefinitions { revision, subscriptions: BTreeMap::new(), indexes })
}

fn entity(key: &str) -> EntityKey<'_> {
    EntityKey::new(key).unwrap()
}

fn item(a: u64, b: u64) -> Bytes {
    encode(&BTreeMap::from([("a", a), ("b", b)])).unwrap().into()
}

fn head(key: &str, tail_first: u64, tail: Vec<Bytes>) -> RowChange {
    let head = Head { length: tail_first + tail.len() as u64, generation: 0, tail_first, tail };
    RowChange::Put { key: head_key(entity(key)), value: Row::Head(head).encode() }
}

fn page(first: u64, item: Bytes) -> RowChange {
    RowChange::Put {
        key: page_key(entity("e"), 0, first),
        value: Row::Page(Page { items: vec![item] }).encode(),
    }
}

fn set(item: Bytes) -> Vec<RowChange> {
    vec![head("e", 0, vec![item])]
}

fn write(agent: AgentRef, message: u64, changes: Vec<RowChange>) -> Op {
    Op::CommitTurn(CommitTurn { changes, ..commit(agent, message) })
}

fn find_page(region: &Region, condition: &str, from: &[u8], limit: usize) -> Option<Candidates> {
    let conditions = [Condition::parse(condition).unwrap()];
    let index = conditions[0].path().clone().into_index("t.T");
    candidates(&region.rows, ID, &index, &ValueRange::of(&conditions, &index).unwrap(), from, limit).unwrap()
}

/// Returns the agents of all pages, or `None` if the index can't be used.
fn find(region: &Region, condition: &str) -> Option<Vec<AgentRef>> {
    let (mut agents, mut from) = (Vec::new(), entities::START.to_vec());
    loop {
        let page = find_page(region, condition, &from, 3)?;
        agents.extend(page.agents);
        if page.is_complete {
            return Some(agents);
        }
        from = prefix_end(&entities::prefix(agents.last().unwrap())).unwrap();
    }
}

/// Returns a region with the complete index `e.a`, and without agents.
fn indexed() -> Region {
    let mut region = Region::default();
    assert_eq!((apply(&mut region, follow(2, Some("e.a"))), finish_upkeep(&mut region)), (MORE, 1));
    region
}

/// Stores agents without a turn.
fn add_agents(region: &mut Region, agent_type: &str, count: u64) {
    for number in 0..count {
        let RowChange::Put { key, value } = head("e", 0, vec![item(number % 2, 0)]) else { unreachable!() };
        let agent = AgentRef::new(agent_type, &format!("{{tag}}{number}")).unwrap();
        region.rows.insert(entities::key(&agent, &key), value);
    }
}

#[test]
fn an_entry_follows_the_last_item_wherever_it_is_stored() {
    let mut region = indexed();
    let garbage = RowChange::Put { key: head_key(entity("e")), value: "no row".into() };
    let steps = [
        (set(item(1, 0)), Some(1)),
        (vec![head("e", 1, vec![item(0, 0), item(2, 0)]), page(0, item(3, 0))], Some(2)),
        (vec![head("e", 1, vec![])], Some(3)),
        (vec![page(0, item(4, 0)), head("f", 0, vec![item(5, 0)])], Some(4)),
        (vec![head("e", 0, vec![])], None),
        (set("no item".into()), None),
        (set(item(6, 0)), Some(6)),
        (vec![garbage], None),
        (set(item(7, 0)), Some(7)),
        (vec![RowChange::Delete { key: head_key(entity("e")) }], None),
    ];
    for (message, (changes, expected)) in (0..).zip(steps) {
        apply(&mut region, write(agent("a"), message, changes));
        let found = (0..9).find(|value| find(&region, &format!("e.a = {value}")) == Some(vec![agent("a")]));
        assert_eq!(
            (found, region.rows_of_table(ENTRIES)),
            (expected, usize::from(expected.is_some())),
            "{message}"
        );
    }
}

#[test]
fn suspended_turns_are_indexed_but_duplicates_and_other_types_are_not() {
    let mut region = indexed();
    let turn = CommitTurn { changes: set(item(1, 0)), ..commit(agent("a"), 1) };
    let suspend =
        SuspendTurn { turn, method: "m".into(), request: Bytes::new(), promise: 0, timeout_ms: 1, now_ms: 1 };
    let ops = vec![
        Op::SuspendTurn(Box::new(suspend)),
        write(alice(), 2, set(item(1, 0))),
        write(agent("b"), 2, set(item(1, 0))),
    ];
    apply_all(&mut region, ops);
    assert_eq!(find(&region, "e.a >= 0"), Some(vec![agent("a")]));
}

#[test]
fn a_build_is_bounded_and_skips_other_types_and_entities() {
    let mut region = Region::default();
    for (agent_type, count) in [("t.A", 1_500), ("t.T", 1_500), ("t.Z", 1_500)] {
        add_agents(&mut region, agent_type, count);
    }
    apply(&mut region, write(agent("long"), 1, (0..1_500).map(|first| page(first, item(0, 0))).collect()));
    apply(&mut region, follow(2, Some("e.a")));
    assert_eq!(apply(&mut region, Op::Upkeep(Upkeep)), MORE);
    assert_eq!(
        (find(&region, "e.a = 1"), definitions::built_indexes(&region.rows)),
        (None, Ok(BTreeMap::new()))
    );
    assert_eq!((finish_upkeep(&mut region), region.rows_of_table(ENTRIES)), (1, 1_500));
    assert_eq!(definitions::built_indexes(&region.rows), Ok([(ID, index("e.a"))].into()));

    apply(&mut region, follow(3, None));
    assert_eq!((find(&region, "e.a = 1"), finish_upkeep(&mut region)), (None, 2));
    assert_eq!([STATES, ENTRIES].map(|table| region.rows_of_table(table)), [0, 0]);
}

#[test]
fn an_id_with_another_definition_is_built_again() {
    let mut region = indexed();
    apply(&mut region, write(agent("a"), 1, set(item(1, 2))));
    assert_eq!(apply(&mut region, follow(3, Some("e.a"))), DONE);
    assert_eq!(find(&region, "e.b = 1"), None, "the reader's definition is newer");
    assert_eq!(apply(&mut region, follow(4, Some("e.b"))), MORE);
    finish_upkeep(&mut region);
    assert_eq!((find(&region, "e.a = 1"), find(&region, "e.b >= 0")), (None, Some(vec![agent("a")])));
}

#[test]
fn a_large_range_is_left_to_a_scan_but_one_value_is_not() {
    let mut region = indexed();
    let mut one = indexed();
    apply(&mut one, write(agent("a"), 1, set(item(1, 0))));
    let entry = one.rows.keys().find(|key| key[0] == ENTRIES).unwrap();
    let value = &entry[..entry.len() - entities::prefix(&agent("a")).len()];
    for number in 0..=RANGE_ENTRIES_MAX {
        let prefix = entities::prefix(&agent(&number.to_string()));
        region.rows.insert([value, &prefix[..]].concat().into(), Bytes::new());
    }
    let count =
        |condition: &str| find_page(&region, condition, entities::START, 5).map(|page| page.agents.len());
    assert_eq!(["e.a = 1", "e.a > 0", "e.a > 1"].map(count), [Some(5), None, Some(0)]);
}

#[test]
fn validation_finds_missing_wrong_and_orphaned_entries() {
    let mut region = indexed();
    apply(&mut region, write(agent("a"), 1, set(item(1, 0))));
    for table in [ENTRIES, entities::START[0], STATES] {
        let mut rows = region.rows.clone();
        rows.retain(|key, _| key[0] != table);
        assert!(matches!(validate(&rows), Err(Violation::UnmatchedIndex(_))), "{table:#x}");
    }
}

/// Two regions, and the last item that each agent should have.
struct Model {
    regions: [Region; 2],
    items: BTreeMap<Vec<u8>, (AgentRef, Bytes)>,
    random: Random,
    /// Counts messages and revisions.
    number: u64,
}

impl Model {
    fn advance(&mut self) {
        self.number += 1;
        let (choice, side) = (self.random.below(20), self.random.below(2) as usize);
        match choice {
            0..=10 => self.write(),
            11..=14 => drop(apply(&mut self.regions[side], Op::Upkeep(Upkeep))),
            15 => drop(apply(&mut self.regions[side], Op::CollectGarbage(CollectGarbage {}))),
            16 => {
                let path = [Some("e.a"), Some("e.a"), Some("e.b"), None][self.random.below(4) as usize];
                apply(&mut self.regions[side], follow(self.number, path));
            }
            17 | 18 => self.shift(side),
            _ => {
                let mut restored = with_slots(own(&self.regions[side]).slots());
                apply(&mut restored, follow(self.number, Some("e.a")));
                finish_upkeep(&mut restored);
                restore(&mut restored, &backup(&self.regions[side]), 1 + self.random.below(9) as usize);
                self.regions[side] = restored;
            }
        }
    }

    fn write(&mut self) {
        let agent = agent(&self.random.below(12).to_string());
        let new = item(self.random.below(4), self.random.below(4));
        let cleared = RowChange::DropPrefix { prefix: page_prefix(entity("f"), 0), head: None };
        let (changes, last) = match self.random.below(4) {
            0 => (vec![RowChange::Delete { key: head_key(entity("e")) }, cleared], None),
            1 => (vec![head("e", 2, vec![]), page(0, item(9, 9)), page(1, new.clone())], Some(new)),
            _ => (vec![head("d", 0, vec![item(9, 9)]), head("e", 0, vec![new.clone()])], Some(new)),
        };
        let prefix = entities::prefix(&agent);
        self.items.remove(&prefix);
        self.items.extend(last.map(|item| (prefix, (agent.clone(), item))));
        let serves = |region: &&mut Region| own(region).slots().contains(Slot::of(&agent));
        let region = self.regions.iter_mut().find(serves).unwrap();
        apply(region, write(agent, self.number, changes));
    }

    fn shift(&mut self, side: usize) {
        let [one, other] = &mut self.regions;
        let (source, target) = if side == 0 { (one, other) } else { (other, one) };
        let quarter: SlotSet = SlotRange::split_all(4)[self.random.below(4) as usize].into();
        let slots = own(source).slots().intersection(&quarter);
        if !slots.is_empty() {
            shift(source, target, &slots, 1 + self.random.below(5) as usize);
        }
    }

    /// Compares each usable index with the items, and returns the number of agents found.
    fn check(&self) -> usize {
        let mut found = 0;
        for region in &self.regions {
            for text in ["e.a = 1", "e.a > 1", "e.b <= 2"] {
                let Some(agents) = find(region, text) else { continue };
                let (condition, slots) = (Condition::parse(text).unwrap(), own(region).slots());
                let scanned = self.items.values().filter(|(agent, item)| {
                    slots.contains(Slot::of(agent))
                        && condition
                            .select(item_to_json(item))
                            .is_some_and(|value| condition.is_met_by(&value))
                });
                assert_eq!(agents, Vec::from_iter(scanned.map(|(agent, _)| agent.clone())), "{text}");
                found += agents.len();
            }
        }
        found
    }
}

#[test]
fn candidates_equal_scans_across_writes_builds_shifts_and_restores() {
    let mut found = 0;
    for seed in 0..6 {
        let regions = [SlotSet::all(), SlotSet::default()].map(with_slots);
        let mut model = Model { regions, items: BTreeMap::new(), random: Random::new(seed), number: 0 };
        for _ in 0..120 {
            model.advance();
            found += model.check();
        }
    }
    assert!(found > 100, "only {found} agents were compared");
}

#[test]
fn writes_during_a_build_are_indexed_on_both_sides_of_its_position() {
    let mut region = Region::default();
    add_agents(&mut region, "t.T", 1_100);
    apply(&mut region, follow(2, Some("e.a")));
    assert_eq!(apply(&mut region, Op::Upkeep(Upkeep)), MORE);
    let agents = ["{tag}0", "{tag}1099"].map(agent);
    apply_all(
        &mut region,
        (0..).zip(&agents).map(|(message, one)| write(one.clone(), message, set(item(7, 0)))).collect(),
    );
    finish_upkeep(&mut region);
    assert_eq!((find(&region, "e.a = 7"), region.rows_of_table(ENTRIES)), (Some(agents.to_vec()), 1_100));
}

#[test]
fn the_bytes_are_frozen() {
    const INDEX: &str = "03742e54 0165 01 0161";
    const STATE_KEY: &str = "08 0000000000000002";
    op_is(follow(2, Some("e.a")), &format!("0103ac0201 16 02 00 01 02 {INDEX}"));
    op_is(Op::Upkeep(Upkeep), "0103ac0201 17");

    let mut region = Region::default();
    apply(&mut region, follow(2, Some("e.a")));
    is_row(&region.rows, STATES, STATE_KEY, &format!("01 00 00 {INDEX} 0110"));
    finish_upkeep(&mut region);
    is_row(&region.rows, STATES, STATE_KEY, &format!("01 00 01 {INDEX}"));
    apply(&mut region, write(agent("a"), 1, set(item(2, 0))));
    let slot = Slot::of(&agent("a")).0;
    let entry = format!("51 0000 03c00000000000000001 10{slot:04x} 03742e54 000161");
    is_row(&region.rows, ENTRIES, &entry, "");
    apply(&mut region, follow(3, None));
    is_row(&region.rows, STATES, STATE_KEY, "01 00 02 00");
}
