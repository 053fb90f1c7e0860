//! Observes all replicas and checks the invariants.
//!
//! The referee has a copy of every host's logs. For each group, a second state machine applies the same
//! entries.

use crate::{
    disk::SimDisk,
    events::Events,
    invariants::{
        definitions,
        election_safety::ElectionSafety,
        finished_messages, leader_completeness,
        log_matching::LogMatching,
        moves::Moves,
        read_costs,
        second_machine::SecondMachine,
        segment_files::Files,
        slot_owners::{SlotOwners, Step},
        state_machine_safety::StateMachineSafety,
        two_phases::TwoPhases,
    },
    survivors::{Holdings, Survivors},
};
use afdg_catalog_machine::CatalogState;
use afdg_region_machine::table::ownership;
use afdg_replication::{Position, RowStore};
use afdg_types::{
    RegionId, Rows,
    segments::{self, SegmentId},
    shift::{Shift, Transfer},
};
use anyhow::{Context, ensure};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};
use xxhash_rust::xxh3::xxh3_64;

/// More than a log keeps between two small checkpoints.
const LAG_ENTRIES: u64 = 150;

/// Cheap to clone.
#[derive(Clone)]
pub struct Referee {
    shared: Arc<Mutex<Shared>>,
}

struct Shared {
    events: Events,
    logs: BTreeMap<(String, u64), MirroredLog>,
    groups: BTreeMap<u64, Group>,
    /// The last known leader of each group.
    leaders: BTreeMap<u64, String>,
    /// Hosts whose rows were deleted by a fault.
    lost_rows: BTreeSet<String>,
    filled_disks: BTreeSet<String>,
    owners: SlotOwners,
    moves: Moves,
    transactions: TwoPhases,
    /// The last step of any shift, until the faults take it.
    shift_step: Option<(Step, Shift)>,
    /// Follows the counters until a disaster. `None` in other seeds.
    survivors: Option<Survivors>,
    is_retired: bool,
    dirty_bytes_max: usize,
}

/// A copy of one host's log.
#[derive(Default)]
pub struct MirroredLog {
    pub purged: Position,
    /// Term and digest by index.
    pub entries: BTreeMap<u64, (u64, u64)>,
}

struct Group {
    elections: ElectionSafety,
    matching: LogMatching,
    applied: StateMachineSafety,
    machine: SecondMachine,
}

impl Group {
    fn new(group: u64) -> Self {
        Self {
            elections: ElectionSafety::default(),
            matching: LogMatching::default(),
            applied: StateMachineSafety::default(),
            machine: SecondMachine::new(group),
        }
    }
}

impl Referee {
    pub fn new(events: Events) -> Self {
        let (logs, groups, leaders, lost_rows, filled_disks) = Default::default();
        let shared = Shared {
            events,
            logs,
            groups,
            leaders,
            lost_rows,
            filled_disks,
            owners: SlotOwners::new(),
            moves: Moves::default(),
            transactions: TwoPhases::default(),
            shift_step: None,
            survivors: None,
            is_retired: false,
            dirty_bytes_max: 0,
        };
        Self { shared: Arc::new(Mutex::new(shared)) }
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock()
    }

    /// Begins to record what each replica holds of the counters. Must precede the first entry.
    pub fn expect_disaster(&self) {
        self.lock().survivors = Some(Survivors::default());
    }

    /// Returns what the replicas of a host have applied.
    pub fn holdings(&self, host: &str) -> Holdings {
        self.lock().survivors.as_ref().map(|survivors| survivors.holdings(host)).unwrap_or_default()
    }

    /// Ends all checks, because groups are about to lose committed entries.
    pub fn retire(&self) {
        self.lock().is_retired = true;
    }

    pub fn is_retired(&self) -> bool {
        self.lock().is_retired
    }

    pub fn process_ended(&self, host: &str) {
        let mut shared = self.lock();
        shared.logs.retain(|(owner, _), _| owner != host);
        shared.groups.values_mut().for_each(|group| group.applied.ended(host));
    }

