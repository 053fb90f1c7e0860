use super::{commands, describe, list, retry, shell_word, timeline};
use crate::{
    call::Types,
    output::{Terminal, testing::printed},
};
use afdg_proto::pb::admin::{
    CompletablePromise, DescribeMessageResponse, MessageState, MessageSummary, TimelineEvent,
};

const ID: &str = "01980a0e-6c1c-7b60-8b1e-0f4d7c1f2a33";

fn booking(state: MessageState) -> MessageSummary {
    MessageSummary {
        message_id: ID.to_owned(),
        agent: "tickets.v1.Booking/17".to_owned(),
        method: "Book".to_owned(),
        state: state.into(),
        since_ms: 60_000,
        due_ms: 600_000,
        waits_for: "promise payment".to_owned(),
        sent: true,
        ..Default::default()
    }
}

fn event(kind: &str, name: &str, started_ms: u64, ended_ms: u64) -> TimelineEvent {
    TimelineEvent { kind: kind.to_owned(), name: name.to_owned(), started_ms, ended_ms, ..Default::default() }
}

#[test]
fn a_list_fits_80_columns_with_whole_ids() {
    let table = list::table(&[booking(MessageState::Waiting)], 185_000);
    let expected = "\
ID                                    AGENT                  STATE    FOR
    DETAILS
01980a0e-6c1c-7b60-8b1e-0f4d7c1f2a33  tickets.v1.Booking/17  waiting   2m
    Book, promise payment, until 1970-01-01T00:10:00Z
";
    assert_eq!(table.render(Terminal { width: Some(80), has_colour: false }), expected);
}

#[test]
fn a_description_says_where_a_message_waits_and_since_when() {
    let hold = event("call", "Hold", 58_000, 58_004);
    let found = DescribeMessageResponse {
        message: Some(booking(MessageState::Waiting)),
        request: Some("ab".bytes().collect()),
        events: vec![
            TimelineEvent { agent: "t.Seat/a".to_owned(), message_id: "id-2".to_owned(), ..hold },
            TimelineEvent {
                attempts: 2,
                result_json: "7".to_owned(),
                ..event("action", "pay", 58_500, 60_000)
            },
            TimelineEvent { until_ms: 600_000, ..event("wait", "payment", 60_000, 0) },
        ],
        promises: vec![CompletablePromise { id: "p1_x".to_owned(), label: "payment".to_owned() }],
        ..Default::default()
    };
    let types = Types::new(Vec::new()).unwrap();
    let expected = "\
message id  01980a0e-6c1c-7b60-8b1e-0f4d7c1f2a33
agent       tickets.v1.Booking/17
method      Book
state       waiting
since       1970-01-01T00:01:00Z (5.0 s ago)
waits for   promise payment
until       1970-01-01T00:10:00Z
from        a client, as a send

the request has 2 bytes and can't be decoded

TIME                   TOOK  EVENT                    RESULT
1970-01-01T00:00:58Z   4 ms  call Hold                ok
1970-01-01T00:00:58Z  1.5 s  action pay (2 attempts)  7
1970-01-01T00:01:00Z  5.0 s  wait payment             in progress, until 1970-01-01T00:10:00Z

CAUSED MESSAGE  AGENT     METHOD
id-2            t.Seat/a  Hold

open promise  p1_x
label         payment

to complete the promise:
  afdg complete p1_x JSON

to cancel it:
  afdg agent cancel tickets.v1.Booking/17 --message 01980a0e-6c1c-7b60-8b1e-0f4d7c1f2a33 --reason TEXT

to read its log:
  afdg agent logs --message 01980a0e-6c1c-7b60-8b1e-0f4d7c1f2a33
";
    assert_eq!(printed(|output| describe::print(&found, &types, 65_000, output)), expected);
    let json = describe::as_json(&found, &types);
    assert_eq!(json["state"], "waiting");
    assert_eq!(json["events"][1]["result"], 7);
    assert!(json["events"][2]["ended_ms"].is_null());
}

#[test]
fn each_state_leads_to_the_command_that_applies() {
    let found = DescribeMessageResponse { letter: "3@t.T/a b".to_owned(), ..Default::default() };
    let first = |message: MessageSummary| commands::of(&found, &message).remove(0).1;
    for (state, command) in [(MessageState::Dead, "dead-letter"), (MessageState::Stuck, "stuck-turn")] {
        let expected = format!("afdg {command} retry '3@t.T/a b' --reason TEXT");
        assert_eq!(first(booking(state)), expected);
        assert!(retry::refusal(state, &found.letter).unwrap().ends_with(&expected));
    }
    let named = MessageSummary { name: "reminder".to_owned(), ..booking(MessageState::Delayed) };
    assert_eq!(first(named), "afdg schedule cancel tickets.v1.Booking/17 reminder --reason TEXT");
    assert!(first(booking(MessageState::Retrying)).starts_with("afdg message retry"));
    assert_eq!(retry::refusal(MessageState::Retrying, ""), None);
    let hidden = MessageSummary { message_id: String::new(), ..booking(MessageState::Waiting) };
    assert!(commands::of(&found, &hidden).is_empty());
}

#[test]
fn a_key_stays_one_word_of_a_command() {
    assert_eq!(shell_word("a.B/山田-1"), "a.B/山田-1");
    assert_eq!(shell_word(r"a.B/it's $x\"), r"'a.B/it'\''s $x'\\''");
}

#[test]
fn a_timeline_folds_failures_and_names_who_has_completed_a_promise() {
    let failed = |event| TimelineEvent { reason: "DOWN".to_owned(), text: "503".to_owned(), ..event };
    let late =
        TimelineEvent { reason: "NOT_FOUND".to_owned(), ..event("completion", "payment", 9_000, 9_000) };
    let found = DescribeMessageResponse {
        events: vec![
            TimelineEvent { attempts: 9, folded: 8, ..failed(event("turn", "", 1_000, 1_000)) },
            TimelineEvent { attempts: 40, ..failed(event("retry", "pay", 2_000, 8_000)) },
            TimelineEvent { attempts: 2, caller: "token:shop".to_owned(), ..late },
        ],
        ..Default::default()
    };
    let types = Types::new(Vec::new()).unwrap();
    let text = printed(|output| Ok(timeline::print(&found, &types, 0, output)?));
    for expected in [
        "turn (attempts 1 to 9)",
        "retry pay (40 failures)",
        "completion payment (2 times)  NOT_FOUND (from token:shop)",
    ] {
        assert!(text.contains(expected), "{text}");
    }
    let retrying = MessageSummary { action: "pay".to_owned(), ..booking(MessageState::Retrying) };
    assert!(commands::of(&found, &retrying).iter().all(|(_, command)| !command.contains("retry")));
}
