//! `afdg top`: a live view of nodes, the busiest regions and agents, and recent errors.

mod screen;
mod view;

use super::{check_names, gaps::Gaps, topology};
use crate::{
    arguments::{EndpointArgs, Format, OutputArgs, duration},
    client::{CallFailure, Client, response_of_read},
    output::Output,
};
use afdg_proto::pb::admin::GetActivityRequest;
use afdg_runtime::{Clock, SystemClock, process};
use anyhow::Context;
use clap::Args;
use futures::StreamExt;
use screen::{Event, Screen};
use std::{pin::pin, time::Duration};
use tokio::time::timeout;
use view::Snapshot;

/// Timeout for the rates. The extension reports silent regions before it ends.
const ACTIVITY_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the list of nodes. The rest of the view works without the catalog.
const NODES_TIMEOUT: Duration = Duration::from_secs(3);
/// Each update queries all regions.
const INTERVAL_MIN: Duration = Duration::from_millis(100);

#[derive(Args, Debug)]
#[command(after_help = "Examples:
  afdg top
  afdg top --type bank.v1.Account
  afdg top --once --limit 50
  afdg top -o json | jq '.agents[0]'

Press q to quit. In a pipe and with -o json, prints one snapshot like --once. \
The exit code is then 1 if a region does not respond.

Rates are averages over the last 5 to 10 seconds. \
They may be too low for agents with less than 1 % of their region's messages.")]
pub struct TopArgs {
    /// Only messages to agents of this type
    #[arg(long = "type", value_name = "TYPE", default_value = "", hide_default_value = true)]
    agent_type: String,
    /// Print one snapshot and exit
    #[arg(long)]
    once: bool,
    /// Time between updates, at least 100ms
    #[arg(long, default_value = "1s", value_parser = interval, allow_hyphen_values = true)]
    interval: Duration,
    /// Maximum number of rows in each table, up to 1000
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    limit: u32,
    #[command(flatten)]
    endpoint: EndpointArgs,
    #[command(flatten)]
    output: OutputArgs,
}

fn interval(text: &str) -> Result<Duration, String> {
    let interval = duration(text)?;
    if interval < INTERVAL_MIN { Err(format!("the minimum is {INTERVAL_MIN:?}")) } else { Ok(interval) }
}

pub async fn run(args: TopArgs, output: &mut Output) -> anyhow::Result<u8> {
    let client = Client::connect(&args.endpoint).await?;
    check_names(&client, "", &args.agent_type, "").await?;
    let snapshot = fetch(&client, &args).await?;
    match args.output.output {
        Format::Json => output.json(&snapshot.as_json())?,
        Format::Table if args.once || !Screen::is_available() => {
            snapshot.print(args.limit as usize, output)?
        }
        Format::Table => return watch(&client, &args, snapshot).await,
    }
    Gaps::of(&snapshot.activity).check()
}

/// Updates the view until the user quits. Keys and resizes are handled while a request waits.
async fn watch(client: &Client, args: &TopArgs, mut snapshot: Snapshot) -> anyhow::Result<u8> {
    // The channel reconnects by itself.
    let mut updates = pin!(futures::stream::repeat(()).then(|()| async {
        tokio::time::sleep(args.interval).await;
        fetch(client, args).await
    }));
    let mut screen = Screen::open().context("can't control the terminal; use --once")?;
    loop {
        screen.draw(|terminal, height| snapshot.frame(args.limit as usize, terminal, height))?;
        tokio::select! {
            Some(update) = updates.next() => match update {
                Ok(update) => snapshot = update,
                Err(error) => snapshot.failure = Some(cause(&error)),
            },
            event = screen.next_event() => match event? {
                Event::Redraw => {}
                Event::Quit => return Ok(process::EXIT_OK),
            },
        }
    }
}

/// Returns an error without the details that would fill the screen.
fn cause(error: &anyhow::Error) -> String {
    error.downcast_ref::<CallFailure>().map_or_else(|| error.to_string(), |failure| failure.message.clone())
}

async fn fetch(client: &Client, args: &TopArgs) -> anyhow::Result<Snapshot> {
    let mut request = tonic::Request::new(GetActivityRequest {
        r#type: args.agent_type.clone(),
        limit: args.limit,
        page_token: String::new(),
    });
    request.set_timeout(ACTIVITY_TIMEOUT);
    let mut agents = client.agents();
    let (activity, nodes) =
        tokio::join!(agents.get_activity(request), timeout(NODES_TIMEOUT, topology::nodes(client)));
    Ok(Snapshot {
        at_ms: SystemClock.now_ms(),
        activity: response_of_read(activity, client, "read the activity")?,
        nodes: nodes.ok().and_then(Result::ok),
        failure: None,
    })
}
