//! The position within a message, as [`marks`] name it.

use afdg_types::marks;
use std::fmt::Display;

/// Most messages have no tracked fields, and then this does nothing.
pub(super) struct Path(Option<String>);

impl Path {
    pub(super) fn new(is_needed: bool) -> Self {
        Self(is_needed.then(String::new))
    }

    /// Adds a step, and returns the argument for [`Path::leave`].
    pub(super) fn enter(&mut self, step: impl Display) -> usize {
        self.0.as_mut().map_or(0, |path| marks::enter(path, step))
    }

    pub(super) fn leave(&mut self, before: usize) {
        if let Some(path) = &mut self.0 {
            path.truncate(before);
        }
    }

    /// Returns the mark of a field of the current message.
    pub(super) fn mark(&self, field: &str, is_given: bool) -> String {
        let mut path = self.0.clone().unwrap_or_default();
        marks::enter(&mut path, field);
        if is_given { path } else { format!("{}{path}", marks::LEFT_OUT) }
    }
}
