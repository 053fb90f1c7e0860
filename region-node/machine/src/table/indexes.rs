//! The entries of indexes. Key: `0x51`, the [`IndexNumber`] (u16 BE), an [indexed value](afdg_conditions::indexed_values), the
//! [prefix](entities::prefix) of the agent's rows. Value: empty.
//!
//! Entries are a function of the entity rows that the region stores, in served slots or not. So shifts and backups omit
//! them, and the previous entry of an agent follows from its previous rows.

use super::{
    INDEX_ENTRIES, entities,
    index_states::{self, IndexNumber, IndexState},
};
use afdg_agent::row::{EntityKey, Row, head_key, page_key};
use afdg_conditions::{ValueRange, indexed_values, split_value};
use afdg_types::{AgentRef, IndexId, Rows, RowsError, Slot, indexes::Index, prefix_end};
use bytes::Bytes;
use std::{cmp::Ordering, collections::BTreeSet};

/// Maximum number of entries in a range of several values. Each page has to read and sort them all.
pub const RANGE_ENTRIES_MAX: usize = 16_384;
/// Length of the part of a key that names the index.
const PREFIX_BYTES: usize = 3;
/// Entity rows per read. Few, because each may have a mebibyte.
const ROWS_AT_ONCE: usize = 8;

/// Agents that may meet the conditions of a search.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Candidates {
    /// In the order of their entity keys, from any stored slot.
    pub agents: Vec<AgentRef>,
    /// No further candidates follow.
    pub is_complete: bool,
}

/// Returns at most `limit` agents with a value in `range`, whose [`entities::prefix`] is at least `from`.
///
/// Returns `None` if the region has not built this index, or if a range of several values has more than
/// [`RANGE_ENTRIES_MAX`] entries. The caller has to scan then. Works on rows that change meanwhile.
pub fn candidates(
    rows: &dyn Rows,
    id: IndexId,
    index: &Index,
    range: &ValueRange,
    from: &[u8],
    limit: usize,
) -> Result<Option<Candidates>, RowsError> {
    let Some(number) = built_number(rows, id, index)? else { return Ok(None) };
    let is_one_value = range.is_one_value();
    let (skipped, wanted) = if is_one_value { (from, limit) } else { (&[][..], RANGE_ENTRIES_MAX) };
    let (start, end) = (key(number, range.start(), skipped), key(number, range.end(), &[]));
    let found =
        if start < end { rows.scan(&start, Some(&end), wanted.saturating_add(1))? } else { Vec::new() };
    // The index may have been dropped during the scan.
    if (!is_one_value && found.len() > wanted) || built_number(rows, id, index)? != Some(number) {
        return Ok(None);
    }
    let mut prefixes = found.iter().map(|(key, _)| agent_prefix(key)).collect::<Result<Vec<_>, _>>()?;
    prefixes.retain(|prefix| *prefix >= from);
    prefixes.sort_unstable();
    prefixes.dedup();
    let parse =
        |prefix: &&[u8]| entities::parse(prefix).map(|(agent, _)| agent).ok_or_else(|| malformed(prefix));
    let agents = prefixes.iter().take(limit).map(parse).collect::<Result<_, _>>()?;
    Ok(Some(Candidates { agents, is_complete: prefixes.len() <= limit }))
}

/// Returns the index's number if the region has built it.
fn built_number(rows: &dyn Rows, id: IndexId, index: &Index) -> Result<Option<IndexNumber>, RowsError> {
    let is_built = |state: &IndexState| matches!(state, IndexState::Built(built) if built == index);
    Ok(index_states::get(rows, id)?.filter(|(_, state)| is_built(state)).map(|(number, _)| number))
}

/// Returns the keys of the first entries of an index, at most `limit`.
pub(crate) fn stored_keys(
    rows: &dyn Rows,
    number: IndexNumber,
    limit: usize,
) -> Result<Vec<Bytes>, RowsError> {
    let prefix = key(number, &[], &[]);
    let found = rows.scan(&prefix, prefix_end(&prefix).as_deref(), limit)?;
    Ok(found.into_iter().map(|(key, _)| key).collect())
}

/// The entries that follow from a part of the entity rows.
pub(crate) struct Derived {
    pub keys: Vec<Bytes>,
    /// The entity key at which the next part begins, or `None` at the end.
    pub next: Option<Bytes>,
}

/// Derives entries from the entity rows at and after `from`, until it has examined `rows_max` rows or read `bytes_target`
/// bytes. Examines at most two rows per agent of the index's type, and two per slot of other agents.
pub(crate) fn derive(
    rows: &dyn Rows,
    (number, index): (IndexNumber, &Index),
    from: &[u8],
    (rows_max, bytes_target): (usize, usize),
) -> Result<Derived, RowsError> {
    let (mut keys, mut from, mut examined, mut bytes) = (Vec::new(), from.to_vec(), 0, 0);
    let Some(entity) = entity_of(index) else { return Ok(Derived { keys, next: None }) };
    let wanted = Wanted::new(&index.agent_type, entity);
    while examined < rows_max && bytes < bytes_target {
        let page = rows.scan(&from, Some(entities::END), ROWS_AT_ONCE)?;
        for (row, value) in &page {
            bytes += value.len();
            if row[..] < from[..] {
                continue;
            }
            examined += 1;
            let (agent, next) = wanted.examine(row);
            if let Some(agent) = agent
                && let Some(item) = last_item_of_head(rows, agent, entity, value)?
            {
                bytes += item.len();
                keys.extend(
                    indexed_values(&index.fields, &item).iter().map(|value| key(number, value, agent)),
                );
            }
            from = next;
        }
        if page.len() < ROWS_AT_ONCE {
            return Ok(Derived { keys, next: None });
        }
    }
    Ok(Derived { keys, next: Some(from.into()) })
}

