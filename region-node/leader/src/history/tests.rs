use super::*;
use afdg_types::{
    AgentError,
    timeline::{Event, EventKind, Timeline},
};
use bytes::Bytes;
use std::time::Duration;

const OK: TurnReply = TurnReply::Response(Bytes::new());

fn agent(key: impl ToString) -> AgentRef {
    AgentRef::new("t.T", &key.to_string()).unwrap()
}

fn at(seconds: u64) -> Now {
    Now::new(seconds * 1_000, Duration::from_secs(seconds))
}

fn message(history: &mut History, method: &str) -> Handled {
    history.describe_parts(MessageId::from_router(0, 0), method, None, false)
}

fn turn(history: &mut History, key: impl ToString, method: &str, reply: &TurnReply) {
    let handled = message(history, method);
    history.add_turn(&agent(key), handled, reply, at(0));
}

fn read(history: &mut History, key: impl ToString, now: Now) {
    let handled = message(history, "Get");
    history.add_other(agent(key), handled, now);
}

fn refused(reason: &str, text: &str) -> TurnReply {
    TurnReply::Refused(AgentError::refused(reason, text))
}

/// Adds a turn of the message `id(number)`, with a timeline of 200 events.
fn detailed(history: &mut History, key: impl ToString, number: u64, is_suspension: bool, reply: &TurnReply) {
    let mut timeline = Timeline::default();
    (0..200).for_each(|time| timeline.push(Event::new(EventKind::Action, "charge", time)));
    let details = Details { timeline, is_suspension, ..Details::default() };
    let handled = history.describe_parts(id(number), "Book", None, false).with_details(details);
    history.add_turn(&agent(key), handled, reply, at(0));
}

fn id(number: u64) -> MessageId {
    MessageId::from_router(number, 0)
}

fn events(handled: &Handled) -> usize {
    handled.details.as_ref().map_or(0, |details| details.timeline.events().len())
}

fn methods(history: &History, key: impl ToString) -> Vec<String> {
    history.of_agent(&agent(key)).messages.iter().map(|handled| handled.method.to_string()).collect()
}

#[test]
fn polling_does_not_evict_turns() {
    let mut history = History::new(NodeLoad::default(), at(0));
    (0..30).for_each(|number| turn(&mut history, "a", &number.to_string(), &OK));
    (0..10_000).for_each(|_| read(&mut history, "a", at(0)));
    let turns = (10..30).rev().map(|number| number.to_string());
    assert_eq!(
        methods(&history, "a"),
        vec!["Get".to_owned(); 5].into_iter().chain(turns).collect::<Vec<_>>()
    );
    assert!(history.others.len() * size_of::<Handled>() < OTHERS_BYTES_MAX);
}

#[test]
fn the_regions_of_a_node_share_its_memory_and_active_agents_keep_their_history() {
    let node = NodeLoad::default();
    let mut history = History::new(node.clone(), at(0));
    let kept = |history: &History| (0..10_000).filter(|key| !methods(history, key).is_empty()).count();
    let fill = |history: &mut History| {
        for key in 0..10_000 {
            turn(history, key, "Do", &refused("NO", &"x".repeat(400)));
            if key % 20 == 0 {
                turn(history, "active", "Do", &OK);
            }
        }
    };
    fill(&mut history);
    assert_eq!(kept(&history), 10_000);

    let others: Vec<_> = (1..32).map(|_| History::new(node.clone(), at(0))).collect();
    let fitting = 500..NODE_BYTES_MAX / 32 / (400 + size_of::<Handled>());
    history.adjust_share();
    assert!(fitting.contains(&kept(&history)), "an idle region releases memory too");
    fill(&mut history);
    assert!(fitting.contains(&kept(&history)));
    assert_eq!((methods(&history, "active").len(), methods(&history, 9_999).len()), (20, 1));

    drop(others);
    history.adjust_share();
    fill(&mut history);
    assert_eq!(kept(&history), 10_000);
}

#[test]
fn agents_with_the_same_hash_do_not_share_a_history() {
    let (mut history, mut turns) = (History::new(NodeLoad::default(), at(0)), Turns::default());
    for key in ["a", "b"] {
        turns.add(7, &agent(key), message(&mut history, "Do"), 20);
    }
    assert_eq!((turns.of(7, &agent("a")).count(), turns.of(7, &agent("b")).count()), (0, 1));
}

#[test]
fn a_deletion_removes_turns_reads_and_errors_of_its_agent_only() {
    let mut history = History::new(NodeLoad::default(), at(0));
    for key in ["a", "b"] {
        turn(&mut history, key, "Do", &refused("NO", "private"));
        read(&mut history, key, at(0));
    }
    history.forget(&agent("a"));
    assert_eq!((methods(&history, "a").len(), methods(&history, "b").len()), (0, 2));
    let errors = history.traffic("", 10, at(0)).errors;
    assert_eq!(errors.iter().map(|(agent, _)| agent.key()).collect::<Vec<_>>(), ["b"]);
}

