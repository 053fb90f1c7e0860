//! Compares a program with a running grid: can the program serve the grid's callers, read its stored data, and continue
//! its waiting messages?
//!
//! The check runs inside the program, because only the program knows the Rust types of its items. `afdg type check` starts
//! the program with [`ARGUMENT`], and a region node runs the check when it starts.

mod contradictions;
mod declarations;
mod descriptors;
pub(crate) mod release;
mod sample;
mod startup;
#[cfg(test)]
mod tests;
mod workflows;

#[doc(hidden)] // For development grids.
pub use contradictions::{SCHEMAS_FILE, Schemas};
pub use declarations::Existing;
pub(crate) use sample::sample;
pub use startup::Incompatible;
pub(crate) use startup::at_startup;

use crate::executor::hosted;
use afdg_agent::host::{AgentHost, ItemCheck, TypeDescription};
use afdg_proto::pb::admin::{AgentType, SampledItem};
use bytes::Bytes;
use prost::Message;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, io};

/// The only argument of a program that should run [`serve`] on its standard input and output.
pub const ARGUMENT: &str = "--check-types";
/// Maximum number of errors, and of warnings, about the stored items of one type.
const ITEM_FINDINGS_MAX: usize = 10;

/// The input for one agent type.
#[derive(Clone, PartialEq, Message)]
pub struct Input {
    #[prost(message, optional, tag = "1")]
    pub deployed: Option<AgentType>,
    #[prost(message, repeated, tag = "2")]
    pub items: Vec<SampledItem>,
    #[prost(string, repeated, tag = "3")]
    pub workflows: Vec<String>,
    #[prost(uint32, tag = "4")]
    pub workflows_too_large: u32,
    /// Absent if it is unknown.
    #[prost(message, optional, tag = "100")]
    pub existing: Option<Existing>,
    /// The inputs cover all types of the grid, so the program's other types are new.
    #[prost(bool, tag = "101")]
    pub is_of_all_types: bool,
    /// The hashes of the programs that the grid's nodes have recently run.
    #[prost(fixed64, repeated, tag = "102")]
    pub recent_schemas: Vec<u64>,
}

/// The result for one agent type.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub agent_type: String,
    /// Number of stored items that the program has tried to read.
    pub items_checked: usize,
    /// Number of waiting messages that the program has tried to continue.
    #[serde(default)]
    pub workflows_checked: usize,
    /// Changes that break callers, stored data or waiting messages.
    pub errors: Vec<String>,
    pub warnings: Vec<String>,
}

impl Report {
    /// Turns the errors into warnings. The way back must stay open, even though it removes what the newer program has added.
    fn accept_rollback(&mut self) {
        if !self.errors.is_empty() {
            self.warnings.push("this is a rollback to .proto files that the grid has had before".to_owned());
            self.warnings.append(&mut self.errors);
        }
    }
}

/// Checks the newest version that `host` has of one of the grid's types. Blocks while the host asks another process.
pub fn check(host: &dyn AgentHost, deployed: &AgentType, items: &[SampledItem]) -> Report {
    futures::executor::block_on(check_async(host, deployed, items))
}

/// [`check`] without blocking.
pub async fn check_async(host: &dyn AgentHost, deployed: &AgentType, items: &[SampledItem]) -> Report {
    let mut report = Report { agent_type: deployed.name.clone(), ..Report::default() };
    let types = host.types();
    let Some(new) = hosted::newest(&types).remove(deployed.name.as_str()) else {
        report.errors.push("the program lacks this type".to_owned());
        return report;
    };
    if let Some(newer) = deployed.versions.last().filter(|deployed| deployed.number > new.version) {
        report.warnings.push(format!("this is a rollback from version {} to {}", newer.number, new.version));
    }
    check_api(deployed, new, &mut report);
    check_items(host, items, &mut report).await;
    report
}

