//! A service outside of the grid, which notes its requests and answers as the test says.

use afdg_agent::{AgentError, Attempt};
use afdg_tests::until;
use anyhow::Result;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::watch;

/// The service's reaction to one attempt.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub enum Answer {
    /// Returns the number of the attempt.
    Success,
    /// Succeeds once the gate with the action's name is open.
    Gated,
    /// Fails with `DOWN`.
    Down,
    /// Fails for good with `DECLINED`.
    Declined,
    Silence,
}

/// Shared by the test and by all nodes. Cheap to clone.
#[derive(Clone, Default)]
pub struct Outside {
    /// The idempotency keys of the requests, by name.
    requests: watch::Sender<BTreeMap<String, Vec<String>>>,
    open_gates: watch::Sender<BTreeSet<String>>,
}

impl Outside {
    pub async fn serve(&self, name: &str, attempt: Attempt, answer: Answer) -> Result<u32, AgentError> {
        self.add_request(name, attempt.idempotency_key());
        match answer {
            Answer::Success => {}
            Answer::Gated => drop(self.open_gates.subscribe().wait_for(|open| open.contains(name)).await),
            Answer::Down => return Err(AgentError::refused("DOWN", "try again")),
            Answer::Declined => return Err(AgentError::refused("DECLINED", "never").into_final()),
            Answer::Silence => std::future::pending().await,
        }
        Ok(attempt.number())
    }

    pub fn add_request(&self, name: &str, idempotency_key: &str) {
        let key = idempotency_key.to_owned();
        self.requests.send_modify(|requests| requests.entry(name.to_owned()).or_default().push(key));
    }

    /// Returns the number of requests with this name, and checks that they have the same idempotency key.
    pub fn requests(&self, name: &str) -> usize {
        let keys = self.requests.borrow().get(name).cloned().unwrap_or_default();
        assert!(keys.iter().all(|key| *key == keys[0]), "{name} has the keys {keys:?}");
        keys.len()
    }

    pub async fn until_requested(&self, name: &str) -> Result<()> {
        until(&format!("{name} is requested"), async || Ok(self.requests(name) > 0)).await
    }

    pub fn open(&self, gate: &str) {
        self.open_gates.send_modify(|open| open.extend([gate.to_owned()]));
    }

    pub fn is_open(&self, gate: &str) -> bool {
        self.open_gates.borrow().contains(gate)
    }
}
