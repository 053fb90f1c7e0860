//! Opens a deployment, and stores its layers.

use super::{AppRequest, invalid};
use afdg_proto::pb::{
    admin::{OpenDeploymentRequest, OpenDeploymentResponse, UploadPieceRequest},
    internal::AdmitReleaseRequest,
};
use afdg_router::{OutgoingMessage, grid_error};
use afdg_types::{
    GridError, Reason,
    apps::{
        App, AppChange, Apps, Candidate, Deployment, Layer, PUT_PIECE_METHOD, Piece, READ_PIECE_METHOD,
        check_app_name,
    },
    limits::{DEPLOYMENT_IDLE_MS_MAX, MANIFEST_BYTES_MAX},
};
use bytes::Bytes;

/// Not each request renews a deployment, because a change goes to all servers.
const RENEW_AFTER_MS: u64 = 20_000;

impl AppRequest<'_> {
    pub(super) async fn open(
        &self,
        request: OpenDeploymentRequest,
    ) -> Result<OpenDeploymentResponse, GridError> {
        check_app_name(&self.app)?;
        let (apps, none, request_id) = (self.read().await?, App::default(), self.router.random_u64());
        let app = apps.by_name.get(&self.app).unwrap_or(&none);
        let change = match request.manifest.is_empty() {
            true => self
                .rollback(apps.get(&self.app)?, &request)
                .await?
                .map(|number| AppChange::OpenRollback { request_id, number }),
            false => self
                .candidate(app, &request)
                .await?
                .map(|candidate| AppChange::Open { request_id, candidate }),
        };
        let Some(change) = change else {
            // The caller wants the current release, so no earlier request may replace it.
            if let Some(open) = app.deployment.as_ref().filter(|_| !request.dry_run) {
                self.change((&request.actor, &request.reason), &AppChange::Cancel { deployment: open.id })
                    .await?;
            }
            let (deployment, release) = (app.activation, app.current.unwrap_or(0));
            return Ok(OpenDeploymentResponse {
                deployment,
                release,
                is_current: true,
                missing_layers: Vec::new(),
            });
        };
        let is_attended = |open: &Deployment| self.idle_ms(open) < 3 * RENEW_AFTER_MS;
        if request.dry_run && app.deployment.as_ref().is_some_and(is_attended) {
            return Err(GridError::new(
                Reason::NotReady,
                format!("another deployment of {} is in progress", self.app),
            ));
        }
        let apps = self.change((&request.actor, &request.reason), &change).await?;
        let app = apps.get(&self.app)?;
        let open = app
            .deployment
            .as_ref()
            .filter(|open| open.request_id == request_id)
            .ok_or_else(|| self.replaced())?;
        let missing_layers =
            new_layers(app, open).map(|layer| Bytes::copy_from_slice(&layer.digest)).collect();
        Ok(OpenDeploymentResponse {
            deployment: open.id,
            release: open.release.number,
            is_current: false,
            missing_layers,
        })
    }

    pub(super) async fn upload(&self, request: UploadPieceRequest) -> Result<(), GridError> {
        let UploadPieceRequest { deployment, layer, index, data, .. } = request;
        // A piece for a deployment that has ended meanwhile is deleted with its layer.
        let mut apps = std::sync::Arc::clone(&self.router.routes().apps);
        if self.open_in(&apps, deployment).is_err() {
            apps = self.read().await?.into();
        }
        let (app, open) = self.open_in(&apps, deployment)?;
        let layer = new_layers(app, open).find(|new| new.digest[..] == layer[..]);
        let layer = layer
            .ok_or_else(|| GridError::malformed("layer", "the deployment lacks no layer with this digest"))?;
        if data.is_empty() || data.len() != layer.piece_bytes(index) {
            let text =
                format!("piece {index} must have {} bytes; got {}", layer.piece_bytes(index), data.len());
            return Err(GridError::malformed("data", text));
        }
        self.renew(open, false).await?;
        self.call_layer(layer, PUT_PIECE_METHOD, Piece { index, data }).await.map(drop)
    }

    /// Returns the app and its deployment, if that is still open.
    pub(super) fn open_in<'a>(
        &self,
        apps: &'a Apps,
        id: u64,
    ) -> Result<(&'a App, &'a Deployment), GridError> {
        let found = apps.by_name.get(&self.app).and_then(|app| Some((app, app.deployment.as_ref()?)));
        found.filter(|(_, open)| open.id == id).ok_or_else(|| self.replaced())
    }

    /// Keeps a deployment from expiring, and stages it if asked to. Returns the apps if they have changed.
    pub(super) async fn renew(&self, open: &Deployment, is_staged: bool) -> Result<Option<Apps>, GridError> {
        if self.idle_ms(open) < RENEW_AFTER_MS && (open.is_staged || !is_staged) {
            return Ok(None);
        }
        self.change((&open.actor, &open.reason), &AppChange::Renew { deployment: open.id, is_staged })
            .await
            .map(Some)
    }

    /// Returns the time since the last renewal.
    fn idle_ms(&self, open: &Deployment) -> u64 {
        (self.router.now_ms() + DEPLOYMENT_IDLE_MS_MAX).saturating_sub(open.expires_ms)
    }

    /// Returns the number of the release, or `None` if it is current.
    async fn rollback(&self, app: &App, request: &OpenDeploymentRequest) -> Result<Option<u32>, GridError> {
        let name = &self.app;
        let release = match request.release {
            0 => app.lineage().nth(1).ok_or_else(|| invalid(format!("{name} has no earlier release")))?,
            number => self.kept(app, number)?,
        };
        if app.current == Some(release.number) {
            return Ok(None);
        }
        let (manifest, signature) = (release.manifest.clone(), release.signature.clone());
        self.admit(AdmitReleaseRequest { manifest, signature, app: name.clone() }, request.force).await?;
        Ok(Some(release.number))
    }

    /// Returns the new release, or `None` if the current one is equal. Only nodes read its manifest, since they have the keys.
    async fn candidate(
        &self,
        app: &App,
        request: &OpenDeploymentRequest,
    ) -> Result<Option<Candidate>, GridError> {
        let (manifest, signature) = (request.manifest.clone(), request.signature.clone());
        if manifest.len() + signature.len() > MANIFEST_BYTES_MAX {
            return Err(GridError::malformed(
                "manifest",
                format!("it has more than {MANIFEST_BYTES_MAX} bytes"),
            ));
        }
        let admitted = self
            .admit(AdmitReleaseRequest { manifest, signature, app: self.app.clone() }, request.force)
            .await?;
        let Some(Ok(AppChange::Open { mut candidate, .. })) =
            admitted.first().map(|(_, answer)| AppChange::decode(&answer.change))
        else {
            return Err(GridError::new(
                Reason::Internal,
                "a node's description of the release can't be read",
            ));
        };
        for layer in &mut candidate.layers {
            let mut kept = app.releases.values().rev().flat_map(|release| &release.layers);
            let equal = kept.find(|kept| (kept.digest, kept.bytes) == (layer.digest, layer.bytes));
            if let Some(equal) = equal.filter(|_| !request.force) {
                layer.id = if self.has_end(equal).await? { equal.id } else { 0 };
            }
        }
        let Candidate { manifest, signature, layers, .. } = &candidate;
        if app
            .current_release()
            .is_some_and(|now| (&now.manifest, &now.signature, &now.layers) == (manifest, signature, layers))
        {
            return Ok(None);
        }
        let new_types: Vec<_> =
            candidate.types.iter().filter(|name| !app.types.contains_key(*name)).cloned().collect();
        if !new_types.is_empty() {
            let waiting = self.count(new_types.into_iter().collect(), 0, self.until).await?;
            candidate.version_max = waiting.into_keys().next_back().unwrap_or(0);
        }
        Ok(Some(Candidate { adopts: request.adopt, ..candidate }))
    }

    /// Returns `false` if the grid has lost a layer, as after the restore of a partial backup.
    async fn has_end(&self, layer: &Layer) -> Result<bool, GridError> {
        let index = layer.pieces().saturating_sub(1);
        Ok(!self.call_layer(layer, READ_PIECE_METHOD, Piece { index, data: Bytes::new() }).await?.is_empty())
    }

    async fn call_layer(&self, layer: &Layer, method: &str, piece: Piece) -> Result<Bytes, GridError> {
        let message = OutgoingMessage::call(
            layer.agent()?,
            method,
            piece.encode(),
            self.router.new_message_id(),
            self.until,
        );
        self.router.call(message).await.map_err(grid_error)
    }

    fn replaced(&self) -> GridError {
        invalid(format!(
            "this deployment of {} has ended or expired, or another one has replaced it",
            self.app
        ))
    }
}

/// Returns the layers that the deployment has to upload.
fn new_layers<'a>(app: &'a App, open: &'a Deployment) -> impl Iterator<Item = &'a Layer> {
    open.release.layers.iter().filter(|layer| app.releases.values().all(|kept| !kept.layers.contains(layer)))
}
