//! Publishes readings to a topic, to which meters subscribe.
//!
//! No request is repeated. The topic must have each acknowledged record at its offset. Each record of the topic must take
//! effect once in its meter, in the order of its partition.

use super::{Client, Workloads};
use crate::chaos::{
    caller::{Caller, Outcome},
    history::{Book, Limits},
};
use afdg_proto::pb::v1::{
    PublishRequest, PublishResponse, ReadRequest, ReadResponse, Record, TopicPartition,
    read_request::{From, Source},
};
use afdg_tests::{
    eventually,
    linearizability::Counter,
    meter::{
        PARTITIONS, TOPIC,
        v1::{self, Notes, Reading},
    },
};
use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;
use prost::Message;
use rand::{RngExt, rngs::StdRng};
use std::collections::{BTreeMap, BTreeSet};

pub const BATCHES: &str = "published batches";
/// Enough meters at a time that most shifts move some.
const LIMITS: Limits = Limits { name: "meter", agents: 8, operations_max: 100, unknown_max: usize::MAX };
const BATCH_RECORDS_MAX: usize = 3;
const PUBLISH: &str = "/afdg.v1.Topics/Publish";
const READ_TOPIC: &str = "/afdg.v1.Topics/Read";
const READ_METER: &str = "/meter.v1.Meter/Read";

/// A partition and an offset.
type Position = (u32, u64);
/// The records that have taken effect in each meter, in that order.
pub type Noted = BTreeMap<String, Vec<Position>>;

pub struct Records {
    /// Used only to choose a meter.
    meters: Book<Counter>,
    published: Mutex<Published>,
}

/// The numbers of the readings with a known outcome. Each has its position, or `None` if it was refused.
#[derive(Clone, Default)]
pub struct Published(Vec<(u64, Option<Position>)>);

impl Records {
    pub fn new() -> Self {
        Self { meters: Book::new(LIMITS), published: Mutex::default() }
    }

    /// Returns one of the meters that get readings now.
    pub fn meter(&self, random: &mut StdRng) -> String {
        self.meters.agent(random)
    }

    pub fn published(&self) -> Published {
        self.published.lock().clone()
    }
}

pub async fn call(all: &Workloads, client: &mut Client) {
    let partition = client.random.random_range(0..PARTITIONS);
    let reading = |client: &mut Client| {
        let meter = all.records.meter(&mut client.random);
        Reading { meter, refused_percent: 0, number: client.unique_number() }
    };
    let count = client.random.random_range(1..=BATCH_RECORDS_MAX);
    let readings: Vec<Reading> = (0..count).map(|_| reading(client)).collect();
    let record =
        |reading: &Reading| Record { value: Some(reading.encode_to_vec().into()), ..Record::default() };
    let (topic, records) = (TOPIC.to_owned(), readings.iter().map(record).collect());
    let request = PublishRequest { topic, partition: Some(partition), records, producer: None };
    let first = match all.caller.once(client.extension(), PUBLISH, request).await.outcome {
        Outcome::Answered(PublishResponse { offset, .. }) => Some(offset),
        Outcome::NoEffect => None,
        Outcome::Unknown => return,
    };
    let position = |index: u64| first.map(|first| (partition, first + index));
    let outcomes = (0..).zip(readings).map(|(index, reading)| (reading.number, position(index)));
    all.records.published.lock().0.extend(outcomes);
    if first.is_some() {
        all.succeed(BATCHES);
    }
}

pub async fn read_meter(caller: &Caller, extension: usize, meter: &str) -> Result<Vec<Position>> {
    let request = v1::ReadRequest { meter: meter.to_owned() };
    let Notes { records, .. } = caller.surely(extension, READ_METER, request).await?;
    Ok(records.iter().map(|record| (record.partition, record.offset)).collect())
}

impl Published {
    /// Waits until the subscription has caught up, and checks the topic and the meters. Nobody may publish meanwhile.
    pub async fn audit(&self, caller: &Caller) -> Result<Noted> {
        // A repeated or misplaced effect stays, so no later attempt can hide it.
        eventually(async || {
            let (stored, mut noted) = (read_topic(caller).await?, Noted::new());
            for meter in stored.values().map(|reading| &reading.meter).collect::<BTreeSet<_>>() {
                noted.insert(meter.clone(), read_meter(caller, 0, meter).await?);
            }
            self.check(&stored, &noted).map(|()| noted)
        })
        .await
    }

