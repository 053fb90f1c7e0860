//! Lists the stored messages of workflows that have ended, newest first.

use crate::store::unreadable;
use afdg_proto::pb::{
    admin::{self, MessageState, MessageSummary},
    internal::{ListFinishedMessagesRequest, ListFinishedMessagesResponse},
};
use afdg_region_machine::table::finished::{self, Finished, Key, Scope, Stamp};
use afdg_types::{AgentRef, GridError, Rows, RowsError, limits::LIST_MESSAGES_MAX};
use std::collections::BTreeMap;

/// One request examines at most this many messages.
const EXAMINED_MAX: usize = 5_000;

/// Returns a page, which may be empty although earlier messages match. Blocks.
pub fn list(
    rows: &dyn Rows,
    request: &ListFinishedMessagesRequest,
) -> Result<ListFinishedMessagesResponse, GridError> {
    let filter = request.list.clone().unwrap_or_default();
    let before =
        request.before[..].try_into().map_err(|_| GridError::malformed("page_token", "it is no position"))?;
    let scopes = if !filter.agent.is_empty() {
        let agent: AgentRef = filter.agent.parse().map_err(|error| GridError::malformed("agent", error))?;
        Vec::from_iter(
            (filter.r#type.is_empty() || filter.r#type == agent.agent_type()).then_some(Scope::Agent(agent)),
        )
    } else {
        let types = finished::sizes(rows).map_err(unreadable)?.into_iter().map(|(name, _)| name);
        types.filter(|name| filter.r#type.is_empty() || filter.r#type == *name).map(Scope::Type).collect()
    };
    merge(rows, &scopes, &filter, before).map_err(unreadable)
}

fn merge(
    rows: &dyn Rows,
    scopes: &[Scope],
    filter: &admin::ListFinishedMessagesRequest,
    before: &[u8; Stamp::BYTES],
) -> Result<ListFinishedMessagesResponse, RowsError> {
    // The next row of each scope.
    let mut heads = BTreeMap::new();
    let advance = |heads: &mut BTreeMap<Stamp, (usize, Key)>, scope: usize, before: &[u8; Stamp::BYTES]| {
        let key =
            scopes[scope].newest_before(rows, before)?.filter(|key| key.stamp.ended_ms >= filter.since_ms);
        heads.extend(key.map(|key| (key.stamp, (scope, key))));
        Ok::<(), RowsError>(())
    };
    (0..scopes.len()).try_for_each(|scope| advance(&mut heads, scope, before))?;
    let (limit, mut page) =
        (filter.page_size.clamp(1, LIST_MESSAGES_MAX) as usize, ListFinishedMessagesResponse::default());
    for _ in 0..EXAMINED_MAX {
        let Some((stamp, (scope, key))) = heads.pop_last() else { break };
        advance(&mut heads, scope, &stamp.encode())?;
        // The index also has the rows of slots that the region does not serve.
        let found = finished::get(rows, &key)?.map(|finished| summary(&key, &finished));
        page.messages.extend(found.filter(|found| [0, found.state].contains(&filter.state)));
        page.last = stamp.encode().to_vec().into();
        if page.messages.len() == limit {
            break;
        }
    }
    if heads.is_empty() {
        page.last.clear();
    }
    Ok(page)
}

pub(super) fn summary(key: &Key, finished: &Finished) -> MessageSummary {
    let state = if finished.failure.is_some() { MessageState::Failed } else { MessageState::Succeeded };
    let (reason, error) = finished.failure.clone().unwrap_or_default();
    MessageSummary {
        message_id: key.stamp.message_id.to_string(),
        agent: key.agent.to_string(),
        method: finished.method.clone(),
        state: state.into(),
        since_ms: key.stamp.ended_ms,
        reason,
        error,
        sender: finished.sender.as_ref().map(AgentRef::to_string).unwrap_or_default(),
        sent: finished.is_send,
        ..MessageSummary::default()
    }
}
