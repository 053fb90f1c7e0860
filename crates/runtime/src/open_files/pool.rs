//! The accepted connections of one audience.
//!
//! A full pool evicts its oldest connection that is not [established](afdg_types::Standing::establish). So connections
//! without credentials can't keep out a client, a server or a health check, whatever they send.

use super::connection::Socket;
use afdg_types::Standing;
use parking_lot::{Mutex, MutexGuard};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;

/// Minimum age of an evicted connection. Gives it time for its first request during a flood.
pub(super) const EVICTION_AGE_MIN: Duration = Duration::from_millis(50);
/// Minimum interval between warnings about a full pool.
const WARN_EVERY: Duration = Duration::from_secs(60);

pub(super) struct Pool {
    name: &'static str,
    connections_max: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Number of the next connection.
    next: u64,
    /// Connections by number, and thus by age. Established ones move to `established` when an eviction finds them.
    candidates: BTreeMap<u64, Candidate>,
    established: BTreeSet<u64>,
    dropped: u64,
    warned_at: Option<Instant>,
}

struct Candidate {
    accepted_at: Instant,
    standing: Standing,
    socket: Socket,
}

/// The decision about a new connection.
pub(super) enum Admission {
    Admitted(Permit),
    /// A connection can be evicted at this time.
    Wait(Instant),
    /// All connections are established.
    Refused,
}

/// Counts a connection in its pool until it is dropped.
pub(super) struct Permit {
    pool: Arc<Pool>,
    number: u64,
}

impl Pool {
    pub(super) fn new(name: &'static str, connections_max: usize) -> Arc<Self> {
        Arc::new(Self { name, connections_max, state: Mutex::default() })
    }

    pub(super) fn name(&self) -> &'static str {
        self.name
    }

    pub(super) fn connections_max(&self) -> usize {
        self.connections_max
    }

    pub(super) fn connections(&self) -> usize {
        self.state().connections()
    }

    /// Returns the number of connections that were evicted or refused.
    pub(super) fn dropped(&self) -> u64 {
        self.state().dropped
    }

    /// Admits a connection if there is room, if another one can be evicted, or if it `is_guaranteed`.
    pub(super) fn admit(
        self: &Arc<Self>,
        socket: &Socket,
        standing: &Standing,
        is_guaranteed: bool,
    ) -> Admission {
        let (mut state, now) = (self.state(), Instant::now());
        if state.connections() >= self.connections_max && !is_guaranteed {
            let evictable_at = state.oldest_candidate().map(|oldest| oldest.accepted_at + EVICTION_AGE_MIN);
            if let Some(at) = evictable_at.filter(|at| *at > now) {
                return Admission::Wait(at);
            }
            self.count_dropped(&mut state, now);
            match state.candidates.pop_first() {
                Some((_, oldest)) => oldest.socket.close(),
                None => return Admission::Refused,
            }
        }
        let number = state.next;
        state.next += 1;
        let candidate = Candidate { accepted_at: now, standing: standing.clone(), socket: socket.clone() };
        state.candidates.insert(number, candidate);
        Admission::Admitted(Permit { pool: Arc::clone(self), number })
    }

    fn count_dropped(&self, state: &mut State, now: Instant) {
        state.dropped += 1;
        if state.warned_at.is_none_or(|at| now >= at + WARN_EVERY) {
            state.warned_at = Some(now);
            tracing::warn!(
                port = self.name,
                connections_max = self.connections_max,
                dropped = state.dropped,
                "a port is full: connections of unknown callers are closed first, then new ones"
            );
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    fn connections(&self) -> usize {
        self.candidates.len() + self.established.len()
    }

    /// Moves established connections out of the way, and returns the oldest other one.
    fn oldest_candidate(&mut self) -> Option<&Candidate> {
        while let Some(oldest) = self.candidates.first_entry()
            && oldest.get().standing.is_established()
        {
            self.established.insert(oldest.remove_entry().0);
        }
        self.candidates.values().next()
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut state = self.pool.state();
        state.candidates.remove(&self.number);
        state.established.remove(&self.number);
    }
}
