//! Follows a path in the bytes of an item, so that an indexed update builds no tree of it.
//!
//! The format is described in <https://github.com/msgpack/msgpack/blob/master/spec.md>.

use crate::path;
use afdg_agent::inspect::item_to_json;
use serde_json::Value;

/// The beginning of a MessagePack value. The elements of a list or a map follow it.
enum Token<'a> {
    /// Nil, a boolean or a number.
    Scalar,
    /// Counts as bytes unless it is valid UTF-8.
    Text(&'a [u8]),
    Bytes(&'a [u8]),
    Extension,
    List(usize),
    Map(usize),
}

enum Found {
    Value(Value),
    /// Only the JSON form of the whole item tells the value.
    Unclear,
}

/// Returns the value at `fields` in the JSON form of the item. May return `None` for a list or an object.
///
/// Usually reads only up to the value. So it may also return one for an item that is malformed or ambiguous further on.
pub(crate) fn select(fields: &[String], item: &[u8]) -> Option<Value> {
    // The JSON form of an unreadable item has this field too.
    let is_ambiguous = matches!(fields, [field] if field == "bytes");
    let found = if is_ambiguous { Found::Unclear } else { find(fields, item)? };
    match found {
        Found::Value(value) => Some(value),
        Found::Unclear => path::select(fields, item_to_json(item)),
    }
}

fn find(fields: &[String], item: &[u8]) -> Option<Found> {
    let mut rest = item;
    for field in fields {
        match (take(&mut rest)?, field.parse::<usize>()) {
            (Token::List(count), Ok(position)) if position < count => skip(&mut rest, position)?,
            (Token::Map(count), Err(_)) => {
                if !enter_field(&mut rest, count, field)? {
                    return Some(Found::Unclear);
                }
            }
            // In JSON, all of these can be lists.
            (Token::Map(_) | Token::Text(_) | Token::Bytes(_) | Token::Extension, Ok(_)) => {
                return Some(Found::Unclear);
            }
            _ => return None,
        }
    }
    let start = rest;
    let token = take(&mut rest)?;
    if let Token::Text(bytes) = token
        && let Ok(text) = str::from_utf8(bytes)
    {
        return Some(Found::Value(text.into()));
    }
    match token {
        Token::Scalar => {}
        // These bytes may be a 128-bit integer. The item's notes can decide that.
        Token::Text(bytes) | Token::Bytes(bytes) if bytes.len() == size_of::<u128>() => {
            let mut notes = item;
            skip(&mut notes, 1)?;
            if !notes.is_empty() {
                return Some(Found::Unclear);
            }
        }
        Token::Text(_) | Token::Bytes(_) | Token::Extension | Token::List(_) | Token::Map(_) => return None,
    }
    Some(Found::Value(item_to_json(&start[..start.len() - rest.len()])))
}

/// Advances to the value of a field, in a map of `count` entries. Returns `false` at a key that is no text, and `None` if
/// the map lacks the field.
fn enter_field(rest: &mut &[u8], count: usize, field: &str) -> Option<bool> {
    for _ in 0..count {
        match take(rest)? {
            Token::Text(key) if key == field.as_bytes() => return Some(true),
            Token::Text(key) if str::from_utf8(key).is_ok() => skip(rest, 1)?,
            _ => return Some(false),
        }
    }
    None
}

/// Removes `count` whole values. Uses no recursion, so their depth needs no limit.
fn skip(rest: &mut &[u8], mut count: usize) -> Option<()> {
    while count > 0 {
        let elements = match take(rest)? {
            Token::List(elements) => elements,
            Token::Map(entries) => entries.saturating_mul(2),
            Token::Scalar | Token::Text(_) | Token::Bytes(_) | Token::Extension => 0,
        };
        count = (count - 1).saturating_add(elements);
    }
    Some(())
}

fn take<'a>(rest: &mut &'a [u8]) -> Option<Token<'a>> {
    let marker = take_bytes(rest, 1)?[0];
    Some(match marker {
        0x00..=0x7f | 0xc0 | 0xc2 | 0xc3 | 0xe0..=0xff => Token::Scalar,
        0x80..=0x8f => Token::Map(usize::from(marker - 0x80)),
        0x90..=0x9f => Token::List(usize::from(marker - 0x90)),
        0xa0..=0xbf => Token::Text(take_bytes(rest, usize::from(marker - 0xa0))?),
        0xc1 => return None,
        0xc4..=0xc6 => Token::Bytes(take_with_length(rest, 1 << (marker - 0xc4))?),
        0xc7..=0xc9 => {
            let length = take_length(rest, 1 << (marker - 0xc7))?;
            take_bytes(rest, length.saturating_add(1)).map(|_| Token::Extension)?
        }
        // The lowest two bits give the size of floats and of integers.
        0xca..=0xd3 => take_bytes(rest, 1 << (marker & 3)).map(|_| Token::Scalar)?,
        0xd4..=0xd8 => take_bytes(rest, 1 + (1 << (marker - 0xd4))).map(|_| Token::Extension)?,
        0xd9..=0xdb => Token::Text(take_with_length(rest, 1 << (marker - 0xd9))?),
        0xdc | 0xdd => Token::List(take_length(rest, 2 << (marker - 0xdc))?),
        0xde | 0xdf => Token::Map(take_length(rest, 2 << (marker - 0xde))?),
    })
}

fn take_with_length<'a>(rest: &mut &'a [u8], length_bytes: usize) -> Option<&'a [u8]> {
    let length = take_length(rest, length_bytes)?;
    take_bytes(rest, length)
}

fn take_length(rest: &mut &[u8], bytes: usize) -> Option<usize> {
    Some(take_bytes(rest, bytes)?.iter().fold(0, |length, byte| (length << 8) | usize::from(*byte)))
}

fn take_bytes<'a>(rest: &mut &'a [u8], count: usize) -> Option<&'a [u8]> {
    let (taken, after) = rest.split_at_checked(count)?;
    *rest = after;
    Some(taken)
}
