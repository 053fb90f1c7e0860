//! Decides where a turn runs after it has lost its worker, and when the turn itself is to blame.
//!
//! Many turns share a worker, so its end says little about each of them. A suspect therefore runs *alone*: in a spare
//! worker that executes one turn at a time. Only a loss there fails a turn.

use afdg_agent::host::TurnFailure;
use std::{fmt, time::Duration};

/// Losses after which a turn runs alone.
const SHARED_LOSSES_MAX: u32 = 2;

/// Why a worker has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The process has ended or has broken the protocol, as the text says.
    Exit(String),
    Hang(Duration),
    /// It has exceeded this many MiB.
    Memory(u64),
    /// The node no longer needs it.
    Retired,
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exit(how) => write!(f, "has ended ({how})"),
            Self::Hang(time) => write!(f, "was killed, because it was silent for {} ms", time.as_millis()),
            Self::Memory(mib) => write!(f, "was killed, because it took more than {mib} MiB of memory"),
            Self::Retired => f.write_str("is no longer needed"),
        }
    }
}

/// Why a run can't continue on its worker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Interruption {
    /// The worker has become unusable while none of the run's code was due.
    Unavailable,
    /// The worker is silent, and owes the run an answer.
    Stalled,
    /// The run would have kept a spare worker for long, and others do so already.
    Displaced,
    /// The run has reached an action on a spare worker without blocking it. The action has not begun.
    Cleared,
    /// The worker has ended while it owed the run an answer, or ran one of its actions.
    Lost(Cause),
}

/// The interruptions of one turn.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Losses {
    count: u32,
    is_alone: bool,
    was_cleared: bool,
}

impl Losses {
    /// The state of a message that has failed in this way before. It need not end shared workers again.
    pub const BLAMED: Self = Self { count: SHARED_LOSSES_MAX, is_alone: true, was_cleared: false };

    pub fn is_alone(self) -> bool {
        self.is_alone
    }

    /// Returns `true` if the turn returns to a shared worker for its actions. Most turns of a silent worker are innocent, and
    /// their actions would keep the spares from each other.
    pub fn is_on_trial(self) -> bool {
        self.is_alone && !self.was_cleared && self.count < SHARED_LOSSES_MAX
    }

    /// Lets the turn run alone without a loss, unless it has had its trial.
    pub fn suspect(&mut self) {
        self.is_alone |= !self.was_cleared;
    }

    /// Counts an interruption. Fails if the turn has caused it.
    pub fn add(&mut self, interruption: &Interruption) -> Result<(), TurnFailure> {
        let cause = match interruption {
            Interruption::Unavailable | Interruption::Displaced | Interruption::Lost(Cause::Retired) => {
                return Ok(());
            }
            Interruption::Cleared => {
                (self.is_alone, self.was_cleared) = (false, true);
                return Ok(());
            }
            // On another shared worker, the turn that blocks this one would delay everybody again.
            Interruption::Stalled => {
                (self.count, self.is_alone) = (self.count + 1, true);
                return Ok(());
            }
            Interruption::Lost(cause) => cause,
        };
        self.count += 1;
        let advice = match cause {
            Cause::Hang(_) => "; look for an endless loop or a blocking call, or raise --worker-hang-ms",
            Cause::Memory(_) => "; use less, or raise --worker-memory-mib",
            Cause::Exit(_) | Cause::Retired => "; the node's log has its last output",
        };
        // One loss of a spare worker proves nothing: whatever has frozen a shared worker may have frozen the spare too.
        if self.is_alone && self.count > SHARED_LOSSES_MAX {
            return Err(TurnFailure::Panicked(format!("a worker that ran only this turn {cause}{advice}")));
        }
        self.is_alone |= self.count >= SHARED_LOSSES_MAX;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_turn_that_runs_alone_is_blamed() {
        let course = |script: &str| -> String {
            let mut losses = Losses::default();
            let step = |letter| {
                let interruption = match letter {
                    'u' => Interruption::Unavailable,
                    'd' => Interruption::Displaced,
                    'c' => Interruption::Cleared,
                    's' => Interruption::Stalled,
                    'r' => Interruption::Lost(Cause::Retired),
                    'h' => Interruption::Lost(Cause::Hang(Duration::ZERO)),
                    _ => Interruption::Lost(Cause::Exit(String::new())),
                };
                match losses.add(&interruption) {
                    Err(_) => 'F',
                    Ok(()) if losses.is_on_trial() => 'T',
                    Ok(()) if losses.is_alone() => 'A',
                    Ok(()) => '.',
                }
            };
            script.chars().map(step).collect()
        };
        assert_eq!(course("xxx"), ".AF");
        assert_eq!(course("uuurrrx"), ".......");
        assert_eq!(course("shh"), "TAF");
        assert_eq!(course("sdddhh"), "TTTTAF");
        assert_eq!(course("scsh"), "T.AF");
        assert_eq!(course("sxux"), "TAAF");
        assert_eq!(course("hhh"), ".AF");
    }
}
