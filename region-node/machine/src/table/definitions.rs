//! The region's copy of the catalog's subscriptions. Key: `0x07`. Absent until the cluster has had a subscription or an index.
//!
//! The definitions of indexes have the same revision, and are stored with their states, in `index_states`.

use super::{
    ACCEPTED_OFFSETS, DEFINITIONS, POSITIONS, decode_value, encode_value,
    index_states::{self, IndexNumber, IndexState},
    owned_rows::OwnedRows,
    ownership, subscription_prefix,
};
use afdg_types::{IndexId, Rows, RowsError, RowsMut, SlotSet, SubscriptionId, indexes::Index, prefix_end};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Followed {
    revision: u64,
    generations: BTreeMap<SubscriptionId, u64>,
    /// Subscriptions with restored rows that no copy has listed yet. A copy from before the restore lacks them, although
    /// they are not deleted.
    restored: BTreeSet<SubscriptionId>,
}

impl Followed {
    pub fn read(rows: &dyn Rows) -> Result<Self, RowsError> {
        let value = rows.get(&[DEFINITIONS])?;
        value.map_or_else(|| Ok(Self::default()), |value| decode_value("copy of the subscriptions", &value))
    }

    /// Returns `true` if the subscription exists and has this generation.
    pub fn has(&self, id: SubscriptionId, generation: u64) -> bool {
        self.generations.get(&id) == Some(&generation)
    }

    fn write(&self, rows: &mut dyn RowsMut) -> Result<(), RowsError> {
        rows.put(Bytes::from_static(&[DEFINITIONS]), encode_value(self)?);
        Ok(())
    }
}

/// Returns the revision of the region's copy, or 0 if there is none.
pub fn revision(rows: &dyn Rows) -> Result<u64, RowsError> {
    Ok(Followed::read(rows)?.revision)
}

/// Returns `true` if [`crate::op::Upkeep`] has work. Only a new copy, new slots or a restore can cause some.
pub fn needs_upkeep(rows: &dyn Rows) -> Result<bool, RowsError> {
    let is_unfinished = |(_, state): &(IndexNumber, IndexState)| !matches!(state, IndexState::Built(_));
    Ok(index_states::all(rows)?.values().any(is_unfinished) || !obsolete_keys(rows, 1)?.is_empty())
}

/// Returns the indexes that are complete.
pub fn built_indexes(rows: &dyn Rows) -> Result<BTreeMap<IndexId, Index>, RowsError> {
    let built = |(id, (_, state)): (IndexId, (IndexNumber, IndexState))| match state {
        IndexState::Built(index) => Some((id, index)),
        IndexState::Building { .. } | IndexState::Clearing { .. } => None,
    };
    Ok(index_states::all(rows)?.into_iter().filter_map(built).collect())
}

/// Replaces the copy. Returns `false`, and changes nothing, unless `revision` is newer.
///
/// A generation never decreases. A rebuilt catalog may have lost a seek, and its readers would deliver records again.
pub(crate) fn follow(
    rows: &mut dyn RowsMut,
    revision: u64,
    generations: &BTreeMap<SubscriptionId, u64>,
) -> Result<bool, RowsError> {
    let Followed { revision: known, generations: earlier, mut restored } = Followed::read(rows)?;
    if revision <= known {
        return Ok(false);
    }
    restored.retain(|id| !generations.contains_key(id));
    let latest = generations.iter().map(|(id, new)| (*id, *earlier.get(id).unwrap_or(new).max(new)));
    Followed { revision, generations: latest.collect(), restored }.write(rows)?;
    Ok(true)
}

/// Keeps the rows of a subscription until a copy has listed it, and a later one does not.
pub(super) fn keep_restored(rows: &mut dyn RowsMut, id: SubscriptionId) -> Result<(), RowsError> {
    let mut followed = Followed::read(rows)?;
    if !followed.generations.contains_key(&id) && followed.restored.insert(id) {
        followed.write(rows)?;
    }
    Ok(())
}

/// Returns at most `limit` keys of offsets and positions of deleted subscriptions, in served slots. Needs one seek per
/// table and existing subscription.
///
/// An id above the copy's revision is not deleted but unknown: a shift has brought its rows.
pub(crate) fn obsolete_keys(rows: &dyn Rows, limit: usize) -> Result<Vec<Bytes>, RowsError> {
    let Followed { revision, generations, restored: mut kept } = Followed::read(rows)?;
    if revision == 0 {
        return Ok(Vec::new());
    }
    let first_unknown = SubscriptionId(revision.saturating_add(1));
    kept.extend(generations.into_keys().chain([first_unknown]));
    let served = OwnedRows::new(rows, ownership::get(rows)?.map_or_else(SlotSet::all, |own| own.slots()));
    let mut keys = Vec::new();
    for table in [ACCEPTED_OFFSETS, POSITIONS] {
        let mut from = vec![table];
        for id in kept.range(..=first_unknown) {
            let to = subscription_prefix(table, *id);
            if from < to {
                let found = served.scan(&from, Some(&to), limit - keys.len())?;
                keys.extend(found.into_iter().map(|(key, _)| key));
            }
            from = prefix_end(&to).unwrap_or(to);
        }
    }
    Ok(keys)
}
