//! Checks that the crates' dependencies are those in `crates.md` beside this file. The dependencies are read from
//! cargo, so that an unwanted one fails here before other code relies on it.

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    process::Command,
};

/// Direct dependencies of each crate, except those of its tests. Includes external crates.
type Edges = BTreeMap<String, BTreeSet<String>>;

/// Pure crates, and the external crates that they may use: no runtime, network, storage, clock or randomness.
const PURE: [&str; 8] = [
    "afdg-types",
    "afdg-records",
    "afdg-conditions",
    "afdg-declarations",
    "afdg-plain-json",
    "afdg-kafka-wire",
    "afdg-region-machine",
    "afdg-catalog-machine",
];
const PURE_MAY_NAME: [&str; 15] = [
    "bytes",
    "crc32c",
    "data-encoding",
    "flate2",
    "lz4_flex",
    "postcard",
    "prost",
    "prost-reflect",
    "serde",
    "serde_json",
    "serde_path_to_error",
    "snap",
    "thiserror",
    "xxhash-rust",
    "zstd",
];

const SERVERS: [&str; 3] = ["afdg-catalog", "afdg-region-node", "afdg-extension"];
/// Crates that may depend on servers, because they start servers.
const STARTS_SERVERS: [&str; 6] =
    ["afdg-dev-grid", "afdg-program", "afdg-cli", "afdg-example-manual", "afdg-example-node", "afdg-tests"];

/// Development tools, which may use any crate.
const TOOLS: [&str; 4] = ["afdg-sim", "afdg-region-sim", "afdg-test-features", "afdg-test-waiting"];

/// No crate may depend on these.
const TOP: [&str; 4] = ["afdg-cli", "afdg-tests", "afdg-example-manual", "afdg-example-node"];

/// External crates that only some crates may use: the log and the store are internal to `afdg-replication`,
/// except that tests damage stores. Untyped errors are for programs and tests.
const OWNED: [(&str, &[&str]); 4] = [
    ("openraft", &["afdg-replication"]),
    ("sled", &["afdg-replication", "afdg-migrate", "afdg-tests"]),
    ("anyhow", &["afdg-cli", "afdg-tests"]),
    ("clap", &["afdg-program", "afdg-cli", "afdg-tests"]),
];

/// Crates with code like that of the framework's users. They may depend on the agent framework only.
const AUTHORS: [&str; 8] = [
    "afdg-example-auction",
    "afdg-example-bank",
    "afdg-example-counter",
    "afdg-example-manual-v2",
    "afdg-example-order",
    "afdg-example-retail",
    "afdg-example-shop",
    "afdg-example-tickets",
];

#[test]
fn dependencies_point_down_as_the_architecture_says() -> Result<()> {
    let edges = edges_of_the_workspace()?;
    let wrong = wrong_edges(&edges, &table_of_the_architecture()?);
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    Ok(())
}

#[test]
fn each_kind_of_wrong_edge_is_told() -> Result<()> {
    let (edges, table) = (edges_of_the_workspace()?, table_of_the_architecture()?);
    for (from, to) in [
        ("afdg-region-machine", "tokio"),
        ("afdg-types", "rand"),
        ("afdg-catalog-machine", "sled"),
        ("afdg-extension", "afdg-region-node"),
        ("afdg-region-client", "afdg-catalog"),
        ("afdg-proto", "afdg-agent"),
        ("afdg-dev-grid", "afdg-cli"),
        ("afdg-catalog", "sled"),
        ("afdg-router", "anyhow"),
        ("afdg-example-bank", "afdg-region-node"),
        ("afdg-new-crate", "afdg-types"),
    ] {
        let mut edges = edges.clone();
        edges.entry(from.to_owned()).or_default().insert(to.to_owned());
        let wrong = wrong_edges(&edges, &table);
        assert!(wrong.iter().any(|line| line.starts_with(from)), "{from} -> {to} went by: {wrong:?}");
    }
    // The table must not contain dependencies that don't exist, either.
    let mut edges = edges;
    edges.get_mut("afdg-router").context("the router is there")?.remove("afdg-proto");
    assert!(!wrong_edges(&edges, &table).is_empty());
    Ok(())
}

