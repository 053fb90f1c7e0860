//! Reads suspended messages with their whole journals, so that new code can be tried against them.

use crate::store::unreadable;
use afdg_agent::host::{TurnFailure, whole_journal};
use afdg_proto::pb::internal::{SaveMessagesRequest, SaveMessagesResponse};
use afdg_region_machine::{
    Suspended,
    table::{
        by_agent::{self, Content, Table, agent_key},
        inbox::{self, AcceptedSend},
        steps,
    },
};
use afdg_types::{
    AgentRef, GridError, MessageId, Rows, prefix_end, saved_workflow::SavedWorkflow, steps::Resumed,
    timeline::EventKind,
};
use bytes::Bytes;
use std::collections::BTreeMap;

/// One request reads at most this many rows while it looks for messages.
const ROWS_READ_MAX: usize = 20_000;
/// Maximum number of messages in a sample that have taken the same course.
const ALIKE_MAX: usize = 8;
/// Maximum number of messages in a region's sample.
const SAMPLED_MAX: usize = 200;
/// One request stops reading journals once it has read this much.
const BYTES_READ_MAX: usize = 32 * 1024 * 1024;
/// Follows the keys of all agents, because slots have 14 bits.
const END: &[u8] = &[0xff];

/// Returns the selected messages. Blocks.
pub fn read(rows: &dyn Rows, request: &SaveMessagesRequest) -> Result<SaveMessagesResponse, GridError> {
    let selected = match request.message_id.is_empty() {
        true => sample(rows, &request.r#type, request.version)?,
        false => {
            let id = MessageId::from_bytes(&request.message_id)
                .map_err(|error| GridError::malformed("message_id", error))?;
            Vec::from_iter(find(rows, id)?)
        }
    };
    let (mut response, mut room) = (SaveMessagesResponse::default(), request.bytes_max as usize);
    let mut bytes_read = 0;
    for (agent, id) in selected {
        if bytes_read > BYTES_READ_MAX {
            response.too_large += 1;
            continue;
        }
        let Some(text) = stored(rows, &agent, id)?.and_then(|send| saved(rows, agent, send)) else {
            continue;
        };
        bytes_read += text.len();
        match room.checked_sub(text.len()) {
            Some(left) => {
                room = left;
                response.texts.push(text);
            }
            None => response.too_large += 1,
        }
    }
    Ok(response)
}

/// Returns the journal of a suspended message with all of its turns. `None` if the message has ended meanwhile.
pub fn journal_of(rows: &dyn Rows, agent: &AgentRef, id: MessageId, head: Bytes) -> Option<Bytes> {
    let read_note = |name: &str| match steps::note(rows, agent, id, name) {
        Ok(note) => Ok(note.and_then(Result::ok)),
        Err(error) => Err(TurnFailure::Storage(error.to_string())),
    };
    whole_journal(head, &read_note).ok()
}

fn saved(rows: &dyn Rows, agent: AgentRef, send: AcceptedSend) -> Option<String> {
    let Suspended { version, journal, .. } = *Suspended::of(&send.method, &send.request)?;
    let (journal, method) =
        (journal_of(rows, &agent, send.message_id, journal)?, Resumed::original(&send.method).to_owned());
    SavedWorkflow { agent, method, message_id: send.message_id, version, origin: send.origin, journal }
        .to_text()
        .ok()
}

/// Returns messages of a type, beginning with one for each course that its handlers have taken.
fn sample(
    rows: &dyn Rows,
    agent_type: &str,
    version: Option<u32>,
) -> Result<Vec<(AgentRef, MessageId)>, GridError> {
    let (mut courses, mut ranked, mut from) = (BTreeMap::<_, usize>::new(), Vec::new(), Vec::new());
    for _ in 0..ROWS_READ_MAX {
        let Some(row) = by_agent::first(rows, Table::Inbox, &from, END).map_err(unreadable)? else { break };
        if row.agent.agent_type() != agent_type {
            from = prefix_end(&agent_key(&row.agent)).unwrap_or_else(|| END.to_vec());
            continue;
        }
        from = [&row.key[..], &[0]].concat();
        // A message that fails already may be waiting for just this change.
        let Content::Accepted(send @ AcceptedSend { attempts: 0, .. }) = row.content else { continue };
        let suspended = Suspended::of(&send.method, &send.request);
        let Some(suspended) = suspended.filter(|own| version.is_none() || own.version == version) else {
            continue;
        };
        let steps = suspended
            .timeline
            .events()
            .iter()
            .filter(|event| !matches!(event.kind, EventKind::Retry | EventKind::Limit));
        let course: Vec<_> = steps
            .map(|event| (event.kind as u8, event.end.as_ref().map(|end| end.reason.is_empty())))
            .collect();
        let alike = courses.entry((send.method, suspended.version, course)).or_default();
        *alike += 1;
        if *alike <= ALIKE_MAX {
            ranked.push((*alike, row.agent, send.message_id));
        }
    }
    ranked.sort_by_key(|(rank, ..)| *rank);
    Ok(ranked.into_iter().take(SAMPLED_MAX).map(|(_, agent, id)| (agent, id)).collect())
}

/// Finds a message in the inbox, or among the dead letters.
fn find(rows: &dyn Rows, id: MessageId) -> Result<Option<(AgentRef, MessageId)>, GridError> {
    let agent = match inbox::place(rows, id).map_err(unreadable)? {
        Some(place) => Some(place.agent),
        None => letter(rows, &[], END, id)?.map(|(agent, _)| agent),
    };
    Ok(agent.map(|agent| (agent, id)))
}

fn stored(rows: &dyn Rows, agent: &AgentRef, id: MessageId) -> Result<Option<AcceptedSend>, GridError> {
    if let Some((_, send)) = inbox::find(rows, id).map_err(unreadable)? {
        return Ok(Some(send));
    }
    let from = agent_key(agent);
    Ok(letter(rows, &from, prefix_end(&from).as_deref().unwrap_or(END), id)?.map(|(_, send)| send))
}

fn letter(
    rows: &dyn Rows,
    from: &[u8],
    to: &[u8],
    id: MessageId,
) -> Result<Option<(AgentRef, AcceptedSend)>, GridError> {
    let mut from = from.to_vec();
    for _ in 0..ROWS_READ_MAX {
        let Some(row) = by_agent::first(rows, Table::DeadLetters, &from, to).map_err(unreadable)? else {
            break;
        };
        from = [&row.key[..], &[0]].concat();
        if let Content::Letter(_, letter) = row.content
            && letter.send.message_id == id
        {
            return Ok(Some((row.agent, letter.send)));
        }
    }
    Ok(None)
}
