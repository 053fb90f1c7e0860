//! A record of a topic.

use afdg_proto::pb::v1;
use bytes::Bytes;

/// A record of a topic. Key, value and headers have at most 1 MiB together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Record {
    /// Selects the partition, unless the publisher names one.
    pub key: Option<Bytes>,
    /// The content.
    pub value: Option<Bytes>,
    /// Names and values. A name can occur more than once.
    pub headers: Vec<(String, Option<Bytes>)>,
    /// Milliseconds since the Unix epoch. When publishing, 0 means now.
    pub time_ms: i64,
    /// Position in the partition. Ignored when publishing.
    pub offset: u64,
}

impl Record {
    /// Creates a record without key and headers.
    pub fn new(value: impl Into<Bytes>) -> Self {
        Self { value: Some(value.into()), ..Self::default() }
    }

    /// Sets the key.
    #[must_use]
    pub fn with_key(self, key: impl Into<Bytes>) -> Self {
        Self { key: Some(key.into()), ..self }
    }

    /// Adds a header.
    #[must_use]
    pub fn with_header(mut self, name: impl Into<String>, value: impl Into<Bytes>) -> Self {
        self.headers.push((name.into(), Some(value.into())));
        self
    }

    pub(crate) fn into_wire(self) -> v1::Record {
        let Self { key, value, headers, time_ms, offset } = self;
        let headers = headers.into_iter().map(|(name, value)| v1::RecordHeader { name, value }).collect();
        v1::Record { key, value, headers, time_ms, offset }
    }

    pub(crate) fn from_wire(wire: v1::Record) -> Self {
        let headers = wire.headers.into_iter().map(|header| (header.name, header.value)).collect();
        Self { key: wire.key, value: wire.value, headers, time_ms: wire.time_ms, offset: wire.offset }
    }
}
