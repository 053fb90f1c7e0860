//! The snapshots that this node keeps while backups or exports read them. An extension coordinates the steps.

mod content;

use super::restore::in_progress;
use crate::{
    region::{Hold, NodeContext, RegionHandle, not_leader},
    store::owned::Owned,
};
use afdg_proto::{
    pb::{
        admin::{ReadSnapshotRequest, ReadSnapshotResponse},
        internal::{ChangeSnapshotRequest, ChangeSnapshotResponse, SlotList, change_snapshot_request::Step},
    },
    shifts::slots_to_wire,
};
use afdg_runtime::Blocking;
use afdg_types::{GridError, Reason, RegionId, SlotSet};
use bytes::Bytes;
use content::Content;
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout},
};

/// Longest pause of a region's log. It ends the pause if the extension fails.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// A snapshot is deleted when it is unused for this time.
const UNUSED_MAX: Duration = Duration::from_secs(60);
/// Maximum number of snapshots of one region.
const SNAPSHOTS_MAX: usize = 4;
/// Maximum memory for the old rows of all snapshots. Above it, the largest snapshot is deleted.
const PRESERVED_BYTES_MAX: usize = 512 * 1024 * 1024;

/// The ids of a region and of a snapshot.
type Key = (u64, u64);

/// Cheap to clone.
#[derive(Clone, Default)]
pub struct Snapshots(Arc<Mutex<BTreeMap<Key, Kept>>>);

struct Kept {
    content: Arc<Content>,
    /// The position in the log before the snapshot was taken.
    mark: Option<Bytes>,
    /// Dropping it ends the region's pause.
    pause: Option<oneshot::Sender<()>>,
    used: Instant,
}

impl Snapshots {
    /// Carries out a step. `handle` is `None` if this node has no replica of the region.
    pub async fn change(
        &self,
        here: &NodeContext,
        handle: Option<RegionHandle>,
        request: ChangeSnapshotRequest,
    ) -> Result<ChangeSnapshotResponse, GridError> {
        let (key, handle) = ((request.region, request.snapshot), handle.ok_or_else(not_leader));
        let slots = match request.step() {
            Step::Prepare => Some(self.prepare(here, &handle?, key).await?),
            Step::Take => Some(self.take(here, &handle?, key).await?),
            Step::Confirm => self.confirm(&handle?, key).await.map(|()| None)?,
            Step::Keep => self.touch(key).map(|_| None)?,
            Step::Delete => {
                self.0.lock().remove(&key);
                None
            }
            Step::Unspecified => return Err(GridError::malformed("step", "it is missing")),
        };
        Ok(ChangeSnapshotResponse { slots: slots.map(|slots| SlotList { spans: slots_to_wire(&slots) }) })
    }

    /// Returns the next rows that belong into a backup.
    pub async fn read(
        &self,
        threads: &Arc<dyn Blocking>,
        request: ReadSnapshotRequest,
    ) -> Result<ReadSnapshotResponse, GridError> {
        let content = self.touch((request.region, request.snapshot))?;
        if request.release_earlier {
            content.release_before(&request.from);
        }
        content.read(threads, request.from, request.to).await
    }

    /// Returns `true` while a backup or an export may read rows of the region on this node.
    pub fn has_any(&self, region: RegionId) -> bool {
        self.0.lock().range((region.0, 0)..=(region.0, u64::MAX)).next().is_some()
    }

    /// Deletes snapshots that are unused or too large. Never returns.
    pub async fn expire(self) {
        loop {
            sleep(Duration::from_secs(1)).await;
            let mut all = self.0.lock();
            all.retain(|_, kept| kept.used.elapsed() < UNUSED_MAX);
            let sizes: Vec<_> =
                all.iter().map(|(key, kept)| (kept.content.preserved_bytes(), *key)).collect();
            if sizes.iter().map(|(bytes, _)| bytes).sum::<usize>() > PRESERVED_BYTES_MAX
                && let Some((bytes, key)) = sizes.into_iter().max()
            {
                tracing::warn!(
                    region = key.0,
                    bytes,
                    "too many rows have changed during a backup: deleting its snapshot"
                );
                all.remove(&key);
            }
        }
    }

    async fn prepare(
        &self,
        here: &NodeContext,
        handle: &RegionHandle,
        key: Key,
    ) -> Result<SlotSet, GridError> {
        handle.confirm_leadership().await?;
        if handle.is_restoring.get() {
            return Err(in_progress());
        }
        check_room(&self.0.lock(), key)?;
        let owned = Owned::read(here, &handle.replica)?;
        if handle.status().ready { Ok(owned.slots().clone()) } else { Err(not_leader()) }
    }

    async fn take(&self, here: &NodeContext, handle: &RegionHandle, key: Key) -> Result<SlotSet, GridError> {
        let (hold, (pause, ended)) = (handle.hold(Hold::Proposals), oneshot::channel());
        tokio::spawn(async move {
            let _ = timeout(PAUSE_MAX, ended).await;
            drop(hold);
        });
        while handle.has_entries_in_flight().await.ok_or_else(not_leader)? {
            if pause.is_closed() {
                return Err(has_changed(key));
            }
            sleep(Duration::from_millis(1)).await;
        }
        let mut all = self.0.lock();
        check_room(&all, key)?;
        let mark = handle.replica.rows().mark();
        // Read after the mark. So if the snapshot is confirmed, its own rows list these slots.
        let slots = Owned::read(here, &handle.replica)?.slots().clone();
        let content = Arc::new(Content::take(&handle.replica, slots.clone()));
        all.insert(key, Kept { content, mark, pause: Some(pause), used: Instant::now() });
        Ok(slots)
    }

    /// Consistency depends on this check alone. The pause only makes it likely to succeed.
    async fn confirm(&self, handle: &RegionHandle, key: Key) -> Result<(), GridError> {
        let kept = self.0.lock().get_mut(&key).map(|kept| (kept.mark.clone(), kept.pause.take()));
        let (mark, _pause) = kept.ok_or_else(|| lost(key))?;
        handle.confirm_leadership().await?;
        if handle.replica.rows().mark() == mark { Ok(()) } else { Err(has_changed(key)) }
    }

    fn touch(&self, key: Key) -> Result<Arc<Content>, GridError> {
        let mut all = self.0.lock();
        let kept = all.get_mut(&key).ok_or_else(|| lost(key))?;
        kept.used = Instant::now();
        Ok(Arc::clone(&kept.content))
    }
}

fn check_room(all: &BTreeMap<Key, Kept>, (region, _): Key) -> Result<(), GridError> {
    if all.range((region, 0)..=(region, u64::MAX)).count() < SNAPSHOTS_MAX {
        return Ok(());
    }
    let text =
        format!("{SNAPSHOTS_MAX} backups or exports are running, or were interrupted in the last minute");
    Err(GridError::new(Reason::Overloaded, text))
}

fn has_changed((region, _): Key) -> GridError {
    GridError::new(
        Reason::NoLeader,
        format!("region {region} has changed before all regions had their snapshots"),
    )
}

fn lost((region, _): Key) -> GridError {
    let text = format!(
        "the snapshot of region {region} is lost: its node has restarted, or the snapshot was read too slowly"
    );
    GridError::new(Reason::NotFound, text)
}
