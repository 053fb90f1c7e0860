//! A segment: one file of the log, named after the sequence number of its first record.
//!
//! Sequence numbers count the records over the whole life of the log. So the name of a segment shows where
//! the previous segment must end.
//!
//! A segment contains:
//!
//! 1. The header, 28 bytes: `magic, format version u32, state records u32, first sequence u64, crc32c u32`.
//! 2. One state record for each group in the ledger, so that older segments are needed only for their
//!    entries.
//! 3. The appends, each of which starts with a begin record.

use super::record::{number, number_u32};
use bytes::{BufMut, Bytes, BytesMut};

/// Segments of this version have no carried entries, and are otherwise the same.
const FIRST_VERSION: u32 = 1;
pub(super) const FORMAT_VERSION: u32 = 2;
pub(super) const HEADER_BYTES: usize = 28;
const MAGIC: &[u8; 8] = b"AFDG-WAL";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    pub version: u32,
    /// Number of state records that follow. A segment with fewer was not written completely.
    pub states: u32,
    pub first_sequence: u64,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum BadHeader {
    /// Too short, or all zeros, as after a crash between creating the file and writing its header.
    Unwritten,
    Damaged(String),
    UnknownVersion(u32),
}

impl Header {
    pub fn encode(&self, out: &mut BytesMut) {
        let start = out.len();
        out.put_slice(MAGIC);
        out.put_u32_le(self.version);
        out.put_u32_le(self.states);
        out.put_u64_le(self.first_sequence);
        let checksum = crc32c::crc32c(&out[start..]);
        out.put_u32_le(checksum);
    }

    pub fn decode(segment: &Bytes) -> Result<Header, BadHeader> {
        if segment.len() < HEADER_BYTES || segment[..HEADER_BYTES].iter().all(|&byte| byte == 0) {
            return Err(BadHeader::Unwritten);
        }
        let mut from = segment.slice(MAGIC.len()..HEADER_BYTES);
        let mut read = || -> Result<(u32, u32, u64, u32), String> {
            Ok((number_u32(&mut from)?, number_u32(&mut from)?, number(&mut from)?, number_u32(&mut from)?))
        };
        let (version, states, first_sequence, checksum) = read().map_err(BadHeader::Damaged)?;
        if !segment.starts_with(MAGIC) {
            return Err(BadHeader::Damaged("this is no segment of a log".into()));
        }
        if crc32c::crc32c(&segment[..HEADER_BYTES - 4]) != checksum {
            return Err(BadHeader::Damaged("the checksum of the header does not match".into()));
        }
        if !(FIRST_VERSION..=FORMAT_VERSION).contains(&version) {
            return Err(BadHeader::UnknownVersion(version));
        }
        Ok(Header { version, states, first_sequence })
    }
}

pub(super) fn file_name(first_sequence: u64) -> String {
    format!("wal-{first_sequence:020}.log")
}

/// Returns the sequence number in a segment's file name, or `None` if `name` is not the name of a segment.
pub(crate) fn sequence_of(name: &str) -> Option<u64> {
    let sequence = name.strip_prefix("wal-")?.strip_suffix(".log")?.parse().ok()?;
    (file_name(sequence) == name).then_some(sequence)
}
