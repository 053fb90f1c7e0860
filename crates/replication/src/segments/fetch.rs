//! Copies segments from a peer.
//!
//! The segments are copied before the peer's rows are installed, so a replica that has the rows is complete. The copy
//! works in rounds. Each round lists the peer's segments and fetches the missing bytes. The last round takes its list from
//! the copied rows.

use super::{SegmentError, SegmentFiles, files::PART_BYTES, segment_file};
use crate::{
    DiskLevel, RowStore, TERMS_SKIPPED, codec,
    peers::{Client, Receiving},
    raft_types::LogId,
    row_store::CopiedRange,
};
use afdg_proto::pb::internal::{ListSegmentsRequest, ReadSegmentRequest, ReadSegmentResponse};
use afdg_types::segments::{self, Extent, SEGMENTS, SegmentId};
use bytes::Bytes;
use futures::{FutureExt, StreamExt, TryStreamExt};
use std::{collections::BTreeMap, io, sync::Arc, time::Duration};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, timeout},
};
use tonic::{Response, Status};

/// Timeout for one request, which may wait for the peer's rate limit.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of segments of a group that are fetched at the same time.
const FETCHES_MAX: usize = 4;
/// The copy has caught up after a round that has fetched at most this much.
const LAST_BYTES_MAX: u64 = 16 << 20;
/// Maximum number of rounds, for segments that grow as fast as they are copied.
const ROUNDS_MAX: usize = 16;
/// Time after which a copy that has caught up needs another round.
const CAUGHT_UP_FOR: Duration = Duration::from_secs(10);
/// A copy of up to this size may use the disk's reserve, as entries do.
const RESERVE_USED_BYTES_MAX: u64 = 1 << 20;
/// Delay of a refusal for lack of space. The leader asks again immediately, and each attempt lists all segments.
const FULL_DISK_PAUSE: Duration = Duration::from_secs(1);

type Extents = BTreeMap<SegmentId, Extent>;

/// The segments of a copy that is being received. The fetched bytes outlive it, so the next copy continues with them.
pub struct SegmentsIn {
    source: Source,
    own_rows: Arc<RowStore>,
    files: Arc<SegmentFiles>,
    /// The segments of the current round, and the number of bytes that they lacked at its start.
    round: Option<(Extents, u64)>,
    rounds: usize,
    caught_up_at: Option<Instant>,
    /// The rows of segments that were received so far.
    received: BTreeMap<Bytes, Bytes>,
}

impl SegmentsIn {
    /// Returns `None` if the rows have no files.
    pub fn new(receiving: &Receiving, group: u64, from: u64, own_rows: &Arc<RowStore>) -> Option<Self> {
        Some(Self {
            source: Source::new(receiving, group, from),
            own_rows: Arc::clone(own_rows),
            files: Arc::clone(own_rows.segments()?),
            round: None,
            rounds: 0,
            caught_up_at: None,
            received: BTreeMap::new(),
        })
    }

