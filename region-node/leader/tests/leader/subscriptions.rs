//! The region's copy of the definitions, the records of subscriptions, and records with their own key.

use crate::{
    script::{check, effects_of},
    topics,
};

const SUBSCRIBED: &str = "subscribe 1\n> propose follow 1\ncommit\n";

fn check_subscribed(script: &str) {
    check(&format!("{SUBSCRIBED}{script}"));
}

/// Returns the effects that begin with one of `prefixes`.
fn selected_effects(script: &str, prefixes: &[&str]) -> Vec<String> {
    let mut effects = effects_of(&format!("subscribe 1\ncommit\n{script}"));
    effects.retain(|effect| prefixes.iter().any(|prefix| effect.starts_with(prefix)));
    effects
}

fn starts_of_a(offsets: std::ops::Range<u64>) -> Vec<String> {
    offsets.map(|offset| format!("start a r{offset}")).collect()
}

#[test]
fn definitions_are_copied_once_if_they_are_newer() {
    check(
        "
        position 4
        > operator false
        subscribe 2
        > propose follow 2
        subscribe 2
        lead
        > propose follow 2
        position 5
        > propose positions
        commit
        commit
        > operator true
        saved
        > saved Some(5)
        lead
        subscribe 1
        house
        ",
    );
}

#[test]
fn upkeep_takes_one_step_at_a_time_and_continues_after_a_failover_and_on_a_full_disk() {
    check(
        "
        subscribe 1 index index index
        > propose follow 1
        commit
        > propose upkeep
        house
        commit
        > propose upkeep
        lead
        house
        > propose upkeep
        disk full
        commit
        house
        > propose upkeep
        commit
        house
        ",
    );
}

#[test]
fn outdated_routes_delete_no_partition() {
    check(
        "
        topic here
        call a 1 c1
        > start a 1
        end a 1 publish
        > propose turn a 1 ok +record
        commit
        > reply c1 ok
        subscribe 2
        > propose follow 2
        commit
        subscribe 1
        topic gone
        house
        subscribe 2
        topic gone
        house
        > propose delete partition
        ",
    );
}

#[test]
fn records_get_their_turns_after_the_commit_in_order_and_once() {
    check(
        "
        subscribe 1
        > propose follow 1
        offer 1 a:0 b:1 a:2
        commit
        > propose records 0 to 2
        pending
        > pending 3
        commit
        > offer 1: 3
        > start a r0
        > start b r1
        end a r0
        > start a r2
        > propose turn a r0 ok
        commit
        offer 2 a:0 b:1 a:2 c:3
        > propose records 0 to 3
        commit
        > offer 2: 4
        > start c r3
        pending
        > pending 3
        ",
    );
}

#[test]
fn records_with_the_same_id_take_effect_once() {
    check_subscribed(
        "
        offer 1 a:0=x a:1=x
        > propose records 0 to 1
        offer 2 a:2=x a:3
        > propose records 2 to 3
        commit
        > offer 1: 2
        > start a x
        commit
        > offer 2: 2
        pending
        > pending 2
        call b y c1
        > start b y
        offer 3 b:4=y
        > propose records 4 to 4
        commit
        > offer 3: 1
        > start over: a record has the id of a message in flight
        ",
    );
}

#[test]
fn an_offer_is_refused_or_cut_before_a_record_that_the_leader_cannot_accept() {
    check(
        "
        offer 1 a:0
        > offer 1: NOT_READY
        subscribe 2
        > propose follow 2
        commit
        offer 2 generation:1 a:0
        > offer 2: INVALID_REQUEST
        offer 3 generation:3 a:0
        > offer 3: NOT_READY
        offer 4 partition:2 a:0
        > offer 4: NOT_READY
        offer 5 a:1 a:1
        > offer 5: REQUEST_MALFORMED
        offer 6
        > offer 6: REQUEST_MALFORMED
        offer 7 a:0:$delete
        > offer 7: REQUEST_MALFORMED
        offer 8 a:0:Other
        > offer 8: NOT_READY
        offer 9 a:0 a:1:Other a:2
        > propose records 0 to 0
        commit
        > offer 9: 1
        > start a r0
        disk full
        offer 10 a:1
        > offer 10: DISK_FULL
        drain
        offer 11 a:1
        > offer 11: DRAINING
        ",
    );
    check_subscribed("slots sealed\noffer 1 a:0\n> offer 1: STALE_ROUTE");
}

#[test]
fn a_seek_ends_waiting_offers_and_those_of_a_leader_with_outdated_routes() {
    check(
        "
        subscribe 1
        > propose follow 1
        offer 1 a:0
        subscribe 2
        > offer 1: INVALID_REQUEST
        > propose follow 2
        commit
        commit
        subscribe 1
        offer 2 a:0
        > propose records 0 to 0
        commit
        > offer 2: INVALID_REQUEST
        pending
        > pending 0
        ",
    );
}

