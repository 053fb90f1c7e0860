//! Requests for streams, created by generated functions such as `ShowCalls::watch`.

use crate::{call::Call, error::CallError};
use afdg_types::AgentRef;
use bytes::Bytes;
use std::fmt;

/// A request for the stream of one agent, with the type of its messages.
///
/// Pass it to `Client::follow` of the crate `afdg-client` or, in tests, to
/// [`TestGrid::follow`](crate::testing::TestGrid::follow). Handlers can't follow streams.
#[must_use = "a stream is not opened until it is followed"]
pub struct StreamCall<R> {
    call: Call<R>,
    /// Empty at the beginning.
    cursor: String,
    cursor_field: Option<fn(&mut R) -> &mut String>,
}

impl<R> StreamCall<R> {
    /// Creates the request for a stream from its beginning. `call` must name a server-streaming method.
    pub fn new(call: Call<R>) -> Self {
        Self { call, cursor: String::new(), cursor_field: None }
    }

    /// Continues the stream after the message with this cursor. An empty cursor means the beginning.
    ///
    /// Replaces the value of the request's field with the option `(afdg.cursor)`.
    pub fn after(self, cursor: impl Into<String>) -> Self {
        Self { cursor: cursor.into(), ..self }
    }

    /// Names the messages' field with the option `(afdg.cursor)`. Called by generated code.
    pub fn with_cursor_field(self, field: fn(&mut R) -> &mut String) -> Self {
        Self { cursor_field: Some(field), ..self }
    }

    /// Returns the cursor after which the stream continues, or `None` for its beginning.
    pub fn cursor(&self) -> Option<&str> {
        (!self.cursor.is_empty()).then_some(self.cursor.as_str())
    }

    /// Returns the agent, the method and the encoded request.
    #[doc(hidden)] // For afdg-client.
    pub fn parts(&self) -> Result<(AgentRef, String, Bytes), CallError> {
        self.call.clone().into_parts()
    }

    /// Returns a message's field with the option `(afdg.cursor)`, if it has one.
    #[doc(hidden)] // For afdg-client.
    pub fn cursor_field<'a>(&self, message: &'a mut R) -> Option<&'a mut String> {
        Some(self.cursor_field?(message))
    }

    /// Like [`StreamCall::after`], in place.
    #[doc(hidden)] // For afdg-client.
    pub fn set_cursor(&mut self, cursor: String) {
        self.cursor = cursor;
    }
}

impl<R> Clone for StreamCall<R> {
    fn clone(&self) -> Self {
        Self { call: self.call.clone(), cursor: self.cursor.clone(), cursor_field: self.cursor_field }
    }
}

impl<R> fmt::Debug for StreamCall<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamCall").field("call", &self.call).field("cursor", &self.cursor()).finish()
    }
}
