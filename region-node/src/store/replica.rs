//! The region's state machine as it runs on this node's replicas. Removes changed rows from the node's cache, and
//! answers the watches of their agents.

use super::{
    cache::{Change, RowCache},
    transient::Transient,
};
use crate::{topics::partitions::Readers, transfer::shift::Changes, watches::Watches};
use afdg_region_machine::{Outcome, RegionMachine};
use afdg_replication::{Machine, Observer, Position};
use afdg_types::{
    ApplyError, RegionId, Rows, RowsError, RowsMut, SlotSet, segments::SegmentId, shift::Ownership,
    topics::PartitionId,
};
use bytes::Bytes;
use std::{collections::BTreeMap, sync::Arc};
use tokio::sync::watch;

/// A replica of a region.
pub type RegionReplica = afdg_replication::Replica<CachedRegionMachine>;

pub struct CachedRegionMachine {
    region: RegionId,
    machine: RegionMachine,
    cache: Arc<RowCache>,
    change: Option<Change>,
    is_restoring: IsRestoring,
    ownership: watch::Sender<Option<Arc<Ownership>>>,
    changes: Changes,
    /// Keys of a running shift that the last entry has changed.
    shifted: Vec<Bytes>,
    readers: Arc<Readers>,
    /// Bytes that the last entry has appended to partitions.
    appended: BTreeMap<PartitionId, usize>,
    watches: Option<Arc<Watches>>,
    /// Keys of the entity rows that the last entry has changed.
    changed: Vec<Bytes>,
    transient: Option<Transient>,
}

/// The slots of a replica, shortly after its rows have changed. `None` until the rows list them.
pub type PublishedOwnership = watch::Receiver<Option<Arc<Ownership>>>;

/// The state that a replica's state machine shares with the node's other tasks. Cheap to clone.
#[derive(Clone)]
pub struct Published {
    pub is_restoring: IsRestoring,
    pub ownership: PublishedOwnership,
    pub changes: Changes,
}

/// Whether a backup is being restored into a replica's rows. Cheap to clone.
#[derive(Clone, Default)]
pub struct IsRestoring(watch::Sender<bool>);

impl IsRestoring {
    pub fn get(&self) -> bool {
        *self.0.borrow()
    }

    pub fn watch(&self) -> watch::Receiver<bool> {
        self.0.subscribe()
    }
}

impl CachedRegionMachine {
    pub fn new(region: RegionId, cache: Arc<RowCache>, format_version: u32) -> Self {
        let machine = RegionMachine::with_format_version(format_version);
        Self {
            region,
            machine,
            cache,
            change: None,
            is_restoring: IsRestoring::default(),
            ownership: watch::Sender::new(None),
            changes: Changes::default(),
            shifted: Vec::new(),
            readers: Arc::default(),
            appended: BTreeMap::new(),
            watches: None,
            changed: Vec::new(),
            transient: None,
        }
    }

    /// Makes the machine wake these readers when it appends to their partitions.
    pub fn with_readers(self, readers: &Arc<Readers>) -> Self {
        Self { readers: Arc::clone(readers), ..self }
    }

    /// Makes the machine answer these watches when it changes their agents.
    pub fn with_watches(self, watches: &Arc<Watches>) -> Self {
        Self { watches: Some(Arc::clone(watches)), ..self }
    }

    /// Makes the machine remove the log lines and outputs of the agents that it erases.
    pub fn with_transient(self, transient: Transient) -> Self {
        Self { transient: Some(transient), ..self }
    }

    pub fn published(&self) -> Published {
        let (is_restoring, changes) = (self.is_restoring.clone(), self.changes.clone());
        Published { is_restoring, ownership: self.ownership.subscribe(), changes }
    }

    fn publish(&mut self) {
        if self.is_restoring.get() != self.machine.is_restoring() {
            self.is_restoring.0.send_replace(self.machine.is_restoring());
        }
        let now = self.machine.ownership();
        if self.ownership.borrow().as_ref() != now {
            self.ownership.send_replace(now.cloned());
            self.follow_slots();
        }
    }

