//! Transactions: participants, roots, and their conflicts.

use crate::script::{check, check_after};
use afdg_types::planted::{self, Bug};

/// The attempt `x5` of another region holds `p`, with a stored part.
const HELD: &str = "
    join p 1 c1 x5
    end p 1 x=1
    commit";

/// The root `a` runs the attempt `t1`.
const BEGUN: &str = "
    call a 1 c1
    begin a 1";

#[test]
fn a_participant_answers_once_its_part_is_stored_and_is_free_before_that_takes_effect() {
    check(
        "
        join p 1 c1 x5
        > start p 1
        end p 1 x=1 send:q
        > propose part p 0
        call p 2 c2
        commit
        > answer c1 ok
        tell p x5 c3 c1
        > start p 2
        > propose resolve p 1 (p +row +send)
        commit
        > reply c3 accepted
        > deliver p q 0
        stored
        > 0 parts, 0 decisions
        ",
    );
}

#[test]
fn a_refusal_holds_its_agent_too_and_ends_the_transaction_if_it_has_changed_others() {
    check(
        "
        join p 1 c1 x5
        > start p 1
        end p 1 refused saw:q
        > propose part p 0
        call p 2 c2
        commit
        > answer c1 NO
        join p 3 c3 x5
        > start p 3
        end p 3 refused changed:q
        > propose part p 1
        commit
        > answer c3 NO for all
        ",
    );
}

#[test]
fn only_the_listed_parts_take_effect() {
    check_after(
        &[HELD],
        "
        join p 1 c2 x5
        > start p 1
        end p 1 x=2 y=2
        > propose part p 1
        commit
        > answer c2 ok
        tell p x5 c3 c1
        > propose resolve p 2 (p +row)
        commit
        > reply c3 accepted
        stored
        > 0 parts, 0 decisions
        ",
    );
}

#[test]
fn a_new_leader_holds_the_agent_and_asks_until_it_knows() {
    check_after(
        &[HELD],
        "
        lead
        > verdict? p x5
        call p 2 c2
        wait 60000
        check
        learn p x5 nothing
        check
        > verdict? p x5
        learn p x5 c1
        > start p 2
        > propose resolve p 1 (p +row)
        ",
    );
}

#[test]
fn a_read_waits_until_the_parts_have_taken_effect() {
    check_after(
        &[HELD],
        "
        call p 2 c2 read
        > confirm?
        confirm
        tell p x5 c3 c1
        > propose resolve p 1 (p +row)
        call p 4 c4 read
        > confirm?
        confirm
        join p 5 c5 x6
        > start p 5
        end p 5 x=2
        > propose part p 0
        commit
        > start p for c2
        > start p for c4
        > reply c3 accepted
        call p 6 c6 read
        > confirm?
        confirm
        call p 7 c7 read until:100
        > confirm?
        confirm
        wait 100
        check
        > verdict? p x6
        > reply c7 DEADLINE_EXCEEDED
        tell p x6 c8 abort
        > reply c8 accepted
        > start p for c6
        > propose resolve p 1
        ",
    );
}

#[test]
fn a_call_keeps_its_place_behind_recorded_turns_that_end() {
    check(
        "
        call p 1 c1
        > start p 1
        record p 1
        > propose record p 1
        call p 2 c2
        join p 3 c3 x5
        wait 60
        end p 1
        > start p 2
        > propose turn p 1 ok
        record p 2
        > propose record p 2
        wait 60
        end p 2
        > start p 3
        > propose turn p 2 ok
        ",
    );
}

#[test]
fn a_client_gets_its_error_shortly_before_its_deadline() {
    check(
        "
        call a 1 c1 until:500
        > start a 1
        begin a 1
        > attempt t1
        wait 470
        end a 1 conflict
        > reply c1 DEADLINE_EXCEEDED
        ",
    );
}

#[test]
fn the_leader_begins_no_third_slow_attempt_that_would_miss_the_deadline() {
    check(
        "
        call a 1 c1 until:28000
        > start a 1
        begin a 1
        > attempt t1
        wait 10100
        end a 1 conflict
        wait 100
        > start a 1
        begin a 1
        > attempt t2
        wait 10100
        end a 1 conflict
        > reply c1 DEADLINE_EXCEEDED
        ",
    );
}

#[test]
fn a_pause_is_waited_for_without_a_time_limit() {
    check(
        "
        call a 1 c1 chain:w
        > start a 1
        begin a 1
        > attempt t1
        end a 1 conflict
        wait 40000
        > start a 1
        begin a 1
        > attempt t2
        end a 1 paused
        wait 900
        wait 200
        > start a 1
        begin a 1
        > attempt t3
        end a 1 conflict
        wait 100
        > start a 1
        ",
    );
}

