//! The segment files of all groups of a server, and the tasks that remove and repair them.

use super::{SegmentFiles, fetch::Source, segments_folder};
use crate::{DiskLevel, ReplicaHost, RowStore, StartError, codec};
use afdg_runtime::{Disk, OnEnd};
use afdg_types::segments::{self, Extent, SegmentId};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::PathBuf,
    sync::Arc,
    time::Duration,
};
use tokio::time::{sleep, timeout};

/// Number of the checkpoint schedule's intervals between two rounds of removals. A file is removed within two rounds.
const REMOVE_EVERY_LOOKS: u32 = 10;
/// Delay of a repair. Without it, a leader would always ask for bytes of a busy segment that its followers have not applied.
const PEERS_APPLY_WITHIN: Duration = Duration::from_millis(250);
/// Time for which a server with a full disk waits for the list of a peer.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);

/// The segment files of a server, by group.
pub struct SegmentStore {
    disk: Arc<dyn Disk>,
    data_folder: PathBuf,
    groups: Mutex<BTreeMap<u64, Arc<SegmentFiles>>>,
}

impl SegmentStore {
    pub fn new(disk: Arc<dyn Disk>, data_folder: PathBuf) -> Self {
        Self { disk, data_folder, groups: Mutex::default() }
    }

    /// Returns the number of segments that wait for a repair.
    pub fn damaged_count(&self) -> usize {
        self.all().values().map(|files| files.ledger().damaged_count()).sum()
    }

    /// Returns the files of deleted segments and of incomplete copies, with their groups.
    pub fn obsolete(&self) -> BTreeSet<(u64, SegmentId)> {
        let mut found = BTreeSet::new();
        for (group, files) in self.all() {
            found.extend(files.ledger().obsolete().map(|id| (group, id)));
        }
        found
    }

    async fn may_have_files(&self, group: u64) -> bool {
        let names = self.disk.list(&segments_folder(&self.data_folder, group)).await;
        names.map_or_else(|error| error.kind() != io::ErrorKind::NotFound, |names| !names.is_empty())
    }

    fn all(&self) -> BTreeMap<u64, Arc<SegmentFiles>> {
        self.groups.lock().clone()
    }
}

impl ReplicaHost {
    /// Returns the segment files of a group.
    pub(crate) fn segments(&self, group: u64) -> Arc<SegmentFiles> {
        let SegmentStore { disk, data_folder, groups } = self.segment_store();
        let open = || {
            let (folder, tasks) = (segments_folder(data_folder, group), self.tasks().clone());
            let files = Arc::new(SegmentFiles::new(group, folder, Arc::clone(disk), tasks, self.witness()));
            let written = Arc::clone(&files);
            self.tasks().spawn(
                "write-segments",
                OnEnd::StopServer,
                async move { written.run_writes().await },
            );
            files
        };
        Arc::clone(groups.lock().entry(group).or_insert_with(open))
    }

    /// Makes a group's files match its rows.
    pub(crate) async fn reconcile_segments(&self, group: u64, rows: &RowStore) -> Result<(), StartError> {
        let reconciled = self.segments(group).reconcile(rows).await;
        reconciled.map_err(StartError::of_group(group))
    }

    /// Spawns the tasks that remove and repair files.
    pub(crate) async fn start_segment_upkeep(&self, look_every: Duration) -> Result<(), StartError> {
        // The server may have crashed while it left a group.
        for group in self.recovered_groups().into_iter().filter(|group| self.has_left(*group)) {
            if self.segment_store().may_have_files(group).await {
                self.reconcile_segments(group, &self.stored_rows(group)?.0).await?;
            }
            if !self.storage().lacks(group) {
                self.storage().delete(group).await?;
            }
        }
        let host = self.clone();
        self.tasks().spawn("remove-segments", OnEnd::StopServer, async move {
            loop {
                sleep(REMOVE_EVERY_LOOKS * look_every).await;
                for (group, files) in host.segment_store().all() {
                    if let Err(error) = host.remove_segments(group, &files).await {
                        return host.tasks().fail(format!("a checkpoint of group {group} failed: {error}"));
                    }
                }
            }
        });
        let host = self.clone();
        self.tasks().spawn("repair-segments", OnEnd::StopServer, async move {
            loop {
                sleep(look_every).await;
                for (group, files) in host.segment_store().all() {
                    if let Err(error) = host.repair_segments(group, &files).await {
                        return host.tasks().fail(format!("a repair in group {group} failed: {error}"));
                    }
                }
            }
        });
        Ok(())
    }

