//! Agents written in Rust and linked into the program.

use crate::{
    context::Context,
    declared::Declared,
    events::{self, EventSourced},
    host::{AgentHost, ItemCheck, Turn, TurnFailure, TurnOutput, TurnView, TypeDescription, WorkflowView},
    journal::{Journal, Stored},
    labels::Labels,
    releasing::{Kept, Running},
    trial,
};
use afdg_types::{AgentError, http::method_of_route, limits::TYPE_VERSIONS_MAX, steps::Resumed};
use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use prost::Message;
use serde::de::DeserializeOwned;
use std::{collections::BTreeMap, fmt, sync::Arc};

/// Runs the agent types that were registered with [`NativeHost::with`].
#[derive(Default)]
pub struct NativeHost {
    /// By name and version.
    types: BTreeMap<String, BTreeMap<u32, AgentType>>,
}

impl NativeHost {
    /// Creates a host without agent types.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds an agent type, as created by the generated `account_agent(..)`.
    ///
    /// # Panics
    ///
    /// Panics if the same version of the type was added before, or if the type has more than 16 versions.
    pub fn with(mut self, agent_type: AgentType) -> Self {
        let (name, version) = (agent_type.description.name.clone(), agent_type.description.version);
        let versions = self.types.entry(name.clone()).or_default();
        let before = versions.insert(version, agent_type);
        assert!(before.is_none(), "agent type {name} is registered twice with version {version}");
        assert!(
            versions.len() <= TYPE_VERSIONS_MAX,
            "agent type {name} has more than {TYPE_VERSIONS_MAX} versions"
        );
        self
    }

    /// Returns a version of an agent type. `None` selects the newest one.
    fn find(&self, name: &str, version: Option<u32>) -> Option<&AgentType> {
        let versions = self.types.get(name)?;
        version.map_or_else(|| versions.values().next_back(), |version| versions.get(&version))
    }
}

impl fmt::Debug for NativeHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.types.keys()).finish()
    }
}

#[async_trait]
impl AgentHost for NativeHost {
    fn types(&self) -> Vec<TypeDescription> {
        self.types
            .values()
            .flat_map(BTreeMap::values)
            .map(|agent_type| agent_type.description.clone())
            .collect()
    }

    async fn run(&self, turn: Turn, view: Arc<dyn TurnView>) -> Result<TurnOutput, TurnFailure> {
        let name = turn.agent.agent_type();
        let agent_type =
            self.find(name, turn.version).ok_or_else(|| TurnFailure::UnknownType(name.to_owned()))?;
        if let Some(continued) = agent_type.continue_kept(&turn, &view) {
            return continued.await;
        }
        agent_type.run_with(&agent_type.handlers, turn, view).await
    }

    fn check_item(&self, agent_type: &str, entity: &str, item: &[u8]) -> ItemCheck {
        self.find(agent_type, None).map_or(ItemCheck::Unchecked, |found| found.entities.check(entity, item))
    }

    fn adapt_item(&self, agent_type: &str, entity: &str, item: &[u8]) -> Option<Vec<u8>> {
        self.find(agent_type, None)?.entities.with_integers(entity, item)
    }

    async fn check_promise(
        &self,
        agent_type: &str,
        version: Option<u32>,
        label: &str,
        value: &[u8],
    ) -> Result<(), String> {
        // Without the version that has begun a handler, a newer one continues it.
        let found = self.find(agent_type, version).or_else(|| self.find(agent_type, None));
        found.map_or(Ok(()), |found| found.labels.check(label, value))
    }
}

/// An agent type: its description and its handlers.
pub struct AgentType {
    description: TypeDescription,
    handlers: Arc<dyn Handlers>,
    entities: Declared,
    labels: Labels,
    releases: bool,
    kept: Kept,
}

impl AgentType {
    /// Creates an agent type. Called by generated code.
    pub fn new(description: TypeDescription, handlers: impl Handlers) -> Self {
        let (entities, labels) = (Declared::default(), Labels::default());
        Self {
            description,
            handlers: Arc::new(handlers),
            entities,
            labels,
            releases: false,
            kept: Kept::default(),
        }
    }

    /// Sets the option `release_while_waiting`: see [`Context::wait`]. Called by generated code.
    pub fn with_release_while_waiting(mut self, releases: bool) -> Self {
        self.releases = releases;
        self
    }

    /// Sets the version of the type's code. The default is 1.
    ///
    /// Raise it when handlers make other calls or store other data. A region uses a new version once all of its replicas
    /// host it. A host may have several versions of a type, so that turns in progress end with the code that began them.
    pub fn with_version(mut self, version: u32) -> Self {
        self.description.version = version;
        self
    }

    /// Lets a region use this version as soon as one of its replicas hosts it. For urgent fixes.
    pub fn with_eager_rollout(mut self) -> Self {
        self.description.is_eager = true;
        self
    }

    /// Declares that handlers read the items of an entity as `T`, so that `afdg type check` can try that on stored data,
    /// and `afdg agent import` on a file.
    ///
    /// A final `*` in `key` stands for any text. The first matching declaration counts. Once a type declares an entity,
    /// both commands report each entity without a declaration.
    ///
    /// Declarations have one effect on turns: writing an `i128` or a `u128` fails with `ITEM_UNWRITABLE` if `T` has it
    /// within `flatten` or within an enum with `tag` or `untagged`, where serde can't read it.
    pub fn with_entity<T: DeserializeOwned>(mut self, key: &str) -> Self {
        self.entities.add::<T>(key);
        self
    }

