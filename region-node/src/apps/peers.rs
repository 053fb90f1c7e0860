//! Lets a new leader learn the apps from its followers.
//!
//! A node that can't reach the catalog misses deployments, and can still be elected. A deployment is confirmed by all live
//! nodes, so one of the voters knows it, unless most of the region's nodes were cut off.

use crate::{region::NodeContext, store::replica::RegionReplica};
use afdg_proto::pb::internal::{GetAppsRequest, GetAppsResponse};
use afdg_types::{Feature, GridError, NodeId, Reason, apps::Apps};
use futures::future::join_all;
use std::{sync::Arc, time::Duration};

/// A follower that is in step answers at once.
const ASK_TIMEOUT: Duration = Duration::from_millis(500);

/// Returns when this node follows the newest apps that a follower in step has.
pub async fn catch_up(here: &NodeContext, replica: &RegionReplica) {
    let revision = here.hosted.code().apps.revision;
    if !here.hosted.loader.is_on() || (revision == 0 && !here.router.routes().has(Feature::Apps)) {
        return;
    }
    let ask = async |node| {
        let answer =
            here.router.node(NodeId(node)).ok()?.get_apps(GetAppsRequest { revision }, ASK_TIMEOUT).await;
        Apps::decode(&answer.ok()?.apps).ok()
    };
    let answers = join_all(replica.followers_in_step().into_iter().map(ask)).await;
    let Some(newest) = answers.into_iter().flatten().max_by_key(|apps| apps.revision) else { return };
    if newest.revision > here.hosted.code().apps.revision {
        afdg_types::sometimes!("leader: learns of a deployment from a follower");
        let revision = newest.revision;
        here.hosted.apps_of_peers.send_replace(Arc::new(newest));
        let _ = super::requests::await_revision(here, revision).await;
    }
}

pub fn answer(here: &NodeContext, request: &GetAppsRequest) -> Result<GetAppsResponse, GridError> {
    let code = here.hosted.code();
    let apps = Some(&code.apps)
        .filter(|apps| apps.revision > request.revision)
        .map(|apps| apps.encode())
        .transpose();
    Ok(GetAppsResponse {
        apps: apps.map_err(|error| GridError::new(Reason::Internal, error.to_string()))?.unwrap_or_default(),
    })
}
