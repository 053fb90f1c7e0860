//! Errors of invalid batches.

use afdg_types::{GridError, Reason};

/// Bytes are not a batch that a topic can store.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    #[error("the record batch is incomplete")]
    Incomplete,
    #[error("the checksum of the record batch is wrong")]
    Checksum,
    #[error("the records have format version {0}; use a client for version 2, that of Kafka 0.11 and later")]
    Version(u8),
    #[error("the record batch uses the unknown compression {0}")]
    Compression(u16),
    #[error("the record batch belongs to a transaction; transactions are not supported")]
    Transactional,
    #[error("{what} has more than {bytes_max} bytes")]
    TooLarge { what: &'static str, bytes_max: usize },
    #[error("a record has no key; a compacted topic needs one")]
    NoKey,
    #[error("the record batch is malformed: {0}")]
    Malformed(&'static str),
}

impl From<BatchError> for GridError {
    fn from(error: BatchError) -> Self {
        let is_too_large = matches!(error, BatchError::TooLarge { .. });
        Self::new(
            if is_too_large { Reason::MessageTooLarge } else { Reason::RequestMalformed },
            error.to_string(),
        )
    }
}
