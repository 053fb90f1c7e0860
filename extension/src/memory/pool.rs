//! The pool of a port that speaks HTTP: gRPC, the HTTP port or the console.
//!
//! HTTP/2 offers no way to take back the bytes of a stalled stream. So when memory is short, the pool closes whole
//! connections. Their other calls get one [`SWEEP_EVERY`] to finish.

use super::{Account, Budget, PoolName, Share, account::Transfer};
use afdg_types::shares::ByCaller;
use bytes::Bytes;
use parking_lot::Mutex;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, btree_map::Entry},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// A connection is slow if it takes longer to transfer the requests and responses that wait for it.
pub(super) const TRANSFER_TIME_MAX: Duration = Duration::from_secs(10);
/// Interval of the search for slow connections.
pub(super) const SWEEP_EVERY: Duration = Duration::from_secs(1);
/// When memory is short, slow connections keep at most this fraction of the pool.
const SLOW_DIVISOR: usize = 8;

pub(crate) struct Pool {
    name: PoolName,
    budget: Budget,
    /// Set by a refusal, and cleared by the next sweep.
    has_refused: AtomicBool,
    connections: Mutex<Vec<Connection>>,
    /// The buffers that several responses refer to, each with the number of these.
    shared: Mutex<BTreeMap<BufferId, (usize, Share)>>,
    /// The bytes of each client that has only a share.
    held: Mutex<ByCaller<AtomicUsize>>,
}

/// The address and the length of a buffer.
pub(super) type BufferId = (usize, usize);

struct Connection {
    transfer: Weak<Transfer>,
    /// Makes the connection refuse new requests.
    closing: CancellationToken,
    /// Closes the connection at once.
    cut: CancellationToken,
    /// The value that [`Transfer::transferred`] has to reach, and the time at which it was set.
    goal: (u64, Instant),
    is_evicted: bool,
}

impl Pool {
    pub(crate) fn new(name: PoolName, bytes_max: usize) -> Arc<Self> {
        let (has_refused, connections, shared, held) = Default::default();
        Arc::new(Self { name, budget: Budget::new(bytes_max), has_refused, connections, shared, held })
    }

    /// Opens the account of a connection. An eviction cancels `closing`, and then `cut`.
    pub(crate) fn open_account(
        self: &Arc<Self>,
        closing: CancellationToken,
        cut: CancellationToken,
    ) -> Arc<Account> {
        let (account, goal) = (Account::new(Arc::clone(self)), (0, Instant::now()));
        let connection = Connection {
            transfer: Arc::downgrade(account.transfer()),
            closing,
            cut,
            goal,
            is_evicted: false,
        };
        self.connections.lock().push(connection);
        account
    }

    pub(crate) fn budget(&self) -> &Budget {
        &self.budget
    }

    pub(super) fn held_by(&self, holder: &str) -> Arc<AtomicUsize> {
        self.held.lock().get_or_insert_with(holder, AtomicUsize::default)
    }

    /// Evicts slow connections whenever memory is short. Never returns.
    pub(crate) async fn evict_slow_connections(self: Arc<Self>) {
        loop {
            tokio::time::sleep(SWEEP_EVERY).await;
            let evicted = self.sweep(Instant::now());
            if evicted > 0 {
                let pool = self.name.as_str();
                tracing::warn!(
                    pool,
                    connections = evicted,
                    "closing connections of slow clients, because memory is short"
                );
            }
        }
    }

    /// Counts `bytes` unless the pool would then have more than `level`.
    pub(super) fn add(&self, bytes: usize, level: usize) -> bool {
        self.budget.add(bytes, level) || self.refuse()
    }

    /// Like [`Pool::add`], but counts a buffer only once. Returns the id for [`Pool::remove_shared`].
    pub(super) fn add_shared(&self, buffer: &Bytes, level: usize) -> Option<BufferId> {
        let id = (buffer.as_ptr().addr(), buffer.len());
        match self.shared.lock().entry(id) {
            Entry::Occupied(mut known) => known.get_mut().0 += 1,
            Entry::Vacant(new) => {
                let mut share = self.budget.share();
                (share.grow_up_to(buffer.len(), level) || self.refuse()).then_some(())?;
                new.insert((1, share));
            }
        }
        Some(id)
    }

    pub(super) fn remove_shared(&self, id: BufferId) {
        if let Entry::Occupied(mut known) = self.shared.lock().entry(id) {
            known.get_mut().0 -= 1;
            if known.get().0 == 0 {
                known.remove();
            }
        }
    }

    /// Records a refusal, and returns `false`.
    fn refuse(&self) -> bool {
        self.has_refused.store(true, Relaxed);
        false
    }

    /// Returns the number of newly evicted connections. Those that hold the most come first.
    fn sweep(&self, now: Instant) -> usize {
        let mut connections = self.connections.lock();
        connections.retain(|connection| connection.transfer.strong_count() > 0);
        let mut slow: Vec<_> =
            connections.iter_mut().filter_map(|one| Some((one.check(now)?, one))).collect();
        let bytes_max = self.budget.bytes_max();
        if !self.has_refused.swap(false, Relaxed) && self.budget.used() <= bytes_max / 2 {
            return 0;
        }
        slow.sort_by_key(|(bytes, _)| Reverse(*bytes));
        let (mut held, mut evicted) = (slow.iter().map(|(bytes, _)| bytes).sum::<usize>(), 0);
        for (bytes, connection) in slow {
            if held <= bytes_max / SLOW_DIVISOR {
                break;
            }
            connection.is_evicted = true;
            connection.closing.cancel();
            (held, evicted) = (held - bytes, evicted + 1);
        }
        evicted
    }
}

impl Connection {
    /// Returns the bytes that wait for a slow connection. Cuts a connection that the previous sweep has evicted.
    fn check(&mut self, now: Instant) -> Option<usize> {
        if self.is_evicted {
            self.cut.cancel();
            return None;
        }
        let transfer = self.transfer.upgrade()?;
        let (transferred, waiting) = (transfer.transferred(), transfer.waiting());
        if transferred >= self.goal.0 || waiting == 0 {
            self.goal = (transferred + waiting as u64, now);
        }
        (now >= self.goal.1 + TRANSFER_TIME_MAX).then_some(waiting)
    }
}
