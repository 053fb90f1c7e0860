//! Records the values of the counters that each replica has applied, in a seed with a [disaster](crate::disaster).

use crate::invariants::second_machine::SecondMachine;
use afdg_agent::{item, row::Row};
use afdg_region_machine::{Command, Op, op::ShiftStep, table::entities};
use afdg_replication::Position;
use afdg_types::{AgentRef, Slot, SlotSet, encoding};
use bytes::Bytes;
use serde::Deserialize;
use std::collections::BTreeMap;

/// Enough that each shift moves some.
pub const COUNTERS: u64 = 32;

/// Values by the number of their counter. Counters only grow.
pub type Counts = BTreeMap<u64, i64>;
/// By group: the last entry that a host has applied, and the counters in the group's slots after it.
pub type Holdings = BTreeMap<u64, (u64, Counts)>;

pub fn counter(number: u64) -> AgentRef {
    AgentRef::new("counter.v1.Counter", &format!("survivor-{number}")).expect("the name is valid")
}

#[derive(Default)]
pub struct Survivors {
    /// By group and index.
    counts: BTreeMap<(u64, u64), Counts>,
    /// The last applied index, by host and group.
    reached: BTreeMap<(String, u64), u64>,
    /// By host, group and index: the slots that the region keeps after that log entry, or `None` if it sets no slots.
    logs: BTreeMap<(String, u64), BTreeMap<u64, Option<SlotSet>>>,
}

impl Survivors {
    /// Notes that a replica has applied an entry. The first one to do so passes the `machine` with the result.
    pub fn reached(&mut self, host: &str, group: u64, index: u64, machine: Option<&SecondMachine>) {
        // After a restart, a replica applies entries of its log again.
        let reached = self.reached.entry((host.to_owned(), group)).or_default();
        *reached = index.max(*reached);
        if let Some(machine) = machine {
            self.counts.insert((group, index), read_counts(machine).unwrap_or_default());
        }
    }

    pub fn appended(&mut self, host: &str, group: u64, at: Position, entry: &Bytes) {
        let log = self.logs.entry((host.to_owned(), group)).or_default();
        log.split_off(&at.index);
        log.insert(at.index, (group != 0).then(|| listed_slots(at, entry)).flatten());
    }

    pub fn deleted(&mut self, host: &str, group: u64) {
        self.reached.remove(&(host.to_owned(), group));
    }

    /// Omits the slots that a later entry in the host's log releases. A recovery applies the whole log, and released rows
    /// don't count as a copy.
    pub fn holdings(&self, host: &str) -> Holdings {
        let own = self.reached.iter().filter(|((owner, _), _)| owner == host);
        own.filter_map(|(&(_, group), &index)| {
            let log = self.logs.get(&(host.to_owned(), group));
            let end = log.and_then(BTreeMap::last_key_value).map_or(index, |(end, _)| index.max(*end));
            let (&(_, known), last) = self.counts.range((group, index)..=(group, end)).next_back()?;
            let mut counts = self.counts.get(&(group, index))?.clone();
            counts.retain(|number, _| last.contains_key(number));
            // A merged region can be removed before any replica has applied its release.
            let unapplied = log.into_iter().flat_map(|log| log.range(known + 1..));
            for slots in unapplied.filter_map(|(_, slots)| slots.as_ref()) {
                counts.retain(|number, _| slots.contains(Slot::of(&counter(*number))));
            }
            Some((group, (index, counts)))
        })
        .collect()
    }
}

/// Returns the slots that a region keeps after this stored entry, if the entry makes it follow the catalog's list.
fn listed_slots(at: Position, entry: &Bytes) -> Option<SlotSet> {
    /// Mirrors the stored format of `afdg_replication`, whose decoder is private. Other payloads fail to decode.
    #[derive(Deserialize)]
    enum Payload {
        Blank,
        Command(Bytes),
    }
    let (_position, payload): ((u64, u64), Payload) = encoding::decode(1, "an entry", entry).ok()?;
    let Payload::Command(command) = payload else { return None };
    let command = Command::decode(&command).ok().filter(|command| command.term == at.term)?;
    command.ops.into_iter().find_map(|op| match op {
        Op::Shift(ShiftStep::Follow { slots, .. }) => Some(slots),
        _ => None,
    })
}

fn read_counts(machine: &SecondMachine) -> Option<Counts> {
    let held = machine.ownership()?.held_slots();
    let read = |number: u64| {
        let agent = Some(counter(number)).filter(|agent| held.contains(Slot::of(agent)))?;
        let prefix = entities::prefix(&agent);
        let (_, row) =
            machine.rows().scan(&prefix, None, 1).ok()?.pop().filter(|(key, _)| key.starts_with(&prefix))?;
        let row = Row::decode(&row).expect("the row is valid");
        Some((number, item::decode(&row.items()[0]).expect("the value is a number")))
    };
    Some((0..COUNTERS).filter_map(read).collect())
}
