//! Compares the records of a topic with their effects on its subscribers.
//!
//! Each stored record must take effect once in its agent, in the order of its partition, or be one dead letter. A handler's
//! keyed records must be stored once, in order, in the partitions of their keys.

use crate::records::Position;
use afdg_proto::pb::v1::Record;
use afdg_tests::meter::{PARTITIONS, v1::Reading};
use afdg_types::topics::key_hash;
use anyhow::{Result, bail, ensure};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};

/// The state of a grid in which records may still be on their way. `stored` must be read last.
#[derive(Default)]
pub struct Deliveries {
    /// The records that have taken effect in each meter, in the order of their turns.
    pub noted: BTreeMap<String, Vec<Position>>,
    /// Number of keyed records whose turns are committed.
    pub announced: u64,
    pub dead: Vec<Position>,
    pub stored: BTreeMap<Position, Record>,
}

/// The kind of a record's content, which determines its expected outcome.
#[derive(Debug)]
enum Content {
    Tombstone,
    Undecodable,
    Reading(Reading),
}

#[derive(Debug)]
enum Effect<'a> {
    NotedBy(&'a str),
    DeadLetter,
}

impl Deliveries {
    /// Fails if a promise is broken. Otherwise, describes a record that has not arrived yet, if there is one.
    pub fn check(&self) -> Result<Option<String>> {
        let (mut effects, mut missing) = (self.effects()?, self.check_announced()?);
        for (at, record) in &self.stored {
            match (Content::of(record), effects.remove(at)) {
                (Content::Tombstone, None) | (Content::Undecodable, Some(Effect::DeadLetter)) => {}
                (Content::Reading(reading), Some(Effect::NotedBy(meter))) if reading.meter == meter => {}
                (Content::Reading(reading), Some(Effect::DeadLetter)) if reading.refused_percent > 0 => {}
                // A refused reading may be a dead letter that an outdated leader has not listed.
                (Content::Reading(Reading { meter, refused_percent: 0, .. }), None)
                    if self.is_overtaken(&meter, *at) =>
                {
                    bail!("{meter} has skipped the record at {at:?}")
                }
                (content, None) => missing = Some(format!("{content:?} at {at:?} has no effect")),
                (content, Some(effect)) => bail!("{content:?} at {at:?} ends as {effect:?}"),
            }
        }
        ensure!(effects.is_empty(), "the topic lacks records that have had effects: {effects:?}");
        Ok(missing)
    }

    /// Returns the effects by record. Fails if a record has two, or if a meter has noted records out of order.
    fn effects(&self) -> Result<BTreeMap<Position, Effect<'_>>> {
        let mut effects = BTreeMap::new();
        let mut add = |at: Position, effect| match effects.insert(at, effect) {
            Some(other) => {
                Err(anyhow::anyhow!("the record at {at:?} has a second effect, besides {other:?}"))
            }
            None => Ok(()),
        };
        for (meter, noted) in &self.noted {
            let mut last = BTreeMap::new();
            for &(partition, offset) in noted {
                add((partition, offset), Effect::NotedBy(meter))?;
                let is_in_order = last.insert(partition, offset).is_none_or(|before| before < offset);
                ensure!(is_in_order, "{meter} has noted {:?} after a later record", (partition, offset));
            }
        }
        self.dead.iter().try_for_each(|at| add(*at, Effect::DeadLetter))?;
        Ok(effects)
    }

    fn is_overtaken(&self, meter: &str, (partition, offset): Position) -> bool {
        self.noted.get(meter).into_iter().flatten().any(|other| other.0 == partition && other.1 > offset)
    }

    /// Like [`Self::check`], for the way of the keyed records from their turns into the topic.
    fn check_announced(&self) -> Result<Option<String>> {
        let (mut numbers, mut last) = (BTreeSet::new(), BTreeMap::new());
        for (at, record) in &self.stored {
            let Content::Reading(Reading { meter, number: number @ 1.., .. }) = Content::of(record) else {
                continue;
            };
            let partition = key_hash(meter.as_bytes()) % PARTITIONS;
            ensure!(at.0 == partition, "the key {meter} is at {at:?}, and not in partition {partition}");
            ensure!(numbers.insert(number), "keyed record {number} is stored again at {at:?}");
            let is_in_order = last.insert(partition, number).is_none_or(|before| before < number);
            ensure!(is_in_order, "keyed record {number} is out of order at {at:?}");
        }
        let missing = (1..=self.announced).find(|number| !numbers.contains(number));
        Ok(missing.map(|number| format!("keyed record {number} is not stored")))
    }
}

