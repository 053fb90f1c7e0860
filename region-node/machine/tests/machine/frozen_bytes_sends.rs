//! Encodings of sends that logs and disks already contain. Add new literals, but never edit existing ones.

use crate::frozen_bytes::{
    alice, failed, is_row, lasting_id, op_is, origin, refused, response, turn, unhex, with_origin,
};
use crate::region::{Region, Table};
use afdg_region_machine::{
    CallsMade, Op,
    op::{AcceptSend, CommitTurn, FailAttempt, GivenUp, LetterVerdict, Next, SettleDeadLetter, SettleSends},
    table::{
        dead_letters::{self, DeadLetter, Side},
        inbox::{self, AcceptedSend, PastRun, Place},
        outbox::{self, OutgoingSend},
        replies,
    },
};
use afdg_types::{AgentRef, Origin};
use bytes::Bytes;

const ACCEPT_SEND: &str = "0103ac0201031562616e6b2e76312e4163636f756e742f616c696365a53817a38c298a5d935dc454a3c69ce9074465706f7369740372657105011362616e6b2e76312e4163636f756e742f626f6280d095ffbc3180d095ffbc31f4d395ffbc3102010101080d42414c414e43455f53484f52540a746f6f206c6974746c65010563656e74730332353000";
const COMMIT_TURN_WITH_SEND: &str = "0103ac0201001562616e6b2e76312e4163636f756e742f616c696365018bcfe5680070018203040506070809909eb8e8c0e1828589909cb0d080c181820284e9cfaa06000004726573700101011362616e6b2e76312e4163636f756e742f626f62a53817a38c298a5d935dc454a3c69ce9074465706f7369740372657180d095ffbc310000";
const TRY_AGAIN: &str = "0103ac0201041562616e6b2e76312e4163636f756e742f616c696365a53817a38c298a5d935dc454a3c69ce9020808746f6f206d7563680100f4d395ffbc3180d095ffbc3100";
const TRY_AGAIN_AFTER_CALLS: &str = "0103ac0201041562616e6b2e76312e4163636f756e742f616c696365a53817a38c298a5d935dc454a3c69ce9020808746f6f206d7563680100f4d395ffbc3180d095ffbc3101a53817a38c298a5d935dc454a3c69ce980d095ffbc31ac020001";
const GIVE_UP: &str = "0103ac0201041562616e6b2e76312e4163636f756e742f616c696365a53817a38c298a5d935dc454a3c69ce9020808746f6f206d756368010184e9cfaa0680d095ffbc3100";
const SETTLE_SENDS: &str = "0103ac0201051562616e6b2e76312e4163636f756e742f616c6963650207ac02010910020808746f6f206d75636880d095ffbc31";
const RETRY_LETTER: &str = "0103ac0201061562616e6b2e76312e4163636f756e742f616c696365090080d095ffbc31";
const DROP_LETTER: &str = "0103ac0201061562616e6b2e76312e4163636f756e742f616c696365090180d095ffbc31";
const NUMBERS_VALUE: &str = "0000000000000001";
const INBOX_KEY: &str = "213cf40f62616e6b2e76312e4163636f756e740005616c6963650000000000000000";
const INBOX_VALUE: &str = "01a53817a38c298a5d935dc454a3c69ce9074465706f7369740372657105011362616e6b2e76312e4163636f756e742f626f6280d095ffbc3180d095ffbc31f4d395ffbc3102010101080d42414c414e43455f53484f52540a746f6f206c6974746c65010563656e74730332353000";
const PLACE_KEY: &str = "22a53817a38c298a5d935dc454a3c69ce9";
const PLACE_VALUE: &str = "011562616e6b2e76312e4163636f756e742f616c69636500";
const OUTBOX_KEY: &str = "233cf40f62616e6b2e76312e4163636f756e740005616c6963650000000000000000";
const OUTBOX_VALUE: &str = "011362616e6b2e76312e4163636f756e742f626f62a53817a38c298a5d935dc454a3c69ce9074465706f7369740372657180d095ffbc3100";
const LETTER_KEY: &str = "243cf40f62616e6b2e76312e4163636f756e740005616c6963650000000000000001";
const LETTER_VALUE: &str = "011562616e6b2e76312e4163636f756e742f616c69636500a53817a38c298a5d935dc454a3c69ce9074465706f7369740372657105011362616e6b2e76312e4163636f756e742f626f6280d095ffbc3180d095ffbc31f4d395ffbc31030101020808746f6f206d7563680080d095ffbc31";

