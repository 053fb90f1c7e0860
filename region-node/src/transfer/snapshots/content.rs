//! Reads one snapshot: first its rows, then the bytes of its segments as further rows.

use crate::store::{replica::RegionReplica, unreadable};
use afdg_proto::pb::admin::{ReadSnapshotResponse, Row};
use afdg_region_machine::table::{backup_row::is_backed_up, owned_rows::slot_of};
use afdg_replication::{LongSnapshot, SegmentError, SegmentsKept};
use afdg_runtime::{Blocking, blocking};
use afdg_types::{
    GridError, Reason, RowsError, SlotSet,
    limits::FRAME_BYTES_TARGET,
    planted::{Bug, planted},
    prefix_end,
    segments::{self, CHUNKS, Extent, SEGMENTS, SegmentId},
};
use bytes::Bytes;
use parking_lot::Mutex;
use std::sync::Arc;

/// Rows per read. Their values may be large.
const ROWS_AT_ONCE: usize = 32;
/// Size of other slots' rows after which a response ends, so that it takes no longer than usual.
const SKIPPED_BYTES_MAX: usize = 4 * FRAME_BYTES_TARGET;
/// Size of a segment's chunks, except its last one. Fixed, so that the next backup finds the same rows.
const CHUNK_BYTES: usize = 256 * 1024;
/// Maximum number of chunks in a response. Each is a read from the disk.
const CHUNKS_MAX: usize = 64;
const CHUNKS_START: Bytes = Bytes::from_static(&[CHUNKS]);

pub struct Content {
    rows: Arc<LongSnapshot>,
    /// The slots that the region has served. Rows of others may be outdated or incomplete.
    slots: SlotSet,
    replica: RegionReplica,
    _segments: SegmentsKept,
    /// The segment that is being read, with the checksum of its chunks so far.
    verified: Mutex<Option<(SegmentId, Extent)>>,
}

#[derive(Clone, Copy)]
struct Chunk {
    segment: SegmentId,
    extent: Extent,
    position: u64,
}

impl Content {
    /// Takes a snapshot of the rows of `slots`.
    pub fn take(replica: &RegionReplica, slots: SlotSet) -> Self {
        let slots = if planted(Bug::BackupWithUnownedRows) { SlotSet::all() } else { slots };
        let rows = replica.rows().long_snapshot();
        // Afterwards, so that the files of all segments in the rows are kept.
        let _segments = replica.keep_segments();
        Self { rows, slots, replica: replica.clone(), _segments, verified: Mutex::default() }
    }

    pub fn preserved_bytes(&self) -> usize {
        self.rows.preserved_bytes()
    }

    /// Frees the memory of the rows before `from`.
    pub fn release_before(&self, from: &Bytes) {
        // The chunks are listed from the rows of the segments.
        self.rows.release_before(from.min(&Bytes::from_static(&[SEGMENTS])));
    }

    /// Returns the first rows of `from..to` that belong into a backup.
    pub async fn read(
        &self,
        threads: &Arc<dyn Blocking>,
        from: Bytes,
        to: Option<Bytes>,
    ) -> Result<ReadSnapshotResponse, GridError> {
        let (snapshot, is_in_range) =
            (Arc::clone(&self.rows), |key: &Bytes| to.as_ref().is_none_or(|to| key < to));
        let failed = |error: std::io::Error| GridError::new(Reason::Internal, error.to_string());
        let slots = self.slots.clone();
        if from < CHUNKS_START {
            let to = to.clone();
            let page = blocking(threads, move || read_rows(&snapshot, &slots, from, to))
                .await
                .map_err(failed)?
                .map_err(unreadable)?;
            return Ok(ReadSnapshotResponse {
                next: page.next.or(Some(CHUNKS_START).filter(is_in_range)),
                ..page
            });
        }
        let chunks = blocking(threads, move || list_chunks(&snapshot, &slots, &from))
            .await
            .map_err(failed)?
            .map_err(unreadable)?;
        let (mut rows, mut bytes) = (Vec::new(), 0);
        for (key, chunk) in chunks.into_iter().take_while(|(key, _)| is_in_range(key)) {
            if bytes >= FRAME_BYTES_TARGET || rows.len() == CHUNKS_MAX {
                return Ok(ReadSnapshotResponse { rows, next: Some(key) });
            }
            let value = self.read_chunk(chunk).await?;
            bytes += value.len();
            rows.push(Row { key, value });
        }
        Ok(ReadSnapshotResponse { rows, next: None })
    }

