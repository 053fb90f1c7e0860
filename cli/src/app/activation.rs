//! Carries an open deployment or rollback to its end, and reports the result.

use super::insist;
use crate::{
    admin::waiting::Waiting,
    arguments::{ActorArgs, EndpointArgs, Format, OutputArgs, duration},
    client::Client,
    failure::tell,
    output::{Output, counted, plain},
};
use afdg_proto::pb::admin::{
    AdvanceDeploymentRequest, AdvanceDeploymentResponse, OpenDeploymentResponse, ReleaseOnNode, TypeFindings,
    advance_deployment_response::Phase, release_on_node::State,
};
use afdg_runtime::process;
use anyhow::{Context, bail};
use clap::Args;
use serde_json::{Value, json};
use std::{collections::BTreeMap, time::Duration};

/// The flags that `afdg deploy` and `afdg app rollback` share.
#[derive(Args, Debug)]
pub(super) struct ActivationArgs {
    /// Stop after the checks, and change nothing for callers
    #[arg(long)]
    pub dry_run: bool,
    /// Go on despite errors of the check, and despite failed or silent nodes
    #[arg(long)]
    pub force: bool,
    /// Longest time of each wait
    #[arg(long, value_parser = duration, default_value = "10m")]
    pub timeout: Duration,
    #[command(flatten)]
    pub change: ActorArgs,
    #[command(flatten)]
    pub endpoint: EndpointArgs,
    #[command(flatten)]
    pub output: OutputArgs,
}

pub(super) async fn finish(
    client: &Client,
    app: &str,
    opened: &OpenDeploymentResponse,
    args: &ActivationArgs,
    output: &mut Output,
) -> anyhow::Result<u8> {
    let name = format!("release {} of {app}", opened.release);
    let request = AdvanceDeploymentRequest {
        app: app.to_owned(),
        deployment: opened.deployment,
        force: args.force,
        dry_run: args.dry_run,
    };
    let end = match opened.is_current && args.dry_run {
        true => AdvanceDeploymentResponse { phase: Phase::Checked.into(), ..Default::default() },
        false => advance(client, &request, &name, args.timeout).await?,
    };
    tell_problems(&end.nodes);
    let state = match end.phase() {
        Phase::Done | Phase::Checked if opened.is_current => "unchanged",
        Phase::Done => "current",
        Phase::Checked => "checked",
        _ => "failed",
    };
    if args.output.output == Format::Json {
        output.json(&json!({
            "app": app, "release": opened.release, "state": state, "nodes": nodes_as_json(&end.nodes),
            "findings": findings_as_json(&end.findings), "waiting_messages": end.waiting_messages, "retired": end.retired,
        }))?;
    } else {
        print_findings(&end.findings, output)?;
        print_result(&name, state, &end, output)?;
    }
    match state {
        "failed" if end.findings.is_empty() => {
            bail!("{name} does not start, so nothing has changed for callers")
        }
        "failed" => {
            bail!("the check has found errors, so nothing has changed for callers; --force overrides it")
        }
        _ => Ok(process::EXIT_OK),
    }
}

/// Returns the final response, with the findings of an earlier one.
async fn advance(
    client: &Client,
    request: &AdvanceDeploymentRequest,
    name: &str,
    timeout: Duration,
) -> anyhow::Result<AdvanceDeploymentResponse> {
    let mut waiting = Waiting::begin(timeout);
    let mut findings = Vec::new();
    let mut phase = Phase::Staging;
    let send = async |request| client.apps().advance_deployment(request).await;
    loop {
        let step = async {
            let mut step = insist(client, "continue the deployment", &mut waiting, request, send).await?;
            findings.append(&mut step.findings);
            if !matches!(step.phase(), Phase::Staging | Phase::Confirming) {
                return anyhow::Ok(Some(AdvanceDeploymentResponse {
                    findings: std::mem::take(&mut findings),
                    ..step
                }));
            }
            if std::mem::replace(&mut phase, step.phase()) == phase {
                // The extension waits too.
                waiting.shorten_pauses();
                waiting.pause(&progress(name, &step)).await?;
            }
            Ok(None)
        };
        let step = step.await.with_context(|| match phase {
            Phase::Confirming => format!("{name} was made current, but not all nodes have confirmed that"),
            _ => format!("{name} may not be current; see 'afdg app releases {}'", request.app),
        });
        if let Some(end) = step? {
            return Ok(end);
        }
    }
}

