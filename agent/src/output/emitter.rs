//! The side of an [`Output`](super::Output) that one attempt writes.

use super::store::{AgentOutputs, Source};
use afdg_types::{
    AgentError, Code,
    limits::{ACTION_RESOURCE_NAME_BYTES_MAX, CHUNK_BYTES_MAX},
};
use bytes::Bytes;
use parking_lot::Mutex;
use std::{collections::BTreeMap, fmt, sync::Arc};

pub(crate) const CHUNK_INVALID: &str = "CHUNK_INVALID";
/// Maximum number of outputs to which one attempt emits.
const OUTPUTS_MAX: usize = 256;

pub(crate) struct Emitter {
    /// `None` if nobody can watch the turn, as in a type check.
    outputs: Option<AgentOutputs>,
    source: Arc<Source>,
    /// The position of the attempt's last chunk in each output.
    last: Mutex<BTreeMap<String, u64>>,
}

impl Emitter {
    pub fn new(outputs: Option<AgentOutputs>, action: &str) -> Self {
        Self { outputs, source: Arc::new(Source::new(action)), last: Mutex::default() }
    }

    /// Appends a chunk, unless the attempt has ended. `encoded` is its value, or why that can't be encoded.
    pub fn emit(&self, name: &str, encoded: Result<Bytes, String>) -> Result<(), AgentError> {
        let refuse = |why: String| {
            let text = format!("the action '{}' can't emit a chunk: {why}", self.source.action());
            AgentError::new(Code::Internal, CHUNK_INVALID, text).into_final()
        };
        if !(1..=ACTION_RESOURCE_NAME_BYTES_MAX).contains(&name.len()) || name.chars().any(char::is_control) {
            return Err(refuse(format!(
                "the name of an output needs 1 to {ACTION_RESOURCE_NAME_BYTES_MAX} bytes without control characters"
            )));
        }
        let value = encoded.map_err(&refuse)?;
        if value.len() > CHUNK_BYTES_MAX {
            return Err(refuse(format!("it has {} bytes; at most {CHUNK_BYTES_MAX}", value.len())));
        }
        let mut last = self.last.lock();
        let previous = last.get(name).copied();
        if previous.is_none() && last.len() >= OUTPUTS_MAX {
            return Err(refuse(format!("an attempt can use at most {OUTPUTS_MAX} outputs")));
        }
        if let Some(outputs) = self.outputs.as_ref().filter(|_| !self.source.has_ended()) {
            last.insert(name.to_owned(), outputs.push(name, &self.source, previous, value));
        }
        Ok(())
    }

    /// Ignores further chunks. The code of a cancelled attempt may still run, and must not disturb the next attempt.
    pub fn end(&self) {
        let _no_chunk_in_progress = self.last.lock();
        self.source.end();
    }
}

impl fmt::Debug for Emitter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Emitter({})", self.source.action())
    }
}
