//! Indexes: each region lists its agents of one type by a value of their data.

use serde::{Deserialize, Serialize};

/// Maximum number of indexes of one agent type.
pub const TYPE_INDEXES_MAX: usize = 8;
/// Maximum number of indexes.
pub const INDEXES_MAX: usize = 256;
/// An index stores only this many bytes of a text.
pub const INDEXED_BYTES_MAX: usize = 256;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Index {
    pub agent_type: String,
    /// The entity whose last item contains the value.
    pub entity: String,
    /// The fields that lead to the value. Empty for the item itself.
    pub fields: Vec<String>,
}
