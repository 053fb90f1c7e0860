//! The erasure of a deleted agent's messages. Logs and disks contain the literals, so never edit them.

use crate::{
    cluster::{self, apply, apply_all},
    finished::finish,
    frozen_bytes::{alice, hex, lasting_id, op_is, record, recorded, refused, response, turn},
    frozen_bytes_sends::{accept, fail},
    region::{Region, agent, id},
};
use afdg_region_machine::{
    Op, OpOutcome,
    op::{
        CollectGarbage, CommitTurn, EraseAgent, ForgetIds, KeepId, LetterVerdict, Next, PurgeReplies,
        SettleDeadLetter,
    },
    table::{
        dead_letters,
        deletions::{self, Deletion},
        finished, inbox,
        recorded_turns::RecordedTurn,
        replies::{self, TurnReply},
    },
};
use afdg_types::{AgentRef, MessageId, Reason, Seed, SlotSet};

const ERASE_AGENT: &str = "
    0103ac0201261562616e6b2e76312e4163636f756e742f616c69636501000000000003800080000000000000000100000000
    00098000800000000000000032";
const PURGE_REPLIES: &str = "0103ac0201270100000000000180008000000000000000";
const TURN_WITH_SECRET: &str = "
    0103ac0201011562616e6b2e76312e4163636f756e742f616c696365018bcfe5680070018203040506070809074465706f73
    69740372657105011362616e6b2e76312e4163636f756e742f626f6280d095ffbc3195808080d0dd97ebaf01070000000000
    000000000000000000000101a53817a38c298a5d935dc454a3c69ce900";
const ROWS: &str = "\
    01=010101 02=0000000000000001 09= 3100000000000180008000000000000000=01f479c2a9cec6d380a083adbe92bc9\
    cadaa8e88ef0264023551746865206d657373616765206861732074616b656e206566666563742c206275742074686520726\
    5706c792077617320657261736564207768656e20746865206167656e74207761732064656c65746564 313633219036a58e\
    65be6d33b1c881db83=07f479f4f98ffc9c9587c4b78b80b4d0a5aa8e88ef026400230101000000000003800080000000000\
    00000010000000000098000800000000000000001 32000000000000006400000000000180008000000000000000= 320000\
    0000000000643633219036a58e65be6d33b1c881db83=";

const EXPIRES_AT_S: u64 = 100;

fn answer(agent: AgentRef, message_id: MessageId, reply: TurnReply) -> Op {
    let digest = replies::digest(&agent, "Do", b"");
    let turn = CommitTurn { recorded: false, expires_at_s: EXPIRES_AT_S, ..turn(reply, vec![]) };
    Op::CommitTurn(CommitTurn { agent, message_id, digest, ..turn })
}

fn erase(by: Option<MessageId>) -> Op {
    Op::EraseAgent(EraseAgent {
        agent: alice(),
        deletion: Deletion { by, suspended: vec![id(9)] },
        expires_at_s: 50,
    })
}

/// Returns a region in which the message 3 has deleted Alice. Her messages 1 and 2 were earlier, and 4 is later.
fn deleted() -> Region {
    let mut region = cluster::with_slots(SlotSet::all());
    let [first, third, fourth] = [1, 3, 4].map(|number| answer(alice(), id(number), response()));
    let (second, other) = (answer(alice(), id(2), refused()), answer(agent("bob"), id(5), response()));
    apply_all(&mut region, vec![first, second, other, third, erase(Some(id(3))), fourth]);
    region
}

fn erased_of(region: &Region, numbers: std::ops::RangeInclusive<u64>) -> Vec<u64> {
    let visible = |number| deletions::visible_reply(&region.rows, id(number)).unwrap().unwrap().reply;
    numbers.filter(|number| ![response(), refused()].contains(&visible(*number))).collect()
}

fn contains(region: &Region, text: &str) -> bool {
    region.rows.values().any(|value| value.windows(text.len()).any(|part| part == text.as_bytes()))
}

#[test]
fn frozen_operations_and_rows() {
    let secret = record(RecordedTurn { seed: Seed::with_secret(7, 1), ..recorded() });
    let purge = Op::PurgeReplies(PurgeReplies { message_ids: vec![id(1)] });
    let mut region = Region::default();
    apply_all(&mut region, vec![answer(alice(), id(1), response()), erase(Some(id(3))), purge.clone()]);
    let rows = Vec::from_iter(region.rows.iter().map(|(key, value)| format!("{}={}", hex(key), hex(value))));
    assert_eq!(rows.join(" "), ROWS);
    for (op, frozen) in
        [(erase(Some(id(3))), ERASE_AGENT), (purge, PURGE_REPLIES), (secret, TURN_WITH_SECRET)]
    {
        assert_eq!(op.format_version(), 21);
        op_is(op, frozen);
    }
}

#[test]
fn only_the_earlier_replies_of_the_agent_are_erased_and_they_keep_their_outcome() {
    let mut region = deleted();
    assert_eq!(erased_of(&region, 1..=5), [1, 2]);
    let [success, refusal] =
        [1, 2].map(|n| deletions::visible_reply(&region.rows, id(n)).unwrap().unwrap().reply);
    assert!(matches!(success, TurnReply::Failed { reason: Reason::ReplyErased, .. }) && success.is_success());
    let TurnReply::Refused(refusal) = refusal else { panic!("{refusal:?}") };
    assert_eq!((&*refusal.reason, refusal.metadata.len()), ("BALANCE_SHORT", 0));

    apply(&mut region, erase(None));
    assert_eq!(erased_of(&region, 1..=5), [1, 2, 3, 4]);
    let repeated = apply(&mut region, answer(alice(), id(1), response()));
    assert!(matches!(repeated, OpOutcome::Duplicate { .. }));
}

