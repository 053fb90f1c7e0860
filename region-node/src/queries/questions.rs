//! The slots that the answer to a question is about: those of an agent, of a page, or of a set.
//!
//! A question names a slot that the region must serve, and is otherwise refused like a message. So its sender follows a
//! shift, and learns from the answer which slots are left for other regions.

use crate::{
    region::{NodeContext, RegionHandle},
    store::owned::Owned,
};
use afdg_proto::{
    pb::internal::{
        Coverage, ListAgentsResponse, ListDeadLettersResponse, ListSchedulesResponse, ReadAgentDataResponse,
        SearchAgentsResponse, SlotSpan,
    },
    shifts::{slots_from_wire, slots_to_wire},
};
use afdg_types::{AgentRef, GridError, Reason, Rows, SLOTS, Slot, SlotRange};
use bytes::Bytes;

/// Returns the served ones of `wanted`, or all served slots if it is empty. Fails unless the lowest one is served.
pub fn of_slots(here: &NodeContext, handle: &RegionHandle, wanted: &[SlotSpan]) -> Result<Owned, GridError> {
    let (owned, wanted) = (Owned::read(here, &handle.replica)?, slots_from_wire(wanted));
    let Some(lowest) = wanted.first_from(Slot(0)) else { return Ok(owned) };
    owned.check(lowest)?;
    Ok(owned.restricted_to(&wanted))
}

pub fn coverage(owned: &Owned) -> Option<Coverage> {
    Some(Coverage { slots: slots_to_wire(owned.slots()) })
}

/// Returns the coverage of a change. If slots have left meanwhile, items may have been skipped, so it covers none.
pub fn coverage_of_change(owned: &Owned) -> Option<Coverage> {
    if owned.confirm().is_ok() { coverage(owned) } else { Some(Coverage::default()) }
}

/// Returns the agent's slot. Fails unless it is served.
pub fn of_agent(here: &NodeContext, handle: &RegionHandle, agent: &str) -> Result<Owned, GridError> {
    let agent = agent.parse::<AgentRef>();
    let agent = agent
        .map_err(|error| GridError::new(Reason::KeyMalformed, error.to_string()).with("field", "agent"))?;
    let (owned, slot) = (Owned::read(here, &handle.replica)?, Slot::of(&agent));
    owned.check(slot)?;
    Ok(owned.restricted_to(&slot.into()))
}

/// Returns the result of a read if its slots have stayed. Otherwise even an error may be due to purged rows.
pub fn confirmed<T>(owned: &Owned, result: Result<T, GridError>) -> Result<T, GridError> {
    owned.confirm().and(result)
}

/// A page of a listing in the order of row keys, which is also that of slots.
pub trait Paged {
    /// The position of the next page contains a row key from this byte on.
    const KEY_AT: usize = 0;

    /// Returns the position of the next page.
    fn next(&mut self) -> &mut Bytes;

    fn set_next_slot(&mut self, slot: u32);
}

/// Reads a page from the consecutive served slots that begin with `first_slot`. Blocks.
pub fn read_page<T: Paged>(
    owned: Owned,
    first_slot: Option<u32>,
    read: impl FnOnce(&dyn Rows) -> Result<T, GridError>,
) -> Result<T, GridError> {
    let Some(first) = first_slot else { return confirmed(&owned, read(owned.rows())) };
    let first = Slot(u16::try_from(first).unwrap_or(SLOTS));
    owned.check(first)?;
    let range = owned.slots().range_from(first).unwrap_or(SlotRange { first, last: first });
    let owned = owned.restricted_to(&range.into());
    let mut page = confirmed(&owned, read(owned.rows()))?;
    set_next_slot(&mut page, range);
    Ok(page)
}

/// A position beyond `range` is dropped, because another region may have rows before it.
fn set_next_slot<T: Paged>(page: &mut T, range: SlotRange) {
    let position = page.next();
    let slot =
        position.get(T::KEY_AT + 1..).and_then(<[u8]>::first_chunk).map(|slot| u16::from_be_bytes(*slot));
    let slot = slot.unwrap_or(0).max(range.first.0);
    if position.is_empty() || slot > range.last.0 {
        position.clear();
        page.set_next_slot(u32::from(range.last.0) + 1);
    } else {
        page.set_next_slot(slot.into());
    }
}

impl Paged for ListAgentsResponse {
    fn next(&mut self) -> &mut Bytes {
        &mut self.last
    }

    fn set_next_slot(&mut self, slot: u32) {
        self.next_slot = Some(slot);
    }
}

impl Paged for SearchAgentsResponse {
    const KEY_AT: usize = size_of::<u64>();

    fn next(&mut self) -> &mut Bytes {
        &mut self.next
    }

    fn set_next_slot(&mut self, slot: u32) {
        self.next_slot = Some(slot);
    }
}

impl Paged for ListDeadLettersResponse {
    fn next(&mut self) -> &mut Bytes {
        &mut self.next
    }

    fn set_next_slot(&mut self, slot: u32) {
        self.next_slot = Some(slot);
    }
}

impl Paged for ListSchedulesResponse {
    fn next(&mut self) -> &mut Bytes {
        &mut self.next
    }

    fn set_next_slot(&mut self, slot: u32) {
        self.next_slot = Some(slot);
    }
}

impl Paged for ReadAgentDataResponse {
    fn next(&mut self) -> &mut Bytes {
        &mut self.next
    }

    fn set_next_slot(&mut self, slot: u32) {
        self.next_slot = slot;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use afdg_region_machine::table::entities;

    #[test]
    fn the_next_page_begins_in_the_slot_of_its_position_or_after_the_range() {
        let after = |last: &[u8]| {
            let mut page = ListAgentsResponse { last: last.to_vec().into(), ..Default::default() };
            set_next_slot(&mut page, SlotRange { first: Slot(256), last: Slot(511) });
            (page.next_slot, page.last.is_empty())
        };
        assert_eq!(after(&entities::slot_prefix(Slot(511))), (Some(511), false));
        assert_eq!(after(&entities::slot_prefix(Slot(900))), (Some(512), true));
        assert_eq!(after(entities::START), (Some(256), false));
        assert_eq!(after(&[]), (Some(512), true));
    }
}
