//! Handlers that crash their region node, and paused handlers.
//!
//! The region nodes must host the agent that crashes. So they run this program, with the name of the test as its filter.

use crate::{operators::afdg::Afdg, processes::AFDG};
use afdg_agent::NativeHost;
use afdg_dev_grid::{PortClaims, free_addresses};
use afdg_process::{Settings, read_file};
use afdg_region_node::process::{resolve, serve};
use afdg_runtime::World;
use afdg_tests::{
    PATIENCE, eventually,
    hazard::hazard,
    processes::{Options, Place, Processes, Server},
};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::{ffi::OsString, path::Path, sync::Arc, time::Duration};

const TYPE: &str = "hazard.v1.Hazard";
const REASON: &str = "--reason=a test";

#[tokio::test(flavor = "multi_thread")]
async fn a_handler_that_raises_a_fatal_signal_costs_one_restart() -> Result<()> {
    let Some(mut grid) = Grid::start().await? else { return Ok(()) };
    let afdg = grid.afdg()?;
    let (agent, recurse) = (agent("deep"), request("RECURSE", json!({})));
    let call = ["call", &agent, "Run", &recurse];
    assert_eq!(grid.restarts_during(afdg.fails_with(&call, 1, &["stack overflow"])).await?, 1);
    assert_eq!(grid.restarts_during(afdg.fails_with(&call, 1, &["quarantined"])).await?, 0, "a new id");
    assert_eq!(count_in(&afdg.well(&["call", &agent, "Run"]).await?)?, 1, "another request");

    let crash = afdg.status().await?["quarantines"][0].clone();
    let text = |field: &str| crash[field].as_str().unwrap_or_default();
    let log = grid.processes.log(text("node"));
    let line =
        log.lines().find(|line| line.contains("has crashed this node")).context("no line in the log")?;
    assert!([&agent, "Run", text("message_id")].iter().all(|part| line.contains(part)), "{line}");
    afdg.fails_with(&["errors", "-o", "json"], 0, &[&agent, "HANDLER_CRASHED", text("message_id")]).await?;

    let send = async {
        send_crash(&afdg, &self::agent("sent"), &request("ABORT", json!({}))).await?;
        eventually(async || {
            afdg.fails_with(&["dead-letter", "list", "-o", "json"], 0, &["HANDLER_CRASHED"]).await
        })
        .await
    };
    assert_eq!(grid.restarts_during(send).await?, 1);

    let read = ["call", &agent, "Read", &request("ALLOCATE", json!({}))];
    assert_eq!(grid.restarts_during(afdg.fails_with(&read, 1, &["failed allocation"])).await?, 1);

    let caller = ["call", &self::agent("caller"), "Run", &request("FAULT", json!({"calls": "callee"}))];
    assert_eq!(
        grid.restarts_during(afdg.fails_with(&caller, 1, &["stuck", "invalid memory access"])).await?,
        1
    );
    assert_eq!(count(&afdg, "callee").await?, 1);

    afdg.fails_with(&["type", "resume", TYPE, REASON], 0, &["stay quarantined: 4"]).await?;
    afdg.well(&["agent", "resume", &agent, "--forget-crashes", REASON]).await?;
    afdg.fails_with(&["type", "resume", TYPE, REASON], 0, &["stay quarantined: 2"]).await?;
    grid.processes.end();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_catalog_server_does_not_keep_a_crash_from_being_reported() -> Result<()> {
    let Some(mut grid) = Grid::with_catalogs(3).await? else { return Ok(()) };
    let (afdg, agent) = (grid.afdg()?, agent("deep"));
    grid.processes.freeze("catalog-1")?;
    // A pause shows when the catalog has a leader, and the nodes get their routes from the other servers.
    eventually(async || afdg.well(&["type", "pause", TYPE, REASON]).await).await?;
    for other in (0..20).map(|key| self::agent(&key.to_string())) {
        eventually(async || afdg.fails_with(&["call", &other, "Read"], 1, &["is paused"]).await).await?;
    }
    afdg.well(&["type", "resume", TYPE, REASON]).await?;
    eventually(async || afdg.well(&["call", &agent, "Run"]).await).await?;

    afdg.fails_with(&["call", &agent, "Run", &request("ABORT", json!({}))], 1, &["quarantined"]).await?;
    let nodes = grid.processes.names_of("node");
    let crashed = nodes.iter().filter(|node| grid.processes.log(node).contains("has crashed this node"));
    assert_eq!(crashed.count(), 1);
    grid.processes.end();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handler_that_gets_its_process_killed_costs_at_most_three_restarts_and_its_neighbour_is_not_blamed()
-> Result<()> {
    let Some(mut grid) = Grid::start().await? else { return Ok(()) };
    let afdg = grid.afdg()?;
    // The tag puts both agents on one node, where the innocent handler is running whenever the other one kills it.
    let (guilty, innocent) = (agent("{a}guilty"), agent("{a}innocent"));
    let both = async {
        afdg.well(&["agent", "pause", &guilty, REASON]).await?;
        afdg.well(&["send", &innocent, "Run", &request("UNSPECIFIED", json!({"busy_ms": 3000}))]).await?;
        afdg.well(&["send", &guilty, "Run", &request("KILL", json!({"busy_ms": 200}))]).await?;
        afdg.well(&["agent", "resume", &guilty, REASON]).await?;
        eventually(async || afdg.fails_with(&["dead-letter", "list", "-o", "json"], 0, &[&guilty]).await)
            .await?;
        until_count(&afdg, "{a}innocent", 1).await
    };
    let restarts = grid.restarts_during(both).await?;
    assert!((2..=3).contains(&restarts), "{restarts} restarts");
    let quarantines = afdg.status().await?["quarantines"].clone();
    assert_eq!((&quarantines[0]["agent"], &quarantines[1]), (&json!(guilty), &Value::Null));
    grid.processes.end();
    Ok(())
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn a_handler_that_uses_up_the_memory_costs_at_most_three_restarts() -> Result<()> {
    let Some(mut grid) = Grid::start().await? else { return Ok(()) };
    let (afdg, hog) = (grid.afdg()?, agent("hog"));
    let send = async {
        send_crash(&afdg, &hog, &request("EXHAUST", json!({"busy_ms": 100}))).await?;
        let letters = ["dead-letter", "list", "-o", "json"];
        eventually(async || afdg.fails_with(&letters, 0, &[&hog, "HANDLER_CRASHED"]).await).await
    };
    let restarts = grid.restarts_during(send).await?;
    assert!((1..=3).contains(&restarts), "{restarts} restarts");
    assert_eq!(count_in(&afdg.well(&["call", &hog, "Run"]).await?)?, 1, "another request");
    grid.processes.end();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pause_needs_no_region_and_is_obeyed_by_restarted_nodes() -> Result<()> {
    let Some(mut grid) = Grid::start().await? else { return Ok(()) };
    let afdg = grid.afdg()?;
    let (caller, callee) = (agent("caller"), agent("callee"));
    afdg.fails_with(&["type", "pause", TYPE, "--method", "Rum", REASON], 2, &["Run"]).await?;

    // A recorded turn waits for a paused agent.
    afdg.well(&["agent", "pause", &callee, REASON]).await?;
    eventually(async || afdg.fails_with(&["call", &callee, "Read"], 1, &["is paused"]).await).await?;
    afdg.well(&["send", &caller, "Run", &request("UNSPECIFIED", json!({"calls": "callee"}))]).await?;
    eventually(async || afdg.fails_with(&["agent", "blocked", "--min", "1ms"], 0, &["callee"]).await).await?;

    grid.processes.kill_together(&grid.processes.names_of("node"))?;
    afdg.well(&["type", "pause", TYPE, REASON]).await?;
    afdg.fails_with(&["agent", "resume", &callee, REASON], 0, &["still paused: type"]).await?;
    grid.processes.start_all()?;
    grid.processes.wait_until_ready().await?;
    afdg.until_status(0, &["paused", TYPE, "a test"]).await?;
    for _ in 0..3 {
        afdg.well(&["send", &callee, "Run"]).await?;
    }
    afdg.fails_with(&["call", &callee, "Run"], 1, &["is paused"]).await?;
    let listed = afdg.json(&["agent", "list", "--type", TYPE]).await?;
    assert!(listed.is_empty(), "handlers have run: {listed:?}");

    afdg.well(&["type", "resume", TYPE, REASON]).await?;
    until_count(&afdg, "caller", 1).await?;
    until_count(&afdg, "callee", 4).await?;
    grid.processes.end();
    Ok(())
}

fn agent(key: &str) -> String {
    format!("{TYPE}/{key}")
}

fn request(ending: &str, mut fields: Value) -> String {
    fields["ending"] = json!(format!("ENDING_{ending}"));
    fields.to_string()
}

/// Sends a request that crashes its node. If the crash takes the acceptance with it, the router's next attempt may
/// find a dead letter already.
async fn send_crash(afdg: &Afdg, agent: &str, request: &str) -> Result<()> {
    match afdg.well(&["send", agent, "Run", request]).await {
        Err(error) if !error.to_string().contains("the message is a dead letter") => Err(error),
        _ => Ok(()),
    }
}

async fn count(afdg: &Afdg, key: &str) -> Result<u64> {
    count_in(&afdg.well(&["call", &agent(key), "Read"]).await?)
}

fn count_in(response: &str) -> Result<u64> {
    Ok(serde_json::from_str::<Value>(response)?["count"].as_str().unwrap_or("0").parse()?)
}

async fn until_count(afdg: &Afdg, key: &str, wanted: u64) -> Result<()> {
    eventually(async || {
        let count = count(afdg, key).await?;
        ensure!(count == wanted, "{key} has run {count} times, not {wanted}");
        Ok(())
    })
    .await
}

struct Grid {
    processes: Processes,
    _ports: PortClaims,
}

impl Grid {
    async fn start() -> Result<Option<Self>> {
        Self::with_catalogs(1).await
    }

    /// Starts a grid. If this process is one of its region nodes, runs that instead, and returns `None`.
    async fn with_catalogs(catalogs: usize) -> Result<Option<Self>> {
        if let Some(file) = std::env::args().skip_while(|argument| argument != "--config").nth(1) {
            run_node(Path::new(&file)).await?;
            return Ok(None);
        }
        let options = Options { catalogs, extensions: 1, ..Options::small() };
        let (world, servers) = (World::real(), options.servers());
        let (addresses, ports) = free_addresses(servers.len(), &*world.net, &*world.entropy).await?;
        let (this, thread) = (std::env::current_exe()?, std::thread::current());
        let test = thread.name().context("the test's thread has no name")?;
        let place = |(server, listen): (&Server, String)| {
            let command: Vec<OsString> = match server.role {
                "region-node" => vec![
                    this.clone().into(),
                    test.into(),
                    "--exact".into(),
                    "--nocapture".into(),
                    "--".into(),
                ],
                role => vec![AFDG.into(), "server".into(), role.into()],
            };
            (server.name.clone(), Place { listen, command, environment: Vec::new() })
        };
        let places = servers.iter().zip(addresses).map(place).collect();
        let mut processes = Processes::new(AFDG.into(), options, tempfile::tempdir()?, &places)?;
        processes.start_all()?;
        processes.wait_until_ready().await?;
        Ok(Some(Self { processes, _ports: ports }))
    }

    fn afdg(&self) -> Result<Afdg> {
        Ok(Afdg::new(self.processes.endpoint()?))
    }

    /// Restarts the nodes that end during `work`, and returns their number.
    async fn restarts_during(&mut self, work: impl Future<Output = Result<()>>) -> Result<usize> {
        let mut work = std::pin::pin!(tokio::time::timeout(2 * PATIENCE, work));
        let (mut restarts, mut result) = (0, None);
        while result.is_none() {
            result = tokio::time::timeout(Duration::from_millis(100), &mut work).await.ok();
            for node in self.processes.names_of("node") {
                if self.processes.check_runs(&node).is_err() {
                    restarts += 1;
                    self.processes.restart(&node)?;
                }
            }
        }
        result.transpose()?.transpose()?;
        self.processes.wait_until_ready().await?;
        Ok(restarts)
    }
}

async fn run_node(file: &Path) -> Result<()> {
    let (config, process) = resolve(read_file(file)?, &mut Settings::new(file, &|_| None))?;
    process.prepare_process()?;
    let host = NativeHost::new().with(afdg_example_counter::counter()).with(hazard());
    Ok(serve(config, &process, Arc::new(host)).await?)
}
