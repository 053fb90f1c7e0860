//! The definitions of topics.

use super::{Script, place, register};
use afdg_catalog_machine::{CatalogState, ChangeTopics, Command, OptionsChange, TopicChange};
use afdg_types::{
    TopicId,
    topic_options::{Cleanup, TopicOptions},
    topics::{RETAIN_MS_DEFAULT, TOPICS_MAX, Topic, TopicLimits, Topics},
};

impl Script {
    fn placed(regions: u16) -> Self {
        let mut script = Self::formed(regions, 1);
        script.run(register("a", "ia"));
        script.run(place(1));
        script
    }

    fn change(&mut self, request_id: u64, change: TopicChange) -> String {
        self.run(Command::ChangeTopics(ChangeTopics {
            actor: "ann".into(),
            reason: "why".into(),
            request_id,
            change,
            at_ms: 1,
        }))
    }
}

fn create(name: &str, partitions: u32) -> TopicChange {
    TopicChange::Create { name: name.to_owned(), partitions, limits: TopicLimits::default() }
}

fn update(name: &str, partitions: u32, options: OptionsChange) -> TopicChange {
    TopicChange::update(name.to_owned(), partitions, TopicLimits::default(), options)
}

fn compact() -> OptionsChange {
    OptionsChange { cleanup: Some(Cleanup::Compact), ..OptionsChange::default() }
}

fn delete(name: &str) -> TopicChange {
    TopicChange::Delete { name: name.to_owned() }
}

#[test]
fn a_repeat_gets_the_first_result_and_leaves_a_later_topic_alone() {
    let mut script = Script::placed(3);
    let limits = TopicLimits { retain_ms: Some(0), retain_bytes: None, bytes_max: Some(9) };
    let update = || TopicChange::Update { name: "t".to_owned(), limits };
    for (request_id, change, outcome) in [
        (1, create("t", 0), "topic 1"),
        (1, create("t", 0), "topic 1"),
        (2, create("t", 0), "REFUSED the topic 't' exists already"),
        (3, update(), "topic 1"),
        (4, delete("t"), "topic 1"),
        (1, create("t", 0), "topic 1"),
        (5, delete("t"), "REFUSED there is no topic 't'"),
        (6, create("t", 1), "topic 2"),
        (4, delete("t"), "topic 1"),
        (3, update(), "topic 1"),
    ] {
        assert_eq!(script.change(request_id, change), outcome);
    }
    let state = script.machine.state();
    assert_eq!(state.topics.get("t").unwrap().limits.retain_ms, Some(RETAIN_MS_DEFAULT));
    assert_eq!(
        Vec::from_iter(state.audit.iter().map(|record| &record.action)),
        [
            "create the topic t: partitions 3, retain_ms 604800000",
            "update the topic t: partitions 3, bytes_max 9",
            "delete the topic t: partitions 3, bytes_max 9",
            "create the topic t: partitions 1, retain_ms 604800000",
        ]
    );
}

#[test]
fn a_catalog_that_has_lost_a_topic_does_not_assign_its_id_again() {
    let first_id = |at_ms| {
        let command = ChangeTopics {
            actor: "ann".into(),
            reason: "why".into(),
            request_id: 1,
            change: create("t", 1),
            at_ms,
        };
        Script::placed(1).run(Command::ChangeTopics(command))
    };
    assert_eq!([50, 90].map(first_id), ["topic 50", "topic 90"]);
}

#[test]
fn names_and_partitions_are_limited() {
    let mut script = Script::placed(1);
    assert!(script.change(1, create("a/b", 1)).contains("name is invalid"));
    assert!(script.change(1, create("a", 1_025)).contains("at most 1024"));
    for id in 1..=4 {
        assert_eq!(script.change(1, create(&id.to_string(), 1_024)), format!("topic {id}"));
    }
    assert!(script.change(1, create("a", 1)).contains("4096 partitions"));
}

