//! The numbers by which a partition recognizes a repeated batch: the producer's id, its epoch, and a sequence number.

use afdg_proto::pb::v1::{Producer, PublishRequest, Record};
use std::collections::BTreeMap;

/// Number of epochs of one producer id.
const EPOCHS: u32 = 1 << 15;
/// Sequence numbers wrap around at this value.
const SEQUENCES: u32 = 1 << 31;

/// Makes the requests of a new producer. The caller sends them, and may repeat each one.
#[derive(Debug)]
pub struct RawProducer {
    topic: String,
    id: u64,
    epoch: u32,
    /// The next sequence number in this epoch, by the partition that the requests name.
    sequences: BTreeMap<Option<u32>, u32>,
}

impl RawProducer {
    /// Returns a producer with a random id.
    pub fn new(topic: String) -> Self {
        Self { topic, id: random_id(), epoch: 0, sequences: BTreeMap::new() }
    }

    /// Returns the request for a partition's next batch. The previous one must be stored before this one is sent.
    ///
    /// Sequence numbers count per partition. So a batch whose partition the grid selects needs an epoch of its own.
    pub fn request(&mut self, partition: Option<u32>, records: Vec<Record>) -> PublishRequest {
        let sequence = self.sequences.entry(partition).or_default();
        let producer = Some(Producer { id: self.id, epoch: self.epoch, sequence: *sequence });
        *sequence = sequence.wrapping_add(records.len() as u32) % SEQUENCES;
        PublishRequest { topic: self.topic.clone(), partition, records, producer }
    }

    /// Starts again at sequence 0, whatever became of earlier batches. Takes a new id after the last epoch.
    pub fn start_epoch(&mut self) {
        self.sequences.clear();
        self.epoch = (self.epoch + 1) % EPOCHS;
        if self.epoch == 0 {
            self.id = random_id();
        }
    }
}

fn random_id() -> u64 {
    rand::random::<u64>() >> 1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next(producer: &mut RawProducer, partition: u32, records: usize) -> Producer {
        producer.request(Some(partition), vec![Record::default(); records]).producer.unwrap()
    }

    #[test]
    fn sequence_numbers_count_the_records_of_each_partition_and_wrap_around() {
        let mut producer = RawProducer::new("t".to_owned());
        producer.sequences.insert(Some(1), SEQUENCES - 1);
        let batches = [(0, 2), (1, 3), (0, 1), (1, 1)];
        let sequences = batches.map(|(partition, records)| next(&mut producer, partition, records).sequence);
        assert_eq!(sequences, [0, SEQUENCES - 1, 2, 2]);
        producer.start_epoch();
        assert_eq!(next(&mut producer, 0, 1), Producer { id: producer.id, epoch: 1, sequence: 0 });
    }
}