#[test]
fn calls_of_transactions_need_no_permit() {
    check_after(
        &["limit turns_concurrent_max 1", BEGUN],
        "
        join p 2 c2 t1
        > start p 2
        join q 3 c3 t1
        > start q 3
        call r 4 c4
        ",
    );
}

#[test]
fn a_deletion_ends_the_sends_of_earlier_parts_to_their_agent() {
    check_after(
        &["join p 1 c1 x5\nend p 1 send:p send:q\ncommit\njoin p 2 c2 x5\nend p 2 delete\ncommit"],
        "
        tell p x5 c3 c1,c2
        > propose resolve p 2 (p +send) (p); forget finished
        ",
    );
}

#[test]
fn an_abort_ends_the_calls_of_its_attempt_and_follows_them() {
    check_after(
        &[HELD],
        "
        join p 2 c2 x5
        > start p 2
        ask p 2 q
        join p 3 c3 x5
        call p 4 c4
        tell p x5 c5 abort
        > reply c5 accepted
        > reply c3 TRANSACTION_CONFLICT
        > stop p 2
        > abort q x5
        > propose resolve p 1
        end p 2 x=2
        > reply c2 TRANSACTION_CONFLICT
        > start p 4
        commit
        stored
        > 0 parts, 0 decisions
        ",
    );
}

#[test]
fn a_leader_that_knows_no_part_acknowledges_only_through_its_log() {
    check_after(
        &[HELD],
        "
        tell p x5 c2 c1
        > propose resolve p 1 (p +row)
        commit
        > reply c2 accepted
        tell p x5 c3 c1
        > propose resolve p 0
        lead
        > reply c3 NOT_LEADER
        ",
    );
}

#[test]
fn older_transactions_wait_and_younger_ones_end() {
    check_after(
        &[HELD],
        "
        join p 2 c2 x9
        > reply c2 TRANSACTION_CONFLICT
        join p 3 c3 x3
        join p 4 c4 x4
        tell p x5 c5 abort
        > reply c5 accepted
        > reply c4 TRANSACTION_CONFLICT
        > start p 3
        > propose resolve p 1
        ",
    );
}

#[test]
fn a_call_waits_only_briefly_for_a_recorded_turn() {
    check(
        "
        call p 1 c1
        > start p 1
        join p 2 c2 x5
        wait 500
        record p 1
        > propose record p 1
        wait 99
        wait 1
        > reply c2 TRANSACTION_CONFLICT
        ",
    );
}

#[test]
fn a_decision_is_announced_after_its_commit_and_kept_until_it_is_acknowledged() {
    check_after(
        &[BEGUN],
        "
        end a 1 x=1 changed:far saw:near
        > propose turn a 1 ok decides far
        inquire a t1 c2
        > reply c2 undecided
        commit
        > resolve far t1
        > release near t1
        > reply c1 ok
        inquire a t1 c3
        > reply c3 committed
        lead
        > resolve far t1
        house
        stored
        > 0 parts, 1 decisions
        resolved far t1
        house
        > propose forget 1 decisions
        commit
        stored
        > 0 parts, 0 decisions
        ",
    );
}

#[test]
fn an_abort_is_presumed_only_through_the_log() {
    check_after(
        &[BEGUN],
        "
        inquire a t1 c2
        > reply c2 undecided
        lead
        > reply c1 OUTCOME_UNKNOWN
        inquire a t1 c3
        > propose resolve a 0
        commit
        > reply c3 aborted
        ",
    );
}

#[test]
fn a_transaction_within_a_region_is_one_operation() {
    check_after(
        &[BEGUN],
        "
        join p 2 c2 t1
        > start p 2
        end p 2 x=1
        > answer c2 ok
        join p 3 c3 t1
        > start p 3
        end p 3 y=1 every:1000:p
        > answer c3 ok
        call p 4 c4
        end a 1 got:c2 got:c3
        > start p 4
        > propose turn a 1 ok (p +row) (p +row +schedule)
        commit
        > reply c1 ok
        ",
    );
}

#[test]
fn a_refused_transaction_leaves_only_its_reply() {
    check_after(
        &[BEGUN],
        "
        ask a 1 far
        join p 2 c2 t1
        > start p 2
        end p 2 x=1
        > answer c2 ok
        call p 3 c3
        end a 1 refused got:c2 changed:far
        > abort far t1
        > start p 3
        > propose turn a 1 NO
        commit
        > reply c1 NO
        ",
    );
}

