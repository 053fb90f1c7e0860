//! One run of a streaming method: takes the cursor from its request, and checks and encodes its result.

use super::{Cursor, Updates};
use crate::{context::Context, error::refusal_of, host::TurnFailure, native::Reply};
use afdg_types::{
    AgentError, Code, Reason,
    limits::MESSAGE_BYTES_MAX,
    streams::{StreamPage, check_cursor, split_cursor},
};
use bytes::Bytes;

/// Characters of an invalid cursor that an error shows.
const SHOWN_CHARACTERS_MAX: usize = 40;

/// One run of a streaming method's handler. Used by generated code.
#[derive(Debug)]
pub struct StreamRun<'a> {
    method: &'a str,
    cursor: Option<Cursor>,
}

impl<'a> StreamRun<'a> {
    /// Returns the run and the method's own request.
    ///
    /// Refuses a plain call or send. The refusal is final, because no retry of a send could succeed.
    pub fn begin(method: &'a str, request: &Bytes) -> Result<(Self, Bytes), AgentError> {
        let Some((cursor, request)) = split_cursor(request) else {
            let text = format!(
                "the method {method} streams its responses, so it can't get a plain call or a send; open it as a \
                 server stream, for example with 'afdg call' or Client::follow. If you did, update the extensions"
            );
            return Err(AgentError::invalid(Reason::RequestMalformed.as_str(), text).into_final());
        };
        cursor.as_deref().map(check_cursor).transpose().map_err(|error| refusal_of(error).into_final())?;
        Ok((Self { method, cursor: cursor.map(Cursor::from) }, request))
    }

    /// Returns the cursor for the handler.
    pub fn cursor(&self) -> Option<Cursor> {
        self.cursor.clone()
    }

    /// Converts the handler's result into the reply of the turn.
    pub fn finish<M>(
        self,
        context: &Context,
        result: Result<Updates<M>, AgentError>,
    ) -> Result<Reply, TurnFailure> {
        let is_personal = context.is_personal();
        // The handler may have seen an action's result, but not its last chunks. These have caused another run.
        let is_early = |updates: &Updates<M>| updates.is_end() && context.has_missed_chunks();
        let result = result.map(|updates| if is_early(&updates) { Updates::new() } else { updates });
        let page = result.map(|updates| StreamPage {
            is_end: updates.is_end(),
            messages: updates.messages,
            is_personal,
        });
        self.encode(page)
    }

    fn encode(&self, page: Result<StreamPage, AgentError>) -> Result<Reply, TurnFailure> {
        let page = match page.and_then(|page| self.check_cursors(&page).map(|()| page)) {
            Ok(page) => page,
            Err(refusal) => return Ok(Err(refusal)),
        };
        let encoded = page.encode().map_err(|error| TurnFailure::TooLarge(error.to_string()))?;
        if encoded.len() > MESSAGE_BYTES_MAX {
            return Err(TurnFailure::TooLarge(format!(
                "the messages of one run of {} have {} bytes; at most {MESSAGE_BYTES_MAX}. Return fewer of them, \
                 and the rest in the next run",
                self.method,
                encoded.len()
            )));
        }
        Ok(Ok(encoded))
    }

    fn check_cursors(&self, page: &StreamPage) -> Result<(), AgentError> {
        let defect = |reason: &str, what: String| {
            AgentError::new(Code::Internal, reason, format!("the handler of {} {what}", self.method))
        };
        for message in &page.messages {
            check_cursor(&message.cursor).map_err(|rule| {
                let shown: String = message.cursor.chars().take(SHOWN_CHARACTERS_MAX).collect();
                defect("CURSOR_INVALID", format!("returned the cursor {shown:?}, but {rule}"))
            })?;
        }
        match (page.messages.last(), &self.cursor) {
            (Some(last), Some(given)) if last.cursor == given.0 && !page.is_end => {
                let what = format!(
                    "got the cursor '{given}' and ended with the same one, so it would run forever; return only the \
                     messages after the cursor"
                );
                Err(defect("CURSOR_REPEATED", what))
            }
            _ => Ok(()),
        }
    }
}
