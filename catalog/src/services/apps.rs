//! Changes, restores and reads the apps, for extensions.

use super::{Core, nodes::agent_type};
use crate::table::describe;
use afdg_catalog_machine::{CatalogState, ChangeApp, Command, Reply, RestoreApps};
use afdg_proto::pb::internal::{
    BackedUpApps, ChangeAppRequest, ChangeAppResponse, ReadAppsRequest, ReadAppsResponse, RestoreAppsRequest,
    RestoreAppsResponse,
};
use afdg_runtime::Clock;
use afdg_types::{
    GridError, Reason,
    apps::{AppChange, Apps},
};

impl Core {
    pub(super) async fn change_app(&self, request: ChangeAppRequest) -> Result<ChangeAppResponse, GridError> {
        let ChangeAppRequest { actor, reason, app, change, types } = request;
        let change = AppChange::decode(&change).map_err(|error| GridError::malformed("change", error))?;
        let types = types.into_iter().map(agent_type).collect();
        self.confirm_lead().await?;
        let command = ChangeApp { actor, reason, app, change, types, at_ms: self.clock.now_ms() };
        Ok(ChangeAppResponse { apps: self.propose_for_apps(&Command::ChangeApp(command)).await? })
    }

    pub(super) async fn restore_apps(
        &self,
        request: RestoreAppsRequest,
    ) -> Result<RestoreAppsResponse, GridError> {
        let RestoreAppsRequest { actor, reason, backup, dry_run } = request;
        let BackedUpApps { apps, types } = backup.unwrap_or_default();
        let apps = Apps::decode(&apps).map_err(|error| GridError::malformed("apps", error))?;
        let types = types.into_iter().map(agent_type).collect();
        self.confirm_lead().await?;
        let command =
            Command::RestoreApps(RestoreApps { actor, reason, apps, types, at_ms: self.clock.now_ms() });
        if dry_run {
            self.state().after(u64::MAX, command).map_err(|refusal| self.refused(&refusal))?;
        } else {
            self.propose_for_apps(&command).await?;
        }
        Ok(RestoreAppsResponse {})
    }

    pub(super) async fn read_apps(&self, request: ReadAppsRequest) -> Result<ReadAppsResponse, GridError> {
        self.confirm_lead().await?;
        let state = self.state();
        let backup = request.for_backup.then(|| for_backup(&state)).transpose()?.flatten();
        Ok(ReadAppsResponse { apps: encode(&state.apps)?, backup })
    }

    /// Returns the encoded apps after the command.
    async fn propose_for_apps(&self, command: &Command) -> Result<bytes::Bytes, GridError> {
        match self.propose(command).await? {
            Reply::AppsChanged(apps) => encode(&apps),
            reply => Err(GridError::new(Reason::Internal, format!("a change of apps ended as {reply:?}"))),
        }
    }
}

/// Leaves out the open deployments, so that the result changes only with the kept releases. `None` if there are none.
fn for_backup(state: &CatalogState) -> Result<Option<BackedUpApps>, GridError> {
    let mut apps = Apps::clone(&state.apps);
    apps.by_name.retain(|_, app| {
        app.deployment = None;
        app.current.is_some()
    });
    // The activation of a release follows all of its ids.
    let Some(revision) = apps.by_name.values().map(|app| app.activation).max() else { return Ok(None) };
    let deployed = state.types.values().filter(|known| apps.owner_of(&known.name).is_some());
    let types = deployed.map(|known| describe(known, state)).collect();
    Ok(Some(BackedUpApps { apps: encode(&Apps { revision, ..apps })?, types }))
}

fn encode(apps: &Apps) -> Result<bytes::Bytes, GridError> {
    apps.encode().map_err(|error| GridError::new(Reason::Internal, error.to_string()))
}
