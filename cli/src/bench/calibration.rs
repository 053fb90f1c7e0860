//! Measures a bare echo server and fsync beside the grid, and compares the grid with them.
//!
//! Absolute results depend on the machine and on what else runs there. Ratios depend much less on it, so they can be
//! compared with those of earlier versions.

use super::{NODES, cpu::Servers, echo::EchoProcess, recorder::Run};
use crate::failure::usage;
use afdg_runtime::{Disk, RealDisk, read_text};
use anyhow::Context;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::{
    fs::File,
    path::Path,
    time::{Duration, Instant},
};

/// Duration of the measurement of fsync.
const FSYNC_MS: u64 = 1_000;
/// Size of one append: about that of an entry with one small update.
const FSYNC_BYTES: usize = 256;
/// A ratio is worse than the baseline's if it is worse by more than this factor. On shared machines, ratios vary by up to a factor
/// of 1.7.
const WORSE_FACTOR_MAX: f64 = 2.0;

pub struct Calibration {
    pub echo: EchoProcess,
    /// Median time of an append with fsync.
    fsync_us: u64,
}

impl Calibration {
    pub async fn start() -> anyhow::Result<Self> {
        let fsync_us = fsync_us().await.context("can't measure fsync")?;
        Ok(Self { fsync_us, echo: EchoProcess::start().await? })
    }

    pub fn servers(&self) -> Servers {
        Servers::of_any_kind(vec![self.echo.pid])
    }

    /// Compares a run with the same run on the echo server. Returns `None` if one of them is invalid, or if a CPU time
    /// is missing.
    pub fn compare(&self, run: &Run, echo: &Run) -> Option<Ratios> {
        let echo_cpu_us_per_op = echo.server_cpu_us_per_op.filter(|cpu| *cpu > 0.0)?;
        (run.valid && echo.valid).then_some(Ratios {
            rate: run.rate_per_s / echo.rate_per_s,
            extension_cpu: run.extension_cpu_us_per_op? / echo_cpu_us_per_op,
            region_node_cpu: run.region_node_cpu_us_per_op? / echo_cpu_us_per_op,
            p50_to_fsync: run.p50_us as f64 / self.fsync_us as f64,
            echo_rate_per_s: echo.rate_per_s,
            echo_cpu_us_per_op,
            fsync_us: self.fsync_us,
        })
    }
}

/// Appends to a file in the same way as the servers' logs.
async fn fsync_us() -> std::io::Result<u64> {
    let folder = tempfile::Builder::new().prefix("afdg-bench-").tempdir()?;
    let mut file = RealDisk.open_append(&folder.path().join("log")).await?;
    let record = Bytes::from_static(&[1; FSYNC_BYTES]);
    let (mut times, end) = (Vec::new(), Instant::now() + Duration::from_millis(FSYNC_MS));
    while Instant::now() < end {
        let begin = Instant::now();
        file.append(vec![record.clone()]).await?;
        times.push(begin.elapsed().as_micros() as u64);
    }
    times.sort_unstable();
    Ok(times.get(times.len() / 2).copied().unwrap_or_default().max(1))
}

/// Results of a run, divided by those of the echo server with the same transport and calls in flight.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Ratios {
    pub rate: f64,
    /// CPU time per call of the extension.
    pub extension_cpu: f64,
    /// CPU time per call of a region node.
    pub region_node_cpu: f64,
    /// Median latency, divided by the median time of an fsync.
    pub p50_to_fsync: f64,
    pub echo_rate_per_s: f64,
    pub echo_cpu_us_per_op: f64,
    pub fsync_us: u64,
}

impl Ratios {
    /// Returns the ratios that are clearly worse than in `baseline`, as text. Latencies are not compared, because they
    /// follow from the other ratios and the disk.
    pub fn worse_than(&self, baseline: &Self) -> Vec<String> {
        let ratios = [
            ("calls/s", self.rate, baseline.rate, baseline.rate / self.rate),
            (
                "CPU time of the extension",
                self.extension_cpu,
                baseline.extension_cpu,
                self.extension_cpu / baseline.extension_cpu,
            ),
            (
                "CPU time of a region node",
                self.region_node_cpu,
                baseline.region_node_cpu,
                self.region_node_cpu / baseline.region_node_cpu,
            ),
        ];
        let worse = ratios.into_iter().filter(|(.., factor)| *factor > WORSE_FACTOR_MAX);
        worse
            .map(|(what, now, before, _)| {
                format!("{what}: {now:.2} times that of the echo server, {before:.2} in the baseline")
            })
            .collect()
    }
}

