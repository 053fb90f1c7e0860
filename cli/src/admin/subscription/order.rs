//! Finds the keys whose records a subscription would deliver out of order, because they are in several partitions.

use crate::{
    client::Client,
    failure::tell_prose,
    output::counted,
    sql::{Extent, Grid, Reader},
    topic::{self, options_of},
};
use afdg_proto::pb::v1::Record;
use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
};

/// Bounds the memory. Of a topic with more keys, a random part is checked.
const KEYS_MAX: usize = 7_000_000;

/// Warns of those of these topics that have got more partitions. Reads no records, and is silent if the grid is.
pub async fn warn_if_grown(client: &Client, names: &[&String]) {
    let topics = topic::fetch(client).await.unwrap_or_default();
    for grown in topics.iter().filter(|topic| topic.added_partitions > 0 && names.contains(&&topic.name)) {
        tell_prose(format_args!(
            "warning: {} has got more partitions. A key's records from before that can be delivered after its later ones.",
            grown.name
        ));
    }
}

/// Describes such keys of a topic, if it has any.
///
/// Reads only topics whose keys were meant to be in order: compacted ones, and those that have got more partitions.
pub async fn scattered_keys(grid: &Grid, topic: &str) -> anyhow::Result<Option<String>> {
    let mut reader = Reader::open(grid, topic).await?;
    let is_ordered = options_of(&reader.topic).cleanup.compacts() || reader.topic.added_partitions > 0;
    if reader.topic.partitions == 1 || !is_ordered {
        return Ok(None);
    }
    let mut keys = Keys::default();
    let mut take = |partition, record: Record| {
        record.key.inspect(|key| keys.add(key, partition, KEYS_MAX));
        anyhow::Ok(())
    };
    reader.read(grid, Extent::All, &mut take).await?;
    Ok(keys.example.map(|example| {
        let count = counted(keys.scattered, "key");
        format!("{topic} has {count} in several partitions, such as '{example:.80}'. An older record can then come last.")
    }))
}

#[derive(Default)]
struct Keys {
    hasher: RandomState,
    /// The partition of each key by its hash, or `None` if it has several.
    partitions: HashMap<u64, Option<u32>>,
    /// Only hashes that end with this many zeros are kept.
    zeros: u32,
    scattered: u64,
    example: Option<String>,
}

impl Keys {
    fn add(&mut self, key: &[u8], partition: u32, keys_max: usize) {
        let hash = self.hasher.hash_one(key);
        if hash.trailing_zeros() < self.zeros {
            return;
        }
        if self
            .partitions
            .entry(hash)
            .or_insert(Some(partition))
            .take_if(|first| *first != partition)
            .is_some()
        {
            self.scattered += 1;
            self.example.get_or_insert_with(|| String::from_utf8_lossy(key).into_owned());
        }
        if self.partitions.len() > keys_max {
            self.zeros += 1;
            self.partitions.retain(|hash, _| hash.trailing_zeros() >= self.zeros);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_counts_once_and_many_keys_are_sampled() {
        let mut keys = Keys::default();
        for (key, partition) in [("a", 0), ("a", 0), ("b", 0), ("b", 1), ("b", 2)] {
            keys.add(key.as_bytes(), partition, 10);
        }
        assert_eq!((keys.scattered, keys.example.as_deref()), (1, Some("b")));
        let mut keys = Keys::default();
        for partition in 0..2 {
            (0..10_000_u32).for_each(|key| keys.add(&key.to_be_bytes(), partition, 500));
        }
        assert!((1..=500).contains(&keys.scattered) && keys.partitions.len() <= 500);
    }
}
