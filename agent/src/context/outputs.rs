//! Reads the chunks that the agent's actions have emitted.

use super::Context;
use crate::{
    host::TurnFailure,
    output::{Chunk, Page},
    stream::Cursor,
};
use afdg_types::AgentError;
use bytes::Bytes;

impl Context {
    /// Returns the chunks of one run of [`Updates::follow_output`](crate::Updates::follow_output), each with its cursor,
    /// and whether more follow.
    #[doc(hidden)] // For workers.
    #[allow(clippy::type_complexity, reason = "only passed on")]
    pub fn chunks_encoded(
        &mut self,
        output: &str,
        cursor: Option<&Cursor>,
    ) -> Result<(Vec<(String, Chunk<Bytes>)>, bool), AgentError> {
        // Another run of the turn would get other chunks.
        if !self.read_only {
            let text = format!("only a streaming method can follow the output '{output}'");
            return Err(self.fail_hopeless(TurnFailure::Step(text)));
        }
        let outputs = self.store.view().outputs();
        let Page { chunks, has_more } =
            outputs.map(|outputs| outputs.page(output, cursor)).transpose()?.unwrap_or_default();
        let end = chunks.last().map(|(last, _)| last.clone().into()).or_else(|| cursor.cloned());
        self.followed.extend((!has_more).then(|| (output.to_owned(), end)));
        Ok((chunks, has_more))
    }

    /// Returns `true` if an output has grown since the handler has read it to its end.
    pub(crate) fn has_missed_chunks(&self) -> bool {
        self.followed.iter().any(|(name, end)| {
            let page = self.store.view().outputs().map(|outputs| outputs.page(name, end.as_ref()));
            page.is_some_and(|page| !page.is_ok_and(|page| page.chunks.is_empty()))
        })
    }
}