#[test]
fn a_root_runs_again_if_a_turn_has_read_an_unlisted_part() {
    check_after(
        &[BEGUN],
        "
        join p 2 c2 t1
        > start p 2
        end p 2 x=1
        > answer c2 ok
        join p 2 c3 t1
        > start p 2
        end p 2 refused
        > answer c3 NO
        end a 1 refused got:c3
        wait 4
        > start a 1
        ",
    );
}

#[test]
fn during_a_backoff_only_calls_of_agents_overtake() {
    check_after(
        &[BEGUN],
        "
        send a 2 c2 from:s
        > propose accept a 2
        call a 3 c3
        end a 1 conflict
        call a 4 c4 chain:b
        > start a 4
        end a 4
        > propose turn a 4 ok
        wait 4
        > start a 1
        ",
    );
}

#[test]
fn a_client_is_retried_until_its_deadline_and_others_for_a_limited_time() {
    check(
        "
        call a 1 c1 until:40000
        > start a 1
        begin a 1
        > attempt t1
        call b 2 c2 chain:w
        > start b 2
        begin b 2
        > attempt t2
        wait 30000
        check
        > stop b 2
        > stop a 1
        end a 1 conflict
        end b 2 conflict
        > propose turn b 2 TRANSACTION_CONFLICT
        wait 4
        > start a 1
        begin a 1
        > attempt t3
        end a 1 conflict
        wait 10000
        > reply c1 DEADLINE_EXCEEDED
        ",
    );
}

/// The window of entries is full, and an operation of `re1` waits behind a large one of its type.
const BACKLOG: &str = "
    call w 5 c5
    end w 5
    call w 6 c6
    end w 6
    call w 7 c7
    end w 7
    call w 8 c8
    end w 8
    send re2 9 c9 from:s bytes:100000
    call re1 10 c10
    end re1 10 x=1
    call a 1 c1
    begin a 1
    join re1 2 c2 t1";

#[test]
fn a_commit_follows_the_earlier_operations_of_all_its_agents() {
    check_after(
        &[BACKLOG],
        "
        end re1 2 x=2
        > answer c2 ok
        end a 1 got:c2
        commit
        > reply c5 ok
        > propose accept re2 9; turn re1 10 ok; turn a 1 ok (re1 +row)
        ",
    );
}

#[test]
fn a_refusal_follows_the_turns_whose_effects_it_has_read() {
    check_after(
        &[BACKLOG],
        "
        end re1 2 refused
        > answer c2 NO
        end a 1 refused got:c2
        commit
        > reply c5 ok
        > propose accept re2 9; turn re1 10 ok; resolve a 0 (re1); turn a 1 NO
        ",
    );
}

/// Plants the bugs in another process, because other tests run in this one. Fails in a build without planted bugs.
#[test]
fn the_scripts_find_the_planted_bugs() {
    let tests: [(Bug, fn()); 12] = [
        (
            Bug::AnswerBeforePart,
            a_participant_answers_once_its_part_is_stored_and_is_free_before_that_takes_effect,
        ),
        (
            Bug::RefusalReleases,
            a_refusal_holds_its_agent_too_and_ends_the_transaction_if_it_has_changed_others,
        ),
        (Bug::UnlistedPartsApplied, only_the_listed_parts_take_effect),
        (Bug::PartsForgotten, a_new_leader_holds_the_agent_and_asks_until_it_knows),
        (Bug::PartsTimeOut, a_new_leader_holds_the_agent_and_asks_until_it_knows),
        (Bug::ReadIgnoresParts, a_read_waits_until_the_parts_have_taken_effect),
        (
            Bug::ResolveBeforeCommit,
            a_decision_is_announced_after_its_commit_and_kept_until_it_is_acknowledged,
        ),
        (Bug::GapInParts, a_root_runs_again_if_a_turn_has_read_an_unlisted_part),
        (Bug::ResolvedWithoutLog, a_leader_that_knows_no_part_acknowledges_only_through_its_log),
        (Bug::VerdictWithoutLog, an_abort_is_presumed_only_through_the_log),
        (Bug::TransactionOvertakes, a_commit_follows_the_earlier_operations_of_all_its_agents),
        (Bug::RefusalOvertakes, a_refusal_follows_the_turns_whose_effects_it_has_read),
    ];
    let (variable, name) = ("AFDG_PLANTS_BUGS", std::thread::current().name().unwrap().to_owned());
    if std::env::var_os(variable).is_none() {
        let mut process = std::process::Command::new(std::env::current_exe().unwrap());
        let output = process.args(["--exact", &name]).env(variable, "1").output().unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        return assert!(printed.contains(" 1 passed"), "{printed}");
    }
    for (bug, test) in tests {
        planted::plant(bug);
        assert!(std::panic::catch_unwind(test).is_err(), "{} is not found", bug.name());
    }
}
