//! Compacted records, tombstones and the deletion of records. Add new frozen bytes, but never edit existing ones.

use crate::{
    frozen_bytes::{is_row, op_is},
    partitions::{Log, PARTITION, publish, recover, trim},
};
use afdg_records::{BatchBuilder, Record};
use afdg_region_machine::{
    Op, OpOutcome,
    op::{CompactRecords, Content, RemoveChosenTombstones, RemoveTombstones, Restore, RestoreStep},
    table::{
        backup_row::{BackupRow, is_backed_up},
        compacted::{self, CompactedRecord},
        owned_rows::slot_of,
        partitions::{self, Head, Rollover},
        restore::Gap,
    },
};
use afdg_types::{topic_options::TopicOptions, topics::TopicLimits};
use bytes::Bytes;
use std::{collections::BTreeMap, ops::Range};

const NOW_MS: u64 = 11;
const MORE: [OpOutcome; 1] = [OpOutcome::Done { more: true }];

impl Log {
    /// Appends one batch. A record is `KEY=VALUE`, `KEY` for a tombstone, or `=VALUE`. Its time is its value, or 0.
    fn write(&mut self, records: &str) {
        let mut batch = BatchBuilder::default();
        for text in records.split_whitespace() {
            let (key, value) = text.split_once('=').map_or((text, None), |(key, value)| (key, Some(value)));
            let copy = |text: &str| Bytes::copy_from_slice(text.as_bytes());
            let time_ms = value.and_then(|value| value.parse().ok()).unwrap_or(0);
            let key = (!key.is_empty()).then(|| copy(key));
            batch.push(&Record { time_ms, key, value: value.map(copy), ..Record::default() });
        }
        self.append([batch.finish(None).unwrap().bytes().clone()]);
    }

    fn head(&self) -> Head {
        partitions::head(&self.region.rows, PARTITION).unwrap().unwrap()
    }

    /// Returns the operation that a leader would propose now.
    fn compaction(&self, offsets: Range<u64>) -> Op {
        let all = self.batches().into_iter().flat_map(|batch| batch.records().unwrap().flatten());
        let newest: BTreeMap<_, _> = all
            .filter(|record| offsets.contains(&record.offset))
            .map(|record| (record.key.clone().ok_or(record.offset), record))
            .collect();
        let mut records: Vec<_> =
            newest.values().map(|record| (record.offset, CompactedRecord::copy_of(record, false))).collect();
        records.sort_by_key(|(offset, _)| *offset);
        Op::CompactRecords(CompactRecords { partition: PARTITION, offsets, records, now_ms: NOW_MS })
    }

    fn compact(&mut self, offsets: Range<u64>) {
        self.apply(vec![self.compaction(offsets)]);
    }

    fn delete_before(&mut self, before: u64) -> String {
        self.request([Content::DeleteRecords { before }])
    }

    /// Returns the offsets of the stored compacted records, read in the smallest pages.
    fn compacted(&self) -> Vec<u64> {
        let (mut found, mut from) = (Vec::new(), 0);
        while from < u64::MAX {
            let page = compacted::page(&self.region.rows, PARTITION, from..u64::MAX, 0).unwrap();
            found.extend(page.records.iter().map(|(offset, _)| *offset));
            from = page.end;
        }
        found
    }

    fn segments(&self) -> usize {
        self.region.rows_of_table(0xf0)
    }

    /// Repeats an operation until it has finished, and returns the number of repeats.
    fn finish(&mut self, op: &Op) -> usize {
        std::iter::repeat_with(|| self.apply(vec![op.clone()])).take_while(|outcome| *outcome == MORE).count()
    }
}

fn remove_tombstones(until_ms: u64) -> Op {
    Op::RemoveTombstones(RemoveTombstones { partition: PARTITION, until_ms })
}

/// Returns a partition with 1,000 compacted records of distinct keys.
fn thousand(suffix: &str) -> Log {
    let mut log = Log::default();
    log.write(&(0..1_000).map(|key| format!("{key}{suffix}")).collect::<Vec<_>>().join(" "));
    (0..4).for_each(|part| log.compact(part * 250..part * 250 + 250));
    log
}