#[test]
fn a_deletion_is_shifted_and_restored_and_later_replies_are_visible_there() {
    let (mut source, mut restored) = (deleted(), Region::default());
    let mut target = cluster::with_slots(SlotSet::default());
    cluster::restore(&mut restored, &cluster::backup(&source), 1);
    cluster::shift(&mut source, &mut target, &SlotSet::all(), 1);
    for mut region in [target, restored] {
        apply(&mut region, answer(alice(), id(6), response()));
        assert_eq!(erased_of(&region, 1..=6), [1, 2]);
        apply(&mut region, erase(None));
        assert_eq!(erased_of(&region, 1..=6), [1, 2, 3, 4, 6]);
    }
}

#[test]
fn no_erased_reply_outlasts_its_deletion_and_then_no_row_is_left() {
    let (mut region, call) = (Region::default(), MessageId::derived(id(1), 0));
    let answers = [id(1), call].map(|id| answer(alice(), id, response()));
    apply_all(&mut region, [&answers[..], &[erase(None)]].concat());
    let forget =
        |region: &mut Region, now_s| apply(region, Op::ForgetIds(ForgetIds { now_s, routers_until_ms: 0 }));
    forget(&mut region, EXPIRES_AT_S);
    assert_eq!(erased_of(&region, 1..=1), [1]);

    for (message_id, expires_at_s) in [(id(1), 300), (call, 200)] {
        apply(&mut region, Op::KeepId(KeepId { message_id, expires_at_s }));
    }
    forget(&mut region, 200);
    // The calling turn still gets its answer.
    assert_eq!(replies::get(&region.rows, call).unwrap().unwrap().reply, response());
    assert_ne!(deletions::visible_reply(&region.rows, call).unwrap().unwrap().reply, response());
    forget(&mut region, 300);
    assert_eq!((deletions::get(&region.rows, &alice()), erased_of(&region, 1..=1)), (Ok(None), vec![1]));
    forget(&mut region, 301);
    assert_eq!([0x31, 0x32].map(|table| region.rows_of_table(table)), [0; 2]);
}

#[test]
fn a_purge_finds_all_erased_replies_page_by_page() {
    let mut region = Region::default();
    let secret = || TurnReply::Response("secret".into());
    let answers = (1..=2_500).map(|number| answer(alice(), id(number), secret()));
    apply_all(&mut region, answers.chain([erase(None), answer(alice(), id(0), response())]).collect());
    let (mut from, mut pages) = (Some(bytes::Bytes::new()), 0);
    while let Some(position) = from {
        let (message_ids, next) = deletions::erasable(&region.rows, &position).unwrap();
        apply(&mut region, Op::PurgeReplies(PurgeReplies { message_ids }));
        (from, pages) = (next, pages + 1);
    }
    assert_eq!((pages, contains(&region, "secret"), erased_of(&region, 0..=1)), (2, false, vec![1]));
    assert_eq!(deletions::erasable(&region.rows, b"").unwrap().0, []);
}

#[test]
fn many_finished_workflows_vanish_at_once_and_are_deleted_as_garbage() {
    let mut source = cluster::with_slots(SlotSet::all());
    let workflows = (1..=600).map(|number| finish(id(number), number));
    apply_all(&mut source, workflows.chain([erase(None), finish(id(601), 601)]).collect());
    let (mut target, mut restored) = (cluster::with_slots(SlotSet::default()), Region::default());
    cluster::restore(&mut restored, &cluster::backup(&source), 1_000);
    cluster::shift(&mut source, &mut target, &SlotSet::all(), 1_000);
    for mut region in [target, restored] {
        let is_found = |number: &u64| finished::find(&region.rows, id(*number)).unwrap().is_some();
        assert_eq!(
            (Vec::from_iter((1..=601).filter(is_found)), region.rows_of_table(0x2a)),
            (vec![601], 345)
        );
        while apply(&mut region, Op::CollectGarbage(CollectGarbage {})) == (OpOutcome::Done { more: true }) {}
        assert_eq!([0x2a, 0x34, 0x35, 0x40].map(|table| region.rows_of_table(table)), [1, 1, 1, 0]);
    }
}

#[test]
fn a_dead_letter_stays_without_its_request_and_never_runs() {
    let mut region = Region::default();
    apply_all(
        &mut region,
        vec![accept(), fail(Next::GiveUp { expires_at_s: EXPIRES_AT_S }, None), erase(None)],
    );
    let letter = dead_letters::get(&region.rows, &alice(), 1).unwrap().unwrap();
    assert!(letter.is_erased() && letter.send.request.is_empty() && letter.send.method == "Deposit");
    let retry = SettleDeadLetter { agent: alice(), number: 1, verdict: LetterVerdict::TryAgain, now_ms: 1 };
    assert_eq!(
        apply(&mut region, Op::SettleDeadLetter(retry)),
        OpOutcome::LetterIsOver { message_id: lasting_id() }
    );
    assert_eq!(inbox::all(&region.rows), Ok(vec![]));
}
