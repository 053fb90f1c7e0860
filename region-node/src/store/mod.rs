//! The data of a node's replicas, its cache, and the space that it takes.

pub mod cache;
pub mod disk_space;
pub mod owned;
pub mod recovery;
pub mod replica;
pub mod storage;
pub mod transient;

use afdg_types::{GridError, Reason};

pub fn unreadable(error: impl std::fmt::Display) -> GridError {
    GridError::new(Reason::Internal, format!("this node's storage can't be read: {error}"))
}
