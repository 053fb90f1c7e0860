//! The position of a client in a stream.

use afdg_types::AgentError;
use std::fmt;

/// A position in a stream. A stream that begins at a message's cursor continues after that message.
///
/// The handler chooses the text: 1 to 256 printable ASCII characters, without spaces. Clients see cursors and can send any
/// text of that form, so a cursor must not decide what a client may read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cursor(pub(super) String);

/// Separates the index of a list's item from the list's generation, in hexadecimal form.
const GENERATION: &str = ".list-";

impl Cursor {
    /// Returns the text. For a cursor of [`Updates::follow`](crate::Updates::follow), that is the item's index: only clients
    /// also get the generation of its list.
    pub fn as_str(&self) -> &str {
        self.of_list().map_or(&self.0, |(index, _)| index)
    }

    /// Returns the text that follows the index in the cursors of a list.
    pub(super) fn suffix_of(generation: u32) -> String {
        format!("{GENERATION}{generation:x}")
    }

    /// Returns the index and the generation, if this is the cursor of a list's item.
    pub(super) fn of_list(&self) -> Option<(&str, u32)> {
        let (index, generation) = self.0.split_once(GENERATION)?;
        index.parse::<u64>().ok()?;
        Some((index, u32::from_str_radix(generation, 16).ok()?))
    }

    /// Returns the number of a cursor that was created from a `u64`.
    ///
    /// # Errors
    ///
    /// Any other cursor is refused with `CURSOR_MALFORMED` (INVALID_ARGUMENT).
    pub fn to_u64(&self) -> Result<u64, AgentError> {
        self.as_str().parse().map_err(|_| {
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
        f.write_str(self.as_str())
    }
}
