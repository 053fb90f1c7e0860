//! Errors of calls to other agents, and the size limits of refusals.

use afdg_types::{AgentError, FINAL_REFUSAL, GridError, Reason};

/// Maximum length of a refusal's message in bytes. Longer messages are truncated, because refusals travel in
/// response headers, whose size clients limit.
pub const REFUSAL_MESSAGE_BYTES_MAX: usize = 2 * 1024;
/// Maximum total size of a refusal's metadata keys and values in bytes. Further entries are omitted.
pub const REFUSAL_METADATA_BYTES_MAX: usize = 4 * 1024;

/// Why a call has no response. In a handler, `?` converts this error into the handler's own refusal.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The called agent refused.
    #[error("{0}")]
    Agent(AgentError),
    /// The grid could not finish the call. Depending on the reason, the call may have taken effect.
    #[error("{0}")]
    Grid(GridError),
}

impl CallError {
    pub(crate) fn grid(reason: Reason, message: impl Into<String>) -> Self {
        Self::Grid(GridError::new(reason, message))
    }

    /// Returns the machine-readable reason, such as `BALANCE_SHORT` of an agent or `CALL_CYCLE` of the grid.
    pub fn reason(&self) -> &str {
        match self {
            Self::Agent(error) => &error.reason,
            Self::Grid(error) => error.reason.as_str(),
        }
    }
}

impl From<afdg_types::CallError> for CallError {
    fn from(error: afdg_types::CallError) -> Self {
        match error {
            afdg_types::CallError::Agent(error) => Self::Agent(error),
            afdg_types::CallError::Grid(error) => Self::Grid(error),
        }
    }
}

impl From<CallError> for afdg_types::CallError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Agent(error) => Self::Agent(error),
            CallError::Grid(error) => Self::Grid(error),
        }
    }
}

impl From<CallError> for AgentError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Agent(error) => error,
            CallError::Grid(error) => refusal_of(error),
        }
    }
}

/// Converts an error of the grid into a handler's refusal with the same code, reason, message and metadata.
pub(crate) fn refusal_of(error: GridError) -> AgentError {
    let mut refusal = AgentError::new(error.reason.code(), error.reason.as_str(), error.message);
    refusal.metadata = error.metadata;
    refusal
}

/// Returns the refusal with its message and metadata truncated to the sizes that fit into response headers.
pub(crate) fn truncated(mut refusal: AgentError) -> AgentError {
    shorten(&mut refusal.message, REFUSAL_MESSAGE_BYTES_MAX);
    // This entry decides whether a send is retried, so it is always kept.
    let is_final = refusal.is_final();
    let mut bytes = if is_final { FINAL_REFUSAL.len() + "true".len() } else { 0 };
    refusal.metadata.retain(|key, value| {
        if is_final && key == FINAL_REFUSAL {
            return true;
        }
        bytes += key.len() + value.len();
        bytes <= REFUSAL_METADATA_BYTES_MAX
    });
    refusal
}

/// Truncates a text that has more than `bytes_max` bytes, and ends it with an ellipsis.
pub fn shorten(text: &mut String, bytes_max: usize) {
    if text.len() > bytes_max {
        let mut end = bytes_max - "…".len();
        while !text.is_char_boundary(end) {
            end -= 1;
        }
        text.truncate(end);
        text.push('…');
    }
}
