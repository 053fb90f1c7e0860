//! The task that writes the log: combines the waiting operations into one append, then calls their callbacks.

use super::{
    Done, Shared, WRITER_GONE, WalOptions,
    carry::OldEntry,
    ledger::{Group, Ledger, Segment},
    record::{Body, Record},
    segment::{FORMAT_VERSION, HEADER_BYTES, Header, file_name},
};
use afdg_runtime::AppendFile;
use afdg_types::planted::{Bug, planted};
use bytes::{Bytes, BytesMut};
use std::{
    collections::BTreeSet,
    io,
    path::PathBuf,
    sync::{Arc, atomic::Ordering},
};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::Instant,
};

pub(super) enum Op {
    Append { group: u64, entries: Vec<(u64, Bytes)>, done: Done },
    Vote { group: u64, vote: Bytes, done: Done },
    Truncate { group: u64, from: u64, done: Done },
    Committed { group: u64, committed: Bytes },
    Purge { group: u64, upto: u64, mark: Bytes },
    Remove { group: u64 },
    Carry { segment: u64, entries: Vec<OldEntry>, done: Done },
    EndSegment,
    Close { closed: oneshot::Sender<()> },
}

impl Op {
    /// Size that counts for the queue: the operation's bytes and an estimated overhead.
    pub fn bytes(&self) -> usize {
        const EACH: usize = 64;
        match self {
            Op::Append { entries, .. } => {
                EACH + entries.iter().map(|(_, entry)| EACH + entry.len()).sum::<usize>()
            }
            Op::Carry { entries, .. } => {
                EACH + entries.iter().map(|old| EACH + old.entry.len()).sum::<usize>()
            }
            Op::Vote { vote: bytes, .. } | Op::Committed { committed: bytes, .. } => EACH + bytes.len(),
            Op::Purge { mark, .. } => EACH + mark.len(),
            Op::Truncate { .. } | Op::Remove { .. } | Op::EndSegment | Op::Close { .. } => EACH,
        }
    }

    pub fn fail(self, error: impl Fn() -> io::Error) {
        match self {
            Op::Append { done, .. }
            | Op::Vote { done, .. }
            | Op::Truncate { done, .. }
            | Op::Carry { done, .. } => done(Err(error())),
            Op::Committed { .. } | Op::Purge { .. } | Op::Remove { .. } | Op::EndSegment => {}
            Op::Close { closed } => drop(closed),
        }
    }
}

/// The segment that the writer appends to.
pub(super) struct Active {
    pub file: Box<dyn AppendFile>,
    pub path: PathBuf,
}

pub(super) struct Writer {
    options: WalOptions,
    shared: Arc<Shared>,
    ops: mpsc::UnboundedReceiver<Op>,
    failure: watch::Sender<Option<String>>,
    active: Option<Active>,
    buffer: BytesMut,
    /// Groups whose committed position is in the ledger but not on disk yet.
    committed: BTreeSet<u64>,
    /// Set when an old segment may have become deletable.
    sweep: bool,
}

/// One batch, ready to be written.
#[derive(Default)]
struct Batch {
    bytes: Bytes,
    /// First sequence number of the segment that this batch starts. `None` if it continues the last segment.
    starts: Option<u64>,
    /// Size of the segment before this batch. All of it is durable.
    durable: u64,
    /// Number of records in the log after this batch.
    records: u64,
    dones: Vec<(Done, io::Result<()>)>,
}

impl Writer {
    pub fn new(
        options: WalOptions,
        shared: Arc<Shared>,
        ops: mpsc::UnboundedReceiver<Op>,
        failure: watch::Sender<Option<String>>,
        active: Option<Active>,
    ) -> Self {
        let (buffer, committed) = (BytesMut::new(), BTreeSet::new());
        Self { options, shared, ops, failure, active, buffer, committed, sweep: true }
    }

