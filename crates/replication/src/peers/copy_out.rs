//! Sends copies of this server's rows to other servers.
//!
//! A copy survives a lost connection: the receiver says how many parts have arrived, and the rest is sent again.

use super::refusal::{Refusal, refuse};
use crate::{
    codec,
    row_store::{CopiedRange, RowCopy, RowStore},
};
use afdg_proto::pb::internal::PeerObstacle;
use afdg_proto::pb::internal::{CopiedRows, CopyRowsRequest};
use afdg_runtime::{Blocking, blocking};
use afdg_types::{
    RateLimiter, RowsError,
    planted::{Bug, planted},
};
use bytes::Bytes;
use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::time::{Instant, sleep};
use tonic::Status;

/// Target size of one part.
pub(super) const PART_BYTES: usize = 1024 * 1024;
/// Maximum number of small parts that one blocking task reads or writes. Scattered changes make thousands of parts, and on a
/// busy machine each task can wait milliseconds for its thread.
pub(super) const BATCH_PARTS_MAX: usize = 256;
/// A copy whose receiver does not continue it for this long is discarded.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// The log is kept for this long after a copy is complete, so that the receiver can get the following entries.
fn log_kept() -> Duration {
    Duration::from_secs(if cfg!(test) || afdg_types::planted::simulating() { 3 } else { 20 })
}
/// Maximum number of copies that a server sends at the same time.
const COPIES_MAX: usize = 64;
/// Maximum number of parts in one stream. The receiver then continues with a new request, which confirms them. Parts with
/// changed rows can be tiny, so a busy group can have very many.
const STREAM_PARTS_MAX: usize = if cfg!(test) { 64 } else { 32_768 };
/// Default rate at which a server sends copies, over all groups.
const BYTES_PER_S_DEFAULT: u64 = 32 * 1024 * 1024;

/// By group and receiving server.
type Copies = HashMap<(u64, u64), Arc<Mutex<CopyOut>>>;

/// The copies that a server sends, by group and receiver. Cheap to clone.
#[derive(Clone)]
pub struct CopiesOut {
    copies: Arc<Mutex<Copies>>,
    rate: Arc<Rate>,
    threads: Arc<dyn Blocking>,
}

struct Rate {
    bytes_per_s: AtomicU64,
    limiter: tokio::sync::Mutex<RateLimiter>,
    start: Instant,
}

/// One copy.
struct CopyOut {
    /// `None` while parts are being read, and after the last part.
    rows: Option<RowCopy>,
    /// Mark of the copied rows, once the last round has begun.
    mark: Option<Bytes>,
    /// Number of parts whose arrival the receiver has confirmed.
    confirmed: u64,
    /// The ranges of the parts after these. They are read again if the receiver has not got them.
    sent: Vec<(Bytes, Option<Bytes>)>,
    /// Number of the stream that sends the copy. A new stream takes over from a lost one.
    stream: u64,
    used_at: Instant,
    is_complete: bool,
}

/// Implements the planted bug [`Bug::SnapshotWithoutReplies`]: removes a region's replies, whose keys begin
/// with 0x30 to 0x32.
fn without_replies(mut range: CopiedRange) -> CopiedRange {
    range.rows.retain(|(key, _)| !matches!(key.first(), Some(0x30..=0x32)));
    range
}

enum Next {
    Parts(Vec<CopiedRows>),
    /// The receiver has all parts that it has asked for.
    End,
    /// The receiver has to confirm the parts before it gets more.
    Unconfirmed,
}

impl CopiesOut {
    pub fn new(threads: Arc<dyn Blocking>) -> Self {
        let rate = Rate {
            bytes_per_s: AtomicU64::new(BYTES_PER_S_DEFAULT),
            limiter: tokio::sync::Mutex::default(),
            start: Instant::now(),
        };
        Self { copies: Arc::default(), rate: Arc::new(rate), threads }
    }

    pub fn set_rate(&self, bytes_per_s: u64) {
        self.rate.bytes_per_s.store(bytes_per_s.max(1), Relaxed);
    }

    /// Returns `true` if a receiver needs the group's log from the present on.
    pub fn need_log(&self, group: u64) -> bool {
        let copies = self.copies.lock();
        copies.iter().filter(|((copied, _), _)| *copied == group).any(|(_, copy)| copy.lock().mark.is_some())
    }

