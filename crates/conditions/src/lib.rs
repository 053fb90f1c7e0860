//! Conditions on an agent's data, and the values by which indexes order agents. Pure.
//!
//! A [`Condition`] compares the value at a [`Path`] in the JSON form of an entity's last item. An index stores the
//! [`indexed_values`] of that item. Invariant: if an item meets some conditions, then one of its indexed values is in one of
//! their [`ValueRange`]s. The reverse does not hold, so searches check each agent that an index returns.
//!
//! Rows are deliberately left out: regions and searches read them.

mod condition;
mod decimal;
mod indexed_value;
mod message_pack;
mod number;
mod path;
#[cfg(test)]
mod tests;
mod time;
mod value_range;

pub use condition::{CONDITIONS_MAX, Condition, parse_all};
pub use indexed_value::{indexed_values, split_value};
pub use path::Path;
pub use value_range::ValueRange;

use afdg_types::{GridError, Reason};

fn invalid(field: &str, text: impl Into<String>) -> GridError {
    GridError::new(Reason::InvalidRequest, text).with("field", field)
}
