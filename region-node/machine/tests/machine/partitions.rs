//! Appends, producers, the index and trimming of partitions. Add new frozen bytes, but never edit existing ones.

use crate::{
    frozen_bytes::{is_row, op_is, response, turn},
    region::{Region, agent, id},
};
use afdg_records::{Batch, BatchBuilder, Batches, Producer, Record};
use afdg_region_machine::{
    Op, OpOutcome,
    op::{CommitTurn, Content, Event, KeyedEvent, Publication, Recover, TrimPartition},
    table::{
        partitions::{self, INDEX_INTERVAL_BYTES, Rollover},
        producers::PRODUCERS_MAX,
    },
};
use afdg_types::{
    Slot, TopicId,
    segments::CHUNKS,
    topics::{PartitionId, TopicLimits},
};
use bytes::{Buf, Bytes};

pub const PARTITION: PartitionId = PartitionId { slot: Slot(4), topic: TopicId(2), index: 1 };
const ROLLOVER: Rollover = Rollover { now_ms: 9, after_bytes: 300_000, after_ms: None };

#[derive(Default)]
pub struct Log {
    pub region: Region,
    entries: u64,
    messages: u64,
    bytes_max: Option<u64>,
}

impl Log {
    pub fn apply(&mut self, ops: Vec<Op>) -> Vec<OpOutcome> {
        self.entries += 1;
        self.region.apply_ops(1, self.entries, ops)
    }

    /// Appends batches in one entry, and returns their offsets or refusals.
    pub fn append(&mut self, batches: impl IntoIterator<Item = Bytes>) -> String {
        let bytes_max = self.bytes_max;
        self.request(batches.into_iter().map(|batch| Content::Batch { batch, bytes_max }))
    }

    /// Applies requests to the partition's agent in one entry, and returns their offsets or refusals.
    pub fn request(&mut self, requests: impl IntoIterator<Item = Content>) -> String {
        let ops = requests.into_iter().map(|content| {
            self.messages += 1;
            publish("p", self.messages, content)
        });
        let ops = ops.collect();
        let results = self.apply(ops).into_iter().map(|outcome| {
            let OpOutcome::Appended(appended) = outcome else { panic!("{outcome:?}") };
            appended
                .to_reply()
                .into_result()
                .map_or_else(|error| error.reason().to_owned(), |mut offset| offset.get_u64().to_string())
        });
        results.collect::<Vec<_>>().join(" ")
    }

    pub fn batches(&self) -> Vec<Batch> {
        let chunks: Vec<_> = self
            .region
            .rows
            .iter()
            .filter(|(key, _)| key[0] == CHUNKS)
            .map(|(_, chunk)| &chunk[..])
            .collect();
        Batches(chunks.concat().into()).map(Result::unwrap).collect()
    }
}

pub fn publish(key: &str, message: u64, content: Content) -> Op {
    let publications = vec![Publication { partition: PARTITION, rollover: ROLLOVER, content }];
    Op::CommitTurn(CommitTurn {
        agent: agent(key),
        message_id: id(message),
        publications,
        ..turn(response(), vec![])
    })
}

fn event(value: &'static str) -> Content {
    Content::Event(Event { time_ms: 7, message: "m.M".into(), value: value.into() })
}

pub fn trim(keep_from: Option<u64>) -> Op {
    Op::TrimPartition(TrimPartition { partition: PARTITION, keep_from })
}

/// Returns a batch of two records.
fn pair(time_ms: i64, bytes: usize, producer: Option<Producer>) -> Bytes {
    let mut batch = BatchBuilder::default();
    (0..2).for_each(|_| {
        batch.push(&Record { time_ms, value: Some(vec![0; bytes].into()), ..Record::default() })
    });
    batch.finish(producer).unwrap().bytes().clone()
}

fn produced(id: u64, epoch: u16, sequence: u32) -> Bytes {
    pair(0, 0, Some(Producer { id, epoch, sequence }))
}

#[test]
fn frozen_bytes() {
    op_is(
        publish("a", 1, event("v")),
        "0403ac02010005742e542f6100000000000180008000000000000000909eb8e8c0e1828589909cb0d080c181820284e9cfaa060000047265737001000000010000010104020109e0a712000007036d2e4d0176",
    );
    op_is(
        publish("a", 1, Content::Batch { batch: "b".into(), bytes_max: Some(5) }),
        "0403ac02010005742e542f6100000000000180008000000000000000909eb8e8c0e1828589909cb0d080c181820284e9cfaa060000047265737001000000010000010104020109e0a712000101620105",
    );
    op_is(trim(Some(3)), "0103ac0201110402010103");
    let mut log = Log::default();
    log.append([produced(6, 1, 3)]);
    log.apply(vec![publish("a", 9, event("v"))]);
    // The checksum in the last row covers the encoding of the event.
    for (table, number, value) in [
        (0x60, "", "010003b6010001"),
        (0x61, "0000000000000000", "0103b6010e0909024b00"),
        (0x62, "0000000000000000", "010000ffffffffffffffffff01"),
        (0x63, "0000000000000006", "0101050201030200"),
        (0x64, "0000000000000000", "0106"),
        (0xf0, "0000000000000000", "01b601addcc9f302"),
    ] {
        is_row(&log.region.rows, table, &format!("{table:x}0004000000000000000200000001{number}"), value);
    }
}

