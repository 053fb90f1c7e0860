//! The agent types of this node's program: what runs them, and their description for the catalog.

use super::{broken_handlers::BrokenHandlers, system_types::WithSystemTypes};
use crate::{executor::threads::HandlerThreads, server::declared::Declared};
use afdg_agent::host::{AgentHost, TypeDescription};
use afdg_catalog_client::{MethodInfo, TypeInfo};
use afdg_region_leader::Program;
use afdg_runtime::{World, handler_log::HandlerLog};
use afdg_schemas::Registry;
use afdg_types::{HostedVersions, ProgramVersions, TypeLimits};
use std::{collections::BTreeMap, sync::Arc};

/// The agent types that a node runs: those of its program, and the system types. Cheap to clone.
#[derive(Clone)]
pub struct Hosted {
    pub host: Arc<dyn AgentHost>,
    /// The types as leaders see them.
    pub program: Arc<Program>,
    /// The versions that the node reports, which exclude the system types.
    pub versions: Arc<ProgramVersions>,
    pub declared: Arc<Declared>,
    /// Decodes records for the declared subscriptions.
    pub registry: Arc<Registry>,
    pub handler_threads: HandlerThreads,
    pub handler_log: HandlerLog,
    pub broken_handlers: Arc<BrokenHandlers>,
}

impl Hosted {
    pub fn new(host: Arc<dyn AgentHost>, declared: Declared, world: &World) -> Self {
        let versions = Arc::new(versions(&host.types()));
        let declared = Arc::new(declared);
        // The node's settings and `afdg dev` have already refused an invalid URL.
        let registry =
            Arc::new(Registry::new(world.schema_registry.as_ref().and_then(|url| url.parse().ok())));
        let host = Arc::new(WithSystemTypes::new(host, Arc::clone(&declared), Arc::clone(&registry)));
        let types = host.types();
        let names = types.iter().map(|hosted| hosted.name.as_str());
        let handler_threads =
            HandlerThreads::new(Arc::clone(&world.serving), Arc::clone(&world.threads), names);
        let handler_log = HandlerLog::new(Arc::clone(&world.clock));
        let program = Arc::new(Program::new(&types));
        Self {
            host,
            program,
            versions,
            declared,
            registry,
            handler_threads,
            handler_log,
            broken_handlers: Arc::default(),
        }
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
