//! Finds the agents of a type in a region's rows. Their order is that of the rows: by slot, then by the
//! length of the key, then by the key.

use afdg_region_machine::table::{entities, owned_rows};
use afdg_types::{AgentRef, Rows, RowsError, SLOTS, Slot, SlotSet, limits::AGENT_KEY_BYTES_MAX, prefix_end};
use std::cmp::Ordering;

/// The agents to find: those of one type whose keys begin with a prefix.
#[derive(Clone, Debug)]
pub struct Selection {
    pub agent_type: String,
    pub key_prefix: String,
}

/// The result of one step of the search.
#[derive(Debug, Default, PartialEq)]
pub struct Found {
    pub agents: Vec<AgentRef>,
    /// Row key at which the next step begins, or `None` if no agents are left.
    pub next_row: Option<Vec<u8>>,
}

impl Selection {
    /// Returns the row key at which the search begins: behind all rows of `after`, or at the first possible
    /// agent. Returns `None` if no row can follow `after`.
    pub fn start(&self, after: Option<&AgentRef>) -> Option<Vec<u8>> {
        match after {
            Some(after) => behind(after),
            None => Some(self.of_slot(self.only_slot().unwrap_or(Slot(0)))),
        }
    }

    /// Returns the first row key behind all possible agents.
    pub fn end(&self) -> Vec<u8> {
        let end = self.only_slot().and_then(|slot| prefix_end(&entities::slot_prefix(slot)));
        end.unwrap_or_else(|| entities::END.to_vec())
    }

    /// Returns the row key at which the search continues after a step that has seen only the slots up to `last`. An index
    /// can lead a step further, past agents in slots that the step could not see.
    pub fn after_step(&self, next_row: Option<Vec<u8>>, last: Slot) -> Option<Vec<u8>> {
        let is_seen = |row: &Vec<u8>| owned_rows::slot_of(row, &[]).is_some_and(|slot| slot <= last);
        next_row.filter(is_seen).or_else(|| self.of_next_slot(last))
    }

    /// Returns the first slot of `slots` in which the search can continue from the row key `row`, and the key in it.
    pub fn within(&self, slots: &SlotSet, row: Vec<u8>) -> Option<(Slot, Vec<u8>)> {
        let slot = slots.first_from(owned_rows::slot_of(&row, &[])?)?;
        let is_selected = self.only_slot().is_none_or(|only| only == slot);
        is_selected.then(|| (slot, row.max(self.of_slot(slot))))
    }

    /// Returns the next agents from the row key `row` on, at most `agents_max`. Reads at most `reads_max`
    /// rows.
    pub fn find(
        &self,
        rows: &dyn Rows,
        mut row: Vec<u8>,
        agents_max: usize,
        reads_max: usize,
    ) -> Result<Found, RowsError> {
        let mut found = Found::default();
        let end = self.end();
        for _ in 0..reads_max {
            if found.agents.len() == agents_max {
                break;
            }
            let Some((key, _)) = rows.scan(&row, Some(end.as_slice()), 1)?.pop() else { return Ok(found) };
            let (agent, _) = entities::parse(&key)
                .ok_or_else(|| RowsError(format!("a key of the entities can't be read: {key:?}")))?;
            let next = match self.skip(&agent) {
                Some(next) => next,
                None => {
                    let next = behind(&agent);
                    found.agents.push(agent);
                    next
                }
            };
            match next {
                Some(next) => row = next,
                None => return Ok(found),
            }
        }
        found.next_row = Some(row);
        Ok(found)
    }