    /// Runs until all handles are dropped or one of them is closed. Writes everything that was queued before.
    pub async fn run(mut self) {
        let mut waiting = Vec::new();
        let mut closed = Vec::new();
        while closed.is_empty() {
            let Some(first) = self.ops.recv().await else { break };
            afdg_runtime::gather().await;
            let mut bytes = 0;
            let mut next = Some(first);
            while let Some(op) = next {
                bytes += op.bytes();
                match op {
                    Op::Close { closed: reply } => closed.push(reply),
                    op => waiting.push(op),
                }
                let full = bytes >= self.options.batch_bytes_max || !closed.is_empty();
                next = if full { None } else { self.ops.try_recv().ok() };
            }
            let last = !closed.is_empty();
            if let Err(error) = self.batch(std::mem::take(&mut waiting), last).await {
                // Callers of `close` wait until nothing more is written, which is the case from here on.
                drop(closed);
                return self.fail_all(error, bytes).await;
            }
            self.shared.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
        self.ops.close();
        while let Ok(op) = self.ops.try_recv() {
            self.shared.queued_bytes.fetch_sub(op.bytes(), Ordering::Relaxed);
            op.fail(|| io::Error::new(io::ErrorKind::BrokenPipe, WRITER_GONE));
        }
        if closed.is_empty()
            && let Err(error) = self.batch(Vec::new(), true).await
        {
            tracing::warn!(%error, "the last committed marks were not written");
        }
        self.active = None;
        for reply in closed {
            // The caller of `close` may have gone.
            let _ = reply.send(());
        }
    }

    /// Publishes the failure and refuses all further operations until every handle is dropped.
    ///
    /// After a failed write, the state of the disk is unknown. So nothing more is written, even if the disk
    /// has space again.
    async fn fail_all(mut self, error: io::Error, bytes: usize) {
        let reason = format!("an earlier write to the log failed: {error}");
        afdg_types::sometimes!("log: a failed write stops the server");
        tracing::error!(%error, "the log can't be written; this node has to stop");
        self.active = None;
        self.failure.send_replace(Some(reason.clone()));
        self.shared.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
        while let Some(op) = self.ops.recv().await {
            self.shared.queued_bytes.fetch_sub(op.bytes(), Ordering::Relaxed);
            op.fail(|| io::Error::new(error.kind(), reason.clone()));
        }
    }

    /// Writes `ops` with one append and calls their callbacks. Returns an error only if the disk fails.
    async fn batch(&mut self, ops: Vec<Op>, last: bool) -> io::Result<()> {
        let mut batch = self.encode(ops, last);
        if planted(Bug::AcknowledgeBeforeFsync) {
            batch.dones.drain(..).for_each(|(done, refused)| done(refused));
        }
        let written = self.write(batch.bytes, batch.starts, batch.durable).await;
        for (done, refused) in batch.dones {
            done(match &written {
                Ok(()) => refused,
                Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
            });
        }
        written?;
        if batch.records > 0 {
            self.shared.durable_records.store(batch.records, Ordering::Relaxed);
        }
        if self.sweep {
            self.delete_old().await;
        }
        Ok(())
    }

    /// Enters the operations in the ledger and encodes them. The batch has no bytes if nothing must be
    /// written now.
    fn encode(&mut self, ops: Vec<Op>, last: bool) -> Batch {
        let shared = self.shared.clone();
        let mut ledger = shared.ledger();
        let mut batch = Batch::default();
        let only_marks = ops.iter().all(|op| matches!(op, Op::Committed { .. }));
        let now = last && !(ops.is_empty() && self.committed.is_empty());
        if only_marks && !now {
            for op in ops {
                self.enter(&mut ledger, 0, op, &mut batch.dones);
            }
            return batch;
        }
        let ends_segment = ops.iter().any(|op| matches!(op, Op::EndSegment));
        batch.starts = self.start_segment(&mut ledger, ends_segment);
        let sequence = ledger.next_sequence();
        let (segment, offset) =
            ledger.segments.back().map_or((0, 0), |segment| (segment.first_sequence, segment.bytes));
        Record::new(0, Body::Begin { sequence, offset }).encode(&mut self.buffer);
        let mut records = 0;
        for op in ops {
            records += self.enter(&mut ledger, segment, op, &mut batch.dones);
        }
        for group in std::mem::take(&mut self.committed) {
            let committed = ledger.groups.get(&group).and_then(|group| group.committed.clone());
            if let Some(committed) = committed {
                Record::new(group, Body::Committed(committed)).encode(&mut self.buffer);
                records += 1;
            }
        }
        if records == 0 && !ends_segment {
            self.buffer.clear();
            if batch.starts.take().is_some() {
                ledger.segments.pop_back();
            }
            return batch;
        }
        batch.bytes = self.buffer.split().freeze();
        batch.durable = if batch.starts.is_some() { 0 } else { offset };
        if let Some(segment) = ledger.segments.back_mut() {
            segment.records += 1 + records;
            segment.bytes = batch.durable + batch.bytes.len() as u64;
        }
        batch.records = ledger.next_sequence();
        batch
    }

    /// Encodes the start of a new segment if the last one is full, has to end, or does not exist. Returns
    /// the first sequence number of the new segment.
    fn start_segment(&mut self, ledger: &mut Ledger, ends_segment: bool) -> Option<u64> {
        if let Some(last) = ledger.segments.back()
            && !ends_segment
            && last.bytes - last.start_bytes < self.options.segment_bytes
        {
            return None;
        }
        let first_sequence = ledger.next_sequence();
        let states = ledger.groups.len() as u32;
        Header { version: FORMAT_VERSION, states, first_sequence }.encode(&mut self.buffer);
        debug_assert_eq!(self.buffer.len(), HEADER_BYTES);
        for (&group, state) in &ledger.groups {
            Record::new(group, Body::State(state.state())).encode(&mut self.buffer);
        }
        let bytes = self.buffer.len() as u64;
        ledger.segments.push_back(Segment {
            first_sequence,
            records: u64::from(states),
            bytes,
            start_bytes: bytes,
        });
        self.sweep = true;
        Some(first_sequence)
    }

    /// Enters one operation, encodes its records and returns their number. An operation that does not fit is
    /// refused as a whole.
    fn enter(
        &mut self,
        ledger: &mut Ledger,
        segment: u64,
        op: Op,
        dones: &mut Vec<(Done, io::Result<()>)>,
    ) -> u64 {
        let (entered, done) = match op {
            Op::Append { group, entries, done } => (self.append(ledger, segment, group, entries), Some(done)),
            Op::Vote { group, vote, done } => {
                (self.put(ledger, segment, Record::new(group, Body::Vote(vote))), Some(done))
            }
            Op::Truncate { group, from, done } if reaches(ledger, group, from) => {
                self.sweep = true;
                (self.put(ledger, segment, Record::new(group, Body::Truncate { from })), Some(done))
            }
            Op::Truncate { done, .. } => (Ok(0), Some(done)),
            Op::Committed { group, committed } => {
                let record = Record::new(group, Body::Committed(committed));
                self.committed.insert(group);
                let entered = record.check_length();
                (entered.and_then(|()| ledger.enter(segment, group, &record.body)).map(|()| 0), None)
            }
            Op::Purge { group, upto, mark } => {
                self.sweep = true;
                (self.put(ledger, segment, Record::new(group, Body::Purge { upto, mark })), None)
            }
            Op::Remove { group } => {
                self.sweep = true;
                (self.put(ledger, segment, Record::new(group, Body::Remove)), None)
            }
            Op::Carry { segment: from, entries, done } => {
                self.sweep = true;
                (self.carry(ledger, from, segment, entries), Some(done))
            }
            Op::EndSegment => (Ok(0), None),
            Op::Close { closed } => {
                drop(closed);
                (Ok(0), None)
            }
        };
        let (records, result) = match entered {
            Ok(records) => (records, Ok(())),
            Err(refused) => (0, Err(io::Error::new(io::ErrorKind::InvalidInput, refused))),
        };
        match (done, result) {
            (Some(done), result) => dones.push((done, result)),
            (None, Err(error)) => tracing::error!(%error, "a change of the log was refused"),
            (None, Ok(())) => {}
        }
        records
    }

    fn append(
        &mut self,
        ledger: &mut Ledger,
        segment: u64,
        group: u64,
        entries: Vec<(u64, Bytes)>,
    ) -> Result<u64, String> {
        let records: Vec<Record> = entries
            .into_iter()
            .map(|(index, entry)| Record::new(group, Body::Entry { index, entry }))
            .collect();
        let indexes = records.iter().filter_map(|record| match record.body {
            Body::Entry { index, .. } => Some(index),
            _ => None,
        });
        match ledger.groups.get(&group) {
            Some(known) => known.accepts(indexes)?,
            None => Group::default().accepts(indexes)?,
        }
        records.iter().try_for_each(Record::check_length)?;
        let mut count = 0;
        for record in records {
            count += self.put(ledger, segment, record)?;
        }
        Ok(count)
    }

    /// Omits the entries that were purged or replaced since they were read.
    fn carry(
        &mut self,
        ledger: &mut Ledger,
        from: u64,
        to: u64,
        mut entries: Vec<OldEntry>,
    ) -> Result<u64, String> {
        entries.retain(|old| ledger.is_in(from, old.group, old.index));
        let records = entries
            .into_iter()
            .map(|OldEntry { group, index, entry }| Record::new(group, Body::Carried { index, entry }));
        records.map(|record| self.put(ledger, to, record)).sum()
    }

    fn put(&mut self, ledger: &mut Ledger, segment: u64, record: Record) -> Result<u64, String> {
        record.check_length()?;
        ledger.enter(segment, record.group, &record.body)?;
        record.encode(&mut self.buffer);
        Ok(1)
    }

    async fn write(&mut self, bytes: Bytes, starts: Option<u64>, durable: u64) -> io::Result<()> {
        if bytes.is_empty() {
            return Ok(());
        }
        if let Some(sequence) = starts {
            let path = self.shared.folder.join(file_name(sequence));
            self.active = Some(Active { file: self.shared.disk.open_append(&path).await?, path });
        }
        let Some(active) = &mut self.active else {
            return Err(io::Error::other("the log has no segment to write to"));
        };
        let began = Instant::now();
        let written = active.file.append(vec![bytes]).await;
        self.shared.measurements.wrote_log(began.elapsed());
        if written.is_err() {
            // After a failed fsync, the operating system may return bytes from its cache that never reached
            // the disk, even to the next process. So the failed write is truncated. If that fails too,
            // recovery handles the remaining bytes.
            if let Err(error) = self.shared.disk.truncate(&active.path, durable).await {
                afdg_types::sometimes!("log: a failed write stays in the file");
                tracing::warn!(%error, file = %active.path.display(), "can't cut off a failed write");
            }
        }
        written
    }

    /// Deletes the segments that are not needed, oldest first. Everything that replaces them is already
    /// durable: the state records of a newer segment, the purges and the carried entries.
    async fn delete_old(&mut self) {
        self.sweep = false;
        loop {
            let oldest = self.shared.ledger().deletable();
            let Some(oldest) = oldest else { return };
            let path = self.shared.folder.join(file_name(oldest));
            afdg_types::sometimes!("log: an old segment is deleted");
            match self.shared.disk.remove(&path).await {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    afdg_types::sometimes!("log: an old segment is not deleted at once");
                    tracing::warn!(%error, file = %path.display(), "can't delete an old segment");
                    self.sweep = true;
                    return;
                }
                Ok(()) | Err(_) => self.shared.ledger().segments.pop_front(),
            };
        }
    }
}

/// Returns `true` if truncating the group from index `from` on would remove entries.
fn reaches(ledger: &Ledger, group: u64, from: u64) -> bool {
    ledger.groups.get(&group).is_some_and(|group| group.reaches(from))
}
