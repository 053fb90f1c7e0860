//! Properties of a request's key that must hold for any input. Used by property tests and fuzzers
//! (`tests/grid/decoders.rs`, `tests/fuzz`).

use crate::grpc::key_field;

/// Checks that a key inserted into a valid request is found there, and that all other bytes stay the same.
pub fn key_in_request(data: &[u8]) {
    let found = key_field::find(data, 1);
    let with_key = afdg_proto::key_field::put(data, 1, "alice");
    let key = b"\x0a\x05alice";
    let is_put_at =
        |at: usize| with_key[..at] == data[..at] && with_key[at..].strip_prefix(key) == Some(&data[at..]);
    assert_eq!(with_key.len(), data.len() + key.len());
    assert!((0..=data.len()).any(is_put_at));
    if found.is_ok() {
        assert_eq!(key_field::find(&with_key, 1), Ok(Some("alice")));
    }
}

pub fn requests() -> Vec<Vec<u8>> {
    // Field 1 is a string, 2 a varint, 3 a group, 4 a 64-bit and 5 a 32-bit value.
    vec![
        b"\x0a\x05alice\x10\x96\x01\x1b\x08\x01\x1c\x21\x01\x02\x03\x04\x05\x06\x07\x08\x2d\x01\x02\x03\x04"
            .to_vec(),
    ]
}
