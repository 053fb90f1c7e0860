//! The records in a batch.

use crate::{BatchError, varint};
use bytes::Bytes;

/// Maximum number of headers of one record.
pub const HEADERS_MAX: usize = 1_024;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// Position in the partition. A [`crate::BatchBuilder`] ignores it.
    pub offset: u64,
    /// Milliseconds since the Unix epoch, as the producer has set them.
    pub time_ms: i64,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<Header>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// Should be UTF-8, which Kafka does not enforce.
    pub name: Bytes,
    pub value: Option<Bytes>,
}

impl Record {
    /// Returns the total size of key, value and headers.
    pub fn bytes(&self) -> usize {
        let size = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers: usize = self.headers.iter().map(|header| header.name.len() + size(&header.value)).sum();
        size(&self.key) + size(&self.value) + headers
    }
}

/// Decodes the records of a batch, one at a time. Ends after an error.
pub struct Records {
    body: Bytes,
    position: usize,
    base_offset: u64,
    base_time_ms: i64,
    decoded: u32,
}

impl Records {
    pub(crate) fn new(body: Bytes, base_offset: u64, base_time_ms: i64) -> Self {
        Self { body, position: 0, base_offset, base_time_ms, decoded: 0 }
    }

    fn decode_next(&mut self) -> Result<Record, BatchError> {
        let mut rest = &self.body[self.position..];
        // A record's first byte is unused.
        let fields = varint::take_bytes(&mut rest)?.and_then(|fields| fields.get(1..));
        let input = &mut fields.ok_or(BatchError::Malformed("a record is empty"))?;
        let take = |input: &mut &[u8]| {
            varint::take_bytes(input).map(|bytes| bytes.map(|bytes| self.body.slice_ref(bytes)))
        };

        let time_ms = self.base_time_ms.wrapping_add(varint::take(input)?);
        if varint::take_short(input)? != i64::from(self.decoded) {
            return Err(BatchError::Malformed("the offsets of the records are not consecutive"));
        }
        let (key, value, mut headers) = (take(input)?, take(input)?, Vec::new());
        let count = usize::try_from(varint::take_short(input)?).ok().filter(|count| *count <= HEADERS_MAX);
        for _ in 0..count.ok_or(BatchError::Malformed("a record has too many headers"))? {
            let name = take(input)?.ok_or(BatchError::Malformed("a header has no name"))?;
            headers.push(Header { name, value: take(input)? });
        }
        if !input.is_empty() {
            return Err(BatchError::Malformed("a record is longer than its fields"));
        }
        let offset = self.base_offset.wrapping_add(u64::from(self.decoded));
        (self.position, self.decoded) = (self.body.len() - rest.len(), self.decoded + 1);
        Ok(Record { offset, time_ms, key, value, headers })
    }
}

impl Iterator for Records {
    type Item = Result<Record, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        (self.position < self.body.len())
            .then(|| self.decode_next().inspect_err(|_| self.position = self.body.len()))
    }
}
