//! Subscriptions and indexes, and their restore together with topics.

use super::{Script, agent_type, node, place, set};
use afdg_catalog_machine::{
    BackedUp, ChangeDefinitions, ChangeTopics, Command, NodeState, Rebuild, RegisterNode, RemoveType,
    RestoreDefinitions, TopicChange,
};
use afdg_types::{
    IndexId, SubscriptionId, TopicId,
    definitions::{DefinitionChange, Definitions},
    indexes::Index,
    topics::{TopicLimits, Topics},
};
use std::collections::BTreeMap;

/// A cluster with the types `a.A` and `a.B`, whose commands all have the same time.
struct Cluster {
    script: Script,
    at_ms: u64,
}

impl Cluster {
    /// The topics have two partitions, and ids from `at_ms` on.
    fn new(at_ms: u64, topics: &[&str]) -> Self {
        let mut script = Script::formed(1, 1);
        let types = vec![agent_type("a.A", b"a"), agent_type("a.B", b"b")];
        script.run(Command::RegisterNode(RegisterNode { types, ..node("a", "ia") }));
        script.run(place(1));
        let mut cluster = Self { script, at_ms };
        for name in topics {
            cluster.create_topic(name, 2);
        }
        cluster
    }

    fn create_topic(&mut self, name: &str, partitions: u32) {
        self.change_topics(TopicChange::Create {
            name: name.to_owned(),
            partitions,
            limits: TopicLimits::default(),
        });
    }

    fn change_topics(&mut self, change: TopicChange) {
        let (actor, reason, at_ms) = ("ann".into(), "why".into(), self.at_ms);
        let outcome = self.script.run(Command::ChangeTopics(ChangeTopics {
            actor,
            reason,
            request_id: 1,
            change,
            at_ms,
        }));
        assert!(outcome.starts_with("topic "), "{outcome}");
    }

    fn change(&mut self, change: DefinitionChange) -> String {
        let (actor, reason, at_ms) = ("ann".into(), "why".into(), self.at_ms);
        self.script.run(Command::ChangeDefinitions(ChangeDefinitions { actor, reason, change, at_ms }))
    }

    /// Runs changes, each with a part of its expected outcome.
    fn expect(&mut self, changes: Vec<(DefinitionChange, &str)>) {
        for (change, expected) in changes {
            let outcome = self.change(change.clone());
            assert!(outcome.contains(expected), "{change:?}: {outcome}");
        }
    }

    fn back_up(&self) -> BackedUp {
        let state = self.script.machine.state();
        BackedUp::new("b".into(), (*state.topics).clone(), (*state.definitions).clone())
    }

    /// Also asserts that a check predicts the outcome.
    fn restore(&mut self, backup: BackedUp) -> String {
        let is_accepted = backup.clone().check(self.script.machine.state()).is_ok();
        let (actor, reason, at_ms) = ("ann".into(), "why".into(), self.at_ms);
        let outcome =
            self.script.run(Command::RestoreDefinitions(RestoreDefinitions { actor, reason, backup, at_ms }));
        assert_eq!(is_accepted, outcome == "topics restored", "{outcome}");
        outcome
    }

    fn definitions(&self) -> &Definitions {
        &self.script.machine.state().definitions
    }

    fn topics(&self) -> Vec<(&str, u64)> {
        self.script
            .machine
            .state()
            .topics
            .by_name
            .values()
            .map(|topic| (topic.name.as_str(), topic.id.0))
            .collect()
    }

    fn subscriptions(&self) -> Vec<String> {
        let all = self.definitions().subscriptions.iter();
        all.map(|(id, one)| {
            format!(
                "{id}: {} to {}, {:?} in {} from {:?}",
                one.agent_type, one.topic, one.mode, one.generation, one.start
            )
        })
        .collect()
    }

