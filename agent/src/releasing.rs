//! Runs the handlers that release their agent while they wait, and keeps those with many turns in memory meanwhile.
//!
//! Replaying a journal in each turn would cost time that grows with the square of its length. A kept handler is only a
//! cache: it continues if its message comes back with the very journal that it has left, and is replayed otherwise.

use crate::{
    host::{Turn, TurnFailure, TurnOutput, TurnView},
    journal::Journal,
};
use afdg_types::{AgentRef, MessageId};
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    future::poll_fn,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    task::Poll,
};

/// A handler with fewer turns is always replayed. That is cheap, and shows early if it is not deterministic.
const TURNS_MIN: u32 = 8;
/// Maximum number of kept handlers of one agent type.
const KEPT_MAX: usize = 1_024;
/// Maximum total size of their journals, which stands for the size of their variables.
const KEPT_BYTES_MAX: usize = 128 * 1024 * 1024;
/// After this time, a kept handler is evicted before any other. Its message has probably ended or moved.
const STALE_MS: u64 = 60 * 60 * 1_000;

/// A handler in progress, with its context.
pub(crate) struct Running {
    pub journal: Arc<Journal>,
    pub handler: BoxFuture<'static, Result<TurnOutput, TurnFailure>>,
    /// See [`Handlers::may_stay_in_memory`](crate::native::Handlers::may_stay_in_memory).
    pub may_stay: bool,
}

/// The suspended handlers of one agent type that are kept in memory.
#[derive(Default)]
pub(crate) struct Kept(Mutex<Handlers>);

#[derive(Default)]
struct Handlers {
    by_message: BTreeMap<MessageId, Suspended>,
    bytes: usize,
}

struct Suspended {
    running: Running,
    agent: AgentRef,
    /// The head of the journal, which has the digest of the rest.
    head: Bytes,
    turns: u32,
    bytes: usize,
    /// The time of its last turn, milliseconds since the Unix epoch.
    turn_ms: u64,
}

impl Kept {
    /// Runs a handler until it ends or releases its agent.
    pub async fn run(&self, mut running: Running, turn: &Turn) -> Result<TurnOutput, TurnFailure> {
        // A handler asks for its suspension only while it is polled, so this needs no waker.
        let suspended = poll_fn(|_| running.journal.take_output().map_or(Poll::Pending, Poll::Ready));
        let output = tokio::select! {
            biased;
            output = &mut running.handler => return output,
            output = suspended => output,
        };
        let (turns, moved_bytes) = running.journal.length();
        if let Some(suspension) =
            output.suspension.as_ref().filter(|_| turns >= TURNS_MIN && running.may_stay)
        {
            let (agent, head, turn_ms) = (turn.agent.clone(), suspension.journal.clone(), turn.now_ms);
            let bytes = moved_bytes + head.len();
            let suspended = Suspended { running, agent, head, turns, bytes, turn_ms };
            let evicted = self.0.lock().insert(turn.message_id, suspended);
            discard(evicted);
        }
        Ok(output)
    }

    /// Returns the handler that this turn continues, if it is kept.
    pub fn resume(&self, turn: &Turn, view: &Arc<dyn TurnView>) -> Option<Running> {
        let suspended = self.0.lock().remove(turn.message_id)?;
        if suspended.head != turn.request || suspended.agent != turn.agent {
            discard(vec![suspended]);
            return None;
        }
        suspended.running.journal.resume(turn.clone(), Arc::clone(view));
        Some(suspended.running)
    }
}

impl Handlers {
    /// Adds a handler, and returns those for which there is no room: stale ones, and then those with the fewest turns.
    fn insert(&mut self, id: MessageId, suspended: Suspended) -> Vec<Suspended> {
        let (mut evicted, now_ms) = (Vec::from_iter(self.remove(id)), suspended.turn_ms);
        self.bytes += suspended.bytes;
        self.by_message.insert(id, suspended);
        while self.by_message.len() > KEPT_MAX || self.bytes > KEPT_BYTES_MAX {
            let worth = |kept: &Suspended| (now_ms.saturating_sub(kept.turn_ms) < STALE_MS, kept.turns);
            let Some((&least, _)) = self.by_message.iter().min_by_key(|(_, kept)| worth(kept)) else { break };
            evicted.extend(self.remove(least));
        }
        evicted
    }

    fn remove(&mut self, id: MessageId) -> Option<Suspended> {
        self.by_message.remove(&id).inspect(|removed| self.bytes -= removed.bytes)
    }
}

/// Drops handlers. A panic in their destructors must not fail the turn that evicts them.
fn discard(handlers: Vec<Suspended>) {
    for handler in handlers {
        let _ = catch_unwind(AssertUnwindSafe(|| drop(handler)));
    }
}