    /// Waits until the rate limit allows to send `bytes`.
    pub async fn pace(&self, bytes: usize) {
        self.rate.wait(bytes).await;
    }

    /// Keeps a copy whose receiver is busy with the segments.
    pub fn prolong(&self, group: u64, receiver: u64) {
        if let Some(copy) = self.copies.lock().get(&(group, receiver)) {
            copy.lock().used_at = Instant::now();
        }
    }

    /// Discards the copies that nobody continues.
    pub fn discard_idle(&self) {
        self.copies.lock().retain(|_, copy| {
            let copy = copy.lock();
            copy.used_at.elapsed() < if copy.is_complete { log_kept() } else { IDLE_MAX }
        });
    }

    /// Starts or continues the copy of `rows` for a receiver. Returns its parts.
    pub fn send(
        &self,
        request: &CopyRowsRequest,
        rows: &Arc<RowStore>,
    ) -> Result<impl Stream<Item = Result<CopiedRows, Status>> + Send + 'static, Status> {
        let (copy, stream) = self.open(request, rows).map_err(refuse)?;
        let (this, complete) = (self.clone(), request.complete);
        let batches = futures::stream::unfold(Some(copy), move |copy| {
            let this = this.clone();
            async move {
                let copy = copy?;
                match this.next(&copy, stream, complete).await {
                    Ok(Next::Parts(parts)) => {
                        let is_last = parts.iter().any(|part| !part.meta.is_empty());
                        Some((parts.into_iter().map(Ok).collect(), (!is_last).then_some(copy)))
                    }
                    Ok(Next::End) => None,
                    Ok(Next::Unconfirmed) => {
                        Some((vec![Err(Status::unavailable("continue the copy with a new request"))], None))
                    }
                    Err(error) => {
                        tracing::warn!(%error, "rows could not be copied to another server");
                        Some((vec![Err(refuse(error.to_string()))], None))
                    }
                }
            }
        });
        Ok(batches.flat_map(futures::stream::iter))
    }

    /// Returns the copy, and the number of the stream that sends it from now on.
    fn open(
        &self,
        request: &CopyRowsRequest,
        rows: &Arc<RowStore>,
    ) -> Result<(Arc<Mutex<CopyOut>>, u64), Refusal> {
        let mut copies = self.copies.lock();
        let key = (request.group, request.receiver);
        if request.received > 0 {
            let copy = copies.get(&key).ok_or_else(unknown_copy)?;
            let stream = copy.lock().continue_after(request.received)?;
            return Ok((Arc::clone(copy), stream));
        }
        copies.remove(&key);
        if copies.len() >= COPIES_MAX {
            return Err(format!("this server sends {COPIES_MAX} copies already").into());
        }
        let copy = Arc::new(Mutex::new(CopyOut {
            rows: Some(rows.begin_copy()),
            mark: None,
            confirmed: 0,
            sent: Vec::new(),
            stream: 0,
            used_at: Instant::now(),
            is_complete: false,
        }));
        copies.insert(key, Arc::clone(&copy));
        Ok((copy, 0))
    }

    async fn next(&self, copy: &Arc<Mutex<CopyOut>>, stream: u64, complete: bool) -> Result<Next, RowsError> {
        loop {
            let rows = {
                let mut copy = copy.lock();
                copy.used_at = Instant::now();
                if copy.sent.len() >= STREAM_PARTS_MAX {
                    return Ok(Next::Unconfirmed);
                }
                if copy.stream == stream { copy.rows.take() } else { None }
            };
            // Another stream has taken over.
            let Some(rows) = rows else { return Ok(Next::End) };
            // Returns the rows to the copy even if this stream is dropped meanwhile.
            let reading = Arc::clone(copy);
            let read = blocking(&self.threads, move || read_parts(&reading, rows));
            let (parts, is_last_round) = read.await.map_err(|error| RowsError(error.to_string()))??;
            if !parts.is_empty() {
                if !is_last_round {
                    self.rate.wait(parts.iter().map(|part| part.range.len()).sum()).await;
                }
                return Ok(Next::Parts(parts));
            }
            let mut copy = copy.lock();
            let rows = if copy.stream == stream { copy.rows.take() } else { None };
            let Some(mut rows) = rows else { return Ok(Next::End) };
            if let Some(meta) = copy.mark.clone() {
                // Drops the rows, and with them the snapshot.
                copy.is_complete = true;
                let part = copy.parts() + 1;
                return Ok(Next::Parts(vec![CopiedRows { part, meta, ..CopiedRows::default() }]));
            }
            if complete {
                let mark = rows.begin_last()?;
                copy.mark = Some(mark.ok_or_else(|| RowsError("nothing was applied here yet".to_owned()))?);
            }
            copy.rows = Some(rows);
            if !complete {
                return Ok(Next::End);
            }
        }
    }
}

