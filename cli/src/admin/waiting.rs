//! Shows the progress of a long command on standard error, so that standard output has only its result.

use crate::{
    arguments::duration,
    client::CallFailure,
    failure::{tell, tell_prose},
    output::plain,
};
use afdg_types::Retry;
use anyhow::ensure;
use clap::Args;
use indicatif::{ProgressBar, ProgressFinish};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Initial pause between two checks. Doubles up to [`PAUSE_MAX`].
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Interval between two lines of progress if standard error is no terminal.
const LINE_EVERY: Duration = Duration::from_secs(10);

/// The flags of a command that waits by default.
#[derive(Args, Clone, Copy, Debug)]
pub struct NoWaitArgs {
    /// Return once the grid continues by itself
    #[arg(long)]
    pub no_wait: bool,
    /// Longest time of each wait
    #[arg(long, value_parser = duration, default_value = "30m")]
    pub timeout: Duration,
}

/// One phase of a command. Dropping it removes the progress from the terminal.
pub struct Waiting {
    spinner: ProgressBar,
    timeout: Duration,
    began: Instant,
    pause: Duration,
    last_line: Instant,
}

impl Waiting {
    pub fn begin(timeout: Duration) -> Self {
        let (spinner, now) =
            (ProgressBar::new_spinner().with_finish(ProgressFinish::AndClear), Instant::now());
        Self { spinner, timeout, began: now, pause: PAUSE_MIN, last_line: now }
    }

    pub fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    pub fn show(&mut self, state: &str) {
        if !self.spinner.is_hidden() {
            self.spinner.set_message(plain(state));
        } else if self.last_line.elapsed() >= LINE_EVERY {
            self.last_line = Instant::now();
            tell(plain(state));
        }
    }

    /// Prints a text that stays on the terminal.
    pub fn tell(&self, text: &str) {
        self.spinner.suspend(|| tell_prose(text));
    }

    /// For a check that waits by itself.
    pub fn shorten_pauses(&mut self) {
        self.pause = PAUSE_MIN;
    }

    /// Shows `state`, and sleeps until the next check. Fails after the timeout.
    pub async fn pause(&mut self, state: &str) -> anyhow::Result<()> {
        ensure!(self.elapsed() < self.timeout, "the wait has reached its --timeout: {state}");
        self.show(state);
        sleep(self.pause).await;
        self.pause = PAUSE_MAX.min(self.pause * 2);
        Ok(())
    }

    /// Returns the result of a check. After a temporary error, pauses and returns `None`.
    pub async fn tolerate<T>(&mut self, checked: anyhow::Result<T>) -> anyhow::Result<Option<T>> {
        match checked {
            Err(error) if is_temporary(&error) => self.pause(&format!("{error:#}")).await.map(|()| None),
            other => other.map(Some),
        }
    }
}

fn is_temporary(error: &anyhow::Error) -> bool {
    let failure = error.chain().find_map(|cause| cause.downcast_ref::<CallFailure>());
    failure.is_some_and(|failure| failure.retry != Retry::Never)
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_types::{GridError, Reason};

    #[tokio::test]
    async fn a_final_error_ends_a_wait_and_a_temporary_one_only_after_the_timeout() {
        let failed = |reason| {
            let failure = CallFailure::of_call_error(GridError::new(reason, "the cause").into());
            Err::<u32, _>(anyhow::Error::from(failure).context("can't list"))
        };
        let mut waiting = Waiting::begin(Duration::MAX);
        assert_eq!(waiting.tolerate(Ok(7)).await.unwrap(), Some(7));
        assert_eq!(waiting.tolerate(failed(Reason::NoLeader)).await.unwrap(), None);
        assert!(waiting.tolerate(failed(Reason::AccessDenied)).await.is_err());
        let late = Waiting::begin(Duration::ZERO).tolerate(failed(Reason::NoLeader)).await;
        let text = late.unwrap_err().to_string();
        assert!(text.contains("--timeout") && text.contains("the cause"), "{text}");
    }
}
