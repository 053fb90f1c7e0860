//! The agent types of this node's program: what runs them, and their description for the catalog.

use super::{
    broken_handlers::BrokenHandlers,
    marks::Marks,
    system_types::{WithSystemTypes, system_types},
};
use crate::{
    apps::{
        ReleaseLoader,
        code::{Code, Runner, await_release},
        hosted_release::Loaded,
    },
    executor::threads::HandlerThreads,
    server::declared::Declared,
};
use afdg_agent::host::{AgentHost, Turn, TypeDescription};
use afdg_catalog_client::{MethodInfo, TypeInfo};
use afdg_region_leader::Program;
use afdg_runtime::{World, handler_log::HandlerLog};
use afdg_schemas::Registry;
use afdg_types::{GridError, HostedVersions, ProgramVersions, TypeLimits, apps::Apps};
use std::{collections::BTreeMap, sync::Arc};
use tokio::sync::watch;

/// The agent types that a node runs: those of its program, the system types, and those of apps. Cheap to clone.
#[derive(Clone)]
pub struct Hosted {
    /// Runs all types but those of apps.
    pub host: Arc<dyn AgentHost>,
    /// The types of `host` as leaders see them.
    pub program: Arc<Program>,
    marks: Arc<Marks>,
    /// The versions that the node reports, which exclude the system types.
    pub versions: Arc<ProgramVersions>,
    /// The declarations of the node's own program.
    pub own_declared: Arc<Declared>,
    pub loader: Arc<dyn ReleaseLoader>,
    /// The last apps of a peer that were newer than those of this node.
    pub apps_of_peers: watch::Sender<Arc<Apps>>,
    code: watch::Sender<Arc<Code>>,
    /// Decodes records for the declared subscriptions.
    pub registry: Arc<Registry>,
    pub handler_threads: HandlerThreads,
    pub handler_log: HandlerLog,
    pub broken_handlers: Arc<BrokenHandlers>,
}

impl Hosted {
    pub fn new(
        host: Arc<dyn AgentHost>,
        declared: Declared,
        loader: Arc<dyn ReleaseLoader>,
        world: &World,
    ) -> Self {
        let versions = Arc::new(versions(&host.types()));
        let declared = Arc::new(declared);
        // The node's settings and `afdg dev` have already refused an invalid URL.
        let registry =
            Arc::new(Registry::new(world.schema_registry.as_ref().and_then(|url| url.parse().ok())));
        let types = [host.types(), system_types().types()].concat();
        let program = Arc::new(Program::new(&types));
        let code = Code::new(&program, Arc::default(), Arc::clone(&declared), BTreeMap::new());
        let code = watch::Sender::new(Arc::new(code));
        let host = Arc::new(WithSystemTypes::new(host, code.subscribe(), Arc::clone(&registry)));
        let names = types.iter().map(|hosted| hosted.name.as_str());
        let handler_threads =
            HandlerThreads::new(Arc::clone(&world.serving), Arc::clone(&world.threads), names);
        let handler_log = HandlerLog::new(Arc::clone(&world.clock));
        Self {
            host,
            program,
            marks: Arc::new(Marks::of(&types)),
            versions,
            own_declared: declared,
            loader,
            apps_of_peers: watch::Sender::default(),
            code,
            registry,
            handler_threads,
            handler_log,
            broken_handlers: Arc::default(),
        }
    }

    /// Returns the types and releases of this moment.
    pub fn code(&self) -> Arc<Code> {
        Arc::clone(&self.code.borrow())
    }

    /// Returns a receiver of later changes of [`Self::code`].
    pub fn watch_code(&self) -> watch::Receiver<Arc<Code>> {
        self.code.subscribe()
    }

    pub fn set_code(&self, code: Code) {
        self.code.send_replace(Arc::new(code));
    }

    /// Returns where a version of a type runs at this moment.
    pub fn runner(&self, agent_type: &str, version: Option<u32>) -> Runner {
        self.code.borrow().runner(agent_type, version)
    }

    /// Returns the release that runs a version of a type, or `None` for the node's own program. See [`await_release`].
    pub async fn release_for(
        &self,
        (agent_type, version): (&str, Option<u32>),
        outwaits_failure: bool,
    ) -> Result<Option<Arc<Loaded>>, GridError> {
        match self.runner(agent_type, version) {
            Runner::Own => Ok(None),
            Runner::Release(loaded) => Ok(Some(loaded)),
            // Boxed, so that the future of each turn stays small.
            Runner::Missing => {
                Box::pin(await_release(self.watch_code(), (agent_type, version), outwaits_failure))
                    .await
                    .map(Some)
            }
        }
    }

    /// Returns `true` if the turn's method is a transaction in a result of [`Self::release_for`].
    pub fn is_transaction(&self, release: Option<&Loaded>, turn: &Turn) -> bool {
        release.map_or(&*self.marks, |loaded| &loaded.marks).has(turn)
    }

    /// Returns the host of a result of [`Self::release_for`].
    pub fn host_of(&self, release: Option<&Loaded>) -> Arc<dyn AgentHost> {
        release.map_or_else(|| Arc::clone(&self.host), |loaded| Arc::clone(&loaded.host) as _)
    }
}

/// Returns the newest version of each type, by name.
pub fn newest(types: &[TypeDescription]) -> BTreeMap<&str, &TypeDescription> {
    let is_newest = |one: &&TypeDescription| {
        types.iter().all(|other| other.name != one.name || other.version <= one.version)
    };
    types.iter().filter(is_newest).map(|description| (description.name.as_str(), description)).collect()
}

fn versions(types: &[TypeDescription]) -> ProgramVersions {
    let versions = newest(types).into_iter().map(|(name, newest)| {
        let numbers = types.iter().filter(|other| other.name == name).map(|other| other.version).collect();
        (name.to_owned(), HostedVersions { numbers, is_eager: newest.is_eager })
    });
    versions.collect()
}

pub fn type_info(description: &TypeDescription) -> TypeInfo {
    let methods = description.methods.iter().map(|method| {
        let info = MethodInfo {
            read_only: method.read_only,
            key_field: method.key_field,
            request: method.request.clone(),
            response: method.response.clone(),
        };
        (method.name.clone(), info)
    });
    TypeInfo {
        name: description.name.clone(),
        descriptors: description.descriptors.clone(),
        methods: methods.collect(),
        limits: TypeLimits::default(),
    }
}
