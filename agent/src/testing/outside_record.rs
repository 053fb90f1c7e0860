//! The records that a test publishes.

use afdg_declarations::{Header, Record};
use afdg_types::{
    GridError, Reason,
    topics::{MESSAGE_HEADER, RECORD_BYTES_MAX},
};
use bytes::Bytes;
use serde::Serialize;

/// A record from a client outside of the grid, for [`TestGrid::publish`](super::TestGrid::publish).
///
/// For example: `OutsideRecord::json(&row).with_key("ann").with_header("lsn", "17")`.
#[derive(Clone, Debug)]
#[must_use = "a record does nothing until it is given to TestGrid::publish"]
pub struct OutsideRecord {
    key: Option<Bytes>,
    value: Result<Option<Bytes>, GridError>,
    headers: Vec<Header>,
}

impl OutsideRecord {
    /// Creates a record with a protobuf message, and with the header `afdg-message` that names it.
    pub fn message<M: prost::Name>(message: &M) -> Self {
        Self::bytes(message.encode_to_vec()).with_header(MESSAGE_HEADER, M::full_name())
    }

    /// Creates a record with a value in JSON. If the value can't be encoded, publishing the record fails.
    pub fn json<T: Serialize + ?Sized>(value: &T) -> Self {
        let value = serde_json::to_vec(value).map_err(|error| GridError::malformed("value", error));
        Self { key: None, value: value.map(|json| Some(json.into())), headers: Vec::new() }
    }

    /// Creates a record with a value in any encoding.
    pub fn bytes(value: impl Into<Bytes>) -> Self {
        Self { key: None, value: Ok(Some(value.into())), headers: Vec::new() }
    }

    /// Creates a record without a value.
    pub fn tombstone(key: impl AsRef<[u8]>) -> Self {
        Self { key: None, value: Ok(None), headers: Vec::new() }.with_key(key)
    }

    /// Sets the key.
    pub fn with_key(mut self, key: impl AsRef<[u8]>) -> Self {
        self.key = Some(Bytes::copy_from_slice(key.as_ref()));
        self
    }

    /// Adds a header.
    pub fn with_header(mut self, name: &str, value: impl AsRef<[u8]>) -> Self {
        self.headers.push(header(name, value.as_ref()));
        self
    }

    /// Returns the record without its offset and time.
    pub(super) fn into_record(self, topic: &str) -> Result<Record, GridError> {
        let (key, value, headers) = (self.key, self.value?, self.headers);
        let length = |part: &Option<Bytes>| part.as_ref().map_or(0, Bytes::len);
        let header_bytes: usize =
            headers.iter().map(|header| header.name.len() + length(&header.value)).sum();
        let bytes = length(&key) + length(&value) + header_bytes;
        if bytes > RECORD_BYTES_MAX {
            let text =
                format!("the record has {bytes} bytes with its key and headers; at most {RECORD_BYTES_MAX}");
            return Err(GridError::new(Reason::MessageTooLarge, text));
        }
        Ok(Record { topic: topic.to_owned(), key, value, headers, ..Record::default() })
    }
}

pub(super) fn header(name: &str, value: &[u8]) -> Header {
    Header { name: name.to_owned(), value: Some(Bytes::copy_from_slice(value)) }
}
