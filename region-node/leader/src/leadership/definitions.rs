//! The region copies the catalog's subscriptions and indexes, and brings its rows in line with them.

use super::Leadership;
use crate::entries::Then;
use afdg_region_machine::{
    Op,
    op::{FollowDefinitions, Upkeep},
};

/// The state of the region's copy of the definitions.
#[derive(Debug)]
pub(super) struct DefinitionsCopy {
    committed_revision: u64,
    proposed_revision: u64,
    /// An [`Upkeep`] is in flight. There is only one at a time, so that turns are delayed by one step at most.
    is_in_upkeep: bool,
}

impl DefinitionsCopy {
    pub fn new(revision: u64) -> Self {
        Self { committed_revision: revision, proposed_revision: revision, is_in_upkeep: false }
    }

    /// Returns `true` if the region has definitions, or gets them before any operation that is queued now.
    pub fn exists(&self) -> bool {
        self.proposed_revision > 0
    }

    pub fn has_committed(&self, revision: u64) -> bool {
        self.committed_revision >= revision
    }

    pub fn may_start_upkeep(&self) -> bool {
        self.exists() && !self.is_in_upkeep
    }
}

impl<R> Leadership<R> {
    /// Proposes the cluster's definitions if they are newer than the region's.
    pub(super) fn follow_definitions(&mut self) {
        let cluster = self.admission.cluster();
        let revision = cluster.definitions.revision;
        if revision > self.copy.proposed_revision {
            self.copy.proposed_revision = revision;
            let op = Op::FollowDefinitions(FollowDefinitions::of(&cluster.definitions));
            self.entries.push(op, Then::DefinitionsFollowed { revision });
        }
    }

    pub(super) fn definitions_followed(&mut self, revision: u64, needs_upkeep: bool) {
        self.copy.committed_revision = revision;
        if needs_upkeep {
            self.start_upkeep();
        }
    }

    pub(super) fn start_upkeep(&mut self) {
        if self.copy.may_start_upkeep() {
            self.copy.is_in_upkeep = true;
            self.entries.push(Op::Upkeep(Upkeep), Then::UpkeepDone);
        }
    }

    /// Proposes the next step at once, unless the storage is in trouble or a repair runs. Then the housekeeping continues with
    /// one step per second, because a step may just as well free space as use it.
    pub(super) fn upkeep_done(&mut self, has_more: bool) {
        self.copy.is_in_upkeep = false;
        let is_in_trouble = self.admission.disk_full().is_some() || self.admission.is_storage_behind();
        if has_more && !is_in_trouble && !self.admission.is_repairing() {
            self.start_upkeep();
        }
    }
}
