//! Waits for conditions in tests, and reserves ports. A separate crate, so that tests of any crate can use it without
//! building the servers.

mod ports;

pub use anyhow::{Result, ensure};
pub use ports::reserved_address;

use anyhow::{Context, anyhow};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Time limit for everything that a test waits for.
pub const PATIENCE: Duration = Duration::from_secs(60);
const PAUSE_FIRST: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Waits until `holds` returns `true`. Fails at its first error, or after [`PATIENCE`].
pub async fn until(what: &str, mut holds: impl AsyncFnMut() -> Result<bool>) -> Result<()> {
    let check =
        async || holds().await.map(|holds| holds.then_some(())).transpose().context("the condition is false");
    eventually(check).await.with_context(|| format!("waited in vain until {what}"))?
}

/// Repeats `attempt` until it succeeds. After [`PATIENCE`], returns its last error.
pub async fn eventually<T>(mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    let mut last = anyhow!("the first attempt did not end");
    let repeat = async {
        let mut pause = PAUSE_FIRST;
        loop {
            match attempt().await {
                Ok(value) => return value,
                Err(error) => last = error,
            }
            sleep(pause).await;
            pause = PAUSE_MAX.min(2 * pause);
        }
    };
    timeout(PATIENCE, repeat).await.map_err(|_| last.context(format!("not within {PATIENCE:?}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use anyhow::bail;

    #[tokio::test(start_paused = true)]
    async fn a_wait_ends_with_its_condition_an_error_or_the_time_limit() {
        let mut checks = 0;
        let third = async || {
            checks += 1;
            Ok(checks == 3)
        };
        until("the third check", third).await.unwrap();
        assert_eq!(checks, 3);
        assert_eq!(until("x", async || bail!("broken")).await.unwrap_err().to_string(), "broken");
        assert_eq!(until("x", async || Ok(false)).await.unwrap_err().to_string(), "waited in vain until x");
        assert!(until("x", async || std::future::pending().await).await.is_err());
        let error = eventually::<()>(async || bail!("not yet")).await.unwrap_err();
        assert_eq!(format!("{error:#}"), "not within 60s: not yet");
    }
}
