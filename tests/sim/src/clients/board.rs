//! State shared by all clients: the current stage, and the grid's answers that the audits check.

use super::{
    backups,
    questions::{Question, Reply},
    topics, waits,
};
use crate::{
    alarms,
    disaster::{Aftermath, RepairSettings},
    drafts::Model,
    events::Events,
    invariants::answers::History,
    letters,
    plan::Plan,
    travel::Agency,
};
use afdg_tests::{checkout::Ledger, serializability::Transaction};
use afdg_types::Slot;
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// Cheap to clone.
#[derive(Clone)]
pub struct Board {
    shared: Arc<Mutex<Shared>>,
    pub(super) events: Events,
    /// The outside service of the checkouts.
    pub ledger: Ledger,
    /// The outside service of the trips.
    pub agency: Agency,
    /// The outside service of the writers.
    pub model: Model,
    pub plan: Arc<Plan>,
    pub settings: RepairSettings,
}

#[derive(Default)]
pub(super) struct Shared {
    pub history: History,
    pub stage: Stage,
    pub parties: usize,
    /// Number of parties that have finished the current stage.
    pub done: usize,
    /// Acknowledged messages with an idempotency key, and their replies.
    pub kept: Vec<(Question, Reply)>,
    pub balances: Vec<i64>,
    pub letters: letters::Sent,
    pub alarms: Vec<alarms::Set>,
    pub published: topics::Published,
    pub trips: waits::Trips,
    /// The requests to lists that have ended for their clients.
    pub transactions: Vec<Transaction>,
    /// Number of seeks of the subscription that may have taken effect.
    pub seeks: usize,
    /// The nodes whose last program has only the first version of the agent types.
    pub outdated: BTreeSet<String>,
    /// The last complete backup.
    pub backup: Option<backups::Backup>,
    /// The clients call a restored grid, which may also contain messages that were acknowledged during the backup.
    pub is_restored: bool,
    /// Set when the disaster of a seed with repairs has struck.
    pub aftermath: Option<Aftermath>,
    /// The time of the last successful write to each probed slot, in nanoseconds.
    pub written: BTreeMap<Slot, u64>,
}

/// The task that all clients currently have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stage {
    /// Deposit the initial money.
    #[default]
    Open,
    Load,
    /// Finish messages in progress, and repeat acknowledged ones.
    Settle,
    /// Read all agents.
    Audit,
    /// A repair or a restore has been checked.
    Over,
}

impl Board {
    pub fn new(events: Events, plan: Arc<Plan>) -> Self {
        let (agency, model) = (Agency::new(events.clone()), Model::new(events.clone()));
        Self {
            shared: Arc::default(),
            events,
            ledger: Ledger::default(),
            agency,
            model,
            plan,
            settings: RepairSettings::default(),
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Shared> {
        self.shared.lock()
    }

    pub fn stage(&self) -> Stage {
        self.lock().stage
    }

    pub fn set_stage(&self, stage: Stage) {
        let mut shared = self.lock();
        shared.stage = stage;
        shared.done = 0;
    }

    /// Returns `true` if all clients and the operator have finished the current stage.
    pub fn is_done(&self) -> bool {
        let shared = self.lock();
        shared.parties > 0 && shared.done == shared.parties
    }

    /// Waits for the next stage.
    pub(super) async fn finish(&self, stage: Stage) {
        self.lock().done += 1;
        while self.stage() == stage {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    pub fn set_outdated(&self, node: &str, is_outdated: bool) {
        let outdated = &mut self.lock().outdated;
        outdated.remove(node);
        outdated.extend(is_outdated.then(|| node.to_owned()));
    }

    pub fn is_outdated(&self, node: &str) -> bool {
        self.lock().outdated.contains(node)
    }

    pub(super) fn note_write(&self, slot: Slot) {
        self.lock().written.insert(slot, self.events.now_ns());
    }

    pub fn last_writes(&self) -> BTreeMap<Slot, u64> {
        self.lock().written.clone()
    }

    pub fn is_restored(&self) -> bool {
        self.lock().is_restored
    }

    pub fn history(&self) -> History {
        self.lock().history.clone()
    }

    pub fn balances(&self) -> Vec<i64> {
        self.lock().balances.clone()
    }
}
