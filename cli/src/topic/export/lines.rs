//! The line of a record: that of `afdg topic read -o json`, from which the record's bytes can always be restored.
//!
//! `value` alone can be ambiguous: the JSON `null` looks like a tombstone, and the JSON `"a"` like the text `a`. Such
//! values, decoded messages and JSON with line breaks have `value_base64` too.

use crate::{
    call::{fetch_types, message_to_json},
    client::Client,
    topic::printer::is_portable_json,
};
use afdg_proto::pb::v1::Record;
use afdg_types::topics::MESSAGE_HEADER;
use anyhow::Context;
use data_encoding::BASE64;
use prost_reflect::MessageDescriptor;
use std::{
    cell::RefCell,
    collections::HashMap,
    io::{self, Write},
    time::Duration,
};
use tokio::time::{sleep, timeout};

/// Interval at which the messages of newly deployed agent types become known.
const REFRESH_EVERY: Duration = Duration::from_secs(60);
const FETCH_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Default)]
pub struct Lines {
    /// By full name.
    messages: RefCell<HashMap<String, MessageDescriptor>>,
}

impl Lines {
    pub async fn new(client: &Client) -> anyhow::Result<Self> {
        let lines = Self::default();
        lines.fetch_messages(client).await?;
        Ok(lines)
    }

    /// Keeps the messages current. Never returns.
    pub async fn refresh(&self, client: &Client) {
        loop {
            sleep(REFRESH_EVERY).await;
            // Values of unknown messages are exported in Base64, and the other requests report an outage.
            let _ = self.fetch_messages(client).await;
        }
    }

    pub fn write(&self, partition: u32, record: &Record, out: &mut Vec<u8>) -> io::Result<()> {
        let Record { offset, time_ms, .. } = record;
        write!(out, r#"{{"partition":{partition},"offset":{offset},"time_ms":{time_ms},"headers":["#)?;
        for (index, header) in record.headers.iter().enumerate() {
            write!(out, r#"{}{{"name":"#, if index == 0 { "" } else { "," })?;
            serde_json::to_writer(&mut *out, &header.name)?;
            write_field("value", header.value.as_deref(), out)?;
            out.push(b'}');
        }
        out.push(b']');
        write_field("key", record.key.as_deref(), out)?;
        if record.key.is_some() && record.value.is_none() {
            out.write_all(br#","tombstone":true"#)?;
        }
        self.write_value(record, out)?;
        out.write_all(b"}\n")
    }

    fn write_value(&self, record: &Record, out: &mut Vec<u8>) -> io::Result<()> {
        let Some(bytes) = record.value.as_deref() else { return write_field("value", None, out) };
        let header = record.headers.iter().rfind(|header| header.name == MESSAGE_HEADER);
        if let Some(name) = header.and_then(|header| str::from_utf8(header.value.as_deref()?).ok()) {
            if let Some(json) =
                self.messages.borrow().get(name).and_then(|known| message_to_json(known, bytes))
            {
                write!(out, r#","value":{json}"#)?;
            }
            return write_base64("value", bytes, out);
        }
        let json = str::from_utf8(bytes).ok().filter(|text| is_portable_json(text));
        let Some(json) = json else { return write_field("value", Some(bytes), out) };
        // JSON is inserted as text, because parsing would round its numbers. Within strings, these are escaped.
        let breaks = ['\n', '\r', '\t'];
        if json.starts_with([' ', '"', 'n']) || json.ends_with(' ') || json.contains(breaks) {
            write!(out, r#","value":{}"#, json.replace(breaks, " "))?;
            return write_base64("value", bytes, out);
        }
        write!(out, r#","value":{json}"#)
    }

    async fn fetch_messages(&self, client: &Client) -> anyhow::Result<()> {
        let types =
            timeout(FETCH_TIMEOUT, fetch_types(client)).await.context("can't read the agent types")??;
        self.messages
            .borrow_mut()
            .extend(types.messages().map(|known| (known.full_name().to_owned(), known)));
        Ok(())
    }
}

fn write_field(name: &str, bytes: Option<&[u8]>, out: &mut Vec<u8>) -> io::Result<()> {
    match bytes.map(str::from_utf8).transpose() {
        Ok(text) => {
            write!(out, r#","{name}":"#)?;
            Ok(serde_json::to_writer(out, &text)?)
        }
        Err(_) => write_base64(name, bytes.unwrap_or_default(), out),
    }
}

fn write_base64(name: &str, bytes: &[u8], out: &mut Vec<u8>) -> io::Result<()> {
    write!(out, r#","{name}_base64":"{}""#, BASE64.encode(bytes))
}