/// Returns one line per violation. Its first word is the crate.
fn wrong_edges(edges: &Edges, table: &Edges) -> Vec<String> {
    let ours: BTreeSet<&str> = edges.keys().map(String::as_str).collect();
    let mut wrong = Vec::new();
    for (from, all) in edges {
        let own: BTreeSet<&str> = all.iter().map(String::as_str).filter(|to| ours.contains(to)).collect();
        let foreign = all.iter().map(String::as_str).filter(|to| !ours.contains(to));
        let from = from.as_str();

        match table.get(from) {
            None => wrong.push(format!("{from} has no row in the table of tests/grid/crates.md")),
            Some(row) => {
                let row: BTreeSet<&str> = row.iter().map(String::as_str).collect();
                wrong
                    .extend(own.difference(&row).map(|to| format!("{from} depends on {to}, not in its row")));
                wrong.extend(row.difference(&own).map(|to| format!("{from} has {to} in its row only")));
            }
        }
        for to in foreign {
            if PURE.contains(&from) && !PURE_MAY_NAME.contains(&to) {
                wrong.push(format!("{from} is pure and names {to}"));
            }
            for (_, owners) in OWNED.iter().filter(|(owned, _)| *owned == to) {
                if !owners.contains(&from) {
                    wrong.push(format!("{from} names {to}, which belongs to {owners:?}"));
                }
            }
        }
        wrong.extend(own.iter().filter(|to| TOP.contains(to)).map(|to| format!("{from} stands on {to}")));
        if AUTHORS.contains(&from) {
            let behind = own.iter().filter(|to| !["afdg-agent", "afdg-agent-build"].contains(to));
            wrong.extend(behind.map(|to| format!("{from} is an author's crate and names {to}")));
        }
        if !STARTS_SERVERS.contains(&from) {
            let below = below(from, edges);
            let servers = SERVERS.iter().filter(|server| below.contains(**server));
            wrong.extend(servers.map(|server| format!("{from} has the server {server} below it")));
        }
    }
    wrong
}

/// Returns all direct and indirect dependencies of `from`.
fn below<'a>(from: &str, edges: &'a Edges) -> BTreeSet<&'a str> {
    let mut found = BTreeSet::new();
    let mut todo: Vec<&str> = edges.get(from).into_iter().flatten().map(String::as_str).collect();
    while let Some(next) = todo.pop() {
        if found.insert(next) {
            todo.extend(edges.get(next).into_iter().flatten().map(String::as_str));
        }
    }
    found
}

fn root() -> PathBuf {
    PathBuf::from(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
}

fn edges_of_the_workspace() -> Result<Edges> {
    let cargo = Command::new(env!("CARGO"))
        .args(["metadata", "--format-version=1", "--no-deps", "--offline"])
        .current_dir(root())
        .output()?;
    ensure!(cargo.status.success(), "cargo metadata: {}", String::from_utf8_lossy(&cargo.stderr));
    let metadata: Value = serde_json::from_slice(&cargo.stdout)?;
    let packages = metadata["packages"].as_array().context("packages")?;
    packages
        .iter()
        .filter(|package| !TOOLS.iter().any(|tool| package["name"] == *tool))
        .map(|package| {
            let name = package["name"].as_str().context("name")?;
            let all = package["dependencies"].as_array().context("dependencies")?;
            let outside_of_tests = all.iter().filter(|one| one["kind"] != "dev");
            let names = outside_of_tests.map(|one| one["name"].as_str().map(str::to_owned));
            Ok((name.to_owned(), names.collect::<Option<_>>().context("a dependency's name")?))
        })
        .collect()
}

/// Reads the table `| crate | folder | depends on |`. Its dependencies lack the prefix `afdg-`.
fn table_of_the_architecture() -> Result<Edges> {
    let text = std::fs::read_to_string(root().join("tests/grid/crates.md"))?;
    let rows = text.lines().skip_while(|line| *line != "| crate | folder | depends on |").skip(2);
    let table: Edges = rows
        .map_while(|line| line.strip_prefix("| ")?.strip_suffix('|'))
        .map(|row| {
            let [name, _, on]: [&str; 3] =
                row.split(" |").collect::<Vec<_>>().try_into().ok().with_context(|| row.to_owned())?;
            // "`afdg-agent`, pure"
            let name = name.split('`').nth(1).with_context(|| row.to_owned())?;
            let on = on.split(',').map(str::trim).filter(|one| !one.is_empty());
            Ok((name.to_owned(), on.map(|one| format!("afdg-{one}")).collect()))
        })
        .collect::<Result<_>>()?;
    ensure!(!table.is_empty(), "docs/internals/architecture.md has no table of crates");
    Ok(table)
}
