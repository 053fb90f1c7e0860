//! The message `afdg.Record`.

use bytes::Bytes;

/// A record as its topic stores it: the message `afdg.Record`.
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Record {
    /// The topic's name.
    #[prost(string, tag = "1")]
    pub topic: String,
    /// The partition's index.
    #[prost(uint32, tag = "2")]
    pub partition: u32,
    /// The position in the partition.
    #[prost(uint64, tag = "3")]
    pub offset: u64,
    /// Milliseconds since the Unix epoch.
    #[prost(int64, tag = "4")]
    pub time_ms: i64,
    /// The key, if the record has one.
    #[prost(bytes = "bytes", optional, tag = "5")]
    pub key: Option<Bytes>,
    /// `None` in a tombstone.
    #[prost(bytes = "bytes", optional, tag = "6")]
    pub value: Option<Bytes>,
    /// The headers in their order. A name may occur several times.
    #[prost(message, repeated, tag = "7")]
    pub headers: Vec<Header>,
}

/// A header of a [`Record`].
#[derive(Clone, PartialEq, Eq, Hash, prost::Message)]
pub struct Header {
    /// The header's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The value, if the header has one.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub value: Option<Bytes>,
}

impl Record {
    /// Returns the value of the last header with this name.
    pub fn header(&self, name: &str) -> Option<&[u8]> {
        self.headers.iter().rfind(|header| header.name == name)?.value.as_deref()
    }
}

impl prost::Name for Record {
    const NAME: &'static str = "Record";
    const PACKAGE: &'static str = "afdg";
}
