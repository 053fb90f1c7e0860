//! The state of a group's segment files, and the applied bytes that are not written yet.

use super::SegmentError;
use afdg_types::segments::{Extent, SegmentId};
use bytes::Bytes;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::time::Instant;

/// Memory of an unwritten chunk besides its content.
const CHUNK_BYTES: usize = 64;
/// Time for which the files of an interrupted copy wait for the next attempt.
const STRAYS_KEPT: Duration = Duration::from_secs(300);
/// A segment that no peer has repaired for this long is copied to new replicas as it is. Otherwise, one wrong bit could
/// prevent the whole group from getting a new replica.
const BEYOND_REPAIR: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 60 });
/// Bounds of the backoff between two attempts to repair a segment.
const REPAIR_BACKOFF: Range<Duration> = Duration::from_millis(500)..Duration::from_secs(60);

/// A change that an entry makes to a segment.
pub enum SegmentChange {
    Write { id: SegmentId, position: u64, chunk: Bytes },
    Remove(SegmentId),
}

#[derive(Default)]
pub struct Ledger {
    files: BTreeMap<SegmentId, File>,
    /// Chunks with their positions. They are slices of entries that the log keeps in memory for longer, so a copy would
    /// free nothing.
    unwritten: BTreeMap<SegmentId, Vec<(u64, Bytes)>>,
    unwritten_bytes: usize,
    /// The number of each file's last write, until the file is synced.
    unsynced: BTreeMap<SegmentId, u64>,
    writes: u64,
    /// The first version of the rows without the segment.
    deleted: BTreeMap<SegmentId, u64>,
    /// The versions of the rows in the previous checkpoint and in the last one.
    checkpoints: (u64, u64),
    /// Files that have no row yet.
    strays: BTreeSet<SegmentId>,
    /// Time of the last activity of an incomplete copy.
    copied_at: Option<Instant>,
    /// The files were compared with the rows. Until then, the rows may be lost, and strays are kept.
    is_reconciled: bool,
    /// While lost rows are rebuilt, the last entry that the log can't provide.
    rebuilds_upto: Option<u64>,
    kept: Vec<Weak<BTreeSet<SegmentId>>>,
    damaged: BTreeMap<SegmentId, Damage>,
}

#[derive(Default)]
struct File {
    /// Number of applied bytes, including the unwritten ones.
    applied: u64,
    /// The beginning of the file that a copy has provided.
    copied: Option<Extent>,
}

#[derive(Default)]
struct Damage {
    /// Empty if it is unknown which bytes are wrong.
    missing: Range<u64>,
    /// Times of the first and the last failed repair.
    failed: Option<(Instant, Instant)>,
}

impl Ledger {
    /// Records a change that becomes visible in `version` of the rows.
    pub fn apply(&mut self, change: SegmentChange, version: u64) {
        match change {
            SegmentChange::Write { id, position, chunk } => {
                self.strays.remove(&id);
                if self.deleted.contains_key(&id) && self.forget(id) {
                    // No bytes are missing any more, but only a repair removes the file that records the damage.
                    self.note_damage(id, 0..0);
                }
                let (file, end) = (self.files.entry(id).or_default(), position + chunk.len() as u64);
                if end > file.applied {
                    file.applied = end;
                    self.unwritten_bytes += CHUNK_BYTES + chunk.len();
                    self.unwritten.entry(id).or_default().push((position, chunk));
                }
            }
            SegmentChange::Remove(id) => drop(self.deleted.insert(id, version)),
        }
    }

    /// Splits a range into the number of bytes to read from the file, and the chunks that follow them.
    pub fn locate(&self, id: SegmentId, range: &Range<u64>) -> Result<(usize, Vec<Bytes>), SegmentError> {
        let file = self.files.get(&id).ok_or(SegmentError::Deleted)?;
        // A peer's rows are visible shortly before their segments are adopted.
        let end = file.applied.max(file.copied.map_or(0, |copied| copied.bytes));
        if range.end > end {
            return Err(SegmentError::Unavailable(format!(
                "this replica has {end} bytes, not {}",
                range.end
            )));
        }
        let chunks =
            self.unwritten.get(&id).filter(|_| range.end <= file.applied).map_or(&[][..], Vec::as_slice);
        let written = chunks.first().map_or(end, |(at, _)| *at);
        let first = chunks.partition_point(|(at, chunk)| at + chunk.len() as u64 <= range.start);
        let parts = chunks[first..].iter().take_while(|(at, _)| *at < range.end).map(|(at, chunk)| {
            chunk.slice(range.start.saturating_sub(*at) as usize..chunk.len().min((range.end - at) as usize))
        });
        Ok((written.min(range.end).saturating_sub(range.start) as usize, parts.collect()))
    }