/// Compares the `.proto` files and their declarations.
fn check_api(deployed: &AgentType, new: &TypeDescription, report: &mut Report) {
    descriptors::compare(deployed, new, report);
    // Also covers events, and the names in generated files.
    if report.errors.is_empty() {
        report.errors = contradictions::find(&new.name, &deployed.descriptors, &new.descriptors);
    }
    declarations::compare(deployed, new, report);
}

/// Reads length-delimited [`Input`]s until the input ends. Writes a line with a JSON array of [`Report`]s. A type that the
/// grid lacks has a report only if its declarations have findings.
pub fn serve(host: &dyn AgentHost, mut input: impl io::Read, mut output: impl io::Write) -> io::Result<()> {
    let mut all = Vec::new();
    input.read_to_end(&mut all)?;
    let (mut rest, mut reports) = (Bytes::from(all), Vec::<Report>::new());
    let (types, mut existing, mut is_of_all_types) = (host.types(), None::<Existing>, true);
    let (own, mut has_run, mut differs) = (Schemas::of(host), false, false);
    while !rest.is_empty() {
        let one = Input::decode_length_delimited(&mut rest)?;
        let deployed = one.deployed.unwrap_or_default();
        has_run |= one.recent_schemas.contains(&own.hash());
        differs |=
            !own.types.iter().any(|new| new.name == deployed.name && new.descriptors == deployed.descriptors);
        let mut report = check(host, &deployed, &one.items);
        let is_hosted = types.iter().any(|hosted| hosted.name == report.agent_type);
        if is_hosted && (!one.workflows.is_empty() || one.workflows_too_large > 0) {
            futures::executor::block_on(workflows::check(
                host,
                &one.workflows,
                one.workflows_too_large,
                &mut report,
            ));
        }
        reports.push(report);
        (existing, is_of_all_types) = (existing.or(one.existing), one.is_of_all_types);
    }
    if has_run && differs {
        reports.iter_mut().for_each(Report::accept_rollback);
    }
    let deployed: BTreeSet<_> = reports.iter().map(|report| report.agent_type.clone()).collect();
    for (name, new) in hosted::newest(&types) {
        if is_of_all_types && !deployed.contains(name) {
            let mut report = Report { agent_type: name.to_owned(), ..Report::default() };
            declarations::compare(&AgentType::default(), new, &mut report);
            reports.push(report);
        }
    }
    if let Some(existing) = &existing {
        for report in &mut reports {
            report.warnings.extend(declarations::unfulfilled(&types, &report.agent_type, existing));
            report.warnings.extend(declarations::missing_topics(&types, &report.agent_type, existing));
        }
    }
    reports.retain(|report| {
        deployed.contains(&report.agent_type) || !report.errors.is_empty() || !report.warnings.is_empty()
    });
    writeln!(output, "{}", serde_json::to_string(&reports)?)
}

/// Reports each entity key at most once as an error, and once as a warning.
async fn check_items(host: &dyn AgentHost, items: &[SampledItem], report: &mut Report) {
    let (mut with_error, mut with_warning) = (BTreeSet::new(), BTreeSet::new());
    for SampledItem { key, entity, item } in items {
        let mut error =
            |text| (with_error.len() < ITEM_FINDINGS_MAX && with_error.insert(entity)).then_some(text);
        let what = format!("entity '{entity}' of agent '{key}'");
        match host.check_item_async(&report.agent_type, entity, item).await {
            ItemCheck::Unchecked => {
                let text = "stored data is not checked: declare the entities with AgentType::with_entity";
                return report.warnings.push(text.to_owned());
            }
            ItemCheck::Undeclared => {
                report.errors.extend(error(format!("{what} is stored, but not declared")))
            }
            ItemCheck::Unreadable { error: why } => {
                report.errors.extend(error(format!("{what} can't be read: {why}")))
            }
            ItemCheck::Readable { ignored } => {
                if let Some(field) = ignored.first()
                    && with_warning.len() < ITEM_FINDINGS_MAX
                    && with_warning.insert(entity)
                {
                    report.warnings.push(format!("{what} has a field that the program ignores: {field}"));
                }
            }
        }
        report.items_checked += 1;
    }
}
