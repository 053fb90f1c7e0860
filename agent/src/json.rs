//! Converts stored items to JSON, for people and tools without the author's types.

use crate::item::{Kind, Node};
use serde_json::{Number, Value};
use std::collections::BTreeSet;

/// Maximum nesting depth of an item that can be converted.
pub const JSON_DEPTH_MAX: usize = 64;

/// Converts an item from MessagePack to JSON.
///
/// Binary data becomes a list of numbers. NaN, infinity and integers that need more than 64 bits become text. A map key
/// that is not text becomes its JSON text. A map whose keys would then collide becomes a list of `[key, value]`.
///
/// Bytes that are not a valid item, or that are nested deeper than [`JSON_DEPTH_MAX`], become
/// `{"unreadable": reason, "bytes": count}`.
///
/// Replicas derive the entries of indexes from this form, so the result for a readable item must not change.
pub fn item_to_json(item: &[u8]) -> Value {
    match Node::parse(item, JSON_DEPTH_MAX) {
        Ok(root) => to_json(root),
        Err(reason) => serde_json::json!({ "unreadable": reason, "bytes": item.len() }),
    }
}

fn to_json(node: Node) -> Value {
    let of_float =
        |float: f64| Number::from_f64(float).map_or_else(|| float.to_string().into(), Value::Number);
    match node.kind {
        Kind::Nil => Value::Null,
        Kind::Bool(value) => value.into(),
        Kind::Unsigned(number) => number.into(),
        Kind::Signed(number) => number.into(),
        Kind::Wide(wide) => wide
            .signed()
            .ok()
            // A feature of serde_json allows larger numbers. Indexes must be equal with and without it.
            .filter(|number| (i128::from(i64::MIN)..=i128::from(u64::MAX)).contains(number))
            .and_then(Number::from_i128)
            .map_or_else(|| wide.to_string().into(), Value::Number),
        // By its shortest digits: a cast would turn 0.1 into 0.10000000149011612.
        Kind::F32(float) => of_float(float.to_string().parse().unwrap_or(float.into())),
        Kind::F64(float) => of_float(float),
        Kind::Text(text) => text.into(),
        Kind::Bytes(bytes) => bytes.into(),
        Kind::List(nodes) => nodes.into_iter().map(to_json).collect(),
        Kind::Map(entries) => {
            of_entries(entries.into_iter().map(|(key, value)| (to_json(key), to_json(value))).collect())
        }
        Kind::Extension(content) => to_json(*content),
    }
}

fn of_entries(entries: Vec<(Value, Value)>) -> Value {
    let name = |(key, _): &(Value, Value)| match key {
        Value::String(text) => Some(text.clone()),
        // Escapes double with each level of keys within keys.
        other => Some(other.to_string()).filter(|text| !text.contains('\\')),
    };
    let names: Vec<String> = entries.iter().filter_map(name).collect();
    match BTreeSet::from_iter(&names).len() == entries.len() {
        true => names.into_iter().zip(entries).map(|(name, (_, value))| (name, value)).collect(),
        false => entries.into_iter().map(|(key, value)| Value::Array(vec![key, value])).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::item_to_json;
    use serde::Serialize;
    use std::collections::BTreeMap;

    #[derive(Serialize)]
    enum Kind {
        Plain,
        Named { id: u64 },
    }

    fn shown(item: &(impl Serialize + ?Sized)) -> String {
        item_to_json(&crate::item::encode(item).unwrap()).to_string()
    }

    #[test]
    fn items_are_shown_without_their_type() {
        assert_eq!(shown(&(1, -2, "three", 4.5, None::<u8>, true)), r#"[1,-2,"three",4.5,null,true]"#);
        assert_eq!(shown(&[u64::MAX]), "[18446744073709551615]");
        assert_eq!(shown(&(Kind::Plain, Kind::Named { id: 7 })), r#"["Plain",{"Named":{"id":7}}]"#);
        assert_eq!(shown(&BTreeMap::from([(1, "a"), (2, "b")])), r#"{"1":"a","2":"b"}"#);
        assert_eq!(shown(&BTreeMap::from([((1, true), "a")])), r#"{"[1,true]":"a"}"#);
        assert_eq!(shown(&[f64::NAN, f64::INFINITY]), r#"["NaN","inf"]"#);
        assert_eq!(item_to_json(b"\xc4\x02\x01\xff").to_string(), "[1,255]");
        assert_eq!(item_to_json(b"\xd4\x05\x09").to_string(), "[5,[9]]");
        assert_eq!(item_to_json(b"\xa2\xff\xfe").to_string(), "[255,254]");
    }

    #[test]
    fn wide_integers_are_numbers_and_other_bytes_are_not() {
        assert_eq!(shown(&(5_i128, -5_i128, u128::from(u64::MAX))), "[5,-5,18446744073709551615]");
        for number in [i128::MIN, i128::MAX, -(10_i128.pow(30)), 10_i128.pow(37)] {
            assert_eq!(shown(&number), format!("\"{number}\""));
        }
        for number in [u128::MAX, 1 << 127, uuid::uuid!("00000000-0000-4000-8000-000000000001").as_u128()] {
            assert_eq!(shown(&number), format!("\"{number}\""));
        }
        for id in [uuid::Uuid::nil(), uuid::Uuid::max(), uuid::uuid!("67e55044-10b1-426f-9247-bb680e5fe0c8")]
        {
            let list = serde_json::to_string(id.as_bytes()).unwrap();
            assert_eq!(
                (shown(&id), shown(&bytes::Bytes::copy_from_slice(id.as_bytes()))),
                (list.clone(), list)
            );
        }
        let without_notes = rmp_serde::to_vec_named(&(-7_i128, 10_u128.pow(30))).unwrap();
        assert_eq!(item_to_json(&without_notes).to_string(), r#"[-7,"1000000000000000000000000000000"]"#);
    }

    #[test]
    fn floats_keep_their_digits_and_maps_their_entries() {
        assert_eq!(shown(&(0.1_f32, 19.99_f32, f32::NEG_INFINITY)), r#"[0.1,19.99,"-inf"]"#);
        let colliding = BTreeMap::from([(None, 1), (Some("null"), 2)]);
        assert_eq!(shown(&colliding), r#"[[null,1],["null",2]]"#);
        let keys_in_keys = [[0x81; 60].as_slice(), &[0xa0; 61]].concat();
        assert!(item_to_json(&keys_in_keys).to_string().len() < 1_000);
    }

    #[test]
    fn bytes_that_are_no_item_say_so() {
        let deep = [[0x91; 100].as_slice(), &[0xc0]].concat();
        let long = [0xdd, 0xff, 0xff, 0xff, 0xff, 0xc0];
        for bytes in [&b""[..], b"\xc1", b"\xc0\xc0", b"\x92\x01", &deep, &long] {
            let shown = item_to_json(bytes);
            assert_eq!(shown["bytes"], bytes.len(), "{shown}");
            assert!(shown["unreadable"].is_string(), "{shown}");
        }
    }

    #[test]
    fn no_bytes_make_it_panic() {
        for first in 0..=u8::MAX {
            for second in 0..=u8::MAX {
                item_to_json(&[first, second]);
                item_to_json(&[first, second, 0xff, 0x00, 0x91, 0xa1, 0x7f]);
            }
        }
    }
}