    pub fn opened(&self, host: &str, group: u64, purged: Position, entries: &[(Position, Bytes)]) {
        let mut shared = self.lock();
        let count = entries.len();
        shared.events.note(host, format_args!("opens group {group}: {count} entries after {purged:?}"));
        let log = MirroredLog { purged, entries: BTreeMap::new() };
        shared.logs.insert((host.to_owned(), group), log);
        for (at, entry) in entries {
            shared.append(host, group, *at, entry);
        }
    }

    pub fn deleted(&self, host: &str, group: u64) {
        let mut shared = self.lock();
        shared.events.note(host, format_args!("deletes group {group}"));
        shared.events.count("replicas deleted");
        shared.logs.remove(&(host.to_owned(), group));
        shared.survivors.iter_mut().for_each(|survivors| survivors.deleted(host, group));
    }

    /// Returns two hosts, the first of which has so many more entries of a group that it may have purged the second's.
    pub fn ahead_and_behind(&self) -> Option<[String; 2]> {
        let Shared { logs, leaders, .. } = &*self.lock();
        let end_of = |log: &MirroredLog| log.entries.last_key_value().map(|(index, _)| *index);
        logs.iter().find_map(|((behind, group), log)| {
            let far_end = Some(end_of(log)? + LAG_ENTRIES);
            // A leader keeps entries for a follower that lacks them.
            let mut followers =
                logs.iter().filter(|((host, other), _)| other == group && leaders.get(group) != Some(host));
            let ((ahead, _), _) = followers.find(|(_, log)| end_of(log) > far_end)?;
            Some([ahead.clone(), behind.clone()])
        })
    }

    pub fn rows_lost(&self, host: &str) {
        self.lock().lost_rows.insert(host.to_owned());
    }

    /// Handles a replica whose rows end before its log begins. Only a fault that deletes rows may cause this.
    pub fn lacks_rows(&self, host: &str, group: u64) {
        let shared = self.lock();
        shared.events.note(host, format_args!("lacks the rows of group {group}"));
        shared.events.count("rows rebuilt from a peer");
        if !shared.lost_rows.contains(host) {
            let what = format_args!("{host}: the rows of group {group} end before the log begins");
            shared.events.violation("servers start and go on", what);
        }
    }

    pub fn disk_filled(&self, host: &str) {
        self.lock().filled_disks.insert(host.to_owned());
    }

    pub fn lacks_segment(&self, host: &str, group: u64, id: SegmentId) {
        let shared = self.lock();
        if !shared.may_lack(host, group, id) {
            shared
                .events
                .violation("segments", format_args!("{host} has lost bytes of {id:?} in group {group}"));
        }
    }

    /// Checks that a host has exactly the segments of its replicas. Holds only in an idle grid.
    pub fn check_files(&self, host: &str, disk: &SimDisk) -> anyhow::Result<()> {
        let shared = self.lock();
        let catalog = shared.catalog().context("there is no catalog")?;
        let Some((node, _)) = catalog.nodes_live().find(|(_, node)| node.name == host) else { return Ok(()) };
        for (&group, known) in &shared.groups {
            let rows: &dyn Rows = if catalog.has_replica(RegionId(group), node) {
                known.machine.rows()
            } else {
                &BTreeMap::new()
            };
            let files = Files::read(host, group, disk);
            files
                .check_complete(rows, |_| false)
                .and_then(|()| files.check_nothing_else(rows))
                .with_context(|| format!("{host}, group {group}"))?;
        }
        Ok(())
    }

    /// Checks that all shifts have ended, and have left nothing behind in the regions. Holds only in an idle grid.
    pub fn check_shifts_ended(&self) -> anyhow::Result<()> {
        let shared = self.lock();
        let catalog = shared.catalog().context("there is no catalog")?;
        shared.owners.check_idle(catalog, |region| Some(shared.groups.get(&region.0)?.machine.rows()))
    }

    /// Checks that all regions follow the catalog's subscriptions and indexes. Holds only in an idle grid.
    pub fn check_definitions(&self) -> anyhow::Result<()> {
        let shared = self.lock();
        let catalog = shared.catalog().context("there is no catalog")?;
        let is_listed = |group: u64| catalog.regions.contains_key(&RegionId(group));
        for (group, known) in shared.groups.iter().filter(|(group, _)| is_listed(**group)) {
            definitions::check_followed(&catalog.definitions, known.machine.rows())
                .with_context(|| format!("region {group}"))?;
        }
        Ok(())
    }

