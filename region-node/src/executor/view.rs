//! What one turn sees: its agent's uncommitted rows over the node's cache over the replica's rows, and
//! the way to other agents.

mod workflows;

use super::reentry::Reentry;
use crate::{executor::calls::Calls, store::cache::RowCache};
use afdg_agent::{
    host::{
        FirstWait, Permit, Step, TimedAction, TurnFailure, TurnView, WaitState, WantedPermit, WorkflowView,
    },
    output::AgentOutputs,
    read_set::ReadSet,
    row::Row,
};
use afdg_region_leader::Overlay;
use afdg_region_machine::table::entities;
use afdg_replication::{Found, RowStore};
use afdg_types::{AgentError, AgentRef, CallError, RegionId, Rows, RowsError, steps::StepResult};
use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock},
};

/// Reads the committed rows of one agent.
#[derive(Clone)]
pub struct AgentRows {
    pub region: RegionId,
    pub agent: AgentRef,
    pub rows: Arc<RowStore>,
    pub cache: Arc<RowCache>,
}

/// Minimum size of a row that is cached although it is in memory, because it waits for a checkpoint. Decoding a shorter
/// row costs less than updating the cache at each change.
const DECODED_BYTES_MIN: usize = 1_024;

fn storage(error: impl std::fmt::Display) -> TurnFailure {
    TurnFailure::Storage(error.to_string())
}

fn decode(bytes: &[u8]) -> Result<Arc<Row>, TurnFailure> {
    Row::decode(bytes).map(Arc::new).map_err(storage)
}

impl AgentRows {
    fn row(&self, key: &[u8]) -> Result<Option<Arc<Row>>, TurnFailure> {
        let stored_key = entities::key(&self.agent, key);
        if let Some(row) = self.cache.get(self.region, &stored_key) {
            return Ok(row);
        }
        let load = self.cache.begin_load(&stored_key);
        let (stored, found) = self.rows.get_from(&stored_key).map_err(storage)?;
        let row = stored.as_deref().map(decode).transpose()?;
        if found == Found::InTree || stored.is_some_and(|stored| stored.len() >= DECODED_BYTES_MIN) {
            self.cache.end_load(&load, self.region, stored_key, row.clone());
        }
        Ok(row)
    }

    /// Reads a row without the cache.
    fn stored_row(&self, key: &[u8]) -> Result<Option<Arc<Row>>, TurnFailure> {
        let stored = self.rows.get(&entities::key(&self.agent, key)).map_err(storage)?;
        stored.map(|bytes| decode(&bytes)).transpose()
    }

    fn last_at_or_before(&self, from: &[u8], at: &[u8]) -> Result<Option<(Bytes, Arc<Row>)>, TurnFailure> {
        let (from, at) = (entities::key(&self.agent, from), entities::key(&self.agent, at));
        let found = self.rows.last_at_or_before(&from, &at).map_err(storage)?;
        found.map(|(key, row)| Ok((self.own_key(&key)?, decode(&row)?))).transpose()
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<(Bytes, Arc<Row>)>, TurnFailure> {
        let (from, to) = (entities::key(&self.agent, from), entities::key(&self.agent, to));
        let found = self.rows.scan(&from, Some(&to), limit).map_err(storage)?;
        found.into_iter().map(|(key, row)| Ok((self.own_key(&key)?, decode(&row)?))).collect()
    }

    fn own_key(&self, stored_key: &Bytes) -> Result<Bytes, TurnFailure> {
        match entities::parse(stored_key) {
            Some((agent, own)) if agent == self.agent => Ok(stored_key.slice_ref(own)),
            _ => Err(storage(RowsError(format!("the key {stored_key:?} is not of agent {}", self.agent)))),
        }
    }
}

/// A read of a read-only turn, with its result. See [`View::is_consistent`].
enum Read {
    Row(Bytes, Option<Arc<Row>>),
    Last(Bytes, Bytes, Option<(Bytes, Arc<Row>)>),
    Range(Bytes, Bytes, usize, Vec<(Bytes, Arc<Row>)>),
}

/// Maximum number of checks of a turn's reads. A check is repeated if an entry was applied in the meantime.
const CONSISTENCY_CHECKS_MAX: u32 = 8;

/// A turn's access to its agent's rows and to other agents.
pub struct View {
    rows: AgentRows,
    overlay: Overlay,
    calls: Calls,
    reads: Option<Mutex<Vec<Read>>>,
    /// Present if the agent's type is re-entrant.
    reentry: Option<Arc<Reentry>>,
    /// The rows' version when a read-only turn began.
    version: u64,
    /// See [`View::unshared_row`].
    last_row: Mutex<Option<KnownRow>>,
}

struct KnownRow {
    key: Vec<u8>,
    row: Option<Arc<Row>>,
}

/// The overlay of an outer turn after an inner turn, when all earlier effects are committed.
static NOTHING: LazyLock<Overlay> = LazyLock::new(Overlay::default);

impl View {
    /// Returns the view of a normal turn. It includes the uncommitted rows of earlier turns.
    pub fn of_turn(rows: AgentRows, overlay: Overlay, calls: Calls) -> Self {
        Self { rows, overlay, calls, reads: None, reentry: None, version: 0, last_row: Mutex::default() }
    }

