//! `afdg.admin.v1.Backups`: snapshots, restores and imports. Extensions keep no state for them, so each request may go to
//! another extension.

mod coverage;
mod definitions;
mod restore;
mod snapshot;

use crate::{
    access::signed,
    admin::{bulk_calls::call_each, cluster::time_for},
    grpc::key_field::{check_public, parse_agent},
};
use afdg_catalog_client::{CatalogClient, Routes};
use afdg_proto::{
    pb::{
        admin::{
            BeginRestoreRequest, BeginRestoreResponse, CreateSnapshotRequest, CreateSnapshotResponse,
            FinishRestoreRequest, FinishRestoreResponse, ImportAgentsRequest, ImportAgentsResponse,
            ReadSnapshotRequest, ReadSnapshotResponse, RestoreRowsRequest, RestoreRowsResponse,
            UpdateSnapshotRequest, UpdateSnapshotResponse, backups_server::Backups,
        },
        internal::{RecordActionRequest, record_action_request::Action},
    },
    status::of_call_error,
};
use afdg_router::Router;
use afdg_types::{
    CallError, GridError, Reason,
    import::{IMPORT_METHOD, Import, ImportMode},
    limits::IMPORT_AGENTS_MAX,
};
use std::sync::Arc;
use tokio::time::Instant;
use tonic::{Request, Response, Status};

pub(crate) struct BackupsAdmin {
    pub(crate) catalog: CatalogClient,
    pub(crate) router: Router,
}

#[tonic::async_trait]
impl Backups for BackupsAdmin {
    async fn create_snapshot(
        &self,
        request: Request<CreateSnapshotRequest>,
    ) -> Result<Response<CreateSnapshotResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        reply(snapshot::create(&self.router, &self.catalog, request.into_inner(), until).await)
    }

    async fn read_snapshot(
        &self,
        request: Request<ReadSnapshotRequest>,
    ) -> Result<Response<ReadSnapshotResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        reply(snapshot::read(&self.router, request.into_inner(), until).await)
    }

    async fn update_snapshot(
        &self,
        request: Request<UpdateSnapshotRequest>,
    ) -> Result<Response<UpdateSnapshotResponse>, Status> {
        snapshot::update(&self.router, request.into_inner()).await;
        reply(Ok(UpdateSnapshotResponse {}))
    }

    async fn begin_restore(
        &self,
        request: Request<BeginRestoreRequest>,
    ) -> Result<Response<BeginRestoreResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        reply(
            restore::begin(&self.router, &self.catalog, signed(request, |request| &mut request.actor), until)
                .await,
        )
    }

    async fn restore_rows(
        &self,
        request: Request<RestoreRowsRequest>,
    ) -> Result<Response<RestoreRowsResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        reply(restore::put(&self.router, request.into_inner(), until).await)
    }

    async fn finish_restore(
        &self,
        request: Request<FinishRestoreRequest>,
    ) -> Result<Response<FinishRestoreResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        reply(restore::finish(&self.router, &self.catalog, request.into_inner(), until).await)
    }

    async fn import_agents(
        &self,
        request: Request<ImportAgentsRequest>,
    ) -> Result<Response<ImportAgentsResponse>, Status> {
        let until = Instant::now() + time_for(request.metadata())?;
        reply(self.import(signed(request, |request| &mut request.actor), until).await)
    }
}

impl BackupsAdmin {
    async fn import(
        &self,
        request: ImportAgentsRequest,
        until: Instant,
    ) -> Result<ImportAgentsResponse, CallError> {
        let ImportAgentsRequest { agents, actor, reason, command } = request;
        if agents.len() > IMPORT_AGENTS_MAX {
            let text = format!("{} agents are more than {IMPORT_AGENTS_MAX} at once", agents.len());
            return Err(GridError::malformed("agents", text).into());
        }
        let Some(first) = agents.keys().min().cloned() else { return Ok(ImportAgentsResponse::default()) };
        let (mut continued, mut is_check) = (0, true);
        let imports = agents.into_iter().map(|(agent, data)| {
            // The agent's node reports data that can't be decoded.
            let import = Import::decode(&data).ok();
            // A large agent takes several requests, and counts once towards the command's total.
            let is_continued = import.as_ref().is_some_and(|import| import.mode == ImportMode::Append);
            continued += usize::from(is_continued && command.is_some());
            is_check &= import.as_ref().is_some_and(|import| import.mode == ImportMode::Check);
            let schedules = import.map(|import| import.schedules).unwrap_or_default();
            schedules.iter().try_for_each(|schedule| check_public(&schedule.to))?;
            Ok((parse_agent(&agent)?, data))
        });
        let imports: Vec<_> = imports.collect::<Result<_, GridError>>()?;
        let (action, count) = (Action::ImportAgents.into(), (imports.len() - continued) as u32);
        let record =
            RecordActionRequest { actor, reason, action, count, first, filter: String::new(), command };
        if !is_check {
            self.catalog.record_action(record, until.saturating_duration_since(Instant::now())).await?;
        }
        let failures = call_each(&self.router, IMPORT_METHOD, imports, until).await;
        Ok(ImportAgentsResponse { failures: failures.into_iter().collect() })
    }
}

/// Returns the routes, once they contain all regions.
fn ready_routes(router: &Router) -> Result<Arc<Routes>, GridError> {
    let not_ready = || GridError::new(Reason::NotReady, "the cluster's regions have not started yet");
    Some(router.routes()).filter(|routes| routes.ready).ok_or_else(not_ready)
}

fn reply<T>(result: Result<T, CallError>) -> Result<Response<T>, Status> {
    result.map(Response::new).map_err(|error| of_call_error(&error, ""))
}