    /// Checks that all messages have ended without a trace. Holds only in an idle grid.
    pub fn check_messages_finished(&self, is_restored: bool) -> anyhow::Result<()> {
        let shared = self.lock();
        let catalog = shared.catalog().context("there is no catalog")?;
        let is_listed = |group: u64| catalog.regions.contains_key(&RegionId(group));
        for (group, known) in shared.groups.iter().filter(|(group, _)| is_listed(**group)) {
            finished_messages::check(known.machine.rows(), is_restored)
                .with_context(|| format!("region {group}"))?;
        }
        Ok(())
    }

    /// Checks that a host has neither log entries nor rows of a removed region. `stored` are the groups with rows.
    pub fn check_removed(&self, host: &str, stored: &[u64]) -> anyhow::Result<()> {
        let shared = self.lock();
        let catalog = shared.catalog().context("there is no catalog")?;
        // A node that the operator has forgotten gets no orders.
        if !catalog.nodes.values().any(|node| node.name == host && node.replaced_by.is_none()) {
            return Ok(());
        }
        let logs = shared.logs.iter().filter(|((owner, _), log)| owner == host && !log.entries.is_empty());
        for group in logs.map(|((_, group), _)| group).chain(stored) {
            ensure!(
                *group == 0 || catalog.regions.contains_key(&RegionId(*group)),
                "{host} keeps its replica of the removed region {group}"
            );
        }
        Ok(())
    }

    /// Returns the step that a shift has made since the last call, with the leaders of its source and its target.
    pub fn take_shift_step(&self) -> Option<(Step, [String; 2])> {
        let mut shared = self.lock();
        let (step, Shift { from, to, .. }) = shared.shift_step.take()?;
        Some((step, [shared.leaders.get(&from.0)?.clone(), shared.leaders.get(&to.0)?.clone()]))
    }

    pub fn appended(&self, host: &str, group: u64, at: Position, entry: &Bytes) {
        let mut shared = self.lock();
        shared.events.note(host, format_args!("appends to group {group}: {at:?}"));
        shared.append(host, group, at, entry);
        shared.survivors.iter_mut().for_each(|survivors| survivors.appended(host, group, at, entry));
    }

    pub fn truncated(&self, host: &str, group: u64, from: u64) {
        let mut shared = self.lock();
        shared.events.note(host, format_args!("truncates group {group} from {from}"));
        shared.events.count("log truncations");
        shared.log(host, group).entries.split_off(&from);
    }

    pub fn led(&self, host: &str, group: u64, term: u64) {
        let mut shared = self.lock();
        let shared = &mut *shared;
        let known = shared.groups.entry(group).or_insert_with(|| Group::new(group));
        if !known.elections.led(host, group, term, &shared.events) {
            return;
        }
        shared.events.note(host, format_args!("leads group {group} in term {term}"));
        shared.events.count("leader changes");
        shared.leaders.insert(group, host.to_owned());
        let log = shared.logs.entry((host.to_owned(), group)).or_default();
        leader_completeness::check(host, group, term, log, &known.applied, &shared.events);
    }

    /// Returns the cluster's format version, as far as any catalog server has applied its log.
    pub fn format_version(&self) -> u32 {
        self.lock().catalog().map_or(0, CatalogState::format_version)
    }

    /// Returns the catalog's state, as far as any catalog server has applied its log.
    pub fn catalog(&self) -> CatalogState {
        self.lock().catalog().cloned().unwrap_or_default()
    }

    /// Returns `true` if the region has sealed slots, as far as any of its replicas has applied its log.
    pub fn is_sealed(&self, region: RegionId) -> bool {
        let shared = self.lock();
        let own = shared.groups.get(&region.0).and_then(|known| ownership::get(known.machine.rows()).ok()?);
        own.is_some_and(|own| matches!(own.transfer, Some(Transfer::Sealed { .. })))
    }

    /// Returns the most memory that a replica has used for rows that wait for a checkpoint, since the last call.
    pub fn take_dirty_bytes_max(&self) -> usize {
        std::mem::take(&mut self.lock().dirty_bytes_max)
    }

