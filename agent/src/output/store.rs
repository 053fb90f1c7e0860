//! The chunks of all outputs of a node.
//!
//! A chunk's *position* counts the chunks of the whole store. A cursor is the store's id and a position. So a cursor stays
//! valid while its output expires and begins again, and one from another node precedes all chunks.

use super::Chunk;
use crate::stream::Cursor;
use afdg_types::{
    AgentError, AgentRef, Code, RegionId, Slot, SlotSet,
    limits::{NODE_OUTPUT_BYTES_MAX, OUTPUT_BYTES_MAX, OUTPUT_KEPT_MS},
};
use bytes::Bytes;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::time::Instant;

/// A page takes no further chunk once it has this many, or this many bytes.
const PAGE_CHUNKS_MAX: usize = 256;
const PAGE_BYTES_TARGET: usize = 256 * 1024;
/// Memory of a chunk besides its value, with the spare capacity of its queue.
const CHUNK_OVERHEAD_BYTES: usize = 128;
/// Memory of an output besides its chunks, with the longest names.
const OUTPUT_OVERHEAD_BYTES: usize = 1_024;
const KEPT: Duration = Duration::from_millis(OUTPUT_KEPT_MS);
/// Replaces [`KEPT`] while the store is full.
const KEPT_WHEN_FULL: Duration = Duration::from_secs(1);

type OnChunk = Box<dyn Fn(RegionId, &AgentRef) + Send + Sync>;

/// The outputs of a node, or of a [`TestGrid`](crate::testing::TestGrid).
pub struct Outputs {
    id: u64,
    bytes_max: usize,
    on_chunk: OnChunk,
    state: Mutex<State>,
}

/// The outputs of one agent.
#[derive(Clone)]
pub struct AgentOutputs {
    all: Arc<Outputs>,
    region: RegionId,
    agent: AgentRef,
}

/// The attempt that has emitted a chunk.
pub(super) struct Source {
    action: String,
    ended: OnceLock<Instant>,
}

/// The chunks after a cursor, each with its own cursor.
#[derive(Default)]
pub(crate) struct Page {
    pub chunks: Vec<(String, Chunk<Bytes>)>,
    pub has_more: bool,
}

#[derive(Default)]
struct State {
    last_position: u64,
    queues: BTreeMap<(RegionId, AgentRef, String), Queue>,
    /// The memory of all queues.
    bytes: usize,
}

struct Queue {
    chunks: VecDeque<Kept>,
    bytes: usize,
    /// The position of the last chunk that was dropped for lack of room, or 0.
    lost_until: u64,
    lost_at: Option<Instant>,
}

struct Kept {
    position: u64,
    source: Arc<Source>,
    is_first: bool,
    value: Bytes,
}

impl Outputs {
    /// Creates a store. `id` must differ from that of other stores. `on_chunk` is called once a new chunk can be read.
    pub fn new(id: u64, on_chunk: impl Fn(RegionId, &AgentRef) + Send + Sync + 'static) -> Arc<Self> {
        Self::with_room(id, NODE_OUTPUT_BYTES_MAX, Box::new(on_chunk))
    }

    fn with_room(id: u64, bytes_max: usize, on_chunk: OnChunk) -> Arc<Self> {
        Arc::new(Self { id, bytes_max, on_chunk, state: Mutex::default() })
    }

    /// Returns the outputs of an agent.
    pub fn of(self: &Arc<Self>, region: RegionId, agent: AgentRef) -> AgentOutputs {
        AgentOutputs { all: Arc::clone(self), region, agent }
    }

    /// Drops the chunks of attempts that have ended long enough ago. To be called every few seconds.
    pub fn expire(&self) {
        self.state.lock().expire();
    }

    /// Drops the outputs of a region's agents outside these slots, because another leader may run newer attempts.
    pub fn keep_only(&self, region: RegionId, slots: &SlotSet) {
        let state = &mut *self.state.lock();
        state.queues.retain(|(of, agent, _), _| *of != region || slots.contains(Slot::of(agent)));
        // Counts the bytes again.
        state.retain(|_| true);
    }

    /// Returns the memory of all chunks.
    pub fn bytes(&self) -> usize {
        self.state.lock().bytes
    }

    /// Returns the position of a cursor.
    fn position_of(&self, cursor: &Cursor) -> Result<u64, AgentError> {
        let parts = cursor.as_str().split_once('-');
        match parts.map(|(id, position)| (u64::from_str_radix(id, 16), position.parse())) {
            Some((Ok(id), Ok(position))) => Ok(if id == self.id { position } else { 0 }),
            _ => {
                let text = format!(
                    "'{cursor}' is not a cursor of this stream; give the cursor of one of its messages, or none"
                );
                Err(AgentError::invalid("CURSOR_MALFORMED", text))
            }
        }
    }
}

impl AgentOutputs {
    /// Appends a chunk, and returns its position. `previous` is the position of the attempt's last chunk in this output.
    pub(super) fn push(&self, name: &str, source: &Arc<Source>, previous: Option<u64>, value: Bytes) -> u64 {
        let position = {
            let state = &mut *self.all.state.lock();
            state.last_position += 1;
            let position = state.last_position;
            let queue = state.queues.entry(self.key(name)).or_insert_with(|| {
                state.bytes += OUTPUT_OVERHEAD_BYTES;
                Queue { chunks: VecDeque::new(), bytes: OUTPUT_OVERHEAD_BYTES, lost_until: 0, lost_at: None }
            });
            state.bytes -= queue.bytes;
            // The whole queue may have been dropped since the attempt's last chunk.
            if let Some(previous) = previous.filter(|previous| queue.begins_after(*previous)) {
                queue.lost_until = queue.lost_until.max(previous);
            }
            queue.push(Kept { position, source: Arc::clone(source), is_first: previous.is_none(), value });
            state.bytes += queue.bytes;
            state.make_room(self.all.bytes_max);
            position
        };
        (self.all.on_chunk)(self.region, &self.agent);
        position
    }