    /// Returns `None` if `agent` is one of the selected agents. Otherwise returns the first row key behind
    /// `agent` at which a selected agent may be, or `Some(None)` if none can follow.
    pub fn skip(&self, agent: &AgentRef) -> Option<Option<Vec<u8>>> {
        let slot = Slot::of(agent);
        let (agent_type, key, prefix) = (agent.agent_type(), agent.key(), &self.key_prefix);
        let by_type = (agent_type.len(), agent_type).cmp(&(self.agent_type.len(), &self.agent_type));
        let longer = key.len() + 1;
        match by_type {
            Ordering::Less => Some(Some(self.of_slot(slot))),
            Ordering::Greater => Some(self.of_next_slot(slot)),
            Ordering::Equal if key.starts_with(prefix.as_str()) => None,
            Ordering::Equal if key.len() < prefix.len() => Some(Some(self.of_slot(slot))),
            Ordering::Equal if key.as_bytes() < prefix.as_bytes() => {
                Some(Some(self.of_length(slot, key.len())))
            }
            Ordering::Equal if longer <= AGENT_KEY_BYTES_MAX => Some(Some(self.of_length(slot, longer))),
            Ordering::Equal => Some(self.of_next_slot(slot)),
        }
    }

    fn of_slot(&self, slot: Slot) -> Vec<u8> {
        self.of_length(slot, self.key_prefix.len())
    }

    /// Returns the row key at which the search continues behind all agents of `slot`.
    fn of_next_slot(&self, slot: Slot) -> Option<Vec<u8>> {
        let next = slot.0 + 1;
        (next < SLOTS).then(|| self.of_slot(Slot(next)))
    }

    fn of_length(&self, slot: Slot, key_bytes: usize) -> Vec<u8> {
        entities::of_type(slot, &self.agent_type, key_bytes as u16, &self.key_prefix)
    }

    fn only_slot(&self) -> Option<Slot> {
        Slot::of_prefix(&self.agent_type, &self.key_prefix)
    }
}

