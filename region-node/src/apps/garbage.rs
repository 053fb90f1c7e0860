//! Deletes the layers that no release needs, in the regions that this node leads.
//!
//! The search is repeated, because the command of a replaced deployment may still be uploading.

use crate::{
    queries::inspect,
    region::{NodeContext, RegionHandle, regions::Regions},
    store::{owned::Owned, unreadable},
};
use afdg_proto::pb::internal::ListAgentsRequest;
use afdg_router::{OutgoingMessage, grid_error};
use afdg_types::{
    GridError,
    apps::{Apps, DELETE_LAYER_METHOD, LAYER_TYPE, Layer, id_of_layer},
    limits::LIST_AGENTS_MAX,
    planted::{Bug, planted},
};
use bytes::Bytes;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const LOOK_EVERY: Duration = Duration::from_secs(30);
/// A deployment changes the apps several times, and one search after them is enough.
const SETTLE_TIME: Duration = Duration::from_secs(1);
const DELETE_TIMEOUT: Duration = Duration::from_secs(10);

/// Never returns.
pub async fn collect(regions: Regions, here: NodeContext) {
    let mut code = here.hosted.watch_code();
    let _ = code.wait_for(|code| code.apps.revision > 0).await;
    loop {
        sleep(SETTLE_TIME).await;
        code.mark_unchanged();
        for (region, handle) in regions.all().into_iter().filter(|(_, handle)| handle.status().ready) {
            if let Err(error) = collect_in(&here, &handle).await {
                tracing::debug!(%region, %error, "unused layers are not deleted yet");
            }
        }
        let _ = timeout(LOOK_EVERY, code.changed()).await;
    }
}

async fn collect_in(here: &NodeContext, handle: &RegionHandle) -> Result<(), GridError> {
    let mut request =
        ListAgentsRequest { r#type: LAYER_TYPE.to_owned(), limit: LIST_AGENTS_MAX, ..Default::default() };
    loop {
        let (owned, asked) = (Owned::read(here, &handle.replica)?, request.clone());
        let page =
            afdg_runtime::blocking(&here.world.threads, move || inspect::list_agents(owned.rows(), &asked));
        let page = page.await.map_err(unreadable)??;
        for id in page.agents.iter().filter_map(|agent| id_of_layer(agent)) {
            if is_garbage(&here.router.routes().apps, id) {
                delete(here, id).await?;
            }
        }
        if page.last.is_empty() {
            return Ok(());
        }
        request.after = page.last;
    }
}

fn is_garbage(apps: &Apps, layer: u64) -> bool {
    let releases = || apps.by_name.values().flat_map(|app| app.all_releases());
    let has_outlived_first_release =
        || releases().all(|release| release.id > layer + 2 || release.id < layer);
    apps.is_garbage(layer)
        || (planted(Bug::SharedLayerDeleted) && layer <= apps.revision && has_outlived_first_release())
}

async fn delete(here: &NodeContext, id: u64) -> Result<(), GridError> {
    afdg_types::sometimes!("apps: an unused layer is deleted");
    let (agent, deadline) = (Layer { id, ..Layer::default() }.agent()?, Instant::now() + DELETE_TIMEOUT);
    let message = OutgoingMessage::call(
        agent,
        DELETE_LAYER_METHOD,
        Bytes::new(),
        here.router.new_message_id(),
        deadline,
    );
    here.router.call(message).await.map(drop).map_err(grid_error)
}