    fn actions(&self) -> Vec<&str> {
        let all = self.script.machine.state().audit.iter().map(|record| record.action.as_str());
        all.filter(|action| !action.starts_with("create the topic")).collect()
    }
}

fn subscribe(agent_type: &str, topic: u64) -> DefinitionChange {
    DefinitionChange::Subscribe {
        agent_type: agent_type.into(),
        topic: TopicId(topic),
        start: BTreeMap::new(),
    }
}

fn subscribe_at(agent_type: &str, topic: u64, partition: u32) -> DefinitionChange {
    DefinitionChange::Subscribe {
        agent_type: agent_type.into(),
        topic: TopicId(topic),
        start: [(partition, 0)].into(),
    }
}

fn pause(ids: &[u64], pause: bool) -> DefinitionChange {
    DefinitionChange::Pause { ids: ids.iter().copied().map(SubscriptionId).collect(), pause }
}

fn seek(id: u64, generation: u64, partition: u32, offset: u64) -> DefinitionChange {
    DefinitionChange::Seek { id: SubscriptionId(id), generation, start: [(partition, offset)].into() }
}

fn begin(agent_type: &str, after: u64) -> DefinitionChange {
    DefinitionChange::BeginRebuild { agent_type: agent_type.into(), after }
}

fn finish(generation: u64) -> DefinitionChange {
    DefinitionChange::FinishRebuild { agent_type: "a.A".into(), generation }
}

fn index(agent_type: &str, field: &str) -> DefinitionChange {
    DefinitionChange::CreateIndex(Index {
        agent_type: agent_type.into(),
        entity: "order".into(),
        fields: vec![field.into()],
    })
}

#[test]
fn a_subscription_is_paused_moved_and_deleted_and_repeats_change_nothing() {
    let mut cluster = Cluster::new(1, &["t"]);
    let unsubscribe = || DefinitionChange::Unsubscribe { id: SubscriptionId(1) };
    cluster.expect(vec![
        (subscribe("a.C", 1), "no agent type 'a.C'"),
        (subscribe("a.A", 2), "the topic was deleted"),
        (subscribe_at("a.A", 1, 2), "has no partition 2"),
    ]);
    assert!(!cluster.script.rows.contains_key(&b"definitions"[..]));
    cluster.expect(vec![
        (subscribe("a.A", 1), "revision 1"),
        (subscribe_at("a.A", 1, 0), "revision 1"),
        (seek(1, 1, 0, 5), "run `afdg subscription pause` first"),
        (pause(&[1, 9], true), "the subscription was deleted"),
        (pause(&[1, 1], true), "revision 2"),
        (pause(&[1], true), "revision 2"),
        (seek(1, 1, 2, 5), "has no partition 2"),
        (seek(1, 1, 0, 5), "revision 3"),
        (seek(1, 1, 0, 6), "has changed meanwhile"),
        (pause(&[1], false), "revision 4"),
        (seek(1, 1, 0, 5), "revision 4"),
    ]);
    assert_eq!(cluster.subscriptions(), ["1: a.A to 1, Running in 3 from {0: 5}"]);
    assert_eq!(cluster.script.rows[&b"definitions"[..]], cluster.definitions().encode().unwrap());
    cluster.expect(vec![(unsubscribe(), "revision 5"), (unsubscribe(), "revision 5")]);
    assert_eq!(
        cluster.actions(),
        [
            "subscribe a.A to t, from the oldest records",
            "pause the subscription of a.A to t",
            "move the subscription of a.A to t to offset 5 of partition 0",
            "resume the subscription of a.A to t",
            "delete the subscription of a.A to t",
        ]
    );
}

