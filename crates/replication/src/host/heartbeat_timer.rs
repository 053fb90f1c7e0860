//! Drives the heartbeats of all groups with one timer.
//!
//! openraft has a timer per group. With many groups, these timers alone would keep an idle server busy.

use crate::AnyReplica;
use parking_lot::Mutex;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{MissedTickBehavior, interval};

#[derive(Default)]
pub(super) struct HeartbeatTimer {
    replicas: Mutex<BTreeMap<u64, AnyReplica>>,
}

impl HeartbeatTimer {
    pub fn add(&self, group: u64, replica: AnyReplica) {
        self.replicas.lock().insert(group, replica);
    }

    pub fn remove(&self, group: u64) {
        self.replicas.lock().remove(&group);
    }

    /// Never returns.
    pub async fn run(&self, every: Duration) {
        let mut beat = interval(every);
        beat.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            beat.tick().await;
            self.replicas.lock().values().for_each(AnyReplica::beat);
        }
    }
}
