//! Publishing from turns, full topics and retention. Each record has 5,000 bytes.

use crate::script;
use afdg_records::{BatchBuilder, Record};
use afdg_region_leader::Cluster;
use afdg_types::{
    SLOTS, Slot, SlotRange, TopicId,
    shift::Ownership,
    topic_options::{Cleanup, TopicOptions},
    topics::{PartitionId, Topic, TopicLimits, Topics},
};
use bytes::Bytes;

pub const PARTITION: PartitionId = PartitionId { slot: Slot(0), topic: TopicId(1), index: 0 };

/// Defines the topic `t`, with one partition in slot 0.
pub fn define(cluster: &mut Cluster, place: &str, limits: &[&str]) {
    let limit = |name| limits.iter().find_map(|limit| limit.strip_prefix(name)?.parse().ok());
    let (defaults, has) = (TopicOptions::default(), |word| limits.contains(&word));
    let options = TopicOptions {
        cleanup: match (has("compact"), has("delete")) {
            (true, true) => Cleanup::CompactAndDelete,
            (true, false) => Cleanup::Compact,
            (false, _) => Cleanup::Delete,
        },
        compact_after_ms: limit("after_ms:").unwrap_or(defaults.compact_after_ms),
        compact_within_ms: limit("within_ms:").unwrap_or(defaults.compact_within_ms),
        tombstone_retain_ms: limit("tombstones_ms:").unwrap_or(defaults.tombstone_retain_ms),
        ..defaults
    };
    let limits = TopicLimits {
        retain_ms: limit("retain_ms:"),
        retain_bytes: limit("retain_bytes:"),
        bytes_max: limit("bytes_max:"),
    };
    let topic = (place != "gone")
        .then(|| ("t".into(), Topic { options, ..Topic::new(TopicId(1), "t".into(), 1, limits) }));
    cluster.topics = Topics { by_name: topic.into_iter().collect(), last_id: TopicId(1) }.into();
    let slots = SlotRange { first: Slot((place == "away").into()), last: Slot(SLOTS - 1) };
    cluster.ownership = Ownership::of(slots.into()).into();
}

/// Returns a batch of one record.
pub fn batch() -> Bytes {
    let (mut batch, value) = (BatchBuilder::default(), Some(vec![0; 5_000].into()));
    batch.push(&Record { offset: 0, time_ms: 0, key: None, value, headers: Vec::new() });
    batch.finish(None).unwrap().bytes().clone()
}

/// Checks a script in which `PART` stands for the partition's agent.
pub fn check(script: &str) {
    script::check(&script.replace("PART", PARTITION.agent().unwrap().key()));
}

#[test]
fn a_turn_needs_the_topic() {
    check(
        "
        call PART 9 c9
        > reply c9 NOT_READY
        topic here
        call a 2 c2
        > start a 2
        end a 2 publish
        > propose turn a 2 ok +record
        commit
        > reply c2 ok
        topic gone
        call a 3 c3
        > start a 3
        end a 3 publish
        > propose turn a 3 UNKNOWN_TOPIC
        commit
        > reply c3 UNKNOWN_TOPIC
        call PART 9 c9
        > reply c9 UNKNOWN_TOPIC
        house
        > propose delete partition
        house
        commit
        > propose delete partition
        commit
        house
        ",
    );
}

#[test]
fn a_full_partition_takes_only_the_records_of_recorded_turns() {
    check(
        "
        topic here bytes_max:4000
        call a 1 c1
        > start a 1
        end a 1 publish
        > propose turn a 1 ok +record
        commit
        > reply c1 ok
        call a 2 c2
        > start a 2
        end a 2 publish
        > propose turn a 2 TOPIC_FULL
        commit
        > reply c2 TOPIC_FULL
        lead
        call a 3 c3
        > start a 3
        end a 3 publish
        > propose turn a 3 TOPIC_FULL
        commit
        > reply c3 TOPIC_FULL
        send PART 4 c4 from:b
        > reply c4 OVERLOADED
        call a 5 c5
        > start a 5
        record a 5
        > propose record a 5
        commit
        > recorded
        end a 5 publish
        > propose turn a 5 ok +record
        ",
    );
}

#[test]
fn a_batch_gets_its_offset_or_its_refusal_when_it_is_applied_and_again_when_it_is_repeated() {
    check(
        "
        topic here bytes_max:6000
        call PART 1 c1 append
        > start PART 1
        end PART 1
        > propose turn PART 1 ok +record
        commit
        > reply c1 offset 0 of 0..
        call PART 2 c2 append
        > start PART 2
        call PART 3 c3 append
        end PART 2
        > start PART 3
        > propose turn PART 2 ok +record
        end PART 3
        > propose turn PART 3 ok +record
        commit
        > reply c2 offset 1 of 0..
        commit
        > reply c3 TOPIC_FULL
        call PART 2 c4 append
        > reply c4 offset 1
        call PART 3 c5 append
        > reply c5 TOPIC_FULL
        send PART 6 c6 from:b
        > reply c6 OVERLOADED
        ",
    );
}

#[test]
fn events_of_other_regions_wait_for_disk_space() {
    check(
        "
        topic here
        disk full
        send PART 1 c1 from:b
        > reply c1 DISK_FULL
        ",
    );
}

#[test]
fn retention_keeps_at_least_its_bytes_until_they_are_old() {
    check(
        "
        topic here retain_bytes:6000 retain_ms:1000
        call a 1 c1
        > start a 1
        end a 1 publish
        > propose turn a 1 ok +record
        commit
        > reply c1 ok
        call a 2 c2
        > start a 2
        end a 2 publish
        > propose turn a 2 ok +record
        commit
        > reply c2 ok
        house
        wait 500
        call a 3 c3
        > start a 3
        end a 3 publish
        > propose turn a 3 ok +record
        commit
        > reply c3 ok
        house
        > propose trim to 1
        commit
        wait 499
        house
        wait 1
        house
        > propose trim to 2
        commit
        wait 500
        house
        > propose trim to 3
        ",
    );
}

#[test]
fn records_for_another_region_are_sent_and_not_overtaken_after_a_restore() {
    check(
        "
        topic away
        call a 1 c1
        > start a 1
        end a 1 publish
        > propose turn a 1 ok
        commit
        > reply c1 ok
        > deliver a PART 0
        topic here
        lead
        > deliver a PART 0
        call a 2 c2
        > start a 2
        end a 2 publish
        > propose turn a 2 ok
        call b 3 c3
        > start b 3
        end b 3 publish
        > propose turn b 3 ok +record
        ",
    );
}
