//! Compares the conversions with `prost-reflect`, and feeds them bad input.

use super::*;
use crate::{
    bind::tests::protos,
    wire::{Reader, Token, Writer},
};
use prost::Message;
use prost_reflect::DynamicMessage;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const HEAD: &str = r#"syntax = "proto3"; package t; import "afdg/options.proto";
    import "google/protobuf/timestamp.proto"; import "google/protobuf/struct.proto";
    import "google/protobuf/wrappers.proto"; import "google/protobuf/empty.proto";
    enum Color { option allow_alias = true; NONE = 0; RED = 1; CRIMSON = 1; DARK = -2; }
    message Inner { int64 a = 1; repeated string b = 2; }"#;

struct Case {
    codec: Codec,
    message: MessageDescriptor,
}

impl Case {
    /// Binds the message `t.M`. Shape 0 has `fields`, shape 1 fits `Inner`, and shape 2 is empty.
    fn new(body: &str, fields: Value) -> Self {
        Self::of_file(&format!("{HEAD} message M {{ {body} }}"), fields)
    }

    fn of_file(text: &str, fields: Value) -> Self {
        let inner = json!([{"name": "a", "type": "int"}, {"name": "b", "type": {"list": "string"}}]);
        let shapes = json!([{"fields": fields}, {"fields": inner}, {}]);
        let shapes: Vec<MessageShape> = serde_json::from_value(shapes).unwrap();
        let message = protos(&[("t.proto", text)]).pool().get_message_by_name("t.M").unwrap();
        Self { codec: Codec::new(&shapes, 0, &message).unwrap(), message }
    }

    /// A message with the single field `x`.
    fn single(proto: &str, kind: Value) -> Self {
        Self::new(&format!("{proto} x = 1;"), json!([{"name": "x", "type": kind}]))
    }

    fn encode(&self, payload: Value) -> Result<Vec<u8>, String> {
        self.codec.to_protobuf(&pack(&payload), None)
    }

    fn decode(&self, protobuf: &[u8]) -> Value {
        let payload = self.codec.to_payload(protobuf).unwrap();
        let mut reader = Reader::new(&payload);
        let value = unpack(&mut reader);
        assert!(reader.rest().is_empty());
        value
    }

    fn round_trip(&self, x: Value) -> Value {
        self.decode(&self.encode(json!({"x": x})).unwrap())["x"].take()
    }

    fn refusal(&self, x: Value) -> String {
        self.encode(json!({"x": x})).unwrap_err()
    }

    /// Parses protobuf's JSON mapping.
    fn reflected(&self, json: Value) -> DynamicMessage {
        DynamicMessage::deserialize(self.message.clone(), json).unwrap()
    }
}

/// Writes maps in descending order. A text after `b:` stands for bytes.
fn pack(value: &Value) -> Vec<u8> {
    let mut out = Writer::default();
    match value {
        Value::Null => out.nil(),
        Value::Bool(value) => out.bool(*value),
        Value::Number(number) => match (number.as_u64(), number.as_i64()) {
            (Some(number), _) => out.unsigned(number),
            (_, Some(number)) => out.signed(number),
            _ => out.float(number.as_f64().unwrap()),
        },
        Value::String(text) => match text.strip_prefix("b:") {
            Some(bytes) => out.bytes(bytes.as_bytes()),
            None => out.text(text),
        },
        Value::Array(items) => items.iter().fold(out.list(items.len()), |out, item| out.raw(&pack(item))),
        Value::Object(entries) => {
            let sorted: BTreeMap<_, _> = entries.iter().collect();
            sorted.iter().rfold(out.map(entries.len()), |out, (key, value)| out.text(key).raw(&pack(value)))
        }
    };
    out.0
}

fn unpack(reader: &mut Reader) -> Value {
    match reader.token().unwrap() {
        Token::Nil => Value::Null,
        Token::Bool(value) => json!(value),
        Token::Int(number) => json!(number),
        Token::Float(float) => json!(float),
        Token::Text(text) => json!(text),
        Token::Bytes(bytes) => json!(format!("b:{}", bytes.escape_ascii())),
        Token::List(length) => (0..length).map(|_| unpack(reader)).collect(),
        Token::Map(length) => {
            let key = |key: Value| key.as_str().map_or_else(|| key.to_string(), str::to_owned);
            (0..length).map(|_| (key(unpack(reader)), unpack(reader))).collect()
        }
        Token::Extension => panic!("payloads have no extension types"),
    }
}