#[test]
fn a_record_with_its_own_key_is_an_event_of_format_11() {
    let event = KeyedEvent { time_ms: 7, key: "k".into(), message: "m.M".into(), value: None };
    let op = publish("a", 1, Content::KeyedEvent(event));
    op_is(
        op.clone(),
        "0403ac02010005742e542f6100000000000180008000000000000000909eb8e8c0e1828589909cb0d080c181820284e9cfaa060000047265737001000000010000010104020109e0a71200 03 07 016b 036d2e4d 00",
    );
    let mut log = Log::default();
    assert_eq!(log.apply(vec![op]), [OpOutcome::Committed { first_send: None }]);
    let record = log.batches()[0].records().unwrap().next().unwrap().unwrap();
    assert_eq!((record.key, record.value, record.headers.len()), (Some("k".into()), None, 2));
}

#[test]
fn only_committed_turns_publish_and_they_share_a_batch() {
    let mut log = Log::default();
    let turns =
        [("a", 1, "first"), ("a", 1, "duplicate"), ("a", 2, "based on the duplicate"), ("b", 3, "second")];
    log.apply(turns.map(|(key, message, value)| publish(key, message, event(value))).into());
    let [batch] = &log.batches()[..] else { panic!("{:?}", log.batches()) };
    let records: Vec<_> = batch
        .records()
        .unwrap()
        .flatten()
        .map(|record| (record.key.unwrap(), record.value.unwrap()))
        .collect();
    assert_eq!(records, [("a".into(), "first".into()), ("b".into(), "second".into())]);
}

#[test]
fn a_producer_is_stored_once_and_in_order() {
    let mut log = Log::default();
    let mut send =
        |epoch, sequences: &[u32]| log.append(sequences.iter().map(|sequence| produced(1, epoch, *sequence)));
    // A batch from before the first stored one must not count as stored.
    assert_eq!(send(0, &[2, 2, 0, 6, 3]), "0 0 SEQUENCE_GAP SEQUENCE_GAP SEQUENCE_GAP");
    assert_eq!(send(0, &[4, 6, 8, 10, 12, 4, 2]), "2 4 6 8 10 2 SEQUENCE_REPEATED");
    assert_eq!(send(1, &[14, 0]), "SEQUENCE_GAP 12");
    assert_eq!(send(0, &[14]), "PRODUCER_FENCED");
    let last = i32::MAX as u32;
    assert_eq!(log.append([last, 1, last].map(|sequence| produced(2, 0, sequence))), "14 16 14");
    assert_eq!(log.batches().len(), 9);
}

#[test]
fn a_repeated_batch_is_recognized_in_a_full_partition_and_after_retention() {
    let mut log = Log { bytes_max: Some(1), ..Log::default() };
    let batches = || [0, 2, 0].map(|sequence| produced(1, 0, sequence));
    assert_eq!(log.append(batches()), "0 TOPIC_FULL 0");
    log.apply(vec![trim(Some(2))]);
    assert_eq!(log.append(batches()), "0 2 0");
}

#[test]
fn the_least_recently_used_producer_is_forgotten() {
    let mut log = Log::default();
    log.append((0..PRODUCERS_MAX).map(|id| produced(id.into(), 0, 0)));
    assert_eq!(
        log.append([produced(0, 0, 2), produced(9_999, 0, 0), produced(0, 0, 0), produced(1, 0, 0)]),
        "8192 8194 0 8196"
    );
    assert_eq!([0x63, 0x64].map(|table| log.region.rows_of_table(table)), [PRODUCERS_MAX as usize; 2]);
}

#[test]
fn the_index_leads_close_to_each_offset_and_time() {
    let mut log = Log::default();
    // The times are not in order, and the first one is far in the future.
    log.append(
        (0..200)
            .map(|n| pair(if n == 0 { i64::MAX } else { n + n * 7 % 13 }, (n * n % 9_000) as usize, None)),
    );
    log.apply(vec![trim(Some(200))]);
    let (rows, batches) = (&log.region.rows, log.batches());
    assert!((1..=200).contains(&batches[0].base_offset()));
    let assert_close = |found: Option<u64>, wanted: Option<&Batch>| {
        assert_eq!(found.is_some(), wanted.is_some());
        let Some((found, wanted)) = found.zip(wanted.map(Batch::base_offset)) else { return };
        let skipped = batches.iter().filter(|batch| (found..wanted).contains(&batch.base_offset()));
        assert!(
            found <= wanted
                && skipped.map(|batch| batch.bytes().len() as u64).sum::<u64>() < INDEX_INTERVAL_BYTES
        );
    };
    for number in 0..410 {
        let found = partitions::locate(rows, PARTITION, number).unwrap();
        assert!(
            found.is_none_or(
                |at| rows[&at.segment.chunk_key(at.position)].starts_with(&at.offset.to_be_bytes())
            )
        );
        assert_close(
            found.map(|at| at.offset),
            batches.iter().find(|batch| batch.base_offset() == number & !1),
        );
        let time_ms = number as i64;
        assert_close(
            partitions::find_time(rows, PARTITION, 0, time_ms).unwrap().map(|offsets| offsets.start),
            batches.iter().find(|batch| batch.max_time_ms() >= time_ms),
        );
    }
}

