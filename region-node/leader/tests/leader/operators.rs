//! Messages and schedules that an operator cancels.

use crate::script::check;

#[test]
fn a_waiting_call_gets_no_turn_and_an_error() {
    check(
        "
        call a 1 c1
        > start a 1
        call a 2 c2
        operator cancel a 2
        > propose turn a 2 MESSAGE_CANCELLED
        commit
        > operator true
        > reply c2 MESSAGE_CANCELLED
        end a 1
        > propose turn a 1 ok
        commit
        > reply c1 ok
        call a 2 c3
        > reply c3 MESSAGE_CANCELLED
        ",
    );
}

#[test]
fn a_running_turn_is_stopped_and_the_next_one_starts() {
    check(
        "
        call a 1 c1
        > start a 1
        call a 2 c2
        operator cancel a 1
        > stop a 1
        end a 1 stopped
        > start a 2
        > propose turn a 1 MESSAGE_CANCELLED
        commit
        > operator true
        > reply c1 MESSAGE_CANCELLED
        ",
    );
}

#[test]
fn a_turn_that_ends_before_it_is_stopped_takes_effect() {
    check(
        "
        call a 1 c1
        > start a 1
        operator cancel a 1
        > stop a 1
        end a 1
        > propose turn a 1 ok
        commit
        > operator false
        > reply c1 ok
        ",
    );
}

#[test]
fn a_turn_that_has_called_others_is_stopped_too_and_its_calls_are_cancelled() {
    check(
        "
        call a 1 c1
        > start a 1
        record a 1
        > propose record a 1
        commit
        > recorded
        ask a 1 b
        operator cancel a 1
        > stop a 1
        > cancel b 1.0
        end a 1 stopped
        > propose turn a 1 TURN_ABANDONED
        commit
        > operator true
        > reply c1 TURN_ABANDONED
        ",
    );
}

#[test]
fn a_waiting_send_becomes_a_dead_letter() {
    check(
        "
        call a 1 c1
        > start a 1
        send a 2 c2 from:b
        > propose accept a 2
        commit
        > reply c2 accepted
        operator cancel a 2
        > propose fail a 2, given up
        commit
        > operator true
        ",
    );
}

#[test]
fn a_running_send_is_stopped_and_not_retried() {
    check(
        "
        send a 1 c1 from:b
        > start a 1
        > propose accept a 1
        commit
        > reply c1 accepted
        operator cancel a 1
        > stop a 1
        end a 1 stopped
        > propose fail a 1, given up
        commit
        > operator true
        wait 1000
        ",
    );
}

#[test]
fn a_send_that_is_retried_is_cancelled_and_later_ones_of_its_sender_continue() {
    check(
        "
        send a 1 c1 from:b
        > start a 1
        > propose accept a 1
        commit
        > reply c1 accepted
        end a 1 panic
        > propose fail a 1, again at 50
        commit
        send a 2 c2 from:b
        > propose accept a 2
        commit
        > reply c2 accepted
        operator cancel a 1
        > start a 2
        > propose fail a 1, given up
        commit
        > operator true
        wait 1000
        ",
    );
}

#[test]
fn a_send_that_is_cancelled_while_its_failure_is_committed_holds_back_no_other() {
    check(
        "
        send a 1 c1 from:b
        > start a 1
        > propose accept a 1
        commit
        > reply c1 accepted
        end a 1 panic
        > propose fail a 1, again at 50
        slow
        operator cancel a 1
        commit
        rows
        > propose fail a 1, given up
        commit
        > operator true
        send a 2 c2 from:b
        > start a 2
        > propose accept a 2
        ",
    );
}

#[test]
fn a_message_that_has_its_result_is_not_cancelled() {
    check(
        "
        call a 1 c1
        > start a 1
        end a 1
        > propose turn a 1 ok
        commit
        > reply c1 ok
        operator cancel a 1
        > operator false
        ",
    );
}

#[test]
fn a_schedules_waiting_message_is_cancelled_with_it() {
    check(
        "
        call a 1 c1
        > start a 1
        end a 1 every:100:a
        > propose turn a 1 ok
        commit
        > reply c1 ok
        call a 2 c2
        > start a 2
        wait 100
        > propose fire a tick times 1
        commit
        operator unset a
        > propose cancel a tick
        commit
        > operator true
        > propose turn a m1 MESSAGE_CANCELLED
        commit
        end a 2
        > propose turn a 2 ok
        commit
        > reply c2 ok
        ",
    );
}

#[test]
fn a_schedules_waiting_message_is_cancelled_by_the_turn_that_cancels_the_schedule() {
    check(
        "
        call a 1 c1
        > start a 1
        end a 1 every:100:a
        > propose turn a 1 ok
        commit
        > reply c1 ok
        call a 2 c2
        > start a 2
        wait 100
        > propose fire a tick times 1
        commit
        end a 2 unset
        > propose turn a 2 ok; turn a m1 MESSAGE_CANCELLED
        commit
        > reply c2 ok
        commit
        > no entry is in flight
        ",
    );
}

#[test]
fn all_waiting_messages_of_a_cancelled_schedule_are_cancelled() {
    check(
        "
        call a 1 c1
        > start a 1
        end a 1 every:100:a:all
        > propose turn a 1 ok
        commit
        > reply c1 ok
        call a 2 c2
        > start a 2
        wait 300
        > propose fire a tick times 3
        commit
        end a 2 unset
        > propose turn a 2 ok; turn a m1 MESSAGE_CANCELLED; turn a m2 MESSAGE_CANCELLED; turn a m3 MESSAGE_CANCELLED
        ",
    );
}

#[test]
fn a_cancelled_schedule_whose_message_was_retried_lets_later_messages_continue() {
    check(
        "
        call a 1 c1
        > start a 1
        end a 1 every:100:a
        > propose turn a 1 ok
        commit
        > reply c1 ok
        wait 100
        > propose fire a tick times 1
        commit
        > start a m1
        end a m1 panic
        > propose fail a m1, again at 150
        commit
        send a 2 c2 from:a
        > propose accept a 2
        commit
        > reply c2 accepted
        operator unset a
        > propose cancel a tick
        commit
        > operator true
        > start a 2
        > propose turn a m1 MESSAGE_CANCELLED
        commit
        end a 2
        > propose turn a 2 ok
        commit
        ",
    );
}

#[test]
fn a_deleted_agents_messages_to_itself_are_cancelled() {
    check(
        "
        call a 1 c1
        > start a 1
        send a 2 c2 from:a
        > propose accept a 2
        commit
        > reply c2 accepted
        send a 3 c3 from:a due:5000
        > propose accept a 3
        commit
        > reply c3 accepted
        send a 4 c4 from:b
        > propose accept a 4
        commit
        > reply c4 accepted
        end a 1 delete
        > start a 4
        > propose turn a 1 ok; forget finished; turn a 2 MESSAGE_CANCELLED; turn a 3 MESSAGE_CANCELLED
        commit
        > reply c1 ok
        commit
        > no entry is in flight
        wait 5000
        ",
    );
}

#[test]
fn a_deletion_that_fails_cancels_nothing() {
    check(
        "
        send a 1 c1 from:a due:5000
        > propose accept a 1
        commit
        > reply c1 accepted
        call a 2 c2
        > start a 2
        end a 2 delete every:0:a
        > propose turn a 2 TURN_TOO_LARGE
        commit
        > reply c2 TURN_TOO_LARGE
        wait 5000
        > start a 1
        ",
    );
}
