//! Reads layers from their agents.

use super::LoadError;
use afdg_replication::DiskSpace;
use afdg_router::{OutgoingMessage, Router};
use afdg_types::apps::{Layer, Piece, READ_PIECE_METHOD};
use bytes::Bytes;
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;

const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// The source of layers for a [`ReleaseLoader`](super::ReleaseLoader).
pub struct LayerReader {
    router: Arc<Router>,
    disk_space: DiskSpace,
}

impl LayerReader {
    pub(super) fn new(router: Arc<Router>, disk_space: DiskSpace) -> Self {
        Self { router, disk_space }
    }

    /// Returns a piece that has the right size. Only the digest of the whole layer proves its content.
    pub async fn piece(&self, layer: &Layer, index: u32) -> Result<Bytes, LoadError> {
        let (agent, request) =
            (layer.agent().map_err(|error| error.message)?, Piece { index, data: Bytes::new() });
        let (id, deadline) = (self.router.new_message_id(), Instant::now() + READ_TIMEOUT);
        let read =
            self.router.call(OutgoingMessage::call(agent, READ_PIECE_METHOD, request.encode(), id, deadline));
        let data =
            read.await.map_err(|error| LoadError::Unavailable(format!("its code can't be read: {error}")))?;
        if data.len() != layer.piece_bytes(index) {
            return Err(
                format!("the grid lacks piece {index} of one of its layers; deploy the app again").into()
            );
        }
        Ok(data)
    }

    /// Returns the free space of the node's disk above its reserve, or `None` if that is unknown.
    pub fn room_bytes(&self) -> Option<u64> {
        let space = &self.disk_space;
        (space.total_bytes() > 0).then(|| space.free_bytes().saturating_sub(space.reserved_bytes()))
    }
}
