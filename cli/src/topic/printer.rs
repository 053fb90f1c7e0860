//! Prints records, one per line.

use super::registry::{decoded_key, framed_value};
use crate::{
    arguments::Format,
    call::{fetch_types, message_to_json},
    client::Client,
    failure::{tell_prose, usage},
    output::{Output, plain, utc},
};
use afdg_proto::pb::v1::Record;
use afdg_schemas::{DecodeError, Registry};
use afdg_types::topics::MESSAGE_HEADER;
use data_encoding::BASE64;
use prost_reflect::MessageDescriptor;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use std::{collections::HashMap, io};

/// Keys up to this length are aligned. The keys of later records are not known in advance.
const KEY_WIDTH: usize = 8;

pub struct Printer<'a> {
    output: &'a mut Output,
    format: Format,
    /// By full name.
    messages: HashMap<String, MessageDescriptor>,
    /// The message of all values, whatever their headers say.
    message: Option<&'a str>,
    registry: &'a Registry,
    has_warned_of_framing: bool,
    printed: u64,
}

impl<'a> Printer<'a> {
    pub async fn new(
        client: &Client,
        (message, registry): (Option<&'a str>, &'a Registry),
        format: Format,
        output: &'a mut Output,
    ) -> anyhow::Result<Self> {
        let messages: HashMap<_, _> = fetch_types(client)
            .await?
            .messages()
            .map(|known| (known.full_name().to_owned(), known))
            .collect();
        if let Some(name) = message.filter(|name| !messages.contains_key(*name)) {
            return usage(format!(
                "the .proto files of the grid's agent types have no message '{name}'; give its name with its package"
            ));
        }
        Ok(Self { output, format, messages, message, registry, has_warned_of_framing: false, printed: 0 })
    }

    pub fn printed(&self) -> u64 {
        self.printed
    }

    pub fn is_closed(&self) -> bool {
        self.output.is_closed()
    }

    /// Prints the record of a partition, or else the item of an entity.
    pub fn print(&mut self, partition: Option<u32>, record: &Record) -> io::Result<()> {
        self.printed += 1;
        let key = decoded_key(self.registry, record).filter(|_| self.registry.is_set());
        let key = key.map_or_else(|| Shown::of(record.key.as_deref()), Shown::Text);
        let (value, offset) = (self.unframed(record).unwrap_or_else(|| self.value_of(record)), record.offset);
        let is_tombstone = record.key.is_some() && record.value.is_none();
        match (self.format, partition) {
            (Format::Table, None) => self.output.line(format_args!("{offset}: {}", value.into_text())),
            (Format::Json, None) => self.output.line(value.into_line(json!({ "offset": offset }))),
            (Format::Table, Some(partition)) => {
                if self.printed == 1 {
                    self.row(["PARTITION", "OFFSET", "TIME", "KEY", "VALUE"].map(str::to_owned))?;
                }
                let value = if is_tombstone { "(tombstone)".to_owned() } else { value.into_text() };
                let time = record.time_ms.try_into().map_or("-".to_owned(), utc);
                self.row([partition.to_string(), offset.to_string(), time, key.into_text(), value])
            }
            (Format::Json, Some(partition)) => {
                let headers: Value = record
                    .headers
                    .iter()
                    .map(|header| {
                        Shown::of(header.value.as_deref()).add_to(json!({ "name": header.name }), "value")
                    })
                    .collect();
                let mut fields = json!({
                    "partition": partition, "offset": offset, "time_ms": record.time_ms, "headers": headers,
                });
                // The value alone looks like the JSON `null`.
                if is_tombstone {
                    fields["tombstone"] = true.into();
                }
                self.output.line(value.into_line(key.add_to(fields, "key")))
            }
        }
    }

    fn row(&mut self, [partition, offset, time, key, value]: [String; 5]) -> io::Result<()> {
        self.output.line(format_args!("{partition:>9} {offset:>7}  {time:20}  {key:KEY_WIDTH$}  {value}"))
    }

