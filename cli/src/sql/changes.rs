//! The difference between a table's result and the rows that were printed or published before.

use super::{
    column::{Column, Kind, key_at, key_index, row_to_json},
    duckdb::Row,
};
use crate::failure::usage;
use afdg_types::topics::key_hash;
use bytes::Bytes;
use std::{
    collections::HashMap,
    fmt,
    hash::{BuildHasher, RandomState},
    io,
};

/// A partition and a key. When partitions are added, a key has to leave its former one.
pub type Place = (u32, Bytes);

#[derive(Debug, Default, PartialEq)]
pub struct Changes {
    pub deleted: Vec<Place>,
    pub set: Vec<(Place, Row)>,
    /// Number of rows that are left out, because their key is null.
    pub keyless: u64,
}

#[derive(Debug)]
pub struct RepeatedKey(String);

impl fmt::Display for RepeatedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "several rows of the result have the key '{}'; group by the key, or add --append", self.0)
    }
}

impl std::error::Error for RepeatedKey {}

/// The hashes of the current rows.
#[derive(Default)]
pub struct Known {
    hashes: HashMap<Place, u64>,
    hasher: RandomState,
}

impl Known {
    /// Notes a record of the target topic. Returns `true` if it differs from the known row.
    pub fn note(&mut self, place: Place, value: Option<&[u8]>) -> bool {
        match value.map(|value| self.hasher.hash_one(value)) {
            Some(hash) => self.hashes.insert(place, hash) != Some(hash),
            None => self.hashes.remove(&place).is_some(),
        }
    }

    /// Replaces the known rows with a result. Changes nothing if a key occurs twice.
    pub fn replace(
        &mut self,
        columns: &[Column],
        rows: &mut dyn Iterator<Item = io::Result<Row>>,
        partitions: u32,
    ) -> anyhow::Result<Changes> {
        let Some(index) = key_index(columns) else {
            return usage(
                "--follow needs a column 'key' that identifies each row; for a stream, add --append",
            );
        };
        let (mut hashes, mut changes) = (HashMap::with_capacity(self.hashes.len()), Changes::default());
        for row in rows {
            let mut row = row?;
            let Some(key) = key_at(index, columns, &row) else {
                changes.keyless += 1;
                continue;
            };
            if columns[index].kind == Kind::Number {
                row[index] = Some(key.clone());
            }
            let place = (key_hash(key.as_bytes()) % partitions, Bytes::copy_from_slice(key.as_bytes()));
            let hash = self.hasher.hash_one(row_to_json(columns, &row)?.as_slice());
            if hashes.insert(place.clone(), hash).is_some() {
                return Err(RepeatedKey(key).into());
            }
            if self.hashes.get(&place) != Some(&hash) {
                changes.set.push((place, row));
            }
        }
        let former = std::mem::replace(&mut self.hashes, hashes);
        changes.deleted = former.into_keys().filter(|place| !self.hashes.contains_key(place)).collect();
        changes.deleted.sort();
        Ok(changes)
    }
}

impl Changes {
    /// Returns the changes as a result with the first column `_change`. A deleted row has only its key.
    pub fn into_rows(self, columns: &[Column]) -> (Vec<Column>, Vec<Row>) {
        let index = key_index(columns);
        let row = |change: &str, cells: Row| -> Row {
            [Some(change.to_owned())].into_iter().chain(cells).collect()
        };
        let deleted = self.deleted.into_iter().map(|(_, key)| {
            let cell = |at: usize| (Some(at) == index).then(|| String::from_utf8_lossy(&key).into_owned());
            row("deleted", (0..columns.len()).map(cell).collect())
        });
        let rows = deleted.chain(self.set.into_iter().map(|(_, cells)| row("set", cells))).collect();
        let change = Column::new("_change".to_owned(), "VARCHAR");
        ([change].into_iter().chain(columns.iter().cloned()).collect(), rows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn columns() -> [Column; 2] {
        [Column::new("Key".to_owned(), "VARCHAR"), Column::new("n".to_owned(), "BIGINT")]
    }

    /// Returns the changes as lines. An empty key stands for null.
    fn replace(known: &mut Known, rows: &[(&str, u32)]) -> anyhow::Result<Vec<String>> {
        let row = |&(key, n): &(&str, u32)| {
            Ok(vec![(!key.is_empty()).then(|| key.to_owned()), Some(n.to_string())])
        };
        let changes = known.replace(&columns(), &mut rows.iter().map(row), 1)?;
        let rows = changes.into_rows(&columns()).1.into_iter();
        Ok(rows.map(|row| row.into_iter().flatten().collect::<Vec<_>>().join(" ")).collect())
    }

    #[test]
    fn only_differences_are_changes() {
        let mut known = Known::default();
        assert_eq!(replace(&mut known, &[("a", 1), ("b", 1)]).unwrap(), ["set a 1", "set b 1"]);
        assert_eq!(replace(&mut known, &[("b", 1), ("a", 1)]).unwrap(), [""; 0]);
        assert_eq!(replace(&mut known, &[("b", 2)]).unwrap(), ["deleted a", "set b 2"]);
    }

    #[test]
    fn a_restart_continues_from_the_records_of_the_target() {
        let mut known = Known::default();
        let same = br#"{"Key":"same","n":1}"#;
        assert!(known.note((0, "same".into()), Some(same)) && !known.note((0, "same".into()), Some(same)));
        known.note((0, "old".into()), Some(b"{}"));
        known.note((0, "gone".into()), Some(b"{}"));
        known.note((0, "gone".into()), None);
        known.note((7, "moved".into()), Some(br#"{"Key":"moved","n":1}"#));
        assert_eq!(
            replace(&mut known, &[("same", 1), ("moved", 1)]).unwrap(),
            ["deleted old", "deleted moved", "set moved 1"]
        );
    }

    #[test]
    fn a_key_must_identify_its_row() {
        let mut known = Known::default();
        assert!(replace(&mut known, &[("a", 1), ("a", 2)]).unwrap_err().to_string().contains("key 'a'"));
        assert!(known.replace(&columns()[1..], &mut std::iter::empty(), 1).is_err());
        assert!(known.hashes.is_empty());
        assert_eq!(replace(&mut known, &[("a", 1), ("", 2)]).unwrap(), ["set a 1"]);
    }
}
