//! `afdg bench --indexes`: what an index on the counters' values costs updates, and saves searches.

use super::{
    BenchArgs,
    grid::Grid,
    measurement::{ACTOR, REASON, ROUNDS, sort_to_median, spread, update_busily},
    workload::{self, COUNTER},
};
use crate::{
    arguments::Format,
    client::Client,
    failure::tell,
    output::{Output, Table, grouped},
};
use afdg_client::internal::Pages;
use afdg_example_counter::v1::AddRequest;
use afdg_proto::pb::{
    admin::{CreateIndexRequest, DropIndexRequest, ListIndexesRequest},
    v1::{CallRequest, FindRequest},
};
use anyhow::{Context, ensure};
use prost::Message;
use serde::Serialize;
use std::time::{Duration, Instant};

const PATH: &str = "value";
/// Number of counters that a search finds.
const WANTED: u64 = 100;
/// The value of these counters. All others have positive ones.
const WANTED_VALUE: i64 = -1;
/// Maximum number of counters while updates are compared. The index of so few is built, or deleted, within the warm-up of a run.
const UPDATED_AGENTS_MAX: u64 = 10_000;
const SCANS: usize = 3;
const INDEXED_SEARCHES: usize = 101;
const PAGE_SIZE: u32 = 1_000;
/// Interval at which the progress of a build is checked.
const CHECK_EVERY: Duration = Duration::from_millis(20);
const BUILD_TIME_MAX: Duration = Duration::from_secs(3_600);

/// The results, as printed.
#[derive(Serialize)]
struct Figures {
    /// Median of `round_ratios`.
    update_ratio: f64,
    /// The rate of updates with the index, divided by that without it, in ascending order.
    round_ratios: [f64; ROUNDS],
    /// Number of counters during the searches and the build.
    agents: u64,
    /// Median time of a search without the index.
    scan_ms: f64,
    /// Median time of a search with the index.
    indexed_ms: f64,
    /// `scan_ms`, divided by `indexed_ms`.
    find_speedup: f64,
    build_seconds: f64,
}

/// Measures a new grid and prints the results.
pub async fn run(args: &BenchArgs, grid: &Grid, output: &mut Output) -> anyhow::Result<()> {
    let client = &grid.connect().await?;
    let others = args.agents.saturating_sub(WANTED).max(1);
    let mut round_ratios = compare_updates(client, args, others.min(UPDATED_AGENTS_MAX), grid).await?;

    tell(format_args!("creating {} agents ...", grouped(others + WANTED)));
    workload::fill(client, COUNTER, others).await?;
    create_wanted(client).await?;
    let scan_ms = measure_searches(client, SCANS, false).await?;
    let start = Instant::now();
    build_index(client).await?;
    let build_seconds = start.elapsed().as_secs_f64();
    let indexed_ms = measure_searches(client, INDEXED_SEARCHES, true).await?;

    let figures = Figures {
        update_ratio: sort_to_median(&mut round_ratios),
        round_ratios,
        agents: others + WANTED,
        scan_ms,
        indexed_ms,
        find_speedup: scan_ms / indexed_ms,
        build_seconds,
    };
    if args.output.output == Format::Json {
        output.json_line(&figures)?;
    } else {
        output.table(&figures.table())?;
    }
    Ok(())
}

/// Returns the ratios of the rounds. Each creates or drops the index between its two runs, so none is left at the end.
async fn compare_updates(
    client: &Client,
    args: &BenchArgs,
    agents: u64,
    grid: &Grid,
) -> anyhow::Result<[f64; ROUNDS]> {
    workload::fill(client, COUNTER, agents).await?;
    let mut ratios = [0.0; ROUNDS];
    for (round, ratio) in ratios.iter_mut().enumerate() {
        let has_index = round % 2 == 1;
        let before = update_busily(client, args, agents, grid).await?.rate_per_s;
        if has_index {
            drop_index(client).await?;
        } else {
            build_index(client).await?;
        }
        let after = update_busily(client, args, agents, grid).await?.rate_per_s;
        *ratio = if has_index { before / after } else { after / before };
    }
    Ok(ratios)
}

