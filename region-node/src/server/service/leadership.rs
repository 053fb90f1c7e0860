//! The requests that move the leadership of a region.

use super::RegionService;
use afdg_proto::{
    pb::internal::{
        OfferLeadershipRequest, OfferLeadershipResponse, TransferLeaderRequest, TransferLeaderResponse,
    },
    versions::versions_to_wire,
};
use afdg_types::{GridError, Reason, RegionId};

impl RegionService {
    pub(super) async fn hand_over(
        &self,
        request: TransferLeaderRequest,
    ) -> Result<TransferLeaderResponse, GridError> {
        let handle = self.leading(request.region)?;
        if !handle.replica.members().contains(&request.to_node) {
            let text = format!("node id:{} has no replica of region {}", request.to_node, request.region);
            return Err(GridError::new(Reason::InvalidRequest, text).with("field", "to_node"));
        }
        let asked = handle.replica.transfer_leader(request.to_node).await;
        asked.map_err(|error| GridError::new(Reason::NoLeader, error.to_string()))?;
        Ok(TransferLeaderResponse {})
    }

    pub(super) fn answer_offer(
        &self,
        request: &OfferLeadershipRequest,
    ) -> Result<OfferLeadershipResponse, GridError> {
        let has_replica = self.regions.get(RegionId(request.region)).is_some();
        let has_routes = self.here.routes.borrow().cluster_id.is_some();
        if !has_replica
            || !has_routes
            || self.regions.is_stopping()
            || self.here.storage.disk_space.is_short()
        {
            return Err(GridError::new(Reason::NotReady, "this node can't lead the region now"));
        }
        let hosted = &self.here.hosted;
        Ok(OfferLeadershipResponse {
            versions: versions_to_wire(&hosted.versions),
            lacking_apps: hosted.code().lacking_apps(),
        })
    }
}
