//! A simulated store of checkpoints. When the host dies, changes that were not made durable may be lost, the
//! newest first, as with a log.

use crate::{disk::SimDisk, events::Events};
use afdg_replication::row_store::{
    Change, CheckpointStore, CheckpointTree, CopiedRange, StoreError, TreeReplacement,
};
use afdg_types::Rows;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{collections::BTreeMap, ops::Bound, sync::Arc};

/// The store of one host. Survives the host's processes. Cheap to clone.
#[derive(Clone)]
pub struct SimStore {
    shared: Arc<Mutex<Shared>>,
}

struct Shared {
    host: String,
    events: Events,
    /// The rows take space there, but never fail for lack of it.
    disk: SimDisk,
    random: StdRng,
    /// The current content, as readers see it.
    now: BTreeMap<u64, Content>,
    /// The content that survives a power failure in any case.
    durable: BTreeMap<u64, Content>,
    /// Changes that are not durable yet, in order.
    unsynced: Vec<(u64, Step)>,
}

#[derive(Default)]
pub struct StoreCopy(BTreeMap<u64, Content>);

#[derive(Clone, Default)]
struct Content {
    rows: BTreeMap<Bytes, Bytes>,
    mark: Option<Bytes>,
    /// Size of the keys and values.
    bytes: u64,
}

impl Shared {
    fn measure(&self) {
        self.disk.set_row_bytes(self.now.values().map(|content| content.bytes).sum());
    }
}

fn size_of(key: &Bytes, value: Option<&Bytes>) -> u64 {
    value.map_or(0, |value| key.len() + value.len()) as u64
}

#[derive(Clone)]
enum Step {
    Batch(Arc<Vec<Change>>, Bytes),
    Replace(Content),
    Drop,
}

impl Step {
    fn apply(&self, group: u64, trees: &mut BTreeMap<u64, Content>) {
        match self {
            Self::Batch(batch, mark) => {
                let content = trees.entry(group).or_default();
                for (key, value) in batch.iter() {
                    let old = match value {
                        Some(value) => content.rows.insert(key.clone(), value.clone()),
                        None => content.rows.remove(key),
                    };
                    content.bytes = content.bytes + size_of(key, value.as_ref()) - size_of(key, old.as_ref());
                }
                content.mark = Some(mark.clone());
            }
            Self::Replace(new) => {
                trees.insert(group, new.clone());
            }
            Self::Drop => {
                trees.remove(&group);
            }
        }
    }
}

impl SimStore {
    pub fn new(host: &str, seed: u64, events: Events, disk: SimDisk) -> Self {
        let shared = Shared {
            host: host.to_owned(),
            events,
            disk,
            random: StdRng::seed_from_u64(seed),
            now: BTreeMap::new(),
            durable: BTreeMap::new(),
            unsynced: Vec::new(),
        };
        Self { shared: Arc::new(Mutex::new(shared)) }
    }

    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock()
    }

    /// Handles the death of the host: a random number of the oldest changes that were not durable survive.
    pub fn host_died(&self) {
        let mut shared = self.lock();
        let unsynced = std::mem::take(&mut shared.unsynced);
        let kept = shared.random.random_range(0..=unsynced.len());
        let mut durable = std::mem::take(&mut shared.durable);
        unsynced[..kept].iter().for_each(|(group, step)| step.apply(*group, &mut durable));
        if kept < unsynced.len() {
            let host = shared.host.clone();
            shared.events.note(
                &host,
                format_args!("store: {} of {} steps lost", unsynced.len() - kept, unsynced.len()),
            );
            shared.events.count("checkpoints lost");
        }
        shared.now = durable.clone();
        shared.durable = durable;
        shared.measure();
    }

    /// Deletes all rows, as if an operator had moved the folder away.
    pub fn lose(&self) {
        self.restore(StoreCopy::default());
    }

    pub fn copy(&self) -> StoreCopy {
        StoreCopy(self.lock().durable.clone())
    }

    pub fn restore(&self, StoreCopy(trees): StoreCopy) {
        let mut shared = self.lock();
        (shared.now, shared.durable) = (trees.clone(), trees);
        shared.unsynced.clear();
        shared.measure();
    }

    fn step(&self, group: u64, step: Step) {
        let mut shared = self.lock();
        step.apply(group, &mut shared.now);
        shared.unsynced.push((group, step));
        shared.measure();
    }

    fn read<T>(&self, group: u64, read: impl FnOnce(&Content) -> T) -> T {
        match self.lock().now.get(&group) {
            Some(content) => read(content),
            None => read(&Content::default()),
        }
    }
}

