//! Updates indexes in the same commit as the entities.
//!
//! Operations change rows through [`IndexedRows`], so turns, shifts, purges and restores need no code for indexes. It reads
//! an indexed entity's last item before the first change of its rows, and again after the operation.

use crate::table::{
    entities,
    index_states::{self, IndexNumber},
    indexes,
};
use afdg_agent::row::EntityKey;
use afdg_conditions::indexed_values;
use afdg_types::{
    Rows, RowsError, RowsMut,
    planted::{Bug, planted},
    segments::SegmentId,
};
use bytes::Bytes;
use std::collections::{BTreeMap, btree_map::Entry};

/// The indexes whose entries follow the entities, by the name of their agent type.
#[derive(Debug, Default)]
pub(crate) struct MaintainedIndexes(BTreeMap<Vec<u8>, Vec<IndexedEntity>>);

#[derive(Debug)]
struct IndexedEntity {
    key: String,
    /// The indexes of the entity, with their fields.
    indexes: Vec<(IndexNumber, Vec<String>)>,
}

impl MaintainedIndexes {
    /// Returns `None` if the region has no such index.
    pub fn read(rows: &dyn Rows) -> Result<Option<Self>, RowsError> {
        let mut types: BTreeMap<_, Vec<IndexedEntity>> = BTreeMap::new();
        for (number, state) in index_states::all(rows)?.into_values() {
            let Some(index) = state.maintained().filter(|index| indexes::entity_of(index).is_some()) else {
                continue;
            };
            let known = types.entry(index.agent_type.as_bytes().to_vec()).or_default();
            let added = (number, index.fields.clone());
            match known.iter_mut().find(|entity| entity.key == index.entity) {
                Some(entity) => entity.indexes.push(added),
                None => known.push(IndexedEntity { key: index.entity.clone(), indexes: vec![added] }),
            }
        }
        Ok((!types.is_empty()).then_some(Self(types)))
    }

    /// Returns the agent's prefix and the entity if the row with this key belongs to an indexed entity.
    fn find<'a>(&self, key: &'a [u8]) -> Option<(&'a [u8], &IndexedEntity)> {
        let parts = entities::split(key)?;
        let indexed = self.0.get(parts.agent_type)?;
        let (length, rest) = parts.row.split_first()?;
        let name = rest.get(..usize::from(*length))?;
        Some((parts.agent, indexed.iter().find(|entity| entity.key.as_bytes() == name)?))
    }
}

impl IndexedEntity {
    fn last_item(&self, rows: &dyn Rows, agent: &[u8]) -> Result<Option<Bytes>, RowsError> {
        EntityKey::new(&self.key).map_or(Ok(None), |entity| indexes::last_item(rows, agent, entity))
    }
}

/// The rows during one operation. [`IndexedRows::finish`] must follow the operation.
pub(crate) struct IndexedRows<'a> {
    rows: &'a mut dyn RowsMut,
    maintained: &'a MaintainedIndexes,
    /// By the agent's prefix and the entity's key.
    changed: BTreeMap<(Bytes, &'a str), Changed<'a>>,
}

struct Changed<'a> {
    entity: &'a IndexedEntity,
    /// The last item before the operation. Keeps an error for later, because writes can't return one.
    before: Result<Option<Bytes>, RowsError>,
}

impl<'a> IndexedRows<'a> {
    pub fn new(rows: &'a mut dyn RowsMut, maintained: &'a MaintainedIndexes) -> Self {
        Self { rows, maintained, changed: BTreeMap::new() }
    }

    /// Replaces the entries of the values that have changed.
    pub fn finish(self) -> Result<(), RowsError> {
        let Self { rows, changed, .. } = self;
        for ((agent, _), Changed { entity, before }) in changed {
            let (before, after) = (before?, entity.last_item(&*rows, &agent)?);
            for (number, fields) in &entity.indexes {
                let [old, new] = [&before, &after]
                    .map(|item| item.as_ref().map_or_else(Vec::new, |item| indexed_values(fields, item)));
                if old == new || (!old.is_empty() && planted(Bug::IndexNotUpdated)) {
                    continue;
                }
                old.iter().for_each(|value| rows.delete(indexes::key(*number, value, &agent)));
                new.iter().for_each(|value| rows.put(indexes::key(*number, value, &agent), Bytes::new()));
            }
        }
        Ok(())
    }

    fn note_change(&mut self, key: &[u8]) {
        let maintained = self.maintained;
        let Some((agent, entity)) = maintained.find(key) else { return };
        if let Entry::Vacant(entry) = self.changed.entry((Bytes::copy_from_slice(agent), entity.key.as_str()))
        {
            entry.insert(Changed { entity, before: entity.last_item(&*self.rows, agent) });
        }
    }
}

impl Rows for IndexedRows<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, RowsError> {
        self.rows.get(key)
    }

    fn last_at_or_before(&self, from: &[u8], at: &[u8]) -> Result<Option<(Bytes, Bytes)>, RowsError> {
        self.rows.last_at_or_before(from, at)
    }

    fn scan(&self, from: &[u8], to: Option<&[u8]>, limit: usize) -> Result<Vec<(Bytes, Bytes)>, RowsError> {
        self.rows.scan(from, to, limit)
    }
}

impl RowsMut for IndexedRows<'_> {
    fn put(&mut self, key: Bytes, value: Bytes) {
        self.note_change(&key);
        self.rows.put(key, value);
    }

    fn delete(&mut self, key: Bytes) {
        self.note_change(&key);
        self.rows.delete(key);
    }

    fn write_segment(&mut self, id: SegmentId, position: u64, chunk: Bytes) {
        self.rows.write_segment(id, position, chunk);
    }

    fn remove_segment(&mut self, id: SegmentId) {
        self.rows.remove_segment(id);
    }
}
