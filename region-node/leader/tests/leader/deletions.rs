//! A deletion erases the agent's earlier messages, whichever leader finishes it.

use crate::{
    script::{check, check_after},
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