    fn follow_slots(&mut self) {
        if let Some(transient) = &mut self.transient {
            transient.follow(self.machine.ownership().map(|own| own.held_slots()).unwrap_or_default());
        }
    }
}

impl Machine for CachedRegionMachine {
    type Outcome = Outcome;

    fn restore(&mut self, rows: &dyn Rows) -> Result<(), RowsError> {
        self.cache.forget(self.region);
        self.changes.lose();
        self.transient.iter_mut().for_each(|transient| transient.follow(SlotSet::default()));
        self.machine.restore(rows)?;
        self.follow_slots();
        if let Some(watches) = &self.watches {
            watches.notify_all(self.region);
        }
        self.publish();
        Ok(())
    }

    fn apply(&mut self, at: Position, command: Bytes, rows: &mut dyn RowsMut) -> Result<Outcome, ApplyError> {
        let shifted = self.changes.slots().map(|slots| (slots, &mut self.shifted));
        let mut tracked = TrackedRows { rows, changed: Vec::new(), appended: &mut self.appended, shifted };
        let outcome = self.machine.apply(at.term, &command, &mut tracked)?;
        self.change = Some(self.cache.change(self.region, &tracked.changed));
        self.changed = tracked.changed;
        self.transient.iter().for_each(|transient| transient.forget_erased(&outcome));
        Ok(outcome)
    }

    fn visible(&mut self) {
        self.change = None;
        let changed = std::mem::take(&mut self.changed);
        if let Some(watches) = &self.watches {
            watches.notify(self.region, &changed);
        }
        self.changes.add(&mut self.shifted);
        for (partition, bytes) in std::mem::take(&mut self.appended) {
            self.readers.notify(partition, bytes);
        }
        self.publish();
    }
}

/// Records the keys of the entity rows that are changed, those of slots that are being shifted, and the partitions that
/// grow.
struct TrackedRows<'a> {
    rows: &'a mut dyn RowsMut,
    changed: Vec<Bytes>,
    appended: &'a mut BTreeMap<PartitionId, usize>,
    shifted: Option<(Arc<SlotSet>, &'a mut Vec<Bytes>)>,
}

impl TrackedRows<'_> {
    /// `value` is `None` if the row is about to be deleted.
    fn track(&mut self, key: &Bytes, value: Option<&Bytes>) {
        if let Some((slots, keys)) = &mut self.shifted
            && Changes::concerns(slots, &*self.rows, key, value)
        {
            keys.push(key.clone());
        }
        use afdg_region_machine::table::entities;
        // Only entity rows are ever cached.
        if key.as_ref() >= entities::START && key.as_ref() < entities::END {
            self.changed.push(key.clone());
        }
    }
}

impl Rows for TrackedRows<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, RowsError> {
        self.rows.get(key)
    }

    fn last_at_or_before(&self, from: &[u8], at: &[u8]) -> Result<Option<(Bytes, Bytes)>, RowsError> {
        self.rows.last_at_or_before(from, at)
    }

    fn scan(&self, from: &[u8], to: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, RowsError> {
        self.rows.scan(from, to, limit)
    }
}

impl RowsMut for TrackedRows<'_> {
    fn put(&mut self, key: Bytes, value: Bytes) {
        self.track(&key, Some(&value));
        self.rows.put(key, value);
    }

    fn delete(&mut self, key: Bytes) {
        // A key from a scan is a slice of a stored block, and would keep all of it in memory until the next checkpoint.
        let key = Bytes::copy_from_slice(&key);
        self.track(&key, None);
        self.rows.delete(key);
    }

    fn write_segment(&mut self, id: SegmentId, position: u64, chunk: Bytes) {
        *self.appended.entry(id.partition).or_default() += chunk.len();
        self.rows.write_segment(id, position, chunk);
    }

    fn remove_segment(&mut self, id: SegmentId) {
        self.rows.remove_segment(id);
    }
}

/// An observer that does nothing, because the region's owner receives the outcome of each entry that it
/// proposes.
pub struct NoObserver;