/// The parts of the keys of the heads that an index covers.
struct Wanted {
    /// The type's length and name, which follow the slot.
    agent_type: Vec<u8>,
    head: Bytes,
}

impl Wanted {
    fn new(agent_type: &str, entity: EntityKey<'_>) -> Self {
        Self {
            agent_type: [&[agent_type.len() as u8][..], agent_type.as_bytes()].concat(),
            head: head_key(entity),
        }
    }

    /// Returns the agent's prefix if `row` is the key of a wanted head, and the next key that can be one.
    fn examine<'a>(&self, row: &'a [u8]) -> (Option<&'a [u8]>, Vec<u8>) {
        let Some(parts) = entities::split(row) else { return (None, [row, &[0]].concat()) };
        let end = |prefix: &[u8]| prefix_end(prefix).unwrap_or_else(|| entities::END.to_vec());
        let (slot, rest) = parts.agent.split_at(entities::SLOT_PREFIX_BYTES);
        if !rest.starts_with(&self.agent_type) {
            let is_before = rest < &self.agent_type[..];
            return (None, if is_before { [slot, &self.agent_type[..]].concat() } else { end(slot) });
        }
        match parts.row.cmp(&self.head[..]) {
            Ordering::Less => (None, [parts.agent, &self.head[..]].concat()),
            Ordering::Equal => (Some(parts.agent), end(parts.agent)),
            Ordering::Greater => (None, end(parts.agent)),
        }
    }
}

/// Returns the entity of an index, or `None` if no agent can have it.
pub(crate) fn entity_of(index: &Index) -> Option<EntityKey<'_>> {
    EntityKey::new(&index.entity).ok().filter(|_| u8::try_from(index.agent_type.len()).is_ok())
}

/// Returns the last item of an entity of the agent with the prefix `agent`.
///
/// Rows that are malformed or missing have no item. They must not stop a replica, and a shift brings rows in any order.
pub(crate) fn last_item(
    rows: &dyn Rows,
    agent: &[u8],
    entity: EntityKey<'_>,
) -> Result<Option<Bytes>, RowsError> {
    let head = rows.get(&[agent, &head_key(entity)[..]].concat())?;
    head.map_or(Ok(None), |head| last_item_of_head(rows, agent, entity, &head))
}

fn last_item_of_head(
    rows: &dyn Rows,
    agent: &[u8],
    entity: EntityKey<'_>,
    head: &[u8],
) -> Result<Option<Bytes>, RowsError> {
    let Ok(Row::Head(mut head)) = Row::decode(head) else { return Ok(None) };
    if head.length == 0 || !head.tail.is_empty() {
        return Ok(head.tail.pop());
    }
    let key = |first| [agent, &page_key(entity, head.generation, first)[..]].concat();
    let page = rows.last_at_or_before(&key(0), &key(head.length - 1))?;
    Ok(page.and_then(|(_, page)| Row::decode(&page).ok()?.items().last().cloned()))
}

/// Describes an entry that is wrong, or that a complete index lacks.
pub(crate) fn unmatched(rows: &dyn Rows) -> Result<Option<String>, RowsError> {
    let mut counted = 0;
    for (number, state) in index_states::all(rows)?.into_values() {
        let stored = BTreeSet::from_iter(stored_keys(rows, number, usize::MAX)?);
        counted += stored.len();
        let Some(index) = state.maintained() else { continue };
        // Starts at slot 0, because the simulator's check returns no rows for a scan from the bare table prefix.
        let derived =
            derive(rows, (number, index), &entities::slot_prefix(Slot(0)), (usize::MAX, usize::MAX))?;
        let expected = BTreeSet::from_iter(derived.keys);
        if let Some(key) = stored.difference(&expected).next() {
            return Ok(Some(format!("{index:?} has the wrong entry {key:?}")));
        }
        if let (IndexState::Built(_), Some(key)) = (&state, expected.difference(&stored).next()) {
            return Ok(Some(format!("{index:?} lacks the entry {key:?}")));
        }
    }
    let all = rows.scan(&[INDEX_ENTRIES], Some(&[INDEX_ENTRIES + 1]), usize::MAX)?.len();
    Ok((all != counted).then(|| format!("only {counted} of {all} entries belong to an index")))
}

pub(crate) fn key(number: IndexNumber, value: &[u8], agent: &[u8]) -> Bytes {
    [&[INDEX_ENTRIES][..], &number.0.to_be_bytes(), value, agent].concat().into()
}

fn agent_prefix(key: &[u8]) -> Result<&[u8], RowsError> {
    key.get(PREFIX_BYTES..).and_then(split_value).map(|(_, agent)| agent).ok_or_else(|| malformed(key))
}

fn malformed(key: &[u8]) -> RowsError {
    RowsError(format!("an entry of an index can't be read: {}", key.escape_ascii()))
}
