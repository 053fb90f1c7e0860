//! Tries a program's handlers against the journals of waiting messages.

use super::Report;
use afdg_agent::host::{AgentHost, replay};
use afdg_types::saved_workflow::SavedWorkflow;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Maximum number of messages that a report names.
const NAMED_MAX: usize = 10;
/// Time limit for the messages of one type.
const TIME_MAX: Duration = Duration::from_secs(20);

/// Adds an error for each message whose handler could not continue. `too_large` is the number of those that are missing.
pub(super) async fn check(host: &dyn AgentHost, saved: &[String], too_large: u32, report: &mut Report) {
    let (types, until, mut broken) = (host.types(), Instant::now() + TIME_MAX, 0);
    for text in saved {
        let Ok(workflow) = SavedWorkflow::from_text(text) else { continue };
        let name = format!("message {} ({} of {})", workflow.message_id, workflow.method, workflow.agent);
        // As in a turn, the version that has begun a handler continues it if the program has that version.
        let is_hosted =
            |version: &u32| types.iter().any(|one| one.name == report.agent_type && one.version == *version);
        let version = workflow.version.filter(is_hosted);
        let Ok(replayed) = timeout_at(until, replay(host, workflow, version)).await else { break };
        report.workflows_checked += 1;
        if let Err(why) = replayed {
            broken += 1;
            // The advice is the same for all.
            let why = if broken == 1 { &why } else { why.split(". ").next().unwrap_or_default() };
            report
                .errors
                .extend((broken <= NAMED_MAX).then(|| format!("the waiting {name} would fail: {why}")));
        }
    }
    if broken > NAMED_MAX {
        report.errors.push(format!("{} more of the sampled waiting messages would fail", broken - NAMED_MAX));
    }
    let unchecked = saved.len() + too_large as usize - report.workflows_checked;
    if unchecked > 0 {
        report
            .warnings
            .push(format!("{unchecked} of the sampled waiting messages are too long to be checked"));
    }
}