impl Content {
    fn of(record: &Record) -> Self {
        let Some(value) = record.value.clone() else { return Self::Tombstone };
        let Ok(mut reading) = Reading::decode(value) else { return Self::Undecodable };
        if reading.meter.is_empty() {
            reading.meter = String::from_utf8_lossy(record.key.as_deref().unwrap_or_default()).into_owned();
        }
        Self::Reading(reading)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(refused_percent: u32, number: u64) -> Record {
        let value = Reading { refused_percent, number, ..Reading::default() }.encode_to_vec();
        Record { key: Some("a".into()), value: Some(value.into()), ..Record::default() }
    }

    /// Checks a partition with two readings, one that may be refused, an undecodable record and a tombstone.
    fn check(meter: &str, noted: &[u64], dead: &[u64]) -> Result<Option<String>> {
        let undecodable = Record { value: Some(vec![0xff].into()), ..Record::default() };
        let records = [reading(0, 0), reading(0, 0), reading(50, 0), undecodable, Record::default()];
        let positions =
            |offsets: &[u64]| offsets.iter().map(|offset| (0, *offset)).collect::<Vec<Position>>();
        let noted = [(meter.to_owned(), positions(noted))].into();
        let stored = positions(&[0, 1, 2, 3, 4]).into_iter().zip(records).collect();
        Deliveries { noted, announced: 0, dead: positions(dead), stored }.check()
    }

    #[test]
    fn each_record_needs_its_one_effect() {
        assert_eq!(check("a", &[0, 1, 2], &[3]).unwrap(), None);
        assert_eq!(check("a", &[0, 1], &[2, 3]).unwrap(), None);
        assert!(check("a", &[0], &[2, 3]).unwrap().is_some());
        assert!(check("a", &[0, 1, 2], &[]).unwrap().is_some());
        let wrong: [(&str, &[u64], &[u64], &str); 8] = [
            ("a", &[0, 1, 1], &[], "second effect"),
            ("a", &[0, 1, 2], &[2], "second effect"),
            ("a", &[1, 0], &[], "after a later record"),
            ("a", &[1], &[], "skipped"),
            ("a", &[0], &[1], "ends as DeadLetter"),
            ("a", &[0, 1, 4], &[], "ends as NotedBy"),
            ("b", &[0], &[], "ends as NotedBy"),
            ("a", &[0, 1, 5], &[], "the topic lacks"),
        ];
        for (meter, noted, dead, expected) in wrong {
            let error = check(meter, noted, dead).unwrap_err().to_string();
            assert!(error.contains(expected), "{noted:?}, {dead:?}: {error}");
        }
    }

    #[test]
    fn keyed_records_are_stored_once_and_in_order_in_the_partition_of_their_key() {
        let own = key_hash(b"a") % PARTITIONS;
        let check = |partition: u32, numbers: &[u64]| {
            let stored =
                (0..).zip(numbers).map(|(offset, number)| ((partition, offset), reading(0, *number)));
            Deliveries { announced: 2, stored: stored.collect(), ..Deliveries::default() }.check_announced()
        };
        assert_eq!(check(own, &[1, 2]).unwrap(), None);
        assert!(check(own, &[1]).unwrap().is_some());
        assert!(check(own, &[1, 1]).is_err() && check(own, &[2, 1]).is_err());
        assert!(check(own + 1, &[1, 2]).is_err());
    }
}
