//! Decides when the node rewrites its files. A purge is identified by the time at which it has begun.

use crate::region::regions::Regions;
use afdg_proto::pb::internal::{PurgeFilesRequest, PurgeFilesResponse};
use afdg_replication::ReplicaHost;
use afdg_runtime::World;
use afdg_types::RegionId;
use parking_lot::Mutex;
use std::{path::PathBuf, sync::Arc, time::Duration};
use tokio::sync::Notify;

/// Has the time of the last complete purge, or of the node's first start, in milliseconds since the Unix epoch.
const FILE: &str = "PURGED";
/// Longest pause after a failure, in milliseconds.
const RETRY_MS: u64 = 60 * 60 * 1_000;
/// Longest interval between two readings of the clock, in milliseconds.
const LOOK_EVERY_MS: u64 = 60_000;

/// Cheap to clone.
#[derive(Clone)]
pub struct Purges(Arc<Shared>);

struct Shared {
    world: World,
    folder: PathBuf,
    state: Mutex<State>,
    requested: Notify,
}

/// Times in milliseconds since the Unix epoch.
struct State {
    /// A purge has to begin at this time or later.
    wanted_ms: u64,
    /// The last purge, which may still run.
    begun_ms: u64,
    succeeded_ms: u64,
    /// The last purge that has failed, with the reason.
    failed: (u64, String),
}

impl Purges {
    pub async fn open(world: &World, folder: PathBuf) -> Self {
        let now_ms = world.clock.now_ms();
        let stored = world.disk.read(&folder.join(FILE)).await.ok();
        let stored_ms = stored.and_then(|text| str::from_utf8(&text).ok()?.trim().parse::<u64>().ok());
        let succeeded_ms = stored_ms.map_or(now_ms, |stored_ms| stored_ms.min(now_ms));
        let state = State { wanted_ms: 0, begun_ms: succeeded_ms, succeeded_ms, failed: Default::default() };
        let shared =
            Shared { world: world.clone(), folder, state: Mutex::new(state), requested: Notify::new() };
        let purges = Self(Arc::new(shared));
        if stored_ms != Some(succeeded_ms) {
            purges.store(succeeded_ms).await;
        }
        purges
    }

    /// Returns the time since the last complete purge has begun.
    pub fn age(&self) -> Duration {
        Duration::from_millis(self.0.world.clock.now_ms().saturating_sub(self.0.state.lock().succeeded_ms))
    }

    /// Purges on request, and at least once in `every_ms`. Never returns.
    pub async fn run(self, host: ReplicaHost, every_ms: u64) {
        // Up to a fifth earlier, so that the replicas of a region don't copy their rows at the same time.
        let every_ms = every_ms - self.0.world.entropy.random_u64() % (every_ms / 5 + 1);
        let look_every = Duration::from_millis(LOOK_EVERY_MS.min(every_ms / 10 + 1));
        loop {
            let Some(begun_ms) = self.begin_if_due(every_ms) else {
                let _ = tokio::time::timeout(look_every, self.0.requested.notified()).await;
                continue;
            };
            match host.purge().await {
                Ok(()) => {
                    afdg_types::sometimes!("node: its files are purged");
                    tracing::info!("deleted data has left this node's files");
                    self.store(begun_ms).await;
                    self.0.state.lock().succeeded_ms = begun_ms;
                }
                Err(error) => {
                    tracing::warn!(%error, "deleted data remains in this node's files");
                    self.0.state.lock().failed = (begun_ms, error.to_string());
                }
            }
        }
    }

    /// Requests a purge once the replicas have applied the given entries, and returns how far it is.
    pub async fn answer(&self, regions: &Regions, request: PurgeFilesRequest) -> PurgeFilesResponse {
        let is_behind = |(region, index): (&u64, &u64)| {
            regions.get(RegionId(*region)).is_some_and(|handle| handle.replica.applied().index < *index)
        };
        if request.applied_indexes.iter().any(is_behind) {
            return PurgeFilesResponse::default();
        }
        let mut response = self.request(request.since_ms);
        if response.has_ended && response.problem.is_empty() {
            response.problem = self.copies().await;
        }
        response
    }

    fn request(&self, since_ms: u64) -> PurgeFilesResponse {
        let mut state = self.0.state.lock();
        let since_ms =
            if since_ms == 0 { self.0.world.clock.now_ms().max(state.begun_ms + 1) } else { since_ms };
        state.wanted_ms = state.wanted_ms.max(since_ms);
        self.0.requested.notify_one();
        let (has_succeeded, has_failed) = (state.succeeded_ms >= since_ms, state.failed.0 >= since_ms);
        let problem = if has_failed && !has_succeeded { state.failed.1.clone() } else { String::new() };
        PurgeFilesResponse { since_ms, has_ended: has_succeeded || has_failed, problem }
    }

    fn begin_if_due(&self, every_ms: u64) -> Option<u64> {
        let (now_ms, mut state) = (self.0.world.clock.now_ms(), self.0.state.lock());
        let pause_ms = if state.begun_ms == state.succeeded_ms { every_ms } else { every_ms.min(RETRY_MS) };
        // A clock that was set back must not postpone the purge.
        if state.wanted_ms <= state.begun_ms && now_ms.abs_diff(state.begun_ms) < pause_ms {
            return None;
        }
        state.begun_ms = now_ms.max(state.wanted_ms);
        Some(state.begun_ms)
    }

    /// Describes the old rows that a repair or a migration has kept for the operator. Empty if there are none.
    async fn copies(&self) -> String {
        let mut names = self.0.world.disk.list(&self.0.folder).await.unwrap_or_default();
        names.retain(|name| name.starts_with("rows.damaged-") || name == "format-0");
        if names.is_empty() {
            return String::new();
        }
        format!("its data folder has old rows in {}; delete them once the node works", names.join(" and "))
    }

    async fn store(&self, time_ms: u64) {
        if let Err(error) =
            self.0.world.disk.write(&self.0.folder.join(FILE), format!("{time_ms}\n").into()).await
        {
            tracing::warn!(%error, "the time of the last purge can't be stored");
        }
    }
}
