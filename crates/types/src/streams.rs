//! What an extension and the handler of a server-streaming method exchange.
//!
//! Each run of the handler is an ordinary read-only call. Its request begins with the cursor, and its response is a
//! [`StreamPage`].

use crate::{
    GridError,
    encoding::{self, DecodeError, EncodeError},
    limits::CURSOR_BYTES_MAX,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Protobuf's tag for bytes in the field with the highest number. So the request remains a valid message.
const CURSOR_TAG: [u8; 5] = [0xfa, 0xff, 0xff, 0xff, 0x0f];
const PAGE_VERSION: u8 = 1;

/// The result of one run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamPage {
    /// The next run gets the cursor of the last message. It follows at once, unless there are none.
    pub messages: Vec<StreamMessage>,
    /// The stream ends after these messages.
    pub is_end: bool,
    /// The handler has used the caller's identity or metadata, so other callers can't share this page.
    pub is_personal: bool,
}

/// One message of a stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamMessage {
    /// A stream that begins at this cursor continues after this message.
    pub cursor: String,
    /// The method's encoded response message.
    pub response: Bytes,
}

impl StreamPage {
    /// Returns the response of the read-only call.
    pub fn encode(&self) -> Result<Bytes, EncodeError> {
        encoding::encode(PAGE_VERSION, self)
    }

    /// Decodes the response of the read-only call.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        encoding::decode(PAGE_VERSION, "a page of a stream", bytes)
    }
}

/// Fails unless the cursor fits into a header and into the `id` of a server-sent event.
pub fn check_cursor(cursor: &str) -> Result<(), GridError> {
    if (1..=CURSOR_BYTES_MAX).contains(&cursor.len()) && cursor.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Ok(());
    }
    let text = format!("a cursor has 1 to {CURSOR_BYTES_MAX} printable ASCII characters, without spaces");
    Err(GridError::malformed("cursor", text))
}

/// Returns the request of one run. The cursor must have passed [`check_cursor`].
pub fn with_cursor(cursor: Option<&str>, request: &[u8]) -> Bytes {
    let cursor = cursor.unwrap_or_default().as_bytes();
    // A varint that always has two bytes.
    let length = [0x80 | (cursor.len() & 0x7f) as u8, (cursor.len() >> 7) as u8];
    [&CURSOR_TAG[..], &length, cursor, request].concat().into()
}

/// The inverse of [`with_cursor`]. Returns `None` for the request of a caller that expects a single response.
pub fn split_cursor(request: &Bytes) -> Option<(Option<String>, Bytes)> {
    let (&[low, high], rest) = request.strip_prefix(&CURSOR_TAG)?.split_first_chunk()?;
    let (cursor, rest) = rest.split_at_checked(usize::from(low & 0x7f) | usize::from(high) << 7)?;
    let cursor = std::str::from_utf8(cursor).ok()?;
    Some(((!cursor.is_empty()).then(|| cursor.to_owned()), request.slice_ref(rest)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_keep_their_cursors_and_plain_ones_have_none() {
        let longest = "x".repeat(CURSOR_BYTES_MAX);
        for (cursor, request) in [(None, &b""[..]), (Some("17"), b"\x0a\x01a"), (Some(&longest), b"")] {
            let expected = (cursor.map(str::to_owned), Bytes::from(request));
            assert_eq!(split_cursor(&with_cursor(cursor, request)), Some(expected));
        }
        assert_eq!(split_cursor(&Bytes::from_static(b"\x0a\x01a")), None);
        assert_eq!(split_cursor(&with_cursor(Some("17"), b"").slice(..8)), None);
    }

    #[test]
    fn a_cursor_cannot_end_a_line_of_an_event() {
        for bad in ["", "a\nid: b", "a b", "é", &"x".repeat(CURSOR_BYTES_MAX + 1)] {
            assert!(check_cursor(bad).is_err(), "{bad:?}");
        }
        assert_eq!(check_cursor("17:a-b"), Ok(()));
    }
}
