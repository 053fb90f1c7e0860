//! Checks that the servers export every metric that the alerts, the dashboard and the documentation use.

use anyhow::{Context, Result, ensure};
use std::{collections::BTreeSet, path::Path};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

/// Files that contain names of metrics.
const USERS: [&str; 3] = [
    "deploy/helm/afdg/monitoring/alerts.yaml",
    "deploy/helm/afdg/monitoring/dashboard.json",
    "docs/reference/metrics.md",
];

/// `addresses` are the health ports of all servers of a grid, which has had errors and refusals.
pub async fn check(addresses: impl Iterator<Item = &String>) -> Result<()> {
    let mut exported = BTreeSet::new();
    for address in addresses {
        let page = page(address).await?;
        ensure!(page.ends_with("# EOF\n"), "{address}: {page}");
        exported.extend(names(&page));
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    for file in USERS {
        let text = std::fs::read_to_string(root.join(file))?;
        // The reference ends with metrics that need limited topics and Kafka clients, which this grid lacks.
        let used = names(text.split("## Partitions").next().unwrap_or_default());
        // It has no subscriptions or workers either. The checks in tests/e2e cover all these metrics.
        let lacking = ["afdg_subscription_", "afdg_worker_", "afdg_kafka_"];
        let is_lacking = |name: &str| lacking.iter().any(|start| name.starts_with(start));
        let is_needed = |name: &&String| !name.ends_with('_') && !is_lacking(name);
        let missing: Vec<_> = used.difference(&exported).filter(is_needed).collect();
        ensure!(used.len() > 10 && missing.is_empty(), "{file} uses metrics that no server has: {missing:?}");
    }
    Ok(())
}

/// Checks that the server with the health port `address` has counted refusals for this reason.
pub async fn check_refusals(address: &str, reason: &str, at_least: u64) -> Result<()> {
    let (page, series) = (page(address).await?, format!("_refusals_total{{reason=\"{reason}\"}} "));
    let (_, count) = page.lines().find_map(|line| line.split_once(&series)).context(series)?;
    ensure!(count.parse::<u64>()? >= at_least, "only {count} refusals with {reason} were counted");
    Ok(())
}

/// Returns the body of the page, without the comments of metrics that have no values.
pub async fn page(address: &str) -> Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n").await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    let (head, body) = answer.split_once("\r\n\r\n").context("the answer has a body")?;
    ensure!(head.starts_with("HTTP/1.1 200"), "{head}");
    let values = body.lines().filter(|line| !line.starts_with("# HELP") && !line.starts_with("# TYPE"));
    Ok(values.map(|line| format!("{line}\n")).collect())
}

/// Returns the names of metrics in a text. The name of a histogram stands for its series.
fn names(text: &str) -> BTreeSet<String> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    // Crates have names such as `afdg_router`.
    let names = words.filter(|word| word.starts_with("afdg_") && word.matches('_').count() > 1);
    let of_histogram = |name: &str| {
        let series = ["_bucket", "_count", "_sum"].iter().find_map(|series| name.strip_suffix(series));
        series.unwrap_or(name).to_owned()
    };
    names.map(of_histogram).collect()
}
