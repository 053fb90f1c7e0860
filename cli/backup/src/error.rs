//! The errors of all operations.

use crate::s3::Failure;
use afdg_types::{CallError, encoding::EncodeError};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An argument or an input file is invalid, or does not fit the backup or the cluster.
    #[error("{0}")]
    Invalid(String),
    /// A stored object is missing, or is not what was written.
    #[error("{name} is damaged: {why}")]
    Damaged { name: String, why: String },
    #[error("the backup that this one builds on was deleted in the meantime; try again")]
    BaseDeleted,
    #[error("the backups can't be accessed: {}", explained(.0))]
    Store(Box<object_store::Error>),
    /// A prune has deleted all that the store allowed.
    #[error(
        "the store keeps {count} of the objects to delete, which may be locked; run prune again when their retention \
         has ended. The first: {first}"
    )]
    NotDeleted { count: usize, first: String },
    #[error(transparent)]
    Grid(#[from] CallError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Encode(#[from] EncodeError),
}

impl Error {
    pub(crate) fn damaged(name: impl ToString, why: impl ToString) -> Self {
        Self::Damaged { name: name.to_string(), why: why.to_string() }
    }
}

impl From<object_store::Error> for Error {
    fn from(error: object_store::Error) -> Self {
        Self::Store(Box::new(error))
    }
}

pub(crate) fn explained(error: &object_store::Error) -> String {
    Failure::below(error).map_or_else(|| error.to_string(), ToString::to_string)
}

/// Returns `None` for a damaged object. Other errors say nothing about the object, so they remain errors.
pub(crate) fn unless_damaged<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(Error::Damaged { .. }) => Ok(None),
        result => result.map(Some),
    }
}