    fn check(&self, stored: &BTreeMap<Position, Reading>, noted: &Noted) -> Result<()> {
        let (mut positions, mut expected) = (BTreeMap::new(), BTreeMap::<&str, Vec<Position>>::new());
        for (position, Reading { meter, number, .. }) in stored {
            let other = positions.insert(*number, *position);
            ensure!(other.is_none(), "reading {number} is stored at {other:?} and at {position:?}");
            expected.entry(meter).or_default().push(*position);
        }
        for (number, told) in &self.0 {
            let found = positions.get(number);
            ensure!(found == told.as_ref(), "reading {number} was answered {told:?}, and is at {found:?}");
        }
        for (meter, expected) in expected {
            let mut effects = noted.get(meter).with_context(|| format!("{meter} was not read"))?.clone();
            // Stable, so it keeps the order within each partition.
            effects.sort_by_key(|(partition, _)| *partition);
            ensure!(effects == expected, "{meter} has noted {effects:?}, but its records are {expected:?}");
        }
        Ok(())
    }
}

async fn read_topic(caller: &Caller) -> Result<BTreeMap<Position, Reading>> {
    let (mut stored, mut partition, mut offset) = (BTreeMap::new(), 0, 0);
    while partition < PARTITIONS {
        let source = Some(Source::Partition(TopicPartition { topic: TOPIC.to_owned(), partition }));
        let request = ReadRequest { source, from: Some(From::Offset(offset)), ..ReadRequest::default() };
        let ReadResponse { records, next_offset, end_offset, .. } =
            caller.surely(0, READ_TOPIC, request).await?;
        for record in records {
            stored.insert((partition, record.offset), Reading::decode(record.value.unwrap_or_default())?);
        }
        (partition, offset) =
            if next_offset < end_offset { (partition, next_offset) } else { (partition + 1, 0) };
    }
    Ok(stored)
}

#[cfg(test)]
mod tests {
    use super::*;

    const STORED: [(Position, u64); 3] = [((0, 0), 1), ((0, 1), 2), ((1, 0), 3)];

    /// Reading 1 was acknowledged, and 4 refused. The outcomes of the others are unknown.
    fn check(stored: &[(Position, u64)], noted: &[Position]) -> Result<(), String> {
        let reading = |number| Reading { meter: "m".to_owned(), refused_percent: 0, number };
        let stored = stored.iter().map(|(position, number)| (*position, reading(*number))).collect();
        let published = Published(vec![(1, Some((0, 0))), (4, None)]);
        published
            .check(&stored, &[("m".to_owned(), noted.to_vec())].into())
            .map_err(|error| error.to_string())
    }

    #[test]
    fn a_record_that_is_lost_repeated_or_overtaken_is_found() {
        assert_eq!(check(&STORED, &[(0, 0), (1, 0), (0, 1)]), Ok(()));
        for noted in [&[(0, 0), (1, 0)][..], &[(0, 0), (0, 1), (1, 0), (1, 0)], &[(0, 1), (0, 0), (1, 0)]] {
            assert!(check(&STORED, noted).unwrap_err().starts_with("m has noted"), "{noted:?}");
        }
    }

    #[test]
    fn a_topic_that_contradicts_its_answers_is_found() {
        for (stored, error) in [
            (&STORED[1..], "reading 1 was answered Some((0, 0)), and is at None"),
            (&[((0, 1), 1)], "reading 1 was answered Some((0, 0)), and is at Some((0, 1))"),
            (&[((0, 0), 1), ((0, 1), 4)], "reading 4 was answered None, and is at Some((0, 1))"),
            (&[((0, 0), 1), ((0, 1), 1)], "reading 1 is stored at Some((0, 0)) and at (0, 1)"),
        ] {
            let noted: Vec<Position> = stored.iter().map(|(position, _)| *position).collect();
            assert_eq!(check(stored, &noted), Err(error.to_owned()));
        }
    }
}
