//! The state of one limit, and the rules by which it grants permits.
//!
//! A limit stores no queue. It has the last report of each node, and merges their oldest waiting actions.

use afdg_types::{
    limits::PERMIT_LEASE_MS,
    named_limits::{Actions, Description, Granted, LISTED_MAX, LimitedAction, Report, Settings},
    planted::{Bug, planted},
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A node reports at least this often while it has actions.
pub const REPORT_EVERY_MS: u64 = 2_000;
/// Other nodes may overtake the waiting actions of a node that has been silent for this long.
const OVERTAKEN_AFTER_MS: u64 = 2 * REPORT_EVERY_MS;
/// Most time that counts between two turns. Nodes can't report while the limit's own region is unavailable.
const STEP_MS_MAX: u64 = REPORT_EVERY_MS + 500;
/// A permit may be taken this late without delaying the following ones.
const CATCH_UP_US: u64 = 25_000;
/// Added to each period, for [`CATCH_UP_US`] and for the varying time between a permit and its request.
const MARGIN_US: u64 = 2 * CATCH_UP_US;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Limit {
    pub head: Head,
    pub sessions: BTreeMap<u64, Session>,
}

/// The settings and the clocks of a limit. The field names are stored, so don't rename them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    pub settings: Settings,
    /// The time of the last turn, milliseconds since the Unix epoch.
    turn_ms: u64,
    /// The time by which sessions expire.
    elapsed_ms: u64,
    /// When the rate allows the next permit, microseconds since the Unix epoch.
    next_us: u64,
}

/// The last report of one node. The field names are stored, so don't rename them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// Includes the permits that were granted in answer to it.
    report: Report,
    /// [`Head::elapsed_ms`] at the report.
    heard_ms: u64,
}

impl Session {
    /// A query can read a session that is newer than its head. It is then run again.
    fn silence_ms(&self, head: &Head) -> u64 {
        head.elapsed_ms.saturating_sub(self.heard_ms)
    }
}

impl Limit {
    /// Moves on to the time of a turn, and ends the sessions that have been silent for too long.
    pub fn advance(&mut self, now_ms: u64) {
        let (interval_us, head) = (self.interval_us(), &mut self.head);
        head.elapsed_ms += now_ms.saturating_sub(head.turn_ms).min(STEP_MS_MAX);
        head.turn_ms = now_ms;
        // The upper bound applies after the rate was raised, or the clock was set back.
        let now_us = now_ms * 1_000;
        head.next_us = head.next_us.clamp(now_us.saturating_sub(CATCH_UP_US), now_us + interval_us);
        self.sessions.retain(|_, session| session.silence_ms(head) <= PERMIT_LEASE_MS);
    }

    /// Takes a node's report, and grants the permits that are due to it.
    pub fn report(&mut self, id: u64, report: Report) -> Granted {
        if self.sessions.get(&id).is_some_and(|known| known.report.sequence >= report.sequence) {
            return Granted::default();
        }
        if report.running.count == 0 && report.waiting.count == 0 {
            self.sessions.remove(&id);
            return Granted::default();
        }
        if planted(Bug::PermitsPerNode) {
            self.sessions.clear();
        }
        self.sessions.insert(id, Session { report, heard_ms: self.head.elapsed_ms });
        let available = self.free().min(self.allowed_by_rate());
        let permits = self.queue().into_iter().take(available).filter(|owner| *owner == id).count();
        self.head.next_us += self.interval_us() * permits as u64;
        if let Some(Session { report: Report { running, waiting, .. }, .. }) = self.sessions.get_mut(&id) {
            for mut action in waiting.first.drain(..permits) {
                action.arrival.at_ms = self.head.turn_ms;
                running.first.push(action);
            }
            running.first.truncate(LISTED_MAX);
            running.count = running.count.saturating_add(permits as u32);
            waiting.count = waiting.count.saturating_sub(permits as u32);
        }
        Granted { permits: permits as u32, due_in_ms: self.due_in_ms(id) }
    }

    /// Returns [`Granted::due_in_ms`].
    pub fn due_in_ms(&self, id: u64) -> Option<u64> {
        let ahead =
            self.queue().iter().position(|owner| *owner == id).filter(|ahead| *ahead < self.free())?;
        if ahead < self.allowed_by_rate() {
            return Some(0);
        }
        (ahead == 0).then(|| self.head.next_us.saturating_sub(self.head.turn_ms * 1_000).div_ceil(1_000))
    }

    /// Describes the limit as of its last turn, or without actions if no node has reported for a long time.
    pub fn describe(&self, now_ms: u64) -> Description {
        if now_ms.saturating_sub(self.head.turn_ms) > PERMIT_LEASE_MS {
            return Description { settings: self.head.settings, ..Description::default() };
        }
        let merged = |part: fn(&Report) -> &Actions| {
            let parts = || self.sessions.values().map(|session| part(&session.report));
            let mut first: Vec<LimitedAction> = parts().flat_map(|part| part.first.clone()).collect();
            first.sort_by_key(|action| action.arrival);
            first.truncate(LISTED_MAX);
            Actions { count: parts().fold(0, |count, part| part.count.saturating_add(count)), first }
        };
        let (running, waiting) = (merged(|report| &report.running), merged(|report| &report.waiting));
        Description { settings: self.head.settings, running, waiting }
    }

    /// Returns the session of each known waiting action, in the order in which they are served.
    fn queue(&self) -> Vec<u64> {
        let is_heard = |session: &Session| session.silence_ms(&self.head) <= OVERTAKEN_AFTER_MS;
        let mut queue = Vec::new();
        for (id, session) in self.sessions.iter().filter(|(_, session)| is_heard(session)) {
            queue.extend(session.report.waiting.first.iter().map(|action| (action.arrival, *id)));
        }
        queue.sort_unstable();
        queue.into_iter().map(|(_, id)| id).collect()
    }

    /// Returns the number of further attempts that may run at once.
    fn free(&self) -> usize {
        let running = self.sessions.values().map(|session| session.report.running.count as usize).sum();
        match self.head.settings.at_once {
            0 => usize::MAX,
            at_once => (at_once as usize).saturating_sub(running),
        }
    }

    /// Returns the number of attempts that may begin now.
    fn allowed_by_rate(&self) -> usize {
        let late_us = (self.head.turn_ms * 1_000).checked_sub(self.head.next_us);
        late_us.map_or(0, |late_us| {
            late_us.checked_div(self.interval_us()).map_or(usize::MAX, |further| further as usize + 1)
        })
    }

    /// Returns the time between two permits. They are evenly spaced, so that no window of a provider has too many.
    fn interval_us(&self) -> u64 {
        let Settings { per_second, per_minute, .. } = self.head.settings;
        let rates = [(per_second, 1_000_000), (per_minute, 60_000_000)].into_iter();
        let limited = rates.filter(|(count, _)| *count > 0);
        limited.map(|(count, period_us)| (period_us + MARGIN_US).div_ceil(count.into())).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests;
