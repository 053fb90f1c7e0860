//! The definitions of topics.

use super::{Script, place, register};
use afdg_catalog_machine::{ChangeTopics, Command, TopicChange};
use afdg_types::{
    TopicId,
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
    let topic = |id: u64| Topic {
        id: TopicId(id),
        name: id.to_string(),
        partitions: 1,
        limits: TopicLimits::default(),
    };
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
}