    pub fn calls(&self) -> &Calls {
        &self.calls
    }

    /// Isolates the turn from its inner turns.
    pub fn with_reentry(self, reentry: Option<Arc<Reentry>>) -> Self {
        Self { reentry, ..self }
    }

    /// Returns the view of a read-only turn, which runs in parallel with others. It contains committed rows only.
    pub fn of_read(rows: AgentRows, calls: Calls) -> Self {
        let version = rows.rows.version();
        let reads = Some(Mutex::default());
        Self {
            rows,
            overlay: Overlay::default(),
            calls,
            reads,
            reentry: None,
            version,
            last_row: Mutex::default(),
        }
    }

    /// Returns the committed rows of the whole region.
    pub fn region_rows(&self) -> &dyn Rows {
        self.rows.rows.as_ref()
    }

    /// See [`Calls::check_steps`].
    pub fn check_steps(&self) -> Result<(), TurnFailure> {
        self.calls.check_steps(self.rows.rows.as_ref())
    }

    /// Returns `true` if all reads of a read-only turn match one version of the rows. Otherwise, the turn has to run again.
    pub fn is_consistent(&self) -> Result<bool, TurnFailure> {
        let Some(reads) = &self.reads else { return Ok(true) };
        let reads = reads.lock();
        // A single read is always consistent, and so are all reads if no entry was applied in the meantime.
        if reads.len() <= 1 || self.rows.rows.version() == self.version {
            return Ok(true);
        }
        for _ in 0..CONSISTENCY_CHECKS_MAX {
            let before = self.rows.rows.version();
            for read in reads.iter() {
                if !self.is_current(read)? {
                    return Ok(false);
                }
            }
            if self.rows.rows.version() == before {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns `true` if the read would have the same result now.
    fn is_current(&self, read: &Read) -> Result<bool, TurnFailure> {
        Ok(match read {
            Read::Row(key, seen) => self.rows.stored_row(key)?.as_deref() == seen.as_deref(),
            Read::Last(from, at, seen) => self.rows.last_at_or_before(from, at)? == *seen,
            Read::Range(from, to, limit, seen) => self.rows.scan(from, to, *limit)? == *seen,
        })
    }

    fn record(&self, read: impl FnOnce() -> Read) {
        if let Some(reads) = &self.reads {
            reads.lock().push(read());
        }
    }

    /// Returns the uncommitted rows of earlier turns.
    fn overlay(&self, entered: bool) -> &Overlay {
        if entered { &NOTHING } else { &self.overlay }
    }

    fn row_over(&self, overlay: &Overlay, key: &[u8]) -> Result<Option<Arc<Row>>, TurnFailure> {
        if let Some(row) = overlay.get(key) {
            return Ok(row);
        }
        if self.reads.is_none() && self.reentry.is_none() {
            return self.unshared_row(key);
        }
        let row = self.rows.row(key)?;
        self.record(|| Read::Row(Bytes::copy_from_slice(key), row.clone()));
        Ok(row)
    }

    /// Reads a committed row that no other turn can change before this turn ends. Keeps the last row, because a handler
    /// that reads an entity and then writes it needs its head twice.
    ///
    /// The head of a cleared entity may be collected as garbage in the meantime. Either result is an empty entity.
    fn unshared_row(&self, key: &[u8]) -> Result<Option<Arc<Row>>, TurnFailure> {
        let mut last = self.last_row.lock();
        if let Some(known) = last.as_ref().filter(|known| known.key == key) {
            return Ok(known.row.clone());
        }
        let row = self.rows.row(key)?;
        *last = Some(KnownRow { key: key.to_vec(), row: row.clone() });
        Ok(row)
    }

    fn last_over(
        &self,
        overlay: &Overlay,
        from: &[u8],
        at: &[u8],
    ) -> Result<Option<(Bytes, Arc<Row>)>, TurnFailure> {
        let stored = self.last_under_overlay(overlay, from, at)?;
        self.record(|| Read::Last(Bytes::copy_from_slice(from), Bytes::copy_from_slice(at), stored.clone()));
        if overlay.is_empty() {
            return Ok(stored);
        }
        // One past `at`, so that `at` itself is in the range.
        let mut end = at.to_vec();
        end.push(0);
        let newer = overlay.range(from, &end).filter_map(|(key, row)| Some((key, row?))).next_back();
        Ok(match (stored, newer) {
            (Some((stored_key, stored)), Some((key, _))) if stored_key >= *key => Some((stored_key, stored)),
            (_, Some((key, row))) => Some((key.clone(), Arc::clone(row))),
            (stored, None) => stored,
        })
    }

    fn rows_over(
        &self,
        overlay: &Overlay,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Vec<(Bytes, Arc<Row>)>, TurnFailure> {
        // Rows that the overlay deletes don't count towards the limit. Changes after the overlay's first `limit` rows
        // can't affect the result.
        let mut written = 0;
        let changes = overlay.range(from, to).take_while(|(_, row)| {
            let is_needed = written < limit;
            written += usize::from(row.is_some());
            is_needed
        });
        let extra = changes.count();
        let stored = self.rows.scan(from, to, limit.saturating_add(extra))?;
        self.record(|| {
            Read::Range(Bytes::copy_from_slice(from), Bytes::copy_from_slice(to), limit, stored.clone())
        });
        if extra == 0 {
            return Ok(stored);
        }
        // If the scan has reached its limit, the rows after its last one are unknown.
        let complete = stored.len() < limit.saturating_add(extra);
        let horizon = if complete { None } else { stored.last().map(|(key, _)| key.clone()) };
        let mut merged: BTreeMap<Bytes, Arc<Row>> = stored.into_iter().collect();
        for (key, row) in overlay.range(from, to).take(extra) {
            if horizon.as_ref().is_some_and(|horizon| key > horizon) {
                break;
            }
            match row {
                Some(row) => merged.insert(key.clone(), Arc::clone(row)),
                None => merged.remove(key),
            };
        }
        Ok(merged.into_iter().take(limit).collect())
    }

    fn last_under_overlay(
        &self,
        overlay: &Overlay,
        from: &[u8],
        at: &[u8],
    ) -> Result<Option<(Bytes, Arc<Row>)>, TurnFailure> {
        let mut at = at.to_vec();
        loop {
            let Some((key, row)) = self.rows.last_at_or_before(from, &at)? else { return Ok(None) };
            match overlay.get(&key) {
                None => return Ok(Some((key, row))),
                Some(Some(newer)) => return Ok(Some((key, newer))),
                // Deleted by the overlay: continue with the next lower key.
                Some(None) => match before(&key) {
                    Some(below) if below.as_slice() >= from => at = below,
                    _ => return Ok(None),
                },
            }
        }
    }
}

/// Returns a key below `key` that is above all other lower keys of rows, which have at most a few hundred bytes.
fn before(key: &[u8]) -> Option<Vec<u8>> {
    const PADDING: usize = 600;
    let (last, rest) = key.split_last()?;
    if *last == 0 {
        return Some(rest.to_vec());
    }
    let mut below = rest.to_vec();
    below.push(last - 1);
    below.resize(below.len() + PADDING, u8::MAX);
    Some(below)
}

#[async_trait]
impl TurnView for View {
    async fn row(&self, key: &[u8]) -> Result<Option<Arc<Row>>, TurnFailure> {
        let Some(reentry) = &self.reentry else { return self.row_over(&self.overlay, key) };
        let read = |entered, reads: &mut ReadSet| {
            reads.row(key);
            self.row_over(self.overlay(entered), key)
        };
        reentry.read(read).await
    }

    async fn last_row_at_or_before(
        &self,
        from: &[u8],
        at: &[u8],
    ) -> Result<Option<(Bytes, Arc<Row>)>, TurnFailure> {
        let Some(reentry) = &self.reentry else { return self.last_over(&self.overlay, from, at) };
        let read = |entered, reads: &mut ReadSet| {
            let last = self.last_over(self.overlay(entered), from, at)?;
            reads.last_at_or_before(from, at, last.as_ref().map(|(key, _)| &key[..]));
            Ok(last)
        };
        reentry.read(read).await
    }

    async fn rows(
        &self,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Vec<(Bytes, Arc<Row>)>, TurnFailure> {
        let Some(reentry) = &self.reentry else { return self.rows_over(&self.overlay, from, to, limit) };
        let read = |entered, reads: &mut ReadSet| {
            let rows = self.rows_over(self.overlay(entered), from, to, limit)?;
            reads.rows_from(from, to, limit, rows.len(), rows.last().map(|(key, _)| &key[..]));
            Ok(rows)
        };
        reentry.read(read).await
    }

    fn may_write(&self, agent_type: &str, method: &str) -> bool {
        self.calls.is_read_only(agent_type, method) == Some(false)
    }

    async fn call(
        &self,
        ordinal: u32,
        agent: AgentRef,
        method: &str,
        request: Bytes,
    ) -> Result<Bytes, CallError> {
        self.calls.call(ordinal, agent, method, request, None).await
    }

    async fn call_until(
        &self,
        ordinal: u32,
        agent: AgentRef,
        method: &str,
        request: Bytes,
        until_ms: u64,
    ) -> Result<Bytes, CallError> {
        self.calls.call(ordinal, agent, method, request, Some(until_ms)).await
    }

    async fn step(&self, step: Step) -> Result<Option<StepResult>, TurnFailure> {
        self.calls.step(self.rows.rows.as_ref(), step).await
    }

    async fn run_actions(&self, actions: Vec<TimedAction<'_>>) -> Result<Vec<StepResult>, TurnFailure> {
        self.calls.run_actions(self.rows.rows.as_ref(), actions).await
    }

    async fn create_promise(&self, number: u16, label: &str) -> Result<Result<(), AgentError>, TurnFailure> {
        self.calls.create_promise(self.rows.rows.as_ref(), number, label).await
    }

    async fn close_promise(&self, number: u16) -> Result<StepResult, TurnFailure> {
        self.calls.close_promise(self.rows.rows.as_ref(), number).await
    }

    async fn wait_for_first(&self, wait: &FirstWait) -> Result<WaitState, TurnFailure> {
        self.calls.wait_for_first(self.rows.rows.as_ref(), wait).await
    }

    fn workflows(&self) -> Option<&dyn WorkflowView> {
        Some(self)
    }

    fn is_in_transaction(&self) -> bool {
        self.calls.is_in_transaction()
    }

    fn outputs(&self) -> Option<AgentOutputs> {
        self.calls.outputs()
    }

    async fn acquire_permit(
        &self,
        wanted: WantedPermit<'_>,
    ) -> Result<Result<Option<Box<dyn Permit>>, AgentError>, TurnFailure> {
        self.calls.acquire_permit(self.rows.rows.as_ref(), wanted).await
    }

    fn set_replaying(&self, is_replaying: bool) {
        afdg_runtime::handler_log::set_replaying(is_replaying);
    }

    fn report_hopeless(&self) {
        self.calls.report_hopeless();
    }

    fn report_restart(&self) {
        self.calls.report_restart();
    }

    fn set_queued(&self, is_queued: bool) {
        self.calls.set_queued(is_queued);
    }
}

#[cfg(test)]
mod tests;
