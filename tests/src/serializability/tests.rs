use super::*;

/// Returns a transaction that has responded. It appends its number to each list in `appends`.
fn committed(
    number: u64,
    (called, ended): (u64, u64),
    reads: &[(&str, &[u64])],
    appends: &str,
) -> Transaction {
    let read = |(list, values): &(&str, &[u64])| Read {
        list: (*list).to_owned(),
        length: values.len(),
        digest: digest(*values),
    };
    Transaction {
        number,
        called,
        outcome: Outcome::Committed(ended),
        reads: reads.iter().map(read).collect(),
        appends: appends.chars().map(|list| (list.to_string(), number)).collect(),
        sends: Vec::new(),
    }
}

fn anomaly(history: &[Transaction], a: &[u64], b: &[u64]) -> String {
    let lists = [("a".to_owned(), a.to_vec()), ("b".to_owned(), b.to_vec())].into();
    check(history, &lists).err().map(|error| error.to_string()).unwrap_or_default()
}

const TOGETHER: (u64, u64) = (0, 9);

#[test]
fn concurrent_transactions_may_have_any_order_but_only_one() {
    let history = [committed(1, TOGETHER, &[], "ab"), committed(2, TOGETHER, &[], "ab")];
    assert_eq!(anomaly(&history, &[1, 2], &[1, 2]), "");
    assert_eq!(anomaly(&history, &[2, 1], &[2, 1]), "");
    assert_eq!(
        anomaly(&history, &[1, 2], &[2, 1]),
        "no serial order exists: transaction 1 has appended to a before ... transaction 2 has appended to b before the \
         first one"
    );
}

#[test]
fn a_read_of_half_a_transaction_and_write_skew_are_cycles() {
    let half = [committed(1, TOGETHER, &[], "ab"), committed(2, TOGETHER, &[("a", &[1]), ("b", &[])], "")];
    assert!(anomaly(&half, &[1], &[1]).contains("is seen in a by ... transaction 2 has read b without"));
    let skew = [committed(1, TOGETHER, &[("b", &[])], "a"), committed(2, TOGETHER, &[("a", &[])], "b")];
    assert!(
        anomaly(&skew, &[1], &[2]).contains("has read b without the value of ... transaction 2 has read a")
    );
}

#[test]
fn a_read_must_see_what_has_ended_before_its_call() {
    let other = committed(3, (3, 6), &[], "b");
    let history = |called| {
        [committed(1, (0, 5), &[], "a"), other.clone(), committed(2, (called, 9), &[("a", &[])], "")]
    };
    assert_eq!(anomaly(&history(5), &[1], &[3]), "");
    assert!(anomaly(&history(7), &[1], &[3]).contains("transaction 1 has ended before the call of"));
}

#[test]
fn the_values_must_match_the_outcome() {
    let with = |outcome| [Transaction { outcome, ..committed(1, TOGETHER, &[], "ab") }];
    assert!(anomaly(&with(Outcome::Committed(9)), &[1], &[]).contains("has responded, but lacks"));
    assert!(anomaly(&with(Outcome::Committed(9)), &[1, 1], &[1]).contains("twice"));
    assert!(anomaly(&with(Outcome::Committed(9)), &[1, 7], &[1]).contains("no transaction was to append"));
    assert!(anomaly(&with(Outcome::Refused(9)), &[], &[1]).contains("has refused, but"));
    assert!(anomaly(&with(Outcome::Unknown), &[1], &[]).contains("but not"));
    assert_eq!(anomaly(&with(Outcome::Unknown), &[1], &[1]), "");
    assert_eq!(anomaly(&with(Outcome::Unknown), &[], &[]), "");
}

#[test]
fn a_refusal_must_not_rest_on_values_that_are_lost() {
    let refused = Transaction { outcome: Outcome::Refused(9), ..committed(2, TOGETHER, &[("a", &[7])], "") };
    let history = [committed(1, TOGETHER, &[], "a"), refused];
    assert!(anomaly(&history, &[1], &[]).contains("has read 1 values that a does not begin with"));
}

#[test]
fn a_send_follows_its_transaction_but_may_follow_later_ones_too() {
    let sender = Transaction { sends: vec![("b".to_owned(), 5)], ..committed(1, (0, 3), &[], "a") };
    let late = [sender.clone(), committed(2, (4, 9), &[("a", &[1]), ("b", &[])], "")];
    assert_eq!(anomaly(&late, &[1], &[5]), "");
    let early = [sender, committed(2, TOGETHER, &[("a", &[]), ("b", &[5])], "")];
    assert!(anomaly(&early, &[1], &[5]).contains("has caused"));
}

#[test]
fn a_backup_needs_only_what_has_ended_before_it() {
    let history = [committed(1, (0, 3), &[], "a"), committed(2, (4, 9), &[("a", &[1])], "ab")];
    let backup = history.map(|transaction| transaction.as_of(5));
    assert_eq!(anomaly(&backup, &[1], &[]), "");
    assert!(anomaly(&backup, &[], &[]).contains("lacks"));
    assert!(anomaly(&backup, &[1, 2], &[]).contains("but not"));
}
