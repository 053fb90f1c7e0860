//! The time by which a group measures its timeouts.
//!
//! Members can't send heartbeats while the group's region is unavailable, so that time must not count against them. An
//! alarm ensures that an available group has a turn in every *step*. A longer gap between two turns is therefore an
//! outage or a jump of the wall clock, and most of it is left out.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Clock {
    elapsed_ms: u64,
    /// Wall-clock time of the last turn.
    turn_ms: u64,
    /// Wall-clock time of the alarm.
    alarm_ms: u64,
}

impl Clock {
    pub(crate) fn elapsed_ms(&self) -> u64 {
        self.elapsed_ms
    }

    /// Advances by the time since the last turn, and by one step at most.
    pub(crate) fn advance(&mut self, now_ms: u64, step_ms: u64) {
        let (gap_ms, tolerance_ms) = (now_ms.saturating_sub(self.turn_ms), step_ms / 4);
        // A part of an outage counts, so that timeouts also expire in a region whose alarms are always late.
        self.elapsed_ms += if gap_ms > step_ms + tolerance_ms { tolerance_ms } else { gap_ms.min(step_ms) };
        self.turn_ms = now_ms;
    }

    /// Returns the alarm's new time if it has to move. Turns postpone it, so it never fires in a busy group.
    pub(crate) fn move_alarm(&mut self, step_ms: u64) -> Option<u64> {
        if (step_ms / 2..=step_ms).contains(&self.alarm_ms.saturating_sub(self.turn_ms)) {
            return None;
        }
        self.alarm_ms = self.turn_ms + step_ms;
        Some(self.alarm_ms)
    }
}
