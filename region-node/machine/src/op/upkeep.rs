//! One bounded step of the work that follows a change of subscriptions or indexes.

use super::OpOutcome;
use crate::table::{
    definitions,
    index_states::{self, IndexState},
    indexes,
};
use afdg_types::{RowsError, RowsMut, planted::simulating};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Number of rows that one operation deletes or examines.
pub const UPKEEP_ROWS_PER_OP: usize = 1_024;
/// The simulator has few rows, and its builds must overlap with turns and shifts.
const SIMULATED_ROWS_PER_OP: usize = 4;
/// A step of a build ends once it has read this many bytes.
const BUILD_BYTES_TARGET: usize = 4 * 1024 * 1024;

/// Deletes offsets and positions of deleted subscriptions, or else clears or builds the first unfinished index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upkeep;

impl Upkeep {
    pub(crate) fn apply(self, rows: &mut dyn RowsMut) -> Result<OpOutcome, RowsError> {
        let rows_max = if simulating() { SIMULATED_ROWS_PER_OP } else { UPKEEP_ROWS_PER_OP };
        let obsolete = definitions::obsolete_keys(rows, rows_max)?;
        if obsolete.is_empty() {
            advance_index(rows, rows_max)?;
        }
        obsolete.into_iter().for_each(|key| rows.delete(key));
        Ok(OpOutcome::Done { more: definitions::needs_upkeep(rows)? })
    }
}

fn advance_index(rows: &mut dyn RowsMut, rows_max: usize) -> Result<(), RowsError> {
    for (id, (number, state)) in index_states::all(rows)? {
        let state = match state {
            IndexState::Built(_) => continue,
            IndexState::Building { index, next } => {
                let derived = indexes::derive(rows, (number, &index), &next, (rows_max, BUILD_BYTES_TARGET))?;
                derived.keys.into_iter().for_each(|key| rows.put(key, Bytes::new()));
                Some(match derived.next {
                    Some(next) => IndexState::Building { index, next },
                    None => IndexState::Built(index),
                })
            }
            IndexState::Clearing { then } => {
                let keys = indexes::stored_keys(rows, number, rows_max)?;
                let is_cleared = keys.len() < rows_max;
                keys.into_iter().for_each(|key| rows.delete(key));
                if is_cleared { then.map(IndexState::new) } else { Some(IndexState::Clearing { then }) }
            }
        };
        return index_states::set(rows, id, number, state.as_ref());
    }
    Ok(())
}
