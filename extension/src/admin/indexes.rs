//! `afdg.admin.v1.Indexes`. The catalog stores the definitions, and the regions report which of them they have built.

use crate::{
    access::signed,
    admin::{
        cluster::{reply, time_for},
        region_questions::region_deadline,
    },
    topics::await_routes,
};
use afdg_catalog_client::{CatalogClient, Routes};
use afdg_conditions::Path;
use afdg_declarations::Declarations;
use afdg_proto::{
    pb::{
        admin::{
            self, CreateIndexRequest, CreateIndexResponse, DropIndexRequest, DropIndexResponse,
            ListIndexesRequest, ListIndexesResponse, indexes_server::Indexes,
        },
        internal::GetProgressRequest,
    },
    shifts::slots_to_wire,
};
use afdg_region_client::RegionClient;
use afdg_router::{Part, Router, ask_slots};
use afdg_types::{
    GridError, IndexId, Reason, RegionId, SlotSet,
    definitions::{DefinitionChange, Definitions},
    indexes::Index,
};
use futures::StreamExt;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

/// Timeout for reading the catalog. After it, the listing falls back to the indexes in the last routes.
const CATALOG_WITHIN: Duration = Duration::from_secs(2);

/// The gateway checks the permissions.
pub(crate) struct IndexesService {
    catalog: CatalogClient,
    router: Router,
}

#[tonic::async_trait]
impl Indexes for IndexesService {
    async fn create_index(
        &self,
        request: Request<CreateIndexRequest>,
    ) -> Result<Response<CreateIndexResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        reply(self.create(signed(request, |request| &mut request.actor), until).await)
    }

    async fn list_indexes(
        &self,
        request: Request<ListIndexesRequest>,
    ) -> Result<Response<ListIndexesResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        let agent_type = request.into_inner().r#type;
        reply(self.list(&agent_type, until).await)
    }

    async fn drop_index(
        &self,
        request: Request<DropIndexRequest>,
    ) -> Result<Response<DropIndexResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        reply(self.remove(signed(request, |request| &mut request.actor), until).await)
    }
}

impl IndexesService {
    pub(crate) fn new(catalog: CatalogClient, router: Router) -> Self {
        Self { catalog, router }
    }

