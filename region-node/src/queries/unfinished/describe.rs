//! Finds one message in a region, wherever it is, and describes it.

use super::{
    Budget, events,
    message::{Message, short_error},
    optional_agent, parse_id,
    position::{END, after, end_of},
};
use crate::{
    queries::{finished::summary, inspect::open_promise},
    region::{RegionHandle, not_leader},
    store::{owned::Owned, unreadable},
};
use afdg_proto::pb::{
    admin::{
        CompletablePromise, DescribeMessageResponse as Description, MessageState, MessageSummary,
        TimelineEvent,
    },
    internal::{DescribeMessageRequest, DescribeMessageResponse},
};
use afdg_region_leader::{Handled, LiveMessage, Wanted};
use afdg_region_machine::table::{
    by_agent::{self, Content, Table, agent_key},
    dead_letters::Side,
    deletions,
    finished::{self, Finished, Key, Stamp},
    inbox,
    replies::{self, Reply, TurnReply},
    steps,
};
use afdg_types::{
    AgentRef, GridError, MessageId, MessageIdKind, Rows, RowsError, Slot, limits,
    timeline::{CompletionEvent, Event, EventKind, Timeline},
};
use prost::Message as _;

/// Older events are left out once the events have this size.
const EVENTS_BYTES_MAX: usize = 1024 * 1024;

/// A request for one message, with the leader's part of the answer.
pub struct Search {
    pub(super) id: MessageId,
    /// The receiver, or the sender of a message that is not delivered yet.
    pub(super) agent: Option<AgentRef>,
    /// Selects a finished workflow, unless it is 0.
    pub(super) ended_ms: u64,
    pub(super) live: Option<LiveMessage>,
    /// The receiver, and the message's entries in its history, newest first.
    pub(super) history: Option<(AgentRef, Vec<Handled>)>,
}

impl Search {
    /// Checks a request, and reads the leader's memory.
    pub async fn ask(
        handle: &RegionHandle,
        owned: &Owned,
        request: &DescribeMessageRequest,
    ) -> Result<Self, GridError> {
        let (id, agent) = (parse_id(&request.message_id)?, optional_agent(&request.agent)?);
        // In this order, a turn that ends in between does not appear twice.
        let history = handle.turns_of(agent.clone(), id).await?;
        let live = handle.live_messages(Wanted::Message(id)).await.ok_or_else(not_leader)?;
        let is_wanted = |other: &AgentRef| {
            owned.slots().contains(Slot::of(other)) && agent.as_ref().is_none_or(|agent| agent == other)
        };
        let live = live.messages.into_iter().find(|live| is_wanted(&live.agent));
        let history = history.filter(|(agent, _)| is_wanted(agent));
        Ok(Self { id, agent, ended_ms: request.ended_ms, live, history })
    }

    /// Returns the response without its coverage. Blocks.
    pub fn describe(self, rows: &dyn Rows, now_ms: u64) -> Result<DescribeMessageResponse, GridError> {
        let (found, is_at_sender) = self.find(rows, now_ms).map_err(unreadable)?.unzip();
        Ok(DescribeMessageResponse {
            found: found.map(fitted),
            covered: None,
            is_at_sender: is_at_sender == Some(true),
        })
    }

