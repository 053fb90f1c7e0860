//! The methods of [`Context`] that publish records to topics.

use super::Context;
use crate::{
    error::refusal_of,
    host::{TurnFailure, TurnRecord},
    item::find_non_finite,
};
use afdg_types::{
    AgentError,
    topics::{AGENT_TYPE_HEADER, MESSAGE_HEADER, RECORD_BYTES_MAX, check_topic_name},
};
use bytes::Bytes;
use serde::Serialize;

/// Bytes that count for each record besides its content. Covers the batch and the send that may carry it.
const RECORD_OVERHEAD_BYTES: usize = 256;

impl Context {
    /// Publishes a protobuf message to a topic, with this agent's key as the record's key.
    ///
    /// The record is committed together with the turn's other effects, or not at all. An agent's records keep their order
    /// in the topic. Their time is [`Context::now`].
    ///
    /// ```
    /// # use afdg_agent::{AgentError, Context};
    /// # use afdg_example_bank::v1::Balance;
    /// async fn set_balance(ctx: &mut Context, cents: i64) -> Result<(), AgentError> {
    ///     ctx.entity("balance").set_value(&cents).await?;
    ///     ctx.publish("balances", &Balance { cents })
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// Returns an error if `topic` is not a valid name. The turn fails if the method is read-only, or if the record has more
    /// than [`RECORD_BYTES_MAX`] bytes. Records count towards the limits of [`Context::send`].
    ///
    /// The topic is looked up when the handler has ended. The turn then fails with `UNKNOWN_TOPIC` or `TOPIC_FULL`.
    pub fn publish<M: prost::Name>(&mut self, topic: &str, event: &M) -> Result<(), AgentError> {
        self.add_record(topic, M::full_name(), event.encode_to_vec().into())
    }

    /// [`Context::publish`] for a value that is encoded as JSON. The turn fails if it can't be encoded, or if it
    /// contains NaN or infinity, which JSON lacks.
    pub fn publish_json<T: Serialize + ?Sized>(&mut self, topic: &str, event: &T) -> Result<(), AgentError> {
        let value = to_json(event).map_err(|error| self.fail_json(&error))?;
        self.publish_bytes(topic, value)
    }

    /// [`Context::publish`] for a value in any encoding.
    pub fn publish_bytes(&mut self, topic: &str, value: impl Into<Bytes>) -> Result<(), AgentError> {
        self.add_record(topic, String::new(), value.into())
    }

    /// [`Context::publish`] with another key than the agent's, such as the customer of an order:
    /// `ctx.publish_keyed("purchases", &order.customer, &purchase)`.
    ///
    /// The key's hash selects the partition, as in Kafka's Java client. An agent's records with the same key keep their order.
    ///
    /// [`Context::publish`] selects the partition in another way. So use only one of both methods for a topic. Otherwise,
    /// records with the same key have no order, and compaction keeps one of them in each partition.
    pub fn publish_keyed<M: prost::Name>(
        &mut self,
        topic: &str,
        key: impl AsRef<[u8]>,
        event: &M,
    ) -> Result<(), AgentError> {
        self.add_keyed_record(topic, key.as_ref(), M::full_name(), Some(event.encode_to_vec().into()))
    }

    /// [`Context::publish_keyed`] for a value that is encoded as JSON, as by [`Context::publish_json`].
    pub fn publish_keyed_json<T: Serialize + ?Sized>(
        &mut self,
        topic: &str,
        key: impl AsRef<[u8]>,
        event: &T,
    ) -> Result<(), AgentError> {
        let value = to_json(event).map_err(|error| self.fail_json(&error))?;
        self.publish_keyed_bytes(topic, key, value)
    }

    /// [`Context::publish_keyed`] for a value in any encoding.
    pub fn publish_keyed_bytes(
        &mut self,
        topic: &str,
        key: impl AsRef<[u8]>,
        value: impl Into<Bytes>,
    ) -> Result<(), AgentError> {
        self.add_keyed_record(topic, key.as_ref(), String::new(), Some(value.into()))
    }

    /// Publishes a record without a value, which deletes the key from a compacted topic.
    ///
    /// The tombstone goes to the partition of [`Context::publish_keyed`]. So publish the key's values with that method, even
    /// if the key is the agent's own.
    pub fn publish_tombstone(&mut self, topic: &str, key: impl AsRef<[u8]>) -> Result<(), AgentError> {
        self.add_keyed_record(topic, key.as_ref(), String::new(), None)
    }

    pub(super) fn add_record(
        &mut self,
        topic: &str,
        message: String,
        value: Bytes,
    ) -> Result<(), AgentError> {
        let ordinal = self.admit_record(topic, self.key().len() + message.len() + value.len())?;
        self.records.push(TurnRecord { ordinal, topic: topic.to_owned(), message, value });
        Ok(())
    }

    pub(super) fn add_keyed_record(
        &mut self,
        topic: &str,
        key: &[u8],
        message: String,
        value: Option<Bytes>,
    ) -> Result<(), AgentError> {
        let ordinal =
            self.admit_record(topic, key.len() + message.len() + value.as_ref().map_or(0, Bytes::len))?;
        self.records.push(TurnRecord::keyed(
            ordinal,
            topic.to_owned(),
            Bytes::copy_from_slice(key),
            message,
            value,
        ));
        Ok(())
    }

    /// Checks the limits for one more record, and returns its ordinal. `content_bytes` counts its key, its value and the
    /// name of its message.
    fn admit_record(&mut self, topic: &str, content_bytes: usize) -> Result<u32, AgentError> {
        check_topic_name(topic).map_err(refusal_of)?;
        self.check_writable()?;
        let agent_type_bytes = self.agent.as_str().len() - self.key().len();
        let bytes = AGENT_TYPE_HEADER.len() + agent_type_bytes + MESSAGE_HEADER.len() + content_bytes;
        if bytes > RECORD_BYTES_MAX {
            let text = format!(
                "a record for '{topic}' has {bytes} bytes with its key and headers; at most {RECORD_BYTES_MAX}"
            );
            return Err(self.fail(TurnFailure::TooLarge(text)));
        }
        let ordinal = self.number_messages(1).ok_or_else(|| self.failure_error())?;
        self.count_bytes(RECORD_OVERHEAD_BYTES + bytes)?;
        Ok(ordinal)
    }

    fn fail_json(&mut self, error: &str) -> AgentError {
        self.fail(TurnFailure::ItemUnwritable(format!("a record can't be encoded as JSON: {error}")))
    }
}

fn to_json<T: Serialize + ?Sized>(event: &T) -> Result<String, String> {
    let json = serde_json::to_string(event).map_err(|error| error.to_string())?;
    // serde_json writes NaN and infinity as null, so only such a text needs a closer look.
    match json.contains("null").then(|| find_non_finite(event)).flatten() {
        None => Ok(json),
        Some((path, float)) if path.is_empty() => Err(format!("it is {float}")),
        Some((path, float)) => Err(format!("the field '{path}' is {float}")),
    }
}