/// A run in the JSON output of an earlier command.
#[derive(Clone, Debug, Deserialize)]
pub struct BaselineRun {
    pub workload: String,
    pub transport: String,
    pub in_flight: usize,
    pub regions: Option<u16>,
    pub nodes: Option<u16>,
    pub ratios: Option<Ratios>,
}

impl BaselineRun {
    /// Reads the JSON output of an earlier command.
    pub fn read(file: &Path) -> anyhow::Result<Vec<Self>> {
        let shown = file.display();
        let text = match File::open(file).and_then(read_text) {
            Ok(text) => text,
            Err(error) => return usage(format!("--baseline {shown}: {error}")),
        };
        let lines = text.lines().filter(|line| !line.trim().is_empty());
        let runs: Vec<Self> = match lines.map(serde_json::from_str).collect() {
            Ok(runs) => runs,
            Err(error) => {
                return usage(format!("--baseline {shown} is not the JSON output of 'afdg bench': {error}"));
            }
        };
        let Some(first) = runs.first() else {
            return usage(format!("--baseline {shown}: the file is empty"));
        };
        if let Some(without) = runs.iter().find(|run| run.ratios.is_none()) {
            let Self { workload, transport, in_flight, .. } = without;
            return usage(format!(
                "--baseline {shown}: the run '{workload} {transport} {in_flight}' has no ratios; record it again with \
                 --processes --calibrate"
            ));
        }
        if runs.iter().any(|run| (run.nodes, run.regions) != (first.nodes, first.regions)) {
            return usage(format!("--baseline {shown}: the runs differ in their number of nodes or regions"));
        }
        if first.nodes.is_some_and(|nodes| !NODES.contains(&i64::from(nodes))) {
            return usage(format!("--baseline {shown}: the number of nodes is not in {NODES:?}"));
        }
        Ok(runs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::failure::exit_code;
    use afdg_runtime::process::EXIT_USAGE;
    use serde_json::json;

    const BASELINE: Ratios = Ratios {
        rate: 0.5,
        extension_cpu: 1.2,
        region_node_cpu: 2.0,
        p50_to_fsync: 9.0,
        echo_rate_per_s: 20_000.0,
        echo_cpu_us_per_op: 50.0,
        fsync_us: 100,
    };

    #[test]
    fn only_a_clearly_worse_ratio_counts() {
        let slightly =
            Ratios { rate: 0.26, extension_cpu: 2.3, region_node_cpu: 3.9, p50_to_fsync: 90.0, ..BASELINE };
        assert_eq!(slightly.worse_than(&BASELINE), [""; 0]);
        let better = Ratios { rate: 5.0, extension_cpu: 0.1, region_node_cpu: 0.1, ..BASELINE };
        assert_eq!(better.worse_than(&BASELINE), [""; 0]);
        for worse in [
            Ratios { rate: 0.24, ..BASELINE },
            Ratios { extension_cpu: 2.41, ..BASELINE },
            Ratios { region_node_cpu: 4.1, ..BASELINE },
        ] {
            assert_eq!(worse.worse_than(&BASELINE).len(), 1, "{worse:?}");
        }
    }

    #[test]
    fn a_baseline_that_can_not_be_compared_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("baseline");
        let refused = |text: String| {
            std::fs::write(&file, text).unwrap();
            let error = BaselineRun::read(&file).unwrap_err();
            assert_eq!(exit_code(&error), EXIT_USAGE);
            error.to_string()
        };
        let run = |regions: u16, ratios: Option<Ratios>| {
            json!({
                "workload": "read", "transport": "pipe", "in_flight": 64, "regions": regions, "ratios": ratios,
                "other": 1,
            })
        };
        assert!(refused("\n".to_owned()).ends_with("the file is empty"));
        assert!(refused("{}".to_owned()).contains("is not the JSON output"));
        assert!(refused(run(1, None).to_string()).contains("'read pipe 64' has no ratios"));
        let (one, two) = (run(1, Some(BASELINE)), run(2, Some(BASELINE)));
        assert!(refused(format!("{one}\n{two}")).ends_with("number of nodes or regions"));
        std::fs::write(&file, format!("{one}\n{one}\n")).unwrap();
        let read = BaselineRun::read(&file).unwrap();
        assert_eq!((read.len(), read[0].ratios, read[0].regions), (2, Some(BASELINE), Some(1)));
        std::fs::remove_file(&file).unwrap();
        assert_eq!(exit_code(&BaselineRun::read(&file).unwrap_err()), EXIT_USAGE);
    }
}
