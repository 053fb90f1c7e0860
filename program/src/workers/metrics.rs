//! The metrics of a region node's workers.

use afdg_runtime::put_gauge;
use afdg_worker::WorkerStats;
use prometheus_client::{
    metrics::{counter::Counter, family::Family},
    registry::Registry,
};

pub(super) fn put(registry: &mut Registry, stats: &WorkerStats) {
    put_gauge(registry, "afdg_worker_processes", "Worker processes that run", stats.running);
    put_gauge(registry, "afdg_worker_memory_bytes", "Resident memory of all workers", stats.memory_bytes);
    put_gauge(registry, "afdg_worker_queued_turns", "Turns that wait for a worker", stats.turns_queued);

    let repeated = Counter::<u64>::default();
    repeated.inc_by(stats.turns_repeated);
    let help = "Turns that ran again because their worker had ended or did not respond";
    registry.register("afdg_worker_repeated_turns", help, repeated);

    let ends = Family::<Vec<(&'static str, &'static str)>, Counter>::default();
    for &(cause, count) in &stats.ended {
        ends.get_or_create_owned(&vec![("cause", cause)]).inc_by(count);
    }
    registry.register("afdg_worker_ends", "Workers that have ended", ends);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_has_a_series_before_its_first_end_so_that_alerts_see_the_increase() {
        let ended = vec![("exit", 2), ("hang", 0)];
        let stats = WorkerStats { running: 3, memory_bytes: 9, turns_queued: 4, turns_repeated: 7, ended };
        let (mut registry, mut text) = (Registry::default(), String::new());
        put(&mut registry, &stats);
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        for line in [
            "afdg_worker_processes 3",
            "afdg_worker_repeated_turns_total 7",
            "afdg_worker_ends_total{cause=\"exit\"} 2",
            "afdg_worker_ends_total{cause=\"hang\"} 0",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}: {text}");
        }
    }
}
