//! One page of an agent's entities, with their first items.

use afdg_agent::{
    host::TurnView,
    inspect::{self, InspectError},
};
use afdg_proto::pb::internal::{InspectAgentRequest, InspectedEntity};
use afdg_types::limits::{ENTITY_KEY_BYTES_MAX, INSPECT_ITEMS_MAX};
use std::sync::Arc;

/// Maximum number of entities of one page.
const ENTITIES_MAX: u32 = INSPECT_ITEMS_MAX;
/// Upper bound of the size of a page without its items.
const KEYS_BYTES_MAX: usize = ENTITIES_MAX as usize * (ENTITY_KEY_BYTES_MAX + 32);

/// Returns a page of at most `room` bytes, and the token of the next page, which is empty at the end.
pub async fn read(
    view: Arc<dyn TurnView>,
    request: &InspectAgentRequest,
    room: usize,
) -> Result<(Vec<InspectedEntity>, String), InspectError> {
    // A client without a page size may not follow tokens. So it gets as many keys as possible, with fewer items.
    let follows_tokens = request.page_size > 0;
    let limit = if follows_tokens { request.page_size } else { ENTITIES_MAX };
    let (prefix, after) = (&request.entity_prefix, Some(&*request.page_token).filter(|key| !key.is_empty()));
    let found = inspect::entities(Arc::clone(&view), prefix, after, limit).await?;
    let (mut shown, mut room) = (Vec::with_capacity(found.len()), room.saturating_sub(KEYS_BYTES_MAX));
    for entity in found {
        let mut items = Vec::new();
        if room > 0 && !request.without_items {
            items = inspect::items(Arc::clone(&view), &entity.key, 0, request.items_max).await?.items;
        }
        let items_json = json_of_first(&items, &mut room);
        if room == 0 && follows_tokens && !shown.is_empty() {
            break;
        }
        shown.push(InspectedEntity { key: entity.key, length: entity.length, items_json });
    }
    let Some(last) = shown.last().map(|entity| entity.key.clone()) else { return Ok(Default::default()) };
    let has_more = !inspect::entities(view, prefix, Some(&last), 1).await?.is_empty();
    Ok((shown, if has_more { last } else { String::new() }))
}

/// Returns a JSON array of the first items that fit into `room` bytes, and subtracts their size from `room`.
/// If an item does not fit, `room` becomes 0, so that later calls return no items either.
fn json_of_first(items: &[serde_json::Value], room: &mut usize) -> String {
    let mut json = "[".to_owned();
    for item in items {
        let item = item.to_string();
        let Some(left) = room.checked_sub(item.len() + 1) else {
            *room = 0;
            break;
        };
        *room = left;
        if json.len() > 1 {
            json.push(',');
        }
        json.push_str(&item);
    }
    json.push(']');
    json
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_are_shown_while_there_is_room() {
        let items = [1, 22, 333].map(serde_json::Value::from);
        let shown = |mut room| (json_of_first(&items, &mut room), room);
        assert_eq!(shown(10), ("[1,22,333]".to_owned(), 1));
        assert_eq!(shown(8), ("[1,22]".to_owned(), 0));
        assert_eq!(shown(0), ("[]".to_owned(), 0));
    }
}
