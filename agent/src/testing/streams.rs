//! The streams of a [`TestGrid`]. The test fetches new messages, where an extension would push them.

use super::TestGrid;
use crate::{
    call::{Call, Target},
    error::CallError,
    stream::StreamCall,
};
use afdg_types::{
    MessageId, Origin, Reason,
    streams::{StreamPage, check_cursor, with_cursor},
};
use prost::Message;

/// Maximum number of runs in one fetch, so that a handler that always has messages fails the test instead of blocking it.
const FETCH_RUNS_MAX: usize = 1_000;

/// An open stream. Returned by [`TestGrid::follow`].
pub struct TestStream<R> {
    grid: TestGrid,
    call: StreamCall<R>,
    /// The cursor as a client gets it. Tests see cursors as handlers do, without the random generation of a list.
    whole_cursor: Option<String>,
    origin: Origin,
    has_ended: bool,
}

impl TestGrid {
    /// Opens a stream as a client would, with the current [caller](TestGrid::set_caller).
    ///
    /// To test a client that reconnects, pass the cursor of a message to [`StreamCall::after`].
    pub fn follow<R: Message + Default>(&self, call: StreamCall<R>) -> TestStream<R> {
        let origin = self.state().origin.clone();
        let whole_cursor = call.cursor().map(str::to_owned);
        TestStream { grid: self.clone(), call, whole_cursor, origin, has_ended: false }
    }

    /// Runs the handler of a streaming method once.
    async fn next_page(&self, target: Target, origin: Origin) -> Result<StreamPage, CallError> {
        let _one_message = self.one_message.lock().await;
        let message_id = {
            let mut state = self.state();
            state.messages += 1;
            MessageId::from_router(state.now_ms, state.messages.into())
        };
        let response = self.run(message_id, target, origin, Vec::new()).await?;
        StreamPage::decode(&response).map_err(|error| {
            CallError::grid(Reason::RequestMalformed, format!("the method does not stream: {error}"))
        })
    }
}

impl<R: Message + Default> TestStream<R> {
    /// Returns the messages since the last fetch. Their field with the option `(afdg.cursor)` is set.
    ///
    /// The handler runs until it has no further messages, and sees only the current data. If a run fails after others have
    /// returned messages, this fetch returns those, and the next one repeats the failed run.
    pub async fn fetch(&mut self) -> Result<Vec<R>, CallError> {
        Ok(self.fetch_with_cursors().await?.into_iter().map(|(_, message)| message).collect())
    }

    /// [`TestStream::fetch`] with the cursor of each message.
    #[doc(hidden)] // For afdg-worker.
    pub async fn fetch_with_cursors(&mut self) -> Result<Vec<(String, R)>, CallError> {
        let mut messages = Vec::new();
        for _ in 0..FETCH_RUNS_MAX {
            let before = messages.len();
            match self.run(&mut messages).await {
                Ok(()) if messages.len() > before => {}
                Err(error) if messages.is_empty() => return Err(error),
                Ok(()) | Err(_) => return Ok(messages),
            }
        }
        let text = format!(
            "the handler still has messages after {FETCH_RUNS_MAX} runs; its messages and cursors must not depend on \
             the time or on random numbers"
        );
        Err(CallError::grid(Reason::Internal, text))
    }

    /// Returns the cursor of the last message, or else the one at which the stream was opened.
    pub fn cursor(&self) -> Option<&str> {
        self.call.cursor()
    }

    /// Returns `true` once a fetch has reached the [end](crate::Updates::end) of the stream.
    pub fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Appends the messages of one run.
    async fn run(&mut self, messages: &mut Vec<(String, R)>) -> Result<(), CallError> {
        if self.has_ended {
            return Ok(());
        }
        let (agent, method, request) = self.call.parts()?;
        self.cursor().map(check_cursor).transpose().map_err(CallError::Grid)?;
        let target = Target { agent, method, request: with_cursor(self.whole_cursor.as_deref(), &request) };
        let page = self.grid.next_page(target, self.origin.clone()).await?;
        for message in page.messages {
            let mut response = Call::<R>::response(message.response)?;
            let cursor = crate::Cursor::from(message.cursor.as_str()).to_string();
            if let Some(field) = self.call.cursor_field(&mut response) {
                field.clone_from(&cursor);
            }
            self.call.set_cursor(cursor.clone());
            self.whole_cursor = Some(message.cursor);
            messages.push((cursor, response));
        }
        self.has_ended = page.is_end;
        Ok(())
    }
}
