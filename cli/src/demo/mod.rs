//! `afdg demo`: a shop with thousands of customers. Each customer is an agent, and each purchase a message.
//!
//! The demo sends all purchases to a grid. If it has started the grid itself, it stops the node that leads
//! most regions on the way. At the end, it reads the summary of every agent: count, total and dates must
//! match the input exactly.

mod cells;
mod check;
mod failover;
mod feed;
mod made_up;
mod messages;
mod money;
mod persistent;
mod print;
mod purchases;
mod report;
mod sheet;

use crate::{
    arguments::{Format, IdentityArgs, OutputArgs},
    client::{Client, Pipe},
    environment,
    failure::{tell, usage},
    output::Output,
    server::agents,
};
use afdg_dev_grid::{DevGrid, DevGridOptions, Probe};
use afdg_program::dev;
use afdg_runtime::{Entropy, SystemEntropy, process};
use afdg_types::limits::PIPE_IN_FLIGHT_CALLS_MAX;
use clap::Args;
use feed::Names;
use indicatif::{ProgressBar, ProgressState, ProgressStyle};
use persistent::Persistent;
use purchases::Purchases;
use report::{Facts, Report};
use std::{fmt, path::PathBuf, time::Instant};
use tokio::sync::watch;

/// Maximum length of `--key-prefix`. Leaves room for the customer's id in the agent's key.
const KEY_PREFIX_BYTES_MAX: usize = 200;

#[derive(Args, Debug)]
#[command(after_help = "The file has the columns ID, Date and Amount, in any order and among others: the
customer, the date as YYYYMMDD or YYYY-MM-DD, and an amount with up to 2
decimals. Commas, semicolons or tabs separate them. The exit code is 0 only if
every agent's data matches the input exactly.

Examples:
  afdg demo
  afdg demo --file purchases.csv
  afdg demo --file purchases.csv --print
  afdg demo --customers 20000 --purchases 60000 --seed 7 -o json
  afdg demo --endpoint http://127.0.0.1:7400 --key-prefix monday")]
pub struct DemoArgs {
    /// File with purchases [default: generated purchases]
    #[arg(long, value_name = "CSV", conflicts_with_all = ["customers", "purchases", "seed"])]
    file: Option<PathBuf>,
    /// Number of generated customers
    #[arg(long, default_value_t = 2_000)]
    customers: u32,
    /// Number of generated purchases
    #[arg(long, default_value_t = 6_000)]
    purchases: u32,
    /// Seed for generated purchases
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Only print the purchases, for 'afdg topic publish': the customer, a tab and JSON
    #[arg(long, conflicts_with_all = ["in_flight", "key_prefix", "top", "no_failover", "output"])]
    print: bool,
    /// Number of messages in flight, up to 4096, each to another customer
    #[arg(long, default_value_t = 256, value_parser = in_flight)]
    in_flight: usize,
    /// Prefix of the agents' keys; repeating a run with its prefix has no second effect [default: random]
    #[arg(long, value_name = "TEXT")]
    key_prefix: Option<String>,
    /// Number of customers to show, by total
    #[arg(long, default_value_t = 5, value_name = "N")]
    top: usize,
    /// Address of the grid to use [default: a new development grid]
    #[arg(long, env = environment::ENDPOINT, value_name = "URL")]
    endpoint: Option<String>,
    #[command(flatten)]
    identity: IdentityArgs,
    /// Don't stop a region node during the run
    #[arg(long)]
    no_failover: bool,
    /// Filter for the log of the new grid, such as 'warn,afdg_router=debug'
    #[arg(long, env = environment::LOG, default_value = "error,openraft=off", value_name = "FILTER")]
    log: String,
    #[command(flatten)]
    output: OutputArgs,
}

fn in_flight(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(number) if (1..=PIPE_IN_FLIGHT_CALLS_MAX).contains(&number) => Ok(number),
        _ => Err(format!("expected a number from 1 to {PIPE_IN_FLIGHT_CALLS_MAX}")),
    }
}

pub async fn run(args: DemoArgs, output: &mut Output) -> anyhow::Result<u8> {
    let (input, purchases) = read_input(&args)?;
    if args.print {
        print::print(&purchases, output)?;
        return Ok(process::EXIT_OK);
    }
    let key_prefix = key_prefix(args.key_prefix.as_deref())?;
    tell(format_args!(
        "{} purchases of {} customers: {input}",
        crate::output::grouped(u64::from(purchases.rows)),
        crate::output::grouped(purchases.customers.len() as u64)
    ));
    let work = Work { purchases: &purchases, in_flight: args.in_flight, top: args.top };
    let report = match &args.endpoint {
        Some(endpoint) => {
            let client = Client::connect_to(endpoint, &args.identity.or_environment()).await?;
            tokio::select! {
                report = work.feed_and_check(&client, None, input, key_prefix) => report,
                signal = process::termination() => return signal.map_err(Into::into).and_then(|()| stopped()),
            }
        }
        None => {
            if let Err(why) = process::init_tracing(&args.log, false) {
                return usage(why);
            }
            work.on_own_grid(input, key_prefix, args.no_failover).await?
        }
    };
    // The exit code depends only on the report, even if the reader has closed the pipe.
    match args.output.output {
        Format::Json => output.json(&report)?,
        Format::Table => report.print(output)?,
    }
    Ok(if report.exact { process::EXIT_OK } else { process::EXIT_FAILED })
}

