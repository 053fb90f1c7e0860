//! Deletes the decisions that all their participants have acknowledged.

use super::OpOutcome;
use crate::table::decisions;
use afdg_types::{AgentRef, MessageId, RowsMut};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ForgetDecisions {
    /// The root and the id of each attempt.
    pub attempts: Vec<(AgentRef, MessageId)>,
}

impl ForgetDecisions {
    pub(crate) fn apply(&self, rows: &mut dyn RowsMut) -> OpOutcome {
        self.attempts.iter().for_each(|(root, attempt)| decisions::delete(rows, root, *attempt));
        OpOutcome::Done { more: false }
    }
}
