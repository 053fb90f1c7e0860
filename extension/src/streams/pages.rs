//! The messages that clients have not taken yet, limited in bytes.
//!
//! At the limit, the oldest pages are evicted. Their clients are the slowest ones, and read them again when they continue.

use afdg_plain_json::Dialect;
use afdg_proto::wire;
use afdg_types::streams::{StreamMessage, StreamPage};
use bytes::Bytes;
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock, Weak},
};

/// Estimated memory of a message in addition to its response and its cursor.
const MESSAGE_BYTES: usize = 160;
/// Upper bound for the tag and the length of a field.
const FIELD_BYTES_MAX: usize = 8;

/// One message of a stream. Shared by all clients that get it from the same run.
#[derive(Debug)]
pub(crate) struct Pushed {
    pub(crate) cursor: String,
    /// The encoded response, in which the `(afdg.cursor)` field is set.
    pub(crate) response: Bytes,
    /// The response as JSON, once a client of the HTTP port has needed it.
    json: [OnceLock<Result<Bytes, String>>; 2],
}

impl Pushed {
    pub(crate) fn json(&self, dialect: Dialect) -> &OnceLock<Result<Bytes, String>> {
        &self.json[usize::from(dialect == Dialect::Plain)]
    }
}

type Messages = Vec<Arc<Pushed>>;

pub(super) struct Pages {
    held: Arc<Mutex<Held>>,
    bytes_max: usize,
}

#[derive(Default)]
struct Held {
    /// The messages and their size, oldest first.
    pages: BTreeMap<u64, (Arc<Messages>, usize)>,
    bytes: usize,
    last_number: u64,
}

/// The result of one run. Its messages are released when it is dropped.
pub(super) struct Page {
    held: Arc<Mutex<Held>>,
    number: u64,
    messages: Weak<Messages>,
    /// The number of messages, if the stream ends after them.
    ends_after: Option<usize>,
    is_personal: bool,
}

impl Pages {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { held: Arc::default(), bytes_max }
    }

    /// Stores a page. Sets the field with the number `cursor_field` in each response.
    pub(super) fn hold(&self, page: StreamPage, cursor_field: Option<u32>) -> Page {
        let messages: Messages =
            page.messages.into_iter().map(|message| Arc::new(pushed(message, cursor_field))).collect();
        let bytes: usize = messages
            .iter()
            .map(|message| MESSAGE_BYTES + message.response.len() + message.cursor.len())
            .sum();
        let (ends_after, messages) = (page.is_end.then_some(messages.len()), Arc::new(messages));
        let mut held = self.held.lock();
        while held.bytes + bytes > self.bytes_max
            && let Some((_, (_, evicted))) = held.pages.pop_first()
        {
            held.bytes -= evicted;
        }
        held.last_number += 1;
        held.bytes += bytes;
        let (number, weak) = (held.last_number, Arc::downgrade(&messages));
        held.pages.insert(number, (messages, bytes));
        Page {
            held: Arc::clone(&self.held),
            number,
            messages: weak,
            ends_after,
            is_personal: page.is_personal,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.held.lock().bytes
    }
}

fn pushed(StreamMessage { cursor, response }: StreamMessage, cursor_field: Option<u32>) -> Pushed {
    let response = match cursor_field {
        None => response,
        Some(number) => {
            let mut with_cursor = Vec::with_capacity(response.len() + cursor.len() + FIELD_BYTES_MAX);
            with_cursor.extend_from_slice(&response);
            // The last occurrence of a field counts.
            wire::put_bytes_field(&mut with_cursor, number, cursor.as_bytes());
            Bytes::from(with_cursor)
        }
    };
    Pushed { cursor, response, json: Default::default() }
}

impl Page {
    /// Returns `None` after the last message, or if the page was evicted.
    pub(super) fn get(&self, index: usize) -> Option<Arc<Pushed>> {
        let messages = self.messages.upgrade()?;
        messages.get(index).cloned()
    }

    /// Returns `true` if the stream ends for a client that has taken this many messages of the page.
    pub(super) fn ends_after(&self, taken: usize) -> bool {
        self.ends_after == Some(taken)
    }

    pub(super) fn is_personal(&self) -> bool {
        self.is_personal
    }
}

impl Drop for Page {
    fn drop(&mut self) {
        let mut held = self.held.lock();
        if let Some((_, bytes)) = held.pages.remove(&self.number) {
            held.bytes -= bytes;
        }
    }
}
