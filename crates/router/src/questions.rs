//! Requests to the leaders of regions, other than messages to agents.

use crate::Router;
use afdg_region_client::RegionClient;
use afdg_types::{CallError, GridError, NodeId, Reason, RegionId, Retry};
use std::time::Duration;
use tokio::time::Instant;

/// Pause after all replicas of a region have been tried without success.
const ROUND_PAUSE: Duration = Duration::from_millis(50);
/// Timeout of one attempt, unless the deadline is earlier.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// Sends a request to the replicas of a region in turn until the leader has answered. Returns the leader's
/// node and its answer.
///
/// `ask` sends the request to one replica, with the given timeout. The request must be idempotent, since it
/// is repeated if its outcome is unknown.
///
/// # Errors
/// Errors that a retry can't fix ([`Retry::Never`]) and errors of agents are returned immediately. After
/// other errors, the next replica is tried. At `deadline`, the last error is returned.
pub async fn ask_leader<T, F>(
    router: &Router,
    region: RegionId,
    deadline: Instant,
    ask: impl Fn(RegionClient, Duration) -> F,
) -> Result<(NodeId, T), CallError>
where
    F: Future<Output = Result<T, CallError>>,
{
    let mut last_error =
        GridError::new(Reason::NoLeader, format!("region {region} has no replica in the routes"));
    loop {
        let mut is_explained = false;
        for (node, client) in router.replicas_of(region) {
            let time_left = deadline.saturating_duration_since(Instant::now());
            match ask(client, time_left.min(ATTEMPT_TIMEOUT)).await {
                Ok(answer) => return Ok((node, answer)),
                Err(CallError::Grid(error)) if error.retry() != Retry::Never => {
                    // The leader's error says more than those of the other replicas.
                    if !is_explained {
                        is_explained = error.retry() == Retry::Same;
                        last_error = error;
                    }
                }
                Err(error) => return Err(error),
            }
        }
        if Instant::now() + ROUND_PAUSE >= deadline {
            return Err(last_error.into());
        }
        tokio::time::sleep(ROUND_PAUSE).await;
    }
}
