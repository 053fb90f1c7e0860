//! The uses of an idempotency key. A script derives each message id from such a key.

use crate::script::parent_at_end;

const DAY: &str = "wait 86400000";

#[test]
fn a_key_that_has_expired_gives_its_calls_and_sends_new_ids() {
    let first = "call a 1 c1";
    let second = format!("{first}\nend a 1\ncommit\n{DAY}\nwait 7200000\nhouse\ncommit\ncall a 1 c2");
    assert_ne!(parent_at_end(first), parent_at_end(&second));
}

#[test]
fn a_recorded_turn_keeps_its_ids_in_the_next_period() {
    let recorded = "call a 1 c1\nrecord a 1\ncommit";
    assert_eq!(parent_at_end(&format!("{recorded}\n{DAY}\nlead\ncommit")), parent_at_end(recorded));
}

#[test]
fn a_send_keeps_its_ids_in_all_attempts() {
    let first = "send a 1 c1 from:b\ncommit";
    let second = format!("{first}\nend a 1 panic\ncommit\nwait 50");
    assert_eq!(parent_at_end(&second), parent_at_end(first));
    assert_eq!(parent_at_end(&format!("{first}\n{DAY}\nlead\ncommit")), parent_at_end(first));
}

#[test]
fn a_call_that_is_repeated_soon_after_a_loss_of_data_has_the_same_ids() {
    let repeated = parent_at_end("wait 60000\ncall a 1 c1");
    assert_eq!(repeated, parent_at_end("call a 1 c1"));
}
