//! The counters of all workers of a node.

use crate::losses::Cause;
use std::sync::atomic::{AtomicU64, Ordering};

/// The state of a node's workers, for its metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WorkerStats {
    /// Number of processes.
    pub running: u64,
    /// Their resident memory. Known on Linux only.
    pub memory_bytes: u64,
    /// Turns that wait for a worker.
    pub turns_queued: u64,
    /// Turns that have run again, because their worker has ended or was silent.
    pub turns_repeated: u64,
    /// Workers that have ended, by cause: `exit`, `hang`, `memory` or `retired`.
    pub ended: Vec<(&'static str, u64)>,
}

const CAUSES: [&str; 4] = ["exit", "hang", "memory", "retired"];

#[derive(Default)]
pub(crate) struct Counters {
    pub running: AtomicU64,
    pub memory_bytes: AtomicU64,
    pub turns_queued: AtomicU64,
    pub turns_repeated: AtomicU64,
    ended: [AtomicU64; CAUSES.len()],
}

impl Counters {
    pub fn count_end(&self, cause: &Cause) {
        let index = match cause {
            Cause::Exit(_) => 0,
            Cause::Hang(_) => 1,
            Cause::Memory(_) => 2,
            Cause::Retired => 3,
        };
        self.ended[index].fetch_add(1, Ordering::Relaxed);
    }

    pub fn read(&self) -> WorkerStats {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        WorkerStats {
            running: read(&self.running),
            memory_bytes: read(&self.memory_bytes),
            turns_queued: read(&self.turns_queued),
            turns_repeated: read(&self.turns_repeated),
            ended: CAUSES.into_iter().zip(self.ended.iter().map(read)).collect(),
        }
    }
}
