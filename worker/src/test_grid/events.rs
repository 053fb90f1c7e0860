//! The commands `given` and `events`.

use super::commands::{CommandError, read_agent};
use crate::round::decode_event;
use afdg_agent::{Reason, encoded::EventLayout, events::EVENTS_ENTITY, testing::TestGrid};
use afdg_worker_api::{
    Api, Codec,
    hello::{EventsShape, TypeShape},
    wire::{Reader, Writer},
};
use bytes::Bytes;

pub(super) async fn given(grid: &TestGrid, api: &Api, input: &mut Reader<'_>) -> Result<(), CommandError> {
    let (shape, agent) = read_agent(api, input)?;
    let (shape, codec) = events_of(api, shape)?;
    let encode = |payload| {
        codec.to_protobuf(payload, None).map(Bytes::from).map_err(|error| {
            CommandError::malformed(format_args!("an event is no {}: {error}", codec.full_name()))
        })
    };
    let events = input.each(Reader::bytes)?.into_iter().map(encode).collect::<Result<_, _>>()?;
    let layout = EventLayout { message: codec.full_name(), version: shape.version, topic: None };
    Ok(grid.store_encoded_events(&agent, &layout, events).await?)
}

pub(super) async fn events(
    grid: &TestGrid,
    api: &Api,
    input: &mut Reader<'_>,
    out: &mut Writer,
) -> Result<(), CommandError> {
    let (shape, agent) = read_agent(api, input)?;
    let (events, _) = events_of(api, shape)?;
    let items = grid.stored_items(&agent, EVENTS_ENTITY).await.map_err(CommandError::malformed)?;
    out.list(items.len());
    for (index, item) in items.iter().enumerate() {
        let (time_ms, payload) = decode_event(api, events, item).map_err(|error| {
            let text = format!("item {index} of entity '{EVENTS_ENTITY}' can't be decoded: {error}");
            CommandError::new(Reason::ItemUnreadable, text)
        })?;
        out.list(2).unsigned(time_ms).bytes(&payload);
    }
    Ok(())
}

fn events_of<'a>(api: &'a Api, shape: &'a TypeShape) -> Result<(&'a EventsShape, &'a Codec), CommandError> {
    let events = shape.events.as_ref();
    let events =
        events.ok_or_else(|| CommandError::malformed(format_args!("{} declares no events", shape.name)))?;
    Ok((events, api.message(events.message).map_err(CommandError::malformed)?))
}
