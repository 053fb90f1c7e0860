//! One page of a region's unfinished messages: a merge of the leader's memory, the inbox and the schedules.

use super::{
    Budget,
    message::Message,
    optional_agent,
    position::{END, Position, Source, after, end_of},
};
use crate::{
    queries::{inspect::is_selected, questions::Paged},
    region::{RegionHandle, not_leader},
    store::{owned::Owned, unreadable},
};
use afdg_proto::pb::{
    admin::{self, MessageState, MessageSummary},
    internal::{ListMessagesRequest, ListMessagesResponse},
};
use afdg_region_leader::{LiveMessage, LiveMessages, Wanted};
use afdg_region_machine::table::{
    by_agent::{self, Content, Row, Table, agent_key},
    inbox,
};
use afdg_types::{AgentRef, GridError, MessageId, Reason, Rows, RowsError, SLOTS, Slot, SlotRange, limits};
use bytes::Bytes;
use prost::Message as _;
use std::collections::{BTreeMap, BTreeSet};

/// A page accepts no more messages once it has this size.
const PAGE_BYTES_TARGET: usize = limits::FRAME_BYTES_TARGET;

/// A request for a page, with the leader's part of the answer.
pub struct Listing {
    filter: admin::ListMessagesRequest,
    agent: Option<AgentRef>,
    start: Position,
    live: LiveMessages,
}

impl Listing {
    /// Checks a request, and reads the leader's memory.
    pub async fn ask(
        handle: &RegionHandle,
        owned: &Owned,
        request: ListMessagesRequest,
    ) -> Result<Self, GridError> {
        let first = Slot(u16::try_from(request.first_slot).unwrap_or(SLOTS));
        owned.check(first)?;
        let slots = owned.slots().range_from(first).unwrap_or(SlotRange { first, last: first });
        let mut listing = Self::new(request.list.unwrap_or_default(), first, &request.from)?;
        let wanted = match &listing.agent {
            Some(agent) => Wanted::Agent(agent.clone()),
            None => Wanted::Slots(SlotRange { first: listing.start.slot(), last: slots.last }),
        };
        listing.live = handle.live_messages(wanted).await.ok_or_else(not_leader)?;
        listing.live.messages.retain(|live| slots.contains(Slot::of(&live.agent)));
        Ok(listing)
    }

    pub(super) fn new(
        filter: admin::ListMessagesRequest,
        first: Slot,
        from: &[u8],
    ) -> Result<Self, GridError> {
        let agent = optional_agent(&filter.agent)?;
        let mut start = Position::of_slot(first);
        if !from.is_empty() {
            start = start.max(Position::decode(from).ok_or_else(|| {
                let text = "the page token is not one of a listing of messages";
                GridError::new(Reason::InvalidRequest, text).with("field", "page_token")
            })?);
        }
        if let Some(agent) = &agent {
            start = start.max(Position::of_agent(agent));
        }
        Ok(Self { filter, agent, start, live: LiveMessages::default() })
    }

    #[cfg(test)]
    pub(super) fn with_live(self, live: LiveMessages) -> Self {
        Self { live, ..self }
    }

    /// Returns the page. It may be empty although more messages follow. Blocks.
    pub fn page(self, rows: &dyn Rows, now_ms: u64) -> Result<ListMessagesResponse, GridError> {
        self.read(rows, now_ms).map_err(unreadable)
    }

    fn read(mut self, rows: &dyn Rows, now_ms: u64) -> Result<ListMessagesResponse, RowsError> {
        let mut memory = Memory::default();
        for live in std::mem::take(&mut self.live.messages) {
            if self.is_selected(&live.agent) {
                memory.add(rows, live, &self.start)?;
            }
        }
        let mut merge = Merge {
            rows,
            now_ms,
            to: self.end_key(),
            memory,
            heads: BTreeMap::new(),
            budget: Budget::default(),
        };
        merge.advance(Source::Inbox, &self.start.key_in(Source::Inbox))?;
        if self.wants(MessageState::Delayed) {
            merge.advance(Source::Schedules, &self.start.key_in(Source::Schedules))?;
        }
        let limit = self.filter.page_size.clamp(1, limits::LIST_MESSAGES_MAX) as usize;
        let (mut messages, mut bytes) = (Vec::new(), 0);
        // The first step is always taken, so that the listing advances even past the largest rows.
        while let Some(step) = merge.step(&self)? {
            if let Some(summary) = step.filter(|summary| self.wants(summary.state())) {
                bytes += summary.encoded_len();
                messages.push(summary);
            }
            if messages.len() == limit || bytes >= PAGE_BYTES_TARGET || merge.budget.is_spent() {
                break;
            }
        }
        let next = merge.next_position().cloned().or(self.live.end.map(Position::of_slot));
        Ok(ListMessagesResponse {
            messages,
            next: next.map(|next| next.encode()).unwrap_or_default(),
            next_slot: 0,
        })
    }