    /// Decodes a value with a registry's framing. Warns of the first one that can't be decoded.
    fn unframed(&mut self, record: &Record) -> Option<Shown> {
        let decoded = match self.registry.decode(framed_value(record).filter(|_| self.message.is_none())?)? {
            // Without a registry, `-o json` keeps all bytes.
            Ok(_) | Err(DecodeError::NoRegistry(_)) if !self.registry.is_set() => {
                Err("it seems to have the framing of a schema registry; add --schema-registry".to_owned())
            }
            Ok(content) => content.to_json().map(|json| String::from_utf8_lossy(&json).into_owned()),
            Err(error) => Err(error.to_string()),
        };
        if let Some(problem) = decoded.as_ref().err().filter(|_| !self.has_warned_of_framing) {
            self.has_warned_of_framing = true;
            tell_prose(format_args!(
                "warning: the value at offset {} is not decoded, and later ones may not be either: {problem}",
                record.offset
            ));
        }
        decoded.ok().map(Shown::MaybeJson)
    }

    fn value_of(&self, record: &Record) -> Shown {
        let Some(bytes) = &record.value else { return Shown::Absent };
        let header = record.headers.iter().rfind(|header| header.name == MESSAGE_HEADER);
        match self.message.or_else(|| str::from_utf8(header?.value.as_ref()?).ok()) {
            Some(name) => {
                let json = self.messages.get(name).and_then(|message| message_to_json(message, bytes));
                json.map_or_else(|| Shown::Base64(BASE64.encode(bytes)), Shown::MaybeJson)
            }
            None => match Shown::of(Some(bytes)) {
                Shown::Text(text) => Shown::MaybeJson(text),
                other => other,
            },
        }
    }
}

/// Returns `true` for JSON that other tools accept within a line. jq and DuckDB refuse half of a surrogate pair, and jq
/// refuses deep nesting. One such value would make a whole file unreadable.
pub fn is_portable_json(text: &str) -> bool {
    /// Fewer brackets can't exceed the depth that a `Value` may have.
    const FEW_BRACKETS: usize = 100;
    let is_suspect =
        text.contains("\\u") || text.bytes().filter(|byte| b"[{".contains(byte)).count() > FEW_BRACKETS;
    if is_suspect {
        serde_json::from_str::<Value>(text).is_ok()
    } else {
        serde_json::from_str::<IgnoredAny>(text).is_ok()
    }
}

/// A key or a value.
enum Shown {
    Absent,
    Text(String),
    MaybeJson(String),
    Base64(String),
}

impl Shown {
    fn of(bytes: Option<&[u8]>) -> Self {
        let Some(bytes) = bytes else { return Self::Absent };
        str::from_utf8(bytes)
            .map_or_else(|_| Self::Base64(BASE64.encode(bytes)), |text| Self::Text(text.to_owned()))
    }

    fn into_text(self) -> String {
        match self {
            Self::Absent => "-".to_owned(),
            Self::Text(text) | Self::MaybeJson(text) => plain(&text),
            Self::Base64(text) => format!("base64:{text}"),
        }
    }

    /// Returns `fields` with this value. JSON is inserted as text, because parsing would round its numbers.
    fn into_line(self, fields: Value) -> String {
        match self {
            Self::MaybeJson(json) if is_portable_json(&json) => {
                let mut line = fields.to_string();
                // Within strings, these characters are escaped.
                let json = json.replace(['\n', '\r', '\t'], " ");
                line.insert_str(line.len() - 1, &format!(",\"value\":{json}"));
                line
            }
            other => other.add_to(fields, "value").to_string(),
        }
    }

    fn add_to(self, mut object: Value, name: &str) -> Value {
        match self {
            Self::Absent => object[name] = Value::Null,
            Self::Text(text) | Self::MaybeJson(text) => object[name] = text.into(),
            Self::Base64(text) => object[format!("{name}_base64")] = text.into(),
        }
        object
    }
}
