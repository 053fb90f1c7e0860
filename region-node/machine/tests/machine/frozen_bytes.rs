//! Encodings that logs and disks already contain. Add new literals, but never edit existing ones.

use crate::region::{Region, Table};
use afdg_region_machine::{
    CallEnd, CallsMade, Command, MadeCall, Op,
    op::{CollectGarbage, CommitTurn, ForgetIds, KeepId, MarkStuck, RecordTurn, ReleaseVersion, RowChange},
    table::{
        entities,
        fence::{self, Fence},
        recorded_turns::{self, RecordedTurn, Stuck},
        refusals,
        replies::{self, Reply, TurnReply},
    },
    validate,
};
use afdg_types::{AgentError, AgentRef, Code, MessageId, Origin, Reason, Slot, TraceContext};
use bytes::Bytes;

const FENCE_VALUE: &str = "010301";
const FENCE_VALUE_OF_LEADERSHIP: &str = "0103828080808020";
const RECORDED_TURN_KEY: &str = "203cf40f62616e6b2e76312e4163636f756e740005616c696365";
const RECORDED_TURN_VALUE: &str = "01018bcfe5680070018203040506070809074465706f7369740372657105011362616e6b2e76312e4163636f756e742f626f6280d095ffbc31ffffffffffffffffff0101a53817a38c298a5d935dc454a3c69ce900";
const ENTITY_KEY: &str = "103cf40f62616e6b2e76312e4163636f756e740005616c696365016500";
const ROUTER_REPLY_KEY: &str = "30018bcfe5680070018203040506070809";
const ROUTER_REPLY_VALUE: &str = "01f479909eb8e8c0e1828589909cb0d080c181820200000472657370";
const LASTING_REPLY_KEY: &str = "31a53817a38c298a5d935dc454a3c69ce9";
const REPLY_VALUE_RESPONSE: &str = "01f479909eb8e8c0e1828589909cb0d080c181820284e9cfaa06000472657370";
const EXPIRY_KEY: &str = "32000000006553f484a53817a38c298a5d935dc454a3c69ce9";
const GARBAGE_KEY: &str = "40103cf40f62616e6b2e76312e4163636f756e740005616c696365016501";
const REFUSAL_KEY: &str = "503cf40f62616e6b2e76312e4163636f756e740005616c696365";
const REPLY_VALUE_REFUSED: &str = "01f479909eb8e8c0e1828589909cb0d080c181820284e9cfaa0601080d42414c414e43455f53484f52540a746f6f206c6974746c65010563656e747303323530";
const REPLY_VALUE_FAILED: &str = "01f479909eb8e8c0e1828589909cb0d080c181820284e9cfaa06020808746f6f206d756368";
const COMMIT_TURN_RESPONSE: &str = "0103ac0201001562616e6b2e76312e4163636f756e742f616c696365018bcfe5680070018203040506070809909eb8e8c0e1828589909cb0d080c181820284e9cfaa060300016b0576616c756501016402017001016800047265737001000000";
const COMMIT_TURN_REFUSED: &str = "0103ac0201001562616e6b2e76312e4163636f756e742f616c696365018bcfe5680070018203040506070809909eb8e8c0e1828589909cb0d080c181820284e9cfaa060001080d42414c414e43455f53484f52540a746f6f206c6974746c65010563656e74730332353001000000";
const COMMIT_TURN_FAILED: &str = "0103ac0201001562616e6b2e76312e4163636f756e742f616c696365018bcfe5680070018203040506070809909eb8e8c0e1828589909cb0d080c181820284e9cfaa0600020808746f6f206d75636801000000";
const RECORD_TURN: &str = "0103ac0201011562616e6b2e76312e4163636f756e742f616c696365018bcfe5680070018203040506070809074465706f7369740372657105011362616e6b2e76312e4163636f756e742f626f6280d095ffbc31ffffffffffffffffff0101a53817a38c298a5d935dc454a3c69ce900";
const MARK_STUCK: &str = "0103ac0201021562616e6b2e76312e4163636f756e742f616c696365018bcfe5680070018203040506070809060b69742070616e69636b656480d095ffbc310495a9046586488ab1be7cf2b7f560eb161362616e6b2e76312e4163636f756e742f626f62074465706f736974050000abca386f58be8a6fb5240ed69a0a69361362616e6b2e76312e4163636f756e742f626f62074465706f736974050101000472657370003246c38fd8328b2dabe9433f058326b11362616e6b2e76312e4163636f756e742f626f62074465706f7369740501000164dcb2b111b38920a5b1d42546c5c8171362616e6b2e76312e4163636f756e742f626f62074465706f73697405020101080d42414c414e43455f53484f52540a746f6f206c6974746c65010563656e7473033235300000";
const STUCK_TURN_VALUE: &str = "01018bcfe5680070018203040506070809074465706f7369740372657105011362616e6b2e76312e4163636f756e742f626f6280d095ffbc31ffffffffffffffffff0101a53817a38c298a5d935dc454a3c69ce901060b69742070616e69636b656480d095ffbc310495a9046586488ab1be7cf2b7f560eb161362616e6b2e76312e4163636f756e742f626f62074465706f736974050000abca386f58be8a6fb5240ed69a0a69361362616e6b2e76312e4163636f756e742f626f62074465706f736974050101000472657370003246c38fd8328b2dabe9433f058326b11362616e6b2e76312e4163636f756e742f626f62074465706f7369740501000164dcb2b111b38920a5b1d42546c5c8171362616e6b2e76312e4163636f756e742f626f62074465706f73697405020101080d42414c414e43455f53484f52540a746f6f206c6974746c65010563656e7473033235300000";
const ORIGIN: &str = "010108636572743a616e6e010161016201ababababababababababababababababcdcdcdcdcdcdcdcd0701";
const KEEP_ID: &str = "0103ac020109a53817a38c298a5d935dc454a3c69ce984e9cfaa06";
const FORGET_IDS: &str = "0103ac02010a80e2cfaa06ac02";
const COLLECT_GARBAGE: &str = "0103ac02010b";

