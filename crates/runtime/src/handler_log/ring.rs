//! A node's last lines of handlers, in memory.

use super::filter::truncated;
use crate::Clock;
use afdg_types::{AgentRef, MessageId, Slot, SlotSet};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};
use tracing::Level;

/// Maximum number of lines of all agent types together.
pub(super) const LINES_MAX: usize = 4_096;

/// An event that a handler has logged, or a line that the worker of an app has printed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HandlerLine {
    /// Milliseconds since the Unix epoch.
    pub at_ms: u64,
    pub level: Level,
    /// `None` for a line of no turn.
    pub handling: Option<Handling>,
    /// `None` for the node's own program.
    pub release: Option<ReleaseName>,
    /// The event's message and fields. May contain control characters.
    pub text: String,
}

/// The message whose handler has logged a line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Handling {
    pub agent: AgentRef,
    /// The method as its type declares it.
    pub method: String,
    pub message_id: MessageId,
}

/// A release of an app.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReleaseName {
    pub app: Arc<str>,
    pub number: u32,
}

/// Keeps the lines that the workers of one release write outside of turns. Cheap to clone.
#[derive(Clone)]
pub struct ReleaseLog {
    log: HandlerLog,
    name: ReleaseName,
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

struct Lines {
    /// Each line with its number, which orders the lines of different types. An app's lines of no turn count as a type.
    by_type: BTreeMap<String, VecDeque<(u64, HandlerLine)>>,
    count: usize,
    /// Begins at the time in microseconds, so that the numbers of a restarted node are higher.
    last_number: u64,
}

impl HandlerLog {
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        let lines =
            Lines { by_type: BTreeMap::new(), count: 0, last_number: clock.now_ms().saturating_mul(1_000) };
        Self(Arc::new(Shared { clock, lines: Mutex::new(lines) }))
    }

    /// Adds a line, and evicts another one if the log is full.
    pub fn push(&self, line: HandlerLine) {
        let of_turn = line.handling.as_ref().map(|handling| handling.agent.agent_type());
        let group =
            of_turn.or(line.release.as_ref().map(|release| &*release.app)).unwrap_or_default().to_owned();
        let lines = &mut *self.0.lines.lock();
        lines.last_number += 1;
        lines.by_type.entry(group).or_default().push_back((lines.last_number, line));
        if lines.count < LINES_MAX {
            lines.count += 1;
        } else if let Some(longest) = lines.by_type.values_mut().max_by_key(|of_type| of_type.len()) {
            longest.pop_front();
        }
    }

    /// Removes an agent's lines.
    pub fn forget_agent(&self, agent: &AgentRef) {
        let lines = &mut *self.0.lines.lock();
        if let Some(of_type) = lines.by_type.get_mut(agent.agent_type()) {
            lines.count -= remove_lines(of_type, |other| other == agent);
        }
    }

    /// Removes the lines of all agents in these slots.
    pub fn forget_slots(&self, slots: &SlotSet) {
        let lines = &mut *self.0.lines.lock();
        for of_type in lines.by_type.values_mut() {
            lines.count -= remove_lines(of_type, |agent| slots.contains(Slot::of(agent)));
        }
    }

    /// Returns the newest `limit` lines that match, oldest first.
    pub fn last(&self, limit: usize, matches: impl Fn(&HandlerLine) -> bool) -> Vec<HandlerLine> {
        self.page(None, limit, matches).0
    }

    /// Like [`Self::last`], but with a position `after`, returns the oldest lines behind it. Also returns the position
    /// behind the result.
    pub fn page(
        &self,
        after: Option<u64>,
        limit: usize,
        matches: impl Fn(&HandlerLine) -> bool,
    ) -> (Vec<HandlerLine>, u64) {
        let lines = self.0.lines.lock();
        let all = lines.by_type.values().flatten();
        let mut found: Vec<_> = all.filter(|(number, line)| Some(*number) > after && matches(line)).collect();
        found.sort_by_key(|(number, _)| *number);
        let (page, position) = match found.get(limit).filter(|_| after.is_some()) {
            Some((next, _)) => (&found[..limit], next - 1),
            None => (&found[found.len().saturating_sub(limit)..], lines.last_number),
        };
        (page.iter().map(|(_, line)| line.clone()).collect(), position)
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.0.clock.now_ms()
    }
}

/// Returns the number of removed lines.
fn remove_lines(lines: &mut VecDeque<(u64, HandlerLine)>, is_removed: impl Fn(&AgentRef) -> bool) -> usize {
    let before = lines.len();
    lines.retain(|(_, line)| !line.handling.as_ref().is_some_and(|handling| is_removed(&handling.agent)));
    before - lines.len()
}

impl ReleaseLog {
    pub fn new(log: &HandlerLog, name: ReleaseName) -> Self {
        Self { log: log.clone(), name }
    }

    pub fn name(&self) -> &ReleaseName {
        &self.name
    }

    pub fn push(&self, level: Level, text: &str) {
        let (at_ms, release) = (self.log.now_ms(), Some(self.name.clone()));
        self.log.push(HandlerLine { at_ms, level, handling: None, release, text: truncated(text) });
    }
}
