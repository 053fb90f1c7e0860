//! The check that a region node runs before it registers.
//!
//! Only a version that is newer than all deployed ones keeps the node from starting. Everything else is logged, so that
//! the check never blocks a restart or a rollback. Without the catalog or the other nodes, the node starts unchecked.

use super::{Existing, Report, check_async, declarations};
use crate::{RegionNodeConfig, executor::hosted, server::declared::InvalidDeclaration};
use afdg_agent::host::AgentHost;
use afdg_catalog_client::CatalogClient;
use afdg_proto::pb::admin::AgentType;
use afdg_region_client::RegionClients;
use afdg_router::Router;
use afdg_runtime::{Tasks, World};
use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, time::Instant};

const ROUTES_TIMEOUT: Duration = Duration::from_millis(500);
/// Time limit for the samples of all new versions.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(3);
const SAMPLED_AGENTS: u32 = 1_000;

/// An agent type has invalid declarations, or its new version would break callers or can't read stored data.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Incompatible(String);

impl Incompatible {
    fn with_grid(report: &Report, version: u32) -> Self {
        Self(format!(
            "version {version} of {} is incompatible with the grid: {}. Correct the program, or start it with the \
             setting 'accept_incompatible_types'",
            report.agent_type,
            report.errors.join("; ")
        ))
    }

    pub(crate) fn of_declaration(error: &InvalidDeclaration) -> Self {
        Self(error.to_string())
    }
}

pub(crate) async fn at_startup(
    config: &RegionNodeConfig,
    world: &World,
    tasks: &Tasks,
    catalog: &CatalogClient,
    host: &dyn AgentHost,
) -> Result<(), Incompatible> {
    let Some(mut routes) = catalog.read_routes(&config.name, ROUTES_TIMEOUT).await else {
        tracing::info!("the catalog has sent no routes, so the agent types are not checked");
        return Ok(());
    };
    let deployed = routes
        .types
        .values()
        .map(|known| AgentType { versions: routes.versions_of(&known.name), ..known.as_ref().into() });
    let deployed: Vec<_> = deployed.collect();
    let existing = Existing::of(&routes);
    // This node accepts connections already, but does not answer yet.
    for region in routes.regions.values_mut() {
        region.replicas.retain(|id| routes.nodes.get(id).is_some_and(|node| node.name != config.name));
    }
    routes.regions.retain(|_, region| !region.replicas.is_empty());
    let clients = RegionClients::new(Arc::clone(&world.net), config.peer_token.clone(), tasks.clone());
    let router = Router::new(watch::channel(Arc::new(routes)).1, clients, world);

    let (types, until) = (host.types(), Instant::now() + SAMPLE_TIMEOUT);
    let newest = hosted::newest(&types);
    for &agent_type in newest.keys() {
        for finding in declarations::unfulfilled(&types, agent_type, &existing) {
            tracing::warn!(agent_type, finding, "a declaration of this node's program differs from the grid");
        }
    }
    for deployed in deployed {
        let agent_type = deployed.name.as_str();
        let Some(version) = newest.get(agent_type).map(|new| new.version) else { continue };
        let is_new = deployed.versions.last().is_some_and(|deployed| deployed.number < version);
        let items = if is_new {
            router.sample_items(agent_type, SAMPLED_AGENTS, until).await
        } else {
            Ok(Vec::new())
        };
        let items =
            items.inspect_err(|error| tracing::warn!(agent_type, %error, "stored data can't be checked"));
        let report = check_async(host, &deployed, &items.unwrap_or_default()).await;
        if is_new && !report.errors.is_empty() && !config.accept_incompatible_types {
            return Err(Incompatible::with_grid(&report, version));
        }
        for finding in report.errors.iter().chain(&report.warnings) {
            tracing::warn!(agent_type, finding, "this node's program differs from the grid's");
        }
    }
    Ok(())
}
