//! The operations without a result.

use super::Rounds;
use crate::{errors::Stop, items::storable};
use afdg_agent::{Context, Missed, NamedPromise, Schedule, encoded::EventLayout, host::TurnFailure};
use afdg_worker_api::wire::Reader;
use bytes::Bytes;
use std::time::{Duration, UNIX_EPOCH};

/// The operations of [`Rounds::apply`] that a read-only turn refuses.
#[rustfmt::skip]
const CHANGES: [&str; 12] = [
    "replace", "push", "set", "truncate", "clear", "delete_self", "send", "schedule", "cancel_schedule", "publish", "emit", "reset",
];

impl Rounds<'_> {
    /// Executes an effect. Returns `false`, and reads nothing, if the operation is none.
    pub(super) async fn apply(
        &mut self,
        context: &mut Context,
        name: &str,
        input: &mut Reader<'_>,
    ) -> Result<bool, Stop> {
        match name {
            "replace" => context.entity(input.text()?).set_value_encoded(storable(input.bytes()?)?).await?,
            "push" => context.entity(input.text()?).push_encoded(storable(input.bytes()?)?).await?,
            "set" => {
                context.entity(input.text()?).set_encoded(input.number()?, storable(input.bytes()?)?).await?
            }
            "truncate" => context.entity(input.text()?).truncate(input.number()?).await?,
            "clear" => context.entity(input.text()?).clear().await?,
            "delete_self" => Box::pin(context.delete_self()).await?,
            "send" => self.send(context, input)?,
            "schedule" => self.schedule(context, input)?,
            "cancel_schedule" => context.cancel_schedule(input.text()?)?,
            "publish" => self.publish(context, input)?,
            "store_state" => {
                let (version, state) = (self.events()?.version, storable(input.bytes()?)?);
                Box::pin(context.store_state_encoded(version, state)).await?;
            }
            "emit" => Box::pin(self.emit(context, input)).await?,
            "reset" => context.reset(&NamedPromise::<()>::named(input.text()?)).await?,
            "abandon" => {
                let number = input.number()?;
                self.overlap.iter_mut().for_each(|operations| operations.abandon(context, number));
            }
            "discarded" => {
                for _ in 0..input.list()? {
                    if CHANGES.contains(&input.text()?) {
                        context.check_writable()?;
                    }
                }
            }
            "personal" => _ = context.caller(),
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn send(&mut self, context: &mut Context, input: &mut Reader<'_>) -> Result<(), Stop> {
        let ((_, call), delay) = (self.read_call(input)?, Duration::from_millis(input.number()?));
        match input.optional(Reader::text)? {
            Some(name) => context.send_named(name, delay, call)?,
            None => self.sends.push(context.send_after(delay, call)?),
        }
        Ok(())
    }

    fn schedule(&self, context: &mut Context, input: &mut Reader<'_>) -> Result<(), Stop> {
        let ((_, call), name) = (self.read_call(input)?, input.text()?);
        let mut timing = Reader::new(input.value()?);
        let mut schedule = match timing.clone().number() {
            Ok(period_ms) => Schedule::every(Duration::from_millis(period_ms)),
            Err(_) => timing.list().and_then(|_| Ok(Schedule::cron(timing.text()?, timing.text()?)))?,
        };
        schedule = schedule.missed(match input.text()? {
            "once" => Missed::Once,
            "all" => Missed::All,
            "skip" => Missed::Skip,
            other => return Err(Stop::unexpected(format_args!("'{other}' is none of once, all and skip"))),
        });
        // A time before 1970 has passed as surely as 1970.
        let mut time = || {
            input.optional(Reader::number).map(|ms| ms.map(|ms: i64| Duration::from_millis(ms.max(0) as u64)))
        };
        if let Some(start) = time()? {
            schedule = schedule.starting_at(UNIX_EPOCH + start);
        }
        if let Some(until) = time()? {
            schedule = schedule.until(UNIX_EPOCH + until);
        }
        Ok(context.schedule(name, schedule, call)?)
    }

    fn publish(&self, context: &mut Context, input: &mut Reader<'_>) -> Result<(), Stop> {
        let topic = input.text()?;
        let key = input.optional(|input| match input.clone().text() {
            Ok(_) => input.text().map(str::as_bytes),
            Err(_) => input.bytes(),
        })?;
        let (message, value) = match (input.optional(Reader::number)?, input.optional(Reader::bytes)?) {
            (Some(message), Some(payload)) => {
                self.encode(message, payload).map(|(name, value)| (name, Some(value)))?
            }
            (_, value) => ("", value.map(Bytes::copy_from_slice)),
        };
        Ok(context.publish_encoded(topic, key, message.to_owned(), value)?)
    }

    async fn emit(&self, context: &mut Context, input: &mut Reader<'_>) -> Result<(), Stop> {
        let events = self.events()?;
        let ((message, event), state) =
            (self.encode(events.message, input.bytes()?)?, storable(input.bytes()?)?);
        let layout = EventLayout { message, version: events.version, topic: events.topic.as_deref() };
        Ok(context.emit_encoded(&layout, event, Some(state), input.bool()?).await?)
    }

    /// Returns the full name of a message, and the payload as that message.
    fn encode(&self, message: usize, payload: &[u8]) -> Result<(&str, Bytes), TurnFailure> {
        let codec = self.api.message(message).map_err(TurnFailure::ItemUnwritable)?;
        let unwritable =
            |error| TurnFailure::ItemUnwritable(format!("an event is no {}: {error}", codec.full_name()));
        Ok((codec.full_name(), codec.to_protobuf(payload, None).map_err(unwritable)?.into()))
    }
}
