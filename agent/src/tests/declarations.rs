//! The crate `afdg-declarations`: validation, and the routing of records.

use super::descriptors;
use afdg_declarations::{Declarations, DeclaredTopic, Header, Record, Route, Subscriber};
use bytes::Bytes;
use prost::Message;
use std::collections::BTreeSet;

const MESSAGES: &str = "
    message Paid { int64 cents = 1; string customer_id = 2 [(afdg.key) = true]; map<string, Paid> parts = 3; }
    message Note { string text = 1; }";

/// Returns the declarations of a service with the methods `A`, `B` and so on. Each has a request and more options for its
/// subscription to the topic `t`.
fn declared(agent: &str, methods: &[(&str, &str)]) -> Result<Declarations, String> {
    let methods = methods.iter().zip('A'..).map(|((request, options), name)| {
        format!(
            "rpc {name}({request}) returns (Note) {{ option (afdg.subscribe) = {{ topic: 't' {options} }}; }}"
        )
    });
    of_service(&format!("option (afdg.agent) = {{ {agent} }}; {}", methods.collect::<Vec<_>>().join(" ")))
}

fn of_service(body: &str) -> Result<Declarations, String> {
    Declarations::of("t.S", &descriptors(&format!("service S {{ {body} }} {MESSAGES}")))
        .map_err(|error| error.to_string())
}

fn subscriber(methods: &[(&str, &str)]) -> Subscriber {
    declared("", methods).unwrap().subscriber("t").unwrap().clone()
}

fn record(key: Option<&[u8]>, value: Option<&[u8]>, headers: &[(&str, &str)]) -> Record {
    let header = |(name, value): &(&str, &str)| Header {
        name: (*name).to_owned(),
        value: Some(Bytes::copy_from_slice(value.as_bytes())),
    };
    let (key, value) = (key.map(Bytes::copy_from_slice), value.map(Bytes::copy_from_slice));
    Record {
        topic: "t".into(),
        partition: 3,
        offset: 7,
        time_ms: 9,
        key,
        value,
        headers: headers.iter().map(header).collect(),
    }
}

/// Returns a record with the key `k`.
fn with_value(value: &[u8]) -> Record {
    record(Some(b"k"), Some(value), &[])
}

fn shown(subscriber: &Subscriber, record: &Record) -> String {
    match subscriber.route(record) {
        Route::Deliver { agent, method, request, .. } if request == record.encode_to_vec() => {
            format!("{} {method} raw", agent.key())
        }
        Route::Deliver { agent, method, request, .. } => {
            format!("{} {method} {}", agent.key(), request.escape_ascii())
        }
        Route::Skip => "skip".to_owned(),
        Route::Undecodable { agent, error } => format!("{} fails: {error}", agent.key()),
    }
}

#[test]
fn topics_indexes_and_shared_options_are_read() {
    let agent = "topics: { name: 'a' } topics: { name: 'b' partitions: 2 retain: '2h' }
        topics: { name: 'c' compact: true retain: 'forever' } indexes: 'state.cents'";
    let found = declared(agent, &[("Paid", ""), ("Note", "from: END")]).unwrap();
    let topic = |name: &str, partitions, compact, retain_ms| DeclaredTopic {
        name: name.into(),
        partitions,
        compact,
        retain_ms,
    };
    assert_eq!(
        found.topics,
        [topic("a", 0, false, None), topic("b", 2, false, Some(7_200_000)), topic("c", 0, true, Some(0))]
    );
    assert_eq!(found.indexes, ["state.cents"]);
    assert_eq!(found.subscribers[0].methods(), ["A", "B"]);
    assert!(found.subscribers[0].starts_at_end() && found.subscriber("a").is_none());
}

#[test]
fn old_and_missing_descriptors_declare_nothing() {
    let old: &[u8] = include_bytes!("edition.binpb");
    for descriptors in [old, b"", b"no set"] {
        let found = Declarations::of("edition.v1.Account", descriptors).unwrap();
        assert!(found.topics.is_empty() && found.indexes.is_empty() && found.subscribers.is_empty());
    }
}