/// Reads the next parts, which have about [`PART_BYTES`] in all, and returns `rows` to the copy. Returns the parts, and
/// whether they belong to the last round. Blocks.
fn read_parts(copy: &Mutex<CopyOut>, mut rows: RowCopy) -> Result<(Vec<CopiedRows>, bool), RowsError> {
    let parts_max = BATCH_PARTS_MAX.min(STREAM_PARTS_MAX - copy.lock().sent.len());
    let (mut ranges, mut bytes) = (Vec::new(), 0);
    while ranges.len() < parts_max
        && bytes < PART_BYTES
        && let Some(range) = rows.next_range(PART_BYTES - bytes)?
    {
        let range = if planted(Bug::SnapshotWithoutReplies) { without_replies(range) } else { range };
        let encoded = codec::encode_range(&range);
        bytes += encoded.len();
        ranges.push(((range.from, range.to), crc32c::crc32c(&encoded), encoded));
    }
    let mut copy = copy.lock();
    copy.rows = Some(rows);
    let parts = ranges.into_iter().map(|(keys, checksum, range)| {
        copy.sent.push(keys);
        CopiedRows { part: copy.parts(), range, checksum, meta: Bytes::new() }
    });
    Ok((parts.collect(), copy.mark.is_some()))
}

fn unknown_copy() -> Refusal {
    Refusal::new(PeerObstacle::UnknownCopy, "this server has no such copy any more")
}

impl CopyOut {
    /// Returns the number of parts sent so far.
    fn parts(&self) -> u64 {
        self.confirmed + self.sent.len() as u64
    }

    /// Forgets the first `received` parts, and repeats the ranges of all others. Returns the number of the new stream. An
    /// error changes nothing.
    fn continue_after(&mut self, received: u64) -> Result<u64, Refusal> {
        if !(self.confirmed..=self.parts()).contains(&received) || self.is_complete {
            return Err(unknown_copy());
        }
        // While a lost stream still reads a part, the copy can't continue.
        let rows = self.rows.as_mut().ok_or("the copy is busy; try again")?;
        let lost = self.sent.drain(..).skip((received - self.confirmed) as usize);
        lost.for_each(|(from, to)| rows.repeat(from, to));
        (self.confirmed, self.used_at) = (received, Instant::now());
        self.stream += 1;
        Ok(self.stream)
    }
}

