//! The results of a run: a text for every run, and a page with a timeline for each finding.

mod page;
mod text;

use crate::chaos::{
    caller::Counts,
    check::Checked,
    nemesis::{Event, Kind},
    probes::{Answered, unavailable_after},
};
use afdg_tests::shifter::Shifts;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

/// All results of a run.
#[derive(Clone, Debug, Default)]
pub struct Report {
    pub seed: u64,
    pub lasted: Duration,
    /// Faults that were left out because they are impossible here, and why.
    pub left_out: BTreeMap<Kind, String>,
    /// Why the run had no agents in Python.
    pub without_python: Option<String>,
    pub counts: Counts,
    /// The numbers of the successes that show progress.
    pub successes: BTreeMap<&'static str, u64>,
    pub checked: Vec<Checked>,
    /// Wrong answers, processes that exited unexpectedly, and failures to recover.
    pub wrong: Vec<String>,
    pub events: Vec<Event>,
    pub shifts: Shifts,
    /// The answered calls of each probed slot.
    pub answers: BTreeMap<u32, Vec<Answered>>,
    /// The longest time for which the machine did not schedule a thread.
    pub longest_stall: Duration,
}

impl Report {
    pub fn is_clean(&self) -> bool {
        self.wrong.is_empty() && self.checked.iter().all(|checked| checked.findings.is_empty())
    }

    /// Returns how long each probed slot was unavailable after the death of its leader, shortest first.
    fn unavailable(&self) -> Vec<Duration> {
        let deaths = self.events.iter().filter_map(|event| event.death.as_ref());
        let mut times: Vec<Duration> = deaths
            .flat_map(|death| {
                let answers = death.slots.iter().filter_map(|slot| self.answers.get(slot));
                answers.filter_map(|answers| unavailable_after(answers, death.at))
            })
            .collect();
        times.sort_unstable();
        times
    }

    /// Writes a page for every finding into `folder`, and removes the pages of earlier runs.
    pub fn write_pages(&self, folder: &Path) -> std::io::Result<Vec<PathBuf>> {
        for entry in std::fs::read_dir(folder)? {
            let path = entry?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            if name.starts_with(PAGE) && name.ends_with(".html") {
                std::fs::remove_file(path)?;
            }
        }
        let mut pages = Vec::new();
        for checked in &self.checked {
            for finding in &checked.findings {
                let path = folder.join(format!("{PAGE}{}.html", finding.agent));
                std::fs::write(&path, page::of(finding, &self.events, self.seed))?;
                pages.push(path);
            }
        }
        Ok(pages)
    }
}

/// Prefix of the pages' file names.
const PAGE: &str = "violation-";

fn seconds(ns: u64) -> f64 {
    Duration::from_nanos(ns).as_secs_f64()
}

#[cfg(test)]
mod tests;
