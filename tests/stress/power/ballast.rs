//! Agents that are replaced over and over, so that nodes with default settings write large checkpoints.

use anyhow::{Context, ensure};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    convert::Infallible,
    path::{Path, PathBuf},
    process::Stdio,
};
use tokio::{io::AsyncWriteExt, process::Command};

/// Together, the batches have more bytes than the default limits on changed rows of three regions.
const BATCHES: u64 = 64;
const AGENTS_PER_BATCH: u64 = 256;
const NOTE_BYTES: usize = 8_000;
const AGENT_TYPE: &str = "shop.v1.Customer";

/// Import number `n` replaces the batch `n % BATCHES`, and writes `n` into each of its agents.
pub struct Ballast {
    binary: PathBuf,
    endpoint: String,
    log: PathBuf,
    /// Number of imports that were acknowledged before the current recording.
    earlier: u64,
    /// The length of the recording at the end of each later import.
    acknowledged: Vec<u64>,
}

impl Ballast {
    pub fn new(binary: &Path, endpoint: &str, log: &Path) -> Self {
        let (binary, endpoint, log) = (binary.to_owned(), endpoint.to_owned(), log.to_owned());
        Self { binary, endpoint, log, earlier: 0, acknowledged: Vec::new() }
    }

    pub async fn import_forever(&mut self) -> anyhow::Result<Infallible> {
        loop {
            let import = self.imports();
            let line = |number| {
                let agent = name(import % BATCHES, number);
                format!("{}\n", json!({"entities": {"notes": [note(&agent, import)]}, "agent": agent}))
            };
            let lines: String = (0..AGENTS_PER_BATCH).map(line).collect();
            self.run(&["import", "-", "--unchecked", "--replace", "--reason=ballast"], &lines).await?;
            self.acknowledged.push(std::fs::metadata(&self.log)?.len());
        }
    }

    /// Discards acknowledgements from after a power failure at this length of the recording.
    pub fn forget_after(&mut self, log_bytes: u64) {
        self.earlier += self.acknowledged.drain(..).filter(|length| *length <= log_bytes).count() as u64;
    }

    /// Checks that each agent is whole, and at least as new as its last acknowledged import.
    pub async fn check(&self) -> anyhow::Result<()> {
        // An export without agents fails.
        if self.imports() == 0 {
            return Ok(());
        }
        let mut notes = BTreeMap::new();
        for line in self.run(&["export", "--type", AGENT_TYPE], "").await?.lines() {
            let line: Value = serde_json::from_str(line)?;
            if let (Some(agent), Some(note)) = (line["agent"].as_str(), line["entities"]["notes"][0].as_str())
            {
                notes.insert(agent.to_owned(), note.to_owned());
            }
        }
        for import in self.imports().saturating_sub(BATCHES)..self.imports() {
            for agent in (0..AGENTS_PER_BATCH).map(|number| name(import % BATCHES, number)) {
                let found = notes.get(&agent).with_context(|| format!("{agent} is lost"))?;
                let written = found.split(' ').next().and_then(|number| number.parse().ok()).unwrap_or(0);
                ensure!(*found == note(&agent, written), "{agent} is not whole");
                ensure!(written >= import, "{agent} is from import {written}, but {import} was acknowledged");
            }
        }
        Ok(())
    }

    fn imports(&self) -> u64 {
        self.earlier + self.acknowledged.len() as u64
    }

    async fn run(&self, arguments: &[&str], input: &str) -> anyhow::Result<String> {
        let mut command = Command::new(&self.binary);
        command.arg("agent").args(arguments).args(["--endpoint", &self.endpoint]).kill_on_drop(true);
        let mut child =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        child.stdin.take().context("the command has no input")?.write_all(input.as_bytes()).await?;
        let output = child.wait_with_output().await?;
        ensure!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
        Ok(String::from_utf8(output.stdout)?)
    }
}

fn name(batch: u64, number: u64) -> String {
    format!("{AGENT_TYPE}/ballast-{batch}-{number}")
}

fn note(agent: &str, import: u64) -> String {
    let part = format!("{import} {agent} ");
    part.repeat(NOTE_BYTES / part.len())
}