    /// Returns the key before which the page ends.
    fn end_key(&self) -> Vec<u8> {
        match (&self.agent, self.live.end) {
            (Some(agent), _) => end_of(&agent_key(agent)),
            (None, Some(slot)) => slot.0.to_be_bytes().to_vec(),
            (None, None) => END.to_vec(),
        }
    }

    fn is_selected(&self, agent: &AgentRef) -> bool {
        (self.agent.is_some() && self.filter.r#type.is_empty()) || is_selected(agent, &self.filter.r#type)
    }

    fn wants(&self, state: MessageState) -> bool {
        self.filter.states.is_empty() || self.filter.states.contains(&i32::from(state))
    }
}

impl Paged for ListMessagesResponse {
    fn next(&mut self) -> &mut Bytes {
        &mut self.next
    }

    fn set_next_slot(&mut self, slot: u32) {
        self.next_slot = slot;
    }
}

/// The messages in the leader's memory.
#[derive(Default)]
struct Memory {
    /// Those without a row in the inbox.
    unstored: BTreeMap<Position, LiveMessage>,
    /// Their ids. A call that is suspended meanwhile gets a row, which must not be listed too.
    unstored_ids: BTreeSet<MessageId>,
    /// The others. They are listed in place of their rows, so that their position does not depend on their state.
    stored: BTreeMap<MessageId, LiveMessage>,
}

impl Memory {
    fn add(&mut self, rows: &dyn Rows, live: LiveMessage, start: &Position) -> Result<(), RowsError> {
        let position = Position::in_memory(&live.agent, live.id);
        if inbox::place(rows, live.id)?.is_some() {
            self.stored.insert(live.id, live);
        } else if position >= *start {
            self.unstored_ids.insert(live.id);
            self.unstored.insert(position, live);
        }
        Ok(())
    }
}

/// Visits the messages of all sources in the order of their positions.
struct Merge<'a> {
    rows: &'a dyn Rows,
    now_ms: u64,
    /// The key before which the merge ends.
    to: Vec<u8>,
    memory: Memory,
    /// The next row of each table.
    heads: BTreeMap<Position, (Source, Row)>,
    budget: Budget,
}

impl Merge<'_> {
    fn next_position(&self) -> Option<&Position> {
        self.memory.unstored.keys().next().into_iter().chain(self.heads.keys().next()).min()
    }

    /// Visits the next position. Returns `None` at the end, and `Some(None)` if the position has nothing to list.
    fn step(&mut self, listing: &Listing) -> Result<Option<Option<MessageSummary>>, RowsError> {
        let is_row_next = self.next_position() == self.heads.keys().next();
        let message = if is_row_next {
            let Some((_, (source, row))) = self.heads.pop_first() else { return Ok(None) };
            if !listing.is_selected(&row.agent) {
                self.advance(source, &end_of(&agent_key(&row.agent)))?;
                return Ok(Some(None));
            }
            self.advance(source, &after(&row))?;
            self.message_of(row)?
        } else {
            let Some((_, live)) = self.memory.unstored.pop_first() else { return Ok(None) };
            let message = Message::of_live(self.rows, live, None)?;
            self.budget.spend(message.as_ref().map_or(0, Message::bytes));
            message
        };
        Ok(Some(message.map(Message::into_summary)))
    }

    fn message_of(&mut self, row: Row) -> Result<Option<Message>, RowsError> {
        match row.content {
            Content::Accepted(send) if self.memory.unstored_ids.contains(&send.message_id) => Ok(None),
            Content::Accepted(send) => {
                let live = self.memory.stored.remove(&send.message_id);
                Message::of_accepted(self.rows, row.agent, send, live, self.now_ms).map(Some)
            }
            Content::Schedule(name, schedule) => Message::of_schedule(self.rows, row.agent, name, schedule),
            Content::Outgoing(..) | Content::Letter(..) => Ok(None),
        }
    }

    /// Reads the next row of a table.
    fn advance(&mut self, source: Source, from: &[u8]) -> Result<(), RowsError> {
        let table = if source == Source::Schedules { Table::Schedules } else { Table::Inbox };
        if let Some(row) = by_agent::first(self.rows, table, from, &self.to)? {
            self.budget.spend(row.bytes);
            self.heads.insert(Position::of_row(source, &row), (source, row));
        }
        Ok(())
    }
}
