//! The state of a message that has no outcome or is a dead letter, from the leader's memory or from a row.

use super::events::{continue_timeline, waits_for};
use crate::queries::{inspect::error_of, saved::journal_of};
use afdg_agent::host::original_request;
use afdg_proto::pb::admin::{DescribeMessageResponse, MessageState, MessageSummary};
use afdg_region_leader::{LiveMessage, LiveState};
use afdg_region_machine::{
    Suspended,
    table::{
        dead_letters::DeadLetter,
        inbox::AcceptedSend,
        outbox::OutgoingSend,
        recorded_turns::{self, RecordedTurn},
        replies::TurnReply,
        schedules::{self, Schedule},
    },
};
use afdg_types::{
    AgentRef, MessageId, Origin, Rows, RowsError,
    steps::Resumed,
    timeline::{Event, EventKind, Timeline},
};
use bytes::Bytes;

/// Longer reasons and texts of errors are cut.
const ERROR_BYTES_MAX: usize = 2 * 1024;

pub(super) struct Message {
    agent: AgentRef,
    id: MessageId,
    summary: MessageSummary,
    /// The journal if `is_suspended`.
    request: Bytes,
    /// The message has been suspended at least once.
    is_suspended: bool,
    origin: Origin,
    /// Milliseconds since the Unix epoch, or 0 if unknown.
    started_ms: u64,
    timeline: Timeline,
    /// The name of a dead letter or stuck turn.
    letter: String,
    /// The version that has begun the handler, if that is stored.
    version: Option<u32>,
}

/// Returns the state of a row of the inbox whose message has no turn.
pub fn state_of(send: &AcceptedSend, now_ms: u64) -> MessageState {
    if send.due_ms <= now_ms {
        MessageState::Queued
    } else if send.attempts > 0 {
        MessageState::Retrying
    } else if Resumed::parse(&send.method).is_some() {
        MessageState::Waiting
    } else {
        MessageState::Delayed
    }
}

impl Message {
    /// `live` is the same message in the leader's memory.
    pub fn of_accepted(
        rows: &dyn Rows,
        agent: AgentRef,
        send: AcceptedSend,
        live: Option<LiveMessage>,
        now_ms: u64,
    ) -> Result<Self, RowsError> {
        if let Some(live) = live
            && let Some(message) = Self::of_live(rows, live, Some(&send))?
        {
            return Ok(message);
        }
        let AcceptedSend { accepted_ms, ready_ms, due_ms, .. } = send;
        let state = state_of(&send, now_ms);
        let mut message = Self::of_send(agent, send);
        let since_ms = match state {
            MessageState::Queued => due_ms.max(accepted_ms),
            // The time of the last failure is not stored.
            MessageState::Retrying if ready_ms <= now_ms => ready_ms,
            _ => accepted_ms,
        };
        message.set_state(state, since_ms);
        if state == MessageState::Waiting {
            // A message that was suspended before the cluster's upgrade has no timeline.
            message.summary.waits_for = "a promise".to_owned();
            message.follow_events();
        }
        if state != MessageState::Queued {
            message.summary.due_ms = due_ms;
        }
        Ok(message)
    }

    /// `stored` is the message's row in the inbox. Returns `None` for a stuck turn that has ended meanwhile.
    pub fn of_live(
        rows: &dyn Rows,
        live: LiveMessage,
        stored: Option<&AcceptedSend>,
    ) -> Result<Option<Self>, RowsError> {
        let LiveMessage { agent, id, method, request, origin, sender, is_send, attempts, state } = live;
        if matches!(state, LiveState::Stuck) {
            let turn = recorded_turns::get(rows, &agent)?.filter(|turn| turn.message_id == id);
            return Ok(turn.map(|turn| Self::of_stuck(agent, turn, stored)));
        }
        let mut message = Self::new(agent, id, &method, request, origin);
        message.set_sender(sender.as_ref());
        (message.summary.sent, message.summary.attempts) = (is_send, attempts);
        message.started_ms = stored.map_or(id.made_at_ms().unwrap_or(0), |send| send.accepted_ms);
        message.set_error(stored.and_then(|send| send.last_failure.as_ref()));
        message.set_state(MessageState::Queued, message.started_ms);
        if let LiveState::Running { started_ms, timeline } = state {
            continue_timeline(&mut message.timeline, started_ms, attempts.saturating_add(1), &timeline);
            message.set_state(MessageState::Running, started_ms);
            message.follow_events();
        }
        Ok(Some(message))
    }

