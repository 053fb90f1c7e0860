//! The table of an agent type: `key`, and a list of items for each entity.

use super::{
    datum::{Datum, Entries},
    grid::Grid,
    name::TableName,
    protobuf::entries_of,
    shape::Shape,
    spool::{Row, Spool},
    stored::StoredTypes,
    syntax::Names,
};
use crate::output::{bytes, counted};
use afdg_agent::{
    events::{EVENTS_ENTITY, StoredEvent},
    item,
};
use afdg_proto::pb::admin::{
    AgentType, EntityPart, ReadAgentsRequest, ReadAgentsResponse, data_client::DataClient,
};
use afdg_types::{SLOTS, limits::FRAME_BYTES_MAX};
use anyhow::{Context, bail};
use bytes::Bytes;
use futures::{StreamExt, stream::FuturesUnordered};
use prost_reflect::{DescriptorPool, DynamicMessage};
use std::{collections::BTreeMap, path::Path, rc::Rc};

/// Number of ranges of slots that are read at the same time.
const LANES: u32 = 8;
/// An agent is one row, which has to fit into memory.
const AGENT_BYTES_MAX: usize = 256 * 1024 * 1024;
/// A list begins again if it is rewritten between two pages. This bounds the attempts for one agent.
const RESTARTS_MAX: u32 = 32;