pub fn alice() -> AgentRef {
    "bank.v1.Account/alice".parse().unwrap()
}

/// Returns an id that a router has created.
pub fn id() -> MessageId {
    "018bcfe5-6800-7001-8203-040506070809".parse().unwrap()
}

/// Returns an id that is derived from an idempotency key.
pub fn lasting_id() -> MessageId {
    "a53817a3-8c29-8a5d-935d-c454a3c69ce9".parse().unwrap()
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

pub fn unhex(text: &str) -> Vec<u8> {
    let digits: Vec<u8> = text.bytes().filter(|digit| !digit.is_ascii_whitespace()).collect();
    digits.chunks(2).map(|pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap()).collect()
}

pub fn turn(reply: TurnReply, changes: Vec<RowChange>) -> CommitTurn {
    CommitTurn {
        agent: alice(),
        message_id: id(),
        digest: 0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10,
        expires_at_s: 1_700_000_900,
        changes,
        reply,
        recorded: true,
        accepted: false,
        sends: Vec::new(),
        schedules: Vec::new(),
        origin: Origin::EMPTY,
        publications: Vec::new(),
    }
}

pub fn recorded() -> RecordedTurn {
    RecordedTurn {
        message_id: id(),
        method: "Deposit".to_owned(),
        request: Bytes::from_static(b"req"),
        digest: 5,
        chain: vec!["bank.v1.Account/bob".parse().unwrap()],
        now_ms: 1_700_000_000_000,
        seed: u64::MAX.into(),
        reentries: vec![lasting_id()],
        stuck: None,
        origin: Origin::EMPTY,
        version: None,
        overlaps: false,
        parent: None,
    }
}

pub fn record(turn: RecordedTurn) -> Op {
    Op::RecordTurn(RecordTurn { agent: alice(), turn })
}

pub fn response() -> TurnReply {
    TurnReply::Response(Bytes::from_static(b"resp"))
}

pub fn refused() -> TurnReply {
    TurnReply::Refused(AgentError::refused("BALANCE_SHORT", "too little").with("cents", 250))
}

pub fn failed() -> TurnReply {
    TurnReply::failed(Reason::TurnTooLarge, "too much".to_owned())
}

pub fn op_is(op: Op, frozen: &str) {
    let command = Command { term: 3, sequence: 300, ops: vec![op] };
    assert_eq!(hex(&command.encode().unwrap()), hex(&unhex(frozen)), "{command:?}");
    assert_eq!(Command::decode(&unhex(frozen)), Ok(command));
}

#[test]
fn command_with_commit_turn() {
    let changes = vec![
        RowChange::Put { key: Bytes::from_static(b"k"), value: Bytes::from_static(b"value") },
        RowChange::Delete { key: Bytes::from_static(b"d") },
        RowChange::DropPrefix { prefix: Bytes::from_static(b"p"), head: Some(Bytes::from_static(b"h")) },
    ];
    op_is(Op::CommitTurn(turn(response(), changes)), COMMIT_TURN_RESPONSE);
    op_is(Op::CommitTurn(turn(refused(), vec![])), COMMIT_TURN_REFUSED);
    op_is(Op::CommitTurn(turn(failed(), vec![])), COMMIT_TURN_FAILED);
}

pub fn origin() -> Origin {
    let trace = TraceContext { trace_id: [0xab; 16], span_id: [0xcd; 8], depth: 7, is_link: true };
    Origin::new(Some("cert:ann".into()), [("a".into(), "b".into())].into()).unwrap().with_trace(Some(trace))
}

/// Returns version 2 of a value: the same bytes, followed by [`origin`].
pub fn with_origin(version_1: &str) -> String {
    format!("02{}{ORIGIN}", &version_1[2..])
}

#[test]
fn recorded_turn_with_origin() {
    let turn = RecordedTurn { origin: origin(), ..recorded() };
    op_is(record(turn.clone()), &with_origin(&format!("{RECORD_TURN}01")));
    assert!(Command::decode(&unhex(&with_origin(&format!("{KEEP_ID}01")))).is_err(), "one origin too many");
    let mut region = Region::default();
    region.apply_ops(3, 1, vec![Op::CollectGarbage(CollectGarbage {}), record(turn.clone())]);
    is_row(&region.rows, 0x20, RECORDED_TURN_KEY, &with_origin(RECORDED_TURN_VALUE));
    assert_eq!(recorded_turns::all(&region.rows), Ok(vec![(alice(), turn)]));
}

#[test]
fn command_with_record_turn() {
    op_is(record(recorded()), RECORD_TURN);
}

fn stuck() -> Stuck {
    let mut calls = CallsMade::default();
    for (number, end) in [
        CallEnd::Open,
        CallEnd::Answered(Some(response())),
        CallEnd::Answered(None),
        CallEnd::Refused(Some(refused())),
    ]
    .into_iter()
    .enumerate()
    {
        calls.add(MadeCall {
            id: MessageId::derived(id(), number as u32),
            callee: "bank.v1.Account/bob".parse().unwrap(),
            method: "Deposit".to_owned(),
            digest: 5,
            end,
            is_inherited: number == 2,
        });
    }
    let (reason, error) = (Reason::HandlerPanicked, "it panicked".to_owned());
    Stuck { reason, error, since_ms: 1_700_000_000_000, calls }
}

#[test]
fn a_stuck_turn() {
    let mark = || Op::MarkStuck(MarkStuck { agent: alice(), message_id: id(), stuck: stuck() });
    op_is(mark(), MARK_STUCK);
    let mut region = Region::default();
    region.apply_ops(3, 1, vec![record(recorded()), mark()]);
    is_row(&region.rows, 0x20, RECORDED_TURN_KEY, STUCK_TURN_VALUE);

    let mut rows = Table::new();
    rows.insert(unhex(RECORDED_TURN_KEY).into(), unhex(STUCK_TURN_VALUE).into());
    let stored = RecordedTurn { stuck: Some(Box::new(stuck())), ..recorded() };
    assert_eq!(recorded_turns::get(&rows, &alice()), Ok(Some(stored)));
}

#[test]
fn a_new_record_is_never_stuck() {
    let mut region = Region::default();
    region.apply_ops(3, 1, vec![record(RecordedTurn { stuck: Some(Box::new(stuck())), ..recorded() })]);
    is_row(&region.rows, 0x20, RECORDED_TURN_KEY, RECORDED_TURN_VALUE);
}

#[test]
fn a_truncated_record_is_an_error() {
    for cut in [1, 17, 18] {
        let mut value = unhex(RECORDED_TURN_VALUE);
        value.truncate(value.len() - cut);
        let rows = Table::from([(unhex(RECORDED_TURN_KEY).into(), value.into())]);
        recorded_turns::get(&rows, &alice()).unwrap_err();
    }
}

#[test]
fn command_with_housekeeping() {
    let keep = KeepId { message_id: lasting_id(), expires_at_s: 1_700_000_900 };
    op_is(Op::KeepId(keep), KEEP_ID);
    op_is(Op::ForgetIds(ForgetIds { now_s: 1_700_000_000, routers_until_ms: 300 }), FORGET_IDS);
    op_is(Op::CollectGarbage(CollectGarbage {}), COLLECT_GARBAGE);
}

#[test]
fn command_without_operations() {
    let command = Command { term: u64::MAX, sequence: 1, ops: vec![] };
    assert_eq!(hex(&command.encode().unwrap()), "01ffffffffffffffffff010100");
}

/// Returns the only row of a table: key and value in hexadecimal.
fn row(rows: &Table, table: u8) -> (String, String) {
    let mut of_table = rows.iter().filter(|(key, _)| key[0] == table);
    let (key, value) = of_table.next().unwrap();
    assert_eq!(of_table.next(), None, "one row of table {table:#x} was expected");
    (hex(key), hex(value))
}

pub fn is_row(rows: &Table, table: u8, key: &str, value: &str) {
    assert_eq!(row(rows, table), (hex(&unhex(key)), hex(&unhex(value))), "table {table:#x}");
}

#[test]
fn rows_of_every_table() {
    let mut region = Region::default();
    region.apply_ops(3, 1, vec![record(recorded())]);
    is_row(&region.rows, 0x01, "01", FENCE_VALUE);
    is_row(&region.rows, 0x20, RECORDED_TURN_KEY, RECORDED_TURN_VALUE);

    let changes = vec![
        RowChange::Put { key: Bytes::from_static(b"\x01e\x00"), value: Bytes::from_static(b"value") },
        RowChange::DropPrefix { prefix: Bytes::from_static(b"\x01e\x01"), head: None },
    ];
    region.apply_ops(3, 2, vec![Op::CommitTurn(turn(response(), changes))]);
    is_row(&region.rows, 0x10, ENTITY_KEY, "76616c7565");
    is_row(&region.rows, 0x30, ROUTER_REPLY_KEY, ROUTER_REPLY_VALUE);
    is_row(&region.rows, 0x40, GARBAGE_KEY, "0100");

    let lasting = CommitTurn { message_id: lasting_id(), ..turn(response(), vec![]) };
    region.apply_ops(3, 3, vec![Op::CommitTurn(lasting)]);
    is_row(&region.rows, 0x31, LASTING_REPLY_KEY, REPLY_VALUE_RESPONSE);
    is_row(&region.rows, 0x32, EXPIRY_KEY, "");

    let mut led = Region::default();
    for entry in 0..3 {
        led.apply_ops(3, Fence::first_of(1) + entry, vec![]);
    }
    is_row(&led.rows, 0x01, "01", FENCE_VALUE_OF_LEADERSHIP);

    region.apply_ops(4, 1, vec![Op::CommitTurn(turn(response(), vec![]))]);
    is_row(&region.rows, 0x50, REFUSAL_KEY, "0000000000000004");
}

#[test]
fn replies_of_each_kind() {
    for (kind, frozen) in
        [(response(), REPLY_VALUE_RESPONSE), (refused(), REPLY_VALUE_REFUSED), (failed(), REPLY_VALUE_FAILED)]
    {
        let mut region = Region::default();
        let turn = CommitTurn { message_id: lasting_id(), ..turn(kind.clone(), vec![]) };
        region.apply_ops(3, 1, vec![Op::CommitTurn(turn)]);
        assert_eq!(row(&region.rows, 0x31).1, hex(&unhex(frozen)), "{kind:?}");
    }
}

#[test]
fn what_was_stored_is_read() {
    let mut rows = Table::new();
    let mut put = |key: &str, value: &str| {
        rows.insert(unhex(key).into(), unhex(value).into());
    };
    put("01", FENCE_VALUE);
    put(RECORDED_TURN_KEY, RECORDED_TURN_VALUE);
    put(REFUSAL_KEY, "0000000000000004");
    assert_eq!(fence::get(&rows), Ok(Fence { term: 3, sequence: 1 }));
    let mut later = Table::new();
    later.insert(unhex("01").into(), unhex(FENCE_VALUE_OF_LEADERSHIP).into());
    assert_eq!(fence::get(&later), Ok(Fence { term: 3, sequence: Fence::first_of(1) + 2 }));
    assert_eq!(recorded_turns::get(&rows, &alice()), Ok(Some(recorded())));
    assert_eq!(recorded_turns::all(&rows), Ok(vec![(alice(), recorded())]));
    assert_eq!(refusals::contains(&rows, &alice(), 4), Ok(true));
    assert_eq!(refusals::contains(&rows, &alice(), 3), Ok(false));

    for (frozen, reply) in
        [(REPLY_VALUE_RESPONSE, response()), (REPLY_VALUE_REFUSED, refused()), (REPLY_VALUE_FAILED, failed())]
    {
        let mut rows = Table::new();
        rows.insert(unhex(LASTING_REPLY_KEY).into(), unhex(frozen).into());
        rows.insert(unhex(EXPIRY_KEY).into(), Bytes::new());
        let digest = turn(response(), vec![]).digest;
        let known = Reply { slot: Slot::of(&alice()), digest, expires_at_s: 1_700_000_900, reply, number: 0 };
        assert_eq!(replies::get(&rows, lasting_id()), Ok(Some(known)));
        let forget = |now_s| ForgetIds { now_s, routers_until_ms: 0 };
        assert_eq!(replies::any_expired(&rows, &forget(1_700_000_900)), Ok(false));
        assert_eq!(replies::any_expired(&rows, &forget(1_700_000_901)), Ok(true));
        validate(&rows).unwrap();
    }
    let (agent, own) =
        entities::parse(&entities::key(&alice(), b"own")).map(|(a, o)| (a, o.to_vec())).unwrap();
    assert_eq!((agent, own.as_slice()), (alice(), &b"own"[..]));
}

#[test]
fn a_key_with_a_wrong_table_or_slot_is_of_no_agent() {
    assert_eq!(entities::parse(&unhex(ENTITY_KEY)).map(|(agent, _)| agent), Some(alice()));
    for changed in 0..3 {
        let mut key = unhex(ENTITY_KEY);
        key[changed] ^= 1;
        assert_eq!(entities::parse(&key), None, "byte {changed}");
    }

    let mut key = unhex(RECORDED_TURN_KEY);
    key[2] ^= 1;
    let rows = Table::from([(key.into(), unhex(RECORDED_TURN_VALUE).into())]);
    let error = validate(&rows).unwrap_err().to_string();
    assert!(error.contains("the key of a recorded turn can't be read"), "{error}");
}

#[test]
fn the_digest_of_a_request() {
    let digest = replies::digest(&alice(), "Deposit", b"req");
    assert_eq!(format!("{digest:032x}"), "b7881ca9f8a3bb918ba9e7631933261f");
    for (other, differs) in [
        (replies::digest(&alice(), "Deposit", b"req"), &[][..]),
        (replies::digest(&"bank.v1.Account/bob".parse().unwrap(), "Deposit", b"req"), &["agent"]),
        (replies::digest(&alice(), "Withdraw", b"req"), &["method"]),
        (replies::digest(&alice(), "Deposit", b"other"), &["request"]),
        (replies::digest(&alice(), "Depositr", b"eq"), &["method", "request"]),
    ] {
        assert_eq!(replies::differences(digest, other), differs);
        assert_eq!(replies::is_for(other, &alice()), !differs.contains(&"agent"));
        assert_eq!(replies::is_of_method(other, "Deposit"), !differs.contains(&"method"));
    }
}

const REASONS: &str = "
    0 UNKNOWN_TYPE
    1 UNKNOWN_METHOD
    2 KEY_MISSING
    3 KEY_MALFORMED
    4 REQUEST_MALFORMED
    5 MESSAGE_TOO_LARGE
    6 HANDLER_PANICKED
    7 HANDLER_TIMED_OUT
    8 TURN_TOO_LARGE
    9 OVERLOADED
    10 NO_LEADER
    11 NOT_LEADER
    12 STALE_ROUTE
    13 NOT_READY
    14 UNREACHABLE
    15 DRAINING
    16 OUTCOME_UNKNOWN
    17 DEADLINE_EXCEEDED
    18 DEADLINE_OUTCOME_UNKNOWN
    19 CALL_CYCLE
    20 CALL_CHAIN_TOO_LONG
    21 ID_REUSED
    22 ID_EXPIRED
    23 NOT_A_PEER
    24 WRONG_CLUSTER
    25 NOT_FOUND
    26 INVALID_REQUEST
    27 INTERNAL
";

const CODES: &str = "
    0 CANCELLED
    1 UNKNOWN
    2 INVALID_ARGUMENT
    3 DEADLINE_EXCEEDED
    4 NOT_FOUND
    5 ALREADY_EXISTS
    6 PERMISSION_DENIED
    7 RESOURCE_EXHAUSTED
    8 FAILED_PRECONDITION
    9 ABORTED
    10 OUT_OF_RANGE
    11 UNIMPLEMENTED
    12 INTERNAL
    13 UNAVAILABLE
    14 DATA_LOSS
    15 UNAUTHENTICATED
";

/// Replies store a reason or a code as its position in the list.
#[test]
fn numbers_of_reasons_and_codes() {
    let reasons = Reason::ALL.iter().map(|reason| {
        let reply = TurnReply::failed(*reason, String::new());
        let mut region = Region::default();
        region.apply_ops(1, 1, vec![Op::CommitTurn(turn(reply, vec![]))]);
        let stored = unhex(&row(&region.rows, 0x30).1);
        format!("{} {reason}", stored[stored.len() - 2])
    });
    let frozen: Vec<&str> = REASONS.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    // New reasons may follow.
    assert_eq!(reasons.take(frozen.len()).collect::<Vec<_>>(), frozen);
    let codes = Code::ALL.map(|code| {
        let reply = TurnReply::Refused(AgentError::new(code, "", ""));
        let mut region = Region::default();
        region.apply_ops(1, 1, vec![Op::CommitTurn(turn(reply, vec![]))]);
        let stored = unhex(&row(&region.rows, 0x30).1);
        format!("{} {code}", stored[stored.len() - 4])
    });
    let frozen: Vec<&str> = CODES.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    assert_eq!(codes.as_slice(), frozen);
}

#[test]
fn a_turn_with_a_version() {
    let turn = RecordedTurn { version: Some(7), ..recorded() };
    op_is(record(turn.clone()), &format!("03{} 0100 010107", &RECORD_TURN[2..]));
    let release = Op::ReleaseVersion(ReleaseVersion { agent: alice(), message_id: id() });
    op_is(
        release.clone(),
        "0103ac02010d 1562616e6b2e76312e4163636f756e742f616c696365 018bcfe5680070018203040506070809",
    );

    let mut region = Region::default();
    region.apply_ops(1, 1, vec![record(turn.clone())]);
    assert_eq!(row(&region.rows, 0x20).1, format!("03{}0007", &RECORDED_TURN_VALUE[2..]));
    assert_eq!(recorded_turns::get(&region.rows, &alice()), Ok(Some(turn)));
    region.apply_ops(1, 2, vec![release]);
    assert_eq!(row(&region.rows, 0x20).1, RECORDED_TURN_VALUE);
}
