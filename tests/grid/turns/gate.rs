//! A host whose transfers stop at a gate when their handler has finished and before the turn is committed.

use afdg_agent::{
    NativeHost, async_trait,
    host::{AgentHost, Turn, TurnFailure, TurnOutput, TurnView, TypeDescription},
};
use anyhow::{Context, Result};
use std::sync::Arc;
use tokio::sync::watch;

/// The method whose turns stop at the gate.
const HELD_METHOD: &str = "Transfer";

/// Opened and observed by a test. The hosts of all nodes share it.
#[derive(Clone)]
pub struct Gate {
    open: Arc<watch::Sender<bool>>,
    seen: Arc<watch::Sender<Seen>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    /// Number of runs of a transfer that have reached the gate. Their handler has finished, but nothing is
    /// committed. Each leader runs the transfer once. On a busy machine, there may be more leaders than the
    /// test has caused.
    pub reached: usize,
    /// Number of runs on nodes that don't have the agent's code.
    pub without_code: usize,
}

impl Gate {
    /// Creates a closed gate.
    pub fn new() -> Self {
        Self {
            open: Arc::new(watch::Sender::new(false)),
            seen: Arc::new(watch::Sender::new(Seen::default())),
        }
    }

    /// Opens the gate for all turns that wait at it, and for later ones.
    pub fn open(&self) {
        self.open.send_replace(true);
    }

    pub fn seen(&self) -> Seen {
        *self.seen.borrow()
    }

    /// Waits until `enough` returns `true`.
    pub async fn until(&self, what: &str, enough: impl FnMut(&Seen) -> bool) -> Result<()> {
        let mut seen = self.seen.subscribe();
        let waited = tokio::time::timeout(afdg_tests::PATIENCE, seen.wait_for(enough)).await;
        waited.with_context(|| format!("waited in vain: {what}"))??;
        Ok(())
    }

    /// Returns a host for `agents` whose transfers stop at this gate.
    pub fn before(&self, agents: NativeHost) -> Arc<dyn AgentHost> {
        Arc::new(Gated { agents, gate: self.clone() })
    }

    async fn pass(&self) {
        self.seen.send_modify(|seen| seen.reached += 1);
        // Can't fail, because the sender lives as long as the gate.
        let _ = self.open.subscribe().wait_for(|open| *open).await;
    }
}

struct Gated {
    agents: NativeHost,
    gate: Gate,
}

#[async_trait]
impl AgentHost for Gated {
    fn types(&self) -> Vec<TypeDescription> {
        self.agents.types()
    }

    async fn run(&self, turn: Turn, view: Arc<dyn TurnView>) -> Result<TurnOutput, TurnFailure> {
        let is_held = turn.method == HELD_METHOD;
        let result = self.agents.run(turn, view).await;
        match &result {
            Err(TurnFailure::UnknownType(_)) => {
                self.gate.seen.send_modify(|seen| seen.without_code += 1);
            }
            _ if is_held => self.gate.pass().await,
            _ => {}
        }
        result
    }
}
