//! Limits the connections of the HTTP port, so that watchers leave some to the other ports for clients.
//!
//! Only [established](Standing::establish) connections count. The others keep nobody out, because
//! [`afdg_runtime::OpenFiles`] evicts them for new ones.

use afdg_runtime::Net;
use afdg_types::{GridError, Reason, Standing};
use rustix::process::{Resource, getrlimit};
use std::sync::{Arc, OnceLock};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

/// Nine tenths of the connections that all ports for clients can have together.
const CONNECTIONS_MAX: u64 = 18_000;
const FULL_RETRY_AFTER_MS: u64 = 5_000;

/// The share of one connection in the port's limit. Released when dropped.
pub(crate) struct Admission {
    permits: Arc<Semaphore>,
    standing: Standing,
    /// Set by the first request of a known client. `None` if the port was full.
    permit: OnceLock<Option<OwnedSemaphorePermit>>,
    refused: CancellationToken,
}

impl Admission {
    /// Returns the value from which those of the port's connections are derived.
    pub(crate) fn of_port(net: &dyn Net) -> Self {
        let open_files_max = net.open_files().and_then(|_| getrlimit(Resource::Nofile).current);
        Self::with_open_files(open_files_max.unwrap_or(u64::MAX))
    }

    pub(crate) fn of_connection(&self, standing: &Standing) -> Self {
        Self::new(Arc::clone(&self.permits), standing.clone())
    }

    /// Returns a future that completes when the connection has been refused, and has to be closed.
    pub(crate) fn refused(&self) -> impl Future<Output = ()> + use<> {
        self.refused.clone().cancelled_owned()
    }

    /// Counts the connection once it is established. Fails if the port was full at that time.
    pub(super) fn admit(&self) -> Result<(), GridError> {
        let acquire = || Arc::clone(&self.permits).try_acquire_owned().ok();
        if !self.standing.is_established() || self.permit.get_or_init(acquire).is_some() {
            return Ok(());
        }
        self.refused.cancel();
        let text = "this extension has reached its limit of HTTP connections; try again later";
        Err(GridError::new(Reason::Overloaded, text).retry_after_ms(FULL_RETRY_AFTER_MS))
    }

    /// Clients get 10/16 of the open files, and this port gets nine tenths of those.
    fn with_open_files(limit: u64) -> Self {
        let connections_max = (limit / 16 * 9).clamp(1, CONNECTIONS_MAX) as usize;
        Self::new(Arc::new(Semaphore::new(connections_max)), Standing::default())
    }

    fn new(permits: Arc<Semaphore>, standing: Standing) -> Self {
        Self { permits, standing, permit: OnceLock::new(), refused: CancellationToken::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn the_limit_follows_the_open_files() {
        let limits = [8, 20_000, u64::MAX].map(Admission::with_open_files);
        assert_eq!(limits.map(|port| port.permits.available_permits()), [1, 11_250, 18_000]);
    }

    #[test]
    fn surplus_connections_of_known_clients_are_refused_and_closed() {
        let (port, known) = (Admission::with_open_files(8), Standing::default());
        known.establish();
        let stranger = port.of_connection(&Standing::default());
        let (first, surplus) = (port.of_connection(&known), port.of_connection(&known));
        assert!(stranger.admit().is_ok() && first.admit().is_ok() && first.admit().is_ok());
        assert_eq!(surplus.admit().unwrap_err().reason, Reason::Overloaded);
        assert!(surplus.refused().now_or_never().is_some() && first.refused().now_or_never().is_none());
        drop(first);
        assert!(port.of_connection(&known).admit().is_ok());
    }
}
