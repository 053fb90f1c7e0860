//! Why workers can't start, why a run ends early, and the form of errors in the protocol.

use crate::losses::Interruption;
use afdg_agent::{AgentError, CallError, Code, ScheduleError, host::TurnFailure};
use afdg_worker_api::{
    ApiError,
    wire::{Reader, WireError, Writer},
};
use std::path::PathBuf;

/// Why the author's files can't be served.
#[derive(Debug, thiserror::Error)]
pub enum WorkerError {
    #[error("{} can't be started: {why}", file.display())]
    Start { file: PathBuf, why: String },
    #[error(transparent)]
    Api(#[from] ApiError),
    /// The files, or a test, declare types that can't be hosted.
    #[error("{0}")]
    Types(String),
}

/// Why a run ends before its handler has.
#[derive(Debug)]
pub(crate) enum Stop {
    /// An effect has failed, as with `?` in a Rust handler.
    Refused(AgentError),
    Failed(TurnFailure),
    /// The turn has to run again on another worker.
    Interrupted(Interruption),
}

impl Stop {
    /// Returns the failure for a message that an SDK must not send.
    pub fn unexpected(what: impl std::fmt::Display) -> Self {
        Self::Failed(TurnFailure::Panicked(format!("its worker has sent an invalid operation: {what}")))
    }
}

impl From<WireError> for Stop {
    fn from(error: WireError) -> Self {
        Self::unexpected(error)
    }
}

impl From<AgentError> for Stop {
    fn from(error: AgentError) -> Self {
        Self::Refused(error)
    }
}

impl From<CallError> for Stop {
    fn from(error: CallError) -> Self {
        Self::Refused(error.into())
    }
}

impl From<ScheduleError> for Stop {
    fn from(error: ScheduleError) -> Self {
        Self::Refused(error.into())
    }
}

impl From<TurnFailure> for Stop {
    fn from(failure: TurnFailure) -> Self {
        Self::Failed(failure)
    }
}

impl From<Interruption> for Stop {
    fn from(interruption: Interruption) -> Self {
        Self::Interrupted(interruption)
    }
}

pub(crate) fn write_error(out: &mut Writer, error: &CallError) {
    let (code, message, metadata) = match error {
        CallError::Agent(error) => (error.code, &error.message, &error.metadata),
        CallError::Grid(error) => (error.reason.code(), &error.message, &error.metadata),
    };
    out.list(5).unsigned(code as u64).text(error.reason()).text(message).map(metadata.len());
    for (key, value) in metadata {
        out.text(key).text(value);
    }
    out.bool(matches!(error, CallError::Grid(_)));
}

pub(crate) fn read_error(mut input: Reader<'_>) -> Result<AgentError, WireError> {
    input.list()?;
    let code = Code::from_number(input.number()?).unwrap_or(Code::Unknown);
    let mut error = AgentError::new(code, lossy_text(&mut input)?, lossy_text(&mut input)?);
    for _ in 0..input.map()? {
        error.metadata.insert(lossy_text(&mut input)?, lossy_text(&mut input)?);
    }
    Ok(error)
}

/// Reads a text for people, which may contain half of a surrogate pair.
pub(crate) fn lossy_text(input: &mut Reader<'_>) -> Result<String, WireError> {
    match input.clone().bytes() {
        Ok(_) => input.bytes().map(|bytes| String::from_utf8_lossy(bytes).into_owned()),
        Err(_) => input.text().map(str::to_owned),
    }
}

/// Truncates a text that has more than `bytes_max` bytes, and ends it with an ellipsis.
pub(crate) fn shortened(mut text: String, bytes_max: usize) -> String {
    afdg_agent::encoded::shorten(&mut text, bytes_max);
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_agent::{GridError, Reason};

    #[test]
    fn an_error_that_a_handler_passes_on_is_unchanged() {
        let refusal = AgentError::invalid("SHORT", "é").with("cents", 5).into_final();
        let of_grid = GridError::new(Reason::CallCycle, "a -> a").with("turn", 7);
        for error in [CallError::Agent(refusal), CallError::Grid(of_grid)] {
            let mut out = Writer::default();
            write_error(&mut out, &error);
            assert_eq!(read_error(Reader::new(&out.0)), Ok(error.into()));
        }
    }
}