/// Returns the first row key behind all rows of `agent`.
fn behind(agent: &AgentRef) -> Option<Vec<u8>> {
    prefix_end(&entities::prefix(agent))
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use std::{
        cell::Cell,
        collections::{BTreeMap, BTreeSet},
    };

    struct Counted {
        rows: BTreeMap<Bytes, Bytes>,
        looks: Cell<usize>,
    }

    impl Rows for Counted {
        fn get(&self, key: &[u8]) -> Result<Option<Bytes>, RowsError> {
            Rows::get(&self.rows, key)
        }
        fn last_at_or_before(&self, from: &[u8], at: &[u8]) -> Result<Option<(Bytes, Bytes)>, RowsError> {
            self.rows.last_at_or_before(from, at)
        }
        fn scan(
            &self,
            from: &[u8],
            to: Option<&[u8]>,
            limit: usize,
        ) -> Result<Vec<(Bytes, Bytes)>, RowsError> {
            self.looks.set(self.looks.get() + 1);
            self.rows.scan(from, to, limit)
        }
    }

    const TYPES: [&str; 5] = ["a.A", "a.B", "a.C", "a.Bb", "a.b.B"];
    const KEYS: [&str; 14] =
        ["a", "d", "e", "de", "df", "dd", "de-1", "de-22", "dz-9", "{de}", "{de}1", "{de", "x{de}", "dé"];

    fn agents() -> Vec<AgentRef> {
        let of = |agent_type: &&str| {
            let many = (0..300).map(|number| format!("de-{number:03}"));
            let keys = KEYS.iter().map(|key| (*key).to_owned()).chain(many);
            keys.map(|key| AgentRef::new(agent_type, &key).unwrap()).collect::<Vec<_>>()
        };
        TYPES.iter().flat_map(of).collect()
    }

    fn rows() -> Counted {
        let rows = agents().into_iter().flat_map(|agent| {
            ["", "one", "two"].map(|row| (entities::key(&agent, row.as_bytes()), Bytes::new()))
        });
        let mut rows: BTreeMap<_, _> = rows.collect();
        // Rows of the tables before and after the entities.
        rows.insert(Bytes::from_static(b"\x02"), Bytes::new());
        rows.insert(Bytes::from_static(b"\x20\x00"), Bytes::new());
        Counted { rows, looks: Cell::new(0) }
    }

    fn selection(agent_type: &str, key_prefix: &str) -> Selection {
        Selection { agent_type: agent_type.to_owned(), key_prefix: key_prefix.to_owned() }
    }

    fn all(rows: &Counted, selection: &Selection, limit: usize, looks_max: usize) -> Vec<AgentRef> {
        let (mut agents, mut from) = (Vec::new(), selection.start(None));
        while let Some(at) = from {
            let found = selection.find(rows, at, limit, looks_max).unwrap();
            assert!(found.agents.len() <= limit);
            agents.extend(found.agents);
            from = found.next_row;
        }
        agents
    }

    #[test]
    fn all_of_a_type_and_a_prefix_are_found_once_and_no_others() {
        let rows = rows();
        for agent_type in TYPES.iter().chain(&["a.None", "Z", "a.b.Longer"]) {
            for prefix in ["", "d", "de", "de-", "de-1", "{de}", "{de", "{", "x{de}", "dé", "zz", "dz-99999"]
            {
                let selection = selection(agent_type, prefix);
                let mut expected: Vec<_> = agents()
                    .into_iter()
                    .filter(|agent| agent.agent_type() == *agent_type && agent.key().starts_with(prefix))
                    .collect();
                for (limit, looks_max) in [(1, 1), (7, 3), (1_000, 10_000)] {
                    let mut found = all(&rows, &selection, limit, looks_max);
                    let distinct: BTreeSet<_> = found.iter().cloned().collect();
                    assert_eq!(distinct.len(), found.len(), "{agent_type}/{prefix}*");
                    found.sort();
                    expected.sort();
                    assert_eq!(found, expected, "{agent_type}/{prefix}*");
                }
            }
        }
    }

    #[test]
    fn a_walk_goes_on_behind_any_agent() {
        let rows = rows();
        for prefix in ["", "de", "{de}"] {
            let selection = selection("a.B", prefix);
            let found = all(&rows, &selection, 1_000, 10_000);
            for (index, agent) in found.iter().enumerate() {
                let from = selection.start(Some(agent)).unwrap();
                let rest = selection.find(&rows, from, 1_000, 10_000).unwrap().agents;
                assert_eq!(rest, found[index + 1..]);
            }
        }
    }

    #[test]
    fn a_walk_leaves_out_the_slots_that_are_not_requested() {
        let (all, slots) = (selection("a.B", ""), SlotSet::from(Slot(5)).union(&Slot(SLOTS - 1).into()));
        let next = |row: Option<Vec<u8>>| all.within(&slots, row?);
        assert_eq!(next(all.start(None)), Some((Slot(5), all.of_slot(Slot(5)))));
        let inside = all.of_length(Slot(5), 9);
        assert_eq!(next(Some(inside.clone())), Some((Slot(5), inside)));
        assert_eq!(next(all.of_next_slot(Slot(5))).unwrap().0, Slot(SLOTS - 1));
        assert_eq!(next(all.of_next_slot(Slot(SLOTS - 1))), None);
        let tagged = selection("a.B", "{de}");
        assert_eq!(tagged.within(&slots, tagged.start(None).unwrap()), None);
    }

    #[test]
    fn a_step_never_passes_slots_that_it_could_not_see() {
        let all = selection("a.B", "");
        let after =
            |slot: Option<u16>| all.after_step(slot.map(|slot| all.of_length(Slot(slot), 9)), Slot(5));
        assert_eq!(after(Some(5)), Some(all.of_length(Slot(5), 9)));
        assert_eq!(after(Some(90)), Some(all.of_slot(Slot(6))));
        assert_eq!(after(None), Some(all.of_slot(Slot(6))));
    }

    #[test]
    fn agents_of_other_types_and_keys_are_skipped_and_not_looked_at() {
        let rows = rows();
        let looks = |selection: &Selection| {
            rows.looks.set(0);
            let found = all(&rows, selection, 1_000, 10_000).len();
            (found, rows.looks.get())
        };
        // The tag selects one slot, and only that slot is read.
        assert!(matches!(looks(&selection("a.B", "{de}")), (2, looks) if looks <= 4));
        // Two reads for each slot that has agents, and one for each agent found.
        let slots: BTreeSet<_> = agents().iter().map(Slot::of).collect();
        let (found, looked) = looks(&selection("a.B", ""));
        assert!(found == 314 && looked <= found + 2 * slots.len() + 1, "{looked}");
    }
}
