//! The records in a batch.

use crate::{BatchError, varint};
use bytes::Bytes;

/// Maximum number of headers of one record.
pub const HEADERS_MAX: usize = 1_024;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// Position in the partition. A [`crate::BatchBuilder`] ignores it.
    pub offset: u64,
    /// Milliseconds since the Unix epoch, as the producer has set them, or [`crate::Batch::append_time_ms`].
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

/// The key of a record that is not decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordKey<'a> {
    pub key: Option<&'a [u8]>,
    /// Size of all the record's fields as they are encoded.
    pub record_bytes: usize,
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
    append_time_ms: Option<i64>,
    decoded: u32,
}

impl Records {
    pub(crate) fn new(body: Bytes, base_offset: u64, base_time_ms: i64, append_time_ms: Option<i64>) -> Self {
        Self { body, position: 0, base_offset, base_time_ms, append_time_ms, decoded: 0 }
    }

    /// Returns the keys of the remaining records. Much faster than decoding them, and checks nothing after the key.
    pub fn keys(&self) -> impl Iterator<Item = Result<RecordKey<'_>, BatchError>> {
        let mut rest = &self.body[self.position..];
        std::iter::from_fn(move || {
            (!rest.is_empty()).then(|| take_key(&mut rest).inspect_err(|_| rest = &[]))
        })
    }

    pub(crate) fn check_keys(&self) -> Result<(), BatchError> {
        self.keys().try_for_each(|key| key?.key.map(drop).ok_or(BatchError::NoKey))
    }

    fn decode_next(&mut self) -> Result<Record, BatchError> {
        let mut rest = &self.body[self.position..];
        let input = &mut take_fields(&mut rest)?;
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
        Ok(Record { offset, time_ms: self.append_time_ms.unwrap_or(time_ms), key, value, headers })
    }
}

impl Iterator for Records {
    type Item = Result<Record, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        (self.position < self.body.len())
            .then(|| self.decode_next().inspect_err(|_| self.position = self.body.len()))
    }
}

/// Takes a record, and returns its fields from the time on.
fn take_fields<'a>(records: &mut &'a [u8]) -> Result<&'a [u8], BatchError> {
    // A record's first byte is unused.
    let fields = varint::take_bytes(records)?.and_then(|fields| fields.get(1..));
    fields.ok_or(BatchError::Malformed("a record is empty"))
}

/// Takes a record, and returns its key.
fn take_key<'a>(records: &mut &'a [u8]) -> Result<RecordKey<'a>, BatchError> {
    let input = &mut take_fields(records)?;
    let record_bytes = input.len();
    // The time and the offset.
    varint::take(input)?;
    varint::take_short(input)?;
    Ok(RecordKey { key: varint::take_bytes(input)?, record_bytes })
}
