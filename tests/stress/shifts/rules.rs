//! The product's own rules for shifts, on numbered values. A state of the search consists of such numbers, and each rule
//! runs once for each input.

use afdg_catalog_machine::{CatalogState, Command, Copies, Revival};
use afdg_region_machine::{
    Duty,
    op::{ShiftStep, StepEffect},
};
use afdg_types::{NodeId, RegionId, SlotSet, shift::Ownership};
use std::{collections::HashMap, fmt::Debug, ops::Index, rc::Rc};

pub const REGIONS: usize = 3;

/// The number of a value in its [`Table`].
pub type Id = u32;

pub struct Table<T> {
    values: Vec<Rc<T>>,
    ids: HashMap<String, Id>,
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self { values: Vec::new(), ids: HashMap::new() }
    }
}

impl<T: Debug> Table<T> {
    pub fn id(&mut self, value: T) -> Id {
        *self.ids.entry(format!("{value:?}")).or_insert_with(|| {
            self.values.push(Rc::new(value));
            self.values.len() as Id - 1
        })
    }
}

impl<T> Index<Id> for Table<T> {
    type Output = Rc<T>;

    fn index(&self, id: Id) -> &Rc<T> {
        &self.values[id as usize]
    }
}

/// A [`Duty`], with the number of its step.
#[derive(Clone, Copy)]
pub enum Task {
    Follow(Id),
    Release { step: Id, slots: Id, is_late: bool },
    Wait,
    Shift,
}

/// The catalog after a repair, and the slots that the repair empties.
pub type Repaired = (Id, Id);

#[derive(Default)]
pub struct Rules {
    pub catalogs: Table<CatalogState>,
    pub ownerships: Table<Ownership>,
    pub steps: Table<ShiftStep>,
    pub slots: Table<SlotSet>,
    /// Lists of numbers, as the last one and the list before it.
    lists: Vec<(Id, Option<Id>)>,
    list_ids: HashMap<(Id, Option<Id>), Id>,
    tasks: HashMap<(Id, usize, Id), Option<Task>>,
    effects: HashMap<(Id, Id), Option<Id>>,
    commands: HashMap<(Id, String), Option<Id>>,
    repairs: HashMap<(Id, [Option<Id>; REGIONS]), Option<Repaired>>,
}

pub fn region_id(region: usize) -> RegionId {
    RegionId(region as u64 + 1)
}

impl Rules {
    pub fn append(&mut self, list: Option<Id>, item: Id) -> Id {
        *self.list_ids.entry((item, list)).or_insert_with(|| {
            self.lists.push((item, list));
            self.lists.len() as Id - 1
        })
    }

    /// Returns the items of a list, the newest first, each with the list before it.
    pub fn items(&self, list: Option<Id>) -> Vec<(Id, Option<Id>)> {
        let get = |list: Option<Id>| list.map(|list| self.lists[list as usize]);
        std::iter::successors(get(list), |(_, earlier)| get(*earlier)).collect()
    }

    pub fn task(&mut self, catalog: Id, region: usize, own: Id) -> Option<Task> {
        *self.tasks.entry((catalog, region, own)).or_insert_with(|| {
            let listing = self.catalogs[catalog].listing(region_id(region))?;
            Some(match Duty::next(&listing, Some(&self.ownerships[own]))? {
                Duty::Follow(step) => Task::Follow(self.steps.id(step)),
                Duty::Release { step, slots, is_late } => {
                    Task::Release { step: self.steps.id(step), slots: self.slots.id(slots), is_late }
                }
                Duty::Wait => Task::Wait,
                Duty::Send(_) | Duty::Settle(_) | Duty::Watch(_) => Task::Shift,
            })
        })
    }

    /// Returns `true` if the region's leader serves nothing, because its slots contradict the catalog.
    pub fn waits(&mut self, catalog: Id, region: usize, own: Id) -> bool {
        matches!(self.task(catalog, region, own), Some(Task::Wait | Task::Release { is_late: true, .. }))
    }

    /// Returns the ownership after a step, or `None` if the step changes nothing.
    pub fn effect(&mut self, step: Id, own: Id) -> Option<Id> {
        *self.effects.entry((step, own)).or_insert_with(|| {
            match self.steps[step].effect_on(Some(&self.ownerships[own])) {
                StepEffect::Changes(next) => Some(self.ownerships.id(next)),
                StepEffect::Refused | StepEffect::Repeated => None,
            }
        })
    }

    /// Returns the catalog after a command, or `None` if it refuses.
    pub fn apply(&mut self, catalog: Id, command: Command) -> Option<Id> {
        *self.commands.entry((catalog, format!("{command:?}"))).or_insert_with(|| {
            // Only the records of the audit log show the index.
            let state = &self.catalogs[catalog];
            let (next, _) =
                state.after(state.audit.back().map_or(1, |record| record.index + 1), command).ok()?;
            Some(self.catalogs.id(next))
        })
    }

    /// Returns the repair that the catalog plans if the regions have these ownerships.
    pub fn repair(&mut self, catalog: Id, owns: [Option<Id>; REGIONS]) -> Option<Repaired> {
        if let Some(known) = self.repairs.get(&(catalog, owns)) {
            return *known;
        }
        let (state, mut copies) = (Rc::clone(&self.catalogs[catalog]), Copies::default());
        for (region, own) in owns.into_iter().enumerate().filter_map(|(region, own)| Some((region, own?))) {
            let (id, ownership) = (region_id(region), Ownership::clone(&self.ownerships[own]));
            if state.was_removed(id) {
                copies.removed.insert(id, (ownership, Revival::Alone(NodeId(1))));
            } else {
                copies.led.insert(id, ownership);
                copies.waiting.extend(self.waits(catalog, region, own).then_some(id));
            }
        }
        let plan = state.plan_repair(&copies, 1).filter(|_| !copies.waiting.is_empty());
        let repaired = plan.and_then(|plan| {
            let lost = self.slots.id(plan.lost_slots(&state));
            Some((self.apply(catalog, Command::RepairSlots(plan))?, lost))
        });
        *self.repairs.entry((catalog, owns)).or_insert(repaired)
    }
}