#[test]
fn a_rebuild_holds_all_subscriptions_of_its_type_until_its_last_caller_finishes() {
    let mut cluster = Cluster::new(1, &["t", "u"]);
    cluster.expect(vec![
        (begin("a.A", 0), "a.A has no subscriptions"),
        (subscribe("a.A", 1), "revision 1"),
        (begin("a.A", 0), "has changed meanwhile"),
        (begin("a.A", 1), "revision 2"),
        (begin("a.A", 1), "revision 2"),
        (pause(&[1], false), "run `afdg subscription rebuild a.A` again"),
        (seek(1, 2, 0, 5), "is being rebuilt"),
        (begin("a.A", 2), "revision 3"),
        (finish(2), "has replaced this rebuild"),
        (subscribe("a.A", 2), "revision 4"),
        (subscribe("a.B", 2), "revision 5"),
    ]);
    let expected = [
        "1: a.A to 1, Rebuilding in 3 from {0: 0, 1: 0}",
        "4: a.A to 2, Rebuilding in 3 from {}",
        "5: a.B to 2, Running in 5 from {}",
    ];
    assert_eq!(cluster.subscriptions(), expected);
    cluster.expect(vec![
        (finish(3), "revision 6"),
        (finish(3), "revision 6"),
        (begin("a.A", 2), "meanwhile"),
    ]);
    assert_eq!(cluster.subscriptions(), expected.map(|line| line.replace("Rebuilding", "Running")));
}

#[test]
fn indexes_are_limited_and_their_names_stay_text() {
    let mut cluster = Cluster::new(1, &[]);
    let drop_first = || DefinitionChange::DropIndex { id: IndexId(1) };
    cluster.expect(vec![
        (index("a.C", "f"), "no agent type 'a.C'"),
        (index("a.A", &"f".repeat(1_019)), "at most 1024 bytes"),
        (index("a.A", "a\nb"), "revision 1"),
        (index("a.A", "a\nb"), "revision 1"),
        (drop_first(), "revision 2"),
        (drop_first(), "revision 2"),
    ]);
    assert_eq!(
        cluster.actions(),
        [r"create the index of a.A on order.a\nb", r"drop the index of a.A on order.a\nb"]
    );
    for field in 0..8 {
        cluster.change(index("a.A", &field.to_string()));
    }
    cluster.expect(vec![(index("a.A", "f"), "a.A has 8 indexes"), (index("a.B", "f"), "revision 11")]);
}

#[test]
fn definitions_end_with_their_topic_or_type() {
    let mut cluster = Cluster::new(1, &["t", "u"]);
    for change in [subscribe("a.A", 1), subscribe("a.A", 2), subscribe("a.B", 2), index("a.A", "f")] {
        cluster.change(change);
    }
    cluster.change_topics(TopicChange::Update { name: "u".into(), limits: TopicLimits::default() });
    cluster.change_topics(TopicChange::Delete { name: "t".into() });
    cluster.script.run(set(1, NodeState::Live, NodeState::Dead));
    let (actor, reason, agent_type) = ("ann".into(), "why".into(), "a.A".into());
    cluster.script.run(Command::RemoveType(RemoveType { actor, reason, agent_type, at_ms: 1 }));
    assert_eq!(cluster.subscriptions(), ["3: a.B to 2, Running in 3 from {}"]);
    assert_eq!((cluster.definitions().revision, cluster.definitions().indexes.len()), (6, 0));
    let expected = [
        "delete the topic t: partitions 2, retain_ms 604800000; delete its subscriptions: 1",
        "remove the agent type a.A; delete its subscriptions: 1; delete its indexes: 1",
    ];
    assert!(cluster.actions().ends_with(&expected), "{:?}", cluster.actions());
}

#[test]
fn a_rebuilt_catalog_keeps_the_definitions_and_skips_revisions() {
    let rebuilt = |lost: &Cluster| {
        let (mut script, copy) = (Script::default(), lost.script.machine.state().to_copy().unwrap());
        script.run(Command::Rebuild(Rebuild {
            copy,
            admin: "cert:new".into(),
            keep_rules: false,
            at_ms: 70,
        }));
        Cluster { script, at_ms: 70 }
    };
    let mut lost = Cluster::new(50, &["t"]);
    assert_eq!(rebuilt(&lost).definitions().revision, 0);
    assert_eq!(lost.change(subscribe("a.A", 50)), "revision 50");
    assert_eq!(
        *rebuilt(&lost).definitions(),
        Definitions { revision: 1_000_070, ..lost.definitions().clone() }
    );
}

