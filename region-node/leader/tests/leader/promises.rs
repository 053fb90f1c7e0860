//! Completions of promises: their checks, and their races with suspensions.

use crate::{
    script::{check, check_after},
    wakes::{SUSPEND, WAITING},
};

#[test]
fn a_completion_before_the_suspension_makes_the_message_due_at_once() {
    check_after(
        &[WAITING],
        "
        complete a 1 c2 good
        > check payment
        checked ok
        > propose note completion 1; complete a 1
        commit
        > reply c2 accepted
        > wake turn 1
        end a 1 wait:0:1000:own:x
        > propose suspend a 1
        commit
        > start a 1
        ",
    );
}

#[test]
fn a_completion_wakes_a_message_whose_suspension_is_not_committed() {
    check_after(
        &[WAITING],
        "
        end a 1 wait:0:1000:own:x
        > propose suspend a 1
        complete a 1 c2 reject
        > propose note completion 1; complete a 1
        commit
        commit
        > reply c2 accepted
        > start a 1
        end a 1 passed
        > propose finished 1; turn a 1 ok
        commit
        wait 1000
        ",
    );
}

#[test]
fn a_wrong_value_leaves_the_promise_open_even_for_a_value_that_arrives_during_its_check() {
    check_after(
        &[WAITING, SUSPEND],
        "
        complete a 1 c2 wrong
        > check payment
        complete a 1 c3 good
        complete a 1 c4 good
        checked wrong
        > reply c2 REQUEST_MALFORMED
        > check payment
        > propose note completion 1
        checked ok
        > propose note completion 1; complete a 1
        commit
        commit
        > reply c3 accepted
        > reply c4 accepted
        > start a 1
        complete a 1 c5 good
        > reply c5 accepted
        complete a 1 c6 other
        > reply c6 ID_REUSED
        > propose note completion 1
        ",
    );
}

#[test]
fn a_new_leader_checks_a_value_again() {
    check_after(
        &[WAITING, SUSPEND],
        "
        complete a 1 c2 wrong
        > check payment
        lead
        > reply c2 NOT_LEADER
        complete a 1 c2 wrong
        > check payment
        checked wrong
        > reply c2 REQUEST_MALFORMED
        > propose note completion 1
        ",
    );
}

#[test]
fn a_value_that_arrives_before_its_promise_exists_is_never_stored() {
    check(
        "
        call a 1 c1
        > start a 1
        record a 1
        > propose record a 1
        create a 1 payment
        > propose step a 1 $promise 0
        complete a 1 c2 wrong
        > propose note completion 1; complete nothing
        commit
        > recorded
        commit
        > recorded
        commit
        > reply c2 NOT_FOUND
        complete a 1 c3 good
        > check payment
        ",
    );
}

#[test]
fn a_promise_without_a_label_is_not_checked() {
    check(
        "
        call a 1 c1
        > start a 1
        record a 1
        > propose record a 1
        create a 1
        > propose step a 1 $promise 0
        commit
        > recorded
        commit
        > recorded
        end a 1 single:1000
        > propose suspend a 1
        commit
        timeline a
        > [Turn() ok, Wait(promise 0) open]
        complete a 1 c2 any
        > propose note completion 1; complete a 1
        commit
        > reply c2 accepted
        > start a 1
        ",
    );
}

#[test]
fn a_completion_that_follows_the_close_in_the_log_is_refused() {
    check_after(
        &[WAITING],
        "
        close a 1
        > propose step a 1 $promise 0
        complete a 1 c2 good
        > check payment
        checked ok
        > propose note completion 1; complete a 1
        commit
        > recorded
        commit
        > reply c2 NOT_FOUND
        ",
    );
}

#[test]
fn a_promise_can_be_awaited_again_after_a_timeout() {
    check_after(
        &[WAITING, SUSPEND],
        "
        wait 999
        wait 1
        > start a 1
        pass a 1 0
        > propose step a 1 $wait 0
        record a 1
        > propose record a 1
        open a 1 1 2000
        > propose step a 1 $wait 1
        commit
        > recorded
        commit
        > recorded
        commit
        > recorded
        end a 1 passed wait:1:2000:own
        > propose suspend a 1
        commit
        lead
        complete a 1 c2 reject
        > propose note completion 1; complete a 1
        commit
        > reply c2 accepted
        > start a 1
        end a 1 passed
        > propose finished 1; turn a 1 ok
        commit
        timeline a
        > [Turn() ok, Wait(own x) ok, Turn() ok, Wait(own) ok, Turn() ok]
        ",
    );
}