/// Creates the index, and waits until all regions have built it.
async fn build_index(client: &Client) -> anyhow::Result<()> {
    tell("building the index ...");
    let [r#type, path, actor, reason] = [COUNTER, PATH, ACTOR, REASON].map(str::to_owned);
    let request = CreateIndexRequest { r#type, path, actor, reason };
    client.indexes().create_index(request).await.context("can't create the index")?;
    let give_up = Instant::now() + BUILD_TIME_MAX;
    loop {
        let listed = client.indexes().list_indexes(ListIndexesRequest::default()).await;
        let indexes = listed.context("can't list the indexes")?.into_inner().indexes;
        if indexes.first().is_some_and(|index| index.regions > 0 && index.regions_built == index.regions) {
            return Ok(());
        }
        ensure!(Instant::now() < give_up, "the index is not built after {BUILD_TIME_MAX:?}: {indexes:?}");
        tokio::time::sleep(CHECK_EVERY).await;
    }
}

async fn drop_index(client: &Client) -> anyhow::Result<()> {
    tell("dropping the index ...");
    let [r#type, path, actor, reason] = [COUNTER, PATH, ACTOR, REASON].map(str::to_owned);
    let request = DropIndexRequest { r#type, path, actor, reason };
    client.indexes().drop_index(request).await.map(drop).context("can't drop the index")
}

async fn create_wanted(client: &Client) -> anyhow::Result<()> {
    for number in 0..WANTED {
        let counter = format!("wanted-{number}");
        let call = CallRequest {
            agent: format!("{COUNTER}/{counter}"),
            method: "Add".to_owned(),
            request: AddRequest { counter, delta: WANTED_VALUE }.encode_to_vec().into(),
            ..Default::default()
        };
        client.grid().call(call).await.context("can't create the counters")?;
    }
    Ok(())
}

/// Returns the median time of `count` searches, in milliseconds. Fails unless the use of the index is as expected.
async fn measure_searches(client: &Client, count: usize, expects_index: bool) -> anyhow::Result<f64> {
    let mut times_ms = Vec::new();
    for _ in 0..count {
        let start = Instant::now();
        let is_indexed = find_wanted(client).await?;
        times_ms.push(start.elapsed().as_secs_f64() * 1_000.0);
        ensure!(is_indexed == expects_index, "a search has is_indexed = {is_indexed}; expected the opposite");
    }
    let median_ms = sort_to_median(&mut times_ms);
    tell(format_args!(
        "search {} the index: {median_ms:.1} ms",
        if expects_index { "with" } else { "without" }
    ));
    Ok(median_ms)
}

/// Reads all pages of one search. Returns `true` if an index has answered all of them.
async fn find_wanted(client: &Client) -> anyhow::Result<bool> {
    let mut pages = Pages::new(FindRequest {
        r#type: COUNTER.to_owned(),
        conditions: vec![format!("{PATH} = {WANTED_VALUE}")],
        page_size: PAGE_SIZE,
        ..Default::default()
    });
    let fetch = async |request| client.grid().find(request).await.map(tonic::Response::into_inner);
    let (mut found, mut is_indexed) = (0, true);
    while let Some(page) = pages.next(fetch).await.context("a search has failed")? {
        found += page.keys.len() as u64;
        is_indexed &= page.is_indexed;
    }
    ensure!(found == WANTED, "a search has found {found} agents instead of {WANTED}");
    Ok(is_indexed)
}

impl Figures {
    fn table(&self) -> Table {
        let agents = format!("{} agents", grouped(self.agents));
        let found = format!("{WANTED} of {agents}");
        let mut table = Table::new(&["MEASUREMENT", "#RESULT", "DETAILS"]);
        for (name, result, details) in [
            ("indexed / plain updates", format!("{:.2}", self.update_ratio), spread(self.round_ratios)),
            ("ms to find by a scan", format!("{:.1}", self.scan_ms), found.clone()),
            ("ms to find by the index", format!("{:.1}", self.indexed_ms), found),
            ("scan / index", format!("{:.1}", self.find_speedup), "ratio of the medians".to_owned()),
            ("s to build the index", format!("{:.2}", self.build_seconds), agents),
        ] {
            table.row([name.to_owned(), result, details]);
        }
        table
    }
}
