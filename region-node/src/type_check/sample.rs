//! Reads a sample of stored items from a region's rows.

use crate::store::unreadable;
use afdg_agent::row::{Row, RowKey, entity_end, page_key};
use afdg_proto::pb::{
    admin::SampledItem,
    internal::{SampleItemsRequest, SampleItemsResponse},
};
use afdg_region_machine::table::entities;
use afdg_types::{AgentRef, GridError, Rows, Slot, limits::MESSAGE_BYTES_MAX, prefix_end};
use bytes::Bytes;
use prost::Message;

/// Maximum number of entities of one agent in a sample.
const ENTITIES_MAX: usize = 32;

/// Returns the first and the last item of entities of the type's first agents. These are usually an entity's oldest and
/// newest items. Skips other types with at most two reads per slot. Blocks.
pub(crate) fn sample(
    rows: &dyn Rows,
    request: &SampleItemsRequest,
) -> Result<SampleItemsResponse, GridError> {
    let first_in = |slot| entities::of_type(slot, &request.r#type, 0, "");
    let (mut items, mut agents, mut from) = (Vec::new(), 0, first_in(Slot(0)));
    let mut room = MESSAGE_BYTES_MAX.min(request.bytes_target as usize);
    while agents < request.agents_max && room > 0 {
        let Some((key, _)) = rows.scan(&from, Some(entities::END), 1).map_err(unreadable)?.pop() else {
            break;
        };
        let (agent, _) = entities::parse(&key).ok_or_else(|| unreadable("a key is of no agent"))?;
        if agent.agent_type() == request.r#type {
            sample_agent(rows, &agent, &mut items, &mut room)?;
            agents += 1;
            from = prefix_end(&entities::prefix(&agent)).unwrap_or_else(|| entities::END.to_vec());
        } else {
            let slot = Slot::of(&agent);
            from = first_in(if key < first_in(slot) { slot } else { Slot(slot.0 + 1) });
        }
    }
    Ok(SampleItemsResponse { items, covered: None })
}

/// Appends items until they have used up `room`, which is a number of bytes.
fn sample_agent(
    rows: &dyn Rows,
    agent: &AgentRef,
    items: &mut Vec<SampledItem>,
    room: &mut usize,
) -> Result<(), GridError> {
    let prefix = Bytes::from(entities::prefix(agent));
    let (mut from, end) = (prefix.clone(), prefix_end(&prefix));
    for _ in 0..ENTITIES_MAX {
        let Some((key, value)) = rows.scan(&from, end.as_deref(), 1).map_err(unreadable)?.pop() else {
            break;
        };
        let (RowKey::Head { entity } | RowKey::Page { entity, .. }) =
            RowKey::parse(&key[prefix.len()..]).map_err(unreadable)?;
        from = entities::key(agent, &entity_end(entity));
        let Row::Head(head) = Row::decode(&value).map_err(unreadable)? else { continue };
        let page =
            rows.get(&entities::key(agent, &page_key(entity, head.generation, 0))).map_err(unreadable)?;
        let page = page.map(|page| Row::decode(&page)).transpose().map_err(unreadable)?;
        let mut known = page.iter().flat_map(Row::items).chain(&head.tail);
        for item in [known.next(), known.last()].into_iter().flatten() {
            let item = SampledItem {
                key: agent.key().to_owned(),
                entity: entity.to_string(),
                item: Bytes::copy_from_slice(item),
            };
            *room = room.saturating_sub(item.encoded_len());
            items.push(item);
            if *room == 0 {
                return Ok(());
            }
        }
    }
    Ok(())
}