#[test]
fn scalars_equal_those_of_prost_reflect_alone_and_in_lists() {
    let signed = |min: i64, max: i64| json!([0, 1, -1, 300, min, max]);
    let narrow =
        ["int32", "sint32", "sfixed32"].map(|proto| (proto, "int", signed(i32::MIN.into(), i32::MAX.into())));
    let wide = ["int64", "sint64", "sfixed64"].map(|proto| (proto, "int", signed(i64::MIN, i64::MAX)));
    let others = [
        ("uint32", "int", json!([0, u32::MAX])),
        ("fixed32", "int", json!([0, u32::MAX])),
        ("uint64", "int", json!([0, u64::MAX])),
        ("fixed64", "int", json!([0, u64::MAX])),
        ("float", "float", json!([0.0, -1.5])),
        ("double", "float", json!([0.0, 0.1, 1e300])),
        ("bool", "bool", json!([false, true])),
        ("string", "string", json!(["", "é", "long".repeat(5_000)])),
        ("Color", "string", json!(["NONE", "RED", "DARK"])),
    ];
    for (proto, kind, values) in narrow.into_iter().chain(wide).chain(others) {
        let body = format!(
            "{proto} a = 1; optional {proto} b = 2; repeated {proto} c = 3; repeated {proto} d = 4000 [packed = false];"
        );
        let list = json!({"list": kind});
        let fields = [("d", &list), ("a", &json!(kind)), ("b", &json!(kind)), ("c", &list)];
        let case = Case::new(&body, fields.map(|(name, kind)| json!({"name": name, "type": kind})).into());
        for value in values.as_array().unwrap() {
            let payload = json!({"a": value, "b": value, "c": values, "d": values});
            let expected = case.reflected(payload.clone()).encode_to_vec();
            assert!(case.encode(payload.clone()).unwrap() == expected, "{proto}");
            assert!(case.decode(&expected) == payload, "{proto}");
        }
    }
}

