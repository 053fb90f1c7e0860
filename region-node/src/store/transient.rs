//! Removes the log lines and outputs of deleted agents from a node's memory.

use afdg_agent::output::Outputs;
use afdg_region_machine::{OpOutcome, Outcome};
use afdg_runtime::handler_log::HandlerLog;
use afdg_types::{RegionId, SlotSet};
use std::sync::Arc;

/// The log lines and outputs of one region. Lines are kept only while the replica applies each entry of their slot, because
/// it could miss a deletion otherwise.
pub struct Transient {
    region: RegionId,
    log: HandlerLog,
    outputs: Arc<Outputs>,
    followed: SlotSet,
}

impl Transient {
    pub fn new(region: RegionId, log: HandlerLog, outputs: Arc<Outputs>) -> Self {
        Self { region, log, outputs, followed: SlotSet::default() }
    }

    pub fn forget_erased(&self, outcome: &Outcome) {
        let Outcome::Applied(outcomes) = outcome else { return };
        for outcome in outcomes {
            if let OpOutcome::Erased { agent } = outcome {
                self.log.forget_agent(agent);
                self.outputs.of(self.region, agent.clone()).clear();
            }
        }
    }

    /// Sets the slots whose entries the replica applies from now on.
    pub fn follow(&mut self, slots: SlotSet) {
        self.log.forget_slots(&self.followed.difference(&slots));
        self.followed = slots;
    }
}

impl Drop for Transient {
    fn drop(&mut self) {
        self.follow(SlotSet::default());
    }
}