fn bob() -> AgentRef {
    "bank.v1.Account/bob".parse().unwrap()
}

fn accepted() -> AcceptedSend {
    AcceptedSend {
        message_id: lasting_id(),
        method: "Deposit".to_owned(),
        request: Bytes::from_static(b"req"),
        digest: 5,
        sender: Some(bob()),
        accepted_ms: 1_700_000_000_000,
        ready_ms: 1_700_000_000_000,
        due_ms: 1_700_000_000_500,
        attempts: 2,
        refusals: 1,
        last_failure: Some(refused()),
        run: None,
        origin: Origin::EMPTY,
    }
}

pub fn outgoing() -> OutgoingSend {
    OutgoingSend {
        to: bob(),
        message_id: lasting_id(),
        method: "Deposit".to_owned(),
        request: Bytes::from_static(b"req"),
        sent_ms: 1_700_000_000_000,
        due_ms: 0,
    }
}

pub fn accept() -> Op {
    Op::AcceptSend(AcceptSend { agent: alice(), send: accepted() })
}

pub fn fail(next: Next, run: Option<Box<PastRun>>) -> Op {
    let (agent, message_id, failure) = (alice(), lasting_id(), failed());
    Op::FailAttempt(FailAttempt {
        agent,
        message_id,
        failure,
        next,
        now_ms: 1_700_000_000_000,
        run,
        had_turn: true,
    })
}

fn sending() -> Op {
    Op::CommitTurn(CommitTurn { accepted: true, sends: vec![outgoing()], ..turn(response(), vec![]) })
}

#[test]
fn commands() {
    op_is(accept(), ACCEPT_SEND);
    op_is(sending(), COMMIT_TURN_WITH_SEND);
    op_is(fail(Next::TryAgain { due_ms: 1_700_000_000_500 }, None), TRY_AGAIN);
    op_is(fail(Next::GiveUp { expires_at_s: 1_700_000_900 }, None), GIVE_UP);
    let run = PastRun {
        parent: lasting_id(),
        now_ms: 1_700_000_000_000,
        seed: 300.into(),
        calls: CallsMade::unknown(),
        version: None,
        overlaps: false,
    };
    op_is(fail(Next::TryAgain { due_ms: 1_700_000_000_500 }, Some(Box::new(run))), TRY_AGAIN_AFTER_CALLS);
    let given_up = GivenUp { number: 9, attempts: 16, failure: failed() };
    let accepted = vec![7, 300];
    let settle =
        SettleSends { sender: alice(), accepted, given_up: Some(given_up), now_ms: 1_700_000_000_000 };
    op_is(Op::SettleSends(settle), SETTLE_SENDS);
    let letter = |verdict| {
        Op::SettleDeadLetter(SettleDeadLetter {
            agent: alice(),
            number: 9,
            verdict,
            now_ms: 1_700_000_000_000,
        })
    };
    op_is(letter(LetterVerdict::TryAgain), RETRY_LETTER);
    op_is(letter(LetterVerdict::Drop), DROP_LETTER);
}