#[test]
fn a_partition_is_deleted_in_steps_and_for_good() {
    let mut log = Log::default();
    log.append((0..270).map(|_| pair(0, 33_000, None)).chain([produced(1, 0, 0)]));
    assert_eq!(log.apply(vec![trim(None)]), [OpOutcome::Done { more: true }]);
    assert_eq!(
        log.apply(vec![publish("a", 999, event("late")), trim(None)])[1],
        OpOutcome::Done { more: false }
    );
    assert_eq!(log.append([produced(1, 0, 2), "no batch".into()]), "UNKNOWN_TOPIC REQUEST_MALFORMED");
    assert_eq!(
        log.region.rows.keys().map(|key| key[0]).filter(|table| *table >= 0x60).collect::<Vec<_>>(),
        [0x65]
    );
}

#[test]
fn a_tiny_retention_does_not_give_each_batch_a_segment() {
    let limits = TopicLimits { retain_ms: Some(1), retain_bytes: Some(1 << 16), bytes_max: None };
    assert_eq!(Rollover::new(limits, 0, 9).after_ms, Some(250));
    assert_eq!(Rollover::new(limits, 1 << 17, 9).after_bytes, 1 << 14);
    assert_eq!(Rollover::new(limits, 1 << 24, 9).after_bytes, 1 << 20);
    let with_headroom = TopicLimits { retain_bytes: Some(960_000), bytes_max: Some(1_000_000), ..limits };
    assert_eq!(Rollover::new(with_headroom, 990_000, 9).after_bytes, 10_000);
}

/// A recovery this long after the start of 2020 continues at offset 10,000 times `ms`.
pub fn recover(ms: u64) -> Op {
    Op::Recover(Recover { now_ms: 1_577_836_800_000 + ms, partitions: vec![PARTITION] })
}

#[test]
fn frozen_bytes_of_a_recovery() {
    op_is(Op::Recover(Recover { now_ms: 5, partitions: vec![PARTITION] }), "0103ac0201120501040201");
    let mut log = Log::default();
    log.apply(vec![recover(1)]);
    is_row(&log.region.rows, 0x02, "02", "0000000000002710");
    is_row(&log.region.rows, 0x60, "600004000000000000000200000001", "01000000904e00");
    is_row(&log.region.rows, 0x66, "660004000000000000000200000001", "010100904e");
}

#[test]
fn no_offset_is_used_again_after_recoveries() {
    let mut log = Log::default();
    log.apply(vec![recover(1)]);
    assert_eq!(log.append([pair(0, 0, None), pair(0, 0, None)]), "10000 10002");
    log.apply(vec![recover(2), recover(3), publish("a", 99, event("v"))]);
    // The clock was set back.
    log.apply(vec![recover(2)]);
    assert_eq!(log.append([pair(0, 0, None)]), "1000000030001");
    let skipped = partitions::skipped(&log.region.rows, PARTITION).unwrap();
    assert_eq!(skipped.0, [0..10_000, 10_004..30_000, 30_001..1_000_000_030_001]);

    log.apply(vec![trim(Some(30_001))]);
    let head = partitions::head(&log.region.rows, PARTITION).unwrap().unwrap();
    assert_eq!((head.first_offset, log.batches().len()), (30_001, 1));
    log.apply(vec![trim(None), recover(4)]);
    assert_eq!([0x60, 0x61, 0x66].map(|table| log.region.rows_of_table(table)), [0; 3]);
}

#[test]
fn a_producer_may_leave_one_gap_after_a_recovery() {
    let mut log = Log::default();
    assert_eq!(log.append([1, 2, 3].map(|id| produced(id, 0, 0))), "0 2 4");
    log.apply(vec![recover(1)]);
    // A repeat, the gap, a batch from within the gap, another gap, and the next batch.
    let batches = [0, 8, 6, 12, 10].map(|sequence| produced(1, 0, sequence));
    assert_eq!(log.append(batches), "0 10000 SEQUENCE_GAP SEQUENCE_GAP 10002");
    assert_eq!(log.append([produced(2, 1, 6), produced(2, 0, 2)]), "10004 PRODUCER_FENCED");
    assert_eq!(log.append([2, 0, 6].map(|sequence| produced(3, 0, sequence))), "10006 4 SEQUENCE_GAP");
}
