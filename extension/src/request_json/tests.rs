use super::*;
use std::sync::LazyLock;

const PROTO: &str = r#"
    syntax = "proto3";
    import "google/protobuf/any.proto";
    import "google/protobuf/struct.proto";
    import "google/protobuf/timestamp.proto";
    import "google/protobuf/wrappers.proto";
    message R {
      int64 cents = 1;
      uint64 big = 2;
      int32 small = 3;
      float single = 4;
      double real = 5;
      string note_text = 6;
      bytes data = 7;
      Kind kind = 8;
      repeated R parts = 9;
      repeated sint64 numbers = 10;
      map<int64, R> by_id = 11;
      map<bool, string> by_flag = 12;
      oneof payment { string card = 13; string cash = 14; }
      google.protobuf.Int64Value wrapped = 15;
      google.protobuf.Struct free = 16;
      google.protobuf.Any any = 17;
      google.protobuf.Timestamp at = 18;
    }
    enum Kind { NONE = 0; SOME = 1; }
"#;

static REQUEST: LazyLock<MessageDescriptor> = LazyLock::new(|| {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("r.proto"), PROTO).unwrap();
    let mut compiler = protox::Compiler::new([folder.path()]).unwrap();
    compiler.open_file("r.proto").unwrap().descriptor_pool().get_message_by_name("R").unwrap()
});

fn assert_refused(cases: &[(&str, &str)]) {
    for (json, expected) in cases {
        let error = parse(&Form::of(REQUEST.clone()), Dialect::Plain, json).expect_err(json).to_string();
        assert!(error.starts_with(expected), "{json}: {error}");
    }
}