impl Observer<Outcome> for NoObserver {
    fn applied(&mut self, _at: Position, _outcome: Option<Outcome>) {}
    fn restored(&mut self, _at: Position) {}
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_region_machine::{
        Command, Op, OpOutcome,
        op::{CommitTurn, RowChange},
        table::{entities, replies::TurnReply},
    };
    use afdg_types::{AgentRef, MessageId};
    use std::collections::BTreeMap;

    const REGION: RegionId = RegionId(1);

    fn alice() -> AgentRef {
        "bank.v1.Account/alice".parse().unwrap()
    }

    fn turn(number: u64, changes: Vec<RowChange>) -> Bytes {
        let turn = CommitTurn {
            agent: alice(),
            message_id: MessageId::from_router(number, 0),
            digest: 0,
            expires_at_s: 9,
            changes,
            reply: TurnReply::Response(Bytes::new()),
            recorded: false,
            accepted: false,
            sends: Vec::new(),
            schedules: Vec::new(),
            origin: Default::default(),
            publications: Vec::new(),
        };
        Command { term: 1, sequence: number, ops: vec![Op::CommitTurn(turn)] }.encode().unwrap()
    }

    fn own(text: &'static str) -> Bytes {
        Bytes::from_static(text.as_bytes())
    }

    /// Returns `true` if a load of alice's row that begins and ends now is cached.
    fn is_cached(cache: &RowCache, text: &str) -> bool {
        let key = entities::key(&alice(), text.as_bytes());
        let load = cache.begin_load(&key);
        cache.end_load(&load, REGION, key.clone(), None);
        cache.get(REGION, &key).is_some()
    }

    #[test]
    fn changed_rows_leave_the_cache_before_they_are_visible_and_may_come_back_after() {
        let cache = Arc::new(RowCache::new(1 << 20));
        let mut machine =
            CachedRegionMachine::new(REGION, Arc::clone(&cache), afdg_types::limits::FORMAT_VERSION);
        let mut rows = BTreeMap::new();
        machine.restore(&rows).unwrap();
        let unchanged = ["put", "deleted"].map(|text| is_cached(&cache, text));
        assert_eq!(unchanged, [true, true]);
        let changes = vec![
            RowChange::Put { key: own("put"), value: own("value") },
            RowChange::Delete { key: own("deleted") },
        ];
        let at = Position { term: 1, index: 1 };
        let outcome = machine.apply(at, turn(1, changes), &mut rows).unwrap();
        assert_eq!(outcome, Outcome::Applied(vec![OpOutcome::Committed { first_send: None }]));
        for text in ["put", "deleted"] {
            assert!(!is_cached(&cache, text), "{text} was cached while its change was on its way");
        }
        machine.visible();
        for text in ["put", "deleted"] {
            assert!(is_cached(&cache, text), "{text} can't be cached any more");
        }
    }

    #[test]
    fn only_entity_rows_are_followed() {
        let mut rows = BTreeMap::new();
        let mut tracked = TrackedRows {
            rows: &mut rows,
            changed: Vec::new(),
            appended: &mut BTreeMap::new(),
            shifted: None,
        };
        let entity = entities::key(&alice(), b"a");
        for key in [own("\x01"), own("\x0f\x7f"), own("\x11"), own("\x30"), own("\x40\x10")] {
            tracked.put(key.clone(), Bytes::new());
            tracked.delete(key);
        }
        assert!(tracked.changed.is_empty());
        tracked.put(entity.clone(), own("v"));
        assert_eq!(tracked.get(&entity).unwrap(), Some(own("v")));
        tracked.delete(entity.clone());
        assert_eq!(tracked.changed, [entity.clone(), entity]);
    }

    #[test]
    fn rows_replaced_by_a_snapshot_are_forgotten() {
        let cache = Arc::new(RowCache::new(1 << 20));
        let mut machine =
            CachedRegionMachine::new(REGION, Arc::clone(&cache), afdg_types::limits::FORMAT_VERSION);
        assert!(is_cached(&cache, "a"));
        machine.restore(&BTreeMap::new()).unwrap();
        assert_eq!(cache.get(REGION, &entities::key(&alice(), b"a")), None);
    }
}
