//! Removes the content of [erased](deletions) replies from their rows, before their ids expire.

use super::OpOutcome;
use crate::table::{deletions, replies};
use afdg_types::{MessageId, RowsError, RowsMut, SlotSet};
use serde::{Deserialize, Serialize};

/// Skips replies that are not erased, and those of slots that are not served.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PurgeReplies {
    pub message_ids: Vec<MessageId>,
}

impl PurgeReplies {
    /// Without `served`, the region serves all slots.
    pub(crate) fn apply(
        &self,
        served: Option<&SlotSet>,
        rows: &mut dyn RowsMut,
    ) -> Result<OpOutcome, RowsError> {
        for &id in &self.message_ids {
            let visible = deletions::visible_reply(rows, id)?;
            if let Some(reply) = visible.filter(|reply| served.is_none_or(|slots| slots.contains(reply.slot)))
            {
                replies::put(rows, id, reply)?;
            }
        }
        Ok(OpOutcome::Done { more: false })
    }
}