    async fn create(
        &self,
        request: CreateIndexRequest,
        until: Instant,
    ) -> Result<CreateIndexResponse, GridError> {
        let index = self.index_of(&request.r#type, &request.path, until).await?;
        let path = Path::of(&index).to_string();
        self.change(DefinitionChange::CreateIndex(index), request.actor, request.reason, until).await?;
        Ok(CreateIndexResponse { path })
    }

    async fn remove(
        &self,
        request: DropIndexRequest,
        until: Instant,
    ) -> Result<DropIndexResponse, GridError> {
        let index = self.index_of(&request.r#type, &request.path, until).await?;
        let (agent_type, path) = (&index.agent_type, Path::of(&index));
        if declared_paths(&self.router.routes(), agent_type).contains(&path) {
            let text = format!(
                "the type '{agent_type}' declares the index '{path}', so its nodes would create it again; remove it from \
                 the option (afdg.agent), and deploy the program first"
            );
            return Err(GridError::new(Reason::InvalidRequest, text).with("field", "path"));
        }
        let (definitions, _) = self.catalog.read_definitions(until - Instant::now()).await?;
        let id = definitions.indexes.iter().find_map(|(id, other)| (*other == index).then_some(*id));
        let Some(id) = id else {
            let text = format!("the type '{agent_type}' has no index '{path}'; see `afdg index list`");
            let error = GridError::new(Reason::NotFound, text).with("resource_type", "index");
            return Err(error.with("resource_name", path));
        };
        self.change(DefinitionChange::DropIndex { id }, request.actor, request.reason, until).await?;
        Ok(DropIndexResponse {})
    }

    async fn list(&self, agent_type: &str, until: Instant) -> Result<ListIndexesResponse, GridError> {
        if !agent_type.is_empty() {
            self.router.agent_type(agent_type, until).await?;
        }
        let mut selected = self.definitions(until).await.indexes.clone();
        selected.retain(|_, index| agent_type.is_empty() || index.agent_type == agent_type);
        if selected.is_empty() {
            return Ok(ListIndexesResponse::default());
        }
        let progress = self.progress(until).await;
        let (routes, mut declared) = (self.router.routes(), BTreeMap::new());
        let mut indexes = Vec::new();
        for (id, index) in &selected {
            let (agent_type, path) = (index.agent_type.as_str(), Path::of(index));
            let declared = declared.entry(agent_type).or_insert_with(|| declared_paths(&routes, agent_type));
            indexes.push(admin::Index {
                r#type: agent_type.to_owned(),
                path: path.to_string(),
                is_declared: declared.contains(&path),
                ..progress.of(*id)
            });
        }
        indexes.sort_by(|one, other| (&one.r#type, &one.path).cmp(&(&other.r#type, &other.path)));
        Ok(ListIndexesResponse { indexes })
    }

    /// Validates the index that a request names.
    async fn index_of(&self, agent_type: &str, path: &str, until: Instant) -> Result<Index, GridError> {
        let path = Path::parse(path)?;
        self.router.agent_type(agent_type, until).await?;
        Ok(path.into_index(agent_type))
    }

    /// Stores a change, and waits briefly until the live nodes know it. Searches are right without that.
    async fn change(
        &self,
        change: DefinitionChange,
        actor: String,
        reason: String,
        until: Instant,
    ) -> Result<(), GridError> {
        let (_, epoch) =
            self.catalog.change_definitions(change, actor, reason, until - Instant::now()).await?;
        await_routes(&self.router, epoch, until).await;
        Ok(())
    }

    /// Returns the catalog's definitions, or else those of the last routes.
    async fn definitions(&self, until: Instant) -> Arc<Definitions> {
        let within = CATALOG_WITHIN.min((until - Instant::now()) / 2);
        if let Ok((definitions, _)) = self.catalog.read_definitions(within).await {
            return Arc::new(definitions);
        }
        Arc::clone(&self.router.routes().definitions)
    }

    async fn progress(&self, until: Instant) -> Progress {
        let ask = |node: RegionClient, time, region: RegionId, slots: SlotSet| {
            let request = GetProgressRequest { region: region.0, slots: slots_to_wire(&slots) };
            async move { node.get_progress(request, time).await }
        };
        let mut parts = ask_slots(&self.router, &SlotSet::all(), move || region_deadline(until), &ask);
        let mut progress = Progress::default();
        while let Some(Part { region, answer, .. }) = parts.next().await {
            progress.add(region, answer.ok().map(|(_, answer)| answer.built_indexes));
        }
        progress
    }
}

/// Returns the paths of the indexes that a type declares. Nodes with invalid declarations don't start.
fn declared_paths(routes: &Routes, agent_type: &str) -> BTreeSet<Path> {
    let info = routes.types.get(agent_type);
    let declarations = info.and_then(|info| Declarations::of(agent_type, &info.descriptors).ok());
    declarations.unwrap_or_default().indexes.iter().filter_map(|path| Path::parse(path).ok()).collect()
}

/// The ids of the built indexes by region. `None` for a region that has not answered.
#[derive(Default)]
struct Progress(BTreeMap<RegionId, Option<Vec<u64>>>);

impl Progress {
    /// A region can answer several times during a shift. Its indexes are those of all its slots, so one answer is enough.
    fn add(&mut self, region: RegionId, built: Option<Vec<u64>>) {
        let known = self.0.entry(region).or_default();
        if built.is_some() {
            *known = built;
        }
    }

    /// Returns an index of which only the counts of regions are filled in.
    fn of(&self, id: IndexId) -> admin::Index {
        let silent = self.0.iter().filter(|(_, built)| built.is_none());
        admin::Index {
            regions_built: self.0.values().flatten().filter(|built| built.contains(&id.0)).count() as u32,
            regions: self.0.len() as u32,
            silent_regions: silent.map(|(region, _)| region.0).collect(),
            ..Default::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_region_counts_once_and_a_silent_one_has_built_nothing() {
        let mut progress = Progress::default();
        let answers = [(1, Some(vec![7, 8])), (1, None), (2, Some(vec![])), (2, Some(vec![8])), (3, None)];
        for (region, built) in answers {
            progress.add(RegionId(region), built);
        }
        assert_eq!([7, 8, 9].map(|id| progress.of(IndexId(id)).regions_built), [1, 2, 0]);
        let index = progress.of(IndexId(7));
        assert_eq!((index.regions, index.silent_regions), (3, vec![3]));
    }
}