    fn of_stuck(agent: AgentRef, turn: RecordedTurn, stored: Option<&AcceptedSend>) -> Self {
        let mut message = Self::new(agent, turn.message_id, &turn.method, turn.request, turn.origin);
        message.set_sender(stored.and_then(|send| send.sender.as_ref()).or(turn.chain.last()));
        message.summary.sent &= stored.is_some();
        (message.started_ms, message.version) = (turn.now_ms, turn.version);
        message.letter = format!("{}@{}", message.id, message.agent);
        // The cause is missing until it is committed.
        message.set_state(MessageState::Stuck, turn.stuck.as_ref().map_or(0, |stuck| stuck.since_ms));
        if let Some(stuck) = turn.stuck {
            (message.summary.reason, message.summary.error) = (stuck.reason.as_str().to_owned(), stuck.error);
        }
        message
    }

    /// Returns the message that a schedule will send, if it fires only once.
    pub fn of_schedule(
        rows: &dyn Rows,
        agent: AgentRef,
        name: String,
        schedule: Schedule,
    ) -> Result<Option<Self>, RowsError> {
        let Schedule { generation, when, to, method, request, set_ms, origin, .. } = schedule;
        if when.start_ms.is_none() || when.start_ms != when.until_ms {
            return Ok(None);
        }
        // A schedule that has fired may remain until its message, which is in the inbox, has ended.
        let progress = schedules::progress(rows, &agent, &name)?.filter(|progress| progress.fired == 0);
        let Some(progress) = progress else { return Ok(None) };
        let id = MessageId::of_firing(&agent, &name, generation, progress.due_ms);
        let mut message = Self::new(agent.clone(), id, &method, request, origin);
        message.set_sender(Some(&agent));
        message.set_state(MessageState::Delayed, set_ms);
        message.started_ms = set_ms;
        (message.summary.due_ms, message.summary.name) = (progress.due_ms, name);
        if to != agent {
            message.summary.receiver = to.to_string();
        }
        Ok(Some(message))
    }

    /// `agent` and `number` identify the dead letter.
    pub fn of_letter(agent: &AgentRef, number: u64, letter: DeadLetter) -> Self {
        let mut message = Self::of_send(letter.to, letter.send);
        message.set_state(MessageState::Dead, letter.died_ms);
        Self { letter: format!("{number}@{agent}"), ..message }
    }

    /// Returns a send that the receiver's region has not accepted yet.
    pub fn of_outgoing(sender: &AgentRef, send: OutgoingSend, origin: Origin) -> Self {
        let mut message = Self::new(send.to, send.message_id, &send.method, send.request, origin);
        message.set_sender(Some(sender));
        message.set_state(MessageState::Queued, send.sent_ms);
        message.summary.waits_for = "delivery to its receiver's region".to_owned();
        Self { started_ms: send.sent_ms, ..message }
    }

    fn of_send(agent: AgentRef, send: AcceptedSend) -> Self {
        let version = send.version();
        let mut message = Self::new(agent, send.message_id, &send.method, send.request, send.origin);
        message.version = version.or(message.version);
        message.set_sender(send.sender.as_ref());
        message.set_error(send.last_failure.as_ref());
        message.summary.attempts = send.attempts;
        Self { started_ms: send.accepted_ms, ..message }
    }

    /// `method` and `request` are as stored. The message counts as a send, unless it is a suspended call.
    fn new(agent: AgentRef, id: MessageId, method: &str, request: Bytes, origin: Origin) -> Self {
        let mut summary = MessageSummary {
            message_id: id.to_string(),
            agent: agent.to_string(),
            method: Resumed::original(method).to_owned(),
            sent: Resumed::parse(method).is_none_or(|resumed| !resumed.is_call),
            ..MessageSummary::default()
        };
        let (request, timeline, is_suspended, version) = match Suspended::of(method, &request) {
            Some(suspended) => {
                let Suspended { chain, journal, timeline, version, .. } = *suspended;
                summary.sender = chain.last().map(AgentRef::to_string).unwrap_or_default();
                (journal, timeline, true, version)
            }
            None => (request, Timeline::default(), false, None),
        };
        Self {
            agent,
            id,
            summary,
            request,
            is_suspended,
            origin,
            started_ms: 0,
            timeline,
            letter: String::new(),
            version,
        }
    }