/// What `prost-build` generates for the message of [`mixed`].
#[derive(Clone, PartialEq, Message)]
struct Mixed {
    #[prost(oneof = "Choice", tags = "1, 9")]
    choice: Option<Choice>,
    #[prost(btree_map = "sint32, string", tag = "2")]
    names: BTreeMap<i32, String>,
    #[prost(string, tag = "3")]
    key: String,
    #[prost(btree_map = "string, message", tag = "4")]
    inners: BTreeMap<String, Inner>,
    #[prost(message, repeated, tag = "5")]
    items: Vec<Inner>,
    #[prost(bytes = "vec", tag = "6")]
    data: Vec<u8>,
    #[prost(double, tag = "7")]
    ratio: f64,
    #[prost(message, optional, tag = "8")]
    extra: Option<afdg_agent::prost_types::Value>,
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum Choice {
    #[prost(message, tag = "1")]
    First(Inner),
    #[prost(int64, tag = "9")]
    Last(i64),
}

#[derive(Clone, PartialEq, Message)]
struct Inner {
    #[prost(int64, tag = "1")]
    a: i64,
    #[prost(string, repeated, tag = "2")]
    b: Vec<String>,
}

fn mixed() -> (Case, Value) {
    let body = "oneof choice { Inner first = 1; int64 last = 9; } map<sint32, string> names = 2;
        string key = 3 [(afdg.key) = true]; map<string, Inner> inners = 4; repeated Inner items = 5; bytes data = 6;
        double ratio = 7; google.protobuf.Value extra = 8;";
    let fields = json!([
        {"name": "first", "type": {"message": 1}, "oneof": "c"}, {"name": "last", "type": "int", "oneof": "c"},
        {"name": "names", "type": {"map": ["int", "string"]}}, {"name": "inners", "type": {"map": ["string", {"message": 1}]}},
        {"name": "items", "type": {"list": {"message": 1}}}, {"name": "data", "type": "bytes"},
        {"name": "ratio", "type": "float"}, {"name": "extra", "type": "json"},
    ]);
    let (zero, long) = (json!({"a": 0, "b": []}), json!({"a": 1, "b": ["x".repeat(200), ""]}));
    let payload = json!({
        "last": 0, "names": {"-1": "minus", "0": "", "2": "two", "10": "ten"}, "inners": {"": long, "z": zero},
        "items": [zero, long], "data": "b:abc", "ratio": -0.0, "extra": {"a": [null, 1], "b": null},
    });
    (Case::new(body, fields), payload)
}

#[test]
fn protobuf_has_the_bytes_of_the_generated_rust_types() {
    let (case, payload) = mixed();
    let protobuf = case.codec.to_protobuf(&pack(&payload), Some("ann")).unwrap();
    let decoded = Mixed::decode(&protobuf[..]).unwrap();
    assert_eq!(decoded.encode_to_vec(), protobuf);
    assert_eq!(
        (decoded.key.as_str(), &decoded.choice, &decoded.data[..]),
        ("ann", &Some(Choice::Last(0)), &b"abc"[..])
    );
    assert_eq!((decoded.names[&-1].as_str(), decoded.inners[""].a, decoded.items.len()), ("minus", 1, 2));
    assert_eq!(case.decode(&protobuf), payload);
}

#[test]
fn maps_are_sorted_in_payloads_and_the_last_entry_counts() {
    let entries = [10, 2, -1, 10].map(|key: i32| key.to_string());
    let protobuf = |case: &Case| -> Vec<u8> {
        let entry = |(value, key): (usize, &String)| case.encode(json!({"x": {key: value}})).unwrap();
        entries.iter().enumerate().flat_map(entry).collect()
    };
    let case = Case::single("map<int32, int32>", json!({"map": ["int", "int"]}));
    assert_eq!(case.codec.to_payload(&protobuf(&case)).unwrap(), b"\x81\xa1x\x83\xff\x02\x02\x01\x0a\x03");
    let case = Case::single("map<int32, int32>", json!({"map": ["string", "int"]}));
    assert_eq!(
        case.codec.to_payload(&protobuf(&case)).unwrap(),
        b"\x81\xa1x\x83\xa2-1\x02\xa12\x01\xa210\x03"
    );
    assert_eq!(case.refusal(json!({"1": 1, "01": 2})), "the field 'x' of t.M: the key 1 occurs twice");
    assert_eq!(case.refusal(json!({"one": 1})), "the field 'x' of t.M: the key \"one\" is not an integer");
    let flags = json!({"false": 1, "true": 2});
    assert_eq!(
        Case::single("map<bool, int32>", json!({"map": ["string", "int"]})).round_trip(flags.clone()),
        flags
    );
}

#[test]
fn other_encodings_of_a_message_yield_the_same_payload() {
    let fields = json!([{"name": "n", "type": {"list": "int"}}, {"name": "m", "type": {"message": 1}}, {"name": "s", "type": "int"}]);
    let case = Case::new("repeated int32 n = 1; Inner m = 2; int32 s = 3; string dropped = 4;", fields);
    let parts: [&[u8]; 9] = [
        b"\x18\x01",
        b"\x12\x05\x08\x01\x12\x01p",
        b"\x08\x01",
        // A field that the code lacks, an unknown one and an unknown group.
        b"\x22\x01d",
        b"\x2d\0\0\0\0",
        b"\x33\x08\x01\x34",
        b"\x0a\x02\x02\x03",
        b"\x12\x05\x08\x02\x12\x01q",
        b"\x18\x87\x00",
    ];
    assert_eq!(case.decode(&parts.concat()), json!({"n": [1, 2, 3], "m": {"a": 2, "b": ["p", "q"]}, "s": 7}));
}

#[test]
fn absent_fields_follow_the_code_only_if_the_file_has_presence() {
    let body = "int32 plain = 1; optional int32 zero = 2; optional int32 omit = 3; optional int32 null = 4; Inner inner = 5;
        repeated int32 list = 6; google.protobuf.Empty empty = 7;";
    let fields = json!([
        {"name": "plain", "type": "int", "absent": "omit"}, {"name": "zero", "type": "int"},
        {"name": "omit", "type": "int", "absent": "omit"}, {"name": "null", "type": "int", "absent": "null"},
        {"name": "inner", "type": {"message": 1}}, {"name": "list", "type": {"list": "int"}, "absent": "null"},
        {"name": "empty", "type": {"message": 2}},
    ]);
    let case = Case::new(body, fields);
    let expected =
        json!({"plain": 0, "zero": 0, "null": null, "inner": {"a": 0, "b": []}, "list": [], "empty": {}});
    assert_eq!(case.decode(b""), expected);
    assert_eq!(case.encode(json!({"plain": null, "inner": null, "list": null})).unwrap(), b"");
    assert_eq!(case.encode(json!({"plain": 0, "omit": 0, "empty": {}})).unwrap(), b"\x18\x00\x3a\x00");
    assert_eq!(case.encode(Value::Null).unwrap(), b"");
}

#[test]
fn defaults_of_proto2_apply() {
    let file = r#"syntax = "proto2"; package t; enum E { ONE = 1; } message M { optional int32 n = 1 [default = 5]; optional E e = 2; }"#;
    let case =
        Case::of_file(file, json!([{"name": "n", "type": "int"}, {"name": "e", "type": {"enum": ["ONE"]}}]));
    assert_eq!(case.decode(b""), json!({"n": 5, "e": "ONE"}));
}

#[test]
fn the_last_member_of_a_oneof_counts_and_a_payload_sets_only_one() {
    let member = |name| json!({"name": name, "type": "int", "oneof": "o"});
    let case = Case::new(
        "oneof o { int32 a = 1; int32 b = 2; int32 newer = 3; }",
        json!([member("a"), member("b")]),
    );
    assert_eq!(case.decode(b"\x10\x01\x08\x00"), json!({"a": 0}));
    assert_eq!(case.decode(b"\x08\x01\x18\x01"), json!({}));
    assert_eq!(case.encode(json!({"a": null, "b": 0})).unwrap(), b"\x10\x00");
    let both = case.encode(json!({"a": 1, "b": 0})).unwrap_err();
    assert_eq!(both, "t.M: 'a' and 'b' belong to one oneof; set only one of them");
}

#[test]
fn numbers_convert_only_if_they_fit() {
    let case = Case::single("uint32", json!("int"));
    assert_eq!(case.round_trip(json!(500.0)), json!(500));
    assert_eq!(
        case.refusal(json!(-1)),
        "the field 'x' of t.M: -1 is out of range: uint32 holds 0 to 4294967295"
    );
    assert!(case.refusal(json!(0.5)).ends_with("expected an integer, found the float 0.5"));
    assert!(Case::single("int64", json!("int")).refusal(json!(u64::MAX)).contains("out of range"));
    let case = Case::single("float", json!("float"));
    assert_eq!(case.round_trip(json!(3)), json!(3.0));
    assert!(case.refusal(json!(1e300)).contains("1e300 is out of range"));
}

#[test]
fn an_unknown_enum_number_is_decimal_text_and_an_alias_is_the_one_of_the_code() {
    let case = Case::single("Color", json!({"enum": ["NONE", "CRIMSON"]}));
    assert_eq!(case.decode(b"\x08\x07"), json!({"x": "7"}));
    assert_eq!(case.round_trip(json!("-7")), json!("-7"));
    assert_eq!(case.round_trip(json!("RED")), json!("CRIMSON"));
    assert!(
        case.refusal(json!("BLUE")).contains("\"BLUE\" is not a value of the enum; use one of NONE, CRIMSON")
    );
}

#[test]
fn times_become_utc_and_keep_their_digits() {
    let case = Case::single("google.protobuf.Timestamp", json!("time"));
    for (given, utc) in [
        ("2030-01-31T12:00:00.123456+02:30", "2030-01-31T09:30:00.123456Z"),
        ("1969-12-31T23:59:59.250Z", "1969-12-31T23:59:59.25Z"),
        ("0001-01-01T00:00:00Z", "0001-01-01T00:00:00Z"),
        ("9999-12-31T23:59:59.999999999-00:00", "9999-12-31T23:59:59.999999999Z"),
    ] {
        assert_eq!(
            case.encode(json!({"x": given})).unwrap(),
            case.reflected(json!({"x": utc})).encode_to_vec()
        );
        assert_eq!(case.round_trip(json!(given)), json!(utc));
    }
    assert_eq!(case.decode(b""), json!({"x": "1970-01-01T00:00:00Z"}));
    assert!(case.refusal(json!("2030-01-31T12:00:00")).contains("has no time zone"));
    assert!(case.refusal(json!("2030-01-31")).contains("is not a time such as"));
    assert!(case.refusal(json!("0001-01-01T00:00:00+01:00")).contains("years 1 to 9999"));
    let far = case.codec.to_payload(b"\x0a\x0a\x08\xff\xff\xff\xff\xff\xff\xff\xff\x7f").unwrap_err();
    assert!(far.contains("years 1 to 9999"), "{far}");
}

#[test]
fn json_values_keep_their_integers() {
    let value = json!({"a": [1, -2.5, null, true, "", {}, []], "b": {"": 1_u64 << 53, "c": 1e300}});
    let case = Case::single("google.protobuf.Value", json!("json"));
    let protobuf = case.encode(json!({"x": value})).unwrap();
    assert_eq!(
        DynamicMessage::decode(case.message.clone(), &protobuf[..]).unwrap(),
        case.reflected(json!({"x": value}))
    );
    assert_eq!(case.decode(&protobuf)["x"], value);
    assert_eq!((case.round_trip(json!(2.0)), case.round_trip(json!(null))), (json!(2), json!(null)));
    assert!(
        case.refusal(json!({"id": (1_u64 << 53) + 1}))
            .starts_with("the field 'x[\"id\"]' of t.M: JSON would round")
    );
    assert!(case.refusal(json!(["b:"])).ends_with("expected a JSON value, found bytes"));
    for kind in [json!("json"), json!({"map": ["string", "json"]})] {
        let case = Case::single("google.protobuf.Struct", kind);
        assert_eq!(
            (case.round_trip(value.clone()), case.round_trip(json!(null))),
            (value.clone(), json!({}))
        );
    }
    let case = Case::single("google.protobuf.ListValue", json!({"list": "json"}));
    assert_eq!(case.round_trip(json!([null, 1])), json!([null, 1]));
}

#[test]
fn wrappers_fit_scalars() {
    let case = Case::new(
        "google.protobuf.Int32Value x = 1;",
        json!([{"name": "x", "type": "int", "absent": "null"}]),
    );
    for x in [json!(null), json!(0), json!(-5)] {
        let expected = if x.is_null() { Vec::new() } else { case.reflected(json!({"x": x})).encode_to_vec() };
        assert_eq!(case.encode(json!({"x": x})).unwrap(), expected);
        assert_eq!(case.round_trip(x.clone()), x);
    }
}

#[test]
fn the_key_fills_its_field_unless_that_has_another() {
    let case = Case::single("string account = 2 [(afdg.key) = true]; int32", json!("int"));
    assert_eq!(case.codec.to_protobuf(&pack(&json!({"x": 1})), Some("a")).unwrap(), b"\x08\x01\x12\x01a");
    let case = Case::new("string x = 1 [(afdg.key) = true];", json!([{"name": "x", "type": "string"}]));
    let keyed = |x: Value| case.codec.to_protobuf(&pack(&json!({"x": x})), Some("a"));
    for x in [json!(null), json!(""), json!("a")] {
        assert_eq!(keyed(x).unwrap(), b"\x0a\x01a");
    }
    assert!(
        keyed(json!("b")).unwrap_err().contains("it holds \"b\", but the message is for the agent \"a\"")
    );
    assert_eq!(case.round_trip(json!("b")), json!("b"));
}

#[test]
fn recursive_messages_nest_as_deep_as_prost_can_read() {
    let case = Case::new("M x = 1;", json!([{"name": "x", "type": {"message": 0}, "absent": "omit"}]));
    let nested = |depth| (1..depth).fold(json!({}), |inner, _| json!({"x": inner}));
    let deepest = case.encode(nested(DEPTH_MAX)).unwrap();
    assert_eq!(case.decode(&deepest), nested(DEPTH_MAX));
    DynamicMessage::decode(case.message.clone(), &deepest[..]).unwrap();
    assert!(
        case.encode(nested(DEPTH_MAX + 1))
            .unwrap_err()
            .contains("…' of t.M: messages are nested more than 100")
    );
    let mut deeper = Vec::new();
    prost::encoding::bytes::encode(1, &deepest, &mut deeper);
    assert!(case.codec.to_payload(&deeper).unwrap_err().contains("nested more than 100"));
    assert!(Case::single("M", json!({"message": 0})).codec.to_payload(b"").is_err());
    let lists = [&b"\x81\xa1x"[..], &[0x91; 100_000], b"\xc0"].concat();
    let json = Case::single("google.protobuf.Value", json!("json")).codec;
    assert!(json.to_protobuf(&lists, None).unwrap_err().contains("nested more than 100"));
}

#[test]
fn defaults_cannot_inflate_a_payload_without_bound() {
    let name = "n".repeat(100_000);
    let fields = json!([{"name": "x", "type": {"list": {"message": 0}}}, {"name": name, "type": "int"}]);
    let case = Case::new(&format!("repeated M x = 1; int32 {name} = 2;"), fields);
    assert!(case.codec.to_payload(&b"\x0a\x00".repeat(1_000)).unwrap_err().contains("send fewer items"));
}

#[test]
fn errors_name_the_path_of_the_field() {
    let (case, _) = mixed();
    for (payload, expected) in [
        (
            json!({"items": [{}, {"b": [1]}]}),
            "the field 'items[1].b[0]' of t.M: expected a text, found an integer",
        ),
        (json!({"inners": {"k": null}}), "the field 'inners[\"k\"]' of t.M: expected a map, found nil"),
        (
            json!({"first": {"c\n": 1}}),
            r#"the field 'first' of t.M: the field "c\n" is not declared; the fields are ["a", "b"]"#,
        ),
        (json!([]), "t.M: expected a map, found a list"),
    ] {
        assert_eq!(case.encode(payload).unwrap_err(), expected);
    }
    let encode = |payload| case.codec.to_protobuf(payload, None).unwrap_err();
    assert_eq!(encode(b"\x82\xa4last\x01\xa4last\x02"), "the field 'last' of t.M: it occurs twice");
    assert_eq!(encode(b"\x80\x00"), "t.M: bytes follow the payload");
    let decode = |protobuf| case.codec.to_payload(protobuf).unwrap_err();
    assert_eq!(decode(b"\x2a\x03\x12\x01\xff"), "the field 'items[0].b[0]' of t.M: the text is not UTF-8");
    assert!(decode(b"\x30\x01").starts_with("the field 'data' of t.M: the wire type is Varint"));
    assert_eq!(decode(b"\x32\x05a"), "t.M: the protobuf ends too early");
}

#[test]
fn damaged_bytes_are_refused_or_read_as_prost_reads_them() {
    let (case, mut payload) = mixed();
    (payload["inners"][""], payload["items"][1]) = (json!({"a": 1}), json!({"b": ["x"]}));
    let payload = pack(&payload);
    let damaged = |bytes: Vec<u8>| {
        let changes =
            (0..bytes.len()).flat_map(|at| [0, 1, 2, 4, 8, 0x10, 0x40, 0x80, 0xff].map(|flip| (at, flip)));
        changes.map(move |(at, flip)| match flip {
            0 => bytes[..at].to_vec(),
            _ => [&bytes[..at], &[bytes[at] ^ flip], &bytes[at + 1..]].concat(),
        })
    };
    let (mut read, mut written) = (0, 0);
    for protobuf in damaged(case.codec.to_protobuf(&payload, None).unwrap()) {
        let converted = case.codec.to_payload(&protobuf);
        if let Ok(decoded) = Mixed::decode(&protobuf[..]) {
            assert_eq!(
                converted.unwrap(),
                case.codec.to_payload(&decoded.encode_to_vec()).unwrap(),
                "{protobuf:x?}"
            );
            read += 1;
        }
    }
    for protobuf in damaged(payload).filter_map(|payload| case.codec.to_protobuf(&payload, None).ok()) {
        assert_eq!(Mixed::decode(&protobuf[..]).unwrap().encode_to_vec(), protobuf);
        written += 1;
    }
    assert!(read > 100 && written > 100, "{read} {written}");
}
