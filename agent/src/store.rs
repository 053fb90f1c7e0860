//! An agent's rows during a turn: the turn's own writes over the rows of the [`TurnView`].
//!
//! Writes are buffered until the turn ends, and are then returned in a fixed order. So a turn that runs again
//! produces the same bytes.

mod listing;

use crate::{
    host::{RowWrite, TurnBounds, TurnFailure, TurnView},
    row::{EntityKey, Head, Row, RowKey, head_key, head_of_pages, page_key},
};
use afdg_types::{Seed, TypeLimit};
use bytes::Bytes;
use std::{collections::BTreeMap, sync::Arc};

pub(crate) struct Store {
    view: Arc<dyn TurnView>,
    /// `None` marks a deleted row.
    written: BTreeMap<Bytes, Option<Arc<Row>>>,
    /// Prefixes whose rows are all deleted.
    dropped: Vec<Bytes>,
    /// Bytes of `written` and `dropped`.
    effect_bytes: usize,
    /// Bytes of items and responses passed to the handler. Never decreases, since the store can't see when
    /// the handler drops them.
    given_bytes: usize,
    bounds: TurnBounds,
    /// The seed's number and the time of the turn.
    turn: [u64; 2],
}

impl Store {
    pub(crate) fn new(view: Arc<dyn TurnView>, bounds: TurnBounds) -> Self {
        let (written, dropped) = (BTreeMap::new(), Vec::new());
        Self { view, written, dropped, effect_bytes: 0, given_bytes: 0, bounds, turn: [0; 2] }
    }

    /// Returns the store for a turn that may write.
    pub(crate) fn for_turn(self, seed: Seed, now_ms: u64) -> Self {
        Self { turn: [seed.number(), now_ms], ..self }
    }

    /// Returns numbers that differ between turns, and are the same if a turn runs again.
    pub(crate) fn turn(&self) -> [u64; 2] {
        self.turn
    }

    /// Counts bytes that are passed to the handler. Fails if the turn exceeds its memory limit.
    pub(crate) fn count_given(&mut self, bytes: usize) -> Result<(), TurnFailure> {
        self.given_bytes = self.given_bytes.saturating_add(bytes);
        self.check_memory_bytes()
    }

    /// Fails if the items and responses passed to the handler and the written rows exceed the memory limit.
    fn check_memory_bytes(&self) -> Result<(), TurnFailure> {
        let max = self.bounds.memory_bytes_max;
        if self.given_bytes.saturating_add(self.effect_bytes) <= max {
            return Ok(());
        }
        Err(TurnFailure::TooLarge(format!(
            "the turn needs more than {max} bytes for items, responses and written rows ({}); \
             spread the work over several messages",
            TypeLimit::TurnMemoryBytes
        )))
    }

    /// Returns the bytes of the items and responses that the handler has got.
    pub(crate) fn given_bytes(&self) -> usize {
        self.given_bytes
    }

    pub(crate) fn bounds(&self) -> TurnBounds {
        self.bounds
    }

    pub(crate) fn view(&self) -> &Arc<dyn TurnView> {
        &self.view
    }

    /// Returns all writes: dropped prefixes first, then rows by key. No written row has a dropped prefix,
    /// since a cleared entity continues with a new generation.
    pub(crate) fn into_writes(self) -> Vec<RowWrite> {
        let written = &self.written;
        let is_cleared = |head: &Bytes| matches!(written.get(head), Some(Some(row)) if matches!(&**row, Row::Head(head) if head.length == 0));
        let dropped: Vec<_> = self
            .dropped
            .into_iter()
            .map(|prefix| {
                let head = head_of_pages(&prefix).filter(is_cleared);
                RowWrite::DropPrefix { prefix, head }
            })
            .collect();
        let written = self.written.into_iter().map(|(key, row)| match row {
            Some(row) => RowWrite::Put(key, row),
            None => RowWrite::Delete(key),
        });
        dropped.into_iter().chain(written).collect()
    }

