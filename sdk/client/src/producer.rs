//! Publishes batches of records, each at most once.
//!
//! A partition recognizes a repeated batch by its producer's id, epoch and sequence number. Sequence numbers count per
//! partition, but only the grid knows which partition a key selects. So each batch starts a new epoch, at sequence 0.
//! The new epoch also fences late attempts of earlier batches, which keeps the batches in order.
//!
//! A new id for each batch would not do: a partition remembers only its 4,096 most recent producers.

use crate::{Client, Error, Record, internal::RawProducer};
use afdg_proto::pb::v1::{self, PublishRequest, topics_client::TopicsClient};
use afdg_types::{GridError, Reason, limits::GRPC_MESSAGE_BYTES_MAX};
use prost::Message;

/// Publishes batches of records to one topic, one batch at a time and in order. Created by [`Client::producer`].
///
/// Keep a producer for many batches. A partition recognizes the retries of its 4,096 most recent producers only.
#[derive(Debug)]
pub struct Producer {
    client: Client,
    raw: RawProducer,
    /// The latest batch, for [`Producer::repeat`].
    last: Option<PublishRequest>,
    /// An attempt of the latest batch may have taken effect.
    may_be_stored: bool,
    /// The partition of records without a key. The grid derives it from the id, so it has to outlast the id.
    keyless_partition: Option<u32>,
}

/// The position of a published batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Published {
    /// The partition of all records.
    pub partition: u32,
    /// The offset of the first record.
    pub offset: u64,
}

impl Producer {
    /// Appends records of up to 1 MiB in total, all or none. Returns once they are replicated.
    ///
    /// The keys select the partition as in Kafka's Java client, and must all select the same one. A producer's
    /// batches without any key share one partition.
    pub async fn publish(&mut self, records: impl IntoIterator<Item = Record>) -> Result<Published, Error> {
        self.begin(None, records.into_iter().map(Record::into_wire).collect());
        self.repeat().await
    }

    /// Like [`publish`](Self::publish), to this partition.
    pub async fn publish_to(
        &mut self,
        partition: u32,
        records: impl IntoIterator<Item = Record>,
    ) -> Result<Published, Error> {
        self.begin(Some(partition), records.into_iter().map(Record::into_wire).collect());
        self.repeat().await
    }

    /// Publishes the latest batch again, unless it is already stored, and returns its position.
    ///
    /// Use this after an [unknown outcome](crate::Outcome::Unknown), or after dropping the future of a publish. Passing
    /// the same records to [`publish`](Self::publish) could store them twice.
    pub async fn repeat(&mut self) -> Result<Published, Error> {
        let request = self.checked().map_err(|error| Error::of_change(error.into(), None))?.clone();
        let is_keyless = request.partition.is_none() && has_no_key(&request.records);
        let send = |channel, request| async { TopicsClient::new(channel).publish(request).await };
        // Stays set if the future is dropped.
        let was_unknown = std::mem::replace(&mut self.may_be_stored, true);
        match self.client.request(request, send).await {
            Ok(v1::PublishResponse { partition, offset }) => {
                if is_keyless {
                    self.keyless_partition = Some(partition);
                }
                Ok(Published { partition, offset })
            }
            Err(mut failure) => {
                failure.is_unknown |= was_unknown;
                self.may_be_stored = failure.is_unknown;
                if failure.error.reason() == Reason::UnknownTopic.as_str() {
                    // The topic may be created again with fewer partitions.
                    self.keyless_partition = None;
                }
                Err(Error::of_change(failure, None))
            }
        }
    }

    pub(crate) fn new(client: Client, topic: String) -> Self {
        Self {
            client,
            raw: RawProducer::new(topic),
            last: None,
            may_be_stored: false,
            keyless_partition: None,
        }
    }

    /// Makes the records the latest batch.
    fn begin(&mut self, partition: Option<u32>, records: Vec<v1::Record>) {
        if self.last.is_some() {
            self.raw.start_epoch();
        }
        let partition = partition.or(self.keyless_partition.filter(|_| has_no_key(&records)));
        self.last = Some(self.raw.request(partition, records));
        self.may_be_stored = false;
    }

    /// Returns the latest batch, if it can be sent.
    fn checked(&self) -> Result<&PublishRequest, GridError> {
        let none = || GridError::new(Reason::InvalidRequest, "the producer has no batch to repeat");
        let request = self.last.as_ref().ok_or_else(none)?;
        let bytes = request.encoded_len();
        if bytes > GRPC_MESSAGE_BYTES_MAX {
            let text = format!("the records have {bytes} bytes; publish at most 1 MiB at a time");
            return Err(GridError::new(Reason::MessageTooLarge, text));
        }
        Ok(request)
    }
}

fn has_no_key(records: &[v1::Record]) -> bool {
    records.iter().all(|record| record.key.is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_producer_takes_a_new_id_after_its_last_epoch() {
        let mut producer = Client::new("127.0.0.1:1").unwrap().producer("t");
        let mut next = || {
            producer.begin(None, Vec::new());
            producer.checked().unwrap().producer.unwrap()
        };
        let first = next();
        assert!((1..1 << 15).all(|epoch| next() == v1::Producer { epoch, ..first }));
        let after = next();
        assert!(after.id != first.id && after.epoch == 0, "{after:?}");
    }
}
