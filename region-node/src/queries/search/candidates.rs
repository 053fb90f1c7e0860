//! The agents that an index lists for some conditions, in the order of their rows.
//!
//! They are read in batches. A batch comes from one state of the index, so it includes each agent whose value changes but
//! still matches. A batch also has agents that don't match, and agents of slots that the region does not serve.

use afdg_conditions::{Condition, ValueRange};
use afdg_region_machine::table::{definitions, entities, indexes};
use afdg_types::{IndexId, Rows, RowsError, indexes::Index};
use std::collections::{BTreeSet, VecDeque};

/// Size of a batch for one value.
const VALUE_AGENTS_AT_ONCE: usize = 256;
/// Size of a batch for a range. Larger, because each batch reads all entries of the range.
const RANGE_AGENTS_AT_ONCE: usize = 4_096;

pub(super) struct Candidates {
    /// Lookups of a single value precede those of ranges. Empty if the search has to scan.
    lookups: Vec<Lookup>,
    batch: Batch,
}

/// A built index, and the values in it that can match.
struct Lookup {
    id: IndexId,
    index: Index,
    /// Not empty. The first one has the values of the operand's own kind.
    ranges: Vec<ValueRange>,
}

#[derive(Default)]
struct Batch {
    /// The key prefix of each agent's rows.
    prefixes: VecDeque<Vec<u8>>,
    /// No candidates follow.
    is_complete: bool,
}

impl Candidates {
    pub fn new(rows: &dyn Rows, agent_type: &str, conditions: &[Condition]) -> Result<Self, RowsError> {
        let built = definitions::built_indexes(rows)?.into_iter();
        let mut lookups: Vec<_> = built
            .filter(|(_, index)| index.agent_type == agent_type)
            .filter_map(|(id, index)| {
                Some(Lookup { id, ranges: ValueRange::all(conditions, &index)?, index })
            })
            .collect();
        lookups.sort_by_key(|lookup| !lookup.is_one_value());
        Ok(Self { lookups, batch: Batch::default() })
    }

    /// Returns `false` if no index fits, or once none could provide a batch.
    pub fn has_index(&self) -> bool {
        !self.lookups.is_empty()
    }

    /// Returns the key prefix of the first candidate from `key` on, or else the end of the entities. Returns `None` if no
    /// index can tell. `key` must not decrease between calls.
    pub fn seek(&mut self, rows: &dyn Rows, key: &[u8]) -> Result<Option<&[u8]>, RowsError> {
        while self.batch.prefixes.front().is_some_and(|prefix| prefix.as_slice() < key) {
            self.batch.prefixes.pop_front();
        }
        if self.batch.prefixes.is_empty() && !self.batch.is_complete {
            let Some(batch) = self.best_batch(rows, key)? else {
                self.lookups.clear();
                return Ok(None);
            };
            self.batch = batch;
        }
        Ok(Some(self.batch.prefixes.front().map_or(entities::END, Vec::as_slice)))
    }

    /// Returns the batch that reaches furthest, whose value is the rarest. Reads a range only if there is no other batch.
    fn best_batch(&self, rows: &dyn Rows, from: &[u8]) -> Result<Option<Batch>, RowsError> {
        let mut best: Option<Batch> = None;
        for lookup in &self.lookups {
            if best.as_ref().is_some_and(|best| best.is_complete || !lookup.is_one_value()) {
                break;
            }
            if let Some(batch) = lookup.read(rows, from)?
                && best.as_ref().is_none_or(|best| batch.reach() > best.reach())
            {
                best = Some(batch);
            }
        }
        Ok(best)
    }
}

impl Lookup {
    fn is_one_value(&self) -> bool {
        self.ranges[0].is_one_value()
    }

    /// Returns `None` if a range has too many entries, or the index has been dropped.
    fn read(&self, rows: &dyn Rows, from: &[u8]) -> Result<Option<Batch>, RowsError> {
        let mut batches = Vec::new();
        for range in &self.ranges {
            let limit = if range.is_one_value() { VALUE_AGENTS_AT_ONCE } else { RANGE_AGENTS_AT_ONCE };
            let Some(found) = indexes::candidates(rows, self.id, &self.index, range, from, limit)? else {
                return Ok(None);
            };
            let prefixes = found.agents.iter().map(entities::prefix).collect();
            batches.push(Batch { prefixes, is_complete: found.is_complete });
        }
        Ok(batches.into_iter().reduce(Batch::merged))
    }
}

impl Batch {
    /// Returns the candidates of both batches, as far as both reach.
    fn merged(self, other: Self) -> Self {
        let (reach, is_complete) =
            (self.reach().min(other.reach()).to_vec(), self.is_complete && other.is_complete);
        let all: BTreeSet<_> = self.prefixes.into_iter().chain(other.prefixes).collect();
        Self { prefixes: all.into_iter().take_while(|prefix| *prefix <= reach).collect(), is_complete }
    }

    /// Returns the key up to which the batch has all candidates.
    fn reach(&self) -> &[u8] {
        self.prefixes.back().filter(|_| !self.is_complete).map_or(entities::END, Vec::as_slice)
    }
}
