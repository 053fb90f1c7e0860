//! The host that runs turns on workers, and runs them again when a worker is lost.

use crate::{
    checks::{self, Checked, Question},
    errors::WorkerError,
    losses::Losses,
    options::WorkerOptions,
    placement::Placement,
    pool::Shared,
    program::Program,
    release::ReleaseSetup,
    stats::WorkerStats,
};
use afdg_agent::{
    MessageId, NativeHost,
    host::{AgentHost, ItemCheck, Turn, TurnFailure, TurnOutput, TurnView, TypeDescription},
};
use async_trait::async_trait;
use futures::future::BoxFuture;
use parking_lot::RwLock;
use std::{
    collections::VecDeque,
    sync::{Arc, atomic::Ordering},
};

/// Number of messages that are remembered for having ended their workers.
const BLAMED_MAX: usize = 64;

/// Hosts the agent types of Python and TypeScript files, together with those of a host in Rust. Cheap to clone.
#[derive(Clone)]
pub struct Workers {
    inner: Arc<Inner>,
}

struct Inner {
    shared: Arc<Shared>,
    native: Arc<dyn AgentHost>,
    program: RwLock<Arc<Program>>,
    written: Vec<String>,
    blamed: RwLock<VecDeque<MessageId>>,
}

/// The result of [`Workers::reload`].
pub enum Reloaded {
    /// New turns run the new code.
    Code,
    /// The types have changed, which a running node can't follow. These workers have the new ones.
    Api(Workers),
}

impl Workers {
    /// Loads the files, and returns once each has a worker.
    pub async fn start(options: WorkerOptions, native: Arc<dyn AgentHost>) -> Result<Self, WorkerError> {
        Self::load(Shared::new(options, None), native).await
    }

    /// Like [`Self::start`], for the files of a deployed release.
    #[doc(hidden)] // For `afdg-program`.
    pub async fn start_release(
        options: WorkerOptions,
        setup: Arc<ReleaseSetup>,
    ) -> Result<Self, WorkerError> {
        Self::load(Shared::new(options, Some(setup)), Arc::new(NativeHost::new())).await
    }

    /// Changes the number of workers for each file. Those that are too many end after their turns.
    #[doc(hidden)] // For `afdg-program`.
    pub fn set_count(&self, count: usize) {
        if self.inner.shared.count.swap(count, Ordering::Relaxed) != count {
            self.program().restaff();
        }
    }

    async fn load(shared: Shared, native: Arc<dyn AgentHost>) -> Result<Self, WorkerError> {
        let shared = Arc::new(shared);
        let program = Program::load(&shared, &native.types()).await?;
        Ok(Self::new(shared, native, program))
    }

    fn new(shared: Arc<Shared>, native: Arc<dyn AgentHost>, program: Program) -> Self {
        let (written, program) = (program.written.clone(), RwLock::new(Arc::new(program)));
        Self { inner: Arc::new(Inner { shared, native, program, written, blamed: RwLock::default() }) }
    }

    /// Loads the files again. After an error, the old code stays in use.
    pub async fn reload(&self) -> Result<Reloaded, WorkerError> {
        let Inner { shared, native, program, blamed, .. } = &*self.inner;
        let loaded = Program::load(shared, &native.types()).await?;
        if loaded.descriptions() != self.program().descriptions() {
            return Ok(Reloaded::Api(Self::new(Arc::clone(shared), Arc::clone(native), loaded)));
        }
        let old = std::mem::replace(&mut *program.write(), Arc::new(loaded));
        old.retire();
        blamed.write().clear();
        Ok(Reloaded::Code)
    }

    /// Waits until workers have failed to start several times in a row, and returns the reason.
    pub async fn failed(&self) -> String {
        let mut failure = self.inner.shared.failure.subscribe();
        let failed = failure.wait_for(Option::is_some).await;
        failed.ok().and_then(|why| why.clone()).unwrap_or_default()
    }

    /// Kills the workers, and waits for their end. The turns that they run never end.
    pub async fn stop(&self) {
        self.program().stop().await;
    }

    /// Returns the names of the `.proto` files that were written when these workers started.
    pub fn written_protos(&self) -> &[String] {
        &self.inner.written
    }

