//! The encoding of values in the keys of an index. Replicas store these bytes, so the result for an item must never change.
//!
//! | value | bytes |
//! | --- | --- |
//! | null | `0x01` |
//! | boolean | `0x02`, 0 or 1 |
//! | number | `0x03`, the nearest float (8 bytes), the sign of the difference from it, and the difference (i128 BE) unless it is 0 |
//! | text | `0x04`, each of its first [`INDEXED_BYTES_MAX`] bytes plus 1, `0x00` |
//!
//! Values of one kind have the order of their bytes, and no encoding is the beginning of another one. Lists and maps are
//! not indexed, because only `!=` matches them.

use crate::{
    message_pack,
    number::{Exact, exact},
};
use afdg_types::indexes::INDEXED_BYTES_MAX;
use serde_json::Value;

const NULL: u8 = 0x01;
const BOOLEAN: u8 = 0x02;
const NUMBER: u8 = 0x03;
const TEXT: u8 = 0x04;

/// The signs of a number's difference from its nearest float.
const BELOW: u8 = 0;
const SAME: u8 = 1;
const ABOVE: u8 = 2;
/// Length of a number up to and including the sign of its difference.
const NUMBER_BYTES_MIN: usize = 10;

/// Returns the encoded values under which an index with these fields lists an item. Accepts any bytes.
///
/// An integer of more than 64 bits has two values, because conditions compare it both as a text and as a number.
pub fn indexed_values(fields: &[String], item: &[u8]) -> Vec<Vec<u8>> {
    let value = is_indexable(fields).then(|| message_pack::select(fields, item)).flatten();
    value.map_or_else(Vec::new, |value| {
        exact(&value).map(encode_number).into_iter().chain(encode_other(&value)).collect()
    })
}

/// Splits bytes into the encoded value with which they begin, and the rest.
pub fn split_value(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let length = match *bytes.first()? {
        NULL => 1,
        BOOLEAN => 2,
        NUMBER if *bytes.get(NUMBER_BYTES_MIN - 1)? == SAME => NUMBER_BYTES_MIN,
        NUMBER => NUMBER_BYTES_MIN + size_of::<i128>(),
        TEXT => bytes.iter().position(|byte| *byte == 0)? + 1,
        _ => return None,
    };
    bytes.split_at_checked(length)
}

/// Returns `false` for the field in which the JSON form of an unreadable item has its error. That text comes from a
/// library, so replicas with different programs could store different values.
pub(crate) fn is_indexable(fields: &[String]) -> bool {
    !matches!(fields, [field] if field == "unreadable")
}

pub(crate) fn encode_number((float, difference): Exact) -> Vec<u8> {
    const SIGN: u64 = 1 << 63;
    // -0.0 is not below 0.0, and gets the same bits.
    let bits = if float < 0.0 { !float.to_bits() } else { float.to_bits() | SIGN };
    let mut bytes = Vec::with_capacity(NUMBER_BYTES_MIN);
    bytes.push(NUMBER);
    bytes.extend(bits.to_be_bytes());
    if difference == 0 {
        bytes.push(SAME);
    } else {
        bytes.push(if difference < 0 { BELOW } else { ABOVE });
        bytes.extend(difference.to_be_bytes());
    }
    bytes
}

/// Encodes null, a boolean or a text.
pub(crate) fn encode_other(value: &Value) -> Option<Vec<u8>> {
    match value {
        Value::Null => Some(vec![NULL]),
        Value::Bool(value) => Some(vec![BOOLEAN, u8::from(*value)]),
        Value::String(text) => {
            // UTF-8 never contains 0xff.
            let raised = text.bytes().take(INDEXED_BYTES_MAX).map(|byte| byte + 1);
            Some([TEXT].into_iter().chain(raised).chain([0]).collect())
        }
        Value::Number(_) | Value::Array(_) | Value::Object(_) => None,
    }
}
