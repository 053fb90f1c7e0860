//! Follows a server-streaming method of an agent.

use crate::{
    Error, StreamCall,
    internal::{RawStream, StreamEvent},
    message::decode,
};
use afdg_types::CallError;
use prost::Message;

/// The messages of an agent's stream. Created by [`Client::follow`](crate::Client::follow). Dropping it closes the stream.
///
/// If the stream breaks, the follower opens it again, at the next endpoint. If the messages have a field with the option
/// `(afdg.cursor)`, it continues after the last message, so that none is lost or repeated. Otherwise it starts again where
/// it first began. That suits a stream of current data, which then repeats its last message.
#[derive(Debug)]
#[must_use = "a stream is not opened until `next` is awaited"]
pub struct Follower<R> {
    /// Has the cursor of the last message.
    call: StreamCall<R>,
    /// An error if the call is invalid.
    stream: Result<RawStream, CallError>,
}

impl<R: Message + Default> Follower<R> {
    /// Waits for the next message, without a time limit. Returns `None` once the handler has ended the stream.
    ///
    /// An error or a dropped future loses no message. After an error, the next call opens the stream again.
    ///
    /// # Errors
    ///
    /// Fails at a final error, such as the handler's refusal, and if the stream can't be opened within the client's
    /// [timeout](crate::Client::with_timeout). After `CURSOR_OUT_OF_RANGE`, follow the method again without a cursor.
    pub async fn next(&mut self) -> Result<Option<R>, Error> {
        let stream = self.stream.as_mut().map_err(|error| Error::of_read(error.clone().into()))?;
        let response = loop {
            match stream.next(self.call.cursor()).await.map_err(Error::of_read)? {
                StreamEvent::Message(response) => break response,
                StreamEvent::Interrupted(_) => {}
                StreamEvent::End => return Ok(None),
            }
        };
        // Continuing would skip the message.
        let mut message: R = decode(response).inspect_err(|_| stream.close()).map_err(Error::of_read)?;
        if let Some(cursor) = self.call.cursor_field(&mut message).filter(|cursor| !cursor.is_empty()) {
            self.call.set_cursor(cursor.clone());
        }
        Ok(Some(message))
    }

    /// Returns the cursor at which the stream would continue, for [`StreamCall::after`].
    pub fn cursor(&self) -> Option<&str> {
        self.call.cursor()
    }

    pub(crate) fn new(call: StreamCall<R>, stream: Result<RawStream, CallError>) -> Self {
        Self { call, stream }
    }
}