    pub fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    pub fn is_reconciled(&self) -> bool {
        self.is_reconciled
    }

    pub fn contains(&self, id: SegmentId) -> bool {
        self.files.contains_key(&id)
    }

    pub fn applied(&self, id: SegmentId) -> u64 {
        self.files.get(&id).map_or(0, |file| file.applied)
    }

    pub fn bytes(&self) -> u64 {
        let present = self.files.iter().filter(|(id, _)| !self.deleted.contains_key(id));
        present.map(|(_, file)| file.applied).sum()
    }

    pub fn unwritten_bytes(&self) -> usize {
        self.unwritten_bytes
    }

    /// Returns the unwritten chunks of each segment, and the position of the first one.
    pub fn unwritten(&self) -> Vec<(SegmentId, u64, Vec<Bytes>)> {
        let writes = self.unwritten.iter().filter_map(|(id, chunks)| {
            Some((*id, chunks.first()?.0, chunks.iter().map(|(_, chunk)| chunk.clone()).collect()))
        });
        writes.collect()
    }

    /// Frees chunks that [`Self::unwritten`] has returned.
    pub fn note_written(&mut self, id: SegmentId, written: &[Bytes]) {
        self.note_unsynced(id);
        let Some(chunks) = self.unwritten.get_mut(&id) else { return };
        // The segment may have been deleted and created again during the write.
        let same = chunks.iter().zip(written).take_while(|((_, a), b)| std::ptr::eq(&a[..], &b[..])).count();
        self.unwritten_bytes -= memory_of(&chunks[..same]);
        chunks.drain(..same);
        if chunks.is_empty() {
            self.unwritten.remove(&id);
        }
    }

    pub fn note_unsynced(&mut self, id: SegmentId) {
        self.writes += 1;
        self.unsynced.insert(id, self.writes);
    }

    /// Returns the files to sync, and the argument for [`Self::note_synced`].
    pub fn unsynced(&self) -> (Vec<SegmentId>, u64) {
        (self.unsynced.keys().copied().collect(), self.writes)
    }

    pub fn note_synced(&mut self, writes: u64) {
        self.unsynced.retain(|_, last| *last > writes);
    }

    /// Records that `version` of the rows is durable.
    pub fn note_checkpoint(&mut self, version: u64) {
        self.checkpoints = (self.checkpoints.1, version);
    }

    /// Returns `true` if files of deleted segments wait for a checkpoint.
    pub fn needs_checkpoint(&self) -> bool {
        self.deleted.values().any(|version| *version > self.checkpoints.0)
    }

    /// Returns the files that no row needs, but that are not removed yet.
    pub fn obsolete(&self) -> impl Iterator<Item = SegmentId> {
        self.deleted.keys().chain(&self.strays).copied()
    }

    pub fn removable(&self) -> Vec<SegmentId> {
        self.deleted.keys().copied().filter(|id| self.is_removable(*id)).collect()
    }

    pub fn is_removable(&self, id: SegmentId) -> bool {
        self.is_expired(id) && !self.kept.iter().filter_map(Weak::upgrade).any(|kept| kept.contains(&id))
    }

    /// Keeps the present files for as long as the result exists. Excludes expired ones, which overlapping backups would keep for ever.
    pub fn keep(&mut self) -> Arc<BTreeSet<SegmentId>> {
        let kept = Arc::new(self.files.keys().copied().filter(|id| !self.is_expired(*id)).collect());
        self.kept.retain(|kept| kept.strong_count() > 0);
        self.kept.push(Arc::downgrade(&kept));
        kept
    }

    /// Returns `true` if neither of the last two checkpoints has the segment.
    fn is_expired(&self, id: SegmentId) -> bool {
        self.deleted.get(&id).is_some_and(|version| *version <= self.checkpoints.0)
    }

    /// Forgets a file. Returns `true` if it was damaged.
    pub fn forget(&mut self, id: SegmentId) -> bool {
        self.unwritten_bytes -= memory_of(&self.unwritten.remove(&id).unwrap_or_default());
        self.files.remove(&id);
        self.unsynced.remove(&id);
        self.deleted.remove(&id);
        self.strays.remove(&id);
        self.damaged.remove(&id).is_some()
    }

    /// Takes over the lengths of all segments in `version` of the rows. The segments of earlier rows count as deleted.
    pub fn adopt(&mut self, lengths: &BTreeMap<SegmentId, u64>, version: u64) {
        for id in self.files.keys().filter(|id| !lengths.contains_key(id) && !self.strays.contains(id)) {
            self.deleted.entry(*id).or_insert(version);
        }
        for (id, applied) in lengths {
            self.files.insert(*id, File { applied: *applied, copied: None });
            self.strays.remove(id);
            self.deleted.remove(id);
        }
        self.is_reconciled = true;
    }