/// The parameters of a run that don't depend on the grid.
struct Work<'a> {
    purchases: &'a Purchases,
    in_flight: usize,
    top: usize,
}

impl Work<'_> {
    async fn on_own_grid(
        &self,
        input: String,
        key_prefix: String,
        no_failover: bool,
    ) -> anyhow::Result<Report> {
        tell("starting a development grid ...");
        let options = DevGridOptions::new(agents::examples(), Probe::COUNTER);
        let mut grid = tokio::select! {
            grid = DevGrid::start(options) => grid.map_err(dev::failure)?,
            signal = process::termination() => return signal.map_err(Into::into).and_then(|()| stopped()),
        };
        let size = grid.size();
        let client = Client::connect_to(&grid.endpoint(), &IdentityArgs::default()).await?;
        let own = (!no_failover).then_some(&mut grid);
        let report = tokio::select! {
            report = self.feed_and_check(&client, own, input, key_prefix) => Some(report),
            signal = process::termination() => signal.map(|()| None)?,
        };
        // Also after a signal, so that the grid deletes its data.
        grid.stop().await;
        let Some(mut report) = report else { return stopped() };
        report.grid = format!("new development grid: {size}");
        Ok(report)
    }

    /// Sends all purchases and checks the agents. `own` is the grid, if its servers may be stopped.
    async fn feed_and_check(
        &self,
        client: &Client,
        own: Option<&mut DevGrid>,
        input: String,
        key_prefix: String,
    ) -> Report {
        let names = Names { key_prefix: key_prefix.clone() };
        let calls = Persistent::new(Pipe::new(client));
        let recorded = watch::Sender::new(0);
        let rows = u64::from(self.purchases.rows);
        let watching = tokio::spawn(follow(progress_bar(rows, "recorded"), recorded.subscribe()));
        let half_way = failover::half_way(own, rows, recorded.subscribe());
        let feed = feed::feed(self.purchases, &names, &calls, self.in_flight, recorded);
        let (fed, failover) = tokio::join!(feed, half_way);
        watching.abort();
        let start = Instant::now();
        let checked = check::check(self.purchases, &names, &calls, self.in_flight).await;
        Report::of(Facts {
            grid: client.endpoint().to_owned(),
            input,
            key_prefix,
            purchases: self.purchases,
            fed,
            checked,
            check_elapsed: start.elapsed(),
            retries: calls.retries(),
            unknown_outcomes: calls.unknown_outcomes(),
            failover,
            top: self.top,
        })
    }
}

fn stopped<T>() -> anyhow::Result<T> {
    anyhow::bail!("stopped by a signal; nothing was checked")
}

/// Returns the name of the input and the purchases.
fn read_input(args: &DemoArgs) -> anyhow::Result<(String, Purchases)> {
    let Some(file) = &args.file else {
        let csv = made_up::csv(args.customers, args.purchases, args.seed)?;
        let name = format!("generated from seed {}", args.seed);
        let purchases = purchases::read(&name, csv.as_bytes())?;
        return Ok((name, purchases));
    };
    let name = file.display().to_string();
    match std::fs::File::open(file) {
        Ok(opened) => Ok((name.clone(), purchases::read(&name, opened)?)),
        Err(error) => usage(format!("can't open the file {name}: {error}")),
    }
}

fn key_prefix(given: Option<&str>) -> anyhow::Result<String> {
    let Some(prefix) = given else {
        return Ok(format!("run-{:08x}", SystemEntropy.random_u64() as u32));
    };
    if prefix.len() > KEY_PREFIX_BYTES_MAX || prefix.chars().any(char::is_control) {
        return usage(format!(
            "--key-prefix must have at most {KEY_PREFIX_BYTES_MAX} bytes and no control characters"
        ));
    }
    Ok(prefix.to_owned())
}

/// Returns a progress bar. It is visible only if standard error is a terminal.
fn progress_bar(length: u64, what: &str) -> ProgressBar {
    let bar = ProgressBar::new(length);
    let shape = format!("{{wide_bar}} {{human_pos}}/{{human_len}} {what}, {{rate}}/s, {{eta}} left");
    match ProgressStyle::with_template(&shape) {
        Ok(style) => {
            bar.with_style(style.with_key("rate", |state: &ProgressState, out: &mut dyn fmt::Write| {
                // The callback can't return an error, and writing to a string does not fail.
                let _ = write!(out, "{}", crate::output::grouped(state.per_sec() as u64));
            }))
        }
        Err(_) => bar,
    }
}

async fn follow(bar: ProgressBar, mut recorded: watch::Receiver<u64>) {
    const LOOK_MS: u64 = 100;
    while recorded.changed().await.is_ok() {
        bar.set_position(*recorded.borrow_and_update());
        tokio::time::sleep(std::time::Duration::from_millis(LOOK_MS)).await;
    }
}

#[cfg(test)]
mod tests;
