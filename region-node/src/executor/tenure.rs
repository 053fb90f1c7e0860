//! Tells a read-only turn whether its agent's slot has stayed in the region while it ran.
//!
//! The rows of a slot that has left are purged, so the turn could have seen a part of the agent, or nothing.

use crate::store::replica::PublishedOwnership;
use afdg_region_machine::table::ownership;
use afdg_replication::RowStore;
use afdg_types::{GridError, Reason, Slot, shift::Ownership};
use std::sync::Arc;

/// The slots of a replica at some moment.
pub struct Tenure {
    before: Arc<Ownership>,
    rows: Arc<RowStore>,
    replacements: u64,
    published: PublishedOwnership,
}

impl Tenure {
    /// `read` returns the ownership from `rows`.
    pub fn begin<E>(
        rows: &Arc<RowStore>,
        published: PublishedOwnership,
        read: impl FnOnce() -> Result<Ownership, E>,
    ) -> Result<Self, E> {
        let replacements = rows.replacements();
        Ok(Self { before: Arc::new(read()?), rows: Arc::clone(rows), replacements, published })
    }

    pub fn ownership(&self) -> &Arc<Ownership> {
        &self.before
    }

    /// Fails if the slot has left the region since the beginning. Usually reads no rows.
    pub fn confirm(&self, slot: Slot) -> Result<(), GridError> {
        let is_kept = |now: &Ownership| now.tenure_of(slot) == self.before.tenure_of(slot);
        // A peer's rows are visible before their ownership is published.
        let is_kept = match self.rows.replacements() == self.replacements {
            true => self.published.borrow().as_deref().is_none_or(is_kept),
            false => ownership::get(self.rows.as_ref())
                .map_err(crate::store::unreadable)?
                .as_ref()
                .is_none_or(is_kept),
        };
        match is_kept {
            true => Ok(()),
            false => {
                Err(GridError::new(Reason::NotLeader, format!("slot {slot} was shifted during the read")))
            }
        }
    }
}