#[test]
fn rows() {
    let mut region = Region::default();
    region.apply_ops(3, 1, vec![accept()]);
    is_row(&region.rows, 0x02, "02", NUMBERS_VALUE);
    is_row(&region.rows, 0x21, INBOX_KEY, INBOX_VALUE);
    is_row(&region.rows, 0x22, PLACE_KEY, PLACE_VALUE);
    region.apply_ops(3, 2, vec![fail(Next::GiveUp { expires_at_s: 1_700_000_900 }, None)]);
    is_row(&region.rows, 0x24, LETTER_KEY, LETTER_VALUE);
    let mut region = Region::default();
    region.apply_ops(3, 1, vec![sending()]);
    is_row(&region.rows, 0x23, OUTBOX_KEY, OUTBOX_VALUE);
}

#[test]
fn what_was_stored_is_read() {
    let mut rows = Table::new();
    for (key, value) in [
        (INBOX_KEY, INBOX_VALUE),
        (PLACE_KEY, PLACE_VALUE),
        (OUTBOX_KEY, OUTBOX_VALUE),
        (LETTER_KEY, LETTER_VALUE),
    ] {
        rows.insert(unhex(key).into(), unhex(value).into());
    }
    let place = Place { agent: alice(), number: 0 };
    assert_eq!(inbox::place(&rows, lasting_id()), Ok(Some(place.clone())));
    assert_eq!(inbox::get(&rows, &place), Ok(accepted()));
    assert_eq!(inbox::all(&rows), Ok(vec![(alice(), accepted())]));
    assert_eq!(outbox::get(&rows, &alice(), 0), Ok(Some(outgoing())));
    assert_eq!(
        outbox::all(&rows),
        Ok(vec![outbox::StoredSend { sender: alice(), to: bob(), number: 0, bytes: 3 }])
    );
    let send = AcceptedSend { attempts: 3, last_failure: Some(failed()), ..accepted() };
    let letter = DeadLetter { to: alice(), side: Side::Receiver, send, died_ms: 1_700_000_000_000 };
    assert_eq!(dead_letters::get(&rows, &alice(), 1), Ok(Some(letter)));
    assert_eq!(dead_letters::page(&rows, None, 10).unwrap().letters.len(), 1);
    assert_eq!(replies::get(&rows, lasting_id()), Ok(None));
}

#[test]
fn origins_stay_with_sends_and_their_dead_letters() {
    let retry = || {
        Op::SettleDeadLetter(SettleDeadLetter {
            agent: alice(),
            number: 1,
            verdict: LetterVerdict::TryAgain,
            now_ms: 5,
        })
    };
    let mut receiver = Region::default();
    let send = AcceptedSend { origin: origin(), ..accepted() };
    receiver.apply_ops(3, 1, vec![Op::AcceptSend(AcceptSend { agent: alice(), send })]);
    is_row(&receiver.rows, 0x21, INBOX_KEY, &with_origin(INBOX_VALUE));
    receiver.apply_ops(3, 2, vec![fail(Next::GiveUp { expires_at_s: 1_700_000_900 }, None)]);
    is_row(&receiver.rows, 0x24, LETTER_KEY, &with_origin(LETTER_VALUE));
    receiver.apply_ops(3, 3, vec![retry()]);
    assert_eq!(inbox::all(&receiver.rows).unwrap()[0].1.origin, origin());

    let mut sender = Region::default();
    let commit = CommitTurn { origin: origin(), sends: vec![outgoing()], ..turn(response(), vec![]) };
    sender.apply_ops(3, 1, vec![Op::CommitTurn(commit)]);
    is_row(&sender.rows, 0x23, OUTBOX_KEY, &with_origin(OUTBOX_VALUE));
    let given_up = Some(GivenUp { number: 0, attempts: 16, failure: failed() });
    let give_up = SettleSends { sender: alice(), accepted: vec![], given_up, now_ms: 4 };
    sender.apply_ops(3, 2, vec![Op::SettleSends(give_up), retry()]);
    assert_eq!(outbox::get_with_origin(&sender.rows, &alice(), 2).unwrap().unwrap().1, origin());
}