#[test]
fn mistakes_name_the_method_and_the_fix() {
    for (first, second, expected) in [
        (("Paid", ""), ("Paid", ""), "with the request t.Paid, as A does; let one method"),
        (("afdg.Record", ""), ("afdg.Record", ""), "with the request afdg.Record, as A does;"),
        (("Paid", "format: JSON"), ("Note", "format: PROTOBUF"), "with a format, as A does;"),
        (("Paid", ""), ("afdg.Record", "format: JSON"), "with a format, but afdg.Record is not decoded;"),
        (("Paid", "id_header: 'a'"), ("Note", "id_header: 'b'"), "with another `id_header`"),
        (("Paid", "from: BEGINNING"), ("Note", "from: END"), "with another `from`"),
    ] {
        let error = declared("", &[first, second]).expect_err(expected);
        assert!(error.starts_with(&format!("t.S.B subscribes to \"t\" {expected}")), "{error}");
    }
    for (options, expected) in [
        ("option (afdg.subscribe) = { topic: 'a b' };", "t.S.A subscribes to \"a b\": a topic's name has"),
        (
            "option (afdg.subscribe) = { topic: 't' }; option (afdg.read_only) = true;",
            "don't declare it read-only",
        ),
    ] {
        let error = of_service(&format!("rpc A(Paid) returns (Note) {{ {options} }}")).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn wrong_http_methods_are_refused() {
    let http = "(afdg.HttpRequest) returns (afdg.HttpResponse)";
    for (messages, options, expected) in [
        ("(Paid) returns (afdg.HttpResponse)", "", "must take an afdg.HttpRequest"),
        ("(afdg.HttpRequest) returns (stream afdg.HttpResponse)", "", "return one afdg.HttpResponse"),
        (http, "headers: 'a: b'", "lists the header \"a: b\""),
        (http, "id_header: 'a' id_field: 'b'", "has both id_header and id_field"),
        (http, "body_bytes_max: 5000000", "use at most 4096000"),
        (http, "wait_ms: 30001", "use at most 30000"),
    ] {
        let error = of_service(&format!("rpc A{messages} {{ option (afdg.http) = {{ {options} }}; }}"));
        let error = error.expect_err(expected);
        assert!(error.contains("HTTP method A") && error.contains(expected), "{error}");
    }
}

#[test]
fn wrong_topics_and_indexes_are_refused() {
    let nine = "indexes: 'a' ".repeat(9);
    for (agent, expected) in [
        ("topics: {}", "the topic \"\": a topic's name has"),
        ("topics: { name: 'a' } topics: { name: 'a' }", "the topic \"a\" twice"),
        ("topics: { name: 'a' partitions: 1025 }", "the topic \"a\" with 1025 partitions; use at most 1024"),
        ("topics: { name: 'a' retain: '0s' }", "the topic \"a\" with retain: \"0s\"; write"),
        ("topics: { name: 'a' retain: '1 week' }", "the topic \"a\" with retain: \"1 week\"; write"),
        ("topics: { name: 'a' retain: '1d' compact: true }", "the topic \"a\" with compact and retain"),
        ("indexes: ' '", "an empty index"),
        ("indexes: 'a' indexes: 'a'", "the index \"a\" twice"),
        (nine.as_str(), "9 indexes; keep at most 8"),
    ] {
        let error = declared(agent, &[]).unwrap_err();
        assert!(error.starts_with(&format!("t.S declares {expected}")), "{error}");
    }
}

#[test]
fn the_header_selects_the_method_and_the_raw_method_takes_the_rest() {
    let named = |message| record(Some(b"k"), Some(b""), &[("afdg-message", message)]);
    let records = [
        named("t.Note"),
        named("t.Other"),
        with_value(b""),
        record(Some(b"k"), None, &[("afdg-message", "t.Note")]),
    ];
    let routes = |methods: &[(&str, &str)]| {
        let subscriber = subscriber(methods);
        records.each_ref().map(|record| shown(&subscriber, record))
    };
    assert_eq!(routes(&[("Note", "")]), ["k A ", "skip", "k A ", "skip"]);
    assert_eq!(routes(&[("Paid", ""), ("Note", "")]), ["k B ", "skip", "skip", "skip"]);
    assert_eq!(
        routes(&[("Paid", "format: PROTOBUF"), ("Note", "")]),
        ["k B ", "skip", r"k A \x12\x01k", "skip"]
    );
    assert_eq!(routes(&[("Note", ""), ("afdg.Record", "")]), ["k A ", "k B raw", "k B raw", "k B raw"]);
}

#[test]
fn the_key_field_selects_the_agent_or_else_the_key_of_the_record() {
    let paid = subscriber(&[("Paid", "")]);
    for (record, expected) in [
        (with_value(b"\x12\x03ann"), r"ann A \x12\x03ann"),
        (with_value(b"\x08\x05"), r"k A \x08\x05\x12\x01k"),
        (
            with_value(b"\x12\x01\n"),
            "k fails: the key field selects no agent: an agent's key holds no control",
        ),
        (with_value(b"\x12\x09ann"), "k fails: the value is no t.Paid in protobuf:"),
        (record(None, Some(b""), &[]), "$record:t:3 fails: the record has no key;"),
        (record(Some(b"\xff"), Some(b""), &[]), "$record:t:3 fails: the record's key is not UTF-8;"),
        (record(Some(b""), Some(b""), &[]), "$record:t:3 fails: the record's key selects no agent:"),
    ] {
        let shown = shown(&paid, &record);
        assert!(shown.starts_with(expected), "{shown}");
    }
    assert!(shown(&paid, &with_value(br#"{"cents":5}"#)).ends_with("subscribe with format: JSON"));
}

#[test]
fn json_is_read_as_other_systems_write_it() {
    let paid = subscriber(&[("Paid", "format: JSON")]);
    for (json, expected) in [
        (
            "\u{feff}{\"cents\": 5, \"customer_id\": \"ann\", \"more\": [{}]}\r\n",
            r"ann A \x08\x05\x12\x03ann",
        ),
        (r#"{"customerId": 18446744073709551615}"#, "18446744073709551615 A"),
        (r#"{"customer_id": -1}"#, r"-1 A \x12\x02-1"),
        (r#"{"customer_id": null, "cents": "5"}"#, r"k A \x08\x05\x12\x01k"),
        (r#"{"customer_id": 1e30}"#, "k fails: the value is no t.Paid in JSON: field 'customer_id':"),
        (r#"{"cents": 0.5}"#, "k fails: the value is no t.Paid in JSON: field 'cents':"),
        ("{} {}", "k fails: the value is no t.Paid in JSON: trailing characters"),
        ("[]", "k fails: the value is no t.Paid in JSON: invalid type"),
        ("null", "skip"),
    ] {
        let shown = shown(&paid, &with_value(json.as_bytes()));
        assert!(shown.starts_with(expected), "{shown}");
    }
    assert!(shown(&paid, &with_value(format!("{:?}", "é".repeat(5_000)).as_bytes())).chars().count() < 500);
}

#[test]
fn maps_in_json_always_give_the_same_bytes() {
    let paid = subscriber(&[("Paid", "format: JSON")]);
    let flat = with_value(br#"{"parts": {"b": {"cents": 2}, "a": {"cents": 1}}}"#);
    let sorted = r"k A \x1a\x07\n\x01a\x12\x02\x08\x01\x1a\x07\n\x01b\x12\x02\x08\x02\x12\x01k";
    assert_eq!(shown(&paid, &flat), sorted);
    let nested = with_value(br#"{"parts": {"x": {"parts": {"a": {}, "b": {}, "c": {}, "d": {}}}, "y": {}}}"#);
    assert_eq!((0..20).map(|_| shown(&paid, &nested)).collect::<BTreeSet<_>>().len(), 1);
}

#[test]
fn a_request_stays_within_the_size_of_a_message() {
    let large = [b"\x0a\x80\x80\x80\x02".as_slice(), &vec![b'x'; 4 << 20]].concat();
    let shown = shown(&subscriber(&[("Note", "")]), &with_value(&large));
    assert!(shown.starts_with("k fails: the request for A has 4194309 bytes; at most"), "{}", &shown[..50]);
}

#[test]
fn an_identity_covers_the_topic_the_key_and_the_header() {
    let note = subscriber(&[("Paid", "id_header: 'id'"), ("Note", "format: PROTOBUF")]);
    let identity = |key: &str, headers: &[(&str, &str)]| match note.route(&record(
        Some(key.as_bytes()),
        Some(b""),
        headers,
    )) {
        Route::Deliver { identity, .. } => identity,
        other => panic!("{other:?}"),
    };
    assert_eq!(identity("é\"", &[("id", "1"), ("id", "2")]).unwrap(), r#"t "\xc3\xa9\"" "2""#);
    assert_eq!([identity("k", &[]), identity("k", &[("id", "")])], [None, None]);
}
