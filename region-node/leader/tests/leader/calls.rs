//! Calls, repeated calls, and turns that call others.

use crate::script::check;

#[test]
fn an_agent_has_one_turn_at_a_time_and_the_next_one_does_not_wait_for_the_commit() {
    check(
        "
        call a 1 c1
        > start a 1
        call a 2 c2
        call b 3 c3
        > start b 3
        end a 1 x=1
        > start a 2
        > propose turn a 1 ok
        end a 2
        > propose turn a 2 ok
        commit
        > reply c1 ok
        commit
        > reply c2 ok
        ",
    );
}

#[test]
fn a_repeated_call_waits_for_the_first_and_later_gets_the_recorded_reply() {
    check(
        "
        call a 1 c1
        > start a 1
        call a 1 c2
        end a 1
        > propose turn a 1 ok
        commit
        > reply c1 ok
        > reply c2 ok
        call a 1 c3
        > reply c3 ok
        attach a 1 c4
        > reply c4 ok
        attach a 2 c5
        > confirm?
        confirm
        > reply c5 NOT_FOUND
        ",
    );
}

#[test]
fn a_refusal_is_recorded_like_a_response_and_a_panic_too() {
    check(
        "
        call a 1 c1
        > start a 1
        end a 1 refused x=1
        > propose turn a 1 NO
        commit
        > reply c1 NO
        call a 1 c2
        > reply c2 NO
        call a 2 c3
        > start a 2
        end a 2 panic
        > propose turn a 2 HANDLER_PANICKED
        commit
        > reply c3 HANDLER_PANICKED
        call a 2 c4
        > reply c4 HANDLER_PANICKED
        ",
    );
}

#[test]
fn a_read_starts_once_the_lead_is_confirmed_and_beside_a_turn() {
    check(
        "
        call a 1 c1
        > start a 1
        call a 2 c2 read
        > confirm?
        call a 3 c3 read
        confirm
        > start a for c2
        > confirm?
        read c2
        confirm
        > start a for c3
        read c3
        ",
    );
}

#[test]
fn a_read_is_refused_if_the_lead_is_not_confirmed() {
    check(
        "
        call a 1 c1 read
        > confirm?
        deny
        > reply c1 NOT_LEADER
        ",
    );
}

#[test]
fn a_turn_is_recorded_before_its_first_call_and_a_new_leader_runs_it_again() {
    check(
        "
        call a 1 c1
        > start a 1
        record a 1
        > propose record a 1
        commit
        > recorded
        ask a 1 b
        lead
        > reply c1 OUTCOME_UNKNOWN
        > start a 1 again
        call a 1 c2
        end a 1 x=1
        > propose turn a 1 ok
        commit
        > reply c2 ok
        ",
    );
}

#[test]
fn a_turn_that_has_called_others_gets_stuck_instead_of_failing() {
    check(
        "
        call a 1 c1
        > start a 1
        record a 1
        > propose record a 1
        commit
        > recorded
        ask a 1 b
        answer a 1 0
        end a 1 panic
        > propose release version; stuck a 1
        commit
        > reply c1 TURN_STUCK
        call a 1 c2
        > reply c2 TURN_STUCK
        call a 2 c3
        > reply c3 AGENT_STUCK
        send a 3 c4
        wait 2
        > propose accept a 3
        commit
        > reply c4 accepted
        lead
        > start a 1 again
        end a 1 x=1
        > start a 3
        > propose turn a 1 ok
        commit
        ",
    );
}

#[test]
fn when_the_lead_is_lost_only_messages_without_a_turn_had_no_effect() {
    check(
        "
        call a 1 c1
        > start a 1
        call a 2 c2
        call a 3 c3
        end a 1
        > start a 2
        > propose turn a 1 ok
        lead
        > reply c2 OUTCOME_UNKNOWN
        > reply c3 NOT_LEADER
        > reply c1 OUTCOME_UNKNOWN
        call a 1 c4
        > start a 1
        ",
    );
}

#[test]
fn a_message_whose_deadline_has_passed_gets_no_turn() {
    check(
        "
        call a 1 c1
        > start a 1
        call a 2 c2 until:100
        call a 3 c3 until:300
        wait 200
        end a 1
        > reply c2 DEADLINE_EXCEEDED
        > start a 3
        > propose turn a 1 ok
        ",
    );
}

#[test]
fn a_refused_message_is_not_recorded() {
    check(
        "
        call a 1 c1 chain:a
        > reply c1 CALL_CYCLE
        attach a 1 c2
        > confirm?
        confirm
        > reply c2 NOT_FOUND
        ",
    );
}