    pub(crate) async fn remove_segments(&self, group: u64, files: &SegmentFiles) -> io::Result<()> {
        if files.ledger().is_copy_abandoned() {
            files.end_copy().await?;
        }
        if let Some(rows) = self.running_rows(group).filter(|_| files.ledger().needs_checkpoint()) {
            // Does not purge the log. Otherwise, retention would make every follower that restarts copy all rows.
            let made = self.storage().checkpointer().checkpoint(&rows).await;
            if self.running_rows(group).is_some_and(|now| Arc::ptr_eq(&now, &rows)) {
                made?;
            }
        }
        let is_full = self.disk_space().level() == DiskLevel::Exhausted && !files.ledger().is_empty();
        if let Some(rows) = self.running_rows(group).filter(|_| is_full) {
            for source in self.sources(group, &rows)? {
                // After a failure, the next round asks again.
                let _ = timeout(LIST_TIMEOUT, source.discard_deleted(files, &rows)).await;
            }
        }
        // A peer that has just copied the rows still fetches the ends of their segments.
        if self.peers().copies.need_log(group) { Ok(()) } else { files.remove_deleted().await }
    }

    async fn repair_segments(&self, group: u64, files: &SegmentFiles) -> io::Result<()> {
        let Some(rows) = self.running_rows(group) else { return Ok(()) };
        let (due, mut wanted) = (files.ledger().due_repairs(), Vec::new());
        for id in due {
            wanted.extend(segments::get(&*rows, id).map_err(io::Error::other)?.map(|extent| (id, extent)));
        }
        if wanted.is_empty() {
            return Ok(());
        }
        let mut sources = self.sources(group, &rows)?;
        drop(rows);
        sleep(PEERS_APPLY_WITHIN).await;
        files.flush().await?;
        for (id, extent) in wanted {
            if let Err(error) = self.repair_segment(group, &mut sources, id, extent).await
                && files.ledger().note_failed_repair(id)
            {
                let file = files.path(id);
                tracing::warn!(file = %file.display(), %error, "a damaged segment can't be repaired; retrying");
            }
        }
        Ok(())
    }

    async fn repair_segment(
        &self,
        group: u64,
        sources: &mut [Source],
        id: SegmentId,
        wanted: Extent,
    ) -> io::Result<()> {
        let files = self.segments(group);
        if files.measure(id, Extent::default(), wanted.bytes).await == wanted {
            return files.mark_repaired(id).await;
        }
        if !files.ledger().contains(id) {
            return Ok(());
        }
        self.witness().lacks_segment(group, id);
        let mut last = io::Error::other("there is no other replica");
        for _ in 0..sources.len() {
            let Err(error) = sources[0].replace(&files, id, wanted, false).await else {
                tracing::info!(file = %files.path(id).display(), "a damaged segment was repaired");
                return files.mark_repaired(id).await;
            };
            last = error;
            // Also for the next segments, so that they don't all wait for a peer that is down.
            sources.rotate_left(1);
        }
        Err(last)
    }

    /// Returns the group's other members.
    fn sources(&self, group: u64, rows: &RowStore) -> io::Result<Vec<Source>> {
        let Some(mark) = rows.mark() else { return Ok(Vec::new()) };
        let (_, members) = codec::decode_mark(&mark)?;
        let peers = members.nodes().map(|(id, _)| *id).filter(|id| *id != self.server_id());
        Ok(peers.map(|peer| Source::new(&self.receiving(), group, peer)).collect())
    }

    fn running_rows(&self, group: u64) -> Option<Arc<RowStore>> {
        Some(self.peers().service.group(group).ok()?.rows())
    }
}