#[test]
fn a_restore_replaces_declared_definitions_and_keeps_the_others() {
    let mut old = Cluster::new(10, &["t", "u"]);
    for change in [subscribe("a.A", 10), index("a.A", "f"), index("a.A", "g")] {
        old.change(change);
    }
    let mut new = Cluster::new(100, &["own", "t", "u"]);
    for change in [
        subscribe("a.A", 101),
        subscribe("a.A", 102),
        subscribe_at("a.B", 100, 0),
        subscribe_at("a.B", 101, 0),
        index("a.A", "f"),
        pause(&[100], true),
    ] {
        new.change(change);
    }
    assert_eq!(new.restore(old.back_up()), "topics restored");
    assert_eq!(new.topics(), [("own", 100), ("t", 10), ("u", 11)]);
    assert_eq!(
        new.subscriptions(),
        [
            "10: a.A to 10, Paused in 10 from {}",
            "107: a.A to 11, Running in 107 from {}",
            "108: a.B to 100, Running in 108 from {0: 0}"
        ]
    );
    assert_eq!(Vec::from_iter(new.definitions().indexes.keys().map(|id| id.0)), [104, 109]);

    new.expect(vec![
        (subscribe("a.B", 101), "was deleted or replaced"),
        (seek(10, 10, 0, 5), "revision 110"),
    ]);
    let before = new.script.machine.state().clone();
    assert_eq!(new.restore(old.back_up()), "topics restored");
    assert_eq!(*new.script.machine.state(), before, "a repeat undoes nothing");
}

#[test]
fn a_restore_reuses_no_id_of_a_cluster_whose_clock_was_ahead() {
    let mut old = Cluster::new(100, &["t"]);
    old.change(subscribe("a.A", 100));
    let mut new = Cluster::new(100, &["own"]);
    new.change(subscribe("a.B", 100));
    new.restore(old.back_up());
    assert_eq!(new.topics(), [("own", 101), ("t", 100)]);
    assert_eq!(
        new.subscriptions(),
        ["100: a.A to 100, Running in 100 from {}", "102: a.B to 101, Running in 102 from {}"]
    );
}

#[test]
fn a_backup_of_topics_alone_needs_a_revision_only_if_the_cluster_had_topics() {
    let old = Cluster::new(10, &["t"]);
    for (topics, revision) in [(&[][..], 0), (&["t"][..], 100)] {
        let mut new = Cluster::new(100, topics);
        new.restore(old.back_up());
        assert_eq!((new.topics(), new.definitions().revision), (vec![("t", 10)], revision));
    }
}

#[test]
fn a_restore_leaves_out_excess_indexes_but_refuses_excess_partitions_and_invalid_backups() {
    let (mut old, mut new) = (Cluster::new(10, &["t"]), Cluster::new(100, &[]));
    old.change(subscribe("a.A", 10));
    for field in 0..5 {
        old.change(index("a.A", &format!("old{field}")));
        new.change(index("a.A", &format!("new{field}")));
    }
    let without_topics = BackedUp::new("b".into(), Topics::default(), old.definitions().clone());
    assert!(new.restore(without_topics).contains("subscriptions or indexes are invalid"));
    for name in ["a", "b", "c", "d"] {
        new.create_topic(name, 1_024);
    }
    assert!(new.restore(old.back_up()).contains("`afdg topic delete`"));
    new.change_topics(TopicChange::Delete { name: "a".into() });
    assert_eq!(new.restore(old.back_up()), "topics restored");
    assert!(new.actions().last().unwrap().ends_with("leave out indexes above the limit: 2"));
}
