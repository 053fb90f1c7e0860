//! The rules for publishing records.

use super::{Stored, turn};
use crate::{
    AgentError, Context,
    host::{KeyedRecord, TurnFailure},
};
use afdg_types::topics::RECORD_BYTES_MAX;
use bytes::Bytes;

#[test]
fn records_leave_only_with_a_response() {
    let publish = |reply| {
        let mut ctx = Stored::default().turn();
        ctx.publish("t", &prost_types::Duration { seconds: 1, nanos: 0 }).unwrap();
        assert_eq!(ctx.publish_bytes("no name", "").unwrap_err().reason, "REQUEST_MALFORMED");
        ctx.publish_json("t", &[1]).unwrap();
        ctx.finish(reply)
            .unwrap()
            .records
            .into_iter()
            .map(|record| (record.ordinal, record.message, record.value))
            .collect::<Vec<_>>()
    };
    assert_eq!(
        publish(Ok(Bytes::new())),
        [(0, "google.protobuf.Duration".into(), "\x08\x01".into()), (1, String::new(), "[1]".into())]
    );
    assert_eq!(publish(Err(AgentError::refused("NO", "no"))), []);
}

#[test]
fn an_exceeded_limit_fails_the_turn_even_if_the_handler_ignores_it() {
    let failure = |read_only, count, bytes| {
        let mut ctx = Context::new(&turn("Test", read_only), Stored::default().view());
        (0..count).for_each(|_| drop(ctx.publish_bytes("t", vec![0; bytes])));
        ctx.finish(Ok(Bytes::new())).unwrap_err()
    };
    assert!(matches!(failure(true, 1, 1), TurnFailure::ReadOnly(_)));
    for (count, bytes) in [(1, RECORD_BYTES_MAX), (9, 1_000_000), (10_001, 0)] {
        assert!(matches!(failure(false, count, bytes), TurnFailure::TooLarge(_)));
    }
}

#[test]
fn json_refuses_the_floats_that_it_lacks_and_names_the_field() {
    #[derive(serde::Serialize)]
    struct Reading {
        note: Option<String>,
        values: Vec<(f64, Option<f32>)>,
    }
    let publish = |values| {
        let mut ctx = Stored::default().turn();
        drop(ctx.publish_json("t", &Reading { note: None, values }));
        ctx.finish(Ok(Bytes::new()))
            .map(|output| output.records[0].value.clone())
            .map_err(|error| error.to_string())
    };
    assert_eq!(publish(vec![(0.5, None)]).unwrap(), r#"{"note":null,"values":[[0.5,null]]}"#);
    assert!(publish(vec![(0.5, None), (f64::NAN, None)]).unwrap_err().ends_with("'values.1.0' is NaN"));
    assert!(publish(vec![(0.5, Some(f32::NEG_INFINITY))]).unwrap_err().ends_with("'values.0.1' is -inf"));
}

#[test]
fn a_record_keeps_its_own_key_and_an_empty_value_is_no_tombstone() {
    let mut ctx = Stored::default().turn();
    ctx.publish_bytes("t", "$").unwrap();
    ctx.publish_keyed("t", "k", &prost_types::Duration { seconds: 1, nanos: 0 }).unwrap();
    ctx.publish_keyed_json("t", [0xff_u8], &[1]).unwrap();
    ctx.publish_keyed_bytes("t", "", "").unwrap();
    ctx.publish_tombstone("t", "k").unwrap();
    let records = ctx.finish(Ok(Bytes::new())).unwrap().records;
    let keyed = |key: &'static [u8], message: &str, value: Option<&'static str>| {
        Some(KeyedRecord { key: key.into(), message: message.to_owned(), value: value.map(Bytes::from) })
    };
    assert_eq!(
        records.iter().map(|record| (record.ordinal, record.unpack_keyed())).collect::<Vec<_>>(),
        [
            (0, None),
            (1, keyed(b"k", "google.protobuf.Duration", Some("\x08\x01"))),
            (2, keyed(b"\xff", "", Some("[1]"))),
            (3, keyed(b"", "", Some(""))),
            (4, keyed(b"k", "", None)),
        ]
    );
}

#[test]
fn a_key_counts_towards_the_size_of_its_record() {
    let mut ctx = Stored::default().turn();
    drop(ctx.publish_tombstone("t", vec![0_u8; RECORD_BYTES_MAX]));
    assert!(matches!(ctx.finish(Ok(Bytes::new())), Err(TurnFailure::TooLarge(_))));
}