    /// Returns the chunks after the cursor, or else from the oldest one on.
    pub(crate) fn page(&self, name: &str, cursor: Option<&Cursor>) -> Result<Page, AgentError> {
        let after = cursor.map(|cursor| self.all.position_of(cursor)).transpose()?;
        let (state, mut page) = (self.all.state.lock(), Page::default());
        let Some(queue) = state.queues.get(&self.key(name)) else { return Ok(page) };
        if after.is_some_and(|after| after < queue.lost_until) {
            let text = format!(
                "the output '{name}' has dropped chunks after this cursor, because the client is too far behind; \
                 start again without a cursor"
            );
            return Err(AgentError::new(Code::OutOfRange, "CURSOR_OUT_OF_RANGE", text));
        }
        let (first, mut bytes) = (queue.chunks.partition_point(|kept| Some(kept.position) <= after), 0);
        for Kept { position, source, is_first, value } in queue.chunks.range(first..) {
            page.has_more = page.chunks.len() >= PAGE_CHUNKS_MAX || bytes >= PAGE_BYTES_TARGET;
            if page.has_more {
                break;
            }
            bytes += value.len();
            let chunk = Chunk { value: value.clone(), action: source.action.clone(), is_first: *is_first };
            page.chunks.push((format!("{:x}-{position}", self.all.id), chunk));
        }
        Ok(page)
    }

    /// Drops all chunks of the agent.
    pub fn clear(&self) {
        let (state, first) = (&mut *self.all.state.lock(), self.key(""));
        let own = state.queues.range(&first..).map(|(key, _)| key);
        let own: Vec<_> = own.take_while(|key| (key.0, &key.1) == (first.0, &first.1)).cloned().collect();
        for key in own {
            state.bytes -= state.queues.remove(&key).map_or(0, |queue| queue.bytes);
        }
    }

    fn key(&self, name: &str) -> (RegionId, AgentRef, String) {
        (self.region, self.agent.clone(), name.to_owned())
    }
}

impl Source {
    pub fn new(action: &str) -> Self {
        Self { action: action.to_owned(), ended: OnceLock::new() }
    }

    pub fn action(&self) -> &str {
        &self.action
    }

    pub fn has_ended(&self) -> bool {
        self.ended.get().is_some()
    }

    fn has_ended_for(&self, time: Duration) -> bool {
        self.ended.get().is_some_and(|ended| ended.elapsed() >= time)
    }

    pub fn end(&self) {
        self.ended.get_or_init(Instant::now);
    }
}

impl State {
    /// Frees a quarter of the store if it is full: first ended attempts, and then the older half of the larger outputs.
    fn make_room(&mut self, bytes_max: usize) {
        if self.bytes <= bytes_max {
            return;
        }
        self.retain(|queue| {
            while queue.chunks.front().is_some_and(|kept| kept.source.has_ended_for(KEPT_WHEN_FULL)) {
                queue.shrink_to(queue.bytes - 1);
            }
            queue.chunks.shrink_to_fit();
            true
        });
        while self.bytes > bytes_max / 4 * 3 {
            let mean = self.bytes / self.queues.len();
            // Empty queues only tell of their loss, and are dropped once they are a large part of the store.
            let keeps_empty = mean > 2 * OUTPUT_OVERHEAD_BYTES;
            self.retain(|queue| {
                if queue.bytes >= mean {
                    queue.shrink_to(queue.bytes / 2);
                    queue.chunks.shrink_to_fit();
                }
                keeps_empty || !queue.chunks.is_empty()
            });
        }
    }

    fn expire(&mut self) {
        let is_over = |kept: &Kept| kept.source.has_ended_for(KEPT);
        self.retain(|queue| {
            if queue.chunks.front().is_some_and(is_over) {
                queue.chunks.retain(|kept| !is_over(kept));
                queue.chunks.shrink_to_fit();
                queue.bytes = OUTPUT_OVERHEAD_BYTES + queue.chunks.iter().map(Kept::bytes).sum::<usize>();
            }
            !queue.chunks.is_empty() || queue.lost_at.is_some_and(|at| at.elapsed() < KEPT)
        });
    }

    fn retain(&mut self, mut keep: impl FnMut(&mut Queue) -> bool) {
        self.queues.retain(|_, queue| keep(queue));
        self.bytes = self.queues.values().map(|queue| queue.bytes).sum();
    }
}

impl Queue {
    fn begins_after(&self, position: u64) -> bool {
        self.chunks.front().is_none_or(|first| first.position > position)
    }

    fn push(&mut self, chunk: Kept) {
        self.bytes += chunk.bytes();
        self.chunks.push_back(chunk);
        self.shrink_to(OUTPUT_BYTES_MAX);
    }

    fn shrink_to(&mut self, bytes_max: usize) {
        while self.bytes > bytes_max
            && let Some(oldest) = self.chunks.pop_front()
        {
            self.bytes -= oldest.bytes();
            self.lost_until = self.lost_until.max(oldest.position);
            self.lost_at = Some(Instant::now());
        }
    }
}

impl Kept {
    fn bytes(&self) -> usize {
        CHUNK_OVERHEAD_BYTES + self.value.len()
    }
}

#[cfg(test)]
mod tests;
