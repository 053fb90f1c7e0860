//! Items and lines as JSON, and the checks that need no grid.

use super::{
    item::Item,
    line::Line,
    objects::{LINE_BYTES_MAX, Objects},
    parse::parse,
};
use afdg_agent::item::encode;
use afdg_types::import::{Import, ImportMode};
use bytes::Bytes;
use serde::Serialize;
use std::{
    collections::BTreeMap,
    io::{self, Read},
    net::IpAddr,
};

fn check_lines(input: impl Read) -> Result<u64, crate::Error> {
    super::check_lines(input, LINE_BYTES_MAX)
}

fn line(key: &str, items: &str) -> String {
    format!(r#"{{"agent":"t.T/{key}","entities":{{"e":[{items}]}}}}"#)
}

/// Returns the messages that import a file.
fn messages(text: &[u8]) -> Vec<Import> {
    let mut objects = Objects::new(text, LINE_BYTES_MAX);
    let parsed = std::iter::from_fn(|| Some(parse(&objects.next().unwrap()?, ImportMode::Replace).unwrap()));
    parsed.flat_map(|parsed| parsed.messages).map(|message| Import::decode(&message).unwrap()).collect()
}

/// Returns the JSON of an item, which an import must turn into the same bytes.
fn exported_bytes(item: Vec<u8>) -> String {
    let text = serde_json::to_string(&Item(item.clone().into())).unwrap();
    assert_eq!(messages(line("a", &text).as_bytes())[0].entities[0].1, [item], "{text}");
    text
}

fn exported(value: impl Serialize) -> String {
    exported_bytes(encode(&value).unwrap())
}

#[test]
fn every_item_keeps_its_bytes_and_common_ones_are_readable() {
    let plain = (u64::MAX, i64::MIN, 0.1, 2.0, 1e300, 2_f64.powi(60), (), "\n\"]}1e999");
    assert_eq!(
        exported(plain).replace("e+", "e"),
        r#"[18446744073709551615,-9223372036854775808,0.1,2.0,1e300,1.152921504606847e18,null,"\n\"]}1e999"]"#
    );
    assert_eq!(exported(IpAddr::from([1, 2, 3, 4])), r#"{"V4":[1,2,3,4]}"#);
    assert_eq!(exported(-5_i128), r#"{"$i128":"-5"}"#);
    assert_eq!(exported([u128::MAX]), format!(r#"[{{"$u128":"{}"}}]"#, u128::MAX));
    for text in [
        exported(Bytes::from_static(&[0; 16])),
        exported(f64::NAN),
        exported(0.1_f32),
        exported(Some(None::<u8>)),
        exported(BTreeMap::from([(1, "a")])),
        exported(BTreeMap::from([("$msgpack", "AQ==")])),
        exported(BTreeMap::from([("$i128", "1")])),
        exported_bytes([[0x91; 200].as_slice(), &[0xc0]].concat()),
    ] {
        assert!(text.starts_with(r#"{"$msgpack":"#), "{text}");
    }
    for _ in 0..2_000 {
        exported(f64::from_bits(rand::random()));
    }
}

#[test]
fn a_file_is_read_as_editors_and_tools_save_it() {
    let clean = format!("{}\n{}\n", line("ü", "1"), line("b", "0.1"));
    let utf16 = format!("\u{feff}{}", clean.replace('\n', "\r\n"));
    for variant in [
        format!("\u{feff}\n{}", clean.replace('\n', "\r\n \r\n")).into_bytes(),
        clean.replace('\n', "\n\u{feff}").into_bytes(),
        clean.replace('\n', "\r").into_bytes(),
        clean.replace('\n', " ").into_bytes(),
        clean.replace('{', "{\n  ").replace(']', "\n\n]").into_bytes(),
        clean.replace("0.1", "0.10000000000000001").into_bytes(),
        utf16.encode_utf16().flat_map(u16::to_le_bytes).collect(),
    ] {
        assert_eq!(messages(&variant), messages(clean.as_bytes()));
        assert_eq!(check_lines(variant.as_slice()).unwrap(), 2);
    }
}

#[test]
fn a_wrong_line_is_named_with_the_cause() {
    let schedule = |when: &str| {
        let rest = r#""missed":"Once","to":"t.T/b","method":"M","request":"""#;
        format!(r#"{{"agent":"t.T/b","schedules":{{"s":{{"when":{{"timing":{{"Every":{when},{rest}}}}}}}"#)
    };
    assert_eq!(check_lines(schedule(r#"{"period_ms":6e4}}}"#).as_bytes()).unwrap(), 1);
    for (wrong, cause) in [
        (line("a", "1"), "two lines for t.T/a; the first is line 1"),
        (line("b", r#"{"x":{"n":1,"n":2}}"#), "entity 'e': duplicate field `n`"),
        (line("b", r#"1],"e":[2"#), "duplicate entity 'e'"),
        (r#"{"agent":"t.T/b","agent":"t.T/c"}"#.to_owned(), "duplicate field `agent`"),
        (r#"{"agent":"t.T/b","entitys":{}}"#.to_owned(), "unknown field `entitys`"),
        (r#"{"agent":"t.T/b","entities":{"e":5}}"#.to_owned(), "needs brackets"),
        (r#"{"agent":"t.T/b","continues":true}"#.to_owned(), "does not follow"),
        (r#"{"agent":"t.T/b","entities":{"#.to_owned(), "cut off"),
        ("agent,balance".to_owned(), "one JSON object per line"),
        (line("b", "1,"), "invalid JSON at column"),
        (line("b", "9007199254740993.0"), "9007199254740993.0 would be rounded"),
        (line("b", "18446744073709551617"), "$i128"),
        (line("b", "500.00000000000000001"), "would be rounded"),
        (line("b", "1e-400"), "would be rounded"),
        (line("b", "1e400"), "would be rounded"),
        (line("b", &"[".repeat(100_000)), "recursion limit exceeded"),
        (line("b", &format!("\"{}\"", "x".repeat(1 << 20))), "at most 1048576"),
        (schedule(r#"{"period_ms":1}}}"#), "schedule 's': a schedule's period"),
        (schedule(r#"{"period_ms":60000}},"untill_ms":1}"#), "untill_ms"),
    ] {
        let file = format!("{}\n\n{wrong}\n{}\n", line("a", "1"), line("z", "1"));
        let error = check_lines(file.as_bytes()).unwrap_err().to_string();
        assert!(error.starts_with("line 3: ") && error.contains(cause), "{cause}: {error}");
    }
}

#[test]
fn invalid_text_is_refused_and_never_replaced() {
    let replaced = line("a", "\"\u{fffd}\"");
    assert_eq!(check_lines(replaced.as_bytes()).unwrap(), 1);
    let half_a_pair = |unit| if unit == 0xFFFD { 0xD83D } else { unit };
    for file in [
        b"\xEF\xBB\xBF\n{\"agent\":\"t.T/Zo\xEB\"}".to_vec(),
        format!("\u{feff}\n{replaced}").encode_utf16().map(half_a_pair).flat_map(u16::to_le_bytes).collect(),
        format!("\n{}", line("a", "1")).encode_utf16().flat_map(u16::to_le_bytes).collect(),
    ] {
        let error = check_lines(file.as_slice()).unwrap_err().to_string();
        assert!(error.starts_with("line 2: it is not UTF-8 text"), "{error}");
    }
}

#[test]
fn an_object_beyond_the_limit_is_refused_on_one_line_or_on_many() {
    let error = check_lines(b"{\"agent\":\"".chain(io::repeat(b'x'))).unwrap_err();
    assert!(error.to_string().starts_with("line 1: the agent has more than 16777216 bytes"), "{error}");
    let long = line("a", &["1"; 100].join(",\n"));
    assert!(super::check_lines(long.as_bytes(), 200).unwrap_err().to_string().contains("--line-mib-max"));
    assert_eq!(super::check_lines(long.as_bytes(), 400).unwrap(), 1);
}

#[test]
fn an_agent_that_needs_several_lines_is_replaced_once() {
    let mut whole = Line::new("t.T/a".parse().unwrap());
    let items = Vec::from_iter((0..5).map(|number| Bytes::from(vec![number])));
    whole.entities.insert("e".to_owned(), items.iter().cloned().map(Item).collect());
    let mut file = Vec::new();
    whole.split(4).into_iter().for_each(|part| part.write(&mut file).unwrap());
    assert_eq!(check_lines(file.as_slice()).unwrap(), 1);
    let (modes, read): (Vec<_>, Vec<_>) =
        messages(&file).into_iter().map(|mut message| (message.mode, message.entities.remove(0).1)).unzip();
    assert_eq!(modes, [ImportMode::Replace, ImportMode::Append, ImportMode::Append]);
    assert_eq!(read.concat(), items);
}