impl CheckpointStore for SimStore {
    fn tree(&self, group: u64) -> Result<Arc<dyn CheckpointTree>, StoreError> {
        Ok(Arc::new(SimTree { store: self.clone(), group }))
    }

    fn drop_tree(&self, group: u64) -> Result<(), StoreError> {
        self.step(group, Step::Drop);
        Ok(())
    }

    fn make_durable(&self) -> Result<(), StoreError> {
        let mut shared = self.lock();
        for (group, step) in std::mem::take(&mut shared.unsynced) {
            step.apply(group, &mut shared.durable);
        }
        shared.events.count("checkpoints");
        Ok(())
    }

    fn trees(&self) -> Result<Vec<u64>, StoreError> {
        Ok(self.lock().now.keys().copied().collect())
    }
}

struct SimTree {
    store: SimStore,
    group: u64,
}

impl CheckpointTree for SimTree {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        Ok(self.store.read(self.group, |content| content.rows.get(key).cloned()))
    }

    fn last_before(&self, from: &[u8], before: &[u8]) -> Result<Option<(Bytes, Bytes)>, StoreError> {
        if from >= before {
            return Ok(None);
        }
        Ok(self.store.read(self.group, |content| {
            let range = (Bound::Included(from), Bound::Excluded(before));
            let last = content.rows.range::<[u8], _>(range).next_back();
            last.map(|(key, value)| (key.clone(), value.clone()))
        }))
    }

    fn scan(&self, from: &[u8], to: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, StoreError> {
        let scanned = self.store.read(self.group, |content| content.rows.scan(from, to, limit));
        scanned.map_err(|error| StoreError::Malformed { found: error.to_string() })
    }

    fn apply(&self, batch: Vec<Change>, mark: Bytes) -> Result<(), StoreError> {
        self.store.step(self.group, Step::Batch(Arc::new(batch), mark));
        Ok(())
    }

    fn mark(&self) -> Result<Option<Bytes>, StoreError> {
        Ok(self.store.read(self.group, |content| content.mark.clone()))
    }

    fn stored_bytes(&self) -> u64 {
        self.store.read(self.group, |content| content.bytes)
    }

    fn begin_replacement(&self) -> Result<Box<dyn TreeReplacement>, StoreError> {
        Ok(Box::new(SimReplacement { store: self.store.clone(), group: self.group, rows: BTreeMap::new() }))
    }
}

struct SimReplacement {
    store: SimStore,
    group: u64,
    rows: BTreeMap<Bytes, Bytes>,
}

impl TreeReplacement for SimReplacement {
    fn put_range(&mut self, range: CopiedRange) -> Result<(), StoreError> {
        range.replace_in(&mut self.rows);
        Ok(())
    }

    fn finish(self: Box<Self>, mark: Bytes) -> Result<Arc<dyn CheckpointTree>, StoreError> {
        let bytes = self.rows.iter().map(|(key, value)| size_of(key, Some(value))).sum();
        self.store.step(self.group, Step::Replace(Content { rows: self.rows, mark: Some(mark), bytes }));
        // The trait requires the replacement to be durable when this function returns.
        self.store.make_durable()?;
        self.store.tree(self.group)
    }
}