    /// Also returns whether the message was found at its sender.
    fn find(mut self, rows: &dyn Rows, now_ms: u64) -> Result<Option<(Description, bool)>, RowsError> {
        let unfinished = self.unfinished(rows, now_ms)?;
        if let Some(agent) = self.agent.clone().filter(|_| self.ended_ms > 0) {
            let key = Key { agent, stamp: Stamp { ended_ms: self.ended_ms, message_id: self.id } };
            let Some(stored) = finished::get(rows, &key)? else { return Ok(None) };
            // The reply and the leader's memory only know the latest.
            if unfinished.is_some() || finished::find(rows, self.id)?.is_some_and(|(latest, _)| latest != key)
            {
                self.history = None;
                return Ok(Some((self.finished(&key, stored, None), false)));
            }
        }
        if let Some(message) = unfinished {
            let open =
                steps::of_message(rows, message.agent(), self.id)?.into_iter().filter_map(open_promise);
            let promises = open.map(|open| CompletablePromise { id: open.id, label: open.label }).collect();
            return Ok(Some((Description { promises, ..self.without_outcome(rows, message, None)? }, false)));
        }
        let is_wanted =
            |reply: &Reply| self.agent.as_ref().is_none_or(|agent| replies::is_for(reply.digest, agent));
        let reply = deletions::visible_reply(rows, self.id)?.filter(is_wanted);
        let slot = reply.as_ref().map(|reply| reply.slot);
        let has_succeeded = reply.as_ref().is_some_and(|reply| reply.reply.is_success());
        let stored = finished::find(rows, self.id)?
            .filter(|(key, _)| self.agent.as_ref().is_none_or(|agent| *agent == key.agent));
        if !has_succeeded && let Some((letter, is_at_sender)) = self.scan(rows, Table::DeadLetters, slot)? {
            let timeline = stored.map(|(_, finished)| finished.timeline);
            return Ok(Some((self.without_outcome(rows, letter, timeline)?, is_at_sender)));
        }
        // A later message with the same id may have been no workflow.
        let is_newest = |key: &Key| {
            self.entries(1)
                .first()
                .is_none_or(|last| last.details.is_some() || last.at_ms <= key.stamp.ended_ms)
        };
        if let Some((key, stored)) = stored.filter(|(key, _)| is_newest(key)) {
            return Ok(Some((self.finished(&key, stored, reply.map(|reply| reply.reply)), false)));
        }
        if let Some(ended) = self.ended(reply.map(|reply| reply.reply)) {
            return Ok(Some((ended, false)));
        }
        // Only agents and schedules send through these tables.
        if self.id.kind() == MessageIdKind::Derived {
            for table in [Table::Outbox, Table::Schedules] {
                if let Some((message, is_at_sender)) = self.scan(rows, table, None)? {
                    return Ok(Some((self.without_outcome(rows, message, None)?, is_at_sender)));
                }
            }
        }
        Ok(None)
    }

    fn unfinished(&mut self, rows: &dyn Rows, now_ms: u64) -> Result<Option<Message>, RowsError> {
        let stored = inbox::find(rows, self.id)?;
        let stored = stored.filter(|(receiver, _)| self.agent.as_ref().is_none_or(|agent| agent == receiver));
        match (stored, self.live.take()) {
            (Some((agent, send)), live) => Message::of_accepted(rows, agent, send, live, now_ms).map(Some),
            (None, Some(live)) => Message::of_live(rows, live, None),
            (None, None) => Ok(None),
        }
    }

