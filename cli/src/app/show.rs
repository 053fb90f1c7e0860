//! `afdg app list`, `releases` and `check`.

use super::{
    activation::{name_of, nodes_as_json, problems},
    app_name, ask,
};
use crate::{
    admin::listing::Listing,
    arguments::{EndpointArgs, Format, ListArgs, OutputArgs},
    client::{Client, Purpose},
    output::{Output, Table, Tone, bytes, counted, grouped, or_dash, utc},
};
use afdg_program::apps::Machine;
use afdg_proto::pb::admin::{App, DescribeAppRequest, ListAppsRequest, Release, release_on_node::State};
use afdg_releases::Manifest;
use afdg_runtime::process;
use anyhow::ensure;
use clap::Args;
use serde_json::{Value, json};

#[derive(Args, Debug)]
#[command(after_help = "WAITING counts the turns, workflows, retried sends and dead letters that a
release has begun. A stored release starts a worker when one of them needs it.

Example:
  afdg app releases shop")]
pub struct ReleasesArgs {
    /// Name of the app
    #[arg(value_name = "APP", value_parser = app_name)]
    app: String,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Args, Debug)]
#[command(after_help = "Run this in a new image of the region nodes, before they get it. Exits with 1 if
it lacks the processor, the C library or the interpreter of a kept release.")]
pub struct CheckArgs {
    #[command(flatten)]
    endpoint: EndpointArgs,
}

/// Returns all apps, or the one with this name and with its manifests.
pub async fn fetch(client: &Client, app: &str) -> anyhow::Result<Vec<App>> {
    let send = async |request| client.apps().list_apps(request).await;
    Ok(ask(client, "list the apps", Purpose::Read, ListAppsRequest { app: app.to_owned() }, send).await?.apps)
}

pub async fn list(args: ListArgs, output: &mut Output) -> anyhow::Result<u8> {
    let apps = fetch(&Client::connect(&args.endpoint).await?, "").await?;
    let listing = Listing::lines(&table, &as_json).when_empty("none found; see 'afdg deploy --help'");
    listing.print(apps, args.output.output, output)
}

fn table(apps: &[App]) -> Table {
    Table::of(apps.iter().map(|app| (app, app.releases.iter().find(|release| release.number == app.current))))
        .column("APP", |(app, _)| &app.name)
        .column("#RELEASE", |(_, current)| or_dash(current.map(|release| release.number)))
        .column("DEPLOYED", |(_, current)| {
            current.map_or("being deployed".to_owned(), |release| utc(release.at_ms))
        })
        .column("BY?", |(_, current)| or_dash(current.map(|release| &release.actor)))
        .column("TYPES", |(_, current)| or_dash(current.map(|release| release.types.join(", "))))
        .build()
}

pub async fn releases(args: ReleasesArgs, output: &mut Output) -> anyhow::Result<u8> {
    let client = Client::connect(&args.endpoint).await?;
    let send = async |request| client.apps().describe_app(request).await;
    let described =
        ask(&client, "list the releases", Purpose::Read, DescribeAppRequest { app: args.app }, send).await?;
    let app = described.app.unwrap_or_default();
    match args.output.output {
        Format::Json => output.json(&as_json(&app))?,
        Format::Table => print_releases(&app, output)?,
    }
    let is_counted = app.releases.iter().all(|release| release.waiting_messages.is_some());
    ensure!(
        is_counted,
        "the result is incomplete: a region has not counted its waiting messages; see 'afdg status'"
    );
    Ok(process::EXIT_OK)
}

pub async fn check(args: CheckArgs, output: &mut Output) -> anyhow::Result<u8> {
    let client = Client::connect(&args.endpoint).await?;
    let machine = Machine::probe().await.map_err(anyhow::Error::msg)?;
    let mut checked = 0;
    let mut unfit = 0;
    for name in fetch(&client, "").await?.into_iter().map(|app| app.name) {
        for release in fetch(&client, &name).await?.into_iter().flat_map(|app| app.releases) {
            checked += 1;
            let fits = async { machine.interpreter_for(&Manifest::decode(&release.manifest)?).await };
            if let Err(why) = fits.await {
                unfit += 1;
                output.prose(format_args!("release {} of {name}: {why}", release.number))?;
            }
        }
    }
    ensure!(
        unfit == 0,
        "{} can't run here; keep the old interpreter in the image until they are retired",
        counted(unfit, "kept release")
    );
    output.prose(format_args!("checked {}: all can run here", counted(checked, "kept release")))?;
    Ok(process::EXIT_OK)
}

fn print_releases(app: &App, output: &mut Output) -> std::io::Result<()> {
    let table = Table::of(app.releases.iter().rev())
        .column("#RELEASE", |release| release.number)
        .column("STATE", |release| state_of(release, app))
        .column("NODES", nodes_by_state)
        .tinted(|release| Tone::bad_if(release.nodes.iter().any(|node| node.state() == State::Failed)))
        .column("#WAITING", |release| release.waiting_messages.map_or_else(|| "?".to_owned(), grouped))
        .column("DEPLOYED?", |release| utc(release.at_ms))
        .column("REASON", |release| &release.reason)
        .column("BY?", |release| &release.actor)
        .column("#SIZE?", |release| bytes(release.bytes))
        .build();
    output.table(&table)?;
    for release in app.releases.iter().rev() {
        problems(&release.nodes)
            .iter()
            .try_for_each(|problem| output.line(format_args!("\nrelease {} {problem}", release.number)))?;
    }
    Ok(())
}

fn nodes_by_state(release: &Release) -> String {
    let states = [State::Running, State::Stored, State::Loading, State::Failed, State::Unspecified];
    let counts = states.into_iter().filter_map(|state| {
        let count = release.nodes.iter().filter(|node| node.state() == state).count();
        (count > 0).then(|| format!("{count} {}", name_of(state)))
    });
    Vec::from_iter(counts).join(", ")
}

fn state_of(release: &Release, app: &App) -> &'static str {
    match release.number {
        number if number == app.current => "current",
        number if number == app.deploying => "deploying",
        number if number == app.previous => "previous",
        _ => "kept",
    }
}

fn as_json(app: &App) -> Value {
    let releases = app.releases.iter().map(|release| {
        json!({
            "release": release.number, "state": state_of(release, app), "types": release.types, "actor": release.actor,
            "reason": release.reason, "at_ms": release.at_ms, "bytes": release.bytes,
            "waiting_messages": release.waiting_messages, "nodes": nodes_as_json(&release.nodes),
        })
    });
    json!({"app": app.name, "current": (app.current > 0).then_some(app.current), "releases": Value::from_iter(releases)})
}
