//! The history of an agent.

use crate::script::check;

#[test]
fn a_turn_is_listed_once_it_is_committed_and_until_the_leader_changes() {
    check(
        "
        call a 1 c1
        > start a 1
        wait 3
        end a 1
        > propose turn a 1 ok
        history a
        wait 5
        commit
        > reply c1 ok
        history a
        > 1 Do 3 ms ok
        lead
        history a
        ",
    );
}

#[test]
fn messages_without_a_turn_are_listed_until_the_history_is_turned_off() {
    check(
        "
        limit in_flight_messages_max 2
        call a 1 c1
        > start a 1
        call a 2 c2 until:1
        call a 3 c3
        > reply c3 OVERLOADED in_flight_messages_max
        wait 2
        end a 1
        > reply c2 DEADLINE_EXCEEDED
        > propose turn a 1 ok
        commit
        > reply c1 ok
        history a
        > 1 Do 2 ms ok
        > 2 Do 0 ms DEADLINE_EXCEEDED
        > 3 Do 0 ms OVERLOADED
        limit history_messages_max 0
        history a
        ",
    );
}

#[test]
fn an_operators_deletion_clears_the_history() {
    check(
        "
        format 21
        call a 1 c1
        > start a 1
        end a 1
        > propose turn a 1 ok
        commit
        > reply c1 ok
        call a 2 c2 delete
        > start a 2
        end a 2 delete
        > propose turn a 2 ok; erase a
        history a
        > 1 Do 0 ms ok
        commit
        > reply c2 ok
        history a
        ",
    );
}
