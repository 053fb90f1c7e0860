//! A layer is an archive with the source or the dependencies of releases. It is stored in an agent of [`LAYER_TYPE`].

use crate::{AgentRef, GridError, tagged_agents};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The system type of the agents that store layers.
pub const LAYER_TYPE: &str = "afdg.internal.v1.Layer";
/// Stores a [`Piece`], unless the layer has one with its index.
pub const PUT_PIECE_METHOD: &str = "PutPiece";
/// Takes a [`Piece`] without data, and returns the data. The response is empty if the piece is missing.
pub const READ_PIECE_METHOD: &str = "ReadPiece";
pub const DELETE_LAYER_METHOD: &str = "Delete";
/// Size of each piece of a layer but the last. Stored layers depend on it.
pub const PIECE_BYTES: usize = 512 * 1024;

/// A SHA-256 digest.
pub type Digest = [u8; 32];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layer {
    /// 0 until the catalog has assigned it.
    pub id: u64,
    pub digest: Digest,
    /// Size of the compressed archive.
    pub bytes: u64,
}

/// A part of a layer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Piece {
    pub index: u32,
    pub data: Bytes,
}

impl Layer {
    pub fn agent(&self) -> Result<AgentRef, GridError> {
        tagged_agents::agent_of(LAYER_TYPE, &self.id.to_string())
            .map_err(|error| GridError::malformed("layer", error))
    }

    /// Returns the number of pieces.
    pub fn pieces(&self) -> u32 {
        u32::try_from(self.bytes.div_ceil(PIECE_BYTES as u64)).unwrap_or(u32::MAX)
    }

    /// Returns the size of a piece, which is 0 beyond the end.
    pub fn piece_bytes(&self, index: u32) -> usize {
        let rest = self.bytes.saturating_sub(u64::from(index) * PIECE_BYTES as u64);
        rest.min(PIECE_BYTES as u64) as usize
    }
}

/// The inverse of [`Layer::agent`].
pub fn id_of_layer(agent: &str) -> Option<u64> {
    tagged_agents::name_of(LAYER_TYPE, agent)?.parse().ok()
}

impl Piece {
    /// Returns the index (u32 BE), followed by the data.
    pub fn encode(&self) -> Bytes {
        [&self.index.to_be_bytes()[..], &self.data].concat().into()
    }

    pub fn decode(request: &Bytes) -> Option<Self> {
        let index = u32::from_be_bytes(*request.first_chunk()?);
        Some(Self { index, data: request.slice(size_of::<u32>()..) })
    }
}