    /// Declares the entities of an [`EventSourced`] state, as [`AgentType::with_entity`] does.
    ///
    /// `afdg type check` then reports events that `S::Event` can't decode. It accepts any stored state, because
    /// [`Context::state`] folds the events again if it can't use the state.
    pub fn with_events<S: EventSourced>(mut self) -> Self {
        events::declare::<S>(&mut self.entities);
        self
    }

    /// Declares that promises with this label have values of the type `T`: see [`Context::promise_of`].
    ///
    /// A final `*` in `label` stands for any text. The first matching declaration counts.
    pub fn with_promise<T: DeserializeOwned>(mut self, label: &str) -> Self {
        self.labels.add::<T>(label);
        self
    }

    /// Returns the type's name, methods and options.
    pub fn description(&self) -> &TypeDescription {
        &self.description
    }

    /// Returns the turn of a suspended message if its handler is still in memory, so that it needs no replay.
    #[doc(hidden)] // For workers.
    pub fn continue_kept<'a>(
        &'a self,
        turn: &'a Turn,
        view: &Arc<dyn TurnView>,
    ) -> Option<BoxFuture<'a, Result<TurnOutput, TurnFailure>>> {
        Resumed::parse(&turn.method)?;
        Some(Box::pin(self.kept.run(self.kept.resume(turn, view)?, turn)))
    }

    /// Runs a turn of this type with the given handlers.
    #[doc(hidden)] // For workers.
    pub async fn run_with(
        &self,
        handlers: &Arc<dyn Handlers>,
        mut turn: Turn,
        view: Arc<dyn TurnView>,
    ) -> Result<TurnOutput, TurnFailure> {
        let tried = method_of_route(&turn.method).map(str::to_owned);
        let (is_trial, mut resumed) = (tried.is_some(), None);
        if let Some(method) = tried {
            (turn.method, turn.read_only) = (method, true);
        }
        if let Some(Resumed { method, .. }) = Resumed::parse(&turn.method) {
            (turn.method, resumed) = (method.to_owned(), Some(Stored::decode(&turn.request)?));
        }
        let method = self.description.methods.iter().find(|method| method.name == turn.method);
        let method = method.ok_or_else(|| TurnFailure::UnknownMethod(turn.method.clone()))?;
        turn.read_only |= method.read_only;
        let is_trial = is_trial && !method.read_only;
        if resumed.is_some() || (self.releases && !turn.read_only) {
            // Boxed, so that the turns of other types don't pay for the larger future.
            return Box::pin(self.run_with_journal(handlers, turn, resumed, view)).await;
        }
        let mut context = Context::new(&turn, view);
        self.declare(&mut context);
        if is_trial {
            return Box::pin(trial::run(&**handlers, context, &turn.method, turn.request)).await;
        }
        let reply = handlers.handle(&mut context, &turn.method, turn.request).await?;
        context.finish(reply)
    }

    fn declare(&self, context: &mut Context) {
        (context.declared, context.labels) = (self.entities.clone(), self.labels.clone());
    }

    /// Runs a handler until it ends or releases its agent.
    async fn run_with_journal(
        &self,
        handlers: &Arc<dyn Handlers>,
        turn: Turn,
        resumed: Option<Stored>,
        view: Arc<dyn TurnView>,
    ) -> Result<TurnOutput, TurnFailure> {
        let overlaps = view.workflows().is_some_and(WorkflowView::overlaps);
        let stored = resumed.unwrap_or_else(|| Stored::new(turn.request.clone(), overlaps));
        let (journal, request) = Journal::open(stored, &turn, view)?;
        let (journal, may_stay) = (Arc::new(journal), handlers.may_stay_in_memory());
        let mut context = Context::with_journal(&turn, Arc::clone(&journal));
        self.declare(&mut context);
        let (handlers, method, own) = (Arc::clone(handlers), turn.method.clone(), Arc::clone(&journal));
        let handler = Box::pin(async move {
            let reply = handlers.handle(&mut context, &method, request).await?;
            let output = context.finish(reply)?;
            own.check_end().map(|()| output)
        });
        self.kept.run(Running { journal, handler, may_stay }, &turn).await
    }
}

impl fmt::Debug for AgentType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AgentType({})", self.description.name)
    }
}

/// A handler's encoded response, or its refusal.
pub type Reply = Result<Bytes, AgentError>;

/// The handlers of one agent type, selected by method name. Implemented by generated code.
#[async_trait]
pub trait Handlers: Send + Sync + 'static {
    /// Decodes the request and runs the method's handler.
    async fn handle(&self, context: &mut Context, method: &str, request: Bytes)
    -> Result<Reply, TurnFailure>;

    /// Returns `false` if the host must drop a handler when it is suspended, because it occupies something scarce.
    #[doc(hidden)] // For workers.
    fn may_stay_in_memory(&self) -> bool {
        true
    }
}

/// Decodes a request. `message` is the full name of its type, for the error. Called by generated code.
pub fn decode<M: Message + Default>(request: Bytes, message: &str) -> Result<M, TurnFailure> {
    M::decode(request).map_err(|error| TurnFailure::RequestMalformed {
        message: message.to_owned(),
        error: error.to_string(),
    })
}

/// Encodes a handler's response. Called by generated code.
pub fn encode<M: Message>(response: Result<M, AgentError>) -> Reply {
    response.map(|message| message.encode_to_vec().into())
}
