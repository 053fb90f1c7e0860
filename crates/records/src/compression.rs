//! Decompresses the records of a batch. Only clients compress.

use crate::BatchError;
use bytes::{Buf, Bytes};
use std::io::Read;

/// Maximum size of a batch's records after decompression.
pub const UNCOMPRESSED_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The number of LZ4 in the attributes of a batch.
pub(crate) const LZ4: u16 = 3;

const TOO_LARGE: BatchError =
    BatchError::TooLarge { what: "the decompressed batch", bytes_max: UNCOMPRESSED_BYTES_MAX };
pub(crate) const DAMAGED: BatchError = BatchError::Malformed("its records can't be decompressed");
/// Begins the framing of the Java library `snappy-java`. Two version numbers of four bytes follow.
const XERIAL_MAGIC: &[u8] = b"\x82SNAPPY\0";
/// Upper bound of the factor by which Snappy compresses: a copy of 64 bytes takes 3.
const SNAPPY_RATIO_MAX: usize = 22;

pub(crate) fn decompress(codec: u16, body: Bytes) -> Result<Bytes, BatchError> {
    match codec {
        0 => Ok(body),
        1 => decompress_gzip(&body),
        2 => decompress_snappy(&body),
        LZ4 => decompress_lz4(&body),
        4 => read_all(zstd::Decoder::with_buffer(&body[..]).map_err(|_| DAMAGED)?),
        unknown => Err(BatchError::Compression(unknown)),
    }
}

fn read_all(decoder: impl Read) -> Result<Bytes, BatchError> {
    let mut out = Vec::new();
    decoder.take(UNCOMPRESSED_BYTES_MAX as u64 + 1).read_to_end(&mut out).map_err(|_| DAMAGED)?;
    if out.len() > UNCOMPRESSED_BYTES_MAX { Err(TOO_LARGE) } else { Ok(out.into()) }
}

/// Accepts exactly one member, because not all consumers read further ones.
fn decompress_gzip(mut body: &[u8]) -> Result<Bytes, BatchError> {
    let out = read_all(flate2::bufread::GzDecoder::new(&mut body))?;
    body.is_empty().then_some(out).ok_or(DAMAGED)
}

/// Accepts exactly one complete frame.
fn decompress_lz4(mut body: &[u8]) -> Result<Bytes, BatchError> {
    let out = read_all(lz4_flex::frame::FrameDecoder::new(&mut body))?;
    body.is_empty().then_some(out).ok_or(DAMAGED)
}

fn decompress_snappy(body: &[u8]) -> Result<Bytes, BatchError> {
    let mut out = Vec::new();
    let Some(framed) = body.strip_prefix(XERIAL_MAGIC) else {
        return append_snappy_block(body, &mut out).map(|()| out.into());
    };
    let mut blocks = framed.get(8..).ok_or(DAMAGED)?;
    while !blocks.is_empty() {
        let length = blocks.try_get_u32().map_err(|_| DAMAGED)?;
        append_snappy_block(blocks.split_off(..length as usize).ok_or(DAMAGED)?, &mut out)?;
    }
    Ok(out.into())
}

fn append_snappy_block(block: &[u8], out: &mut Vec<u8>) -> Result<(), BatchError> {
    let length =
        snap::raw::decompress_len(block).ok().filter(|length| *length <= block.len() * SNAPPY_RATIO_MAX);
    let (start, length) = (out.len(), length.ok_or(DAMAGED)?);
    if start + length > UNCOMPRESSED_BYTES_MAX {
        return Err(TOO_LARGE);
    }
    out.resize(start + length, 0);
    snap::raw::Decoder::new().decompress(block, &mut out[start..]).map(drop).map_err(|_| DAMAGED)
}