    pub fn agent(&self) -> &AgentRef {
        &self.agent
    }

    pub fn id(&self) -> MessageId {
        self.id
    }

    /// Returns the size of the request or journal.
    pub fn bytes(&self) -> usize {
        self.request.len()
    }

    /// Reads the rest of a long journal, which may have the request.
    pub fn load_request(&mut self, rows: &dyn Rows) {
        if self.is_suspended && original_request(&self.request).is_none() {
            self.request = journal_of(rows, &self.agent, self.id, self.request.clone()).unwrap_or_default();
        }
    }

    pub fn into_summary(self) -> MessageSummary {
        self.summary
    }

    /// Returns the description without events and promises, and the timeline.
    pub fn into_description(self) -> (DescribeMessageResponse, Timeline) {
        let Self { summary, request, is_suspended, origin, started_ms, timeline, letter, version, .. } = self;
        let lacks_earlier_turns = is_suspended && timeline.events().is_empty();
        let description = DescribeMessageResponse {
            is_partial: lacks_earlier_turns || summary.state() == MessageState::Stuck,
            message: Some(summary),
            request: if is_suspended { original_request(&request) } else { Some(request) },
            caller: origin.caller().unwrap_or_default().to_owned(),
            started_ms,
            letter,
            // The extension tells a release from a version of a program.
            release: version.unwrap_or(0),
            ..DescribeMessageResponse::default()
        };
        (description, timeline)
    }

    fn set_state(&mut self, state: MessageState, since_ms: u64) {
        self.summary.set_state(state);
        self.summary.since_ms = since_ms;
    }

    fn set_sender(&mut self, sender: Option<&AgentRef>) {
        if let Some(sender) = sender {
            self.summary.sender = sender.to_string();
        }
    }

    fn set_error(&mut self, failure: Option<&TurnReply>) {
        (self.summary.reason, self.summary.error) = failure.map(short_error).unwrap_or_default();
    }

    /// Derives from the events in progress what the message waits for. A call or an action keeps it running.
    fn follow_events(&mut self) {
        // Events of earlier turns may have been left open.
        let turn = self.timeline.events().iter().rev().take_while(|event| event.kind != EventKind::Turn);
        let open: Vec<_> = turn.filter(|event| event.end.is_none()).collect();
        let wait = open.iter().find(|event| event.kind == EventKind::Wait).filter(|_| open.len() == 1);
        let wait = wait.map(|wait| (wait.started_ms, wait.until_ms));
        if let Some(text) = waits_for(&open) {
            self.summary.waits_for = text;
        }
        if let Some((started_ms, until_ms)) = wait {
            self.set_state(MessageState::Waiting, started_ms);
            self.summary.due_ms = until_ms.unwrap_or(0);
        }
        self.follow_retries();
    }

    /// Shows the last failed attempt of an action that is still in progress.
    fn follow_retries(&mut self) {
        let turn = || self.timeline.events().iter().rev().take_while(|event| event.kind != EventKind::Turn);
        let is_open = |name: &str| {
            turn().any(|event| event.kind == EventKind::Action && event.name == name && event.end.is_none())
        };
        let retry = turn().find(|event| event.kind == EventKind::Retry && is_open(&event.name)).cloned();
        let Some(Event { name, started_ms, until_ms, attempts, end: Some(end), .. }) = retry else { return };
        self.set_state(MessageState::Retrying, started_ms);
        let summary = &mut self.summary;
        (summary.action, summary.attempts, summary.due_ms) = (name, attempts, until_ms.unwrap_or(0));
        (summary.reason, summary.error) = (end.reason, end.text);
    }
}

/// Returns the reason and the text of a failure, both cut.
pub(super) fn short_error(failure: &TurnReply) -> (String, String) {
    let cut = |text: String| match text.len() <= ERROR_BYTES_MAX {
        true => text,
        false => {
            let start = (0..=ERROR_BYTES_MAX).rev().find_map(|end| text.get(..end));
            [start.unwrap_or_default(), "…"].concat()
        }
    };
    let (reason, text) = error_of(failure);
    (cut(reason), cut(text))
}
