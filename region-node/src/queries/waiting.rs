//! Counts the messages that a version of an agent type has begun, so that a release which they need is not retired.
//!
//! The rows change meanwhile, so the order matters. A message moves from the leader's memory to the recorded turns, from there
//! to the inbox, and between the inbox and the dead letters. It is looked for in this order.

use crate::store::unreadable;
use afdg_region_machine::{
    Suspended,
    table::{
        by_agent::{self, Content, Table, agent_key},
        recorded_turns,
    },
};
use afdg_types::{
    AgentRef, GridError, MessageId, Rows, SLOTS, Slot, SlotRange, SlotSet,
    planted::{Bug, planted},
    prefix_end,
};
use std::collections::{BTreeMap, BTreeSet};

/// The tables are read for this many slots at a time.
const BLOCK_SLOTS: u16 = 64;
/// One request begins no further block once it has read this many rows.
const ROWS_READ_TARGET: usize = 20_000;

/// A message with its agent and its version.
pub type Begun = (AgentRef, MessageId, u32);

/// Returns the number of messages of each version, and the slots for which that is complete. `in_memory` is the leader's
/// list from before this call. Blocks.
pub fn count(
    rows: &dyn Rows,
    slots: &SlotSet,
    types: &[String],
    in_memory: Vec<Begun>,
) -> Result<(BTreeMap<u32, u64>, SlotSet), GridError> {
    let is_wanted = |agent: &AgentRef| types.iter().any(|name| name == agent.agent_type());
    let mut found = in_memory;
    for (agent, turn) in recorded_turns::all(rows).map_err(unreadable)? {
        found.extend(turn.version.map(|version| (agent, turn.message_id, version)));
    }
    let (mut rows_read, mut end) = (0, 0);
    while let Some(first) = slots.first_from(Slot(end)).filter(|_| rows_read < ROWS_READ_TARGET) {
        end = (first.0 + BLOCK_SLOTS).min(SLOTS);
        for table in [Table::DeadLetters, Table::Inbox, Table::DeadLetters] {
            rows_read += read_table(rows, table, first.0..end, &is_wanted, &mut found)?;
        }
    }
    let covered = match end.checked_sub(1) {
        Some(last) => slots.intersection(&SlotRange { first: Slot(0), last: Slot(last) }.into()),
        None => SlotSet::default(),
    };
    found.retain(|(agent, ..)| is_wanted(agent) && covered.contains(Slot::of(agent)));
    let distinct: BTreeSet<_> = found.into_iter().map(|(_, id, version)| (version, id)).collect();
    let mut counts = BTreeMap::new();
    distinct.into_iter().for_each(|(version, _)| *counts.entry(version).or_default() += 1);
    Ok((counts, covered))
}

/// Returns the number of rows that it has read.
fn read_table(
    rows: &dyn Rows,
    table: Table,
    slots: std::ops::Range<u16>,
    is_wanted: &dyn Fn(&AgentRef) -> bool,
    found: &mut Vec<Begun>,
) -> Result<usize, GridError> {
    let (mut from, to, mut rows_read) = (slots.start.to_be_bytes().to_vec(), slots.end.to_be_bytes(), 0);
    while let Some(row) = by_agent::first(rows, table, &from, &to).map_err(unreadable)? {
        rows_read += 1;
        if !is_wanted(&row.agent) {
            from = prefix_end(&agent_key(&row.agent)).unwrap_or_else(|| to.to_vec());
            continue;
        }
        from = [&row.key[..], &[0]].concat();
        let send = match row.content {
            Content::Accepted(send) => send,
            Content::Letter(_, letter) => letter.send,
            Content::Outgoing(..) | Content::Schedule(..) => continue,
        };
        let suspended =
            Suspended::of(&send.method, &send.request).filter(|_| !planted(Bug::NeededReleaseRetired));
        let version = send.version().or_else(|| suspended?.version);
        found.extend(version.map(|version| (row.agent, send.message_id, version)));
    }
    Ok(rows_read)
}
