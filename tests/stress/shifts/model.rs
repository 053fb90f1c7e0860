//! A catalog and three regions that shift the two halves of the slots.
//!
//! A step that was sent once can arrive at any later time of its shift, repeatedly, or never. With *delays*, it can also
//! arrive after the shift, and a leader can act on any routes that the catalog has had. A region can *fall back* to any of
//! its earlier states. Both together have too many states.
//!
//! The rows of a half are one number, their *version*: the shift that has brought them. So newer rows have a higher one.

use super::rules::{Id, REGIONS, Rules, Task, region_id};
use afdg_catalog_machine::{
    CatalogState, Command, EndShift, FormCluster, PlacePerNode, RaiseFormat, RegionReady, RegisterNode,
    RemoveRegion, StartShift,
};
use afdg_region_machine::op::{Counters, ShiftStep};
use afdg_types::{
    ClusterId, SlotRange, SlotSet,
    limits::FORMAT_VERSION,
    shift::{Decision, Ownership, Shift, Transfer},
};
use anyhow::{Result, anyhow, ensure};
use std::{rc::Rc, sync::LazyLock};

const SHIFTS_MAX: usize = 3;
/// The attempt of a former leader of the source, which gets no further than its first step.
const FORMER_ATTEMPT: u64 = 99;

static HALVES: LazyLock<Vec<SlotSet>> =
    LazyLock::new(|| SlotRange::split_all(2).into_iter().map(SlotSet::from).collect());

type Rows = [Option<u8>; 2];

