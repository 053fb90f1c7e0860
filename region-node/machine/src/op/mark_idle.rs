//! Gives agents the [mark](idle) from which their expiry counts.

use super::OpOutcome;
use crate::table::idle;
use afdg_types::{AgentRef, RowsError, RowsMut, Slot, SlotSet};
use serde::{Deserialize, Serialize};

/// Skips agents that have a mark or no data, and those of slots that are not served.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkIdle {
    pub agents: Vec<AgentRef>,
    /// Later than all turns before this operation, milliseconds since the Unix epoch.
    pub now_ms: u64,
}

impl MarkIdle {
    /// Without `served`, the region serves all slots.
    pub(crate) fn apply(
        &self,
        served: Option<&SlotSet>,
        rows: &mut dyn RowsMut,
    ) -> Result<OpOutcome, RowsError> {
        for agent in
            self.agents.iter().filter(|agent| served.is_none_or(|slots| slots.contains(Slot::of(agent))))
        {
            if idle::get(rows, agent)?.is_none() && idle::has_lasting_rows(rows, agent)? {
                idle::put(rows, agent, self.now_ms)?;
            }
        }
        Ok(OpOutcome::Done { more: false })
    }
}
