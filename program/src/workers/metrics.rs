//! The metrics of a region node's workers.

use afdg_runtime::handler_log::ReleaseName;
use afdg_worker::WorkerStats;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, NoLabelSet},
    metrics::MetricType::{self, Counter, Gauge},
    registry::Registry,
};
use std::fmt;

type Labels = Vec<(&'static str, String)>;
/// Returns the values of one metric. Each may have a cause.
type Values = fn(&WorkerStats) -> Vec<(Option<&'static str>, u64)>;

/// One metric. Unlike the library's families, it can have a series without labels.
#[derive(Debug)]
struct Metric {
    name: &'static str,
    help: String,
    kind: MetricType,
    series: Vec<(Labels, u64)>,
}

/// `groups` has the workers of the node's own files, and those of each release.
pub(super) fn put(registry: &mut Registry, groups: &[(Option<ReleaseName>, WorkerStats)]) {
    let mut register = |name, help: &str, kind, values_of: Values| {
        let series = groups.iter().flat_map(|(release, stats)| {
            values_of(stats).into_iter().map(|(cause, value)| (labels_of(release.as_ref(), cause), value))
        });
        registry.register_collector(Box::new(Metric {
            name,
            help: format!("{help}."),
            kind,
            series: series.collect(),
        }));
    };
    register("afdg_worker_processes", "Worker processes that run", Gauge, |stats| {
        vec![(None, stats.running)]
    });
    register("afdg_worker_memory_bytes", "Resident memory of all workers", Gauge, |stats| {
        vec![(None, stats.memory_bytes)]
    });
    register("afdg_worker_queued_turns", "Turns that wait for a worker", Gauge, |stats| {
        vec![(None, stats.turns_queued)]
    });
    let help = "Turns that ran again because their worker had ended or did not respond";
    register("afdg_worker_repeated_turns", help, Counter, |stats| vec![(None, stats.turns_repeated)]);
    register("afdg_worker_ends", "Workers that have ended", Counter, |stats| {
        stats.ended.iter().map(|&(cause, count)| (Some(cause), count)).collect()
    });
}

fn labels_of(release: Option<&ReleaseName>, cause: Option<&str>) -> Labels {
    let names = release.map(|name| [("app", name.app.to_string()), ("release", name.number.to_string())]);
    names.into_iter().flatten().chain(cause.map(|cause| ("cause", cause.to_owned()))).collect()
}

impl Collector for Metric {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mut metric = encoder.encode_descriptor(self.name, &self.help, None, self.kind)?;
        self.series.iter().try_for_each(|(labels, value)| match (self.kind, labels.is_empty()) {
            (Gauge, true) => metric.encode_gauge(value),
            (Gauge, false) => metric.encode_family(labels)?.encode_gauge(value),
            (_, true) => metric.encode_counter::<NoLabelSet, _, u64>(value, None),
            (_, false) => metric.encode_family(labels)?.encode_counter::<NoLabelSet, _, u64>(value, None),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_has_a_series_before_its_first_end_so_that_alerts_see_the_increase() {
        let ended = vec![("exit", 2), ("hang", 0)];
        let stats = WorkerStats { running: 3, memory_bytes: 9, turns_queued: 4, turns_repeated: 7, ended };
        let (mut registry, mut text) = (Registry::default(), String::new());
        let release = ReleaseName { app: "shop".into(), number: 5 };
        put(&mut registry, &[(None, stats.clone()), (Some(release), stats)]);
        prometheus_client::encoding::text::encode(&mut text, &registry).unwrap();
        for line in [
            "afdg_worker_processes 3",
            "afdg_worker_processes{app=\"shop\",release=\"5\"} 3",
            "afdg_worker_ends_total{app=\"shop\",release=\"5\",cause=\"exit\"} 2",
            "afdg_worker_repeated_turns_total 7",
            "afdg_worker_ends_total{cause=\"exit\"} 2",
            "afdg_worker_ends_total{cause=\"hang\"} 0",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}: {text}");
        }
    }
}