#[test]
fn a_flood_of_errors_is_cut_and_does_not_hide_a_rare_one() {
    let mut history = History::new(NodeLoad::default(), at(0));
    turn(&mut history, "a", "Do", &refused("", "rare"));
    (0..1_000).for_each(|key| turn(&mut history, key, "Do", &refused("OFTEN", &"あ".repeat(1_000))));
    let errors = history.traffic("t.T", 1_000, at(0)).errors;
    assert_eq!((errors.len(), errors[0].0.key(), errors[99].1.reason()), (ERRORS_MAX, "999", "REFUSED"));
    assert_eq!(errors[0].1.failure.as_ref().unwrap().text, "あ".repeat(133) + "…");
    assert!(history.traffic("t.Other", 1_000, at(0)).errors.is_empty());
}

#[test]
fn a_busy_agent_is_found_among_many_and_rates_return_to_zero() {
    let mut history = History::new(NodeLoad::default(), at(100));
    for number in 0..80_000 {
        let key = if number % 50 == 0 { "busy".to_owned() } else { number.to_string() };
        read(&mut history, key, at(100 + number / 10_000));
    }
    let rates = history.traffic("", 2, at(108)).rates;
    assert_eq!((rates.messages_per_second, rates.errors_per_second), (10_000.0, 0.0));
    assert_eq!(rates.agents[0].0, agent("busy"));
    assert!((195.0..=200.0).contains(&rates.agents[0].1) && rates.agents[1].1 == 0.125, "{rates:?}");
    assert_eq!(history.traffic("t.Other", 2, at(108)).rates, Rates::default());
    assert_eq!(history.traffic("", 2, at(115)).rates, Rates::default());
}

#[test]
fn a_suspension_is_listed_without_a_response_and_its_message_counts_once() {
    let mut history = History::new(NodeLoad::default(), at(0));
    for is_suspension in [true, true, false] {
        detailed(&mut history, "a", 1, is_suspension, &OK);
    }
    let (found, turns) = history.of_message(None, id(1)).unwrap();
    let shown = turns.iter().map(|turn| (turn.is_suspension(), turn.has_small_response, events(turn)));
    assert_eq!(shown.collect::<Vec<_>>(), [(false, true, 200), (true, false, 0), (true, false, 0)]);
    assert_eq!((found, history.series("", at(0))[0].messages), (agent("a"), 1));
    assert!(history.of_message(Some(&agent("b")), id(1)).is_none());
    assert!(history.of_message(None, id(2)).is_none());
}

#[test]
fn timelines_count_towards_the_memory_of_the_history() {
    let node = NodeLoad::default();
    let _others: Vec<_> = (1..32).map(|_| History::new(node.clone(), at(0))).collect();
    let mut history = History::new(node, at(0));
    (0..100).for_each(|key| detailed(&mut history, key, key, false, &OK));
    let kept = (0..100).filter(|key| !methods(&history, key).is_empty()).count();
    assert!((1..NODE_BYTES_MAX / 32 / (200 * size_of::<Event>())).contains(&kept), "{kept}");
}

#[test]
fn no_timeline_outlasts_a_deletion_or_a_history_that_is_off() {
    let mut history = History::new(NodeLoad::default(), at(0));
    detailed(&mut history, "a", 1, false, &refused("NO", ""));
    history.forget(&agent("a"));
    assert!(history.of_message(None, id(1)).is_none());

    history.limits.insert("t.T".to_owned(), 0);
    detailed(&mut history, "a", 2, false, &refused("NO", ""));
    let (_, errors) = history.of_message(None, id(2)).unwrap();
    assert_eq!((errors.len(), errors[0].reason(), events(&errors[0])), (1, "NO", 0));
}

#[test]
fn a_series_covers_15_minutes_and_counts_durations_by_powers_of_two() {
    let mut history = History::new(NodeLoad::default(), at(0));
    for seconds in (0..2_000).step_by(5) {
        let (micros, reply) = if seconds % 10 == 0 { (1_023, OK) } else { (1_024, refused("NO", "")) };
        let handled = message(&mut history, "Do").took(Duration::from_micros(micros));
        history.add_turn(&agent("a"), handled, &reply, at(seconds));
    }
    let series = history.series("t.T", at(1_999));
    assert_eq!((series.len(), series[0].start_ms, series[90].start_ms), (91, 1_090_000, 1_990_000));
    assert_eq!((series[0].messages, series[0].errors), (2, 1));
    assert_eq!(series[0].durations[9..13], [0, 1, 1, 0]);
    assert_eq!(history.series("", at(1_999)), series);
    assert!(history.series("t.Other", at(1_999)).is_empty() && history.series("", at(2_900)).is_empty());
}
