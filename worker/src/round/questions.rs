//! The operations with a result, except for calls and actions.

use super::{Rounds, written};
use crate::{
    errors::{Stop, lossy_text},
    items::{first_value, settled, settled_value, storable},
};
use afdg_agent::{
    AgentError, Context, EntityPage, NamedPromise,
    encoded::Source,
    events::{EVENTS_ENTITY, StoredEvent},
    host::TurnFailure,
    item,
};
use afdg_worker_api::{
    Api,
    hello::EventsShape,
    wire::{Reader, Token, Writer},
};
use bytes::Bytes;
use std::time::Duration;

impl Rounds<'_> {
    /// Returns the encoded value of a question. The handler gets a [`Stop::Refused`] as the question's error.
    pub(super) async fn ask(
        &mut self,
        context: &mut Context,
        name: &str,
        mut input: Reader<'_>,
    ) -> Result<Writer, Stop> {
        let mut out = Writer::default();
        match name {
            "get" => out.optional(
                context.entity(input.text()?).get_encoded(input.number()?).await?.as_ref(),
                write_item,
            ),
            "range" => {
                let items =
                    context.entity(input.text()?).range_encoded(input.number()?..input.number()?).await?;
                write_list(&mut out, &items, write_item)
            }
            "len" => out.unsigned(context.entity(input.text()?).len().await?),
            "entities" => {
                write_list(&mut out, &context.entities(input.text()?).await?, |out, key| out.text(key))
            }
            "entities_page" => {
                let page =
                    context.entities_page(input.text()?, input.optional(Reader::text)?, input.number()?);
                let EntityPage { keys, next, .. } = page.await?;
                write_list(out.list(2), &keys, |out, key| out.text(key))
                    .optional(next.as_deref(), Writer::text)
            }
            "follow" => {
                let (first, items, has_more, suffix) =
                    context.follow_encoded(input.text()?, self.cursor.as_ref()).await?;
                self.followed.push((first..first + items.len() as u64, suffix));
                write_list(out.list(3).unsigned(first), &items, write_item).bool(has_more)
            }
            "follow_output" => {
                let (chunks, has_more) = context.chunks_encoded(input.text()?, self.cursor.as_ref())?;
                let chunks = write_list(out.list(2), &chunks, |out, (cursor, chunk)| {
                    write_item(
                        out.list(4).text(cursor).text(&chunk.action).bool(chunk.is_first),
                        &chunk.value,
                    )
                });
                chunks.bool(has_more)
            }
            "send_id" => {
                let id = self
                    .sends
                    .get(input.number::<usize>()?)
                    .ok_or_else(|| Stop::unexpected("an unknown send"))?;
                out.text(&id.to_string())
            }
            "idempotency_key" => out.text(&context.idempotency_key(input.text()?)),
            "state" => {
                let (state, count) = context.state_encoded(self.events()?.version).await?;
                out.list(2).optional(state.as_ref(), write_item).unsigned(count)
            }
            "events" => return self.read_events(context, input).await,
            _ => return Box::pin(self.ask_promise(context, name, input)).await,
        };
        Ok(out)
    }

    async fn ask_promise(
        &mut self,
        context: &mut Context,
        name: &str,
        mut input: Reader<'_>,
    ) -> Result<Writer, Stop> {
        let mut out = Writer::default();
        match name {
            "promise" => {
                let (source, id) = context.promise_encoded(input.optional(Reader::text)?).await?;
                self.promises.push(source);
                out.list(2).unsigned(self.promises.len() as u64 - 1).text(&id)
            }
            "wait" => {
                let (promise, timeout) = (self.promise(&mut input)?, Duration::from_millis(input.number()?));
                out.bytes(&wait(context, promise, timeout).await?)
            }
            "wait_first" => {
                let (sources, timeout) = (self.sources(&mut input)?, Duration::from_millis(input.number()?));
                return Ok(write_first(&sources, context.wait_encoded(&sources, timeout).await?)?);
            }
            "close" => {
                let (number, source) = self.promise(&mut input)?;
                out.optional(context.close_encoded(number, source).await?.as_deref(), Writer::bytes)
            }
            "complete" => {
                let (name, value) = (input.text()?, storable(input.bytes()?)?);
                out.bool(context.complete_encoded(name, settled(&value)).await?)
            }
            "signal" => {
                let (name, value) = (input.text()?, storable(input.bytes()?)?);
                context.signal_encoded(name, settled(&value)).await?;
                out.nil()
            }
            "patched" => out.bool(context.patched(input.text()?).await?),
            "reject" => {
                let (promise, text) = (NamedPromise::<()>::named(input.text()?), lossy_text(&mut input)?);
                out.bool(context.reject(&promise, &text).await?)
            }
            "peek" => {
                let name = input.text()?;
                let (item, source) = (context.peek_encoded(name).await?, Source::Named(name.to_owned()));
                out.optional(item.as_ref().map(|item| value_of(&source, item)).transpose()?, Writer::bytes)
            }
            _ => return Err(Stop::unexpected(format_args!("'{name}' is unknown"))),
        };
        Ok(out)
    }

    async fn read_events(&self, context: &mut Context, mut input: Reader<'_>) -> Result<Writer, Stop> {
        let (events, first, end) = (self.events()?, input.number()?, input.number()?);
        let items = context.entity(EVENTS_ENTITY).range_encoded(first..end).await?;
        let mut out = written(|out| out.list(items.len()));
        for (item, index) in items.iter().zip(first..=u64::MAX) {
            let (time_ms, event) = decode_event(self.api, events, item).map_err(|error| {
                let text = format!("item {index} of entity '{EVENTS_ENTITY}' can't be decoded: {error}");
                context.recoverable_error(TurnFailure::ItemUnreadable(text))
            })?;
            out.list(2).unsigned(time_ms).bytes(&event);
        }
        Ok(out)
    }

    /// Reads a handle, and returns its promise with that promise's number.
    pub(super) fn promise(&self, input: &mut Reader<'_>) -> Result<(u16, &Source), Stop> {
        match self.promises.get(input.number::<usize>()?) {
            Some(source @ Source::Own { number, .. }) => Ok((*number, source)),
            _ => Err(Stop::unexpected("an unknown promise")),
        }
    }

    /// Reads the sources of a wait: handles, names of named promises, and lists with the name of a signal.
    pub(super) fn sources(&self, input: &mut Reader<'_>) -> Result<Vec<Source>, Stop> {
        let source = |mut input: Reader<'_>| match input.clone().token()? {
            Token::Text(_) => Ok(Source::Named(input.text()?.to_owned())),
            Token::List(_) => Ok(Source::Signal(input.list().and_then(|_| input.text())?.to_owned())),
            _ => Ok(self.promise(&mut input)?.1.clone()),
        };
        input.each(Reader::value)?.into_iter().map(Reader::new).map(source).collect()
    }
}

