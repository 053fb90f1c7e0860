//! The two ways to refuse a request: an error code, or closing the connection.

use afdg_kafka_wire::{DecodeError, ErrorCode};
use afdg_records::BatchError;
use afdg_types::{GridError, Reason, Retry};

/// The reason for the end of a connection.
#[derive(Debug, thiserror::Error)]
pub(super) enum Closed {
    #[error("the client has disconnected or was idle, or the server stops")]
    Normally,
    #[error(
        "a request has {size} bytes, and this client may send {bytes_max}; check the client's 'security.protocol' \
         and its largest request"
    )]
    FrameTooLarge { size: usize, bytes_max: usize },
    #[error(transparent)]
    Undecodable(#[from] DecodeError),
    #[error("the client sends or reads too slowly")]
    Slow,
    #[error(
        "the extension has no memory for the request, or has not reached the catalog or the identity provider"
    )]
    Unavailable,
    #[error("the client's token is not valid, or no access rule applies to the client")]
    Unauthenticated,
    #[error("records were not stored: {0}")]
    AppendFailed(String),
}

impl Closed {
    /// Returns the label in metrics, or `None` if nothing has gone wrong.
    pub(super) fn label(&self) -> Option<&'static str> {
        Some(match self {
            Self::Normally => return None,
            Self::Undecodable(DecodeError::Unsupported { .. }) => "unsupported",
            Self::FrameTooLarge { .. } | Self::Undecodable(_) => "malformed",
            Self::Slow => "slow",
            Self::Unavailable => "unavailable",
            Self::Unauthenticated => "unauthenticated",
            Self::AppendFailed(_) => "append_failed",
        })
    }
}

impl From<std::io::Error> for Closed {
    fn from(_: std::io::Error) -> Self {
        Self::Normally
    }
}

/// The error for one topic or partition. The default stands for success.
#[derive(Clone, Debug, Default)]
pub(super) struct Refusal {
    pub(super) code: ErrorCode,
    pub(super) message: Option<String>,
}

impl Refusal {
    pub(super) fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: Some(message.into()) }
    }

    pub(super) fn of_transaction() -> Self {
        // All clients stop at this code. Some retry after UNSUPPORTED_VERSION until their timeout.
        let text = "AFDG does not support transactions; remove 'transactional.id'";
        Self::new(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED, text)
    }

    /// Returns the code for a read. The Java consumer throws an exception at `REQUEST_TIMED_OUT`.
    pub(super) fn read_code(&self) -> ErrorCode {
        if self.is_transient() { ErrorCode::NOT_LEADER_OR_FOLLOWER } else { self.code }
    }

    /// Returns `true` if a producer may send the refused records again, as they are or in smaller batches.
    pub(super) fn invites_repeat(&self) -> bool {
        [
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            ErrorCode::UNKNOWN_TOPIC_ID,
            ErrorCode::CORRUPT_MESSAGE,
            ErrorCode::MESSAGE_TOO_LARGE,
        ]
        .contains(&self.code)
    }

    /// Returns `true` if the grid could not handle the request now. Clients repeat such requests.
    pub(super) fn is_transient(&self) -> bool {
        [ErrorCode::NOT_LEADER_OR_FOLLOWER, ErrorCode::REQUEST_TIMED_OUT, ErrorCode::KAFKA_STORAGE_ERROR]
            .contains(&self.code)
    }
}

impl From<GridError> for Refusal {
    fn from(error: GridError) -> Self {
        let code = match error.reason {
            Reason::UnknownTopic => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            Reason::TopicExists => ErrorCode::TOPIC_ALREADY_EXISTS,
            // Kafka has no full topics. Clients report this code at once, with the message.
            Reason::TopicFull => ErrorCode::POLICY_VIOLATION,
            Reason::OffsetOutOfRange => ErrorCode::OFFSET_OUT_OF_RANGE,
            Reason::SequenceGap => ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER,
            Reason::SequenceRepeated => ErrorCode::DUPLICATE_SEQUENCE_NUMBER,
            Reason::ProducerFenced => ErrorCode::INVALID_PRODUCER_EPOCH,
            Reason::MessageTooLarge => ErrorCode::MESSAGE_TOO_LARGE,
            Reason::AccessDenied | Reason::NotAuthenticated => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
            Reason::RequestMalformed | Reason::InvalidRequest => ErrorCode::INVALID_REQUEST,
            Reason::DiskFull => ErrorCode::KAFKA_STORAGE_ERROR,
            // A node that was frozen can cause these, and a new attempt has a new message id.
            Reason::HandlerTimedOut | Reason::CallCancelled | Reason::IdExpired => {
                ErrorCode::REQUEST_TIMED_OUT
            }
            other => match other.retry() {
                Retry::Same | Retry::Elsewhere => ErrorCode::NOT_LEADER_OR_FOLLOWER,
                Retry::Unknown => ErrorCode::REQUEST_TIMED_OUT,
                Retry::Never => ErrorCode::UNKNOWN_SERVER_ERROR,
            },
        };
        Self::new(code, error.message)
    }
}

impl From<BatchError> for Refusal {
    fn from(error: BatchError) -> Self {
        let code = match error {
            BatchError::Incomplete | BatchError::Checksum => ErrorCode::CORRUPT_MESSAGE,
            BatchError::Version(_) => ErrorCode::UNSUPPORTED_FOR_MESSAGE_FORMAT,
            BatchError::Compression(_) => ErrorCode::UNSUPPORTED_COMPRESSION_TYPE,
            BatchError::TooLarge { .. } => ErrorCode::MESSAGE_TOO_LARGE,
            BatchError::Transactional | BatchError::NoKey | BatchError::Malformed(_) => {
                ErrorCode::INVALID_RECORD
            }
        };
        Self::new(code, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_retry_every_error_that_a_retry_can_fix() {
        for reason in Reason::ALL.iter().filter(|reason| reason.retry() != Retry::Never) {
            let refusal = Refusal::from(GridError::new(*reason, ""));
            assert!(
                refusal.is_transient() && refusal.read_code() == ErrorCode::NOT_LEADER_OR_FOLLOWER,
                "{reason}"
            );
        }
    }
}
