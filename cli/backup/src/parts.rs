//! Stores the rows of a region in parts of a few MiB.
//!
//! A part is a *base* with all rows of a range of keys, and at most one *patch* with the rows that differ from the base. A
//! backup reuses the bases of the previous one. It writes a new base once half of the part differs from its base, or once
//! a base with outdated rows is old. So a part never needs more than two objects, however many backups came before.

use crate::{
    Error, Repository,
    error::unless_damaged,
    manifest::time_of_id,
    repository::{backup_of, rows_name},
};
use afdg_proto::pb::admin::Row;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Size of a new part's keys and values. In later backups, the part may shrink to a quarter of it, or grow to twice it.
const PART_BYTES: usize = if cfg!(test) { 2_000 } else { 4 * 1024 * 1024 };
/// Age from which a base is only reused without a patch. The replies of a deleted agent stay in the rows for another day, so
/// a backup has nothing that was deleted a week before.
const OUTDATED_BASE_MS_MAX: u64 = 6 * 24 * 60 * 60 * 1_000;

pub(crate) type Rows = BTreeMap<Bytes, Bytes>;
/// New values by key. `None` deletes the row.
type Patch = Vec<(Bytes, Option<Bytes>)>;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Part {
    pub last_key: Bytes,
    pub rows: u64,
    pub base: Object,
    patch: Option<Object>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Object {
    pub name: String,
    /// Size as stored.
    pub bytes: u64,
}

impl Part {
    pub fn objects(&self) -> impl Iterator<Item = &Object> {
        [&self.base].into_iter().chain(&self.patch)
    }

    pub async fn read(&self, repository: &Repository) -> Result<Rows, Error> {
        let mut rows: Rows = repository.get(&self.base.name).await?;
        if let Some(patch) = &self.patch {
            for (key, value) in repository.get::<Patch>(&patch.name).await? {
                match value {
                    Some(value) => rows.insert(key, value),
                    None => rows.remove(&key),
                };
            }
        }
        if rows.len() as u64 != self.rows {
            return Err(Error::damaged(
                &self.base.name,
                format!("it has {} rows instead of {}", rows.len(), self.rows),
            ));
        }
        Ok(rows)
    }
}

/// Writes the parts of one region.
pub(crate) struct PartWriter<'a> {
    repository: &'a Repository,
    backup: &'a str,
    region: u64,
    /// The parts of the previous backup, from the one for the current keys on.
    previous: &'a [Part],
    rows: Rows,
    bytes: usize,
    written: Vec<Part>,
}

impl<'a> PartWriter<'a> {
    pub fn new(repository: &'a Repository, backup: &'a str, region: u64, previous: &'a [Part]) -> Self {
        Self { repository, backup, region, previous, rows: Rows::new(), bytes: 0, written: Vec::new() }
    }

    /// Adds a row. Rows must come in key order.
    pub async fn push(&mut self, Row { key, value }: Row) -> Result<(), Error> {
        // Parts end where the previous ones did, so that their bases still fit. The last part has no end.
        while self.previous.len() > 1 && key > self.previous[0].last_key {
            if self.bytes >= PART_BYTES / 4 {
                self.flush().await?;
            }
            self.previous = &self.previous[1..];
        }
        self.bytes += key.len() + value.len();
        self.rows.insert(key, value);
        if self.previous.is_empty() && self.bytes >= PART_BYTES {
            self.flush().await?;
        } else if self.bytes >= 2 * PART_BYTES {
            self.flush_half().await?;
        }
        Ok(())
    }

    pub async fn finish(mut self) -> Result<Vec<Part>, Error> {
        self.flush().await?;
        Ok(self.written)
    }

    /// Splits a part that has grown too large. Both halves have room to grow again.
    async fn flush_half(&mut self) -> Result<(), Error> {
        let middle = self.rows.keys().nth(self.rows.len().div_ceil(2)).cloned();
        let rest = middle.map(|middle| self.rows.split_off(&middle)).unwrap_or_default();
        let rest_bytes = rest.iter().map(|(key, value)| key.len() + value.len()).sum();
        self.bytes -= rest_bytes;
        self.flush().await?;
        (self.rows, self.bytes) = (rest, rest_bytes);
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), Error> {
        let Some(last_key) = self.rows.keys().next_back() else { return Ok(()) };
        // Copied, because a slice would keep a whole response in memory.
        let last_key = Bytes::copy_from_slice(last_key);
        let (base, patch) = match self.reuse().await? {
            Some(reused) => reused,
            None => (self.write(&self.rows).await?, None),
        };
        self.written.push(Part { last_key, rows: self.rows.len() as u64, base, patch });
        (self.rows, self.bytes) = Default::default();
        Ok(())
    }

    /// Returns the previous base and a patch, unless too much has changed or the base is too old. Reads all objects that it
    /// returns, so that a new backup never inherits damage.
    async fn reuse(&self) -> Result<Option<(Object, Option<Object>)>, Error> {
        let Some(previous) = self.previous.first() else { return Ok(None) };
        let Some(base) = unless_damaged(self.repository.get(&previous.base.name).await)? else {
            return Ok(None);
        };
        let (patch, bytes) = difference(base, &self.rows);
        let stored = match &previous.patch {
            _ if 2 * bytes >= self.bytes => return Ok(None),
            _ if patch.is_empty() => None,
            _ if !self.is_recent(&previous.base) => return Ok(None),
            Some(old) if unless_damaged(self.repository.get(&old.name).await)?.as_ref() == Some(&patch) => {
                Some(old.clone())
            }
            Some(_) | None => Some(self.write(&patch).await?),
        };
        Ok(Some((previous.base.clone(), stored)))
    }

    fn is_recent(&self, base: &Object) -> bool {
        let times = backup_of(&base.name).and_then(time_of_id).zip(time_of_id(self.backup));
        times.is_some_and(|(written_ms, now_ms)| written_ms.abs_diff(now_ms) < OUTDATED_BASE_MS_MAX)
    }

    async fn write(&self, content: &impl Serialize) -> Result<Object, Error> {
        let name = rows_name(self.backup, self.region, self.written.len());
        Ok(Object { bytes: self.repository.put(&name, content).await?, name })
    }
}

/// Returns the patch from `base` to `rows`, and the size of the new, changed and deleted rows.
fn difference(mut base: Rows, rows: &Rows) -> (Patch, usize) {
    let changed = rows.iter().filter(|(key, value)| base.remove(*key).as_ref() != Some(*value));
    let changed: Vec<_> = changed.collect();
    let bytes = changed.iter().copied().chain(&base).map(|(key, value)| key.len() + value.len()).sum();
    let mut patch: Patch =
        changed.into_iter().map(|(key, value)| (key.clone(), Some(value.clone()))).collect();
    patch.extend(base.into_keys().map(|key| (key, None)));
    (patch, bytes)
}
