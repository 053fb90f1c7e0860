//! Actions that follow a plan, and log their attempts to a file.

use afdg_agent::{Action, AgentError, Code, RetryPolicy};
use serde::{Deserialize, Serialize, Serializer, ser::Error};
use std::{
    fs::File,
    io::{self, Write},
    path::{Path, PathBuf},
    time::Duration,
};

const PAUSE: Duration = Duration::from_millis(10);

#[derive(Clone, Deserialize)]
pub struct Plan {
    name: String,
    /// Gets one line with the idempotency key for each attempt.
    file: PathBuf,
    /// The scripted outcome of each attempt.
    outcomes: Vec<String>,
    attempts: u32,
    timeout_ms: u64,
    /// An attempt waits until this file exists.
    after: PathBuf,
}

/// The number of attempts so far. 0 can't be stored.
#[derive(Deserialize)]
pub struct Attempts(usize);

impl Serialize for Attempts {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.0 == 0 { Err(S::Error::custom("the script says so")) } else { self.0.serialize(serializer) }
    }
}

impl Plan {
    pub fn action(&self) -> Action<'_, Attempts> {
        Action::new(&self.name, move |attempt| async move { self.attempt(attempt.idempotency_key()).await })
            .retry(RetryPolicy::attempts(self.attempts).backoff(PAUSE, PAUSE))
            .timeout(Duration::from_millis(self.timeout_ms))
    }

    async fn attempt(&self, idempotency_key: &str) -> Result<Attempts, AgentError> {
        let number = append(&self.file, idempotency_key)?;
        while !self.after.exists() {
            tokio::time::sleep(PAUSE).await;
        }
        let refusal = AgentError::refused("BUSY", format!("attempt {number}"));
        match self.outcomes.get(number - 1).map(String::as_str) {
            Some("refuse") => Err(refusal),
            Some("refuse_finally") => Err(refusal.into_final()),
            Some("throw") => Err(failed("the script says so")),
            Some("hang") => std::future::pending().await,
            Some("unwritable") => Ok(Attempts(0)),
            _ => Ok(Attempts(number)),
        }
    }
}

/// Appends a line, and returns the number of lines.
pub fn append(file: &Path, line: &str) -> Result<usize, AgentError> {
    let append = || -> io::Result<usize> {
        File::options().create(true).append(true).open(file)?.write_all(format!("{line}\n").as_bytes())?;
        Ok(std::fs::read_to_string(file)?.lines().count())
    };
    append().map_err(failed)
}

/// Returns the error that an exception in an action becomes in the other languages.
fn failed(cause: impl ToString) -> AgentError {
    AgentError::new(Code::Aborted, "ACTION_FAILED", cause.to_string())
}