    /// Registers a file as a stray, unless the rows need it.
    pub fn add_stray(&mut self, id: SegmentId) {
        if !self.contains(id) || self.is_expired(id) {
            self.deleted.remove(&id);
            self.files.entry(id).or_default();
            self.strays.insert(id);
        }
    }

    pub fn strays(&self) -> BTreeSet<SegmentId> {
        self.strays.clone()
    }

    pub fn rebuilds_upto(&self) -> Option<u64> {
        self.rebuilds_upto
    }

    pub fn begin_rebuild(&mut self, upto: Option<u64>) {
        self.rebuilds_upto = upto;
    }

    pub fn copied(&self, id: SegmentId) -> Option<Extent> {
        self.files.get(&id)?.copied
    }

    pub fn set_copied(&mut self, id: SegmentId, copied: Option<Extent>) {
        self.files.entry(id).and_modify(|file| file.copied = copied);
    }

    /// Deletes the copied strays that the peer no longer has.
    pub fn retain_copied(&mut self, listed: &BTreeMap<SegmentId, Extent>) {
        let gone = self.strays.iter().filter(|id| !listed.contains_key(id) && self.copied(**id).is_some());
        for id in gone.copied().collect::<Vec<_>>() {
            self.discard(id);
        }
    }

    /// Deletes a segment without waiting for checkpoints.
    pub fn discard(&mut self, id: SegmentId) {
        if self.contains(id) {
            self.strays.remove(&id);
            self.deleted.insert(id, 0);
        }
    }

    /// Records that a copy is active. Returns `true` if it has just begun.
    pub fn note_copying(&mut self) -> bool {
        self.copied_at.replace(Instant::now()).is_none()
    }

    pub fn is_copy_abandoned(&self) -> bool {
        self.is_reconciled && self.copied_at.is_some_and(|at| at.elapsed() >= STRAYS_KEPT)
    }

    /// Deletes all strays. Returns `true` if a copy was active.
    pub fn end_copy(&mut self) -> bool {
        self.deleted.extend(std::mem::take(&mut self.strays).into_iter().map(|id| (id, 0)));
        self.copied_at.take().is_some()
    }

    /// Schedules a repair. Returns a range that covers `missing` and the bytes that were missing before.
    pub fn note_damage(&mut self, id: SegmentId, missing: Range<u64>) -> Range<u64> {
        let known = &mut self.damaged.entry(id).or_default().missing;
        if known.is_empty() {
            *known = missing;
        } else if !missing.is_empty() {
            *known = known.start.min(missing.start)..known.end.max(missing.end);
        }
        known.clone()
    }

    pub fn is_missing(&self, id: SegmentId, range: &Range<u64>) -> bool {
        let overlaps = |missing: &Range<u64>| missing.start.max(range.start) < missing.end.min(range.end);
        self.damaged.get(&id).is_some_and(|damage| overlaps(&damage.missing))
    }

    pub fn is_beyond_repair(&self, id: SegmentId) -> bool {
        let failed = self.damaged.get(&id).and_then(|damage| damage.failed);
        failed.is_some_and(|(first, last)| last - first >= BEYOND_REPAIR)
    }

    pub fn damaged_count(&self) -> usize {
        self.damaged.len()
    }

    /// Returns the damaged segments whose backoff has passed. The backoff doubles with each attempt.
    pub fn due_repairs(&self) -> Vec<SegmentId> {
        let is_due = |(first, last): (Instant, Instant)| {
            last.elapsed() >= (last - first).clamp(REPAIR_BACKOFF.start, REPAIR_BACKOFF.end)
        };
        self.damaged
            .iter()
            .filter(|(_, damage)| damage.failed.is_none_or(is_due))
            .map(|(id, _)| *id)
            .collect()
    }

    /// Returns `true` for the first failure.
    pub fn note_failed_repair(&mut self, id: SegmentId) -> bool {
        let Some(Damage { failed, .. }) = self.damaged.get_mut(&id) else { return false };
        let now = Instant::now();
        failed.replace((failed.map_or(now, |(first, _)| first), now)).is_none()
    }

    pub fn note_repaired(&mut self, id: SegmentId) {
        self.damaged.remove(&id);
    }
}

fn memory_of(chunks: &[(u64, Bytes)]) -> usize {
    chunks.iter().map(|(_, chunk)| CHUNK_BYTES + chunk.len()).sum()
}