    pub fn stats(&self) -> WorkerStats {
        self.inner.shared.counters.read()
    }

    fn program(&self) -> Arc<Program> {
        Arc::clone(&self.inner.program.read())
    }

    async fn run_on_worker(&self, turn: Turn, view: Arc<dyn TurnView>) -> Result<TurnOutput, TurnFailure> {
        let (name, blamed) = (turn.agent.agent_type(), &self.inner.blamed);
        let is_blamed = blamed.read().contains(&turn.message_id);
        let mut placement = Placement::new(if is_blamed { Losses::BLAMED } else { Losses::default() });
        loop {
            let program = self.program();
            let pooled =
                program.find(name, turn.version).ok_or_else(|| TurnFailure::UnknownType(name.to_owned()))?;
            if let Some(result) = pooled.remote.continue_kept(&turn, &view).await {
                return result;
            }
            let Some(run) = placement.open(&pooled.pool, (name, &turn.method), Some(&*view)).await else {
                continue;
            };
            let interruption = match pooled.remote.run(run, None, turn.clone(), &view).await {
                Ok(result) => return result,
                Err(interruption) => interruption,
            };
            if let Err(failure) = placement.add(&interruption) {
                tracing::error!(target: "handler", "{failure}");
                self.blame(turn.message_id);
                return Err(failure);
            }
            self.inner.shared.counters.turns_repeated.fetch_add(1, Ordering::Relaxed);
            view.report_restart();
        }
    }

    fn blame(&self, message: MessageId) {
        let mut blamed = self.inner.blamed.write();
        blamed.retain(|known| *known != message);
        blamed.truncate(BLAMED_MAX - 1);
        blamed.push_front(message);
    }

    /// Lets a worker decode a value. A decoder is the author's code, so it can end workers as a handler can.
    async fn check(&self, agent_type: &str, version: Option<u32>, question: Question<'_>) -> Option<Checked> {
        let mut placement = Placement::new(Losses::default());
        loop {
            let program = self.program();
            let pooled = program.find(agent_type, version)?;
            let Some(run) = placement.open(&pooled.pool, (agent_type, ""), None).await else { continue };
            match checks::ask(run, pooled.remote.index, question).await {
                Ok(checked) => return Some(checked),
                Err(interruption) => {
                    if let Err(failure) = placement.add(&interruption) {
                        return Some(Checked::unreadable(failure.to_string()));
                    }
                }
            }
        }
    }
}

#[async_trait]
impl AgentHost for Workers {
    fn types(&self) -> Vec<TypeDescription> {
        [self.inner.native.types(), self.program().descriptions()].concat()
    }

    // Not an `async fn`, which would allocate a second future for each turn in Rust.
    fn run<'host: 'turn, 'turn>(
        &'host self,
        turn: Turn,
        view: Arc<dyn TurnView>,
    ) -> BoxFuture<'turn, Result<TurnOutput, TurnFailure>> {
        match self.program().find(turn.agent.agent_type(), turn.version) {
            Some(_) => Box::pin(self.run_on_worker(turn, view)),
            None => self.inner.native.run(turn, view),
        }
    }

    async fn check_item_async(&self, agent_type: &str, entity: &str, item: &[u8]) -> ItemCheck {
        match self.check(agent_type, None, Question::Item { entity, item }).await {
            Some(checked) => checked.result,
            None => self.inner.native.check_item_async(agent_type, entity, item).await,
        }
    }

    async fn adapt_item_async(&self, agent_type: &str, entity: &str, item: &[u8]) -> Option<Vec<u8>> {
        match self.check(agent_type, None, Question::Item { entity, item }).await {
            Some(checked) => checked.adapted,
            None => self.inner.native.adapt_item_async(agent_type, entity, item).await,
        }
    }

    async fn check_promise(
        &self,
        agent_type: &str,
        version: Option<u32>,
        label: &str,
        value: &[u8],
    ) -> Result<(), String> {
        // Without the version that has begun a handler, a newer one continues it.
        let version = version.filter(|version| self.program().has_version(agent_type, *version));
        match self.check(agent_type, version, Question::Promise { label, value }).await {
            Some(checked) => checked.into_result(),
            None => self.inner.native.check_promise(agent_type, version, label, value).await,
        }
    }
}
