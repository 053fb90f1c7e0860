//! The position of a client in a stream.

use afdg_types::AgentError;
use std::fmt;

/// A position in a stream. A stream that begins at a message's cursor continues after that message.
///
/// The handler chooses the text: 1 to 256 printable ASCII characters, without spaces. Clients see cursors and can send any
/// text of that form, so a cursor must not decide what a client may read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cursor(pub(super) String);

impl Cursor {
    /// Returns the text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the number of a cursor that was created from a `u64`.
    ///
    /// # Errors
    ///
    /// Any other cursor is refused with `CURSOR_MALFORMED` (INVALID_ARGUMENT).
    pub fn to_u64(&self) -> Result<u64, AgentError> {
        self.0.parse().map_err(|_| {
            let text = format!(
                "'{self}' is not a cursor of this stream, whose cursors are numbers; give the cursor of one of its \
                 messages, or none"
            );
            AgentError::invalid("CURSOR_MALFORMED", text)
        })
    }
}

impl From<u64> for Cursor {
    fn from(number: u64) -> Self {
        Self(number.to_string())
    }
}

impl From<String> for Cursor {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl From<&str> for Cursor {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