/// What may still happen.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Limits {
    pub shifts: u8,
    pub fallbacks: u8,
    pub has_delays: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct State {
    left: Limits,
    has_fallen_back: bool,
    catalog: Id,
    regions: [Region; REGIONS],
    /// In the order in which the shifts were started.
    senders: [Option<Sender>; SHIFTS_MAX],
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Region {
    /// `None` once the replicas of a removed region are deleted.
    own: Option<Id>,
    rows: Rows,
    /// The states of the catalog on which the leader may act.
    routes: Option<Id>,
    /// The earlier ownerships, each followed by its rows.
    past: Option<Id>,
}

/// What the source's leader knows about its shift.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Sender {
    /// The state of the catalog whose last shift this is.
    started: Id,
    attempt: u8,
    phase: Phase,
    is_refused: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Phase {
    Started,
    Expected,
    Sealed(Rows),
    Filled(Rows),
}

#[derive(Clone, Copy)]
pub enum Action {
    /// The catalog gets this state by starting a shift.
    Start(Id),
    End(Id),
    Remove(Id),
    Repair {
        catalog: Id,
        lost: Id,
    },
    Step {
        region: usize,
        step: Id,
    },
    Delete(usize),
    FallBack {
        region: usize,
        own: Id,
        rows: Rows,
        past: Option<Id>,
    },
}

impl Action {
    pub fn is_disturbance(self) -> bool {
        matches!(self, Self::Start(_) | Self::FallBack { .. })
    }

    pub fn describe(self, rules: &Rules) -> String {
        match self {
            Self::Start(catalog) => format!("the catalog starts {:?}", rules.catalogs[catalog].shifts),
            Self::End(_) => "the catalog ends the shift".to_owned(),
            Self::Remove(_) => "the catalog removes an empty region".to_owned(),
            Self::Repair { catalog, lost } => {
                format!("a repair empties [{}]: {:?}", rules.slots[lost], rules.catalogs[catalog].provenance)
            }
            Self::Step { region, step } => format!("region {}: {:?}", region_id(region), rules.steps[step]),
            Self::Delete(region) => format!("region {} is deleted", region_id(region)),
            Self::FallBack { region, own, .. } => {
                format!("region {} falls back to {:?}", region_id(region), rules.ownerships[own])
            }
        }
    }
}

fn halves(slots: &SlotSet) -> impl Iterator<Item = usize> + use<> {
    let has = [0, 1].map(|half| slots.contains(HALVES[half].ranges()[0].first));
    (0..2).filter(move |half| has[*half])
}

fn index_of(region: afdg_types::RegionId) -> usize {
    region.0 as usize - 1
}

fn pack(rows: Rows) -> Id {
    rows.iter().fold(0, |packed, version| packed << 8 | version.map_or(0, |version| Id::from(version) + 1))
}

fn unpack(packed: Id) -> Rows {
    [packed >> 8, packed & 0xff].map(|version| (version as u8).checked_sub(1))
}

/// Returns a catalog in which the first two regions have one half each.
fn first_catalog() -> Result<CatalogState> {
    let (cluster, at_ms) = (ClusterId("0".repeat(32)), 1);
    let mut commands = vec![Command::FormCluster(FormCluster { cluster, regions: 64, replicas: 3, at_ms })];
    commands.extend((1..=REGIONS).map(|number| {
        Command::RegisterNode(RegisterNode {
            cluster: None,
            node: None,
            name: format!("node-{number}"),
            incarnation: format!("data-{number}"),
            address: format!("node-{number}:7200"),
            zone: String::new(),
            types: Vec::new(),
            format_version: FORMAT_VERSION,
            at_ms,
            reached: true,
        })
    }));
    commands.push(Command::RaiseFormat(RaiseFormat { version: FORMAT_VERSION, at_ms }));
    commands.push(Command::PlacePerNode(PlacePerNode { nodes_min: REGIONS as u32, at_ms }));
    commands.extend(
        (0..REGIONS).map(|region| Command::RegionReady(RegionReady { region: region_id(region), at_ms })),
    );
    let mut catalog = CatalogState::default();
    for command in commands {
        catalog = catalog.after(1, command).map_err(|refusal| anyhow!("{refusal}"))?.0;
    }
    for (half, region) in catalog.regions.values_mut().enumerate() {
        region.slots = HALVES.get(half).map(|slots| slots.ranges().to_vec()).unwrap_or_default();
    }
    Ok(catalog)
}

impl Sender {
    fn shift(&self, rules: &Rules) -> Shift {
        rules.catalogs[self.started].shifts[0].clone()
    }

    /// Returns the steps that may be under way, each with its receiver.
    fn steps(&self, shift: Shift) -> Vec<(usize, ShiftStep)> {
        let (Shift { number, from, to, slots }, attempt) = (shift, self.attempt.into());
        let (source, target) = (index_of(from), index_of(to));
        let expect = |attempt| (target, ShiftStep::Expect { number, attempt, slots: slots.clone() });
        let mut steps = vec![expect(attempt), expect(FORMER_ATTEMPT), (target, ShiftStep::Refuse { number })];
        steps.push((source, ShiftStep::Refuse { number }));
        if self.phase != Phase::Started {
            steps.push((source, ShiftStep::Seal { number, slots, to }));
        }
        if let Phase::Sealed(_) | Phase::Filled(_) = self.phase {
            steps.push((target, ShiftStep::Fill { number, attempt, piece: 0, rows: Vec::new() }));
        }
        if let Phase::Filled(_) = self.phase {
            steps.push((
                target,
                ShiftStep::Adopt { number, attempt, pieces: 1, counters: Counters::default() },
            ));
        }
        steps.extend(self.is_refused.then_some((source, ShiftStep::Reopen { number })));
        steps
    }
}

impl State {
    pub fn first(rules: &mut Rules, left: Limits) -> Result<Self> {
        let catalog = rules.catalogs.id(first_catalog()?);
        let regions = std::array::from_fn(|region| Region {
            own: Some(rules.ownerships.id(Ownership::of(HALVES.get(region).cloned().unwrap_or_default()))),
            rows: [0, 1].map(|half| (half == region).then_some(0)),
            routes: Some(rules.append(None, catalog)),
            past: None,
        });
        Ok(Self { left, has_fallen_back: false, catalog, regions, senders: [None; SHIFTS_MAX] })
    }

    /// Returns the ownership of a region that the catalog lists, unless its leader waits for a repair.
    fn working(&self, region: usize, rules: &mut Rules) -> Option<Id> {
        let own = self.regions[region].own?;
        let is_listed = rules.catalogs[self.catalog].regions.contains_key(&region_id(region));
        (is_listed && !rules.waits(self.catalog, region, own)).then_some(own)
    }

    /// Returns `true` if the regions for which `routes` list the slots confirm that they hold them.
    fn are_held(&self, slots: &SlotSet, routes: Id, rules: &mut Rules) -> bool {
        let routes = Rc::clone(&rules.catalogs[routes]);
        routes.regions.iter().all(|(id, listed)| {
            let slots = slots.intersection(&listed.slot_set());
            slots.is_empty()
                || (self.working(index_of(*id), rules))
                    .is_some_and(|own| rules.ownerships[own].replaces(&slots, &routes.provenance_of(*id)))
        })
    }

    pub fn actions(&self, rules: &mut Rules) -> Vec<Action> {
        let mut actions = self.actions_of_catalog(rules);
        for region in 0..REGIONS {
            actions.extend(self.actions_of_region(region, rules));
            // Pairs of rows and ownership.
            for pair in rules.items(self.regions[region].past).chunks(2) {
                let (rows, (own, past)) = (unpack(pair[0].0), pair[1]);
                actions.push(Action::FallBack { region, own, rows, past });
            }
        }
        for sender in self.senders.iter().flatten() {
            for (region, step) in sender.steps(sender.shift(rules)) {
                let step = rules.steps.id(step);
                let changes = self.working(region, rules).and_then(|own| rules.effect(step, own));
                actions.extend(changes.map(|_| Action::Step { region, step }));
            }
        }
        actions
    }

    fn actions_of_catalog(&self, rules: &mut Rules) -> Vec<Action> {
        let (catalog, at_ms) = (Rc::clone(&rules.catalogs[self.catalog]), 1);
        let repair = rules.repair(self.catalog, self.regions.map(|region| region.own));
        let mut actions: Vec<_> =
            repair.map(|(catalog, lost)| Action::Repair { catalog, lost }).into_iter().collect();
        for shift @ Shift { number, from, to, .. } in &catalog.shifts {
            let [source, target] = [from, to].map(|id| self.regions[index_of(*id)].own);
            // The catalog does not trust a source that may have lost its seal.
            let has_withdrawn = source
                .is_some_and(|own| !self.has_fallen_back && rules.ownerships[own].has_withdrawn_from(shift));
            let decision = has_withdrawn.then_some(Decision::Refused);
            if let Some(decision) = decision.or_else(|| rules.ownerships[target?].decision_on(*number)) {
                let end = EndShift { number: *number, is_adopted: decision == Decision::Adopted, at_ms };
                actions.extend(rules.apply(self.catalog, Command::EndShift(end)).map(Action::End));
            }
        }
        for (region, _) in catalog.regions.iter().filter(|(_, region)| region.slots.is_empty()) {
            let remove = Command::RemoveRegion(RemoveRegion { region: *region, given_up: None, at_ms });
            actions.extend(rules.apply(self.catalog, remove).map(Action::Remove));
        }
        if self.left.shifts == 0 || !catalog.shifts.is_empty() {
            return actions;
        }
        let working: Vec<_> =
            (0..REGIONS).filter(|region| self.working(*region, rules).is_some()).map(region_id).collect();
        for (&from, &to) in working.iter().flat_map(|from| working.iter().map(move |to| (from, to))) {
            // At first, the two regions with slots are alike.
            if catalog.reshaping.last_shift == 0 && from != region_id(0) {
                continue;
            }
            for slots in HALVES.iter().cloned().chain([SlotSet::all()]) {
                let start = StartShift { number: catalog.reshaping.last_shift + 1, from, to, slots, at_ms };
                actions.extend(rules.apply(self.catalog, Command::StartShift(start)).map(Action::Start));
            }
        }
        actions
    }

    fn actions_of_region(&self, region: usize, rules: &mut Rules) -> Vec<Action> {
        let Some(own) = self.regions[region].own else { return Vec::new() };
        let ownership = Rc::clone(&rules.ownerships[own]);
        if rules.catalogs[self.catalog].was_removed(region_id(region)) {
            let is_superfluous = self.are_held(&ownership.held_slots(), self.catalog, rules);
            return is_superfluous.then_some(Action::Delete(region)).into_iter().collect();
        }
        let mut steps = Vec::new();
        for (routes, _) in rules.items(self.regions[region].routes) {
            match rules.task(routes, region, own) {
                Some(Task::Follow(step)) => steps.push(step),
                Some(Task::Release { step, slots, .. }) => {
                    let slots = Rc::clone(&rules.slots[slots]);
                    steps.extend(self.are_held(&slots, routes, rules).then_some(step));
                }
                Some(Task::Wait | Task::Shift) | None => {}
            }
        }
        if !ownership.leftover.is_empty() && self.working(region, rules).is_some() {
            steps.push(rules.steps.id(ShiftStep::Purge));
        }
        steps.into_iter().map(|step| Action::Step { region, step }).collect()
    }

    /// Returns the next state. Fails if the action breaks a promise.
    pub fn after(&self, action: Action, rules: &mut Rules) -> Result<Self> {
        let (mut next, newest) = (*self, self.newest(rules));
        match action {
            Action::Start(started) => {
                next.left.shifts -= 1;
                let free = next.senders.iter_mut().find(|sender| sender.is_none());
                let sender = Sender { started, attempt: 1, phase: Phase::Started, is_refused: false };
                *free.ok_or_else(|| anyhow!("there are too many shifts"))? = Some(sender);
                next.set_catalog(started, rules);
            }
            Action::End(catalog) | Action::Remove(catalog) => next.set_catalog(catalog, rules),
            Action::Repair { catalog, lost } => {
                ensure!(
                    halves(&rules.slots[lost]).all(|half| newest[half].is_none()),
                    "existing rows count as lost"
                );
                next.set_catalog(catalog, rules);
                // A copy that appears only after the repair has not taken part in it.
                next.regions.iter_mut().for_each(|region| region.past = None);
            }
            Action::Step { region, step } => next.commit(region, step, rules)?,
            Action::Delete(region) => next.change(region, None, [None; 2], rules),
            Action::FallBack { region, own, rows, past } => {
                next.fall_back(region, Region { own: Some(own), rows, routes: None, past }, rules);
                return Ok(next);
            }
        }
        let is_kept = next.newest(rules).into_iter().zip(newest).all(|(after, before)| after >= before);
        ensure!(is_kept, "the newest copy of some slots is given up");
        next.check_served(rules)?;
        Ok(next)
    }

    fn set_catalog(&mut self, catalog: Id, rules: &mut Rules) {
        self.catalog = catalog;
        for region in &mut self.regions {
            region.routes = Some(rules.append(region.routes.filter(|_| self.left.has_delays), catalog));
        }
        for sender in self.senders.iter_mut().filter(|_| !self.left.has_delays) {
            sender.take_if(|sender| !rules.catalogs[catalog].shifts.contains(&sender.shift(rules)));
        }
    }

    fn change(&mut self, region: usize, own: Option<Id>, rows: Rows, rules: &mut Rules) {
        let region = &mut self.regions[region];
        if let Some(own) = region.own.filter(|_| self.left.fallbacks > 0) {
            let past = rules.append(region.past, own);
            region.past = Some(rules.append(Some(past), pack(region.rows)));
        }
        (region.own, region.rows) = (own, rows);
    }

    fn commit(&mut self, region: usize, step: Id, rules: &mut Rules) -> Result<()> {
        let Region { own: Some(own), mut rows, .. } = self.regions[region] else { return Ok(()) };
        let Some(changed) = rules.effect(step, own) else { return Ok(()) };
        let (before, after) = (Rc::clone(&rules.ownerships[own]), Rc::clone(&rules.ownerships[changed]));
        let gained = after.held_slots().difference(&before.held_slots());
        let sender =
            self.senders.iter_mut().flatten().find(|sender| sender.shift(rules).number == after.last_shift);
        match (&*Rc::clone(&rules.steps[step]), sender) {
            (ShiftStep::Expect { attempt, .. }, Some(sender))
                if *attempt == u64::from(sender.attempt) && sender.phase == Phase::Started =>
            {
                sender.phase = Phase::Expected;
            }
            (ShiftStep::Seal { .. }, Some(sender)) => sender.phase = Phase::Sealed(rows),
            (ShiftStep::Fill { .. }, Some(sender)) => {
                if let Phase::Sealed(sent) | Phase::Filled(sent) = sender.phase {
                    halves(&sender.shift(rules).slots).for_each(|half| rows[half] = sent[half]);
                    sender.phase = Phase::Filled(sent);
                }
            }
            (ShiftStep::Refuse { .. }, Some(sender)) if index_of(sender.shift(rules).to) == region => {
                sender.is_refused = true
            }
            (ShiftStep::Adopt { number, .. }, _) => {
                let newest = self.newest(rules);
                for half in halves(&gained) {
                    ensure!(rows[half].is_some() && rows[half] >= newest[half], "old rows are adopted");
                    rows[half] = Some(*number as u8);
                }
            }
            (ShiftStep::Follow { settled, .. }, _) => {
                let emptied = rules.catalogs[self.catalog].provenance_of(region_id(region)).emptied;
                for half in halves(&gained.intersection(&emptied)) {
                    ensure!(rows[half].is_none(), "emptied slots have rows");
                    rows[half] = Some(*settled as u8);
                }
            }
            (ShiftStep::Purge, _) => halves(&before.leftover).for_each(|half| rows[half] = None),
            _ => {}
        }
        let mut known = after.held_slots().union(&after.leftover);
        if let Some(Transfer::Receiving { slots, .. }) = &after.transfer {
            known = known.union(slots);
        }
        ensure!(halves(&known.complement()).all(|half| rows[half].is_none()), "rows are left behind");
        self.change(region, Some(changed), rows, rules);
        Ok(())
    }

    /// Restarts a region from earlier data. The steps that it has sent or received are no longer under way.
    fn fall_back(&mut self, region: usize, earlier: Region, rules: &mut Rules) {
        self.regions[region] = Region { routes: Some(rules.append(None, self.catalog)), ..earlier };
        (self.has_fallen_back, self.left.fallbacks) = (true, self.left.fallbacks - 1);
        if self.left.fallbacks == 0 {
            self.regions.iter_mut().for_each(|region| region.past = None);
        }
        for sender in self.senders.iter_mut().flatten() {
            let Shift { from, to, .. } = sender.shift(rules);
            if from == region_id(region) || (to == region_id(region) && sender.is_refused) {
                (sender.attempt, sender.phase) = (sender.attempt + 1, Phase::Started);
            }
        }
    }

    /// Returns the newest version of each half that any region holds.
    fn newest(&self, rules: &Rules) -> Rows {
        let mut newest = [None; 2];
        for Region { own, rows, .. } in self.regions {
            let held = own.map(|own| rules.ownerships[own].held_slots()).unwrap_or_default();
            halves(&held).for_each(|half| newest[half] = newest[half].max(rows[half]));
        }
        newest
    }

    /// Returns the regions that serve each half, with their versions.
    fn served(&self, rules: &mut Rules) -> [Vec<(usize, Option<u8>)>; 2] {
        let mut served = [Vec::new(), Vec::new()];
        for region in 0..REGIONS {
            let slots =
                self.working(region, rules).map(|own| rules.ownerships[own].slots()).unwrap_or_default();
            halves(&slots).for_each(|half| served[half].push((region, self.regions[region].rows[half])));
        }
        served
    }

    fn check_served(&self, rules: &mut Rules) -> Result<()> {
        // A source that has forgotten its seal serves again, until the catalog hears of the adoption.
        let may_be_twice = self.has_fallen_back && !rules.catalogs[self.catalog].shifts.is_empty();
        for (servers, newest) in self.served(rules).into_iter().zip(self.newest(rules)) {
            ensure!(
                servers.iter().all(|(_, rows)| rows.is_some()),
                "a region serves slots without their rows"
            );
            ensure!(may_be_twice || servers.len() <= 1, "two regions serve the same slots");
            ensure!(
                may_be_twice || servers.iter().all(|(_, rows)| *rows == newest),
                "a region serves old rows"
            );
        }
        Ok(())
    }

    /// Returns `true` if all shifts have ended, and the listed regions serve all slots with their newest rows.
    pub fn is_settled(&self, rules: &mut Rules) -> bool {
        let (catalog, newest) = (Rc::clone(&rules.catalogs[self.catalog]), self.newest(rules));
        let is_idle = |region: usize| {
            self.regions[region].own.is_none_or(|own| {
                let (own, listed) = (&rules.ownerships[own], catalog.regions.get(&region_id(region)));
                listed.is_some_and(|listed| listed.slot_set() == own.slots())
                    && own.transfer.is_none()
                    && own.leftover.is_empty()
            })
        };
        catalog.shifts.is_empty()
            && (0..REGIONS).all(is_idle)
            && (self.served(rules).iter().zip(newest))
                .all(|(servers, newest)| servers.len() == 1 && servers[0].1 == newest)
    }
}