/// Returns the value of `wait_first`.
pub(super) fn write_first(sources: &[Source], first: Option<(usize, Bytes)>) -> Result<Writer, AgentError> {
    let Some((index, value)) = first else { return Ok(written(Writer::nil)) };
    let value = value_of(&sources[index], &value)?;
    Ok(written(|out| out.list(2).unsigned(index as u64).bytes(value)))
}

/// Waits for a promise, which ends at the timeout.
async fn wait(
    context: &mut Context,
    (number, source): (u16, &Source),
    timeout: Duration,
) -> Result<Bytes, AgentError> {
    if matches!(source, Source::Own { label: None, .. }) {
        return context.wait_json(number, timeout).await;
    }
    // A plain wait would record the promise without its label, so that values were no longer checked.
    context.wait_and_close(number, source, timeout).await
}

/// Returns the time and the payload of a stored event.
pub(crate) fn decode_event(api: &Api, events: &EventsShape, item: &[u8]) -> Result<(u64, Vec<u8>), String> {
    let (codec, StoredEvent { time_ms, message, value }) =
        (api.message(events.message)?, item::decode(item)?);
    if message != codec.full_name() && !events.former_names.contains(&message) {
        return Err(format!(
            "it is a {message:?}, not a {}; if the message was renamed, declare that as a former name",
            codec.full_name()
        ));
    }
    Ok((time_ms, codec.to_payload(&value)?))
}

/// Returns the JSON of a message's own promise, or the value in the item of a named one.
fn value_of<'a>(source: &Source, result: &'a [u8]) -> Result<&'a [u8], AgentError> {
    let (Source::Named(name) | Source::Signal(name)) = source else { return Ok(result) };
    settled_value(result).map_err(|error| {
        AgentError::invalid("PROMISE_UNREADABLE", format!("the promise's value can't be read: {error}"))
            .with("promise", name)
    })
}

fn write_item<'a>(out: &'a mut Writer, item: &Bytes) -> &'a mut Writer {
    out.bytes(first_value(item))
}

fn write_list<'a, T>(
    out: &'a mut Writer,
    items: &[T],
    write: impl for<'b> Fn(&'b mut Writer, &T) -> &'b mut Writer,
) -> &'a mut Writer {
    items.iter().fold(out.list(items.len()), write)
}
