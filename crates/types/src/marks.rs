//! *Marks* distinguish an empty or null field from an absent one. Protobuf encodes both as no bytes.
//!
//! They are texts in the field [`FIELD`] of the outermost message. `profile.roles` says that this field was given although
//! it has no content, and `-profile.roles` that it was left out. Programs that don't know marks skip that field.

use std::borrow::Cow;

/// The number of the field with the marks. It is the last one below protobuf's own range.
pub const FIELD: u32 = 18_999;
/// Begins the mark of a field that was left out.
pub const LEFT_OUT: char = '-';

const LENGTH_DELIMITED: u64 = 2;
const TAG: u64 = (FIELD as u64) << 3 | LENGTH_DELIMITED;

/// Returns the marks of an encoded message.
pub fn of(message: &[u8]) -> impl Iterator<Item = &str> {
    fields(message).filter(|field| field.tag == TAG).filter_map(|field| str::from_utf8(field.content).ok())
}

/// Appends a mark to an encoded message.
pub fn append(message: &mut Vec<u8>, mark: &str) {
    for mut number in [TAG, mark.len() as u64] {
        while number >= 0x80 {
            message.push(number as u8 | 0x80);
            number >>= 7;
        }
        message.push(number as u8);
    }
    message.extend_from_slice(mark.as_bytes());
}

/// Returns a message without its marks.
///
/// Digests of requests ignore marks. So a request that was first made by a program without marks can be repeated.
pub fn without(message: &[u8]) -> Cow<'_, [u8]> {
    if fields(message).all(|field| field.tag != TAG) {
        return Cow::Borrowed(message);
    }
    let (mut kept, mut read) = (Vec::with_capacity(message.len()), 0);
    for Field { tag, whole, .. } in fields(message) {
        read += whole.len();
        kept.extend_from_slice(if tag == TAG { &[] } else { whole });
    }
    kept.extend_from_slice(&message[read..]);
    Cow::Owned(kept)
}

/// Appends a field's name, an index or a map's key to a path. Returns the path's length before that.
pub fn enter(path: &mut String, step: impl std::fmt::Display) -> usize {
    let (before, step) = (path.len(), step.to_string());
    path.push_str(if path.is_empty() { "" } else { "." });
    for character in step.chars() {
        path.extend(matches!(character, '.' | '\\').then_some('\\'));
        path.push(character);
    }
    before
}

struct Field<'a> {
    tag: u64,
    /// Empty unless the field has a length.
    content: &'a [u8],
    whole: &'a [u8],
}

/// Returns the fields of a message, up to a group or malformed bytes.
fn fields(mut rest: &[u8]) -> impl Iterator<Item = Field<'_>> {
    std::iter::from_fn(move || {
        let mut after = rest;
        let tag = take_number(&mut after)?;
        let length = match tag & 7 {
            0 => take_number(&mut after).map(|_| 0)?,
            1 => 8,
            LENGTH_DELIMITED => usize::try_from(take_number(&mut after)?).ok()?,
            5 => 4,
            _ => return None,
        };
        let (content, after) = after.split_at_checked(length)?;
        let whole = &rest[..rest.len() - after.len()];
        rest = after;
        Some(Field { tag, content: if tag & 7 == LENGTH_DELIMITED { content } else { &[] }, whole })
    })
}

fn take_number(bytes: &mut &[u8]) -> Option<u64> {
    let last = bytes.iter().take(10).position(|byte| *byte < 0x80)?;
    let (taken, rest) = bytes.split_at(last + 1);
    *bytes = rest;
    Some(taken.iter().rfold(0, |number, byte| number << 7 | u64::from(byte & 0x7f)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_are_found_and_removed_only_in_the_outermost_message() {
        let mut inner = Vec::new();
        append(&mut inner, "a");
        assert_eq!(inner, b"\xba\xa3\x09\x01a");
        let plain = [b"\x08\x96\x01\x12\x05", &inner[..]].concat();
        assert!(matches!(without(&plain), Cow::Borrowed(_)));
        let (mut marked, long) = (plain.clone(), "x".repeat(200));
        append(&mut marked, &long);
        append(&mut marked, "-b");
        marked.extend(b"\x1d1234\x22\x09cut");
        assert_eq!(of(&marked).collect::<Vec<_>>(), [long.as_str(), "-b"]);
        assert_eq!(without(&marked), [&plain[..], b"\x1d1234\x22\x09cut"].concat());
    }

    #[test]
    fn a_key_with_a_dot_is_one_step() {
        let mut path = "names".to_owned();
        assert_eq!((enter(&mut path, r"a.b\"), path.as_str()), (5, r"names.a\.b\\"));
    }
}
