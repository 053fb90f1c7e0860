//! Counts the bytes that one connection has reserved in its port's pool of memory.
//!
//! A reservation fails if it would fill the pool beyond a level:
//!
//! | | large | small |
//! | --- | --- | --- |
//! | request | 1/2 | 7/8 |
//! | response | 3/4 | all |
//!
//! So requests are refused before responses have to be dropped, and large messages leave room for small ones. A client that
//! [holds much](holds_much) gets lower levels, so that the large requests of others still fit.

use super::{Pool, holding, pool::BufferId};
use crate::who::Holder;
use afdg_types::{
    GridError, Reason,
    shares::{beyond_share, holds_much, open_part},
};
use bytes::Bytes;
use std::sync::{
    Arc,
    atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
};

/// Counted for each request in addition to its messages: about half of its headers, its stream and its task. More would
/// let waiting reads keep out large requests.
pub(crate) const REQUEST_OVERHEAD_BYTES: usize = 4 * 1024;
/// The same for a further chunk of a response.
const CHUNK_OVERHEAD_BYTES: usize = 256;
/// Largest request or response that can use the part of a pool that is kept for small ones.
const SMALL_BYTES_MAX: usize = 64 * 1024;
/// If more than this fraction of the pool waits for one connection, all its messages count as large.
const CONNECTION_DIVISOR: usize = 16;
/// A smaller buffer is counted for each response, which needs no lock.
const SHARED_BYTES_MIN: usize = 4 * 1024;
const FULL_RETRY_AFTER_MS: u64 = 200;

pub(crate) struct Account {
    pool: Arc<Pool>,
    transfer: Arc<Transfer>,
    /// The client that has only a share of the pool, and the bytes that it holds on all of its connections.
    client: Option<(Holder, Arc<AtomicUsize>)>,
}

/// The progress of one connection.
#[derive(Default)]
pub(super) struct Transfer {
    /// Bytes that wait for the client to send or to read.
    waiting: AtomicUsize,
    /// Sum of the bytes that have stopped waiting.
    transferred: AtomicU64,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Purpose {
    /// A request that the client is still sending.
    Receiving,
    /// An incomplete message of a stream of requests. It has the level of a response, because its refusal ends the
    /// stream. So a `Pipe` whose own calls fill the pool gets a refusal for each further call instead.
    ReceivingStream,
    /// A request that waits for the grid. It does not make its connection slow.
    Running,
    /// A response that the client has not read.
    Unread,
}

/// Bytes of a pool. Released when dropped.
pub(crate) struct Reservation {
    account: Arc<Account>,
    purpose: Purpose,
    bytes: usize,
}

/// One response's reference to a shared buffer.
struct Reference {
    account: Arc<Account>,
    id: BufferId,
}

impl Account {
    /// Returns an account whose connection the pool can't evict. See [`Pool::open_account`].
    pub(crate) fn new(pool: Arc<Pool>) -> Arc<Self> {
        Arc::new(Self { pool, transfer: Arc::default(), client: None })
    }

    /// Returns the account for the requests of one client. Behind a proxy, a connection has many clients.
    pub(crate) fn of(self: &Arc<Self>, holder: Option<&Holder>) -> Arc<Self> {
        let Some(holder) = holder else { return Arc::clone(self) };
        let client = Some((Arc::clone(holder), self.pool.held_by(holder)));
        Arc::new(Self { pool: Arc::clone(&self.pool), transfer: Arc::clone(&self.transfer), client })
    }

    /// Returns the error for a request that does not fit. It has had no effect.
    pub(crate) fn full(&self) -> GridError {
        match self.heavy_client() {
            Some(holder) => beyond_share(holder, "this port's memory"),
            None => pool_is_full(),
        }
    }

    /// Returns an empty reservation.
    pub(crate) fn reservation(self: &Arc<Self>, purpose: Purpose) -> Reservation {
        Reservation { account: Arc::clone(self), purpose, bytes: 0 }
    }

    /// Returns `None` if the pool is too full.
    pub(crate) fn reserve(self: &Arc<Self>, purpose: Purpose, bytes: usize) -> Option<Reservation> {
        let mut reservation = self.reservation(purpose);
        reservation.grow(bytes).then_some(reservation)
    }

    /// Counts a response, or its first chunk, until the connection has written it.
    pub(crate) fn hold(self: &Arc<Self>, response: Bytes) -> Option<Bytes> {
        let reservation = self.reserve(Purpose::Unread, response.len() + REQUEST_OVERHEAD_BYTES)?;
        Some(holding(response, reservation))
    }

    /// Like [`Account::hold`], for a further chunk.
    pub(crate) fn hold_chunk(self: &Arc<Self>, chunk: Bytes) -> Option<Bytes> {
        let reservation = self.reserve(Purpose::Unread, chunk.len() + CHUNK_OVERHEAD_BYTES)?;
        Some(holding(chunk, reservation))
    }