#[test]
fn a_failing_record_delays_only_its_agent_and_is_retried_after_its_id_is_forgotten() {
    check_subscribed(
        "
        offer 1 a:0 a:1 b:2
        > propose records 0 to 2
        commit
        > offer 1: 3
        > start a r0
        > start b r2
        end a r0 panic
        > propose fail a r0, again at 50
        end b r2
        > propose turn b r2 ok
        commit
        commit
        lead
        pending
        > pending 2
        wait 50
        > start a r0
        end a r0 panic
        > start a r1
        > propose fail a r0, given up
        commit
        pending
        > pending 1
        wait 2000000
        house
        > propose forget
        commit
        operator retry
        > propose letter a 3
        commit
        > operator true
        pending
        > pending 2
        end a r1
        > start a r0
        > propose turn a r1 ok
        end a r0
        > propose turn a r0 ok
        commit
        commit
        pending
        > pending 0
        house
        > propose forget
        commit
        house
        offer 2 a:0 a:1
        > propose records 0 to 1
        commit
        > offer 2: 2
        ",
    );
}

#[test]
fn cancelled_and_expired_records_are_dead_letters_and_no_longer_pending() {
    check_subscribed(
        "
        limit send_age_s_max 10
        offer 1 a:0..3
        > propose records 0 to 2
        commit
        > offer 1: 3
        > start a r0
        operator cancel a r1
        > propose fail a r1, given up
        commit
        > operator true
        wait 10001
        end a r0 delete
        > propose turn a r0 ok; forget finished; fail a r2, given up
        commit
        pending
        > pending 0
        ",
    );
}

#[test]
fn an_undecodable_record_is_a_dead_letter_at_once_and_only_subscriptions_send_one() {
    check_subscribed(
        "
        offer 1 a:0:$record a:1
        > propose records 0 to 1
        commit
        > offer 1: 2
        > start a r0
        end a r0 panic
        > start a r1
        > propose fail a r0, given up
        commit
        pending
        > pending 1
        call a 1 c1 record
        > reply c1 UNKNOWN_METHOD
        ",
    );
}

#[test]
fn offers_wait_for_room_in_order_and_a_busy_type_still_gets_records() {
    check_subscribed(
        "
        limit in_flight_messages_max 2
        offer 1 a:0 b:1
        > propose records 0 to 0
        offer 2 partition:1 c:2
        commit
        > start a r0
        end a r0
        > propose turn a r0 ok
        commit
        > propose records 1 to 1
        commit
        > offer 1: 2
        > start b r1
        wait 100
        > propose records 2 to 2
        commit
        > offer 2: 1
        wait 20
        > start c r2
        ",
    );
}

#[test]
fn records_count_towards_the_rate_of_their_type() {
    check_subscribed(
        "
        limit turns_per_second_max 1
        offer 1 a:0..5
        > propose records 0 to 0
        commit
        > start a r0
        wait 1000
        > propose records 1 to 1
        commit
        > offer 1: 2
        ",
    );
}

#[test]
fn a_partition_that_got_no_room_keeps_its_position_in_the_queue() {
    check(
        "
        subscribe 1
        > propose follow 1
        offer 1 a:0
        wait 500
        offer 2 partition:1 b:5
        wait 500
        > offer 1: OVERLOADED
        offer 3 a:0
        commit
        > propose records 0 to 0; records 5 to 5
        ",
    );
}

#[test]
fn the_number_of_waiting_offers_is_bounded() {
    let offers: Vec<_> = (1..=513).map(|ticket| format!("offer {ticket} a:0\n")).collect();
    let script = format!("subscribe 2\n{}", offers.concat());
    assert_eq!(selected_effects(&script, &["offer"]), ["offer 513: OVERLOADED"]);
}

#[test]
fn a_subscription_has_a_bounded_number_of_records_in_the_inbox() {
    let offer = |n: u64| format!("offer {n} a:{}..{}\ncommit\n", n * 1_000, (n + 1) * 1_000);
    let full = (1..=9).map(offer).collect::<Vec<_>>().concat();
    let script = format!(
        "pause\n{full}offer 10 a:10000..10990\ncommit\n{}wait 1000\n{}wait 1000\npending",
        offer(11),
        offer(12)
    );
    let effects = selected_effects(&script, &["offer 11", "offer 12", "pending"]);
    assert_eq!(effects, ["offer 11: 10", "offer 12: OVERLOADED", "pending 10000"]);
}

#[test]
fn records_that_exceed_their_agents_mailbox_keep_their_order() {
    let script = "limit mailbox_messages_max 4\noffer 1 a:0..20\ncommit\noffer 2 a:20..30\nfinish";
    assert_eq!(selected_effects(script, &["start"]), starts_of_a(0..30));
}

#[test]
fn only_some_records_wait_in_memory_for_a_retry() {
    let script = "
        offer 1 a:0..260
        commit
        end a r0 panic
        commit
        offer 2 a:260..270 b:270
        commit
        wait 20
        waiting a
        finish
    ";
    let first = ["start a r0", "start b r270", "waiting 269, blocked 259"].map(str::to_owned).to_vec();
    assert_eq!(selected_effects(script, &["start", "waiting"]), [first, starts_of_a(0..270)].concat());
}

/// The key `a` belongs to the first partition, and `é` to the second.
#[test]
fn a_keyed_record_goes_to_the_partition_of_its_key() {
    topics::check(
        "
        topic away bytes_max:4000
        subscribe 1
        > propose follow 1
        commit
        call a 2 c2
        > start a 2
        end a 2 keyed:a tombstone:é tombstone:a keyed:é
        > propose turn a 2 ok +record +record
        commit
        > reply c2 ok
        > deliver a PART 0 1
        call a 3 c3
        > start a 3
        end a 3 keyed:é
        > propose turn a 3 TOPIC_FULL
        ",
    );
}
