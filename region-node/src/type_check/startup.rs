//! The check that a region node runs before it registers.
//!
//! A node is refused if its program [contradicts](super::contradictions) the grid, or if a version that is newer than all
//! deployed ones has any error. Everything else is logged, so that the check blocks no restart and no rollback. Without
//! the catalog, the program is compared with the one that has last run on this data folder.

use super::{
    Existing, Report, SCHEMAS_FILE, Schemas, check_async, contradictions::Schema, declarations, workflows,
};
use crate::{RegionNodeConfig, executor::hosted, server::declared::InvalidDeclaration};
use afdg_agent::host::AgentHost;
use afdg_catalog_client::{CatalogClient, Routes, TypeInfo};
use afdg_proto::pb::admin::AgentType;
use afdg_region_client::RegionClients;
use afdg_router::Router;
use afdg_runtime::{Tasks, World};
use prost::Message;
use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, time::Instant};

const ROUTES_TIMEOUT: Duration = Duration::from_millis(500);
/// Time limit for the samples of all new versions.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(3);
const SAMPLED_AGENTS: u32 = 1_000;

/// An agent type has invalid declarations, or its new version would break callers or can't read stored data.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Incompatible(pub(super) String);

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

/// Returns the hashes of the programs that have recently run on this data folder, including this one.
pub(crate) async fn at_startup(
    config: &RegionNodeConfig,
    world: &World,
    tasks: &Tasks,
    catalog: &CatalogClient,
    host: &dyn AgentHost,
) -> Result<Vec<u64>, Incompatible> {
    let file = config.folder.join(SCHEMAS_FILE);
    let earlier = world.disk.read(&file).await.map(|content| Schemas::read(&content)).unwrap_or_default();
    let own = Schemas::of(host).after(&earlier);
    let mut routes = catalog.read_routes(&config.name, ROUTES_TIMEOUT).await;
    // An app has adopted these types, and may change them in any way. The program only finishes their old turns.
    if let Some(Routes { types, apps, .. }) = &mut routes {
        types.retain(|name, _| apps.current_with(name).is_none());
    }
    if !config.accept_incompatible_types {
        routes.as_ref().map_or_else(|| earlier.clone(), schemas_of).check(&own)?;
    }
    match routes {
        Some(routes) => compare_with_grid(config, world, tasks, routes, host).await?,
        None => tracing::info!("the catalog has sent no routes, so stored data is not checked"),
    }
    // A node with a full disk has to start too.
    if own != earlier
        && let Err(error) = world.disk.write(&file, own.encode_to_vec().into()).await
    {
        tracing::warn!(%error, "the node can't store its agent types for the check of its next start");
    }
    Ok(own.recent())
}

fn schemas_of(routes: &Routes) -> Schemas {
    let schema = |known: &Arc<TypeInfo>| Schema {
        name: known.name.clone(),
        version: routes.versions_of(&known.name).last().map_or(0, |version| version.number),
        descriptors: known.descriptors.clone(),
    };
    Schemas { types: routes.types.values().map(schema).collect(), earlier: Vec::new() }
}

async fn compare_with_grid(
    config: &RegionNodeConfig,
    world: &World,
    tasks: &Tasks,
    mut routes: Routes,
    host: &dyn AgentHost,
) -> Result<(), Incompatible> {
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
    let has_regions = !routes.regions.is_empty();
    routes.regions.retain(|_, region| !region.replicas.is_empty());
    let is_alone = has_regions && routes.regions.is_empty();
    let clients = RegionClients::new(Arc::clone(&world.net), config.peer_token.clone(), tasks.clone());
    let router = Router::new(watch::channel(Arc::new(routes)).1, clients, world);

    let (types, mut until) = (host.types(), Instant::now() + SAMPLE_TIMEOUT);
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
        let is_answered = items.is_ok();
        let mut report = check_async(host, &deployed, &items.unwrap_or_default()).await;
        if is_new && is_alone {
            tracing::warn!(
                agent_type,
                "stored data and waiting workflows are not checked against the new version, because no other node \
                 has them; run 'afdg type check' before a change"
            );
        } else if is_new && is_answered {
            let began = Instant::now();
            match router.sample_workflows(agent_type, None, began + SAMPLE_TIMEOUT).await {
                Ok((saved, too_large)) => workflows::check(host, &saved, too_large, &mut report).await,
                Err(error) => tracing::warn!(agent_type, %error, "waiting messages can't be checked"),
            }
            // The other types keep their time for the stored data.
            until += began.elapsed();
        }
        if is_new && !report.errors.is_empty() && !config.accept_incompatible_types {
            return Err(Incompatible::with_grid(&report, version));
        }
        for finding in report.errors.iter().chain(&report.warnings) {
            tracing::warn!(agent_type, finding, "this node's program differs from the grid's");
        }
    }
    Ok(())
}
