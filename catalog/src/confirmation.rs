//! Whether a majority of the catalog has recently confirmed this server's state.
//!
//! Knowing a leader proves nothing. A removed server still names the last one, a leader without a majority still
//! has followers, and a follower with a stalled disk still gets heartbeats. So each server regularly performs a
//! linearizable read: the leader confirms its leadership with a quorum, and the server applies all entries that were
//! committed by then.

use crate::log::CatalogLog;
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout};

/// A server is confirmed while its state lacks no change that is older than this. Longer than an election.
pub(crate) const CONFIRMED_FOR: Duration = Duration::from_secs(3);
const CONFIRM_EVERY: Duration = Duration::from_millis(500);
const ATTEMPT_LIMIT: Duration = Duration::from_secs(2);
const TRY_AGAIN: Duration = Duration::from_millis(100);

/// The start of this server's last successful linearizable read. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Confirmation(Arc<Mutex<Option<Instant>>>);

impl Confirmation {
    /// Returns `true` if this server's state contains all changes that are older than [`CONFIRMED_FOR`].
    pub(crate) fn is_recent(&self) -> bool {
        self.0.lock().is_some_and(|at| at.elapsed() < CONFIRMED_FOR)
    }

    /// Renews the confirmation again and again. Returns when the replica has stopped.
    pub(crate) async fn renew(self, log: Arc<dyn CatalogLog>) {
        let mut lead = log.lead();
        loop {
            lead.mark_unchanged();
            let attempt = async {
                let began = Instant::now();
                let is_confirmed = matches!(timeout(ATTEMPT_LIMIT, log.catch_up()).await, Ok(Ok(())));
                if is_confirmed {
                    *self.0.lock() = Some(began);
                }
                sleep(if is_confirmed { CONFIRM_EVERY } else { TRY_AGAIN }).await;
            };
            // An attempt at the former leader may hang, so a new leader is asked at once.
            tokio::select! {
                () = attempt => {}
                changed = lead.changed() => if changed.is_err() { return },
            }
        }
    }
}