    /// Reads a chunk. If the chunks are read in order, the last one verifies the segment and starts its repair.
    async fn read_chunk(&self, Chunk { segment, extent, position }: Chunk) -> Result<Bytes, GridError> {
        let failed = |reason, why: &str| {
            let SegmentId { partition, base_offset } = segment;
            GridError::new(
                reason,
                format!("partition {partition} can't be backed up from offset {base_offset}: {why}"),
            )
        };
        let length = CHUNK_BYTES.min((extent.bytes - position) as usize);
        let bytes =
            self.replica.read_segment(segment, position, length).await.map_err(|error| match error {
                SegmentError::Deleted => failed(Reason::NotFound, "its replica has moved"),
                SegmentError::Unavailable(why) => failed(Reason::NotReady, &why),
            })?;
        let mut verified = self.verified.lock();
        if position == 0 {
            *verified = Some((segment, Extent::default()));
        }
        if let Some((_, read)) =
            verified.as_mut().filter(|(id, read)| (*id, read.bytes) == (segment, position))
        {
            *read = read.extended(&bytes);
            if read.bytes == extent.bytes && *read != extent {
                self.replica.report_damaged_segment(segment);
                // Not retryable, because an earlier chunk may be the wrong one.
                return Err(failed(
                    Reason::NotFound,
                    "its file is damaged; try again once the node has repaired it",
                ));
            }
        }
        Ok(bytes)
    }
}

/// Returns the first rows of `from..to`. Blocks.
fn read_rows(
    snapshot: &LongSnapshot,
    slots: &SlotSet,
    from: Bytes,
    to: Option<Bytes>,
) -> Result<ReadSnapshotResponse, RowsError> {
    let (mut rows, mut bytes, mut skipped, mut next) = (Vec::new(), 0, 0, Some(from));
    while let Some(from) = next.filter(|from| to.as_ref().is_none_or(|to| from < to)) {
        if !is_backed_up(&from) {
            // Skips the rest of the table.
            next = prefix_end(&from[..1]).map(Bytes::from);
            continue;
        }
        let range = snapshot.read(from, to.clone(), ROWS_AT_ONCE)?;
        for (key, value) in range.rows.into_iter().filter(|(key, _)| is_backed_up(key)) {
            if bytes >= FRAME_BYTES_TARGET || skipped >= SKIPPED_BYTES_MAX {
                return Ok(ReadSnapshotResponse { rows, next: Some(key) });
            }
            if slot_of(&key, &value).is_some_and(|slot| !slots.contains(slot)) {
                skipped += key.len() + value.len();
                continue;
            }
            bytes += key.len() + value.len();
            rows.push(Row { key, value });
        }
        next = range.to;
    }
    Ok(ReadSnapshotResponse { rows, next: None })
}

/// Returns the chunks whose keys are at least `from`: all, or more than [`CHUNKS_MAX`]. Blocks.
fn list_chunks(
    snapshot: &LongSnapshot,
    slots: &SlotSet,
    from: &Bytes,
) -> Result<Vec<(Bytes, Chunk)>, RowsError> {
    let mut next = SegmentId::from_key(from).map_or(Bytes::from_static(&[SEGMENTS]), |(id, _)| id.key());
    let mut chunks = Vec::new();
    while next < CHUNKS_START && chunks.len() <= CHUNKS_MAX {
        let range = snapshot.read(next, Some(CHUNKS_START), 1)?;
        for (key, value) in range.rows {
            let (segment, extent) = segments::decode(&key, &value)?;
            if !slots.contains(segment.partition.slot) {
                continue;
            }
            let chunk = |position| (segment.chunk_key(position), Chunk { segment, extent, position });
            chunks.extend((0..extent.bytes).step_by(CHUNK_BYTES).map(chunk).filter(|(key, _)| key >= from));
        }
        next = range.to.unwrap_or(CHUNKS_START);
    }
    Ok(chunks)
}
