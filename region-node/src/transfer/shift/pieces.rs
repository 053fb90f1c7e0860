//! Reads the rows of shifted slots while they change, and sends them to the target in pieces.
//!
//! Each row is read at another moment, and again after each change. Once the slots are sealed and the last changes are
//! sent, the target has the source's rows. Changes are sent from the beginning, so that their keys need little memory.

use super::{
    changes::{Recording, too_slow},
    piece::{Cause, Change, Piece, piece_bytes},
    target::Target,
};
use crate::{
    region::NodeContext,
    store::{replica::RegionReplica, unreadable},
};
use afdg_region_machine::{
    op::ShiftStep,
    table::owned_rows::{self, is_reply, slot_of},
};
use afdg_replication::{RowStore, SegmentError};
use afdg_types::{
    ClusterSetting, GridError, Reason, Rows, RowsError, SlotSet,
    planted::{Bug, planted, simulating},
    segments::{self, Extent, SEGMENTS, SegmentId},
};
use bytes::Bytes;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, sleep_until, timeout};

/// Maximum number of rows that are read at once.
const READ_ROWS_MAX: usize = 4_096;
/// The target hears from the source at least this often.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// The slots are sealed once a round of changes takes less than this, or after [`ROUNDS_MAX`] rounds.
const SHORT_ROUND: Duration = Duration::from_millis(50);
const ROUNDS_MAX: usize = 16;
/// The shift fails if the last round takes longer, because the sealed slots would wait for as long.
const LONG_ROUND: Duration = Duration::from_secs(2);
/// Time for which the first round pauses for a repair. Then the shift is given up, before the target does that.
const REPAIR_WAIT_MAX: Duration = Duration::from_secs(20);
/// Bytes of a segment after which the first round sends the changes of other rows.
const SEGMENT_BYTES_AT_ONCE: u64 = 4 * 1024 * 1024;

/// Returns the size of a segment's chunks. They cost the target much less than as many bytes of rows.
fn chunk_bytes() -> u64 {
    if simulating() { piece_bytes() as u64 } else { 1024 * 1024 }
}

/// Limits the rate at which all shifts of a node send their rows for the first time, and lets repairs go first. Cheap to clone.
#[derive(Clone, Default)]
pub struct Pacer(Arc<Mutex<Option<Instant>>>);

impl Pacer {
    async fn wait(&self, here: &NodeContext, bytes: usize) -> Result<(), GridError> {
        let mut routes = here.routes.clone();
        afdg_types::sometimes!("shift: pauses for a repair", routes.borrow().region_in_repair().is_some());
        let repaired = async { drop(routes.wait_for(|routes| routes.region_in_repair().is_none()).await) };
        if timeout(REPAIR_WAIT_MAX, repaired).await.is_err() {
            return Err(GridError::new(Reason::NotReady, "the repair of a replica comes first"));
        }
        let per_second = here.routes.borrow().settings.get(ClusterSetting::MoveRate).max(1) * 1024 * 1024;
        let due = {
            let mut free = self.0.lock();
            let due = free.map_or(Instant::now(), |free| free.max(Instant::now()));
            *free = Some(due + Duration::from_secs_f64(bytes as f64 / per_second as f64));
            due
        };
        sleep_until(due).await;
        Ok(())
    }
}

pub struct Pieces<'a> {
    here: &'a NodeContext,
    replica: &'a RegionReplica,
    target: &'a Target<'a>,
    number: u64,
    attempt: u64,
    recording: Recording,
    /// Time for which a piece is repeated.
    patience: Duration,
    is_sealed: bool,
    next: Piece,
    sent: u64,
    sent_at: Instant,
    /// The part of each segment that is in pieces.
    segments: BTreeMap<SegmentId, Extent>,
}

impl<'a> Pieces<'a> {
    pub fn new(
        here: &'a NodeContext,
        replica: &'a RegionReplica,
        target: &'a Target<'a>,
        (number, attempt): (u64, u64),
        recording: Recording,
        patience: Duration,
    ) -> Self {
        let (next, sent, segments) = Default::default();
        Self {
            here,
            replica,
            target,
            number,
            attempt,
            recording,
            patience,
            is_sealed: false,
            next,
            sent,
            sent_at: Instant::now(),
            segments,
        }
    }

    /// Sends each row at least once.
    pub async fn send_all(&mut self, pacer: &Pacer) -> Result<(), GridError> {
        let mut next = Some(Bytes::new());
        while let Some(from) = next {
            let walk = move |rows: &RowStore, slots: &SlotSet| {
                owned_rows::walk(rows, slots, &from, READ_ROWS_MAX, piece_bytes())
            };
            let walked = self.read(walk).await?;
            next = walked.next;
            let (segments, rows): (Vec<_>, Vec<_>) =
                walked.rows.into_iter().partition(|(key, _)| segment_of(key).is_some());
            pacer.wait(self.here, rows.iter().map(|(key, value)| key.len() + value.len()).sum()).await?;
            for (key, value) in rows {
                self.add((key, Some(value)), Cause::FirstRound).await?;
            }
            self.add_changes(next.as_ref()).await?;
            for id in segments.iter().filter_map(|(key, _)| segment_of(key)) {
                let mut is_complete = false;
                while !is_complete {
                    is_complete = self.add_segment(id, Some(pacer)).await?;
                    self.add_changes(next.as_ref()).await?;
                }
            }
            if self.sent_at.elapsed() >= SILENCE_MAX {
                self.send().await?;
            }
        }
        Ok(())
    }

