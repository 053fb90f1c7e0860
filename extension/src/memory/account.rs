//! Counts the bytes that one connection has reserved in its port's pool of memory.
//!
//! A reservation fails if it would fill the pool beyond a level:
//!
//! | | large | small |
//! | --- | --- | --- |
//! | request | 1/2 | 7/8 |
//! | response | 3/4 | all |
//!
//! So requests are refused before responses have to be dropped, and large messages leave room for small ones.

use super::{Pool, holding, pool::BufferId};
use afdg_types::{GridError, Reason};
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
        Arc::new(Self { pool, waiting: AtomicUsize::new(0), transferred: AtomicU64::new(0) })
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
        self.waiting.fetch_add(chunk.len(), Relaxed);
        Some(holding(chunk, Reference { account: Arc::clone(self), id }))
    }

    pub(super) fn waiting(&self) -> usize {
        self.waiting.load(Relaxed)
    }

    pub(super) fn transferred(&self) -> u64 {
        self.transferred.load(Relaxed)
    }

    /// Returns the use of the pool up to which a reservation of `bytes` succeeds.
    fn level(&self, purpose: Purpose, bytes: usize) -> usize {
        let bytes_max = self.pool.budget().bytes_max();
        let is_small = bytes <= SMALL_BYTES_MAX && self.waiting() <= bytes_max / CONNECTION_DIVISOR;
        let eighths = match (purpose, is_small) {
            (Purpose::Receiving | Purpose::Running, false) => 4,
            (Purpose::Unread | Purpose::ReceivingStream, false) => 6,
            (Purpose::Receiving | Purpose::Running, true) => 7,
            (Purpose::Unread | Purpose::ReceivingStream, true) => 8,
        };
        bytes_max / 8 * eighths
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
            account.waiting.fetch_add(bytes, Relaxed);
        }
        self.bytes += bytes;
        true
    }

    /// Marks a request as received. From now on, it waits for the grid.
    pub(crate) fn start_running(&mut self) {
        if std::mem::replace(&mut self.purpose, Purpose::Running) != Purpose::Running {
            self.account.end_wait(self.bytes);
        }
    }

    /// Releases all bytes.
    pub(crate) fn clear(&mut self) {
        let bytes = std::mem::take(&mut self.bytes);
        if bytes == 0 {
            return;
        }
        self.account.pool.budget().remove(bytes);
        if self.purpose != Purpose::Running {
            self.account.end_wait(bytes);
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
        self.account.end_wait(self.id.1);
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