    /// Like [`Account::hold_chunk`], for a chunk that many responses may share. The pool counts it once.
    pub(crate) fn hold_shared(self: &Arc<Self>, chunk: Bytes) -> Option<Bytes> {
        if chunk.len() < SHARED_BYTES_MIN {
            return self.hold_chunk(chunk);
        }
        let id = self.pool.add_shared(&chunk, self.level(Purpose::Unread, chunk.len()))?;
        self.transfer.waiting.fetch_add(chunk.len(), Relaxed);
        self.count(chunk.len());
        Some(holding(chunk, Reference { account: Arc::clone(self), id }))
    }

    pub(super) fn transfer(&self) -> &Arc<Transfer> {
        &self.transfer
    }

    /// Returns the client if it has to leave the rest of the pool to others.
    fn heavy_client(&self) -> Option<&Holder> {
        let ((holder, held), budget) = (self.client.as_ref()?, self.pool.budget());
        holds_much(held.load(Relaxed), budget.bytes_max().saturating_sub(budget.used())).then_some(holder)
    }

    /// Returns the use of the pool up to which a reservation of `bytes` succeeds.
    fn level(&self, purpose: Purpose, bytes: usize) -> usize {
        let bytes_max = self.pool.budget().bytes_max();
        let is_heavy = self.heavy_client().is_some();
        let is_small = !is_heavy
            && bytes <= SMALL_BYTES_MAX
            && self.transfer.waiting() <= bytes_max / CONNECTION_DIVISOR;
        let eighths = match (purpose, is_small) {
            (Purpose::Receiving | Purpose::Running, false) => 4,
            (Purpose::Unread | Purpose::ReceivingStream, false) => 6,
            (Purpose::Receiving | Purpose::Running, true) => 7,
            (Purpose::Unread | Purpose::ReceivingStream, true) => 8,
        };
        let level = bytes_max / 8 * eighths;
        // Large requests need the pool's use below one half, so a heavy client's responses must stay below that too.
        if is_heavy { open_part(level).min(bytes_max / 16 * 7) } else { level }
    }

    fn count(&self, bytes: usize) {
        self.client.iter().for_each(|(_, held)| _ = held.fetch_add(bytes, Relaxed));
    }

    fn uncount(&self, bytes: usize) {
        self.client.iter().for_each(|(_, held)| _ = held.fetch_sub(bytes, Relaxed));
    }
}

impl Transfer {
    pub(super) fn waiting(&self) -> usize {
        self.waiting.load(Relaxed)
    }

    pub(super) fn transferred(&self) -> u64 {
        self.transferred.load(Relaxed)
    }

    fn end_wait(&self, bytes: usize) {
        self.waiting.fetch_sub(bytes, Relaxed);
        self.transferred.fetch_add(bytes as u64, Relaxed);
    }
}

impl Reservation {
    /// Reserves more bytes. If the pool is too full, returns `false` and reserves nothing.
    pub(crate) fn grow(&mut self, bytes: usize) -> bool {
        let Self { account, purpose, .. } = self;
        if bytes > 0 && !account.pool.add(bytes, account.level(*purpose, self.bytes + bytes)) {
            return false;
        }
        if *purpose != Purpose::Running {
            account.transfer.waiting.fetch_add(bytes, Relaxed);
        }
        account.count(bytes);
        self.bytes += bytes;
        true
    }

    /// See [`Account::full`].
    pub(crate) fn full(&self) -> GridError {
        self.account.full()
    }

    /// Marks a request as received. From now on, it waits for the grid.
    pub(crate) fn start_running(&mut self) {
        if std::mem::replace(&mut self.purpose, Purpose::Running) != Purpose::Running {
            self.account.transfer.end_wait(self.bytes);
        }
    }

    /// Releases all bytes.
    pub(crate) fn clear(&mut self) {
        let bytes = std::mem::take(&mut self.bytes);
        if bytes == 0 {
            return;
        }
        self.account.pool.budget().remove(bytes);
        self.account.uncount(bytes);
        if self.purpose != Purpose::Running {
            self.account.transfer.end_wait(bytes);
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.clear();
    }
}

impl Drop for Reference {
    fn drop(&mut self) {
        self.account.pool.remove_shared(self.id);
        self.account.uncount(self.id.1);
        self.account.transfer.end_wait(self.id.1);
    }
}

/// Returns the error for a request that does not fit. It has had no effect.
pub(crate) fn pool_is_full() -> GridError {
    let text = "the requests and unread responses of clients fill this port's memory; try again later";
    GridError::new(Reason::Overloaded, text).retry_after_ms(FULL_RETRY_AFTER_MS)
}

/// Returns the error for a response that does not fit.
pub(crate) fn response_dropped() -> GridError {
    let text = "a response was dropped, because unread ones fill this port's memory; repeat the request with the same \
                idempotency key, cursor or resume token";
    GridError::new(Reason::OutcomeUnknown, text).retry_after_ms(FULL_RETRY_AFTER_MS)
}