    /// Sends changes until few are left.
    pub async fn catch_up(&mut self) -> Result<(), GridError> {
        let mut took = Duration::ZERO;
        for _ in 0..ROUNDS_MAX {
            let began = Instant::now();
            self.add_changes(None).await?;
            self.send().await?;
            took = began.elapsed();
            if took < SHORT_ROUND {
                break;
            }
        }
        if took <= LONG_ROUND { Ok(()) } else { Err(too_slow()) }
    }

    /// Sends the last changes, after the slots are sealed. Returns the number of pieces.
    pub async fn finish(mut self, patience: Duration) -> Result<u64, GridError> {
        (self.patience, self.is_sealed) = (patience, true);
        if !planted(Bug::LastRoundBeforeSeal) {
            self.add_changes(None).await?;
        }
        if !self.next.is_empty() {
            self.send().await?;
        }
        Ok(self.sent)
    }

    /// Adds the rows that have changed. Those from `unread` on will be read anyway.
    async fn add_changes(&mut self, unread: Option<&Bytes>) -> Result<(), GridError> {
        let is_read = |key: &Bytes| unread.is_none_or(|unread| key < unread);
        let mut keys: VecDeque<_> = self.recording.take()?.into_iter().take_while(is_read).collect();
        while !keys.is_empty() {
            let changes;
            (changes, keys) = self.read(move |rows, slots| read_changes(rows, slots, keys)).await?;
            for (key, value) in changes {
                match segment_of(&key) {
                    Some(id) => drop(self.add_segment(id, None).await?),
                    None => self.add((key, value), Cause::Change).await?,
                }
            }
        }
        Ok(())
    }

    /// Adds the new bytes of a segment, or its deletion. With a pacer, may stop earlier and return `false`.
    async fn add_segment(&mut self, id: SegmentId, pacer: Option<&Pacer>) -> Result<bool, GridError> {
        let Some(extent) = self.read(move |rows, _| segments::get(rows, id)).await? else {
            self.segments.remove(&id);
            return self.add((id.key(), None), Cause::Change).await.map(|()| true);
        };
        let mut added = self.segments.get(&id).copied().unwrap_or_default();
        let pause_at = added.bytes + SEGMENT_BYTES_AT_ONCE;
        while added.bytes < extent.bytes {
            let (position, length) = (added.bytes, (extent.bytes - added.bytes).min(chunk_bytes()) as usize);
            if let Some(pacer) = pacer {
                if position >= pause_at {
                    return Ok(false);
                }
                pacer.wait(self.here, length).await?;
            }
            let chunk = match self.replica.read_segment(id, position, length).await {
                Ok(chunk) => chunk,
                // The deletion is among the next changes.
                Err(SegmentError::Deleted)
                    if self.read(move |rows, _| segments::get(rows, id)).await?.is_none() =>
                {
                    return Ok(true);
                }
                Err(error) => return Err(GridError::new(Reason::NotReady, error.to_string())),
            };
            added = added.extended(&chunk);
            self.segments.insert(id, added);
            self.add((id.chunk_key(position), Some(chunk)), Cause::Change).await?;
        }
        if added != extent {
            self.replica.report_damaged_segment(id);
            return Err(GridError::new(
                Reason::NotReady,
                format!("a segment of partition {} is damaged", id.partition),
            ));
        }
        Ok(true)
    }

    async fn add(&mut self, row: Change, cause: Cause) -> Result<(), GridError> {
        if is_reply(&row.0) && planted(Bug::RepliesNotShifted) {
            return Ok(());
        }
        if self.next.push(row, cause) { self.send_piece(!self.is_sealed).await } else { Ok(()) }
    }

    /// Sends a piece that is not full.
    async fn send(&mut self) -> Result<(), GridError> {
        self.send_piece(false).await
    }

    async fn send_piece(&mut self, can_wait: bool) -> Result<(), GridError> {
        let (number, attempt, rows) = (self.number, self.attempt, self.next.take());
        self.target
            .waiting(can_wait)
            .commit(&ShiftStep::Fill { number, attempt, piece: self.sent, rows }, self.patience)
            .await?;
        (self.sent, self.sent_at) = (self.sent + 1, Instant::now());
        Ok(())
    }

    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&RowStore, &SlotSet) -> Result<T, RowsError> + Send + 'static,
    ) -> Result<T, GridError> {
        let (rows, slots) = (Arc::clone(self.replica.rows()), Arc::clone(self.recording.slots()));
        let found = afdg_runtime::blocking(&self.here.world.threads, move || read(&rows, &slots)).await;
        found.map_err(unreadable)?.map_err(unreadable)
    }
}

/// Returns the segment that the row with this key describes.
fn segment_of(key: &[u8]) -> Option<SegmentId> {
    SegmentId::from_key(key).filter(|_| key[0] == SEGMENTS).map(|(id, _)| id)
}

/// Reads the rows of the first keys, about a piece of them. Also returns the other keys.
fn read_changes(
    rows: &dyn Rows,
    slots: &SlotSet,
    mut keys: VecDeque<Bytes>,
) -> Result<(Vec<Change>, VecDeque<Bytes>), RowsError> {
    let (mut changes, mut bytes) = (Vec::new(), 0);
    while bytes < piece_bytes()
        && let Some(key) = keys.pop_front()
    {
        // A message to another slot may have reused the id of a deleted row.
        let value =
            rows.get(&key)?.filter(|value| slot_of(&key, value).is_some_and(|slot| slots.contains(slot)));
        bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
        changes.push((key, value));
    }
    Ok((changes, keys))
}
