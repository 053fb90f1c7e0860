//! Lets a new leader learn the apps from its followers.
//!
//! A node that can't reach the catalog misses deployments, and can still be elected. A deployment is confirmed by all live
//! nodes, so one of the voters knows it, unless most of the region's nodes were cut off.

use crate::{region::NodeContext, store::replica::RegionReplica};
use afdg_proto::pb::internal::{GetAppsRequest, GetAppsResponse};
use afdg_types::{GridError, NodeId, Reason, apps::Apps};
use futures::future::join_all;
use std::{sync::Arc, time::Duration};

/// A follower that is in step answers at once.
const ASK_TIMEOUT: Duration = Duration::from_millis(500);

/// Decides between the apps in the routes and those that peers have sent, by their revisions.
#[derive(Default)]
pub(super) struct Sources {
    in_routes: Option<u64>,
    last_heard: u64,
    /// The revision of a peer that the node follows, or 0.
    from_peers: u64,
}

impl Sources {
    /// Notes the revision in the routes, and returns `true` if the node has to follow them.
    pub fn accept_routes(&mut self, revision: u64) -> bool {
        let before = self.in_routes.replace(revision);
        // Routes that catch up must not undo what peers have told. Only those of a rebuilt catalog go back.
        let is_accepted =
            before != Some(revision) && (Some(revision) < before || revision >= self.from_peers);
        if is_accepted {
            self.from_peers = 0;
        }
        is_accepted
    }

    /// Notes the last revision from a peer, and returns `true` if it has to replace the `followed` one.
    pub fn accept_peer(&mut self, revision: u64, followed: u64) -> bool {
        let is_accepted =
            std::mem::replace(&mut self.last_heard, revision) != revision && revision > followed;
        if is_accepted {
            self.from_peers = revision;
        }
        is_accepted
    }
}

/// Returns when this node follows the newest apps that a follower in step has.
pub async fn catch_up(here: &NodeContext, replica: &RegionReplica) {
    let revision = here.hosted.code().apps.revision;
    if !here.hosted.loader.is_on() {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes_that_lag_behind_a_peer_are_skipped_until_they_have_caught_up() {
        let mut sources = Sources::default();
        assert!(sources.accept_routes(10) && sources.accept_peer(30, 10));
        assert_eq!(
            [10, 20, 30, 30, 40].map(|revision| sources.accept_routes(revision)),
            [false, false, true, false, true]
        );
    }

    #[test]
    fn the_routes_of_a_rebuilt_catalog_replace_what_a_peer_has_sent() {
        let mut sources = Sources::default();
        assert!(sources.accept_routes(20) && sources.accept_peer(30, 20));
        assert!(sources.accept_routes(10) && !sources.accept_peer(30, 10) && sources.accept_routes(11));
    }
}
