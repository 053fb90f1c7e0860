//! The workers of one release. They end when its key is withdrawn, and are replaced when a secret changes.

use super::secrets;
use afdg_agent::{
    async_trait,
    host::{AgentHost, ItemCheck, Turn, TurnFailure, TurnOutput, TurnView, TypeDescription},
};
use afdg_region_node::apps::{RunningRelease, Staffing};
use afdg_releases::{DeployKeys, Settings};
use afdg_types::apps::Release;
use afdg_worker::{MemoryBudget, ReleaseSetup, Reloaded, Workers};
use futures::future::BoxFuture;
use std::{
    convert::Infallible,
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::{sync::watch, time::sleep};
use tracing::Level;

const READ_SECRETS_EVERY: Duration = Duration::from_secs(2);
/// Pause after the workers have failed to start with changed secrets.
const RETRY_PAUSE: Duration = Duration::from_secs(30);

pub(super) struct Running {
    pub release: Release,
    pub settings: Settings,
    pub workers: Workers,
    pub setup: Arc<ReleaseSetup>,
    pub keys: watch::Receiver<Arc<DeployKeys>>,
    pub secrets: Option<PathBuf>,
}

pub(super) fn count_of(staffing: Staffing, settings: &Settings, budget: &MemoryBudget) -> usize {
    match staffing {
        Staffing::Full => settings.workers as usize,
        Staffing::Trial if budget.has_room_for(settings.full_memory_mib()) => settings.workers as usize,
        Staffing::Trial | Staffing::One => 1,
    }
}

impl Running {
    async fn await_revocation(&self) -> String {
        let (Release { app, manifest, signature, .. }, mut keys) = (&self.release, self.keys.clone());
        loop {
            if let Err(why) = keys.borrow_and_update().verify(app, manifest, signature) {
                return why;
            }
            if keys.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    async fn follow_secrets(&self) -> Infallible {
        let Release { app, number, .. } = &self.release;
        while !self.settings.secrets.is_empty() {
            sleep(READ_SECRETS_EVERY).await;
            if let Err(why) = self.apply_secrets().await {
                tracing::warn!(app, release = number, why, "the workers keep their old secrets");
                self.setup.log.push(Level::WARN, &format!("the workers keep their old secrets: {why}"));
                sleep(RETRY_PAUSE).await;
            }
        }
        std::future::pending().await
    }

    async fn apply_secrets(&self) -> Result<(), String> {
        let new = secrets::variables(self.secrets.clone(), &self.settings).await?;
        if new == *self.setup.variables.lock() {
            return Ok(());
        }
        let old = std::mem::replace(&mut *self.setup.variables.lock(), new);
        let why = match self.workers.reload().await {
            Ok(Reloaded::Code) => {
                self.setup.log.push(Level::INFO, "a secret has changed, so new workers replace the old ones");
                return Ok(());
            }
            Ok(Reloaded::Api(other)) => {
                other.stop().await;
                "the release has other types with the new ones".to_owned()
            }
            Err(error) => error.to_string(),
        };
        *self.setup.variables.lock() = old;
        Err(why)
    }
}

#[async_trait]
impl RunningRelease for Running {
    fn set_staffing(&self, staffing: Staffing) {
        self.setup.is_on_trial.store(staffing == Staffing::Trial, Ordering::Relaxed);
        // A trial keeps the workers that the release has.
        if staffing != Staffing::Trial {
            self.workers.set_count(count_of(staffing, &self.settings, &self.setup.budget));
        }
    }

    async fn failed(&self) -> String {
        tokio::select! {
            why = self.workers.failed() => why,
            why = self.await_revocation() => why,
            never = self.follow_secrets() => match never {},
        }
    }

    async fn stop(&self) {
        self.workers.stop().await;
    }
}

#[async_trait]
impl AgentHost for Running {
    fn types(&self) -> Vec<TypeDescription> {
        self.workers.types()
    }

    // Not an `async fn`, which would allocate a second future for each turn.
    fn run<'host: 'turn, 'turn>(
        &'host self,
        turn: Turn,
        view: Arc<dyn TurnView>,
    ) -> BoxFuture<'turn, Result<TurnOutput, TurnFailure>> {
        self.workers.run(turn, view)
    }

    async fn check_item_async(&self, agent_type: &str, entity: &str, item: &[u8]) -> ItemCheck {
        self.workers.check_item_async(agent_type, entity, item).await
    }

    async fn adapt_item_async(&self, agent_type: &str, entity: &str, item: &[u8]) -> Option<Vec<u8>> {
        self.workers.adapt_item_async(agent_type, entity, item).await
    }

    async fn check_promise(
        &self,
        agent_type: &str,
        version: Option<u32>,
        label: &str,
        value: &[u8],
    ) -> Result<(), String> {
        self.workers.check_promise(agent_type, version, label, value).await
    }
}
