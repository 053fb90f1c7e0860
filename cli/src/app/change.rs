//! `afdg app rollback`, `retire` and `remove`.

use super::{
    activation::{self, ActivationArgs, findings_as_json, print_findings},
    app_name, ask, insist, show,
};
use crate::{
    admin::waiting::Waiting,
    arguments::{ActorArgs, DryRunArgs, EndpointArgs, Format, OutputArgs},
    call::fetch_types,
    client::{Client, Purpose},
    failure::tell_prose,
    output::Output,
};
use afdg_proto::pb::admin::{OpenDeploymentRequest, RemoveAppRequest, RetireReleaseRequest};
use afdg_runtime::process;
use anyhow::ensure;
use clap::{Args, value_parser};
use serde_json::json;

#[derive(Args, Debug)]
#[command(
    mut_arg("reason", |reason| reason.required(false).default_value("rollback")),
    after_help = "Needs neither the source nor the key. Checks that the release reads today's data.
Turns and workflows finish on the release that has begun them.

Examples:
  afdg app rollback shop --reason 'wrong prices'
  afdg app rollback shop 7"
)]
pub struct RollbackArgs {
    /// Name of the app
    #[arg(value_name = "APP", value_parser = app_name)]
    app: String,
    /// Number of a kept release [default: the one that the current release has replaced]
    #[arg(value_parser = value_parser!(u32).range(1..))]
    release: Option<u32>,
    #[command(flatten)]
    activation: ActivationArgs,
}

#[derive(Args, Debug)]
#[command(after_help = "First replays a sample of the release's waiting workflows with the current code.
Deployments retire the releases that no message needs by themselves.

Example:
  afdg app retire shop 7 --reason 'its workflows may use the current code'")]
pub struct RetireArgs {
    /// Name of the app
    #[arg(value_name = "APP", value_parser = app_name)]
    app: String,
    /// Number of the release
    #[arg(value_parser = value_parser!(u32).range(1..))]
    release: u32,
    /// Retire it even if the current code can't continue its messages
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    change: DryRunArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Args, Debug)]
#[command(after_help = "Calls to the app's types then fail. Its sends, schedules and workflows wait until
a deployment or a node's program has the types again.

Example:
  afdg app remove shop --reason 'moved into the app store'")]
pub struct RemoveArgs {
    /// Name of the app
    #[arg(value_name = "APP", value_parser = app_name)]
    app: String,
    #[command(flatten)]
    change: ActorArgs,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub async fn rollback(args: RollbackArgs, output: &mut Output) -> anyhow::Result<u8> {
    let RollbackArgs { app, release, activation: args } = args;
    let (actor, reason) = args.change.clone().checked()?;
    let client = Client::connect(&args.endpoint).await?;
    // With a number, a repeated request can't go back twice. Without any, the grid explains why there is none.
    let release = match release {
        Some(number) => number,
        None => show::fetch(&client, &app).await?.first().map_or(0, |known| known.previous),
    };
    let request = OpenDeploymentRequest {
        app: app.clone(),
        release,
        force: args.force,
        dry_run: args.dry_run,
        actor,
        reason,
        ..Default::default()
    };
    let send = async |request| client.apps().open_deployment(request).await;
    let opened =
        insist(&client, &format!("roll {app} back"), &mut Waiting::begin(args.timeout), &request, send)
            .await?;
    activation::finish(&client, &app, &opened, &args, output).await
}

pub async fn retire(args: RetireArgs, output: &mut Output) -> anyhow::Result<u8> {
    let RetireArgs { app, release, force, change, endpoint, output: OutputArgs { output: format } } = args;
    let dry_run = change.dry_run;
    let (actor, reason) = change.checked()?;
    let client = Client::connect(&endpoint).await?;
    let name = format!("release {release} of {app}");
    let request = RetireReleaseRequest { app: app.clone(), release, force, dry_run, actor, reason };
    let send = async |request| client.apps().retire_release(request).await;
    let done = ask(&client, &format!("retire {name}"), Purpose::Change, request, send).await?;
    let is_accepted = force || done.findings.iter().all(|found| found.errors.is_empty());
    if format == Format::Json {
        let findings = findings_as_json(&done.findings);
        output.json(
            &json!({"app": app, "release": release, "is_retired": done.is_retired, "findings": findings}),
        )?;
    } else {
        print_findings(&done.findings, output)?;
        if is_accepted {
            output.prose(format_args!("{name} {} retired", if dry_run { "would be" } else { "is" }))?;
        }
    }
    ensure!(
        is_accepted,
        "the current code can't continue the messages of {name}, so it stays; --force retires it anyway"
    );
    Ok(process::EXIT_OK)
}

pub async fn remove(args: RemoveArgs, output: &mut Output) -> anyhow::Result<u8> {
    let RemoveArgs { app, change, endpoint, output: OutputArgs { output: format } } = args;
    let (actor, reason) = change.checked()?;
    let client = Client::connect(&endpoint).await?;
    let adopted = adopted_types(&client, &app).await;
    let send = async |request| client.apps().remove_app(request).await;
    ask(
        &client,
        &format!("remove {app}"),
        Purpose::Change,
        RemoveAppRequest { app: app.clone(), actor, reason },
        send,
    )
    .await?;
    match format {
        Format::Json => output.json(&json!({"app": app, "state": "removed"}))?,
        Format::Table => output.prose(format_args!("{app} is removed; the data of its agents stays"))?,
    }
    for name in adopted {
        tell_prose(format_args!(
            "warning: the nodes' own code has {name} too, and handles its messages again"
        ));
    }
    Ok(process::EXIT_OK)
}

/// Returns the app's types that a node's own program hosts too, or none if the caller may not list types.
async fn adopted_types(client: &Client, app: &str) -> Vec<String> {
    let Ok(types) = fetch_types(client).await else { return Vec::new() };
    let adopted =
        types.all().iter().filter(|one| one.app == app && one.release > 0 && !one.versions.is_empty());
    adopted.map(|one| one.name.clone()).collect()
}
