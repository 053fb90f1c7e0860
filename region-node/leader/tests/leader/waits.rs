//! Turns that wait for calls: re-entrant messages, cycles, and calls that nobody needs any more.

use crate::script::check;

#[test]
fn a_call_of_its_own_chain_is_refused_unless_the_type_is_reentrant() {
    check(
        "
        call a 1 c1 chain:a,b
        > reply c1 CALL_CYCLE
        call re1 2 c2
        > start re1 2
        record re1 2
        > propose record re1 2
        commit
        > recorded
        ask re1 2 b
        call re1 3 c3 chain:re1,b via:2.0
        > start re1 3 inside
        end re1 3 x=1
        > propose turn re1 3 ok
        commit
        > reply c3 ok
        > inner turns committed
        answer re1 2 0
        end re1 2 y=2
        > propose turn re1 2 ok
        commit
        > reply c2 ok
        ",
    );
}

#[test]
fn a_cycle_of_waiting_agents_is_broken_by_refusing_one_call() {
    check(
        "
        call a 1 c1
        > start a 1
        call b 2 c2
        > start b 2
        record a 1
        > propose record a 1
        record b 2
        > propose record b 2
        commit
        > recorded
        commit
        > recorded
        ask a 1 b
        ask b 2 a
        call b 1.0 a chain:a
        > probe Search a 2.0
        call a 2.0 b chain:b
        > probe Search b 1.0
        signals
        > probe Search b 1.0
        > probe Search a 2.0
        signals
        > probe Confirm(0) a 2.0
        > probe Confirm(0) b 1.0
        signals
        > probe Confirm(1) b 1.0
        > probe Confirm(1) a 2.0
        signals
        > probe Break b 1.0
        > probe Break b 1.0
        signals
        > propose turn b 1.0 CALL_CYCLE
        commit
        > reply a CALL_CYCLE
        ",
    );
}

#[test]
fn once_its_caller_is_gone_a_waiting_call_is_removed_and_a_running_turn_is_not() {
    check(
        "
        call a 1 c1
        > start a 1
        call a 2 c2
        cancel a 2 c2
        cancel a 1 c1
        end a 1
        > propose turn a 1 ok
        commit
        ",
    );
}

#[test]
fn the_calls_of_a_turn_go_on_when_nobody_waits_for_it() {
    check(
        "
        call a 1 c1
        > start a 1
        record a 1
        > propose record a 1
        commit
        > recorded
        ask a 1 b
        cancel a 1 c1
        check
        answer a 1 0
        end a 1 x=1
        > propose turn a 1 ok
        commit
        ",
    );
}
