//! The findings of `afdg doctor`.

use crate::{
    arguments::Format,
    output::{Output, Table, Tone},
};
use serde_json::json;
use std::{fmt, io};

/// Findings of one check that the table shows. One lost node causes a finding for each of its replicas.
const SHOWN_PER_CHECK_MAX: usize = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Check {
    Settings,
    Dns,
    Connection,
    Certificates,
    Access,
    Servers,
    Regions,
    Clocks,
    Lag,
    Disks,
}

impl Check {
    const ALL: [Self; 10] = [
        Self::Settings,
        Self::Dns,
        Self::Connection,
        Self::Certificates,
        Self::Access,
        Self::Servers,
        Self::Regions,
        Self::Clocks,
        Self::Lag,
        Self::Disks,
    ];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    Problem,
    Warning,
    Ok,
    Skipped,
}

struct Finding {
    check: Check,
    verdict: Verdict,
    text: String,
    advice: Option<&'static str>,
}

#[derive(Default)]
pub struct Report(Vec<Finding>);

impl Report {
    /// Records that a check has passed. Any warning or problem of the same check overrides this.
    pub fn ok(&mut self, check: Check, text: impl fmt::Display) {
        if self.0.iter().all(|found| found.check != check || found.verdict == Verdict::Ok) {
            self.0.push(Finding { check, verdict: Verdict::Ok, text: text.to_string(), advice: None });
        }
    }

    pub fn warning(&mut self, check: Check, text: impl fmt::Display, advice: &'static str) {
        self.add_fault(Finding {
            check,
            verdict: Verdict::Warning,
            text: text.to_string(),
            advice: Some(advice),
        });
    }

    pub fn problem(&mut self, check: Check, text: impl fmt::Display, advice: &'static str) {
        self.add_fault(Finding {
            check,
            verdict: Verdict::Problem,
            text: text.to_string(),
            advice: Some(advice),
        });
    }

    /// Returns the value of `result`, or records its error as a problem.
    pub fn require<T>(&mut self, check: Check, result: anyhow::Result<T>, advice: &'static str) -> Option<T> {
        result.map_err(|error| self.problem(check, format!("{error:#}"), advice)).ok()
    }

    pub fn is_healthy(&self) -> bool {
        self.0.iter().all(|found| found.verdict != Verdict::Problem)
    }

    pub fn print(mut self, format: Format, output: &mut Output) -> io::Result<()> {
        for check in Check::ALL {
            if self.0.iter().all(|found| found.check != check) {
                self.0.push(Finding { check, verdict: Verdict::Skipped, text: String::new(), advice: None });
            }
        }
        self.0.sort_by_key(|found| (found.check, found.verdict));
        let findings = self.0.iter().map(|Finding { check, verdict, text, advice }| {
            json!({"check": name(check), "result": name(verdict), "finding": text, "advice": advice})
        });
        match format {
            Format::Json => {
                output.json(&json!({"healthy": self.is_healthy(), "findings": findings.collect::<Vec<_>>()}))
            }
            Format::Table => output.table(&self.table()),
        }
    }

    fn add_fault(&mut self, fault: Finding) {
        self.0.retain(|found| found.check != fault.check || found.verdict != Verdict::Ok);
        self.0.push(fault);
    }

    fn table(&self) -> Table {
        let mut table = Table::new(&["CHECK", "RESULT", "FINDING"]);
        for similar in self.0.chunk_by(|a, b| (a.check, a.advice) == (b.check, b.advice)) {
            for found in similar.iter().take(SHOWN_PER_CHECK_MAX) {
                let tone = match found.verdict {
                    Verdict::Problem => Tone::Bad,
                    Verdict::Warning => Tone::Warning,
                    Verdict::Ok => Tone::Good,
                    Verdict::Skipped => Tone::Faint,
                };
                table.row([&name(found.check), &name(found.verdict), &found.text]).tint("RESULT", tone);
            }
            if similar.len() > SHOWN_PER_CHECK_MAX {
                table.row([
                    "",
                    "",
                    &format!("and {} more; see -o json", similar.len() - SHOWN_PER_CHECK_MAX),
                ]);
            }
            if let Some(advice) = similar[0].advice {
                table.row(["", "advice", advice]).tint("RESULT", Tone::Heading);
            }
        }
        table
    }
}

fn name(variant: impl fmt::Debug) -> String {
    format!("{variant:?}").to_lowercase()
}
