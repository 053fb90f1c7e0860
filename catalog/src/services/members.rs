//! Changes of the region nodes and their replicas, at an administrator's request. The reconciler and the regions'
//! leaders carry them out.

use super::Core;
use crate::{moves::conditions, node_names::label, time::SERVER_SILENT};
use afdg_catalog_machine::{
    CatalogState, Command, Conditions, DrainNode, Fit, ForgetNode, Move, MoveCause, Refusal, RemoveServer,
    RequestedBy, StartMove, limits::REASON_BYTES_MAX,
};
use afdg_proto::pb::admin::{
    DrainNodesRequest, DrainNodesResponse, ForgetNodeRequest, ForgetNodeResponse, MoveReplicaRequest,
    PlannedMove, RemoveCatalogServerRequest,
};
use afdg_types::{GridError, NodeId, Reason, RegionId};
use tokio::time::Instant;

impl Core {
    pub(super) fn conditions(&self, state: &CatalogState) -> Conditions {
        let now_ms = self.world.clock.now_ms();
        let view = self.soft.view();
        view.map_or_else(Conditions::default, |view| {
            conditions(state, &view, Instant::now(), self.lease, now_ms)
        })
    }

    pub(super) async fn drain_nodes(
        &self,
        request: DrainNodesRequest,
    ) -> Result<DrainNodesResponse, GridError> {
        let DrainNodesRequest { nodes, undrain, dry_run, actor, reason } = request;
        self.confirm_lead().await?;
        let mut state = CatalogState::clone(&self.state());
        let conditions = self.conditions(&state);
        let mut moves = Vec::new();
        // All nodes are checked before the first one is drained.
        for node in nodes.iter().copied().map(NodeId) {
            if !state.nodes.contains_key(&node) {
                return Err(self.refused(&Refusal::UnknownNode { node }));
            }
            if !undrain {
                state.check_drain(node).map_err(|refusal| self.refused(&refusal))?;
                state.drains.insert(node, 0);
            }
        }
        for node in state.drains.keys().filter(|node| nodes.contains(&node.0)) {
            moves.extend(state.moves_from(*node, &conditions).into_iter().map(|planned| PlannedMove {
                region: planned.region.0,
                from_node: node.0,
                to_node: planned.to.0,
            }));
        }
        for node in nodes.into_iter().map(NodeId).filter(|_| !dry_run) {
            let (actor, reason) = (actor.clone(), reason.clone());
            let at_ms = self.world.clock.now_ms();
            self.propose(&Command::DrainNode(DrainNode { node, drain: !undrain, actor, reason, at_ms }))
                .await?;
        }
        Ok(DrainNodesResponse { moves })
    }

    pub(super) async fn forget_node(
        &self,
        request: ForgetNodeRequest,
    ) -> Result<ForgetNodeResponse, GridError> {
        let ForgetNodeRequest { node, dry_run, actor, reason } = request;
        self.confirm_lead().await?;
        let node = NodeId(node);
        let forgotten = self.state().forgettable(node).map_err(|refusal| self.refused(&refusal))?;
        if !dry_run {
            // Afterwards, only this record tells the name that belonged to the id in earlier records.
            let noted = format!("{reason} (id:{node} was {})", label(&self.state(), node));
            let reason =
                if reason.trim().is_empty() || noted.len() > REASON_BYTES_MAX { reason } else { noted };
            let requested_by = Some(RequestedBy { actor, reason });
            let at_ms = self.world.clock.now_ms();
            self.propose(&Command::ForgetNode(ForgetNode { node, requested_by, at_ms })).await?;
        }
        Ok(ForgetNodeResponse { nodes: forgotten.into_iter().map(|node| node.0).collect() })
    }

    /// Removes a catalog server, and waits until the other servers continue without it.
    pub(super) async fn remove_catalog_server(
        &self,
        request: RemoveCatalogServerRequest,
    ) -> Result<(), GridError> {
        let RemoveCatalogServerRequest { server, actor, reason } = request;
        self.confirm_lead().await?;
        self.check_majority_without(server)?;
        let at_ms = self.world.clock.now_ms();
        let command = RemoveServer { server, actor, reason, at_ms };
        self.propose(&Command::RemoveServer(command)).await.map(|_| ())
    }

    /// Refuses to remove a server if a majority of the others would not respond: the catalog would stop.
    fn check_majority_without(&self, server: u64) -> Result<(), GridError> {
        let (state, view) = (self.state(), self.soft.view());
        let responds = |id: &u64| {
            let seen = view.as_ref().and_then(|view| view.servers.get(id));
            *id == self.id || seen.is_some_and(|seen| seen.at.elapsed() < SERVER_SILENT)
        };
        let others: Vec<u64> = state.servers.keys().copied().filter(|id| *id != server).collect();
        let silent: Vec<String> = others.iter().filter(|id| !responds(id)).map(u64::to_string).collect();
        if silent.is_empty() || 2 * silent.len() < others.len() {
            return Ok(());
        }
        let silent = silent.join(", ");
        let text = format!(
            "without server {server}, the catalog would have no majority, because server {silent} does not respond: start it, or \
             remove it first"
        );
        Err(GridError::new(Reason::InvalidRequest, text))
    }

    /// Refuses a move whose data does not fit on the receiver.
    fn check_room(&self, start: &StartMove) -> Result<(), GridError> {
        let state = self.state();
        let conditions = self.conditions(&state);
        let is_repair =
            state.is_repair(&Move { to: start.to, from: start.from, cause: start.cause, started_ms: 0 });
        let fit = if is_repair { Fit::Tight } else { Fit::Ample };
        let bytes = conditions.replica_bytes(start.region, fit);
        let fits = if is_repair {
            conditions.fits(start.to, bytes, fit)
        } else {
            state.has_room(start.to, bytes, &conditions)
        };
        if fits {
            return Ok(());
        }
        let text = format!(
            "{} has no room for the {} MiB of region {} beside its reserve: see 'afdg node list'",
            label(&state, start.to),
            bytes.div_ceil(1024 * 1024),
            start.region
        );
        Err(GridError::new(Reason::InvalidRequest, text))
    }

    pub(super) async fn move_replica(&self, request: MoveReplicaRequest) -> Result<(), GridError> {
        let MoveReplicaRequest { region, from_node, to_node, dry_run, actor, reason } = request;
        self.confirm_lead().await?;
        let start = StartMove {
            region: RegionId(region),
            to: NodeId(to_node),
            from: Some(NodeId(from_node)),
            cause: MoveCause::Requested,
            requested_by: Some(RequestedBy { actor, reason }),
            at_ms: self.world.clock.now_ms(),
        };
        start.check(&self.state()).map_err(|refusal| self.refused(&refusal))?;
        let view = self.soft.view();
        let seen = view.as_ref().and_then(|view| view.nodes.get(&start.to));
        let old_replicas = seen.and_then(|seen| seen.old_replicas.as_ref());
        if old_replicas.is_none_or(|old| old.contains(&start.region)) {
            let to = label(&self.state(), start.to);
            let text = format!(
                "{to} may still have an earlier replica of region {region}, which it has to delete first: try again in a moment"
            );
            return Err(GridError::new(Reason::NotReady, text));
        }
        self.check_room(&start)?;
        if dry_run {
            return Ok(());
        }
        self.propose(&Command::StartMove(start)).await.map(|_| ())
    }
}
