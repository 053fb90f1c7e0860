//! Insertion of the agent's key into a request, for callers that give the agent outside of the request.

use crate::wire;
use bytes::{Bytes, BytesMut};

/// Upper bound for the tag and the length of a field.
const FIELD_BYTES_MAX: usize = 16;

/// Returns the request with the key in field `number`, which must be absent or empty in `request`.
///
/// The field is inserted before the fields with greater numbers, where encoders put it. So the request has
/// the same bytes as one in which the caller has set the key.
pub fn put(request: &[u8], number: u32, key: &str) -> Bytes {
    let (before, after) = request.split_at(place_of(request, number).unwrap_or(request.len()));
    let mut message = BytesMut::with_capacity(request.len() + key.len() + FIELD_BYTES_MAX);
    message.extend_from_slice(before);
    wire::put_bytes_field(&mut message, number, key.as_bytes());
    message.extend_from_slice(after);
    message.freeze()
}

/// Returns the position of the first field with a greater number. `None` means that the key has to be
/// appended: there is no such field, or an empty key follows it, and the last occurrence of a field counts.
fn place_of(request: &[u8], number: u32) -> Option<usize> {
    let (mut at, mut place) = (0, None);
    for field in wire::fields(request) {
        // Malformed requests are refused later, by the handler.
        let field = field.ok()?;
        if field.number > number {
            place.get_or_insert(at);
        } else if field.number == number && place.is_some() {
            return None;
        }
        at += field.encoded.len();
    }
    place
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_stands_where_a_caller_puts_it() {
        assert_eq!(put(b"", 1, "ann"), b"\x0a\x03ann"[..]);
        assert_eq!(put(b"\x10\x05", 1, "ann"), b"\x0a\x03ann\x10\x05"[..], "before field 2");
        assert_eq!(put(b"\x08\x01\x18\x05", 2, "ann"), b"\x08\x01\x12\x03ann\x18\x05"[..], "between 1 and 3");
        assert_eq!(put(b"\x08\x01", 2, "ann"), b"\x08\x01\x12\x03ann"[..], "behind 1");
        assert_eq!(
            put(b"\x0a\x00\x10\x05", 1, "ann"),
            b"\x0a\x00\x0a\x03ann\x10\x05"[..],
            "behind an empty one"
        );
    }

    #[test]
    fn it_is_the_last_one_in_what_is_in_no_order_or_no_message() {
        assert_eq!(put(b"\x10\x05\x0a\x00", 1, "ann"), b"\x10\x05\x0a\x00\x0a\x03ann"[..]);
        assert_eq!(put(b"\x10\x05\x12\x09x", 1, "ann"), b"\x10\x05\x12\x09x\x0a\x03ann"[..]);
    }
}
