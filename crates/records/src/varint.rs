//! Signed integers of variable length, in protobuf's zigzag encoding, and bytes with such a length.

use crate::BatchError;
use bytes::{Buf, BufMut};

const SHORT: BatchError = BatchError::Malformed("a record ends too early");

pub(crate) fn put(out: &mut Vec<u8>, value: i64) {
    let mut rest = ((value << 1) ^ (value >> 63)) as u64;
    while rest >= 0x80 {
        out.put_u8(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.put_u8(rest as u8);
}

pub(crate) fn take(input: &mut &[u8]) -> Result<i64, BatchError> {
    take_within(input, 10)
}

/// Takes a number that other readers of the format limit to 32 bits, and so to five bytes.
pub(crate) fn take_short(input: &mut &[u8]) -> Result<i64, BatchError> {
    take_within(input, 5)
}

fn take_within(input: &mut &[u8], bytes_max: u32) -> Result<i64, BatchError> {
    let mut value = 0;
    for place in 0..bytes_max {
        let byte = input.try_get_u8().map_err(|_| SHORT)?;
        value |= u64::from(byte & 0x7f) << (7 * place);
        if byte < 0x80 {
            return Ok((value >> 1) as i64 ^ -((value & 1) as i64));
        }
    }
    Err(BatchError::Malformed("a number is too long"))
}

pub(crate) fn put_bytes(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    put(out, bytes.map_or(-1, |bytes| bytes.len() as i64));
    out.put_slice(bytes.unwrap_or_default());
}

pub(crate) fn take_bytes<'a>(input: &mut &'a [u8]) -> Result<Option<&'a [u8]>, BatchError> {
    match take_short(input)? {
        -1 => Ok(None),
        length => {
            usize::try_from(length).ok().and_then(|length| input.split_off(..length)).map(Some).ok_or(SHORT)
        }
    }
}
