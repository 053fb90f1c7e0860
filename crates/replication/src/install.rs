//! Replaces a follower's rows with a copy of its leader's rows, at the leader's request.
//!
//! The leader asks when its log no longer contains the entries that the follower needs. A large copy takes long, and the
//! leader's log continues to be purged. So the follower first copies nearly everything, and returns without a result.
//! The leader then asks again, and only the latest changes are left to copy.

use crate::{
    any_replica::GroupRaft,
    codec,
    disk_space::DiskLevel,
    host::ReplicaHost,
    log_store::LogStore,
    peers::{CopyIn, Refusal},
    row_store::RowStore,
    state_machine::SnapshotRows,
};
use afdg_proto::pb::internal::InstallSnapshotRequest;
use bytes::Bytes;
use openraft::{async_runtime::WatchReceiver, storage::Snapshot};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::{Mutex, OwnedMutexGuard},
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

/// Maximum duration of one request while the copy is not complete.
const PREPARE_MAX: Duration = Duration::from_secs(20);
/// If a request has taken longer than this, the leader has to ask again before the copy is completed.
const FRESH_MAX: Duration = Duration::from_secs(2);
/// An incomplete copy is discarded if the leader does not ask again within this time.
const KEPT: Duration = Duration::from_secs(60);

/// The copy of a group's rows, of which there is at most one at a time.
#[derive(Default)]
pub struct Copying {
    /// The incomplete copy, kept between two requests. Locked while a request copies.
    copy: Arc<Mutex<Option<CopyIn>>>,
    /// The last request's leader, and a token that stops the request.
    last: parking_lot::Mutex<(u64, CancellationToken)>,
}

impl Copying {
    /// Locks the copy for a request of `leader`. Returns `None` if another request of the same leader copies. Stops a
    /// request of an earlier leader, whose server may be lost. The returned token is cancelled if this happens to the new
    /// request.
    async fn begin(&self, leader: u64) -> Option<(OwnedMutexGuard<Option<CopyIn>>, CancellationToken)> {
        let stopped = CancellationToken::new();
        {
            let mut last = self.last.lock();
            let free = Arc::clone(&self.copy).try_lock_owned().ok();
            if free.is_none() && last.0 == leader {
                return None;
            }
            let (_, earlier) = std::mem::replace(&mut *last, (leader, stopped.clone()));
            if let Some(copy) = free {
                return Some((copy, stopped));
            }
            earlier.cancel();
        }
        Some((Arc::clone(&self.copy).lock_owned().await, stopped))
    }
}

/// One request.
pub struct Install {
    pub group: u64,
    pub raft: GroupRaft,
    pub rows: Arc<RowStore>,
    pub log: LogStore,
    pub copying: Arc<Copying>,
    pub host: ReplicaHost,
}

impl Install {
    /// Returns this replica's vote, or an empty response if the leader has to ask again.
    pub async fn run(self, request: InstallSnapshotRequest) -> Result<Bytes, Refusal> {
        let text = |error: &dyn std::fmt::Display| error.to_string();
        if self.host.disk_space().level() == DiskLevel::Exhausted {
            return Err(Refusal::disk_exhausted());
        }
        let vote = codec::decode_vote(&request.vote).map_err(|error| text(&error))?;
        let wanted = codec::decode_snapshot_meta(&request.meta).map_err(|error| text(&error))?.last_log_id;
        let (applied, own_vote) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.last_applied, metrics.vote)
        };
        // For example if the response to an earlier request was lost.
        if applied >= wanted {
            self.log.sync().await.map_err(|error| text(&error))?;
            return Ok(codec::encode_vote(&own_vote));
        }
        // The sender does not lead any more.
        if vote < own_vote {
            return Ok(codec::encode_vote(&own_vote));
        }
        let Some((mut copying, stopped)) = self.copying.begin(request.leader).await else {
            return Err("another request copies the rows at the moment".into());
        };
        let later_leader = || Refusal::from("a later leader's rows are copied instead");
        let began = Instant::now();
        let mut copy = match copying.take().filter(|copy| copy.from == request.leader) {
            Some(copy) => copy,
            None => CopyIn::new(&self.host.receiving(), self.group, request.leader, &self.rows)
                .map_err(|error| text(&error))?,
        };
        let is_prepared = tokio::select! {
            prepared = copy.prepare(began + PREPARE_MAX) => prepared.map_err(|error| text(&error))?,
            () = stopped.cancelled() => return Err(later_leader()),
        };
        if !is_prepared || began.elapsed() > FRESH_MAX {
            *copying = Some(copy);
            drop(copying);
            self.discard_later();
            return Ok(Bytes::new());
        }
        let (meta, replacement) = tokio::select! {
            completed = copy.complete() => completed.map_err(|error| text(&error))?,
            () = stopped.cancelled() => return Err(later_leader()),
        };
        let term = |id: &crate::raft_types::LogId| id.committed_leader_id().term;
        // openraft does not expect this. It happens if the sender has lost its leadership during the copy.
        if meta.last_log_id.as_ref().map(term) > Some(vote.leader_id.term) {
            return Err("the leader has changed during the copy".into());
        }
        let snapshot = Snapshot { meta, snapshot: SnapshotRows::Received(replacement) };
        let response = self.raft.install_full_snapshot(vote, snapshot).await.map_err(|error| text(&error))?;
        Ok(codec::encode_vote(&response.vote))
    }

    /// Discards the incomplete copy unless the leader asks again in time.
    fn discard_later(self) {
        tokio::spawn(async move {
            sleep(KEPT).await;
            // While a request runs, the lock is held.
            if let Ok(mut copying) = self.copying.copy.try_lock()
                && copying.as_ref().is_some_and(|copy| copy.idle_for() >= KEPT)
            {
                *copying = None;
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_later_leader_does_not_wait_for_the_copy_of_an_earlier_one() {
        let copying = Arc::new(Copying::default());
        let (copy, stopped) = copying.begin(1).await.unwrap();
        assert!(copying.begin(1).await.is_none(), "the leader has asked twice");
        let later = Arc::clone(&copying);
        let later = tokio::spawn(async move { later.begin(2).await.is_some() });
        stopped.cancelled().await;
        drop(copy);
        assert!(later.await.unwrap());
        let (_copy, stopped) = copying.begin(2).await.unwrap();
        assert!(!stopped.is_cancelled());
    }
}