impl Rate {
    /// Waits until `bytes` may be sent.
    ///
    /// Requests queue for the lock, and take their permit after the wait. So a cancelled request uses none of the rate.
    async fn wait(&self, bytes: usize) {
        let mut limiter = self.limiter.lock().await;
        let now = self.start.elapsed();
        let wait = limiter.wait(now, Duration::ZERO);
        if !wait.is_zero() {
            sleep(wait).await;
        }
        let nanos = (bytes as u128 * 1_000_000_000 / u128::from(self.bytes_per_s.load(Relaxed))) as u64;
        limiter.take(now, Duration::from_nanos(nanos));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::row_store::{CheckpointStore, MemoryStore};
    use afdg_runtime::TokioBlocking;
    use afdg_types::Rows;
    use std::collections::BTreeMap;
    use tokio::time::timeout;

    /// A copy and its receiver.
    struct Copied {
        copies: CopiesOut,
        source: Arc<RowStore>,
        rows: BTreeMap<Bytes, Bytes>,
        received: u64,
    }

    impl Copied {
        /// Receives the first round of a copy. Then adds `rows` rows, each of which becomes a part.
        async fn with_changes(rows: usize) -> Self {
            let source = Arc::new(RowStore::open(MemoryStore::default().tree(1).unwrap()).unwrap());
            let gap = |number| (Bytes::from(format!("{number:04} gap")), Some(vec![0; 5_000].into()));
            source.write((0..rows).map(gap).collect(), "mark".into());
            let copies = CopiesOut::new(Arc::new(TokioBlocking));
            let mut copied = Self { copies, source, rows: BTreeMap::new(), received: 0 };
            let [Ok(first)] = &copied.request(false).await[..] else { panic!("expected one part") };
            codec::decode_range(&first.range).unwrap().replace_in(&mut copied.rows);
            copied.received = 1;
            let row = |number| (Bytes::from(format!("{number:04}")), Some("value".into()));
            copied.source.write((0..rows).map(row).collect(), "mark".into());
            copied
        }

        async fn request(&self, complete: bool) -> Vec<Result<CopiedRows, Status>> {
            let request = CopyRowsRequest { received: self.received, complete, ..CopyRowsRequest::default() };
            self.copies.send(&request, &self.source).unwrap().collect().await
        }

        fn sender(&self) -> Arc<Mutex<CopyOut>> {
            Arc::clone(&self.copies.copies.lock()[&(0, 0)])
        }

        /// Receives the rest, and checks that no row is missing.
        async fn complete(mut self) {
            loop {
                for part in self.request(true).await {
                    assert!(self.sender().lock().sent.len() <= STREAM_PARTS_MAX);
                    match part {
                        Ok(part) if part.meta.is_empty() => {
                            self.received += 1;
                            assert_eq!(part.part, self.received);
                            codec::decode_range(&part.range).unwrap().replace_in(&mut self.rows);
                        }
                        Ok(_) => {
                            let expected = self.source.scan(b"", None, usize::MAX).unwrap();
                            return assert_eq!(Vec::from_iter(self.rows), expected);
                        }
                        Err(status) => assert_eq!(status.code(), tonic::Code::Unavailable),
                    }
                }
            }
        }
    }

    #[tokio::test]
    async fn a_copy_with_many_parts_remembers_only_the_unconfirmed_ones() {
        Copied::with_changes(2 * STREAM_PARTS_MAX + 1).await.complete().await;
    }

    #[derive(Default)]
    struct CountingThreads(AtomicU64);

    #[async_trait::async_trait]
    impl Blocking for CountingThreads {
        async fn run(&self, work: Box<dyn FnOnce() + Send>) -> std::io::Result<()> {
            self.0.fetch_add(1, Relaxed);
            TokioBlocking.run(work).await
        }
    }

    #[tokio::test]
    async fn small_parts_share_a_change_of_threads() {
        let mut copied = Copied::with_changes(2 * STREAM_PARTS_MAX + 1).await;
        let threads = Arc::new(CountingThreads::default());
        copied.copies.threads = threads.clone();
        copied.complete().await;
        // One for each of three streams, and one each to find the end of the first and of the last round.
        assert_eq!(threads.0.load(Relaxed), 5);
    }

    #[tokio::test]
    async fn lost_parts_are_repeated_although_the_copy_was_busy_at_first() {
        let copied = Copied::with_changes(2 * STREAM_PARTS_MAX).await;
        let _lost = copied.request(true).await;
        let sender = copied.sender();
        let being_read = sender.lock().rows.take();
        assert!(sender.lock().continue_after(copied.received).is_err());
        sender.lock().rows = being_read;
        copied.complete().await;
    }

    #[tokio::test]
    async fn a_copy_continues_after_its_stream_was_dropped_during_a_read() {
        let copied = Copied::with_changes(2 * STREAM_PARTS_MAX).await;
        let request = CopyRowsRequest { received: 1, complete: true, ..CopyRowsRequest::default() };
        let mut stream = Box::pin(copied.copies.send(&request, &copied.source).unwrap());
        while let Some(Some(Ok(_))) = futures::FutureExt::now_or_never(stream.next()) {}
        drop(stream);
        let sender = copied.sender();
        let returned = async {
            while sender.lock().rows.is_none() {
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(Duration::from_secs(60), returned).await.unwrap();
        copied.complete().await;
    }

    #[tokio::test(start_paused = true)]
    async fn cancelled_requests_do_not_delay_later_ones() {
        let copies = CopiesOut::new(Arc::new(TokioBlocking));
        copies.set_rate(1);
        copies.pace(10).await;
        for _ in 0..5 {
            assert!(timeout(Duration::from_secs(1), copies.pace(10)).await.is_err());
        }
        assert!(timeout(Duration::from_secs(6), copies.pace(10)).await.is_ok());
    }
}