#[test]
fn a_restore_keeps_the_ids_and_replaces_nothing() {
    let topic = |id: u64| Topic::new(TopicId(id), id.to_string(), 1, TopicLimits::default());
    let by_name = || (1..=TOPICS_MAX as u64).map(|id| (id.to_string(), topic(id))).collect();
    let restore = |last_id| TopicChange::Restore(Topics { by_name: by_name(), last_id: TopicId(last_id) });
    let mut script = Script::placed(1);
    for last_id in [5, u64::MAX] {
        assert!(script.change(0, restore(last_id)).contains("invalid ids"));
    }
    assert_eq!([2_000; 2].map(|last_id| script.change(0, restore(last_id))), ["topics restored"; 2]);
    assert!(script.change(1, create("a", 1)).contains("at most 1024 topics"));
    assert_eq!(script.change(2, delete("7")), "topic 7");
    assert_eq!(script.change(3, create("a", 1)), "topic 2001");
    assert!(script.change(0, restore(2_000)).contains("never had any"));
}

#[test]
fn the_stored_row_never_changes() {
    let mut script = Script::placed(1);
    script.change(9, create("t", 3));
    let row: String = script.rows[&b"topics"[..]].iter().map(|byte| format!("{byte:02x}")).collect();
    let topic = "01017403018088b2a0020000";
    assert_eq!(row, format!("01010174{topic}01010900017403000000{topic}"));
    assert!(!script.rows.contains_key(&b"topic-additions"[..]));

    script.change(10, update("t", 5, OptionsChange { compact_after_ms: Some(7), ..compact() }));
    let row: String = script.rows[&b"topic-additions"[..]].iter().map(|byte| format!("{byte:02x}")).collect();
    let additions = "010780dddb0180b899290080804102";
    assert_eq!(row, format!("010101{additions}0100{additions}"));
}

#[test]
fn an_update_changes_only_the_given_options_and_never_removes_partitions() {
    let mut script = Script::placed(3);
    let none = OptionsChange::default();
    let stamped = OptionsChange { append_times: Some(true), tombstone_retain_ms: Some(0), ..none };
    for (request_id, change, outcome) in [
        (1, TopicChange::create("t".to_owned(), 2, TopicLimits::default(), compact()), "topic 1"),
        (2, update("t", 3, stamped), "topic 1"),
        (3, update("t", 5, none), "topic 1"),
        (2, update("t", 3, stamped), "topic 1"),
        (4, update("t", 4, none), "can't decrease: the topic has 5; got 4"),
        (5, update("t", 1_025, none), "at most 1024"),
        (6, update("t", 0, OptionsChange { batch_bytes_max: Some(0), ..none }), "must be 1 to 1064960"),
        (7, update("t", 0, OptionsChange { compact_after_ms: Some(1 << 63), ..none }), "below 2^63"),
        (8, update("u", 0, stamped), "no topic 'u'"),
    ] {
        let result = script.change(request_id, change);
        assert!(result.contains(outcome), "{result}");
    }
    let state = script.machine.state();
    assert_eq!(state.topics.get("t").unwrap().added_partitions, 3);
    assert_eq!(
        Vec::from_iter(state.audit.iter().map(|record| record.action.replace(", retain_ms 604800000", ""))),
        [
            "create the topic t: partitions 2, cleanup compact",
            "update the topic t: partitions 3, cleanup compact, tombstone_retain_ms 0, append_times",
            "update the topic t: partitions 5, cleanup compact, tombstone_retain_ms 0, append_times",
        ]
    );
}

#[test]
fn added_partitions_count_towards_the_limit_of_a_unit() {
    let mut script = Script::placed(1);
    for (name, partitions) in [("a", 1_024), ("b", 1_024), ("c", 1_024), ("d", 1_022), ("e", 1)] {
        script.change(1, create(name, partitions));
    }
    assert_eq!(script.change(1, update("e", 2, OptionsChange::default())), "topic 5");
    assert!(script.change(1, update("e", 3, OptionsChange::default())).contains("4096 partitions"));
}

#[test]
fn copies_and_restores_keep_options_and_added_partitions() {
    let mut script = Script::placed(1);
    script.change(1, create("t", 1));
    script.change(2, update("t", 2, compact()));
    let state = script.machine.state();
    let topic = state.topics.get("t").unwrap();
    let options = TopicOptions { cleanup: Cleanup::Compact, ..TopicOptions::default() };
    assert_eq!((topic.options, topic.added_partitions), (options, 1));
    assert_eq!(CatalogState::from_copy(&state.to_copy().unwrap()).unwrap().topics, state.topics);

    let mut restored = Script::placed(1);
    for _ in 0..2 {
        assert_eq!(restored.change(0, TopicChange::restore((*state.topics).clone())), "topics restored");
    }
    assert_eq!(restored.machine.state().topics, state.topics);
}
