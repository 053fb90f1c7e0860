//! A deletion erases the agent's earlier messages, whichever leader finishes it.

use crate::{
    script::{check, check_after, effects_of},
    wakes::{SUSPEND, WAITING},
};

#[test]
fn a_deletion_clears_the_history_and_keeps_its_own_reply() {
    check(
        "
        format 21
        call a 1 c1
        > start a 1
        end a 1 refused
        > propose turn a 1 NO
        commit
        > reply c1 NO
        call a 2 c2
        > start a 2
        end a 2 delete
        > propose turn a 2 ok; erase a
        commit
        > reply c2 ok
        history a
        attach a 2 c3
        > reply c3 ok
        ",
    );
}

#[test]
fn a_new_leader_ends_the_waiting_messages_of_a_deleted_agent() {
    check_after(
        &[WAITING, SUSPEND],
        "
        format 21
        call a 2 c2
        > start a 2
        slow
        end a 2 delete
        > propose turn a 2 ok; erase a
        commit
        > reply c2 ok
        lead
        > propose turn a 1 TURN_ABANDONED
        ",
    );
}

#[test]
fn a_new_leader_ends_only_the_sends_to_itself_from_before_the_deletion() {
    check(
        "
        format 21
        send a 1 a1 from:a due:5000
        > propose accept a 1
        commit
        > reply a1 accepted
        call a 2 c2
        > start a 2
        slow
        end a 2 delete
        > propose turn a 2 ok; erase a
        commit
        > reply c2 ok
        lead
        > propose turn a 1 MESSAGE_CANCELLED
        rows
        commit
        send a 3 a3 from:a due:5000
        > propose accept a 3
        commit
        > reply a3 accepted
        lead
        ",
    );
}

/// The message 1 of `a` has sent `1>0` to `a`.
const IN_OUTBOX: &str = "
    format 21
    call a 1 c1
    end a 1 send:a
    commit
    call a 2 c2
    ";

#[test]
fn a_send_to_itself_that_is_on_its_way_ends_but_not_that_of_the_deleting_turn() {
    check_after(
        &[IN_OUTBOX],
        "
        end a 2 delete send:a
        > propose turn a 2 ok; erase a
        send a 1>0 early from:a
        > reply early OVERLOADED
        commit
        > reply c2 ok
        lead
        > deliver a a 0 1
        send a 1>0 late from:a
        > reply late accepted
        send a 2>0 own from:a
        > start a 2>0
        > propose accept a 2>0
        ",
    );
}

#[test]
fn a_send_to_itself_that_is_accepted_just_before_a_deletion_ends() {
    check_after(
        &[IN_OUTBOX],
        "
        send a 1>0 a1 from:a due:5000
        > propose accept a 1>0
        end a 2 delete
        > propose turn a 2 ok; erase a
        commit
        > reply a1 accepted
        commit
        > reply c2 ok
        > propose turn a 1>0 MESSAGE_CANCELLED
        commit
        wait 5000
        ",
    );
}

#[test]
fn a_send_to_itself_that_is_being_read_ends_before_and_after_the_commit() {
    check_after(
        &[IN_OUTBOX],
        "
        send a 1>0 a1 from:a due:1000
        > propose accept a 1>0
        commit
        > reply a1 accepted
        send a 3 a3 from:a due:5000
        > propose accept a 3
        commit
        > reply a3 accepted
        slow
        wait 1000
        end a 2 delete
        > propose turn a 2 ok; erase a
        rows
        > propose turn a 1>0 MESSAGE_CANCELLED
        slow
        commit
        > reply c2 ok
        wait 4000
        rows
        > propose turn a 3 MESSAGE_CANCELLED
        ",
    );
}

#[test]
fn more_sends_to_itself_than_one_read_finds_all_end() {
    const SENDS: usize = 600;
    let sends: String = (0..SENDS).map(|n| format!("send a s{n} a{n} from:a due:5000\ncommit\n")).collect();
    let commits = "commit\n".repeat(SENDS);
    let effects = effects_of(&format!("format 21\n{sends}call a 1 c1\nend a 1 delete\n{commits}wait 5000"));
    assert_eq!(effects.concat().matches("MESSAGE_CANCELLED").count(), SENDS);
    assert_eq!(Vec::from_iter(effects.iter().filter(|line| line.starts_with("start"))), ["start a 1"]);
}
