//! Checks the release of an app against the grid, before it is activated or has to continue another one's messages.

use super::{Existing, Report, check_api, check_items, declarations, workflows};
use crate::{executor::hosted::type_info, region::NodeContext, server::declared::DeclaredType};
use afdg_agent::host::{AgentHost, TypeDescription};
use afdg_catalog_client::Routes;
use afdg_declarations::DeclaredTopic;
use afdg_proto::pb::admin::{AgentType, TypeFindings};
use afdg_types::{
    apps::{App, Release},
    saved_workflow::SavedWorkflow,
};
use futures::future::join_all;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

const SAMPLE_TIMEOUT: Duration = Duration::from_secs(10);
const SAMPLED_AGENTS: u32 = 1_000;

/// A kept release with waiting messages, and its number.
type Older<'a> = Option<(&'a dyn AgentHost, u32)>;

/// Returns findings for each type of the staged release, and for each one that only the current release has.
pub(crate) async fn check_deployment(
    here: &NodeContext,
    app: &App,
    staged: &dyn AgentHost,
    is_rollback: bool,
    older: Older<'_>,
) -> Vec<TypeFindings> {
    let (types, routes) = (staged.types(), here.router.routes());
    let existing = Existing::of(&routes);
    let checks = types.iter().map(async |new| {
        let mut report = Report { agent_type: new.name.clone(), ..Report::default() };
        let deployed = routes
            .types
            .get(&new.name)
            .map_or_else(|| (&type_info(new)).into(), |known| AgentType::from(&**known));
        check_api(&deployed, new, &mut report);
        if is_rollback {
            report.warnings.append(&mut report.errors);
        }
        report.warnings.extend(declarations::unfulfilled(&types, &new.name, &existing));
        report.warnings.extend(declarations::missing_topics(&types, &new.name, &existing));
        check_data(here, staged, older, &mut report).await;
        if app.releases.values().all(|kept| !kept.types.contains(&new.name)) {
            check_orphans(here, staged, &mut report).await;
        }
        report
    });
    let mut reports = join_all(checks).await;
    for name in app.types.keys().filter(|name| types.iter().all(|new| new.name != **name)) {
        let mut report = Report { agent_type: name.clone(), ..Report::default() };
        let findings = if is_rollback { &mut report.warnings } else { &mut report.errors };
        findings
            .push("the release lacks this type, so calls to it would fail and sends would wait".to_owned());
        reports.push(report);
    }
    reports.into_iter().map(findings_of).collect()
}

/// Tries the `current` release against the waiting messages of another one.
pub(crate) async fn check_retirement(
    here: &NodeContext,
    current: &dyn AgentHost,
    retired: &Release,
) -> Vec<TypeFindings> {
    let types = current.types();
    let checks = retired.types.iter().map(async |name| {
        let mut report = Report { agent_type: name.clone(), ..Report::default() };
        match here.router.sample_workflows(name, Some(retired.number), Instant::now() + SAMPLE_TIMEOUT).await
        {
            Ok((saved, too_large)) if types.iter().any(|own| own.name == *name) => {
                workflows::check(current, &saved, too_large, &mut report).await;
            }
            Ok((saved, 0)) if saved.is_empty() => {}
            Ok(_) => {
                report.errors.push("the current release lacks this type, and messages wait for it".to_owned())
            }
            Err(error) => report.errors.push(format!("waiting messages can't be checked: {error}")),
        }
        findings_of(report)
    });
    join_all(checks).await
}

/// Returns the topics that the types declare and the grid lacks. The first type by name decides a topic's settings.
pub(crate) fn missing_topics(types: &[TypeDescription], routes: &Routes) -> Vec<DeclaredTopic> {
    let mut missing = BTreeMap::new();
    for topic in types.iter().flat_map(DeclaredType::of).flat_map(|declared| declared.topics) {
        if !routes.topics.by_name.contains_key(&topic.name) {
            missing.entry(topic.name.clone()).or_insert(topic);
        }
    }
    missing.into_values().collect()
}

async fn check_data(here: &NodeContext, staged: &dyn AgentHost, older: Older<'_>, report: &mut Report) {
    let name = report.agent_type.clone();
    let items = match here.router.sample_items(&name, SAMPLED_AGENTS, Instant::now() + SAMPLE_TIMEOUT).await {
        Ok(items) => items,
        Err(error) => return report.errors.push(format!("stored data can't be checked: {error}")),
    };
    check_items(staged, &items, report).await;
    if let Some((older, number)) = older.filter(|(older, _)| older.types().iter().any(|own| own.name == name))
    {
        let mut of_older = Report { agent_type: name, ..Report::default() };
        check_items(older, &items, &mut of_older).await;
        let findings = of_older.errors.into_iter().chain(of_older.warnings);
        report.warnings.extend(
            findings.map(|finding| format!("release {number} still has messages, and for it, {finding}")),
        );
    }
}

/// Tries the release against the waiting messages of a type that is new to its app. Only those of a version in the node's
/// own program continue with their own code.
async fn check_orphans(here: &NodeContext, staged: &dyn AgentHost, report: &mut Report) {
    let own = here.hosted.versions.get(&report.agent_type);
    let is_orphan = |text: &String| {
        let version = SavedWorkflow::from_text(text).ok().and_then(|saved| saved.version);
        own.zip(version).is_none_or(|(own, version)| !own.numbers.contains(&version))
    };
    match here.router.sample_workflows(&report.agent_type, None, Instant::now() + SAMPLE_TIMEOUT).await {
        Ok((mut saved, _)) => {
            saved.retain(is_orphan);
            workflows::check(staged, &saved, 0, report).await;
        }
        Err(error) => report.errors.push(format!("waiting messages can't be checked: {error}")),
    }
}

fn findings_of(report: Report) -> TypeFindings {
    let Report { agent_type, items_checked, workflows_checked, errors, warnings } = report;
    let [items_checked, workflows_checked] = [items_checked, workflows_checked].map(|count| count as u32);
    TypeFindings { r#type: agent_type, items_checked, workflows_checked, errors, warnings }
}
