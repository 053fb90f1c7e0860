//! Receives a copy of another server's rows, with their segments.

use super::{
    copy_out::{BATCH_PARTS_MAX, PART_BYTES},
    link::Links,
};
use crate::{
    codec,
    disk_space::{DiskLevel, DiskSpace},
    raft_types::SnapshotMeta,
    row_store::{CheckpointStore, Replacement, RowStore},
    segments::SegmentsIn,
};
use afdg_proto::pb::internal::{CopiedRows, CopyRowsRequest, PeerObstacle};
use afdg_runtime::{Blocking, blocking};
use bytes::Bytes;
use futures::{FutureExt, Stream, StreamExt};
use std::{io, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

/// Timeout for the next part.
const PART_TIMEOUT: Duration = Duration::from_secs(20);
/// The copy is given up if no part arrives for this long, in spite of retries.
const STALLED_MAX: Duration = Duration::from_secs(50);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// Attempts to fetch segments before the received rows are discarded.
const SEGMENT_ATTEMPTS_MAX: u32 = 25;
/// Duration of one step of [`CopyIn::run`].
const STEP: Duration = Duration::from_secs(20);
/// Number of received bytes after which they are made durable, so that the end of the copy does not take long.
const DURABLE_EVERY_BYTES: usize = 256 * 1024 * 1024;

/// The parts of a server with which it fetches copies of peers' rows. Cheap to clone.
#[derive(Clone)]
pub struct Receiving {
    pub links: Links,
    pub threads: Arc<dyn Blocking>,
    pub store: Arc<dyn CheckpointStore>,
    pub disk_space: DiskSpace,
    /// Id of this server.
    pub server_id: u64,
}

/// A copy that is being received. If it is dropped, the received rows are discarded.
pub struct CopyIn {
    receiving: Receiving,
    group: u64,
    /// Id of the server that has the rows.
    pub from: u64,
    /// `None` only while rows are being written.
    rows: Option<Replacement>,
    segments: Option<SegmentsIn>,
    received: u64,
    bytes_not_durable: usize,
    /// Time of the last part.
    used_at: Instant,
}

/// Why a copy has failed. The received rows can't be used.
#[derive(Debug, thiserror::Error)]
#[error("the rows of group {group} can't be copied from server {from}: {why}")]
pub struct CopyFailed {
    group: u64,
    from: u64,
    why: String,
}

/// Why a stream of parts has ended too early.
enum Interrupted {
    /// The copy can continue.
    Lost(String),
    Failed(String),
}

/// The state of the stream after [`take_batch`] has taken its parts.
enum After {
    /// The stream is still open.
    More,
    /// The copy is complete, and corresponds to this position.
    Position(SnapshotMeta),
    /// The sender has closed the stream without completing the copy.
    End,
}

impl CopyIn {
    pub fn new(
        receiving: &Receiving,
        group: u64,
        from: u64,
        rows: &Arc<RowStore>,
    ) -> Result<Self, CopyFailed> {
        let failed = |why: String| CopyFailed { group, from, why };
        let segments = SegmentsIn::new(receiving, group, from, rows);
        let rows = rows.begin_replacement().map_err(|error| failed(error.to_string()))?;
        let receiving = receiving.clone();
        Ok(Self {
            receiving,
            group,
            from,
            rows: Some(rows),
            segments,
            received: 0,
            bytes_not_durable: 0,
            used_at: Instant::now(),
        })
    }

    /// Receives everything, and calls `note_progress` after each step of a long copy. See [`Self::complete`].
    pub async fn run(
        mut self,
        mut note_progress: impl FnMut(),
    ) -> Result<(SnapshotMeta, Replacement), CopyFailed> {
        while !self.prepare(Instant::now() + STEP).await? {
            note_progress();
        }
        self.complete().await
    }

    /// Receives all rows except for those that have changed recently. Returns `false` if this is not done by `until`.
    /// Calling this function again continues the copy.
    pub async fn prepare(&mut self, until: Instant) -> Result<bool, CopyFailed> {
        // The segments first: they can be far larger, and rows that change meanwhile would be copied again.
        self.receive_segments(Some(until)).await?;
        if Instant::now() < until {
            self.receive(Some(until)).await?;
        }
        Ok(Instant::now() < until)
    }

    /// Receives the rest. Returns the complete rows, and the position in the log that they correspond to.
    pub async fn complete(mut self) -> Result<(SnapshotMeta, Replacement), CopyFailed> {
        let meta = self.receive(None).await?;
        self.receive_segments(None).await?;
        tracing::info!(group = self.group, from = self.from, parts = self.received, "a copy has arrived");
        match (meta, self.rows.take()) {
            (Some(meta), Some(rows)) => Ok((meta, rows)),
            _ => Err(self.failed("it ended without a position".to_owned())),
        }
    }

    /// Returns the time since the last part has arrived.
    pub fn idle_for(&self) -> Duration {
        self.used_at.elapsed()
    }

    fn failed(&self, why: String) -> CopyFailed {
        CopyFailed { group: self.group, from: self.from, why }
    }

    /// Like [`Self::receive`], for the segments.
    async fn receive_segments(&mut self, until: Option<Instant>) -> Result<(), CopyFailed> {
        let Some(segments) = &mut self.segments else { return Ok(()) };
        let mut attempts = 0;
        loop {
            let received = match until {
                Some(until) => segments.prepare(until).await,
                None => segments.complete().await,
            };
            self.used_at = Instant::now();
            attempts += 1;
            let Err(error) = received else { return Ok(()) };
            // Before the first rows, a failure loses nothing, and the caller can choose another server.
            if self.received == 0 || attempts == SEGMENT_ATTEMPTS_MAX || error.kind() != io::ErrorKind::Other
            {
                return Err(self.failed(error.to_string()));
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Receives parts until `until`, and does not complete the copy. `None` completes it.
    async fn receive(&mut self, until: Option<Instant>) -> Result<Option<SnapshotMeta>, CopyFailed> {
        let mut progress_at = Instant::now();
        loop {
            let before = self.received;
            match self.receive_stream(until).await {
                Ok(meta) => return Ok(meta),
                Err(Interrupted::Failed(why)) => return Err(self.failed(why)),
                Err(Interrupted::Lost(why)) => {
                    if self.received > before {
                        progress_at = Instant::now();
                    }
                    if progress_at.elapsed() >= STALLED_MAX {
                        return Err(self.failed(why));
                    }
                    tracing::debug!(group = self.group, from = self.from, why, "a copy was interrupted");
                }
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Receives parts until the stream ends. Returns the position if the copy is complete.
    async fn receive_stream(&mut self, until: Option<Instant>) -> Result<Option<SnapshotMeta>, Interrupted> {
        let request = CopyRowsRequest {
            group: self.group,
            to: self.from,
            receiver: self.receiving.server_id,
            received: self.received,
            complete: until.is_none(),
        };
        let mut parts =
            self.receiving.links.copy_rows(request).await.map_err(|error| match error.obstacle() {
                // Its refusal may quote this server's own last one.
                PeerObstacle::CopiesRows | PeerObstacle::CannotCopy if self.received == 0 => {
                    Interrupted::Failed("that server lacks them too".to_owned())
                }
                PeerObstacle::UnknownCopy | PeerObstacle::OtherServer => {
                    Interrupted::Failed(error.to_string())
                }
                // Before the first part, the caller can choose another server instead.
                _ if self.received == 0 => Interrupted::Failed(error.to_string()),
                _ => Interrupted::Lost(error.to_string()),
            })?;
        loop {
            let mut ranges = Vec::new();
            let after = take_batch(&mut parts, self.received, &mut ranges).await;
            if !ranges.is_empty() {
                self.write(ranges).await?;
            }
            match after? {
                After::More if until.is_some_and(|until| Instant::now() >= until) => return Ok(None),
                After::More => {}
                After::Position(meta) => return Ok(Some(meta)),
                After::End => break,
            }
        }
        if until.is_none() { Err(Interrupted::Lost("it broke off".to_owned())) } else { Ok(None) }
    }

    async fn write(&mut self, ranges: Vec<Bytes>) -> Result<(), Interrupted> {
        if self.receiving.disk_space.level() == DiskLevel::Exhausted {
            return Err(Interrupted::Failed("the disk of this server is full".to_owned()));
        }
        let failed = |error: &dyn std::fmt::Display| Interrupted::Failed(error.to_string());
        let parts = ranges.len() as u64;
        self.bytes_not_durable += ranges.iter().map(Bytes::len).sum::<usize>();
        let is_due = self.bytes_not_durable >= DURABLE_EVERY_BYTES;
        if is_due {
            self.bytes_not_durable = 0;
        }
        let Some(mut rows) = self.rows.take() else {
            return Err(Interrupted::Failed("an earlier write has failed".to_owned()));
        };
        let store = Arc::clone(&self.receiving.store);
        let write = move || {
            let mut of_segments = Vec::new();
            for range in ranges {
                let range = codec::decode_range(&range).map_err(|error| error.to_string())?;
                of_segments.push(SegmentsIn::rows_of(&range));
                rows.put_range(range).map_err(|error| error.to_string())?;
            }
            if is_due {
                store.make_durable().map_err(|error| error.to_string())?;
            }
            Ok::<_, String>((rows, of_segments))
        };
        let written = blocking(&self.receiving.threads, write).await.map_err(|error| failed(&error))?;
        let (rows, of_segments) = written.map_err(Interrupted::Failed)?;
        self.rows = Some(rows);
        if let Some(segments) = &mut self.segments {
            of_segments.into_iter().for_each(|rows| segments.note_rows(rows));
        }
        self.received += parts;
        self.used_at = Instant::now();
        Ok(())
    }
}

/// Waits for the part after the first `received` ones, and takes those that have arrived with it. Their encoded ranges are
/// added to the empty `ranges`, and are valid even if an error follows them.
async fn take_batch(
    parts: &mut (impl Stream<Item = Result<CopiedRows, Status>> + Unpin),
    received: u64,
    ranges: &mut Vec<Bytes>,
) -> Result<After, Interrupted> {
    let first = timeout(PART_TIMEOUT, parts.next()).await;
    let mut next = first.map_err(|_| Interrupted::Lost(format!("no rows came for {PART_TIMEOUT:?}")))?;
    let mut bytes = 0;
    while let Some(part) = next {
        let part = part.map_err(|status| match status.code() {
            tonic::Code::InvalidArgument => Interrupted::Failed(status.message().to_owned()),
            _ => Interrupted::Lost(status.message().to_owned()),
        })?;
        let last = received + ranges.len() as u64;
        if part.part != last + 1 {
            return Err(Interrupted::Lost(format!("part {} came after part {last}", part.part)));
        }
        if !part.meta.is_empty() {
            let meta = codec::decode_snapshot_meta(&part.meta);
            return meta.map(After::Position).map_err(|error| Interrupted::Failed(error.to_string()));
        }
        if crc32c::crc32c(&part.range) != part.checksum {
            return Err(Interrupted::Lost(format!("the checksum of part {} does not match", part.part)));
        }
        bytes += part.range.len();
        ranges.push(part.range);
        if bytes >= PART_BYTES || ranges.len() == BATCH_PARTS_MAX {
            return Ok(After::More);
        }
        let Some(arrived) = parts.next().now_or_never() else { return Ok(After::More) };
        next = arrived;
    }
    Ok(After::End)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::stream;

    fn part(part: u64, bytes: usize) -> CopiedRows {
        let range = Bytes::from(vec![0; bytes]);
        CopiedRows { part, checksum: crc32c::crc32c(&range), range, meta: Bytes::new() }
    }

    #[tokio::test]
    async fn a_batch_has_the_parts_that_have_arrived_up_to_its_limits() {
        for (arrived, bytes, expected) in [(3, 10, 3), (1_000, 10, BATCH_PARTS_MAX), (3, PART_BYTES, 1)] {
            let parts = stream::iter(1..=arrived).map(|number| Ok(part(number, bytes)));
            let mut ranges = Vec::new();
            let after = take_batch(&mut parts.chain(stream::pending()), 0, &mut ranges).await;
            assert!(matches!(after, Ok(After::More)));
            assert_eq!(ranges.len(), expected);
        }
    }

    #[tokio::test]
    async fn the_parts_before_a_fault_are_kept() {
        let damaged = CopiedRows { checksum: 0, ..part(10, 10) };
        for fault in [Ok(damaged), Ok(part(11, 10)), Err(Status::unavailable("lost"))] {
            let mut parts = stream::iter([Ok(part(8, 10)), Ok(part(9, 10)), fault, Ok(part(11, 10))]);
            let mut ranges = Vec::new();
            let after = take_batch(&mut parts, 7, &mut ranges).await;
            assert!(matches!(after, Err(Interrupted::Lost(_))));
            assert_eq!(ranges.len(), 2);
        }
    }
}