    /// Returns the part of a range of copied rows that [`Self::note_rows`] needs.
    pub fn rows_of(range: &CopiedRange) -> CopiedRange {
        let rows = range.rows.iter().filter(|(key, _)| key.first() == Some(&SEGMENTS));
        // Copied, because they are slices of a large buffer.
        let rows = rows.map(|(key, value)| (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
        CopiedRange { from: range.from.clone(), to: range.to.clone(), rows: rows.collect() }
    }

    pub fn note_rows(&mut self, range: CopiedRange) {
        range.replace_in(&mut self.received);
    }

    /// Fetches all bytes except for the newest ones. Stops at `until`, and continues with the next call.
    pub async fn prepare(&mut self, until: Instant) -> io::Result<()> {
        while self.caught_up_at.is_none_or(|at| at.elapsed() > CAUGHT_UP_FOR) {
            let (listed, lacking) = match self.round.take() {
                Some(round) => round,
                None => self.begin_round().await?,
            };
            self.check_space(&listed, lacking).await?;
            self.fetch_all(&listed, Some(until)).await?;
            if Instant::now() >= until {
                self.round = Some((listed, lacking));
                break;
            }
            // Later rounds fetch what was written meanwhile. With a limit below the rate of writes, they would never end.
            self.source.is_paced = false;
            self.rounds += 1;
            if lacking <= LAST_BYTES_MAX || self.rounds >= ROUNDS_MAX {
                self.caught_up_at = Some(Instant::now());
            }
        }
        Ok(())
    }

    /// Fetches the rest, after all rows were received.
    pub async fn complete(&self) -> io::Result<()> {
        let listed = segments::list(&self.received, None, usize::MAX).map_err(io::Error::other)?;
        self.fetch_all(&listed.into_iter().collect(), None).await
    }

    /// Fails if a large copy would use the disk's reserve, which the server's other groups need.
    async fn check_space(&self, listed: &Extents, lacking_max: u64) -> io::Result<()> {
        let space = &self.source.receiving.disk_space;
        let room = space.free_bytes().saturating_sub(space.reserved_bytes());
        let fits = |bytes: u64| space.total_bytes() == 0 || bytes <= room.max(RESERVE_USED_BYTES_MAX);
        if fits(lacking_max) && !space.is_short() {
            return Ok(());
        }
        self.source.discard_deleted(&self.files, &self.own_rows).await?;
        let mut lacking = 0u64;
        for (id, wanted) in listed {
            lacking = lacking.saturating_add(wanted.bytes.saturating_sub(self.files.length(*id).await?));
        }
        if fits(lacking) {
            return Ok(());
        }
        sleep(FULL_DISK_PAUSE).await;
        Err(io::Error::new(
            io::ErrorKind::StorageFull,
            "the records of topics don't fit on this server's disk; enlarge it, or retain less",
        ))
    }

    async fn begin_round(&self) -> io::Result<(Extents, u64)> {
        let (listed, _) = self.source.list().await?;
        self.files.ledger().retain_copied(&listed);
        let mut lacking = 0u64;
        for (id, wanted) in &listed {
            lacking = lacking.saturating_add(wanted.bytes.saturating_sub(self.known(*id)?.bytes));
        }
        Ok((listed, lacking))
    }

    async fn fetch_all(&self, listed: &Extents, until: Option<Instant>) -> io::Result<()> {
        let fetch = |(id, wanted): (SegmentId, Extent)| {
            self.fetch(id, wanted, until).map(move |fetched| match fetched {
                // Retention continues during the copy.
                Err(error) if until.is_some() && error.kind() == io::ErrorKind::NotFound => Ok(()),
                fetched => fetched,
            })
        };
        futures::stream::iter(listed.clone()).map(Ok).try_for_each_concurrent(FETCHES_MAX, fetch).await
    }

    async fn fetch(&self, id: SegmentId, wanted: Extent, until: Option<Instant>) -> io::Result<()> {
        let (files, is_late) = (&self.files, || until.is_some_and(|until| Instant::now() >= until));
        files.continue_copy().await?;
        files.expect(id).await;
        let known = Some(self.known(id)?).filter(|known| known.bytes <= wanted.bytes).unwrap_or_default();
        if known == wanted || is_late() {
            return Ok(());
        }
        // The file may have more, from before a restart. The empty write includes these bytes in the next sync.
        let mut have = files.measure(id, known, wanted.bytes).await;
        files.write_fetched(id, 0, Bytes::new()).await?;
        while have.bytes < wanted.bytes {
            files.ledger().set_copied(id, Some(have));
            if is_late() {
                return Ok(());
            }
            let part = self.source.read(id, have.bytes, wanted.bytes).await?.content;
            files.write_fetched(id, have.bytes, part.clone()).await?;
            have = have.extended(&part);
        }
        if have != wanted {
            files.ledger().set_copied(id, None);
            self.source.replace(files, id, wanted, true).await?;
        }
        files.ledger().set_copied(id, Some(wanted));
        // One sync of gigabytes at the end would delay the log.
        if wanted.bytes - known.bytes >= PART_BYTES {
            let files = Arc::clone(files);
            // A separate task, so that a failure is noticed even if the copy is cancelled.
            tokio::spawn(async move { files.sync().await }).await??;
        }
        Ok(())
    }

    /// Returns the beginning of a segment that needs neither fetching nor reading.
    fn known(&self, id: SegmentId) -> io::Result<Extent> {
        let own = self.own(id)?;
        Ok(self.files.ledger().copied(id).filter(|copied| copied.bytes >= own.bytes).unwrap_or(own))
    }

    /// Returns the part of a segment that this replica has applied. Rows that were never compared with the files, because
    /// the replica can't start with them, don't count.
    fn own(&self, id: SegmentId) -> io::Result<Extent> {
        let own = segments::get(&*self.own_rows, id).map_err(io::Error::other)?;
        Ok(own.filter(|own| own.bytes <= self.files.ledger().applied(id)).unwrap_or_default())
    }
}

/// Returns the last entry that rows with this mark include.
fn applied_in(mark: &Bytes) -> io::Result<Option<LogId>> {
    Ok(if mark.is_empty() { None } else { codec::decode_mark(mark)?.0 })
}

/// A peer's replica of a group.
pub(super) struct Source {
    receiving: Receiving,
    group: u64,
    server: u64,
    /// The peer applies its rate limit for copies.
    is_paced: bool,
    /// The connection that has worked last. Separate from Raft's, so that large responses don't delay heartbeats.
    client: Mutex<Option<Client>>,
    /// Held while a whole segment is in memory.
    replacing: Mutex<()>,
}

impl Source {
    pub fn new(receiving: &Receiving, group: u64, server: u64) -> Self {
        Self {
            receiving: receiving.clone(),
            group,
            server,
            is_paced: true,
            client: Default::default(),
            replacing: Default::default(),
        }
    }

    /// Overwrites a file with the peer's. Verifies all bytes first, because the peer's file may be damaged too.
    ///
    /// If the peer's file is beyond repair, `accepts_damage` keeps the file as it is and schedules a repair.
    pub async fn replace(
        &self,
        files: &SegmentFiles,
        id: SegmentId,
        wanted: Extent,
        accepts_damage: bool,
    ) -> io::Result<()> {
        let _replacing = self.replacing.lock().await;
        let (mut have, mut parts, mut is_beyond_repair) = (Extent::default(), Vec::new(), false);
        while have.bytes < wanted.bytes {
            let part = self.read(id, have.bytes, wanted.bytes).await?;
            parts.push((have.bytes, part.content.clone()));
            (have, is_beyond_repair) = (have.extended(&part.content), part.is_beyond_repair);
        }
        if have != wanted {
            if accepts_damage && is_beyond_repair {
                return files.mark_damaged(id, 0..0).await;
            }
            self.send(ReadSegmentRequest { is_suspect: true, ..self.request(id) }).await?;
            let why = format!("the segment {} of server {} is damaged", segment_file(id), self.server);
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        for (position, part) in parts {
            files.write_fetched(id, position, part).await?;
        }
        Ok(())
    }

    /// Frees the files of segments that the peer has deleted, even if this replica's rows still have them.
    ///
    /// A replica with a full disk accepts neither entries nor copies, so retention would never reach it.
    pub async fn discard_deleted(&self, files: &SegmentFiles, own_rows: &RowStore) -> io::Result<()> {
        let own = segments::list(own_rows, None, usize::MAX).map_err(io::Error::other)?;
        let own_applied = applied_in(&own_rows.mark().unwrap_or_default())?;
        let (listed, applied) = self.list().await?;
        let recoveries = |id: Option<LogId>| id.map_or(0, |id| id.leader_id.term / TERMS_SKIPPED);
        // The survivor of a recovery has a later term, although it may lack entries of this replica.
        let is_ahead = applied >= own_applied && recoveries(applied) == recoveries(own_applied);
        let mut ledger = files.ledger();
        // A peer that is not ahead may never have created a segment.
        if is_ahead && applied.map(|id| id.index()) >= ledger.rebuilds_upto() {
            // A copy that is about to be installed may need the strays that it has fetched.
            let strays: Vec<_> =
                ledger.strays().into_iter().filter(|id| ledger.copied(*id).is_none()).collect();
            let all = own.into_iter().map(|(id, _)| id).chain(strays);
            all.filter(|id| !listed.contains_key(id)).for_each(|id| ledger.discard(id));
        }
        Ok(())
    }

    /// Returns the peer's segments, and an entry that all pages of the list include.
    async fn list(&self) -> io::Result<(Extents, Option<LogId>)> {
        let mut applied = Vec::new();
        let (mut listed, mut next) = (Extents::new(), Some(Bytes::new()));
        while let Some(from) = next {
            let request = ListSegmentsRequest { group: self.group, to: self.server, from };
            let page =
                self.call(request, |mut client, request| async move { client.list_segments(request).await });
            let page = page.await?;
            applied.push(applied_in(&page.meta)?);
            let page = codec::decode_range(&page.range)?;
            for (key, value) in &page.rows {
                listed.extend([segments::decode(key, value).map_err(io::Error::other)?]);
            }
            next = page.to;
        }
        Ok((listed, applied.into_iter().min().flatten()))
    }

    /// Returns the first part of a range. Fails with `NotFound` if the segment was deleted.
    async fn read(&self, id: SegmentId, position: u64, end: u64) -> io::Result<ReadSegmentResponse> {
        if self.receiving.disk_space.level() == DiskLevel::Exhausted {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "the disk of this server is full"));
        }
        let length = PART_BYTES.min(end - position);
        let part = self.send(ReadSegmentRequest { position, length, ..self.request(id) }).await?;
        if part.is_deleted {
            return Err(io::Error::new(io::ErrorKind::NotFound, SegmentError::Deleted));
        }
        if part.content.len() as u64 != length {
            return Err(io::Error::other(format!("{} bytes came instead of {length}", part.content.len())));
        }
        Ok(part)
    }

    fn request(&self, id: SegmentId) -> ReadSegmentRequest {
        ReadSegmentRequest {
            group: self.group,
            to: self.server,
            receiver: self.receiving.server_id,
            key: id.key(),
            is_paced: self.is_paced,
            ..ReadSegmentRequest::default()
        }
    }

    async fn send(&self, request: ReadSegmentRequest) -> io::Result<ReadSegmentResponse> {
        self.call(request, |mut client, request| async move { client.read_segment(request).await }).await
    }

    /// Sends a request on the last connection, or else to each address of the peer in turn.
    async fn call<Q: Clone, R, F>(&self, request: Q, send: fn(Client, Q) -> F) -> io::Result<R>
    where
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let known = self.client.lock().await.clone();
        let mut last = io::Error::other(format!("no address of server {} is known", self.server));
        for client in known.map_or_else(|| self.receiving.links.clients(self.server), |known| vec![known]) {
            last = match timeout(REQUEST_TIMEOUT, send(client.clone(), request.clone())).await {
                Ok(Ok(response)) => {
                    *self.client.lock().await = Some(client);
                    return Ok(response.into_inner());
                }
                Ok(Err(status)) => io::Error::other(status.message().to_owned()),
                Err(elapsed) => elapsed.into(),
            };
        }
        *self.client.lock().await = None;
        Err(last)
    }
}