/// Fails if the type does not exist, or if the caller may not read it.
pub async fn check(grid: &Grid, table: &TableName) -> anyhow::Result<()> {
    let request = ReadAgentsRequest { r#type: table.name.clone(), end_slot: 1, ..Default::default() };
    fetch(grid, table, 0, request).await.map(drop)
}

pub async fn read(
    grid: &Grid,
    table: &TableName,
    types: &[AgentType],
    folder: &Path,
    names: &Rc<Names>,
) -> anyhow::Result<Spool> {
    let known = types.iter().find(|known| known.name == table.name);
    let pool =
        known.and_then(|known| DescriptorPool::decode(known.descriptors.as_ref()).ok()).unwrap_or_default();
    let stored = StoredTypes::of(&pool, &table.name);
    let mut spool = Spool::new(folder, &[("key", Shape::Text)], names)?;
    let lane_slots = u32::from(SLOTS) / LANES;
    let request = |lane: usize, page_token: String| {
        let first_slot = lane as u32 * lane_slots;
        ReadAgentsRequest {
            r#type: table.name.clone(),
            first_slot,
            end_slot: first_slot + lane_slots,
            page_token,
        }
    };
    let mut agents: [Agent; LANES as usize] = Default::default();
    let mut slots_read = [0; LANES as usize];
    let mut fetches: FuturesUnordered<_> =
        (0..agents.len()).map(|lane| fetch(grid, table, lane, request(lane, String::new()))).collect();
    while let Some(fetched) = fetches.next().await {
        let (lane, page) = fetched?;
        let agent = &mut agents[lane];
        for part in page.parts {
            if part.key != agent.key {
                std::mem::replace(agent, Agent { key: part.key.clone(), ..Agent::default() })
                    .push_to(&mut spool, &pool, &stored)?;
            }
            agent.add(part).with_context(|| format!("can't read {}/{}", table.name, agent.key))?;
        }
        if page.next_page_token.is_empty() {
            std::mem::take(agent).push_to(&mut spool, &pool, &stored)?;
        } else {
            fetches.push(fetch(grid, table, lane, request(lane, page.next_page_token)));
        }
        slots_read[lane] = page.next_slot.saturating_sub(lane as u32 * lane_slots);
        let percent = slots_read.iter().sum::<u32>() * 100 / u32::from(SLOTS);
        grid.show_progress(format_args!("reading {table}: {percent}%, {}", counted(spool.rows(), "agent")));
    }
    spool.sort_columns();
    Ok(spool)
}

async fn fetch(
    grid: &Grid,
    table: &TableName,
    lane: usize,
    request: ReadAgentsRequest,
) -> anyhow::Result<(usize, ReadAgentsResponse)> {
    let client = || DataClient::new(grid.client.identified()).max_decoding_message_size(FRAME_BYTES_MAX);
    let page = grid.ask_for_page(&request, async |request| client().read_agents(request).await).await;
    Ok((lane, page.with_context(|| format!("can't read {table}"))?))
}

/// The agent whose parts are arriving.
#[derive(Default)]
struct Agent {
    key: String,
    entities: Vec<(String, Vec<Bytes>)>,
    bytes: usize,
    restarts: u32,
}

impl Agent {
    fn add(&mut self, part: EntityPart) -> anyhow::Result<()> {
        let size = |items: &[Bytes]| items.iter().map(|item| item.len() + size_of::<Bytes>()).sum::<usize>();
        let mut items = self.entities.pop_if(|(name, _)| *name == part.entity).unwrap_or_default().1;
        if part.first == 0 && !items.is_empty() {
            self.bytes -= size(&std::mem::take(&mut items));
            self.restarts += 1;
        }
        self.bytes += size(&part.items);
        if self.bytes > AGENT_BYTES_MAX {
            bail!("it has more than {}, the maximum of a row", bytes(AGENT_BYTES_MAX as u64));
        }
        if self.restarts > RESTARTS_MAX {
            bail!("its entity '{}' is rewritten faster than it can be read", part.entity);
        }
        if part.first != items.len() as u64 {
            bail!(
                "the grid has continued its entity '{}' at item {}, after {}",
                part.entity,
                part.first,
                items.len()
            );
        }
        items.extend(part.items);
        self.entities.push((part.entity, items));
        Ok(())
    }

    fn push_to(self, spool: &mut Spool, pool: &DescriptorPool, stored: &StoredTypes) -> anyhow::Result<()> {
        let fields = fields_of(self.entities, pool, stored);
        if fields.is_empty() {
            Ok(())
        } else {
            spool.push(&Row { fixed: vec![Datum::Text(self.key)], fields, problem: None })
        }
    }
}

/// Entities such as `bidder/ann` and `bidder/bob` share one map, so that their number does not change the columns.
fn fields_of(entities: Vec<(String, Vec<Bytes>)>, pool: &DescriptorPool, stored: &StoredTypes) -> Entries {
    let mut fields = Entries::new();
    let mut maps = BTreeMap::<String, Entries>::new();
    for (name, items) in entities.into_iter().filter(|(_, items)| !items.is_empty()) {
        let datum = |item: Bytes| {
            let event = if name == EVENTS_ENTITY { event_in(&item, pool) } else { None };
            event.or_else(|| stored.convert(&name, &item)).unwrap_or(Datum::Item(item))
        };
        let list = Datum::List(items.into_iter().map(datum).collect());
        match name.split_once('/') {
            Some((prefix, rest)) => {
                maps.entry(format!("{prefix}/")).or_default().push((rest.to_owned(), list))
            }
            None => fields.push((name, list)),
        }
    }
    fields.extend(maps.into_iter().map(|(name, entries)| (name, Datum::Map(entries))));
    fields
}

/// Returns an event with the fields that `afdg agent events` prints, or `None` if the item is no event.
fn event_in(stored: &[u8], pool: &DescriptorPool) -> Option<Datum> {
    // An item of another list with this name may have more fields, or a text as its value.
    let is_exact = |event: &StoredEvent| item::encode(event).is_ok_and(|encoded| encoded == stored);
    let StoredEvent { time_ms, message, value } = StoredEvent::from_item(stored).filter(is_exact)?;
    let decoded = pool
        .get_message_by_name(&message)
        .and_then(|known| DynamicMessage::decode(known, value.clone()).ok());
    let value = match decoded {
        Some(decoded) => ("value", Datum::Object(entries_of(&decoded))),
        None => ("value_base64", Datum::of_bytes(&value)),
    };
    let fields = [("time_ms", Datum::Integer(time_ms.into())), ("message", Datum::Text(message)), value];
    Some(Datum::Object(fields.into_iter().map(|(name, datum)| (name.to_owned(), datum)).collect()).packed())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Small numbers are their own MessagePack.
    fn part(entity: &str, first: u64, items: &[u8]) -> EntityPart {
        let items = items.iter().map(|item| Bytes::from(vec![*item])).collect();
        EntityPart { key: "k".to_owned(), entity: entity.to_owned(), first, items }
    }

    #[test]
    fn parts_are_joined_and_a_list_that_begins_again_is_replaced() {
        let mut agent = Agent::default();
        for part in [
            part("a", 0, &[1, 2]),
            part("a", 2, &[3]),
            part("a/x", 0, &[4]),
            part("a/x", 0, &[]),
            part("a/x", 0, &[5]),
            part("a/y/z", 0, &[6]),
            part("gone", 0, &[7]),
            part("gone", 0, &[]),
        ] {
            agent.add(part).unwrap();
        }
        let mut json = Vec::new();
        Datum::Object(fields_of(agent.entities, &DescriptorPool::new(), &StoredTypes::default()))
            .write_json(&mut json)
            .unwrap();
        assert_eq!(String::from_utf8(json).unwrap(), r#"{"a":[1,2,3],"a/":{"x":[5],"y/z":[6]}}"#);
    }

    #[test]
    fn a_gap_or_an_endless_rewrite_is_an_error() {
        assert!(Agent::default().add(part("a", 1, &[1])).is_err());
        let mut agent = Agent::default();
        let failure = (0..100).find_map(|_| agent.add(part("a", 0, &[1])).err());
        assert!(failure.unwrap().to_string().contains("rewritten faster"));
    }

    #[test]
    fn events_are_decoded_if_their_message_is_known() {
        let pool = DescriptorPool::decode(afdg_proto::PUBLIC_DESCRIPTORS).unwrap();
        let event = |message: &str| {
            let value = Bytes::from_static(b"\x0a\x01t\x10\x02");
            Bytes::from(
                item::encode(&StoredEvent { time_ms: 1, message: message.to_owned(), value }).unwrap(),
            )
        };
        let items = vec![event("afdg.v1.TopicPartition"), event("a.Gone"), Bytes::from_static(&[7])];
        let mut json = Vec::new();
        Datum::Object(fields_of(vec![(EVENTS_ENTITY.to_owned(), items)], &pool, &StoredTypes::default()))
            .write_json(&mut json)
            .unwrap();
        assert_eq!(
            String::from_utf8(json).unwrap(),
            r#"{"events":[{"time_ms":1,"message":"afdg.v1.TopicPartition","value":{"topic":"t","partition":2}},{"time_ms":1,"message":"a.Gone","value_base64":"CgF0EAI="},7]}"#
        );
    }
}
