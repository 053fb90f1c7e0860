//! The format versions that decide what log entries from below the floor do.
//!
//! A server applies its log again at every start, and a stored entry must have the effect that it had when it was written.

use crate::CatalogState;

impl CatalogState {
    /// Returns `true` if regions can be split and merged.
    pub(crate) fn has_shifts(&self) -> bool {
        self.format_version() >= 9
    }

    /// Returns `true` if the catalog records how regions have got their slots, and repairs slots.
    pub(crate) fn has_provenance(&self) -> bool {
        self.format_version() >= 13
    }

    /// Returns `true` if the pause of a subscription outlasts its topic.
    pub(crate) fn has_lasting_pauses(&self) -> bool {
        self.format_version() >= 15
    }
}