#[test]
fn frozen_bytes() {
    let headers = vec![("h".into(), Some("v".into()))];
    let record =
        CompactedRecord { time_ms: 7, is_append_time: false, key: Some("k".into()), value: None, headers };
    let compact = Op::CompactRecords(CompactRecords {
        partition: PARTITION,
        offsets: 0..2,
        records: vec![(1, record)],
        now_ms: NOW_MS,
    });
    let delete = publish("a", 1, Content::DeleteRecords { before: 3 });
    let chosen =
        Op::RemoveChosenTombstones(RemoveChosenTombstones { partition: PARTITION, offsets: vec![5, 6] });
    op_is(chosen, "0103ac0201 1b 040201 02 0506");
    op_is(compact.clone(), "0103ac0201 14 040201 0002 01 01 0e0001016b00010168010176 0b");
    op_is(remove_tombstones(5), "0103ac0201 15 040201 05");
    op_is(
        delete,
        "0403ac02010005742e542f6100000000000180008000000000000000909eb8e8c0e1828589909cb0d080c181820284e9cfaa060000047265737001000000010000010104020109e0a71200 0203",
    );
    let mut log = Log::default();
    log.write("k=1 k");
    log.apply(vec![compact]);
    for (table, rest, value) in [
        (0x60, "", "04 00025a0000 02025a"),
        (0x67, "0000000000000001", "01 0e0001016b00010168010176"),
        (0x68, "6b", "01 01025a01"),
        (0x69, "0000000000000002", "01 015a0e09"),
        (0x6a, "0000000000000001", "01 020b"),
    ] {
        is_row(&log.region.rows, table, &format!("{table:x}0004000000000000000200000001{rest}"), value);
    }
}

#[test]
fn a_key_keeps_its_newest_record_however_long_it_is() {
    let (mut log, long) = (Log::default(), "k".repeat(256));
    let keys = format!("a=1 =2 {long}=3 {long}x=4 {long}y=5");
    log.write(&keys);
    log.compact(0..5);
    log.write(&keys.replace("y=5", "z=5"));
    log.compact(5..10);
    assert_eq!((log.compacted(), log.segments()), (vec![1, 4, 5, 6, 7, 8, 9], 0));
    assert_eq!((log.head().first_offset, log.head().bytes), (0, log.head().compacted_bytes()));
}

#[test]
fn a_segment_that_grows_during_its_compaction_stays() {
    let mut log = Log::default();
    log.write("a=1 a=2");
    let read_before = log.compaction(0..2);
    log.write("b=3");
    log.apply(vec![read_before]);
    assert_eq!((log.compacted(), log.head().uncompacted_from(), log.segments()), (vec![1], 2, 1));
    log.compact(2..3);
    assert_eq!((log.compacted(), log.segments()), (vec![1, 2], 0));
}

#[test]
fn repeated_overlapping_and_early_operations_change_nothing_twice() {
    let mut log = Log::default();
    log.write("a=1 b=2 a=3 c=4 b=5");
    let [first, overlapping, last] = [0..2, 0..4, 4..5].map(|offsets| log.compaction(offsets));
    log.apply(vec![last.clone(), first.clone()]);
    assert_eq!(log.compacted(), [0, 1]);
    log.apply(vec![overlapping.clone(), last.clone(), first, overlapping, last]);
    assert_eq!(log.compacted(), [2, 3, 4]);
}

#[test]
fn tombstones_expire_in_steps_except_the_last_record() {
    let mut log = thousand("");
    assert_eq!((log.finish(&remove_tombstones(NOW_MS - 1)), log.compacted().len()), (0, 1_000));
    assert_eq!((log.finish(&remove_tombstones(NOW_MS)), log.compacted()), (3, vec![999]));
    log.write("a=1");
    log.finish(&remove_tombstones(NOW_MS));
    assert_eq!((log.compacted(), log.head().first_offset, log.head().compacted_bytes()), (vec![], 0, 0));
}

#[test]
fn records_are_deleted_at_once_and_trimmed_in_steps() {
    let mut log = thousand("=1");
    log.write("a=1 b=1 c=1");
    let replies = [900, 5, 1_004].map(|offset| log.delete_before(offset));
    assert_eq!(replies, ["900", "900", "OFFSET_OUT_OF_RANGE"]);
    assert_eq!((log.finish(&trim(Some(900))), log.compacted()), (1, (900..1_000).collect()));
    let read_before = log.compaction(1_000..1_002);
    assert_eq!(log.delete_before(1_001), "1001");
    log.apply(vec![read_before, trim(Some(1_001))]);
    assert_eq!((log.compacted(), log.segments()), (vec![1_001], 1));
    assert_eq!(log.delete_before(u64::MAX), "1003");
    log.finish(&trim(Some(1_003)));
    assert_eq!((log.head().bytes, log.head().front, log.segments()), (0, None, 0));
}