    pub(crate) async fn head(&self, entity: EntityKey<'_>) -> Result<Head, TurnFailure> {
        let key = head_key(entity);
        let row = match self.written.get(&key) {
            Some(row) => row.clone(),
            None => self.view.row(&key).await?,
        };
        match row.as_deref() {
            None => Ok(Head::default()),
            Some(Row::Head(head)) => Ok(head.clone()),
            Some(Row::Page(_)) => Err(damaged(entity, "its head's key holds a page")),
        }
    }

    /// Returns the page that contains the item `index`, and the index of the page's first item. `index` must
    /// be below the head's `tail_first`.
    ///
    /// Pages never overlap. So the page is either the last one that this turn has written at or before
    /// `index` or, if that one ends too early, a page of the view that this turn has not touched. No deleted
    /// page can lie between them, since it would have overlapped the untouched one.
    pub(crate) async fn page_at(
        &self,
        entity: EntityKey<'_>,
        head: &Head,
        index: u64,
    ) -> Result<(u64, Arc<Row>), TurnFailure> {
        let from = page_key(entity, head.generation, 0);
        let at = page_key(entity, head.generation, index);
        let mut written = self.written.range(from.clone()..=at.clone()).rev();
        let written = written.find_map(|(key, row)| Some((key, row.as_ref()?)));
        if let Some((key, row)) = written
            && let Some(found) = covering(key, row, index)
        {
            return Ok(found);
        }
        match self.view.last_row_at_or_before(&from, &at).await? {
            Some((key, row)) if !self.written.contains_key(&key) => covering(&key, &row, index),
            _ => None,
        }
        .ok_or_else(|| damaged(entity, &format!("no page holds item {index}")))
    }

    pub(crate) fn put(&mut self, key: Bytes, row: Row) -> Result<(), TurnFailure> {
        self.write(key, Some(Arc::new(row)))
    }

    pub(crate) fn delete(&mut self, key: Bytes) -> Result<(), TurnFailure> {
        self.write(key, None)
    }

    /// Deletes all rows whose keys start with `prefix`, including those written by this turn. The prefix must
    /// not be used again.
    pub(crate) fn drop_prefix(&mut self, prefix: Bytes) -> Result<(), TurnFailure> {
        let under = |key: &Bytes| key.starts_with(&prefix);
        let written: Vec<Bytes> =
            self.written.range(prefix.clone()..).map(|(key, _)| key.clone()).take_while(under).collect();
        for key in written {
            if let Some(row) = self.written.remove(&key) {
                self.effect_bytes -= write_bytes(&key, row.as_deref());
            }
        }
        self.effect_bytes += prefix.len();
        self.dropped.push(prefix);
        self.check_effect_bytes()
    }

    fn write(&mut self, key: Bytes, row: Option<Arc<Row>>) -> Result<(), TurnFailure> {
        self.effect_bytes += write_bytes(&key, row.as_deref());
        let before = self.written.insert(key.clone(), row);
        if let Some(before) = before {
            self.effect_bytes -= write_bytes(&key, before.as_deref());
        }
        self.check_effect_bytes()
    }

    /// Fails if the written rows exceed their own limit or the turn's memory limit, which includes them.
    fn check_effect_bytes(&self) -> Result<(), TurnFailure> {
        let max = self.bounds.effect_bytes_max;
        if self.effect_bytes > max {
            return Err(TurnFailure::TooLarge(format!(
                "the turn writes more than {max} bytes of rows; spread the work over several messages"
            )));
        }
        self.check_memory_bytes()
    }
}

/// Returns the page and the index of its first item if the page contains the item `index`.
fn covering(key: &[u8], row: &Arc<Row>, index: u64) -> Option<(u64, Arc<Row>)> {
    let Ok(RowKey::Page { first, .. }) = RowKey::parse(key) else { return None };
    let Row::Page(page) = &**row else { return None };
    let position = usize::try_from(index.checked_sub(first)?).ok()?;
    (position < page.items.len()).then(|| (first, row.clone()))
}

fn write_bytes(key: &Bytes, row: Option<&Row>) -> usize {
    key.len() + row.map_or(0, Row::encoded_bytes)
}

fn damaged(entity: EntityKey<'_>, what: &str) -> TurnFailure {
    TurnFailure::Storage(format!("entity '{entity}' is damaged: {what}"))
}
