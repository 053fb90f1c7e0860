//! Stored items, as they pass to and from workers.

use afdg_agent::host::TurnFailure;
use afdg_worker_api::wire::{Reader, Token, WireError, Writer};
use bytes::Bytes;

/// Returns an item without the notes that Rust may store after its value. Other bytes are left for the SDK to refuse.
pub(crate) fn first_value(item: &[u8]) -> &[u8] {
    Reader::new(item).value().unwrap_or(item)
}

/// Copies a payload out of its frame, provided that all languages can read it.
pub(crate) fn storable(payload: &[u8]) -> Result<Bytes, TurnFailure> {
    let checked = check(payload).map(|()| Bytes::copy_from_slice(payload));
    checked.map_err(|error| TurnFailure::ItemUnwritable(format!("a value can't be stored: {error}")))
}

fn check(payload: &[u8]) -> Result<(), WireError> {
    if Reader::new(payload).value()?.len() < payload.len() {
        return Err(WireError("further bytes follow it".to_owned()));
    }
    let mut tokens = Reader::new(payload);
    while !tokens.rest().is_empty() {
        if let token @ Token::Extension = tokens.token()? {
            return Err(token.unexpected("plain MessagePack"));
        }
    }
    Ok(())
}

/// Returns the item of a named promise with this value.
pub(crate) fn settled(value: &[u8]) -> Vec<u8> {
    let mut item = Writer::default();
    item.map(1).text("value").raw(value);
    item.0
}

/// Returns the value in the item of a named promise. An imported item may have another form.
pub(crate) fn settled_value(item: &[u8]) -> Result<&[u8], WireError> {
    let mut item = Reader::new(item);
    match (item.map()?, item.text()?) {
        (1, "value") => item.value(),
        _ => Err(WireError("expected a map with the single key 'value'".to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workers_get_no_notes_and_store_only_plain_values() {
        let with_notes = afdg_agent::item::encode(&Some(None::<u8>)).unwrap();
        assert!(with_notes.len() > 1);
        assert_eq!(first_value(&with_notes), b"\xc0");
        assert_eq!(storable(b"\x92\x01\xa1a").unwrap(), &b"\x92\x01\xa1a"[..]);
        for invalid in [&b""[..], b"\x92\x01", b"\x01\x02", b"\x91\xd6\xff\0\0\0\0"] {
            assert!(matches!(storable(invalid), Err(TurnFailure::ItemUnwritable(_))), "{invalid:?}");
        }
        assert_eq!(settled_value(&settled(b"\x05")), Ok(&b"\x05"[..]));
    }
}
