//! Sends that end without further attempts, and the timelines of ended turns.

use crate::{
    script::{check, check_after},
    wakes::{SUSPEND, WAITING},
};

#[test]
fn a_send_with_a_final_refusal_is_accepted_and_ends_with_it() {
    check(
        "
        send a 1 c1
        > start a 1
        end a 1 final
        > propose accept a 1; turn a 1 NO
        commit
        > reply c1 accepted
        lead
        attach a 1 c2
        > reply c2 NO
        wait 1000
        ",
    );
}

#[test]
fn a_final_refusal_lets_the_later_sends_of_its_sender_continue() {
    check(
        "
        send a 1 b1 from:b
        > start a 1
        > propose accept a 1
        end a 1 refused
        > propose fail a 1, again at 50
        send a 2 b2 from:b after:1
        > propose accept a 2
        commit
        > reply b1 accepted
        commit
        commit
        > reply b2 accepted
        wait 50
        > start a 1
        end a 1 final
        > start a 2
        > propose turn a 1 NO
        ",
    );
}

#[test]
fn a_final_refusal_after_a_wait_deletes_the_promise() {
    check_after(
        &[WAITING, SUSPEND],
        "
        wait 1000
        > start a 1
        end a 1 passed final
        > propose finished 1; turn a 1 NO
        commit
        timeline a
        > [Turn() ok, Wait(own x) ok, Turn() NO]
        complete a 1 c2 good
        > propose note completion 1; complete nothing
        ",
    );
}

#[test]
fn a_hopeless_send_becomes_a_dead_letter_at_once() {
    check(
        "
        send a 1 c1
        > start a 1
        attach a 1 c2
        end a 1 hopeless
        > propose accept a 1; fail a 1, given up
        commit
        > reply c1 accepted
        > reply c2 TURN_TOO_LARGE
        timeline a
        > [Turn() TURN_TOO_LARGE]
        ",
    );
}

#[test]
fn the_caller_of_a_resumed_handler_hears_of_a_hopeless_turn_at_once() {
    check_after(
        &[WAITING, SUSPEND],
        "
        attach a 1 c2
        wait 1000
        > start a 1
        end a 1 passed hopeless
        > propose finished 1; fail a 1, given up
        commit
        > reply c2 TURN_ABANDONED
        ",
    );
}

#[test]
fn only_a_turn_with_events_has_a_timeline_and_a_refusal_has_no_sends() {
    check(
        "
        call a 1 c1
        > start a 1
        end a 1
        > propose turn a 1 ok
        commit
        > reply c1 ok
        timeline a
        > []
        call a 2 c2
        > start a 2
        end a 2 send:b refused
        > propose turn a 2 NO
        commit
        > reply c2 NO
        timeline a
        > [Turn() NO]
        call a 3 c3
        > start a 3
        end a 3 send:b
        > propose turn a 3 ok
        commit
        > reply c3 ok
        > deliver a b 0
        timeline a
        > [Turn() ok, Send(Do) ok]
        ",
    );
}