#[test]
fn a_number_that_fits_is_read_as_written() {
    for (written, cents) in [
        ("500.0", 500),
        ("5e2", 500),
        ("-50000E-2", -500),
        ("-0.0", 0),
        ("\"500\"", 500),
        ("1e18", 10_i64.pow(18)),
        ("9007199254740993", (1 << 53) + 1),
        ("-9223372036854775808", i64::MIN),
    ] {
        // Digits, braces and quotes in a string must not be taken for the number.
        let json = format!(r#"{{"noteText": "1.5 \" {{ \\", "parts": [{{}}], "cents": {written}}}"#);
        let message = parse(&Form::of(REQUEST.clone()), Dialect::Plain, &json).unwrap();
        assert_eq!(message.get_field_by_name("cents").unwrap().as_i64(), Some(cents), "{written}");
    }
}

#[test]
fn valid_requests_are_converted_as_without_the_check() {
    for json in [
        r#"{"single": 3.14159265358979, "real": 0.1, "kind": 1, "data": "AQ==", "at": "2024-01-01T00:00:00Z"}"#,
        r#"{"single": 16777216, "real": 18446744073709552000, "big": 18446744073709551615}"#,
        r#"{"single": "-Infinity", "real": 1e23, "card": null, "cash": "c", "wrapped": 5.0, "parts": null}"#,
        r#"{"free": {"a": [1, null, {"a": true}]}, "byId": {"-1": {}}, "by_flag": {"true": ""}}"#,
        r#"{"any": {"cents": 5, "@type": "type.googleapis.com/R"}, "small": 7}"#,
        r#"{"any": {"@type": "type.googleapis.com/google.protobuf.Struct", "value": {"a": 1}}}"#,
    ] {
        let unchecked =
            DynamicMessage::deserialize(REQUEST.clone(), &mut serde_json::Deserializer::from_str(json));
        assert_eq!(
            parse(&Form::of(REQUEST.clone()), Dialect::Plain, json).unwrap().encode_to_vec(),
            unchecked.unwrap().encode_to_vec()
        );
    }
}

#[test]
fn a_number_that_would_change_is_refused() {
    assert_refused(&[
        (
            r#"{"cents":9007199254740993.0}"#,
            "field 'cents': 9007199254740993.0 would be rounded to 9007199254740992",
        ),
        (r#"{"cents":9.007199254740993e15}"#, "field 'cents': 9.007199254740993e15 would be rounded"),
        (
            r#"{"cents":5.0000000000000000001}"#,
            "field 'cents': '5.0000000000000000001' is not a whole number",
        ),
        (r#"{"cents":1e-99999999999}"#, "field 'cents': '1e-99999999999' is not a whole number"),
        (r#"{"cents":-9223372036854775809}"#, "field 'cents': -9223372036854775809 is not in the range"),
        (r#"{"cents":9223372036854775808.0}"#, "field 'cents': 9223372036854775808.0 is not in the range"),
        (r#"{"cents":"9007199254740993.0"}"#, "field 'cents': a whole number in quotes has only digits"),
        (r#"{"big":18446744073709551616}"#, "field 'big': 18446744073709551616 is not in the range"),
        (r#"{"small":2147483648}"#, "field 'small': 2147483648 is not in the range"),
        (r#"{"single":16777217}"#, "field 'single': 16777217 would be rounded to 16777216"),
        (r#"{"single":"1e39"}"#, "field 'single': 1e39 is out of the range of a float"),
        (r#"{"single":1e-60}"#, "field 'single': 1e-60 is out of the range of a float"),
        (r#"{"real":1e999}"#, "field 'real': number out of range"),
        (r#"{"real":-8747832031878802303}"#, "field 'real': -8747832031878802303 would be rounded"),
        (r#"{"wrapped":9007199254740993.0}"#, "field 'wrapped': 9007199254740993.0 would be rounded"),
        (r#"{"free":{"id":9007199254740993}}"#, "field 'free.id': 9007199254740993 would be rounded"),
        (r#"{"parts":[{},{"numbers":[1,1.5]}]}"#, "field 'parts[1].numbers[1]': '1.5' is not a whole"),
        (r#"{"byId":{"1.5":{}}}"#, "field 'byId.1.5': '1.5' is not a whole number"),
        (r#"{"any":{"cents":9007199254740993.0,"@type":"type.googleapis.com/R"}}"#, "field 'any.cents': 900"),
        (
            r#"{"any":{"@type":"type.googleapis.com/google.protobuf.FloatValue","value":16777217}}"#,
            "field 'any.value': 16777217 would be rounded",
        ),
    ]);
}

#[test]
fn a_field_that_is_given_twice_is_refused() {
    assert_refused(&[
        (r#"{"cents":5,"cents":700}"#, "field 'cents': it is given twice"),
        (r#"{"cents":null,"c\u0065nts":700}"#, "field 'cents': it is given twice"),
        (r#"{"noteText":"a","note_text":"b"}"#, "field 'note_text': it is given twice, first as 'noteText'"),
        (r#"{"byId":{"1":{},"01":{}}}"#, "field 'byId.01': it is given twice"),
        (r#"{"free":{"a":[{"b":1,"b":2}]}}"#, "field 'free.a[0].b': it is given twice"),
        (r#"{"card":"a","cash":"b"}"#, "field 'cash': 'card' is also given, but 'payment' allows only one"),
        (r#"{"any":{"@type":"a/R","@type":"a/R"}}"#, "field 'any.@type': it is given twice"),
    ]);
    assert!(
        check_untyped(r#"{"a":1,"a":2}"#)
            .unwrap_err()
            .to_string()
            .starts_with("field 'a': it is given twice")
    );
    check_untyped(r#"[{"a":9007199254740993},{"a":null}]"#).unwrap();
}

#[test]
fn every_error_names_its_field() {
    assert_refused(&[
        (r#"{"parts":[{"cent":1}]}"#, "field 'parts[0].cent': R has no such field"),
        (r#"{"parts":[{"kind":"MANY"}]}"#, "field 'parts[0].kind': unrecognized enum value"),
        (r#"{"byId":{"7":{"data":"!"}}}"#, "field 'byId.7.data': invalid base64"),
        (r#"{"byFlag":{"yes":""}}"#, "field 'byFlag.yes': the key must be true or false"),
        (r#"{"at":"today"}"#, "field 'at': invalid rfc3339 timestamp"),
        (r#"{"numbers":[null]}"#, "field 'numbers[0]': invalid type: null"),
        (r#"{"numbers":5}"#, "field 'numbers': invalid type: the number 5, expected a list"),
        (r#"{"noteText":'a'}"#, "field 'noteText': expected value"),
        ("{} {}", "trailing characters"),
    ]);
}

#[test]
fn a_request_beyond_a_limit_is_refused_with_a_short_message() {
    let large = format!(r#"{{"noteText":"{}"}}"#, "x".repeat(4 << 20));
    assert_refused(&[(&large, "field 'noteText': the encoded message exceeds the limit")]);
    let deep = parse(&Form::of(REQUEST.clone()), Dialect::Plain, &r#"{"parts":["#.repeat(10_000))
        .unwrap_err()
        .to_string();
    assert!(deep.ends_with("nested more than 127 levels deep") && deep.len() < 300, "{deep}");
}

#[test]
fn equal_requests_have_equal_bytes_whatever_maps_they_contain() {
    let entries = |value: &str| (0..20).map(|n| format!(r#""{n}":{value}"#)).collect::<Vec<_>>().join(",");
    let free = format!(r#""free":{{{}}}"#, entries("true"));
    let by_id = entries(&format!("{{{free}}}"));
    let json = format!(r#"{{"parts":[{{"cents":2}},{{"cents":1}}],"byId":{{{by_id}}}}}"#);
    let in_any = format!(r#"{{"any":{{"@type":"type.googleapis.com/R",{free}}}}}"#);
    for json in [&json, &in_any] {
        assert_eq!(
            encode(&Form::of(REQUEST.clone()), Dialect::Plain, json).unwrap(),
            encode(&Form::of(REQUEST.clone()), Dialect::Plain, json).unwrap()
        );
    }
    let encoded = encode(&Form::of(REQUEST.clone()), Dialect::Plain, &json).unwrap();
    let decoded = DynamicMessage::decode(REQUEST.clone(), encoded.as_slice()).unwrap();
    assert_eq!(decoded, parse(&Form::of(REQUEST.clone()), Dialect::Plain, &json).unwrap());
}
