//! Asks the source of a shift to stop. The target still decides: it refuses the slots, unless it has adopted them.

use crate::{CatalogState, Refusal, Reply};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InterruptShift {
    pub number: u64,
    pub reason: String,
    pub at_ms: u64,
}

impl InterruptShift {
    pub(crate) fn apply(self, state: &mut CatalogState, index: u64) -> Result<Reply, Refusal> {
        let Self { number, reason, at_ms } = self;
        let shift = state.shifts.iter().find(|shift| shift.number == number).ok_or(Refusal::Outdated)?;
        let action = format!("interrupt the shift from region {} to region {}", shift.from, shift.to);
        if !state.interrupted.insert(number) {
            return Err(Refusal::Outdated);
        }
        Ok(state.audit_own(index, at_ms, action, reason))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, command::assert_frozen};

    #[test]
    fn stored_bytes_never_change() {
        let command = InterruptShift { number: 7, reason: "why".to_owned(), at_ms: 8 };
        assert_frozen(Command::InterruptShift(command), "0129070377687908");
    }
}
