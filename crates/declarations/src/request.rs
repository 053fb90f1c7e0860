//! The request message of a subscribing method.

use crate::json;
use afdg_plain_json::Form;
use bytes::Bytes;
use prost_reflect::{DescriptorPool, DynamicMessage, FieldDescriptor, Kind};

/// The encoding of a record's value.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Format {
    Protobuf,
    Json,
}

#[derive(Debug)]
pub(crate) struct Request {
    form: Form,
    /// The field with the option `(afdg.key)`.
    key: Option<FieldDescriptor>,
}

impl Request {
    /// Looks up a message. The error continues the sentence "METHOD subscribes to TOPIC".
    pub(crate) fn new(pool: &DescriptorPool, name: &str) -> Result<Self, String> {
        let message = pool.get_message_by_name(name);
        let message =
            message.ok_or_else(|| format!(", but the descriptors lack {name}; include all imports"))?;
        let key = pool.get_extension_by_name("afdg.key").and_then(|option| {
            message.fields().find(|field| field.options().get_extension(&option).as_bool() == Some(true))
        });
        if let Some(field) = key.as_ref().filter(|field| field.kind() != Kind::String || field.is_list()) {
            return Err(format!(
                ", but its key field {} has another type; make it a string",
                field.full_name()
            ));
        }
        Ok(Self { form: Form::of(message), key })
    }

    /// Returns the message's full name.
    pub(crate) fn name(&self) -> &str {
        self.form.descriptor().full_name()
    }

    /// Returns the text in the key field, which is empty if there is none, and the value as protobuf.
    pub(crate) fn decode(&self, value: &Bytes, format: Format) -> Result<(String, Bytes), String> {
        let name = self.name();
        let (decoded, bytes) = match format {
            Format::Protobuf => {
                let decoded = DynamicMessage::decode(self.form.descriptor().clone(), value.clone()).map_err(
                    |error| {
                        let hint = if json::is_object(value) {
                            "; for JSON, subscribe with format: JSON"
                        } else {
                            ""
                        };
                        format!("the value is no {name} in protobuf: {error}{hint}")
                    },
                )?;
                (decoded, value.clone())
            }
            Format::Json => json::transcode(&self.form, self.key.as_ref(), value)
                .map_err(|error| format!("the value is no {name} in JSON: {error}"))?,
        };
        let key = self.key.as_ref().and_then(|field| decoded.get_field(field).as_str().map(str::to_owned));
        Ok((key.unwrap_or_default(), bytes))
    }

    /// Sets the key field of an encoded request, if the message has one.
    pub(crate) fn with_key(&self, request: Bytes, key: &str) -> Bytes {
        let Some(field) = &self.key else { return request };
        // The last occurrence of a field counts.
        let mut request = request.to_vec();
        prost::encoding::string::encode(field.number(), &key.to_owned(), &mut request);
        request.into()
    }
}
