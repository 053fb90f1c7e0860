//! A node's last lines of handlers, in memory.

use crate::Clock;
use afdg_types::{AgentRef, MessageId};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};
use tracing::Level;

/// Maximum number of lines of all agent types together.
pub(super) const LINES_MAX: usize = 4_096;

/// An event that a handler has logged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HandlerLine {
    /// Milliseconds since the Unix epoch.
    pub at_ms: u64,
    pub level: Level,
    pub agent: AgentRef,
    /// The method as its type declares it.
    pub method: String,
    pub message_id: MessageId,
    /// The event's message and fields. May contain control characters.
    pub text: String,
}

/// The last lines of a node's handlers. Cheap to clone.
///
/// A full log evicts the oldest line of the type that has the most lines, so a flood of one type spares the others.
#[derive(Clone)]
pub struct HandlerLog(Arc<Shared>);

struct Shared {
    clock: Arc<dyn Clock>,
    lines: Mutex<Lines>,
}

#[derive(Default)]
struct Lines {
    /// Each line with its number, which orders the lines of different types.
    by_type: BTreeMap<String, VecDeque<(usize, HandlerLine)>>,
    /// Number of lines that were ever added.
    added: usize,
}

impl HandlerLog {
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self(Arc::new(Shared { clock, lines: Mutex::default() }))
    }

    /// Adds a line, and evicts another one if the log is full.
    pub fn push(&self, line: HandlerLine) {
        let mut lines = self.0.lines.lock();
        let number = lines.added;
        lines.added += 1;
        lines.by_type.entry(line.agent.agent_type().to_owned()).or_default().push_back((number, line));
        if number >= LINES_MAX
            && let Some(longest) = lines.by_type.values_mut().max_by_key(|of_type| of_type.len())
        {
            longest.pop_front();
        }
    }

    /// Returns the newest `limit` lines that match, oldest first.
    pub fn last(&self, limit: usize, matches: impl Fn(&HandlerLine) -> bool) -> Vec<HandlerLine> {
        let lines = self.0.lines.lock();
        let mut found: Vec<_> = lines.by_type.values().flatten().filter(|(_, line)| matches(line)).collect();
        found.sort_by_key(|(number, _)| *number);
        found[found.len().saturating_sub(limit)..].iter().map(|(_, line)| line.clone()).collect()
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.0.clock.now_ms()
    }
}
