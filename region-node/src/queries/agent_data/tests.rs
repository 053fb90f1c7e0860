use super::*;
use afdg_agent::row::{Page, paginate};
use afdg_types::Reason;
use prost::Message;
use std::collections::BTreeMap;

type Stored = BTreeMap<Bytes, Bytes>;
/// The lists by key and entity, as a client assembles them.
type Lists = BTreeMap<(String, String), Vec<Bytes>>;

const TYPE: &str = "a.B";

/// Stores a list, and leaves the pages of other generations.
fn store(rows: &mut Stored, agent: &str, entity: &str, generation: u32, items: &[Bytes]) {
    let (agent, entity): (AgentRef, _) = (agent.parse().unwrap(), EntityKey::new(entity).unwrap());
    let prefix = entities::key(&agent, &afdg_agent::row::page_prefix(entity, generation));
    rows.retain(|key, _| !key.starts_with(&prefix));
    let mut pages = paginate(items.to_vec());
    let (tail, mut tail_first) = (pages.pop().unwrap_or_default(), 0);
    for items in pages {
        let key = entities::key(&agent, &page_key(entity, generation, tail_first));
        tail_first += items.len() as u64;
        rows.insert(key, Row::Page(Page { items }).encode());
    }
    let head = Head { length: items.len() as u64, generation, tail_first, tail };
    rows.insert(entities::key(&agent, &head_key(entity)), Row::Head(head).encode());
}

fn items(mark: u8, count: usize, bytes: usize) -> Vec<Bytes> {
    (0..count).map(|index| [&index.to_be_bytes()[..], &vec![mark; bytes]].concat().into()).collect()
}

fn request(from: Bytes) -> ReadAgentDataRequest {
    let first_slot = slot_of(&from).map_or(0, |slot| slot.0.into());
    ReadAgentDataRequest { region: 1, r#type: TYPE.to_owned(), from, first_slot, end_slot: SLOTS.into() }
}

/// Reads all pages, and calls `change` after the first one. Also returns the number of pages.
fn read(rows: &mut Stored, change: impl Fn(&mut Stored)) -> (Lists, usize) {
    let (mut lists, mut from, mut pages) = (Lists::new(), Bytes::new(), 0);
    loop {
        let found = page(&*rows, request(from)).unwrap();
        assert!(found.encoded_len() < 3 * PAGE_BYTES_TARGET + 16 * 1024);
        for part in found.parts {
            let list = lists.entry((part.key, part.entity)).or_default();
            assert!(part.first == 0 || part.first == list.len() as u64);
            list.truncate(part.first as usize);
            list.extend(part.items);
        }
        (from, pages) = (found.next, pages + 1);
        if from.is_empty() {
            return (lists, pages);
        }
        if pages == 1 {
            change(rows);
        }
    }
}

fn list_of(lists: &Lists, key: &str, entity: &str) -> Vec<Bytes> {
    lists[&(key.to_owned(), entity.to_owned())].clone()
}

#[test]
fn only_the_current_items_of_the_type_are_read() {
    let (mut rows, mut expected) = (Stored::new(), Lists::new());
    for count in 0..70 {
        for entity in ["e", "other/one"] {
            for agent_type in ["a.A", TYPE, "a.BB"] {
                store(&mut rows, &format!("{agent_type}/{count}"), entity, 0, &items(0, 20, 1));
                store(&mut rows, &format!("{agent_type}/{count}"), entity, 1, &items(1, count, 1));
            }
            expected
                .extend((count > 0).then(|| ((count.to_string(), entity.to_owned()), items(1, count, 1))));
        }
    }
    assert_eq!(read(&mut rows, |_| {}), (expected, 1));
}

#[test]
fn a_page_ends_within_a_long_list_whatever_the_size_of_its_items() {
    for list in [items(0, 3_000, 1_000), items(0, 4, 1_000_000)] {
        let mut rows = Stored::new();
        store(&mut rows, "a.B/k", "long", 0, &list);
        store(&mut rows, "a.B/k", "longer name", 0, &items(0, 1, 1));
        let (lists, pages) = read(&mut rows, |_| {});
        assert!(list_of(&lists, "k", "long") == list && lists.len() == 2 && pages > 2, "{pages}");
    }
}

#[test]
fn a_list_that_changes_between_pages_is_read_in_its_new_form() {
    let (appended, rewritten, cut) = (items(0, 2_100, 1_000), items(1, 2_000, 1_000), items(0, 5, 1_000));
    let mut replaced = items(0, 2_000, 1_000);
    replaced[0] = "new".into();
    for (generation, list) in [(0, appended), (0, rewritten), (0, cut), (1, replaced), (1, Vec::new())] {
        let mut rows = Stored::new();
        store(&mut rows, "a.B/k", "e", 0, &items(0, 2_000, 1_000));
        let (lists, _) = read(&mut rows, |rows| store(rows, "a.B/k", "e", generation, &list));
        assert!(list_of(&lists, "k", "e") == list, "generation {generation}, {} items", list.len());
    }
}

#[test]
fn a_list_may_end_with_its_last_page() {
    let (mut rows, list) = (Stored::new(), items(0, 2, 5_000));
    store(&mut rows, "a.B/k", "e", 0, &list);
    let key = entities::key(&"a.B/k".parse().unwrap(), &head_key(EntityKey::new("e").unwrap()));
    rows.insert(key, Row::Head(Head { length: 1, tail_first: 1, ..Head::default() }).encode());
    assert!(list_of(&read(&mut rows, |_| {}).0, "k", "e") == list[..1]);
}

#[test]
fn a_page_stays_within_its_slots() {
    let mut rows = Stored::new();
    store(&mut rows, "a.B/k", "e", 0, &items(0, 1, 1));
    let slot = u32::from(Slot::of(&"a.B/k".parse::<AgentRef>().unwrap()).0);
    let parts = |first_slot, end_slot| {
        let request = ReadAgentDataRequest { first_slot, end_slot, ..request(Bytes::new()) };
        page(&rows, request).unwrap().parts.len()
    };
    assert_eq!([parts(0, slot), parts(slot, slot + 1), parts(slot + 1, u32::MAX)], [0, 1, 0]);
}

#[test]
fn a_position_gives_no_access_to_another_type() {
    let mut rows = Stored::new();
    store(&mut rows, "a.A/k", "e", 0, &items(0, 40, 1));
    let agent: AgentRef = "a.A/k".parse().unwrap();
    let at_row = Position::Row(entities::prefix(&agent)).encode().unwrap();
    assert_eq!(page(&rows, request(at_row)).unwrap().parts, []);
    let in_list = Position::List(ListPosition::start(agent, "e".to_owned())).encode().unwrap();
    for from in
        [in_list, "x".into(), Bytes::from_static(b"\x10\0\0\x01"), Bytes::from_static(b"\x10\0\0\x07")]
    {
        assert_eq!(page(&rows, request(from)).unwrap_err().reason, Reason::InvalidRequest);
    }
}

#[test]
fn a_missing_page_is_an_error_instead_of_a_shorter_list() {
    let mut rows = Stored::new();
    store(&mut rows, "a.B/k", "e", 0, &items(0, 60, 1));
    let agent: AgentRef = "a.B/k".parse().unwrap();
    rows.remove(&entities::key(&agent, &page_key(EntityKey::new("e").unwrap(), 0, 16))).unwrap();
    let error = page(&rows, request(Bytes::new())).unwrap_err();
    assert!(error.message.contains("lacks items after position 15"), "{error}");
}
