//! The grid in a separate process, with the agents of the tests.

use afdg_dev_grid::{DevGrid, DevGridOptions, Probe};
use afdg_proto::pb::admin::{SetSettingsRequest, cluster_client::ClusterClient};
use afdg_tests::{PATIENCE, example_agents};
use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};
use std::{io::Write, net::SocketAddr, path::PathBuf, process::Stdio, time::Duration};
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    process::{Child, Command},
};

/// Entries that take longer to apply are slow. Must be one of the buckets of `afdg_apply_seconds`.
pub const APPLY_SLOW: Duration = Duration::from_millis(25);
/// Minimum time for which the grid stores lasting message ids, such as those of sends.
const LASTING_IDS_KEPT_S_MIN: u64 = 60;

/// The message that the process prints once calls succeed.
#[derive(Serialize, Deserialize)]
struct Ready {
    endpoint: String,
    /// Addresses of the region nodes for health and metrics.
    health: Vec<SocketAddr>,
}

/// The grid's folder, relative to the current folder. Contains one folder for each server.
const DATA: &str = "grid";

/// Runs the grid in this process, in the current folder, until standard input is closed.
pub async fn serve(node_memory_mib: u64) -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_env_filter("error,openraft=off").with_writer(std::io::stderr).init();
    let mut options = DevGridOptions::new(example_agents(), Probe::COUNTER);
    options.data = Some(DATA.into());
    options.checkpoints.memory_bytes = usize::try_from(node_memory_mib << 20)?;
    options.checkpoints.wal_bytes = 2 * (node_memory_mib << 20);
    let grid = DevGrid::start(options).await?;
    let health = grid.health_addresses().into_values().collect();
    let ready = serde_json::to_string(&Ready { endpoint: grid.endpoint(), health })?;
    writeln!(std::io::stdout(), "{ready}")?;
    let closed = tokio::task::spawn_blocking(|| std::io::copy(&mut std::io::stdin(), &mut std::io::sink()));
    tokio::select! {
        _ = closed => {}
        why = grid.failed() => anyhow::bail!("a server failed: {why}"),
    }
    grid.stop().await;
    Ok(())
}

pub struct Grid {
    process: Child,
    pid: u32,
    pub endpoint: String,
    health: Vec<SocketAddr>,
    folder: TempDir,
}

/// The number of entries that replicas have applied.
pub struct ApplyTimes {
    pub count: u64,
    /// Number of entries that took longer than [`APPLY_SLOW`].
    pub slow: u64,
}

impl Grid {
    pub async fn start(node_memory_mib: u64) -> anyhow::Result<Self> {
        let folder = tempfile::tempdir()?;
        let mut process = Command::new(std::env::current_exe()?)
            .args(["soak", "--serve", "--node-memory-mib", &node_memory_mib.to_string()])
            .current_dir(folder.path())
            // The grid stops when its standard input is closed, however this process ends.
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .context("the grid can't be started")?;
        let pid = process.id().context("the grid ended at once")?;
        let told = process.stdout.take().context("the grid has no output")?;
        let mut line = String::new();
        tokio::time::timeout(PATIENCE, BufReader::new(told).read_line(&mut line)).await??;
        let Ready { endpoint, health } =
            serde_json::from_str(&line).context("the grid did not get ready; it says why above")?;
        Ok(Self { process, pid, endpoint, health, folder })
    }

    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Returns the folders of the servers.
    pub fn folders(&self) -> Vec<PathBuf> {
        let folders = std::fs::read_dir(self.folder.path().join(DATA)).into_iter().flatten();
        folders.flatten().map(|folder| folder.path()).collect()
    }

    /// Returns the sum for all region nodes.
    pub async fn apply_times(&self) -> anyhow::Result<ApplyTimes> {
        let (mut count, mut quick) = (0, 0);
        for address in &self.health {
            let page = get(*address, "/metrics").await?;
            count += metric(&page, "afdg_apply_seconds_count")?;
            let bucket = format!("afdg_apply_seconds_bucket{{le=\"{}\"}}", APPLY_SLOW.as_secs_f64());
            quick += metric(&page, &bucket)?;
        }
        Ok(ApplyTimes { count, slow: count - quick })
    }

    pub async fn stop(mut self) -> anyhow::Result<()> {
        drop(self.process.stdin.take());
        let status = tokio::time::timeout(PATIENCE, self.process.wait()).await??;
        ensure!(status.success(), "the grid ended with {status}");
        Ok(())
    }
}

/// Sets for how many seconds the grid stores message ids.
pub async fn keep_ids(endpoint: &str, seconds: u64) -> anyhow::Result<()> {
    let set = [("router_ids_kept_s", seconds), ("ids_kept_s", seconds.max(LASTING_IDS_KEPT_S_MIN))];
    let request = SetSettingsRequest {
        set: set.map(|(name, value)| (name.to_owned(), value)).into(),
        reset: Vec::new(),
        actor: "soak".to_owned(),
        reason: "to see ids expire".to_owned(),
    };
    ClusterClient::connect(endpoint.to_owned()).await?.set_settings(request).await?;
    Ok(())
}

fn metric(page: &str, name: &str) -> anyhow::Result<u64> {
    let value = page.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
    value.with_context(|| format!("the metrics lack {name}"))
}

async fn get(address: SocketAddr, path: &str) -> anyhow::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut page = String::new();
    stream.read_to_string(&mut page).await?;
    Ok(page)
}
