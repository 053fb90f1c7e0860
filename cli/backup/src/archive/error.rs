//! The errors of an export's location.

use crate::{Error, error::explained, s3::Failure};

#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// The location or a variable is invalid, or the store lacks a feature.
    #[error("{0}")]
    Invalid(String),
    /// An object is not what an export has written.
    #[error("{name} is damaged: {why}; remove it to export its records again")]
    Damaged { name: String, why: String },
    /// The store denies access until its settings or the credentials change.
    #[error("the export's location can't be accessed: {0}")]
    Denied(String),
    /// The same request may succeed later.
    #[error("the export's location can't be accessed: {0}")]
    Unavailable(String),
}

impl ArchiveError {
    pub(super) fn damaged(name: &str, why: &str) -> Self {
        Self::Damaged { name: name.to_owned(), why: why.to_owned() }
    }

    pub(super) fn without_conditions(evidence: &str) -> Self {
        Self::Invalid(format!(
            "the store {evidence}, so records could be lost or stored twice; export to a folder, or to a store \
             that supports conditional writes (If-None-Match)"
        ))
    }
}

impl From<Error> for ArchiveError {
    fn from(error: Error) -> Self {
        let is_denied = matches!(Failure::of(&error).and_then(Failure::status), Some(401 | 403));
        match error {
            Error::Invalid(what) => Self::Invalid(what),
            Error::Store(cause) if is_denied => Self::Denied(explained(&cause)),
            Error::Store(cause) => Self::Unavailable(explained(&cause)),
            other => Self::Unavailable(other.to_string()),
        }
    }
}

impl From<object_store::Error> for ArchiveError {
    fn from(error: object_store::Error) -> Self {
        Error::from(error).into()
    }
}