    /// Returns the last known leader of each region.
    pub fn leaders(&self) -> Vec<String> {
        let shared = self.lock();
        let regions = shared.catalog().into_iter().flat_map(|catalog| catalog.regions.keys());
        regions.filter_map(|region| shared.leaders.get(&region.0).cloned()).collect()
    }

    pub fn applied(
        &self,
        host: &str,
        group: u64,
        at: Position,
        command: Option<&Bytes>,
        outcome: Option<&dyn fmt::Debug>,
        rows: &RowStore,
    ) {
        let mut shared = self.lock();
        let shared = &mut *shared;
        let known = shared.groups.entry(group).or_insert_with(|| Group::new(group));
        let digest = shared.logs.get(&(host.to_owned(), group)).and_then(|log| log.entries.get(&at.index));
        let digest = digest.map_or(0, |(_, digest)| *digest);
        shared.events.count("applied entries");
        known.applied.applied(host, group, at, digest, &shared.events);
        let is_new = known.machine.is_new(at);
        known.machine.applied(host, group, at, command, outcome, rows, &shared.events);
        if let Some(survivors) = &mut shared.survivors {
            survivors.reached(host, group, at.index, is_new.then_some(&known.machine));
        }
        if is_new {
            shared.transactions.applied(known.machine.last_ops(), &shared.events);
        }
        if is_new && let Some(catalog) = known.machine.catalog() {
            shared.owners.catalog_applied(catalog, &shared.events);
            shared.moves.catalog_applied(catalog, &shared.events);
        } else if is_new
            && let Some(step) = shared.owners.region_applied(RegionId(group), &known.machine, &shared.events)
        {
            shared.shift_step = Some(step);
        }
        if group > 0 {
            shared.dirty_bytes_max = shared.dirty_bytes_max.max(rows.dirty_bytes());
        }
        read_costs::check(host, group, at.index, rows, &shared.events);
    }

    pub fn restored(&self, host: &str, group: u64, at: Position, rows: &RowStore, disk: &SimDisk) {
        let mut shared = self.lock();
        let shared = &mut *shared;
        shared.events.note(host, format_args!("restores group {group} up to {at:?}"));
        let known = shared.groups.entry(group).or_insert_with(|| Group::new(group));
        if known.applied.restored(host, at) {
            shared.events.count("snapshots installed");
        }
        known.machine.restored(host, group, at, rows, &shared.events);
        shared.survivors.iter_mut().for_each(|survivors| survivors.reached(host, group, at.index, None));
        if let Err(error) =
            Files::read(host, group, disk).check_complete(rows, |id| shared.may_lack(host, group, id))
        {
            shared
                .events
                .violation("segments", format_args!("{host} restores group {group} to {at:?}: {error}"));
        }
        if at.index > 0 {
            shared.moves.received(host, group);
        }
        // The snapshot replaces the log up to this entry.
        let log = shared.logs.entry((host.to_owned(), group)).or_default();
        if log.purged < at {
            log.purged = at;
        }
    }
}

impl Shared {
    /// A replica with a full disk takes no entries, so it deletes the segments whose deletion its group has committed.
    fn may_lack(&self, host: &str, group: u64, id: SegmentId) -> bool {
        let is_deleted =
            |known: &Group| segments::get(known.machine.rows(), id).is_ok_and(|row| row.is_none());
        self.filled_disks.contains(host) && self.groups.get(&group).is_some_and(is_deleted)
    }

    fn catalog(&self) -> Option<&CatalogState> {
        self.groups.get(&0)?.machine.catalog()
    }

    fn log(&mut self, host: &str, group: u64) -> &mut MirroredLog {
        self.logs.entry((host.to_owned(), group)).or_default()
    }

    fn append(&mut self, host: &str, group: u64, at: Position, entry: &Bytes) {
        self.moves.received(host, group);
        let digest = xxh3_64(entry);
        let log = self.logs.entry((host.to_owned(), group)).or_default();
        let before = log.entries.get(&at.index.wrapping_sub(1)).map(|(term, _)| *term);
        log.entries.insert(at.index, (at.term, digest));
        let known = self.groups.entry(group).or_insert_with(|| Group::new(group));
        known.matching.appended(host, group, at, digest, before, &self.events);
    }
}
