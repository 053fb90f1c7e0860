//! Limits on messages, and the order in which they are checked.

use crate::{
    script::{check, check_after},
    wakes::{SUSPEND, WAITING},
};

#[test]
fn a_type_has_so_many_messages_in_flight() {
    check(
        "
        limit in_flight_messages_max 2
        call a 1 c1
        > start a 1
        call b 2 c2
        > start b 2
        call c 3 c3
        > reply c3 OVERLOADED in_flight_messages_max
        call c 4 c4 chain:a
        > start c 4
        call a 1 c5
        > reply c5 OVERLOADED in_flight_messages_max
        ",
    );
}

#[test]
fn turns_wait_for_a_permit_of_their_type_but_calls_of_waiting_agents_get_one() {
    check(
        "
        limit turns_concurrent_max 1
        call a 1 c1
        > start a 1
        call b 2 c2
        call c 3 c3 chain:a
        > start c 3
        end a 1
        > propose turn a 1 ok
        end c 3
        > start b 2
        > propose turn c 3 ok
        ",
    );
}

#[test]
fn an_agent_has_so_many_waiting_messages() {
    check(
        "
        limit mailbox_messages_max 1
        call a 1 c1
        > start a 1
        call a 2 c2
        call a 3 c3
        > reply c3 OVERLOADED mailbox_messages_max
        send a 4 c4
        > reply c4 OVERLOADED mailbox_messages_max
        ",
    );
}

#[test]
fn a_node_that_stops_finishes_what_it_has_admitted() {
    check(
        "
        call a 1 c1
        > start a 1
        drain
        call a 2 c2
        > reply c2 DRAINING
        end a 1
        > propose turn a 1 ok
        commit
        > reply c1 ok
        ",
    );
}

#[test]
fn a_send_that_is_too_old_becomes_a_dead_letter() {
    check(
        "
        limit send_age_s_max 10
        call a 1 c1
        > start a 1
        send a 2 c2 from:b
        > propose accept a 2
        commit
        > reply c2 accepted
        wait 10001
        end a 1
        > propose turn a 1 ok; fail a 2, given up
        commit
        > reply c1 ok
        call a 3 c3
        > start a 3
        ",
    );
}

#[test]
fn a_handler_that_has_begun_is_finished_however_late_it_resumes() {
    check_after(
        &["limit send_age_s_max 10", WAITING, SUSPEND],
        "
        pause
        wait 1000
        wait 10001
        resume
        > start a 1
        end a 1 passed
        > propose finished 1; turn a 1 ok
        ",
    );
}

#[test]
fn a_stream_does_not_wait_for_the_turns_that_it_may_watch() {
    check(
        "
        limit turns_concurrent_max 1
        call a 1 c1
        > start a 1
        call a 2 c2 watch
        > confirm?
        confirm
        > start a for c2
        call b 3 c3 watch
        > confirm?
        confirm
        > start b for c3
        call a 4 c4 read
        > confirm?
        confirm
        ",
    );
}

#[test]
fn a_full_region_admits_the_messages_of_named_limits() {
    check(
        "
        call a 1 c1 bytes:268435457 chain:x,y,z,u,v,w
        > start a 1
        call re 2 c2
        > reply c2 OVERLOADED
        call limit 3 c3
        > start limit 3
        ",
    );
}

#[test]
fn an_expiry_takes_nothing_of_the_rate_and_does_not_follow_an_uncommitted_turn() {
    check(
        "
        limit turns_per_second_max 1
        call a 1 c1
        > start a 1
        call a 2 c2 expire
        call b 3 c3 expire
        > start b 3
        end a 1 a=1
        > reply c2 NOT_READY
        > propose turn a 1 ok
        ",
    );
}