fn progress(name: &str, step: &AdvanceDeploymentResponse) -> String {
    let loading = step.nodes.iter().filter(|node| node.state() == State::Loading).map(|node| {
        match node.problem.lines().next() {
            Some(problem) => format!("{} ({problem})", node.node),
            None => node.node.clone(),
        }
    });
    match loading.collect::<Vec<_>>().join(", ") {
        _ if !step.obstacle.is_empty() => {
            format!("waiting for the leaders of all regions: {}", step.obstacle)
        }
        nodes if nodes.is_empty() => "waiting for the nodes".to_owned(),
        nodes => format!("{name} is loading on {nodes}"),
    }
}

fn print_result(
    name: &str,
    state: &str,
    end: &AdvanceDeploymentResponse,
    output: &mut Output,
) -> std::io::Result<()> {
    match state {
        "unchanged" => output.prose(format_args!("{name} is current already"))?,
        "current" => output.prose(format_args!("{name} is current"))?,
        "checked" => return output.prose(format_args!("{name} would become current; nothing has changed")),
        _ => return Ok(()),
    }
    for (number, count) in &end.waiting_messages {
        output.prose(format_args!(
            "release {number} stays for {} that it has begun",
            counted(*count, "message")
        ))?;
    }
    if !end.retired.is_empty() {
        let numbers = Vec::from_iter(end.retired.iter().map(u32::to_string)).join(", ");
        output.prose(format_args!("retired release {numbers}, which no message needs"))?;
    }
    for node in end.nodes.iter().filter(|node| node.state() == State::Unspecified) {
        output.prose(format_args!("{} is down, and will load the release when it returns", node.node))?;
    }
    Ok(())
}

/// Returns each problem once, behind the names of its nodes. The lines of the app's code keep their form.
pub(super) fn problems(nodes: &[ReleaseOnNode]) -> Vec<String> {
    let mut by_problem = BTreeMap::<&str, Vec<&str>>::new();
    nodes
        .iter()
        .filter(|node| !node.problem.is_empty())
        .for_each(|node| by_problem.entry(&node.problem).or_default().push(&node.node));
    let shown = by_problem
        .into_iter()
        .map(|(problem, names)| format!("on {}:\n  {}", names.join(", "), problem.replace('\n', "\n  ")));
    shown.collect()
}

fn tell_problems(nodes: &[ReleaseOnNode]) {
    problems(nodes).into_iter().for_each(tell);
}

pub(super) fn print_findings(findings: &[TypeFindings], output: &mut Output) -> std::io::Result<()> {
    for found in findings.iter().filter(|found| !found.errors.is_empty() || !found.warnings.is_empty()) {
        output.line(format_args!("{}:", found.r#type))?;
        for (kind, texts) in [("error", &found.errors), ("warning", &found.warnings)] {
            texts.iter().try_for_each(|text| output.line(format_args!("  {kind}: {}", plain(text))))?;
        }
    }
    Ok(())
}

pub(super) fn findings_as_json(findings: &[TypeFindings]) -> Value {
    let all = findings.iter().map(|found| {
        json!({
            "type": found.r#type, "items_checked": found.items_checked, "workflows_checked": found.workflows_checked,
            "errors": found.errors, "warnings": found.warnings,
        })
    });
    all.collect()
}

pub(super) fn nodes_as_json(nodes: &[ReleaseOnNode]) -> Value {
    nodes
        .iter()
        .map(|node| json!({"node": node.node, "state": name_of(node.state()), "problem": node.problem}))
        .collect()
}

pub(super) fn name_of(state: State) -> &'static str {
    match state {
        State::Unspecified => "down",
        State::Loading => "loading",
        State::Stored => "stored",
        State::Running => "running",
        State::Failed => "failed",
    }
}