    /// Searches a table without an index of ids: the rows of the agent, else those of the slot, else the first of the
    /// region. Also returns whether the message is at its sender.
    fn scan(
        &self,
        rows: &dyn Rows,
        table: Table,
        slot: Option<Slot>,
    ) -> Result<Option<(Message, bool)>, RowsError> {
        let prefix =
            self.agent.as_ref().map(agent_key).or_else(|| slot.map(|slot| slot.0.to_be_bytes().to_vec()));
        let to = prefix.as_deref().map_or_else(|| END.to_vec(), end_of);
        let (mut from, mut budget) = (prefix.unwrap_or_default(), Budget::default());
        while !budget.is_spent()
            && let Some(row) = by_agent::first(rows, table, &from, &to)?
        {
            budget.spend(row.bytes);
            from = after(&row);
            let found = match row.content {
                Content::Letter(number, letter) if letter.send.message_id == self.id => {
                    let is_at_sender = letter.side == Side::Sender;
                    Some((Message::of_letter(&row.agent, number, letter), is_at_sender))
                }
                Content::Outgoing(send, origin) if send.message_id == self.id => {
                    Some((Message::of_outgoing(&row.agent, send, origin), true))
                }
                Content::Schedule(name, schedule) => Message::of_schedule(rows, row.agent, name, schedule)?
                    .filter(|message| message.id() == self.id)
                    .map(|message| (message, true)),
                Content::Accepted(_) | Content::Letter(..) | Content::Outgoing(..) => None,
            };
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// Describes a message that has neither succeeded nor failed for good. `stored` is the timeline of a dead letter.
    fn without_outcome(
        &self,
        rows: &dyn Rows,
        mut message: Message,
        stored: Option<Timeline>,
    ) -> Result<Description, RowsError> {
        message.load_request(rows);
        let completions = finished::completions(rows, message.agent(), self.id)?;
        let (description, timeline) = message.into_description();
        Ok(with_events(description, &stored.unwrap_or(timeline), self.entries(0), completions))
    }

    /// Describes a workflow from its stored row. The reply has also a large response, as long as it is kept.
    fn finished(&self, key: &Key, stored: Finished, reply: Option<TurnReply>) -> Description {
        let description = Description {
            message: Some(summary(key, &stored)),
            request: stored.request,
            response: stored
                .response
                .or_else(|| reply?.into_result().ok().filter(|_| stored.failure.is_none())),
            caller: stored.caller.unwrap_or_default(),
            ..Description::default()
        };
        with_events(description, &stored.timeline, self.entries(1), stored.completions)
    }

    /// Describes a message from its reply, or from the history if the reply has expired or was never recorded.
    fn ended(&self, reply: Option<TurnReply>) -> Option<Description> {
        let entries = self.entries(1);
        let last = entries.first().filter(|last| !last.is_suspension());
        let (error, response) = match reply {
            Some(TurnReply::Response(response)) => (None, Some(response)),
            Some(erased) if erased.is_success() => (None, None),
            Some(failure) => (Some(short_error(&failure)), None),
            None => {
                (last?.failure.as_ref().map(|failure| (failure.reason.clone(), failure.text.clone())), None)
            }
        };
        let agent = self.history.as_ref().map(|(agent, _)| agent).or(self.agent.as_ref());
        let state = if error.is_some() { MessageState::Failed } else { MessageState::Succeeded };
        let (reason, error) = error.unwrap_or_default();
        let mut summary = MessageSummary {
            message_id: self.id.to_string(),
            agent: agent.map(AgentRef::to_string).unwrap_or_default(),
            state: state.into(),
            since_ms: last.map_or(0, |last| last.at_ms),
            reason,
            error,
            ..MessageSummary::default()
        };
        // Only the first turn of a suspended send knows its sender.
        let sender = entries.iter().find_map(|handled| handled.sender.as_ref());
        summary.sender = sender.map(AgentRef::to_string).unwrap_or_default();
        if let Some(handled) = entries.first() {
            (summary.method, summary.sent) = (handled.method.to_string(), handled.is_send);
        }
        let details = entries.iter().find_map(|handled| handled.details.as_deref());
        let description = Description {
            message: Some(summary),
            request: details.and_then(|details| details.request.clone()),
            response,
            caller: details.and_then(|details| details.caller.clone()).unwrap_or_default(),
            is_partial: last.is_none(),
            ..Description::default()
        };
        Some(with_events(description, &Timeline::default(), entries, Vec::new()))
    }

    /// Returns the message's entries in the history. An expired id can be used again, so a success after the first `own`
    /// entries belongs to an earlier message, like everything before it.
    fn entries(&self, own: usize) -> &[Handled] {
        let Some((_, entries)) = &self.history else { return &[] };
        let is_success = |handled: &Handled| handled.failure.is_none() && !handled.is_suspension();
        let earlier = entries.iter().skip(own).position(is_success);
        &entries[..earlier.map_or(entries.len(), |earlier| own + earlier)]
    }
}

/// Adds the events, and what follows from them.
fn with_events(
    mut description: Description,
    timeline: &Timeline,
    history: &[Handled],
    completions: Vec<CompletionEvent>,
) -> Description {
    let events = events::merge(timeline, history);
    let turns = || events.iter().filter(|event| event.kind == EventKind::Turn);
    let has_failed = |turn: &&Event| turn.end.as_ref().is_some_and(|end| !end.reason.is_empty());
    let failures_shown = turns().filter(has_failed).count() as u32;
    let failures = turns().map(|turn| turn.attempts.saturating_sub(1)).max().unwrap_or(0);
    if let Some(summary) = &mut description.message {
        if matches!(summary.state(), MessageState::Succeeded | MessageState::Failed) {
            summary.attempts = failures.max(failures_shown);
        }
        let attempts = if summary.action.is_empty() { summary.attempts } else { 0 };
        description.is_partial |= failures_shown < failures.max(attempts);
    }
    let starts = events.first().map(|first| first.started_ms).into_iter().chain([description.started_ms]);
    description.started_ms = starts.filter(|started_ms| *started_ms > 0).min().unwrap_or(0);

    let earlier = history.iter().filter_map(|handled| Some(handled.details.as_ref()?.timeline.omitted()));
    let omitted = earlier.fold(timeline.omitted(), u32::max);
    let mut events = events::encode_folded(events);
    events::add_completions(&mut events, omitted == 0, completions);
    let (count, mut bytes) = (events.len(), 0);
    let fits = |event: &TimelineEvent| {
        bytes += event.encoded_len();
        bytes <= EVENTS_BYTES_MAX
    };
    description.events = events.into_iter().rev().take_while(fits).collect();
    description.events.reverse();
    let cut = (count - description.events.len()) as u32;
    description.events_omitted = omitted.saturating_add(cut);
    description
}

/// Leaves out the request, and then the response, if a client could not receive the description with them.
fn fitted(mut description: Description) -> Description {
    if description.encoded_len() > limits::MESSAGE_BYTES_MAX {
        description.request = None;
    }
    if description.encoded_len() > limits::MESSAGE_BYTES_MAX {
        description.response = None;
    }
    description
}
