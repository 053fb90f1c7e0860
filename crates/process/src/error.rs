//! Errors that end a server process, and their exit codes.

use afdg_runtime::process::{EXIT_SERVER_FAILED, EXIT_USAGE};
use std::{io::Write, process::ExitCode};

/// A file, an environment variable or the command line is invalid. Nothing was done.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SettingsError(pub String);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProcessError {
    #[error("{0}")]
    Settings(SettingsError),
    /// The server could not start or continue.
    #[error("{0}")]
    Server(String),
}

impl ProcessError {
    /// Converts a server's error.
    pub fn server(error: impl std::fmt::Display) -> Self {
        Self::Server(error.to_string())
    }

    /// Prints the error to standard error, and returns the exit code.
    pub fn report(&self) -> ExitCode {
        // Fails only if standard error is closed, and then nobody reads the message.
        let _ = writeln!(std::io::stderr(), "error: {self}");
        self.exit_code().into()
    }

    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Settings(_) => EXIT_USAGE,
            Self::Server(_) => EXIT_SERVER_FAILED,
        }
    }
}

impl From<SettingsError> for ProcessError {
    fn from(error: SettingsError) -> Self {
        Self::Settings(error)
    }
}

/// Returns a [`SettingsError`] as an `Err`.
pub(crate) fn settings_error<T>(what: impl Into<String>) -> Result<T, SettingsError> {
    Err(SettingsError(what.into()))
}
