//! The memory that the workers of all apps on a node share.

use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

/// One node's budget. Cheap to clone.
#[derive(Clone)]
pub struct MemoryBudget {
    bytes_max: u64,
    uses: Arc<Mutex<Uses>>,
}

#[derive(Default)]
struct Uses {
    last_id: u64,
    by_id: BTreeMap<u64, Use>,
}

struct Use {
    bytes: u64,
    declared_mib: u64,
    is_on_trial: Arc<AtomicBool>,
}

/// One worker's part of a [`MemoryBudget`]. Dropping it frees that part.
pub(crate) struct Share {
    budget: MemoryBudget,
    id: u64,
}

impl MemoryBudget {
    pub fn new(mib: u64) -> Self {
        Self { bytes_max: mib << 20, uses: Arc::default() }
    }

    pub fn mib(&self) -> u64 {
        self.bytes_max >> 20
    }

    /// Returns `true` if a worker of this size fits beside the memory that the others use now.
    pub fn has_room_for(&self, mib: u64) -> bool {
        self.uses.lock().bytes() + (mib << 20) <= self.bytes_max
    }

    pub(crate) fn share(&self, declared_mib: u64, is_on_trial: Arc<AtomicBool>) -> Share {
        let mut uses = self.uses.lock();
        uses.last_id += 1;
        let id = uses.last_id;
        uses.by_id.insert(id, Use { bytes: 0, declared_mib, is_on_trial });
        Share { budget: self.clone(), id }
    }
}

impl Uses {
    fn bytes(&self) -> u64 {
        self.by_id.values().map(|one| one.bytes).sum()
    }
}

impl Share {
    /// Records the worker's memory, and returns `false` if the worker has to be killed. Above the budget, that is the largest
    /// one in relation to what its app has declared, so a large app does not pay for the leak of a small one. Workers on
    /// trial come first, so that a deployment does not end those that handle messages.
    pub fn update(&self, bytes: u64) -> bool {
        let mut uses = self.budget.uses.lock();
        uses.by_id.entry(self.id).and_modify(|own| own.bytes = bytes);
        let rank = |one: &Use| (one.is_on_trial.load(Relaxed), one.bytes / one.declared_mib.max(1));
        let largest = || uses.by_id.iter().max_by_key(|(_, one)| rank(one));
        uses.bytes() <= self.budget.bytes_max || largest().is_none_or(|(id, _)| *id != self.id)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.budget.uses.lock().by_id.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn above_the_budget_the_worker_ends_that_is_largest_for_its_app() {
        let budget = MemoryBudget::new(1_000);
        let (large, small) = (budget.share(900, Arc::default()), budget.share(100, Arc::default()));
        assert!(large.update(850 << 20) && small.update(150 << 20));
        assert!(!budget.has_room_for(1));
        assert!(large.update(860 << 20));
        assert!(!small.update(150 << 20));
        drop(small);
        assert!(budget.has_room_for(140) && !budget.has_room_for(141));
    }

    #[test]
    fn a_worker_on_trial_ends_before_a_larger_one_until_its_release_is_current() {
        let (budget, is_on_trial) = (MemoryBudget::new(1_000), Arc::new(AtomicBool::new(true)));
        let (current, staged) =
            (budget.share(900, Arc::default()), budget.share(900, Arc::clone(&is_on_trial)));
        assert!(current.update(850 << 20) && !staged.update(200 << 20) && current.update(850 << 20));
        is_on_trial.store(false, Relaxed);
        assert!(staged.update(200 << 20) && !current.update(850 << 20));
    }
}
