//! The start and the steps of compactions, tombstones, and the deletion of records. Each record has 5,000 bytes.

use crate::topics::{self, PARTITION};
use afdg_region_leader::OperatorCommand;
use afdg_region_machine::{
    op::CompactRecords,
    table::{compacted::CompactedRecord, partitions},
};
use afdg_types::Rows;

/// Returns the step that compacts up to the first of `offsets`. The others are those of tombstones with distinct keys.
pub fn step(rows: &dyn Rows, offsets: &[&str], now_ms: u64) -> OperatorCommand {
    let tombstone = |offset: &&str| {
        (
            offset.parse().unwrap(),
            CompactedRecord { key: Some(offset.as_bytes().to_vec().into()), ..CompactedRecord::default() },
        )
    };
    let from = partitions::head(rows, PARTITION).unwrap().unwrap().uncompacted_from();
    let (offsets, records) =
        (from..offsets[0].parse().unwrap(), offsets[1..].iter().map(tombstone).collect());
    OperatorCommand::Compact(CompactRecords { partition: PARTITION, offsets, records, now_ms })
}

/// Checks a script in which each line `publish` stands for a committed turn with one record.
fn check(script: &str) {
    let lines = script.lines().enumerate().map(|(id, line)| match line.trim() {
        "publish" => format!("call a {id} c{id}\n> start a {id}\nend a {id} publish\n> propose turn a {id} ok +record\ncommit\n> reply c{id} ok"),
        line => line.to_owned(),
    });
    topics::check(&lines.collect::<Vec<_>>().join("\n"));
}

#[test]
fn a_small_partition_is_compacted_by_age_under_a_steady_trickle_and_ignores_its_retention() {
    check(
        "
        topic here compact after_ms:1000 within_ms:4000 retain_ms:1
        publish
        wait 999
        publish
        wait 1
        publish
        wait 3998
        publish
        house
        wait 1
        house
        > compact until 2
        house
        compact 2 1
        > propose compact 0..2
        commit
        > operator true
        compacted
        house
        wait 1
        house
        > compact until 3
        ",
    );
}

#[test]
fn a_crowded_partition_is_compacted_as_early_as_allowed() {
    check(
        "
        topic here compact after_ms:1000 bytes_max:40000
        publish
        publish
        publish
        wait 1000
        house
        publish
        house
        > compact until 2
        compacted
        wait 999
        house
        > compact until 2
        compacted
        wait 1
        house
        > compact until 4
        ",
    );
}

#[test]
fn a_new_leader_continues_where_the_last_one_has_stopped() {
    check(
        "
        topic here compact after_ms:0 within_ms:0
        publish
        publish
        publish
        house
        > compact until 3
        compact 1 0
        > propose compact 0..1
        commit
        > operator true
        compact 2 1
        > propose compact 1..2
        lead
        compact 3 2
        > operator false
        house
        > compact until 3
        compact 3 2
        > propose compact 1..3
        ",
    );
}

#[test]
fn compaction_stops_for_a_change_of_policy_and_a_full_disk_and_backs_off_after_a_failure() {
    check(
        "
        topic here compact after_ms:0 within_ms:0
        publish
        house
        > compact until 1
        topic here delete
        compact 1 0
        > operator false
        compacted
        house
        topic here compact after_ms:0 within_ms:0
        house
        > compact until 1
        disk full
        compact 1 0
        > operator false
        compacted failed
        topic here compact after_ms:0
        wait 9999
        house
        wait 1
        house
        > compact until 1 if it frees space
        compacted failed
        wait 19999
        house
        wait 1
        house
        > compact until 1 if it frees space
        compact 1 0
        > propose compact 0..1
        ",
    );
}

#[test]
fn compacted_records_expire_as_tombstones_and_by_retention() {
    check(
        "
        topic here compact delete after_ms:0 within_ms:0 tombstones_ms:1000 retain_ms:3000
        publish
        publish
        wait 500
        house
        > compact until 2
        compact 2 0 1
        > propose compact 0..2
        commit
        > operator true
        compacted
        wait 999
        house
        wait 1
        house
        > expire until 500
        house
        expired kept
        wait 999
        house
        wait 1
        house
        > expire until 1500
        wait 499
        house
        wait 1
        house
        > propose trim to 2
        commit
        house
        ",
    );
}

#[test]
fn records_are_deleted_also_on_a_full_disk() {
    check(
        "
        topic here
        publish
        publish
        topic here compact
        call PART d2 c2 before:1
        > start PART d2
        end PART d2
        > propose turn PART d2 ok +record
        commit
        > reply c2 offset 1
        house
        call PART d3 c3 append
        > start PART d3
        end PART d3
        > propose turn PART d3 ok +record
        commit
        > reply c3 offset 2 of 1..
        disk full
        call PART d4 c4 before:3
        > start PART d4
        end PART d4
        > propose turn PART d4 ok +record
        commit
        > reply c4 offset 3
        house
        > propose trim to 3
        commit
        house
        ",
    );
}
