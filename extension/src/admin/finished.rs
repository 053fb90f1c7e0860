//! Merges the regions' lists of finished workflows by time, and saves a waiting message.

use super::region_questions::{region_deadline, unknown_token};
use afdg_proto::{
    pb::{
        admin::{ListFinishedMessagesRequest, ListMessagesResponse, MessageSummary},
        internal,
    },
    shifts::slots_to_wire,
};
use afdg_region_client::RegionClient;
use afdg_router::{Router, ask_slots};
use afdg_types::{
    AgentRef, CallError, GridError, MessageId, Reason, RegionId, Retry, Slot, SlotSet,
    limits::MESSAGE_BYTES_MAX,
};
use bytes::Bytes;
use data_encoding::HEXLOWER;
use futures::StreamExt;
use tokio::time::Instant;

/// Length of a position: the time of a message's end (u64 BE), and its id.
const POSITION_BYTES: usize = size_of::<u64>() + MessageId::BYTES;

/// Returns a page. The filter has a page size, and its token is a position in hexadecimal or empty.
pub(super) async fn list(
    router: &Router,
    agent: Option<&AgentRef>,
    filter: ListFinishedMessagesRequest,
    until: Instant,
) -> Result<ListMessagesResponse, CallError> {
    let before = match filter.page_token.is_empty() {
        true => {
            position(if filter.until_ms == 0 { u64::MAX } else { filter.until_ms }, &[0; MessageId::BYTES])
        }
        false => HEXLOWER
            .decode(filter.page_token.as_bytes())
            .ok()
            .filter(|bytes| bytes.len() == POSITION_BYTES)
            .ok_or_else(unknown_token)?
            .into(),
    };
    let ask = |node: RegionClient, time, region: RegionId, slots: SlotSet| {
        let (list, before, slots) = (Some(filter.clone()), before.clone(), slots_to_wire(&slots));
        let ask = internal::ListFinishedMessagesRequest { region: region.0, list, before, slots };
        async move { node.list_finished_messages(ask, time).await }
    };
    let slots = agent.map_or_else(SlotSet::all, |agent| Slot::of(agent).into());
    let mut parts = ask_slots(router, &slots, move || region_deadline(until), &ask);
    // Before `horizon`, some region has messages that it has not examined.
    let (mut page, mut horizon) = (ListMessagesResponse::default(), Bytes::new());
    while let Some(part) = parts.next().await {
        match part.answer {
            Ok((_, answer)) => {
                page.messages.extend(answer.messages);
                horizon = horizon.max(answer.last);
            }
            Err(CallError::Grid(error)) if agent.is_none() && error.retry() != Retry::Never => {
                page.silent_regions.push(part.region.0)
            }
            Err(error) => return Err(error),
        }
    }
    let next = cut(&mut page.messages, horizon, filter.page_size as usize);
    Ok(ListMessagesResponse { next_page_token: HEXLOWER.encode(&next), ..page })
}

/// Sorts the messages, and keeps the newest `limit` from `horizon` on. Returns the position before which the list goes on.
fn cut(messages: &mut Vec<MessageSummary>, horizon: Bytes, limit: usize) -> Bytes {
    let position_of = |message: &MessageSummary| {
        let id = message.message_id.parse::<MessageId>();
        position(message.since_ms, id.as_ref().map_or(&[0; MessageId::BYTES], MessageId::as_bytes))
    };
    messages.retain(|message| position_of(message) >= horizon);
    messages.sort_by_cached_key(|message| std::cmp::Reverse(position_of(message)));
    let has_more = messages.len() > limit;
    messages.truncate(limit);
    messages.last().filter(|_| has_more).map_or(horizon, position_of)
}

fn position(ended_ms: u64, id: &[u8; MessageId::BYTES]) -> Bytes {
    [&ended_ms.to_be_bytes()[..], id].concat().into()
}

/// Returns a suspended message as a saved workflow.
pub(super) async fn save(
    router: &Router,
    agent: &AgentRef,
    id: MessageId,
    until: Instant,
) -> Result<String, CallError> {
    let ask = |node: RegionClient, time, region: RegionId, slots: SlotSet| {
        let ask = internal::SaveMessagesRequest {
            region: region.0,
            message_id: Bytes::copy_from_slice(id.as_bytes()),
            r#type: String::new(),
            bytes_max: MESSAGE_BYTES_MAX as u32,
            slots: slots_to_wire(&slots),
            version: None,
        };
        async move { node.save_messages(ask, time).await }
    };
    let slots = Slot::of(agent).into();
    let part = ask_slots(router, &slots, move || until, &ask).next().await;
    let mut saved = part.map(|part| part.answer).transpose()?.map(|(_, saved)| saved).unwrap_or_default();
    saved.texts.pop().ok_or_else(|| {
        let (reason, why) = match saved.too_large {
            0 => (
                Reason::NotFound,
                "only a message that has released its agent at a wait has a journal, and only until it ends"
                    .to_owned(),
            ),
            _ => (Reason::MessageTooLarge, format!("it would have more than {MESSAGE_BYTES_MAX} bytes")),
        };
        GridError::new(reason, format!("the message {id} can't be saved: {why}")).into()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_ends_where_a_region_has_stopped_looking_or_at_its_size() {
        let id = MessageId::from_router(1, 1);
        let at = |ms| position(ms, id.as_bytes());
        let page = |horizon, limit| {
            let message =
                |since_ms| MessageSummary { since_ms, message_id: id.to_string(), ..Default::default() };
            let mut messages = [3, 9, 5, 1].map(message).into();
            let next = cut(&mut messages, horizon, limit);
            (Vec::from_iter(messages.iter().map(|message| message.since_ms)), next)
        };
        assert_eq!(page(Bytes::new(), 4), (vec![9, 5, 3, 1], Bytes::new()));
        assert_eq!(page(Bytes::new(), 2), (vec![9, 5], at(5)));
        assert_eq!(page(at(4), 4), (vec![9, 5], at(4)));
    }
}