#[test]
fn a_compacted_partition_is_deleted_in_steps_and_for_good() {
    let mut log = thousand("");
    log.write("a=1");
    let late = log.compaction(1_000..1_001);
    assert_eq!(log.finish(&trim(None)), 1);
    log.apply(vec![late, remove_tombstones(NOW_MS)]);
    assert_eq!(log.delete_before(0), "UNKNOWN_TOPIC");
    assert_eq!(
        log.region.rows.keys().map(|key| key[0]).filter(|table| *table >= 0x60).collect::<Vec<_>>(),
        [0x65]
    );
}

#[test]
fn replaced_and_deleted_records_are_not_found_by_their_times() {
    let mut log = Log::default();
    log.write("a=90 b=70 c=30 d=60 a=10 e=60");
    log.compact(0..3);
    log.compact(3..6);
    let rows = &log.region.rows;
    let find = |from, time_ms| compacted::find_time(rows, PARTITION, from..6, time_ms).unwrap();
    assert_eq!(
        [find(0, 0), find(0, 71), find(2, 40), find(4, 40)],
        [Some((1, 70)), None, Some((3, 60)), Some((5, 60))]
    );
    let latest = |from, known| compacted::latest_time(rows, PARTITION, from..6, known).unwrap();
    assert_eq!(
        [latest(0, None), latest(2, None), latest(0, Some(80)), latest(6, None)],
        [Some(70), Some(60), Some(80), None]
    );
}

#[test]
fn compaction_and_deletion_cross_skipped_offsets() {
    let mut log = Log::default();
    log.write("a=1 b=1");
    log.compact(0..2);
    log.apply(vec![recover(1)]);
    log.write("a=2 c=2");
    assert_eq!(log.delete_before(1), "1");
    log.compact(2..10_002);
    log.apply(vec![trim(Some(1)), recover(2)]);
    assert_eq!((log.compacted(), log.segments()), (vec![1, 10_000, 10_001], 0));
    log.write("c=3");
    assert_eq!(log.delete_before(15_000), "15000");
    log.apply(vec![recover(3), trim(Some(15_000))]);
    log.compact(15_000..20_001);
    assert_eq!((log.compacted(), log.segments()), (vec![20_000], 0));
}

#[test]
fn compacted_rows_have_a_slot_and_do_not_age_in_a_backup() {
    let (mut old, mut new) = (Log::default(), Log::default());
    old.write("a b=1");
    old.compact(0..2);
    let rows: Vec<_> = old.region.rows.clone().into_iter().filter(|(key, _)| is_backed_up(key)).collect();
    for (key, value) in rows.iter().filter(|(key, _)| key[0] >= 0x60) {
        assert_eq!(slot_of(key, value), Some(PARTITION.slot));
        assert!(BackupRow::decode(key, &value.slice(..value.len() - 1)).is_err());
    }
    let gap = Gap { start_ms: 20, length_ms: 3_000 };
    let steps = [RestoreStep::Begin(gap), RestoreStep::Put(rows), RestoreStep::Finish];
    let steps = steps.map(|step| Op::Restore(Restore { backup: "a".into(), step }));
    new.apply(steps.into());
    assert_eq!(compacted::spans(&new.region.rows, PARTITION, 0, 1).unwrap()[0].1.changed_ms, 3_009);
    new.finish(&remove_tombstones(NOW_MS + 2_999));
    assert_eq!((new.compacted(), new.head()), (vec![0, 1], old.head()));
    new.finish(&remove_tombstones(NOW_MS + 3_000));
    assert_eq!(new.compacted(), [1]);
}

#[test]
fn segments_end_in_time_for_their_compaction_and_their_retention() {
    let after_ms = |retain_ms, options: &TopicOptions, is_crowded| {
        let limits = TopicLimits { retain_ms, retain_bytes: None, bytes_max: None };
        Rollover::new(limits, 0, 9).for_compaction(options, is_crowded).after_ms
    };
    let (default, eager) =
        (TopicOptions::default(), TopicOptions { compact_after_ms: 0, ..TopicOptions::default() });
    assert_eq!(
        [false, true].map(|is_crowded| after_ms(None, &default, is_crowded)),
        [Some(900_000), Some(15_000)]
    );
    assert_eq!(
        [after_ms(Some(4_000), &default, true), after_ms(None, &eager, true)],
        [Some(1_000), Some(250)]
    );
}
